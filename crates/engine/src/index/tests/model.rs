//! A naive model of the index: it keeps every version that was ever applied, and computes each answer from
//! them. Random histories compare the index with this model.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use crate::format::space::Space;
use crate::index::{Direction, Rank, Version, View};
use crate::numbers::Sequence;

/// A key with its space.
pub(super) type Name = (Space, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct Model {
    /// The versions of each key, oldest first.
    pub(super) keys: BTreeMap<Name, BTreeMap<Rank, Version>>,
}

impl Model {
    /// Adds a version, or updates its address.
    pub(super) fn set(&mut self, name: &Name, rank: Rank, version: Version) {
        self.keys.entry(name.clone()).or_default().insert(rank, version);
    }

    /// The newest version of a key up to the commit `sequence`, live or not.
    fn newest_until(&self, name: &Name, sequence: Sequence) -> Option<(Rank, Version)> {
        let newest = self.keys.get(name)?.range(..=(sequence, u32::MAX)).next_back();
        newest.map(|(rank, version)| (*rank, *version))
    }

    /// The live version of a key at a view.
    pub(super) fn get(&self, name: &Name, view: View) -> Option<Version> {
        self.live_with_rank(name, view).map(|(_, version)| version)
    }

    fn live_with_rank(&self, name: &Name, view: View) -> Option<(Rank, Version)> {
        self.newest_until(name, view.sequence).filter(|(_, newest)| newest.is_live_at(view.time))
    }

    /// The entries that a view sees: name, rank and version.
    pub(super) fn live(&self, view: View) -> Vec<(Name, Rank, Version)> {
        let live = |name: &Name| {
            self.live_with_rank(name, view).map(|(rank, version)| (name.clone(), rank, version))
        };
        self.keys.keys().filter_map(live).collect()
    }

    /// The first `limit` ordinary keys that a view sees between the bounds, with their versions.
    pub(super) fn page(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
        limit: usize,
        direction: Direction,
    ) -> Vec<(Vec<u8>, Version)> {
        let mut rows = Vec::new();
        for ((space, key), _, version) in self.live(view) {
            if space == Space::Keys && RangeBounds::<[u8]>::contains(&bounds, key.as_slice()) {
                rows.push((key, version));
            }
        }
        if direction == Direction::Backward {
            rows.reverse();
        }
        rows.truncate(limit);
        rows
    }

    /// The versions of a key, newest first, that a view at or after the oldest snapshot can distinguish from
    /// absence.
    pub(super) fn needed(&self, name: &Name, oldest_snapshot: View) -> Vec<Version> {
        let mut needed = self.newer_than(name, oldest_snapshot);
        needed.extend(self.get(name, oldest_snapshot));
        needed
    }

    /// The version of a key that the index may keep although no view needs it. That is the version of the
    /// oldest snapshot, if it has expired and a later commit has replaced it. It is dropped at the latest
    /// when the oldest snapshot includes that commit.
    pub(super) fn lingers(&self, name: &Name, oldest_snapshot: View) -> Option<Version> {
        let (_, version) = self.newest_until(name, oldest_snapshot.sequence)?;
        let is_expired = version.deadline().is_some() && !version.is_live_at(oldest_snapshot.time);
        let is_replaced = !self.newer_than(name, oldest_snapshot).is_empty();
        (is_expired && is_replaced).then_some(version)
    }

    /// The versions that are newer than the oldest snapshot, newest first. Only the last version of each
    /// commit counts.
    fn newer_than(&self, name: &Name, oldest_snapshot: View) -> Vec<Version> {
        let Some(versions) = self.keys.get(name) else { return Vec::new() };
        let first_rank: Rank = (oldest_snapshot.sequence.next(), 0);
        let mut newer = Vec::new();
        let mut previous_commit = None;
        for (&(commit, _), &version) in versions.range(first_rank..).rev() {
            if previous_commit != Some(commit) {
                newer.push(version);
            }
            previous_commit = Some(commit);
        }
        newer
    }
}
