//! Applies the same changes to the runs and to a plain map, and compares them.

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::Filled;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, MergeFilter, SeenBy};

type Versions = Vec<(Address, VersionKind)>;

#[derive(Debug, Default)]
pub(super) struct Pair {
    pub(super) runs: RunList,
    pub(super) log: Log,
    pub(super) keys: BTreeMap<Vec<u8>, Versions>,
    pub(super) may_go: MayGo,
    /// Whether pushes go through the write buffer.
    pub(super) is_buffered: bool,
}

/// Versions that merges may leave out.
#[derive(Debug, Default)]
pub(super) struct MayGo(pub(super) HashSet<Address>);

impl MergeFilter for MayGo {
    fn superseded(&self, _newer: Address, older: Address) -> SeenBy {
        if self.0.contains(&older) { SeenBy::Nobody } else { SeenBy::Current }
    }

    fn ended(&self, address: Address, kind: VersionKind) -> Option<SeenBy> {
        Some(if kind != VALUE && self.0.contains(&address) { SeenBy::Nobody } else { SeenBy::Current })
    }
}

impl Pair {
    /// Pushes versions of these keys, in their order; a key may come several times.
    pub(super) fn push(&mut self, keys: &[(Vec<u8>, VersionKind)]) {
        let mut records = Vec::new();
        for (key, kind) in keys {
            let address = self.log.append(key);
            records.push((&key[..], address, *kind));
            self.keys.entry(key.clone()).or_default().insert(0, (address, *kind));
        }
        if self.is_buffered {
            self.runs.append(records.into_iter(), &self.log, &self.may_go);
        } else {
            self.runs.push(records.into_iter(), &self.log, &self.may_go);
        }
    }

    /// Pushes some keys of a shape.
    pub(super) fn push_random(&mut self, random: &mut Random, shape: Shape, count: usize, variety: usize) {
        let keys: Vec<_> = (0..count)
            .map(|_| {
                let kind = match random.index(5) {
                    0 => VersionKind::Tombstone,
                    1 => VersionKind::Value { deadline: Some(crate::Timestamp(random.bits())) },
                    _ => VALUE,
                };
                (shape.key(random, variety), kind)
            })
            .collect();
        self.push(&keys);
    }

    /// Moves a version and removes its old entry.
    pub(super) fn relocate(&mut self, key: &[u8], version: usize) {
        let from = self.keys[key][version].0;
        let to = self.log.append(key);
        let is_there = self.runs.relocate([(key, from, to)], &self.log) == 1;
        assert!(is_there || self.may_go.0.contains(&from), "a version that is there was not found");
        if self.may_go.0.contains(&from) {
            self.may_go.0.insert(to);
        }
        self.keys.get_mut(key).unwrap()[version].0 = to;
        self.log.remove(from);
    }

    pub(super) fn maintain(&self, effort: Effort) -> bool {
        self.runs.maintain(&self.log, &self.may_go, effort)
    }

    /// A random key of the model.
    pub(super) fn some_key(&self, random: &mut Random) -> Vec<u8> {
        self.keys.keys().nth(random.index(self.keys.len())).unwrap().clone()
    }

    /// Compares everything.
    pub(super) fn check(&self) {
        for direction in [Direction::Forward, Direction::Backward] {
            self.check_range(Bound::Unbounded, Bound::Unbounded, direction);
        }
    }

    /// Compares lookups of present and absent keys, and ranges that start and end at or near such keys.
    pub(super) fn check_at_random(&self, random: &mut Random, shape: Shape, variety: usize, rounds: usize) {
        for _ in 0..rounds {
            let mut ends = [Vec::new(), Vec::new()];
            for end in &mut ends {
                *end = if random.index(2) == 0 { self.some_key(random) } else { shape.key(random, variety) };
                match random.index(4) {
                    0 => end.push(0),
                    1 => drop(end.pop()),
                    _ => {}
                }
            }
            for end in &ends {
                let found = self.runs.versions(end, &self.log);
                self.compare(end, &found, self.keys.get(end).map_or(&[], Vec::as_slice));
            }
            let [lower, upper] = &ends;
            let direction = if random.index(2) == 0 { Direction::Forward } else { Direction::Backward };
            self.check_range(bound(random, lower), bound(random, upper), direction);
        }
    }

    /// Compares what a cursor shows with the map.
    pub(super) fn check_range(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, direction: Direction) {
        let is_within = |key: &[u8]| {
            let above = match lower {
                Bound::Included(lower) => key >= lower,
                Bound::Excluded(lower) => key > lower,
                Bound::Unbounded => true,
            };
            let below = match upper {
                Bound::Included(upper) => key <= upper,
                Bound::Excluded(upper) => key < upper,
                Bound::Unbounded => true,
            };
            above && below
        };
        let mut expected: Vec<_> = self.keys.iter().filter(|(key, _)| is_within(key)).collect();
        if direction == Direction::Backward {
            expected.reverse();
        }
        let shown = self.shown(lower, upper, direction);
        let mut shown = shown.iter().peekable();
        for (key, versions) in expected {
            let rows = shown.next_if(|(shown, _)| shown == key).map_or(&[][..], |(_, rows)| rows);
            self.compare(key, rows, versions);
        }
        assert_eq!(shown.next(), None, "a key that is not there, or not in its place");
    }

    /// The versions that a cursor returns, by key.
    pub(super) fn shown(
        &self,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        direction: Direction,
    ) -> Vec<(Vec<u8>, Vec<Address>)> {
        let mut cursor = self.runs.cursor(None, &self.log, (lower, upper), direction);
        let mut shown: Vec<(Vec<u8>, Vec<Address>)> = Vec::new();
        let mut decoders = Vec::new();
        while let Some(row) = cursor.next(&self.runs, &self.log).unwrap() {
            let key = self.log.key_at(row.address).expect("the entry is there");
            if let Some((stored, kind)) = cursor.record(&row, &mut decoders) {
                assert_eq!(stored, key);
                assert!(self.keys[&key].contains(&(row.address, kind)));
            }
            match shown.last_mut() {
                Some((last, versions)) if row.is_same_key => {
                    assert_eq!(*last, key, "said to be the same key");
                    versions.push(row.address);
                }
                _ => shown.push((key, vec![row.address])),
            }
        }
        let mut cursor = self.runs.cursor(None, &self.log, (lower, upper), direction);
        let mut newest = Vec::new();
        while cursor.fill(&self.runs, &self.log, 7, &mut newest) == Filled::More {}
        assert!(shown.iter().map(|(_, versions)| versions[0]).eq(newest), "the fast path differs");
        shown
    }

    /// Compares the returned versions with the model. Only versions that a merge may drop can be missing.
    fn compare(&self, key: &[u8], shown: &[Address], expected: &[(Address, VersionKind)]) {
        let stays = |address: &Address| !self.may_go.0.contains(address) || shown.contains(address);
        let expected = Vec::from_iter(expected.iter().map(|(address, _)| *address).filter(stays));
        let key = String::from_utf8_lossy(&key[..key.len().min(100)]);
        assert_eq!(shown, expected, "versions of {key:?}");
    }
}

fn bound<'a>(random: &mut Random, key: &'a [u8]) -> Bound<&'a [u8]> {
    match random.index(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(key),
        _ => Bound::Excluded(key),
    }
}
