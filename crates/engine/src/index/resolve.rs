//! Looks up the previous versions of the keys of a commit group, before the group is written.
//!
//! The group leader calls [`Index::find_previous`] before it builds the frames. An entry can therefore record its key
//! revision. [`Index::apply`] reuses the results instead of repeating the lookups. Commits that are in the log already
//! get their previous versions from `Index::resolve`.
//!
//! A lookup has two cache misses: the slot in the hash index, and then the entry in the log. So each step runs for a
//! chunk of keys before the next one, and the misses overlap. The prefetches have loops of their own, because a
//! processor overlaps walks of the page table only if their instructions are close together.
//!
//! Invariant: only the group leader resolves keys and adds versions. So each result is the newest version as
//! of the last applied commit. Compaction may move that version, or a collection may remove it, before its
//! use; `apply` handles both. If several commits of a group write one key, each gets the version from before
//! the group.

mod repeats;

pub(crate) use self::repeats::Repeats;
use super::entries::{Entries, Entry, LogReader};
use super::hash::Probe;
use super::key::{Change, IndexKey};
use super::lookup::DanglingAddresses;
use super::state::Index;
use super::version::Version;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;

/// The newest version of a key before a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PreviousVersion {
    pub(crate) version: Version,
    /// The key revision, if its entry records it.
    pub(crate) revision: Option<KeyRevision>,
}

impl PreviousVersion {
    #[inline]
    fn of(address: Address, entry: &Entry<'_>) -> Self {
        Self { version: Version::of(address, entry), revision: entry.revision }
    }

    /// The version at an address, if it is a [plain](LogReader::plain) entry of `name`.
    #[inline]
    pub(crate) fn of_plain(
        reader: &(impl LogReader + ?Sized),
        address: Address,
        name: IndexKey<'_>,
    ) -> Option<Self> {
        let entry = reader.plain(address)?;
        entry.is(name.space, name.key).then(|| Self::of(address, &entry))
    }
}

/// Whether a lookup also finds the key revisions of the previous versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Revisions {
    Needed,
    Skipped,
}

/// The number of keys whose lookups take each step together.
const CHUNK_KEYS: usize = 32;

