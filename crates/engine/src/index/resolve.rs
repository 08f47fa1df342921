//! Looks up the previous versions of the keys of a commit group, before the group is written.
//!
//! A group looks up all its keys together, so the cache misses of each pass (slots, then entries) overlap.
//! The results are ready when the group leader builds the frames, so an entry can record facts about its
//! previous version. [`Index::apply`] reuses the results instead of repeating the lookups.
//!
//! Invariant: only the group leader resolves keys and adds versions. So each result is the newest version as
//! of the last applied commit. Compaction may move that version, or a collection may remove it, before its
//! use; `apply` handles both. If several commits of a group write one key, each gets the version from before
//! the group.

use super::entries::{Entries, Entry, LogReader};
use super::key::IndexKey;
use super::lookup::DanglingAddresses;
use super::lookup_fast_path::Newest;
use super::state::Index;
use super::version::Version;
use crate::env::large_vec;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;

/// The newest version of a key before a write.
#[derive(Clone, Copy, Debug)]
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
}

/// The number of keys that are looked up together. It is several times the cache misses that a processor can
/// overlap, and small enough for the prefetched lines to stay in the cache.
const TOGETHER: usize = 64;

impl<E: Entries> Index<E> {
    /// The newest version of each key, regardless of views and including tombstones.
    pub(crate) fn resolve(&self, names: &[IndexKey<'_>]) -> Vec<Option<PreviousVersion>> {
        if let [name] = names {
            return vec![self.previous(name, &self.one_shot_reader())];
        }
        let mut found = large_vec(names.len());
        found.resize_with(names.len(), || None);
        let mut pending = Vec::new();
        let mut reader = self.entries.reader();
        for (names, found) in names.chunks(TOGETHER).zip(found.chunks_mut(TOGETHER)) {
            if !reader.is_current() {
                reader.renew();
            }
            pending.clear();
            pending.extend(names.iter().map(|name| self.begin(name.hash)));
            pending.iter_mut().for_each(|pending| self.prefetch_entry(pending, &mut reader));
            for ((name, pending), found) in names.iter().zip(&pending).zip(found) {
                if name.space != Space::Keys {
                    *found = self.previous_slow_path(name);
                    continue;
                }
                match self.finish(pending, name.key, &reader) {
                    Newest::Absent => {}
                    Newest::Plain(address, entry) => *found = Some(PreviousVersion::of(address, &entry)),
                    Newest::Unsure => *found = self.previous_slow_path(name),
                }
            }
        }
        found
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

    fn previous(&self, name: &IndexKey<'_>, reader: &impl LogReader) -> Option<PreviousVersion> {
        let IndexKey { space, key, hash } = *name;
        if space == Space::Keys {
            match self.newest_plain(key, hash, reader) {
                Newest::Plain(address, entry) => return Some(PreviousVersion::of(address, &entry)),
                Newest::Absent => return None,
                Newest::Unsure => {}
            }
        }
        self.previous_slow_path(name)
    }

    fn previous_slow_path(&self, name: &IndexKey<'_>) -> Option<PreviousVersion> {
        let IndexKey { space, key, hash } = *name;
        if let Some(address) = self.buckets.read(hash, |bucket| bucket.find(space, key)) {
            return address
                .and_then(|address| self.entries.show(address, |entry| PreviousVersion::of(address, entry)));
        }
        let mut dangling = DanglingAddresses::default();
        loop {
            let (mut previous, mut is_stale) = (None, false);
            self.slots.find(hash, |address| {
                let shown = self.entries.show(address, |entry| {
                    let is_match = entry.is(space, key);
                    if is_match {
                        previous = Some(PreviousVersion::of(address, entry));
                    }
                    is_match
                });
                is_stale |= shown.is_none() && dangling.is_first_miss(address);
                shown.unwrap_or(false)
            });
            if previous.is_some() || !is_stale {
                return previous;
            }
        }
    }
}
