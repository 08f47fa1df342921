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

use super::entries::{Entries, Entry, Look};
use super::key::Name;
use super::lookup::Dead;
use super::quick_look::Newest;
use super::state::Index;
use super::version::Version;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;

/// The newest version of a key before a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Before {
    pub(crate) version: Version,
    /// The key revision, if its entry records it.
    pub(crate) revision: Option<KeyRevision>,
}

impl Before {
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
    pub(crate) fn resolve(&self, names: &[Name<'_>]) -> Vec<Option<Before>> {
        if let [name] = names {
            return vec![self.standing(name, &self.glance())];
        }
        let mut found: Vec<_> = names.iter().map(|_| None).collect();
        let mut begun = Vec::new();
        let mut look = self.entries.look();
        for (names, found) in names.chunks(TOGETHER).zip(found.chunks_mut(TOGETHER)) {
            if !look.is_current() {
                look.renew();
            }
            begun.clear();
            begun.extend(names.iter().map(|name| self.begin(name.hash)));
            begun.iter_mut().for_each(|begun| self.go_on(begun, &mut look));
            for ((name, begun), found) in names.iter().zip(&begun).zip(found) {
                if name.space != Space::Keys {
                    *found = self.standing_at_length(name);
                    continue;
                }
                match self.finish(begun, name.key, &look) {
                    Newest::Absent => {}
                    Newest::Plain(address, entry) => *found = Some(Before::of(address, &entry)),
                    Newest::Unsure => *found = self.standing_at_length(name),
                }
            }
        }
        found
    }

    /// The key revision of the previous version; unknown if that version is unreadable. If compaction has
    /// moved the version, this repeats the lookup: the writes of a replica must not depend on compaction.
    #[inline]
    pub(crate) fn revision(&self, name: &Name<'_>, before: &Before, look: &impl Look) -> KeyRevision {
        if !before.version.is_readable() {
            return KeyRevision::UNKNOWN;
        }
        let said = before.revision.or_else(|| look.revision(before.version.address));
        said.unwrap_or_else(|| self.revision_of_moved(name, before))
    }

    #[cold]
    fn revision_of_moved(&self, name: &Name<'_>, before: &Before) -> KeyRevision {
        let mut gone = before.version.address;
        while let Some(moved) = self.standing_at_length(name).filter(|moved| moved.version.is_readable()) {
            let address = moved.version.address;
            if let Some(revision) = moved.revision.or_else(|| self.glance().revision(address)) {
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
        let before = |entry: &Entry<'_>| Before::of(address, entry);
        let shown = self.entries.show(address, before).filter(|before| before.version.is_readable());
        let revision = shown.and_then(|before| before.revision.or_else(|| self.glance().revision(address)));
        revision.unwrap_or(KeyRevision::UNKNOWN)
    }

    fn standing(&self, name: &Name<'_>, look: &impl Look) -> Option<Before> {
        let Name { space, key, hash } = *name;
        if space == Space::Keys {
            match self.newest_plain(key, hash, look) {
                Newest::Plain(address, entry) => return Some(Before::of(address, &entry)),
                Newest::Absent => return None,
                Newest::Unsure => {}
            }
        }
        self.standing_at_length(name)
    }

    fn standing_at_length(&self, name: &Name<'_>) -> Option<Before> {
        let Name { space, key, hash } = *name;
        if let Some(address) = self.crowds.read(hash, |crowd| crowd.find(space, key)) {
            return address
                .and_then(|address| self.entries.show(address, |entry| Before::of(address, entry)));
        }
        let mut dead = Dead::default();
        loop {
            let (mut standing, mut is_stale) = (None, false);
            self.slots.find(hash, |address| {
                let shown = self.entries.show(address, |entry| {
                    let is_it = entry.is(space, key);
                    if is_it {
                        standing = Some(Before::of(address, entry));
                    }
                    is_it
                });
                is_stale |= shown.is_none() && dead.is_news(address);
                shown.unwrap_or(false)
            });
            if standing.is_some() || !is_stale {
                return standing;
            }
        }
    }
}
