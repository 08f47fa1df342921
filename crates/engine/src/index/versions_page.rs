//! Lists the versions that a full compaction must keep, in key order, a page at a time.
//!
//! The caller sets a range with [`VersionsPage::seek`], and then calls [`Index::next_versions`] until that
//! returns `false`. Each call appends further keys to the page.
//!
//! The oldest snapshot decides which versions of a key must stay:
//!
//! - All versions after the oldest snapshot stay, including tombstones and unpublished versions.
//! - The newest version that the oldest snapshot includes stays if it is live there.
//! - Older versions go, because that version hides them from every view.
//!
//! Three cases add to this rule:
//!
//! - A version goes, with all older ones, if a swept range tombstone hides it. The versions under such a
//!   tombstone have already left the hash index.
//! - A damaged version stays and hides nothing, because it may belong to another key.
//! - System entries have no history. Only the newest one counts, whatever the oldest snapshot is.
//!
//! Invariant: a key has every version that a view at or after the oldest snapshot can distinguish from
//! absence, newest first. A key without a readable version appears as `""`, and no page resumes after it.

use std::ops::{Bound, ControlFlow, RangeBounds};

use super::entries::{Entries, LogReader};
use super::gc::RangeTombstoneSet;
use super::ordered::Direction;
use super::state::Index;
use super::version::{Version, View};
use crate::format::address::Address;
use crate::format::keyspace::Bounds;
use crate::format::space::Space;

/// Keys of a range with their versions, and the rest of that range.
#[derive(Debug, Default)]
pub(crate) struct VersionsPage {
    /// The keys, one after the other.
    keys: Vec<u8>,
    /// The versions of all keys, in the order of the keys.
    versions: Vec<Version>,
    /// For each key, how much of `keys` and of `versions` belongs to it.
    lengths: Vec<Lengths>,
    /// The part of the range that was not read yet; `None` at the end.
    unread: Option<Bounds>,
}

#[derive(Clone, Copy, Debug)]
struct Lengths {
    key_bytes: usize,
    versions: usize,
}

impl VersionsPage {
    /// Empties the page, and goes to the start of a range.
    pub(crate) fn seek(&mut self, range: Bounds) {
        self.clear();
        self.unread = Some(range);
    }

    /// Empties the page, and keeps its position and its buffers.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.versions.clear();
        self.lengths.clear();
    }

    /// Each key with its versions, newest first.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (&[u8], &[Version])> {
        let mut keys = &self.keys[..];
        let mut versions = &self.versions[..];
        self.lengths.iter().map_while(move |lengths| {
            let key = keys.split_off(..lengths.key_bytes)?;
            let of_key = versions.split_off(..lengths.versions)?;
            Some((key, of_key))
        })
    }

    /// The versions of all keys.
    pub(crate) fn versions(&self) -> &[Version] {
        &self.versions
    }
}

/// The rule that selects the versions to keep in one space.
struct KeepRule {
    space: Space,
    oldest_snapshot: View,
    /// The range tombstones whose versions have left the hash index. The runs may still hold those versions.
    swept: RangeTombstoneSet,
}

impl KeepRule {
    /// Appends `version` to `kept` if it must stay. Returns whether a view may need older versions of the
    /// key.
    fn apply(&self, key: &[u8], version: Version, kept: &mut Vec<Version>) -> bool {
        if self.swept.hides_version(self.space, key, &version, self.oldest_snapshot) {
            return false;
        }
        // In a space without versions, every view reads the newest entry.
        let is_in_every_view =
            !self.space.is_versioned() || self.oldest_snapshot.includes(version.commit_position);
        // An unreadable version may belong to another key, so it hides nothing.
        let hides_older = version.is_readable() && is_in_every_view;
        if !hides_older || version.is_live_at(self.oldest_snapshot.time) {
            kept.push(version);
        }
        !hides_older
    }
}

impl<E: Entries> Index<E> {
    /// Appends about `limit` more keys to `page`. Returns `false` if its range has no more.
    pub(crate) fn next_versions(
        &self,
        space: Space,
        page: &mut VersionsPage,
        limit: usize,
        oldest_snapshot: View,
    ) -> bool {
        let VersionsPage { keys, versions, lengths, unread } = page;
        let Some((lower, upper)) = unread.take() else { return false };
        let keys_before = lengths.len();
        let upper_bound = upper.as_ref().map(Vec::as_slice);
        let bounds = (lower.as_ref().map(Vec::as_slice), upper_bound);
        let rule = KeepRule { space, oldest_snapshot, swept: self.range_tombstones().swept() };
        let reader = self.entries.reader();
        self.each(space, None, bounds, Direction::Forward, &mut |key, addresses| {
            // Beside an unreadable record, a run may yield keys of the next range, without their other
            // versions.
            if !key.is_empty() && !RangeBounds::<[u8]>::contains(&(Bound::Unbounded, upper_bound), key) {
                return ControlFlow::Continue(());
            }
            let first = versions.len();
            self.append_kept_versions(&rule, &reader, key, addresses, versions);
            let of_key = &versions[first..];
            if !of_key.is_empty() {
                keys.extend_from_slice(key);
                lengths.push(Lengths { key_bytes: key.len(), versions: of_key.len() });
            }
            // The page can end only at a key that is known, because the next page resumes after that key.
            let is_full = lengths.len() - keys_before >= limit;
            if is_full && of_key.iter().any(Version::is_readable) {
                *unread = Some((Bound::Excluded(key.to_vec()), upper.clone()));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        lengths.len() > keys_before
    }

    /// Appends the versions of one key that must stay to `kept`. `addresses` are its versions, newest first.
    #[inline]
    fn append_kept_versions(
        &self,
        rule: &KeepRule,
        reader: &impl LogReader,
        key: &[u8],
        addresses: &[Address],
        kept: &mut Vec<Version>,
    ) {
        // Most keys have a single version. `reader` supplies it if the entry is a tombstone, or a value in
        // one piece under a user's key. No older version follows, so the result of `apply` does not matter.
        if let [address] = *addresses
            && let Some(entry) = reader.plain(address)
        {
            rule.apply(key, Version::of(address, &entry), kept);
            return;
        }
        let first = kept.len();
        self.with_versions(rule.space, key, addresses, |versions| {
            // This closure runs again if an entry has moved, so it discards its earlier results.
            kept.truncate(first);
            for version in versions {
                let needs_older = rule.apply(key, version, kept);
                if !needs_older {
                    break;
                }
            }
        });
    }
}
