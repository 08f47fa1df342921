//! Lists the versions that a full compaction must keep, in key order, a page at a time.
//!
//! Invariant: a key has every version that a view at or after the oldest snapshot can distinguish from absence,
//! newest first, including unpublished versions. A wholly unreadable key appears as `""`.
//! No page resumes after it.

use std::ops::{Bound, ControlFlow, RangeBounds};

use super::entries::{Entries, LogReader};
use super::ordered::Direction;
use super::state::Index;
use super::version::{Version, View};
use crate::format::keyspace::Bounds;
use crate::format::space::Space;

/// Keys of a range with their versions, and the rest of that range.
#[derive(Debug, Default)]
pub(crate) struct VersionsPage {
    keys: Vec<u8>,
    versions: Vec<Version>,
    /// The length of each key, and the number of its versions.
    lengths: Vec<(usize, usize)>,
    /// The keys that were not read yet; `None` at the end.
    rest: Option<Bounds>,
}

impl VersionsPage {
    /// Empties the page, and goes to the start of a range.
    pub(crate) fn seek(&mut self, range: Bounds) {
        self.clear();
        self.rest = Some(range);
    }

    /// Empties the page, and keeps its position and its buffers.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.versions.clear();
        self.lengths.clear();
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = (&[u8], &[Version])> {
        let mut keys = &self.keys[..];
        let mut versions = &self.versions[..];
        self.lengths
            .iter()
            .map_while(move |&(key, count)| keys.split_off(..key).zip(versions.split_off(..count)))
    }

    /// The versions of all keys.
    pub(crate) fn versions(&self) -> &[Version] {
        &self.versions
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
        let VersionsPage { keys, versions, lengths, rest } = page;
        let Some((lower, upper)) = rest.take() else { return false };
        let before = lengths.len();
        let upper_bound = upper.as_ref().map(Vec::as_slice);
        let bounds = (lower.as_ref().map(Vec::as_slice), upper_bound);
        // The runs may still hold versions of a swept range.
        let swept = self.range_tombstones().swept();
        let reader = self.entries.reader();
        self.each(space, None, bounds, Direction::Forward, &mut |key, addresses| {
            // Beside an unreadable record, a run may yield keys of the next range, without their other versions.
            if !key.is_empty() && !RangeBounds::<[u8]>::contains(&(Bound::Unbounded, upper_bound), key) {
                return ControlFlow::Continue(());
            }
            let first = versions.len();
            // Returns whether older versions may be needed.
            let add = |versions: &mut Vec<Version>, version: Version| {
                if swept.hides_version(space, key, &version, oldest_snapshot) {
                    return false;
                }
                // An unreadable version may belong to another key, so it hides nothing.
                let is_seen = !space.is_versioned() || oldest_snapshot.includes(version.commit_position);
                let decides = version.is_readable() && is_seen;
                if !decides || version.is_live_at(oldest_snapshot.time) {
                    versions.push(version);
                }
                !decides
            };
            if let [address] = *addresses
                && let Some(entry) = reader.plain(address)
            {
                add(versions, Version::of(address, &entry));
            } else {
                self.with_versions(space, key, addresses, |shown| {
                    versions.truncate(first);
                    for version in shown {
                        let needs_older = add(versions, version);
                        if !needs_older {
                            break;
                        }
                    }
                });
            }
            if versions.len() > first {
                keys.extend_from_slice(key);
                lengths.push((key.len(), versions.len() - first));
            }
            if lengths.len() - before < limit || !versions[first..].iter().any(Version::is_readable) {
                return ControlFlow::Continue(());
            }
            *rest = Some((Bound::Excluded(key.to_vec()), upper.clone()));
            ControlFlow::Break(())
        });
        lengths.len() > before
    }
}
