//! Unreadable entries: even if other long keys tie with them, no range returns an older version as the newest or
//! loses a version, before or after merges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, KeepAll};

/// Runs with a model: the versions of each key, newest first.
#[derive(Default)]
struct Corrupted {
    runs: RunList,
    log: Log,
    versions: BTreeMap<Vec<u8>, Vec<Address>>,
    keys: BTreeMap<Address, Vec<u8>>,
    damaged: BTreeSet<Address>,
}

impl Corrupted {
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

    fn check(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, direction: Direction) {
        let groups = self.read(lower, upper, direction);
        let mut seen = Vec::new();
        for group in &groups {
            let sound: Vec<_> = group.iter().filter(|address| !self.damaged.contains(address)).collect();
            let keys: BTreeSet<_> = sound.iter().map(|address| &self.keys[address]).collect();
            assert!(keys.len() <= 1, "versions of {keys:?} side by side");
            let Some(key) = keys.first() else { continue };
            seen.push((*key).clone());
            if !self.damaged.contains(&group[0]) {
                assert_eq!(group[0], self.versions[*key][0], "an older version of {key:?} shows");
            }
            assert!(sound.is_sorted_by(|newer, older| newer > older), "{key:?}: {group:?}");
        }
        if direction == Direction::Backward {
            seen.reverse();
        }
        assert!(seen.is_sorted_by(|key, next| key < next), "out of order: {seen:?}");
        let rows: BTreeSet<_> = groups.concat().into_iter().collect();
        let is_above = |key: &[u8]| match lower {
            Bound::Included(lower) => key >= lower,
            Bound::Excluded(lower) => key > lower,
            Bound::Unbounded => true,
        };
        let is_below = |key: &[u8]| match upper {
            Bound::Included(upper) => key <= upper,
            Bound::Excluded(upper) => key < upper,
            Bound::Unbounded => true,
        };
        for (key, versions) in self.versions.iter().filter(|(key, _)| is_above(key) && is_below(key)) {
            assert!(versions.iter().all(|address| rows.contains(address)), "{key:?} is missing");
        }
        assert!(seen.iter().all(|key| is_above(key) && is_below(key)), "outside: {seen:?}");
    }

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
        for seed in 0..if shape == Shape::Longest { 2 } else { 12 } {
            let mut random = Random::new(seed);
            let mut corrupted = Corrupted::default();
            let (variety, most) = if seed % 3 == 0 { (400, 150) } else { (12, 6) };
            for round in 0..9 {
                let count = 1 + random.index(most);
                let keys = (0..count).map(|_| shape.key(&mut random, variety)).collect();
                corrupted.push(&keys);
                if round > 2 {
                    corrupted.damage(&mut random, 1 + count / 8);
                    corrupted.check_all(&mut random);
                }
                // Ends although some runs cannot be merged.
                while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Due) {}
            }
            while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Full) {}
            corrupted.check_all(&mut random);
        }
    }
}

#[test]
fn a_list_with_damaged_runs_stays_short() {
    let mut random = Random::new(5);
    let mut corrupted = Corrupted::default();
    let keys: BTreeSet<Vec<u8>> =
        (0..40).map(|number| format!("group {:200}, number {number}", number % 3).into_bytes()).collect();
    for round in 0..600 {
        corrupted.push(&keys.iter().filter(|_| random.index(3) == 0).cloned().collect());
        if round == 7 {
            corrupted.damage(&mut random, 20);
        }
    }
    while corrupted.runs.maintain(&corrupted.log, &KeepAll, Effort::Full) {}
    let runs = corrupted.runs.size().runs;
    assert!((2..48).contains(&runs), "{runs} runs");
    corrupted.check_all(&mut random);
}
