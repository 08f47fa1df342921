//! Looks up the previous versions of the keys of a commit group, before the group is written.
//!
//! A group looks up many keys together, so their cache misses (slots, then entries) overlap.
//! The results are ready when the group leader builds the frames, so an entry can record facts about its
//! previous version. [`Index::apply`] reuses the results instead of repeating the lookups.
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
    /// The slot of the version in the hash index.
    pub(crate) slot: SlotHint,
}

impl PreviousVersion {
    #[inline]
    fn of(address: Address, entry: &Entry<'_>) -> Self {
        Self { version: Version::of(address, entry), revision: entry.revision, slot: SlotHint::NONE }
    }
}

/// The number of keys whose lookups take each step together. A processor overlaps about this many cache misses.
const TOGETHER: usize = 16;
/// The lookups in progress: one chunk that is being used, one that waits for its entries, and one for its slots. The
/// fourth makes the length a power of two.
const RING: usize = 4 * TOGETHER;

/// Looks up a series of keys. It prefetches for the later keys, so their cache misses overlap with the caller's work.
pub(crate) struct Resolver<'i, E, L, H> {
    index: &'i Index<E>,
    reader: L,
    /// The lookup of key `n` is at `n % RING`. Empty for a single key.
    ring: Vec<PendingLookup<'i>>,
    /// The number of the next key.
    next: usize,
    /// How many lookups have prefetched their slots, and how many their entries.
    begun: usize,
    probed: usize,
    /// The hashes of the keys from `begun` on.
    hashes: H,
    is_single: bool,
}

impl<'i, E: Entries, L: LogReader, H: Iterator<Item = u64>> Resolver<'i, E, L, H> {
    /// The newest version of the next key, regardless of views and including tombstones.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn previous(&mut self, name: &IndexKey<'_>) -> Option<PreviousVersion> {
        let single;
        let lookup = if self.is_single {
            single = self.index.look_up_key(name.hash, &mut self.reader);
            &single
        } else {
            if self.next.is_multiple_of(TOGETHER) {
                self.prefetch();
            }
            self.next += 1;
            &self.ring[(self.next - 1) % RING]
        };
        let Some(key) = UserKey::of_full(name.space, name.key) else {
            if lookup.has_no_slot() && !self.index.buckets.may_have(name.hash) {
                return None;
            }
            return self.index.previous_slow_path(name);
        };
        match self.index.finish(lookup, key, &self.reader) {
            Newest::Absent => None,
            Newest::Plain(address, entry) => {
                Some(PreviousVersion { slot: lookup.slot, ..PreviousVersion::of(address, &entry) })
            }
            Newest::Unsure => self.index.previous_slow_path(name),
        }
    }

    /// See [`Index::revision`].
    #[inline]
    pub(crate) fn revision(&self, name: &IndexKey<'_>, before: &PreviousVersion) -> KeyRevision {
        self.index.revision(name, before, &self.reader)
    }

    /// Prefetches the slots of the second chunk after the next key, and the entries of the first.
    #[inline(never)]
    fn prefetch(&mut self) {
        let Self { index, reader, ring, next, begun, probed, hashes, .. } = self;
        if !reader.is_current() {
            reader.renew();
        }
        ring.reserve_exact(RING - ring.len());
        for hash in hashes.take(*next + 3 * TOGETHER - *begun) {
            let lookup = index.begin_for_write(hash);
            match ring.get_mut(*begun % RING) {
                Some(used) => *used = lookup,
                None => ring.push(lookup),
            }
            *begun += 1;
        }
        while *probed < (*begun).min(*next + 2 * TOGETHER) {
            index.prefetch_key(&mut ring[*probed % RING], reader);
            *probed += 1;
        }
    }
}

impl<E: Entries> Index<E> {
    /// Prefetches the slot of a key that a commit is about to write.
    #[inline]
    pub(crate) fn expect_write(&self, hash: u64) {
        self.slots.fetch(hash);
    }

    /// The caller must ask for the `count` keys with these hashes, in their order.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn resolver<H>(&self, hashes: H, count: usize) -> Resolver<'_, E, impl LogReader, H> {
        Resolver {
            index: self,
            reader: self.entries.reader(),
            ring: Vec::new(),
            next: 0,
            begun: 0,
            probed: 0,
            hashes,
            is_single: count == 1,
        }
    }

    /// Prepares changes that are in the log already for [`Index::apply`]: finds their previous versions, and the
    /// hidden ones among them.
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
        name: &IndexKey<'_>,
        before: &PreviousVersion,
        reader: &impl LogReader,
    ) -> KeyRevision {
        if !before.version.is_readable() {
            return KeyRevision::UNKNOWN;
        }
        let recorded = before.revision.or_else(|| reader.revision(before.version.address));
        recorded.unwrap_or_else(|| self.revision_of_moved(name, before))
    }

    #[cold]
    fn revision_of_moved(&self, name: &IndexKey<'_>, before: &PreviousVersion) -> KeyRevision {
        let mut gone = before.version.address;
        while let Some(moved) = self.previous_slow_path(name).filter(|moved| moved.version.is_readable()) {
            let address = moved.version.address;
            if let Some(revision) = moved.revision.or_else(|| self.one_shot_reader().revision(address)) {
                return revision;
            }
            if address == gone {
                break;
            }
            gone = address;
        }
        KeyRevision::UNKNOWN
    }

    /// The key revision of the entry at an address; unknown if the entry is unreadable.
    pub(crate) fn revision_at(&self, address: Address) -> KeyRevision {
        let before = |entry: &Entry<'_>| PreviousVersion::of(address, entry);
        let shown = self.entries.show(address, before).filter(|before| before.version.is_readable());
        let revision =
            shown.and_then(|before| before.revision.or_else(|| self.one_shot_reader().revision(address)));
        revision.unwrap_or(KeyRevision::UNKNOWN)
    }

    fn previous_slow_path(&self, name: &IndexKey<'_>) -> Option<PreviousVersion> {
        let IndexKey { space, key, hash } = *name;
        if let Some(address) = self.buckets.read(hash, |bucket| bucket.find(space, key)) {
            return address
                .and_then(|address| self.entries.show(address, |entry| PreviousVersion::of(address, entry)));
        }
        let mut dangling = DanglingAddresses::default();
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
