//! The order of merged keys at the borders of columns, and merges that interrupt each other.

use std::cell::{Cell, RefCell};

use pentad_testkit::Random;

use super::log::{Log, VALUE};
use super::model::Pair;
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{KeepAll, MergeFilter, SeenBy};

/// A rank pads its column with zeros, so these keys differ only in their lengths or in late columns.
#[test]
fn keys_of_zeros_merge_in_order_wherever_they_end() {
    let mut random = Random::new(1);
    let mut pair = Pair::default();
    // The first run is much larger than the others, so scans take streaks from it.
    for count in [3000, 40, 9, 9, 9] {
        let mut key = || {
            let zeros = vec![0; random.index(135)];
            let length = random.index(4);
            [zeros, random.picks(length, &[0, 1, 0xFF])].concat()
        };
        pair.push(&Vec::from_iter((0..count).map(|_| (key(), VALUE))));
        pair.check();
    }
    while pair.maintain(Effort::Full) {}
    pair.check();
}

/// Calls a function for each key that a merge writes.
struct EachKey<F>(F);

impl<F: Fn(&[u8])> MergeFilter for EachKey<F> {
    fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
        SeenBy::Current
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }

    fn is_deleted(&self, key: &[u8], _address: Address) -> bool {
        self.0(key);
        false
    }
}

#[derive(Default)]
struct Load {
    runs: RunList,
    log: Log,
    /// The address of each key, by its number.
    addresses: RefCell<Vec<Address>>,
}

fn key(number: usize) -> Vec<u8> {
    format!("{number:06}").into_bytes()
}

impl Load {
    /// Two runs of 20,000 keys.
    fn new() -> Self {
        let load = Self::default();
        load.push(20_000);
        load.push(20_000);
        load
    }

    /// Adds a run with the next keys.
    fn push(&self, count: usize) {
        let mut addresses = self.addresses.borrow_mut();
        let keys = Vec::from_iter((addresses.len()..addresses.len() + count).map(key));
        let records = Vec::from_iter(keys.iter().map(|key| (&key[..], self.log.append(key), VALUE)));
        addresses.extend(records.iter().map(|(_, address, _)| *address));
        self.runs.push(records.into_iter(), &self.log, &KeepAll);
    }

    fn relocate(&self, number: usize) {
        let key = key(number);
        let to = self.log.append(&key);
        let from = std::mem::replace(&mut self.addresses.borrow_mut()[number], to);
        assert_eq!(self.runs.relocate([(&key[..], from, to)], &self.log), 1);
        self.log.remove(from);
    }

    fn check(&self) {
        for (number, address) in self.addresses.borrow().iter().enumerate() {
            assert_eq!(self.runs.versions(&key(number), &self.log), [*address], "{number}");
        }
    }
}

/// During a large merge, a load piled up 48 runs, and every list sought in all of them.
#[test]
fn a_large_merge_pauses_for_the_small_merges_that_are_due() {
    let load = Load::new();
    let runs_max = Cell::new(0);
    let filter = EachKey(|merged: &[u8]| {
        if merged < &key(16_000)[..] && merged.ends_with(b"000") {
            load.push(600);
        }
        runs_max.set(runs_max.get().max(load.runs.size().runs));
    });
    assert!(load.runs.maintain(&load.log, &filter, Effort::Full));
    assert_eq!(runs_max.get(), 2 + 3 + 4);
    assert_eq!(load.runs.size().runs, 2);
    load.check();
}

#[test]
fn scans_earn_a_merge_of_the_newer_runs_during_a_large_merge() {
    for (budget, runs) in [(None, 3), (Some(1000), 3), (Some(2000), 2)] {
        let load = Load::new();
        let filter = EachKey(|merged: &[u8]| {
            if merged == key(0) {
                load.push(600);
                load.push(600);
            }
        });
        assert!(load.runs.maintain_for_scans(&load.log, &filter, Effort::Full, &|| budget));
        assert_eq!(load.runs.size().runs, runs, "{budget:?}");
    }
}

#[test]
fn relocations_reach_the_outputs_of_an_interrupted_merge_and_of_the_interrupting_one() {
    let load = Load::new();
    let filter = EachKey(|merged: &[u8]| {
        if merged == key(10) {
            for _ in 0..4 {
                load.push(600);
            }
        }
        // Both merges have already written these records.
        if merged == key(41_000) {
            load.relocate(5);
            load.relocate(40_005);
        }
    });
    assert!(load.runs.maintain(&load.log, &filter, Effort::Full));
    assert_eq!(load.runs.size().runs, 2);
    load.check();
}