impl<E: Entries> Index<E> {
    /// Gives each change the newest version of its key, regardless of views and including tombstones.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn find_previous<'a>(&'a self, changes: &mut [Change<'a>], revisions: Revisions) {
        if let [only] = changes
            && let Some(mut reader) = self.entries.lent_reader()
        {
            // With arrays of one, the compiler removes the loops.
            return self.find_chunk(std::slice::from_mut(only), &mut [Probe::Unsure], &mut reader, revisions);
        }
        self.find_chunks(changes, revisions);
    }

    #[inline(never)]
    fn find_chunks<'a>(&'a self, changes: &mut [Change<'a>], revisions: Revisions) {
        let mut reader = self.entries.reader();
        let mut probes = [Probe::Unsure; CHUNK_KEYS];
        for chunk in changes.chunks_mut(CHUNK_KEYS) {
            if !reader.is_current() {
                reader.renew();
            }
            self.find_chunk(chunk, &mut probes[..chunk.len()], &mut reader, revisions);
        }
    }

    /// The steps of [`Self::find_previous`]. `probes` has space for the first candidate of each change.
    #[cfg_attr(optimized, inline(always))]
    fn find_chunk<'a>(
        &'a self,
        changes: &mut [Change<'a>],
        probes: &mut [Probe],
        reader: &mut impl LogReader,
        revisions: Revisions,
    ) {
        for change in &mut *changes {
            change.slot = self.slots.locate(change.hash);
        }
        for change in &*changes {
            change.slot.prefetch();
        }
        for (change, probe) in changes.iter_mut().zip(&mut *probes) {
            *probe = self.slots.first_at(&mut change.slot, change.hash);
        }
        for probe in &*probes {
            if let Probe::At(address) = *probe {
                reader.fetch_key(address);
            }
        }
        for (change, probe) in changes.iter_mut().zip(&*probes) {
            match *probe {
                Probe::Absent if !self.buckets.may_have(change.hash) => {}
                // With a branch of its own, the most common space is a constant for the decoder.
                Probe::At(address) if change.space == Space::Keys => {
                    self.examine_candidate(change, Space::Keys, address, reader, revisions);
                }
                Probe::At(address) => {
                    self.examine_candidate(change, change.space, address, reader, revisions)
                }
                Probe::Absent | Probe::Unsure => self.search_previous(change, reader, revisions),
            }
        }
    }

    /// Gives a change in `space` its previous version, which is usually its first candidate at `address`.
    #[cfg_attr(optimized, inline(always))]
    fn examine_candidate(
        &self,
        change: &mut Change<'_>,
        space: Space,
        address: Address,
        reader: &impl LogReader,
        revisions: Revisions,
    ) {
        match reader.previous(address, &IndexKey { space, ..change.name() }) {
            Some(previous) => self.set_previous(change, previous, reader, revisions),
            None => self.decode_candidate(change, address, reader, revisions),
        }
    }

    /// The lookup of a change whose first candidate has a less common form, or another key.
    #[inline(never)]
    fn decode_candidate(
        &self,
        change: &mut Change<'_>,
        address: Address,
        reader: &impl LogReader,
        revisions: Revisions,
    ) {
        match PreviousVersion::of_plain(reader, address, change.name()) {
            Some(previous) => self.set_previous(change, previous, reader, revisions),
            None => self.search_previous(change, reader, revisions),
        }
    }

    /// The lookup of a change whose first candidate has not answered.
    #[cold]
    fn search_previous(&self, change: &mut Change<'_>, reader: &impl LogReader, revisions: Revisions) {
        if let Some(previous) = self.previous_slow_path(&change.name()) {
            self.set_previous(change, previous, reader, revisions);
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn set_previous(
        &self,
        change: &mut Change<'_>,
        previous: PreviousVersion,
        reader: &impl LogReader,
        revisions: Revisions,
    ) {
        change.before = Some(previous.version);
        if let Some(recorded) = previous.revision
            && previous.version.is_readable()
        {
            change.revision = recorded;
        } else if revisions == Revisions::Needed
            && change.counts_versions()
            && !previous.version.is_tombstone()
        {
            change.revision = self.revision(|| change.name(), &previous, reader);
        }
    }

    /// Prepares changes that are in the log already for [`Index::apply`]. It finds their previous versions,
    /// and marks a change as hidden if its own commit writes the key again.
    pub(crate) fn resolve<'a>(&'a self, changes: &mut [Change<'a>]) {
        self.find_previous(changes, Revisions::Skipped);
        let mut repeats = Repeats::default();
        repeats.reset(changes.len());
        repeats.note_all(changes, 0, |_, _| {});
    }

    /// The key revision of the previous version; unknown if that version is unreadable. If compaction has
    /// moved the version, this repeats the lookup: the writes of a replica must not depend on compaction.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn revision<'k>(
        &self,
        name: impl FnOnce() -> IndexKey<'k>,
        previous: &PreviousVersion,
        reader: &impl LogReader,
    ) -> KeyRevision {
        if !previous.version.is_readable() {
            return KeyRevision::UNKNOWN;
        }
        let recorded = previous.revision.or_else(|| reader.revision(previous.version.address));
        recorded.unwrap_or_else(|| self.revision_of_moved(name(), previous.version.address))
    }

    /// The key revision of a version whose segment the caller's reader lacks. Looks the key up again, as long
    /// as compaction keeps moving its entry.
    #[cold]
    fn revision_of_moved(&self, index_key: IndexKey<'_>, mut failed_address: Address) -> KeyRevision {
        while let Some(moved) = self.previous_slow_path(&index_key)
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
    pub(super) fn previous_slow_path(&self, index_key: &IndexKey<'_>) -> Option<PreviousVersion> {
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
