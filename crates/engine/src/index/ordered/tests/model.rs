//! Applies the same changes to the runs and to a plain map, and compares them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;

use pentad_testkit::Random;

use super::log::{Log, Shape};
use crate::format::address::Address;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, MergeFilter, SeenBy};
use crate::index::ordered::run::RecordKind;

type Versions = Vec<(Address, RecordKind)>;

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

    fn ended(&self, address: Address) -> Option<(SeenBy, bool)> {
        Some((if self.0.contains(&address) { SeenBy::Nobody } else { SeenBy::Current }, false))
    }
}

impl Pair {
    /// Pushes versions of these keys, in their order; a key may come several times.
    pub(super) fn push(&mut self, keys: &[(Vec<u8>, RecordKind)]) {
        let mut commit: BTreeMap<Vec<u8>, Versions> = BTreeMap::new();
        for (key, record_kind) in keys {
            let version = (self.log.append(key), *record_kind);
            commit.entry(key.clone()).or_default().insert(0, version);
            self.keys.entry(key.clone()).or_default().insert(0, version);
        }
        let records: Vec<_> = commit
            .iter()
            .flat_map(|(key, versions)| {
                versions.iter().map(move |(address, record_kind)| (key, *address, *record_kind))
            })
            .collect();
        if self.is_buffered {
            self.runs.append(&records, &self.log, &self.may_go);
        } else {
            self.runs.push(&records, &self.log, &self.may_go);
        }
    }

    /// Pushes some keys of a shape.
    pub(super) fn push_random(&mut self, random: &mut Random, shape: Shape, count: usize, variety: usize) {
        let keys: Vec<_> = (0..count)
            .map(|_| {
                let record_kind =
                    if random.index(5) == 0 { RecordKind::Tombstone } else { RecordKind::Value };
                (shape.key(random, variety), record_kind)
            })
            .collect();
        self.push(&keys);
    }

    /// Moves a version and removes its old entry.
    pub(super) fn relocate(&mut self, key: &[u8], version: usize) {
        let from = self.keys[key][version].0;
        let to = self.log.append(key);
        let is_there = self.runs.relocate([(key, from, to)]) == 1;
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
                let found = self.runs.find(end, &self.log);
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
    ) -> Vec<(Vec<u8>, Versions)> {
        let mut cursor = self.runs.cursor(&self.log, lower, upper, direction);
        let mut shown: Vec<(Vec<u8>, Versions)> = Vec::new();
        while let Some(row) = cursor.next(&self.runs, &self.log).unwrap() {
            let key = self.log.key_at(row.address).expect("the entry is there");
            match shown.last_mut() {
                Some((last, versions)) if row.same_key_as_before => {
                    assert_eq!(*last, key, "said to be the same key");
                    versions.push((row.address, row.record_kind));
                }
                _ => shown.push((key, vec![(row.address, row.record_kind)])),
            }
        }
        shown
    }

    /// Compares the returned versions with the model. Only versions that a merge may drop can be missing.
    fn compare(&self, key: &[u8], shown: &[(Address, RecordKind)], expected: &[(Address, RecordKind)]) {
        let there: HashMap<_, _> = shown.iter().copied().collect();
        let stays = |(address, _): &&(Address, RecordKind)| {
            there.contains_key(address) || !self.may_go.0.contains(address)
        };
        let expected: Versions = expected.iter().filter(stays).copied().collect();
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
