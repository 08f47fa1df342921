//! A naive model of the index: a list of all versions ever applied, searched linearly.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::format::space::Space;
use crate::index::{Direction, Rank, Version, View};
use crate::numbers::Sequence;

pub(super) type Name = (Space, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) keys: BTreeMap<Name, BTreeMap<Rank, Version>>,
}

impl Model {
    /// Adds a version, or updates its address.
    pub(super) fn set(&mut self, name: &Name, rank: Rank, version: Version) {
        self.keys.entry(name.clone()).or_default().insert(rank, version);
    }

    fn newest_until(&self, name: &Name, sequence: Sequence) -> Option<(Rank, Version)> {
        let newest = self.keys.get(name)?.range(..=(sequence, u32::MAX)).next_back();
        newest.map(|(rank, version)| (*rank, *version))
    }

    pub(super) fn get(&self, name: &Name, view: View) -> Option<Version> {
        self.ranked(name, view).map(|(_, version)| version)
    }

    fn ranked(&self, name: &Name, view: View) -> Option<(Rank, Version)> {
        self.newest_until(name, view.sequence).filter(|(_, newest)| newest.is_live_at(view.time))
    }

    /// The entries that a view sees: name, rank and version.
    pub(super) fn live(&self, view: View) -> Vec<(Name, Rank, Version)> {
        let live = |name: &Name| self.ranked(name, view).map(|(rank, version)| (name.clone(), rank, version));
        self.keys.keys().filter_map(live).collect()
    }

    pub(super) fn page(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
        limit: usize,
        direction: Direction,
    ) -> Vec<(Vec<u8>, Version)> {
        let above = |key: &[u8]| match bounds.0 {
            Bound::Included(lower) => key >= lower,
            Bound::Excluded(lower) => key > lower,
            Bound::Unbounded => true,
        };
        let below = |key: &[u8]| match bounds.1 {
            Bound::Included(upper) => key <= upper,
            Bound::Excluded(upper) => key < upper,
            Bound::Unbounded => true,
        };
        let mut rows: Vec<_> = self
            .live(view)
            .into_iter()
            .filter(|((space, key), ..)| *space == Space::Keys && above(key) && below(key))
            .map(|((_, key), _, version)| (key, version))
            .collect();
        if direction == Direction::Backward {
            rows.reverse();
        }
        rows.truncate(limit);
        rows
    }

    /// The versions of a key, newest first, that a view at or after the oldest snapshot can distinguish from
    /// absence.
    pub(super) fn needed(&self, name: &Name, oldest_snapshot: View) -> Vec<Version> {
        let mut needed = self.above(name, oldest_snapshot);
        needed.extend(self.get(name, oldest_snapshot));
        needed
    }

    /// A version that has expired at the oldest snapshot and that a newer version replaces. No view can
    /// distinguish it from absence. It is dropped at the latest when the oldest snapshot includes the newer
    /// version.
    pub(super) fn lingers(&self, name: &Name, oldest_snapshot: View) -> Option<Version> {
        let (_, standing) = self.newest_until(name, oldest_snapshot.sequence)?;
        let is_expired = standing.deadline().is_some() && !standing.is_live_at(oldest_snapshot.time);
        (is_expired && !self.above(name, oldest_snapshot).is_empty()).then_some(standing)
    }

    /// The versions that are newer than the oldest snapshot, newest first. Only the last version of each
    /// commit counts.
    fn above(&self, name: &Name, oldest_snapshot: View) -> Vec<Version> {
        let mut above: Vec<(Rank, Version)> = Vec::new();
        let lower = (oldest_snapshot.sequence.next(), 0);
        for (&rank, &version) in
            self.keys.get(name).into_iter().flat_map(|versions| versions.range(lower..)).rev()
        {
            if above.last().is_none_or(|(newer, _)| newer.0 != rank.0) {
                above.push((rank, version));
            }
        }
        above.into_iter().map(|(_, version)| version).collect()
    }
}
