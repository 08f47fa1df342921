//! Looks up the previous versions of the keys of a commit group, before the group is written.
//!
//! The group leader asks a [`Resolver`] for one key after the other while it builds the frames. An entry can
//! therefore record its key revision. [`Index::apply`] reuses the results instead of repeating the lookups.
//! Commits that are in the log already get their previous versions from `Index::resolve`.
//!
//! A lookup has two cache misses: the slot in the hash index, and then the entry in the log. The resolver
//! makes the misses of many keys overlap, with a pipeline over chunks of 16 keys. When the caller reaches
//! chunk `n`, the resolver prefetches the slots of chunk `n + 2` and the entries of chunk `n + 1`.
//!
//! Invariant: only the group leader resolves keys and adds versions. So each result is the newest version as
//! of the last applied commit. Compaction may move that version, or a collection may remove it, before its
//! use; `apply` handles both. If several commits of a group write one key, each gets the version from before
//! the group.

mod repeats;

pub(crate) use self::repeats::Repeats;
use super::entries::{Entries, Entry, LogReader};
use super::hash::SlotHint;
use super::key::{Change, IndexKey};
use super::lookup::DanglingAddresses;
use super::lookup_fast_path::{Newest, PendingLookup, UserKey};
use super::state::Index;
use super::version::Version;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;

/// The newest version of a key before a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousVersion {
    pub(crate) version: Version,
    /// The key revision, if its entry records it.
    pub(crate) revision: Option<KeyRevision>,
    /// The slot of the version in the hash index, if the lookup has noted it. [`Index::apply`] then needs no
    /// search.
    pub(crate) slot: SlotHint,
}

impl PreviousVersion {
    #[inline]
    fn of(address: Address, entry: &Entry<'_>) -> Self {
        Self { version: Version::of(address, entry), revision: entry.revision, slot: SlotHint::NONE }
    }
}

/// The number of keys whose lookups take each step together. A processor overlaps about this many cache
/// misses.
const CHUNK_KEYS: usize = 16;
/// The ring holds the lookups of three chunks: one is in use, one waits for its entries, and one waits for
/// its slots. A fourth chunk makes the length a power of two.
const RING_LEN: usize = 4 * CHUNK_KEYS;

/// Looks up a series of keys. It prefetches for the later keys, so that their cache misses overlap with the
/// caller's work.
pub(crate) struct Resolver<'i, E, L, H> {
    index: &'i Index<E>,
    reader: L,
    /// The lookup of key `n` is at `n % RING_LEN`. A short series allocates only what it needs.
    ring: Vec<PendingLookup<'i>>,
    /// The number of the key that the caller asks for next, from 0.
    next_key: usize,
    /// The number of lookups that have prefetched their slots.
    slots_prefetched: usize,
    /// The number of lookups that have also read their slots, and prefetched their entries.
    entries_prefetched: usize,
    /// The hashes of the keys whose slots were not prefetched yet.
    hashes: H,
    /// The number of keys in the series. The lookup of a single key bypasses the ring, so it allocates nothing.
    key_count: usize,
}

impl<'i, E: Entries, L: LogReader, H: Iterator<Item = u64>> Resolver<'i, E, L, H> {
    /// The newest version of the next key, regardless of views and including tombstones. `index_key` must be
    /// that key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn previous(&mut self, index_key: &IndexKey<'_>) -> Option<PreviousVersion> {
        let single;
        let lookup = if self.key_count == 1 {
            single = self.index.look_up_key(index_key.hash, &mut self.reader);
            &single
        } else {
            if self.next_key.is_multiple_of(CHUNK_KEYS) {
                self.prefetch();
            }
            self.next_key += 1;
            &self.ring[(self.next_key - 1) % RING_LEN]
        };
        let Some(key) = UserKey::of_full(index_key.space, index_key.key) else {
            // This is a hash-only key or a system key. The fast path can only tell that it is absent.
            if lookup.has_no_slot() && !self.index.buckets.may_have(index_key.hash) {
                return None;
            }
            return self.index.previous_slow_path(index_key);
        };
        match self.index.finish(lookup, key, &self.reader) {
            Newest::Absent => None,
            Newest::Plain(address, entry) => {
                Some(PreviousVersion { slot: lookup.slot, ..PreviousVersion::of(address, &entry) })
            }
            Newest::Unsure => self.index.previous_slow_path(index_key),
        }
    }

    /// The key revision of a version that [`Self::previous`] has returned; see [`Index::revision`].
    #[inline]
    pub(crate) fn revision(&self, index_key: &IndexKey<'_>, previous: &PreviousVersion) -> KeyRevision {
        self.index.revision(index_key, previous, &self.reader)
    }

    /// Advances the pipeline at the start of a chunk. Afterwards the slots of three chunks are prefetched,
    /// counting this chunk, and the entries of two. The first call fills the whole pipeline.
    #[inline(never)]
    fn prefetch(&mut self) {
        let Self { index, reader, ring, next_key, slots_prefetched, entries_prefetched, hashes, .. } = self;
        if !reader.is_current() {
            reader.renew();
        }
        ring.reserve_exact(self.key_count.min(RING_LEN) - ring.len());
        let slots_end = *next_key + 3 * CHUNK_KEYS;
        for hash in hashes.take(slots_end - *slots_prefetched) {
            let lookup = index.begin_for_write(hash);
            match ring.get_mut(*slots_prefetched % RING_LEN) {
                Some(finished) => *finished = lookup,
                None => ring.push(lookup),
            }
            *slots_prefetched += 1;
        }
        let entries_end = (*slots_prefetched).min(*next_key + 2 * CHUNK_KEYS);
        while *entries_prefetched < entries_end {
            index.prefetch_key(&mut ring[*entries_prefetched % RING_LEN], reader);
            *entries_prefetched += 1;
        }
    }
}

