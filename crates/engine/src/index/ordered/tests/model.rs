//! The model for tests of the ordered index. A [`Pair`] applies the same changes to a list of runs and to a
//! plain map, and compares their answers to scans and lookups.
//!
//! The map keeps every version. Merges keep every version too, unless the test has put its address into
//! [`MayGo`]. The comparison accepts the runs with or without such a version.

use std::collections::{BTreeMap, HashSet};
use std::ops::{Bound, RangeBounds};

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::Filled;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, MergeFilter, SeenBy};

/// The versions of one key, newest first.
type Versions = Vec<(Address, VersionKind)>;

/// A list of runs, and the map that it must agree with.
#[derive(Debug, Default)]
pub(super) struct Pair {
    pub(super) runs: RunList,
    pub(super) log: Log,
    /// The map: the expected versions of each key.
    pub(super) keys: BTreeMap<Vec<u8>, Versions>,
    pub(super) may_go: MayGo,
    /// Whether pushes go through the write buffer.
    pub(super) is_buffered: bool,
}

/// A merge filter with the addresses of the versions that merges may drop. A merge drops such a version only
/// if it is replaced, or is a tombstone or has a deadline.
#[derive(Clone, Debug, Default)]
pub(super) struct MayGo(pub(super) HashSet<Address>);

impl MergeFilter for MayGo {
    fn superseded(&self, _newer: Address, older: Address) -> SeenBy {
        if self.0.contains(&older) { SeenBy::Nobody } else { SeenBy::Current }
    }

    fn ended(&self, address: Address, kind: VersionKind) -> Option<SeenBy> {
        let may_go = kind != VALUE && self.0.contains(&address);
        Some(if may_go { SeenBy::Nobody } else { SeenBy::Current })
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
            self.runs.append(records.into_iter(), &self.log, || self.may_go.clone());
        } else {
            self.runs.push(records.into_iter(), &self.log, &self.may_go);
        }
    }

    /// Pushes `count` random keys of a shape, drawn from about `variety` distinct keys. A fifth of the
    /// versions are tombstones, and another fifth have a deadline.
    pub(super) fn push_random(&mut self, random: &mut Random, shape: Shape, count: usize, variety: usize) {
        let mut keys = Vec::new();
        for _ in 0..count {
            let kind = match random.index(5) {
                0 => VersionKind::Tombstone,
                1 => VersionKind::Value { deadline: Some(crate::Timestamp(random.bits())) },
                _ => VALUE,
            };
            keys.push((shape.key(random, variety), kind));
        }
        self.push(&keys);
    }

    /// Moves a version and removes its old entry, as compaction does. Version 0 is the newest of its key.
    pub(super) fn relocate(&mut self, key: &[u8], version: usize) {
        let (from, kind) = self.keys[key][version];
        let to = self.log.append(key);
        let was_found = self.runs.relocate([(key, from, to)], &self.log) == 1;
        let may_be_dropped = self.may_go.0.contains(&from);
        assert!(was_found || may_be_dropped, "a version that is there was not found");
        if may_be_dropped {
            self.may_go.0.insert(to);
        }
        self.keys.get_mut(key).unwrap()[version] = (to, kind);
        self.log.remove(from);
    }

    /// Runs one merge. Returns whether it found work.
    pub(super) fn maintain(&self, effort: Effort) -> bool {
        self.runs.maintain(&self.log, &self.may_go, effort)
    }

    /// A random key of the model.
    pub(super) fn some_key(&self, random: &mut Random) -> Vec<u8> {
        self.keys.keys().nth(random.index(self.keys.len())).unwrap().clone()
    }

    /// Compares full scans in both directions with the map.
    pub(super) fn check(&self) {
        for direction in [Direction::Forward, Direction::Backward] {
            self.check_range(Bound::Unbounded, Bound::Unbounded, direction);
        }
    }

    /// Compares lookups of present and absent keys, and ranges that start and end at or near such keys.
    pub(super) fn check_at_random(&self, random: &mut Random, shape: Shape, variety: usize, rounds: usize) {
        for _ in 0..rounds {
            let lower = &self.random_probe(random, shape, variety);
            let upper = &self.random_probe(random, shape, variety);
            for key in [lower, upper] {
                let found = self.runs.versions(key, &self.log);
                self.compare(key, &found, self.keys.get(key).map_or(&[], Vec::as_slice));
            }
            let direction = if random.index(2) == 0 { Direction::Forward } else { Direction::Backward };
            self.check_range(bound(random, lower), bound(random, upper), direction);
        }
    }

    /// A key of the map or a new key of the shape. Half of the time, it is made one byte longer or shorter.
    fn random_probe(&self, random: &mut Random, shape: Shape, variety: usize) -> Vec<u8> {
        let mut key = if random.index(2) == 0 { self.some_key(random) } else { shape.key(random, variety) };
        match random.index(4) {
            0 => key.push(0),
            1 => key.truncate(key.len().saturating_sub(1)),
            _ => {}
        }
        key
    }

    /// Compares a scan of a range with the map.
    pub(super) fn check_range(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, direction: Direction) {
        let is_within = |key: &[u8]| RangeBounds::<[u8]>::contains(&(lower, upper), key);
        let mut expected: Vec<_> = self.keys.iter().filter(|(key, _)| is_within(key)).collect();
        if direction == Direction::Backward {
            expected.reverse();
        }
        let shown = self.shown(lower, upper, direction);
        let mut shown = shown.iter().peekable();
        for (key, versions) in expected {
            // The scan lacks a key if merges have dropped all its versions.
            let rows = shown.next_if(|(shown_key, _)| shown_key == key).map_or(&[][..], |(_, rows)| rows);
            self.compare(key, rows, versions);
        }
        assert_eq!(shown.next(), None, "a key that is not there, or not in its place");
    }

    /// The versions that a cursor returns, by key. Also checks the cursor's other ways to read the same
    /// records.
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
            // The run itself knows the key and the kind, unless the key is long.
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

        // The fast path must return the newest version of each key. It is read in steps of seven keys.
        let mut cursor = self.runs.cursor(None, &self.log, (lower, upper), direction);
        let mut newest = Vec::new();
        while cursor.fill(&self.runs, &self.log, 7, &mut newest) == Filled::More {}
        assert!(shown.iter().map(|(_, versions)| versions[0]).eq(newest), "the fast path differs");
        shown
    }

    /// Compares the returned versions with the model. Only versions that a merge may drop can be missing.
    fn compare(&self, key: &[u8], shown: &[Address], expected: &[(Address, VersionKind)]) {
        let is_expected = |address: &Address| !self.may_go.0.contains(address) || shown.contains(address);
        let expected = Vec::from_iter(expected.iter().map(|(address, _)| *address).filter(is_expected));
        let key = String::from_utf8_lossy(&key[..key.len().min(100)]);
        assert_eq!(shown, expected, "versions of {key:?}");
    }
}

/// A random bound at this key, or no bound.
fn bound<'a>(random: &mut Random, key: &'a [u8]) -> Bound<&'a [u8]> {
    match random.index(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(key),
        _ => Bound::Excluded(key),
    }
}
