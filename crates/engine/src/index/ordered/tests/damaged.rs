//! Tests of runs with damaged entries in the log.
//!
//! A run stores only the first 127 bytes of a key. To order keys that agree in these bytes, it reads them
//! from the log, which fails for a damaged entry. Even then, no scan may return an older version as the
//! newest, or lose a version, before or after merges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, KeepAll};

/// A list of runs over a log with damaged entries, and a model of its contents.
#[derive(Default)]
struct Corrupted {
    runs: RunList,
    log: Log,
    /// The versions of each key, newest first. A newer version has a higher address.
    versions: BTreeMap<Vec<u8>, Vec<Address>>,
    /// The key at each address, even if the entry is damaged.
    keys: BTreeMap<Address, Vec<u8>>,
    damaged: BTreeSet<Address>,
}

/// Whether a key lies between two bounds.
fn is_within(key: &[u8], lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> bool {
    RangeBounds::<[u8]>::contains(&(lower, upper), key)
}

impl Corrupted {
    /// Adds a run with a new version of each key.
    fn push(&mut self, keys: &BTreeSet<Vec<u8>>) {
        let records: Vec<_> = keys.iter().map(|key| (key.clone(), self.log.append(key), VALUE)).collect();
        for (key, address, _) in &records {
            self.versions.entry(key.clone()).or_default().insert(0, *address);
            self.keys.insert(*address, key.clone());
        }
        self.runs.push(
            records.iter().map(|(key, address, kind)| (&key[..], *address, *kind)),
            &self.log,
            &KeepAll,
        );
    }

    /// Damages up to `count` random entries.
    fn damage(&mut self, random: &mut Random, count: usize) {
        for _ in 0..count {
            let address = Address::new(random.index(self.keys.len()) as u64 + 1);
            self.log.damage(address);
            self.damaged.insert(address);
        }
    }

    /// The result of a scan: for each key, its addresses, newest first.
    fn read(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, direction: Direction) -> Vec<Vec<Address>> {
        let mut cursor = self.runs.cursor(None, &self.log, (lower, upper), direction);
        let mut groups: Vec<Vec<Address>> = Vec::new();
        while let Some(row) = cursor.next(&self.runs, &self.log).unwrap() {
            match groups.last_mut() {
                Some(group) if row.is_same_key => group.push(row.address),
                _ => groups.push(vec![row.address]),
            }
        }
        groups
    }

    /// Checks one scan: its keys are in order and within the bounds, and no version in the range is missing.
    fn check(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, direction: Direction) {
        let groups = self.read(lower, upper, direction);
        let mut seen: Vec<Vec<u8>> = Vec::new();
        for group in &groups {
            seen.extend(self.check_group(group));
        }
        if direction == Direction::Backward {
            seen.reverse();
        }
        assert!(seen.is_sorted_by(|key, next| key < next), "out of order: {seen:?}");

        let rows: BTreeSet<_> = groups.concat().into_iter().collect();
        for (key, versions) in self.versions.iter().filter(|(key, _)| is_within(key, lower, upper)) {
            assert!(versions.iter().all(|address| rows.contains(address)), "{key:?} is missing");
        }
        assert!(seen.iter().all(|key| is_within(key, lower, upper)), "outside: {seen:?}");
    }

    /// Checks the versions that a scan has returned as one key. A damaged version may appear under any key
    /// that it could have. Returns the key, unless all versions are damaged.
    fn check_group(&self, group: &[Address]) -> Option<Vec<u8>> {
        let intact: Vec<Address> =
            group.iter().copied().filter(|address| !self.damaged.contains(address)).collect();
        let keys: BTreeSet<&Vec<u8>> = intact.iter().map(|address| &self.keys[address]).collect();
        assert!(keys.len() <= 1, "versions of {keys:?} side by side");
        let key: &Vec<u8> = keys.first().copied()?;
        // A reader takes the first version. If that is damaged, it gets an error and not an old value.
        if !self.damaged.contains(&group[0]) {
            assert_eq!(group[0], self.versions[key][0], "an older version of {key:?} shows");
        }
        assert!(intact.is_sorted_by(|newer, older| newer > older), "{key:?}: {group:?}");
        Some(key.clone())
    }

    /// Checks full scans and scans of random ranges in both directions, and the lookup of each key.
    fn check_all(&self, random: &mut Random) {
        let keys: Vec<_> = self.versions.keys().collect();
        for direction in [Direction::Forward, Direction::Backward] {
            self.check(Bound::Unbounded, Bound::Unbounded, direction);
            for _ in 0..8 {
                let bound = |random: &mut Random| {
                    let key = &keys[random.index(keys.len())][..];
                    if random.index(2) == 0 { Bound::Included(key) } else { Bound::Excluded(key) }
                };
                self.check(bound(random), bound(random), direction);
                self.check(Bound::Unbounded, bound(random), direction);
                self.check(bound(random), Bound::Unbounded, direction);
            }
        }
        for (key, versions) in &self.versions {
            let found: Vec<_> = self.runs.versions(key, &self.log);
            let first = found.first().unwrap();
            assert!(self.damaged.contains(first) || *first == versions[0], "an older version of {key:?}");
            assert!(versions.iter().all(|version| found.contains(version)), "{key:?}: {found:?}");
        }
    }
}

#[test]
fn nothing_old_shows_and_nothing_is_lost_where_entries_are_damaged() {
    for shape in [Shape::Path, Shape::Shared, Shape::Far, Shape::Longest, Shape::Any] {
        // Comparing the longest keys takes most of the time.
        let seeds = if shape == Shape::Longest { 2 } else { 12 };
        for seed in 0..seeds {
            check_random_history(shape, seed);
        }
    }
}

/// Adds nine runs, and damages entries from the fourth run on. Checks the list before and after its merges.
fn check_random_history(shape: Shape, seed: u64) {
    let mut random = Random::new(seed);
    let mut corrupted = Corrupted::default();
    // Every third history has runs of many blocks. The others have tiny runs of few keys.
    let is_large = seed.is_multiple_of(3);
    let variety = if is_large { 400 } else { 12 };
    let count_max = if is_large { 150 } else { 6 };
    for round in 0..9 {
        let count = 1 + random.index(count_max);
        let keys = (0..count).map(|_| shape.key(&mut random, variety)).collect();
        corrupted.push(&keys);
        if round > 2 {
            corrupted.damage(&mut random, 1 + count / 8);
            corrupted.check_all(&mut random);
        }
        // This loop must end, although some runs cannot be merged.
        while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Due) {}
    }
    while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Full) {}
    corrupted.check_all(&mut random);
}

#[test]
fn a_list_with_damaged_runs_stays_short() {
    let mut random = Random::new(5);
    let mut corrupted = Corrupted::default();
    // The padding to 200 bytes makes all keys agree in their stored parts.
    let keys: BTreeSet<Vec<u8>> =
        (0..40).map(|number| format!("group {:200}, number {number}", number % 3).into_bytes()).collect();
    // Each run has about a third of the keys. Only entries of the first eight runs are damaged.
    for round in 0..600 {
        corrupted.push(&keys.iter().filter(|_| random.index(3) == 0).cloned().collect());
        if round == 7 {
            corrupted.damage(&mut random, 20);
        }
    }
    while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Full) {}

    // The damage prevents a single run, but the list stays below its limit of 48 runs.
    let runs = corrupted.runs.size().runs;
    assert!((2..48).contains(&runs), "{runs} runs");
    corrupted.check_all(&mut random);
}
