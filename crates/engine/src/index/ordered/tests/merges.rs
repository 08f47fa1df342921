//! Tests of merges: the order of keys that are hard to compare, and large merges that pause for smaller
//! merges.
//!
//! The tests of pauses need no threads. A merge calls its filter for each key, so a filter can add runs or
//! move entries at a chosen point of the merge. In tests, a merge pauses every 128 keys.

use std::cell::{Cell, RefCell};

use pentad_testkit::Random;

use super::log::{Log, VALUE};
use super::model::Pair;
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{KeepAll, MergeFilter, SeenBy};

/// The merging iterator compares twelve bytes at a time, and pads a short key with zeros. These keys consist
/// mostly of zeros, so they differ only in their lengths or in their last bytes.
#[test]
fn keys_of_zeros_merge_in_order_wherever_they_end() {
    let mut random = Random::new(1);
    let mut pair = Pair::default();
    // The first run is much larger than the others, so scans also take many keys at once from it.
    for count in [3000, 40, 9, 9, 9] {
        let mut key = || {
            // Some keys are longer than the 127 bytes that a run stores.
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

/// A filter that keeps every version, and calls a function for each key that the merge writes.
struct OnEachKey<F>(F);

impl<F: Fn(&[u8])> MergeFilter for OnEachKey<F> {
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

/// A list of runs that receives ascending keys, each once.
#[derive(Default)]
struct BulkLoad {
    runs: RunList,
    log: Log,
    /// The address of each key, by its number.
    addresses: RefCell<Vec<Address>>,
}

fn key(number: usize) -> Vec<u8> {
    format!("{number:06}").into_bytes()
}

impl BulkLoad {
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

    /// Moves the entry of a key, as compaction does.
    fn relocate(&self, number: usize) {
        let key = key(number);
        let to = self.log.append(&key);
        let from = std::mem::replace(&mut self.addresses.borrow_mut()[number], to);
        assert_eq!(self.runs.relocate([(&key[..], from, to)], &self.log), 1);
        self.log.remove(from);
    }

    /// Checks that each key has one version, at its latest address.
    fn check(&self) {
        for (number, address) in self.addresses.borrow().iter().enumerate() {
            assert_eq!(self.runs.versions(&key(number), &self.log), [*address], "{number}");
        }
    }
}

/// Without pauses, a bulk load would pile up dozens of runs during a large merge, and every scan would seek
/// in all of them.
#[test]
fn a_large_merge_pauses_for_the_small_merges_that_are_due() {
    let load = BulkLoad::new();
    let runs_max = Cell::new(0);
    let filter = OnEachKey(|merged: &[u8]| {
        // Add 16 runs, one for every 1,000 merged keys. Four of them are too large for `push` to merge
        // itself.
        if merged < &key(16_000)[..] && merged.ends_with(b"000") {
            load.push(600);
        }
        runs_max.set(runs_max.get().max(load.runs.size().runs));
    });
    assert!(load.runs.maintain(&load.log, &filter, Effort::Full));

    // At its longest, the list has the 2 inputs, 3 runs from earlier pauses, and the 4 newest runs.
    assert_eq!(runs_max.get(), 2 + 3 + 4);
    // All new runs end up in one run, beside the output of the large merge.
    assert_eq!(load.runs.size().runs, 2);
    load.check();
}

#[test]
fn scans_earn_a_merge_of_the_newer_runs_during_a_large_merge() {
    // Two new runs are not due by their size. Their merge needs a budget of 1,200 records.
    for (budget, expected_runs) in [(None, 3), (Some(1000), 3), (Some(2000), 2)] {
        let load = BulkLoad::new();
        let filter = OnEachKey(|merged: &[u8]| {
            if merged == key(0) {
                load.push(600);
                load.push(600);
            }
        });
        assert!(load.runs.maintain_for_scans(&load.log, &filter, Effort::Full, &|| budget));
        assert_eq!(load.runs.size().runs, expected_runs, "{budget:?}");
    }
}

#[test]
fn relocations_reach_the_outputs_of_an_interrupted_merge_and_of_the_interrupting_one() {
    let load = BulkLoad::new();
    let filter = OnEachKey(|merged: &[u8]| {
        // The large merge pauses to merge these four runs, which have the keys from 40,000 on.
        if merged == key(10) {
            for _ in 0..4 {
                load.push(600);
            }
        }
        // In the middle of the small merge, move one entry that each merge has already written.
        if merged == key(41_000) {
            load.relocate(5);
            load.relocate(40_005);
        }
    });
    assert!(load.runs.maintain(&load.log, &filter, Effort::Full));
    assert_eq!(load.runs.size().runs, 2);
    load.check();
}