impl<E: Entries> Index<E> {
    /// Prefetches the slot of a key that a commit is about to write.
    #[inline]
    pub(crate) fn expect_write(&self, hash: u64) {
        self.slots.fetch(hash);
    }

    /// A resolver for `count` keys with these hashes. The caller must ask for the keys in the same order.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn resolver<H>(&self, hashes: H, count: usize) -> Resolver<'_, E, impl LogReader, H> {
        Resolver {
            index: self,
            reader: self.entries.reader(),
            ring: Vec::new(),
            next_key: 0,
            slots_prefetched: 0,
            entries_prefetched: 0,
            hashes,
            key_count: count,
        }
    }

    /// Prepares changes that are in the log already for [`Index::apply`]. It finds their previous versions,
    /// and marks a change as hidden if its own commit writes the key again.
    pub(crate) fn resolve(&self, changes: &mut [Change<'_>]) {
        let hashes = Vec::from_iter(changes.iter().map(|change| change.hash));
        let mut resolver = self.resolver(hashes.into_iter(), changes.len());
        let mut repeats = Repeats::default();
        repeats.reset(changes.len());
        for at in 0..changes.len() {
            let (earlier, rest) = changes.split_at_mut(at);
            let change = &mut rest[0];
            change.set_previous(resolver.previous(&change.name()));
            let (sequence, _) = change.rank;
            repeats.note(&change.name(), sequence, earlier);
        }
    }

    /// The key revision of the previous version; unknown if that version is unreadable. If compaction has
    /// moved the version, this repeats the lookup: the writes of a replica must not depend on compaction.
    #[inline]
    pub(crate) fn revision(
        &self,
        index_key: &IndexKey<'_>,
        previous: &PreviousVersion,
        reader: &impl LogReader,
    ) -> KeyRevision {
        if !previous.version.is_readable() {
            return KeyRevision::UNKNOWN;
        }
        let recorded = previous.revision.or_else(|| reader.revision(previous.version.address));
        recorded.unwrap_or_else(|| self.revision_of_moved(index_key, previous))
    }

    /// The key revision of a version whose segment the caller's reader lacks. Looks the key up again, as long
    /// as compaction keeps moving its entry.
    #[cold]
    fn revision_of_moved(&self, index_key: &IndexKey<'_>, previous: &PreviousVersion) -> KeyRevision {
        let mut failed_address = previous.version.address;
        while let Some(moved) = self.previous_slow_path(index_key)
            && moved.version.is_readable()
        {
            let address = moved.version.address;
            if let Some(revision) = self.revision_from_log(&moved) {
                return revision;
            }
            if address == failed_address {
                // The entry has not moved, so another attempt would fail too.
                break;
            }
            failed_address = address;
        }
        KeyRevision::UNKNOWN
    }

    /// The key revision of the entry at an address; unknown if the entry is unreadable.
    pub(crate) fn revision_at(&self, address: Address) -> KeyRevision {
        match self.entries.show(address, |entry| PreviousVersion::of(address, entry)) {
            Some(found) if found.version.is_readable() => {
                self.revision_from_log(&found).unwrap_or(KeyRevision::UNKNOWN)
            }
            _ => KeyRevision::UNKNOWN,
        }
    }

    /// The key revision that the entry of a version records, or else the one that a new log reader finds.
    #[inline]
    fn revision_from_log(&self, found: &PreviousVersion) -> Option<KeyRevision> {
        found.revision.or_else(|| self.one_shot_reader().revision(found.version.address))
    }

    /// Looks up the newest version of any kind of key, in its collision bucket or in all slots that match its
    /// hash. Unlike `Index::see_newest`, it does not check a miss for damage. Nor does it check for a new
    /// bucket, because only the group leader adds keys.
    fn previous_slow_path(&self, index_key: &IndexKey<'_>) -> Option<PreviousVersion> {
        let IndexKey { space, key, hash } = *index_key;
        // If an address leads to no entry, compaction may just have moved that entry, so the search starts
        // again. An address that is still dangling on retry is garbage.
        let mut dangling = DanglingAddresses::default();
        while let Some(in_bucket) = self.buckets.read(hash, |bucket| bucket.find(space, key)) {
            // The hash has a collision bucket, which holds all of its keys.
            let address = in_bucket?;
            let previous = self.entries.show(address, |entry| PreviousVersion::of(address, entry));
            if previous.is_some() || !dangling.is_first_miss(address) {
                return previous;
            }
        }
        loop {
            let mut previous = None;
            let mut is_stale = false;
            self.slots.find(hash, |address| {
                let shown = self.entries.show(address, |entry| {
                    let is_match = entry.is(space, key);
                    if is_match {
                        previous = Some(PreviousVersion::of(address, entry));
                    }
                    is_match
                });
                if shown.is_none() {
                    is_stale |= dangling.is_first_miss(address);
                }
                shown.unwrap_or(false)
            });
            if previous.is_some() || !is_stale {
                return previous;
            }
        }
    }
}
