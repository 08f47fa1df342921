//! Tests of a mapped hash table: a table that was loaded from a checkpoint, and reads its pages in place
//! until it changes them. Keys are numbers here, and the address of a key is its number.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use pentad_testkit::spread;

use crate::env::{Helpers, Scratch};
use crate::format::address::Address;
use crate::index::hash::{Groups, SlotTable};

const SECRET: u64 = 3;
/// With this many keys the table is just about to split its pages, so many lookups read several lines.
const KEYS: u64 = 23_000;

/// A checkpoint in memory.
#[derive(Debug)]
struct FakeCheckpoint {
    groups: Vec<Bytes>,
    /// How often the table has asked for a group. A real checkpoint verifies the group each time.
    reads: AtomicUsize,
}

impl Groups for FakeCheckpoint {
    fn group(&self, number: u64) -> Option<Bytes> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Some(self.groups[usize::try_from(number).unwrap()].clone())
    }

    fn will_read(&self, _: u64) {}

    fn verify(&self) {}
}

fn insert(table: &SlotTable, key: u64) {
    table.set(spread(key), Address::new(key), |_| false, |at| spread(at.get()));
}

/// One table, before and after its way through a checkpoint.
struct Tables {
    original: SlotTable,
    checkpoint: Arc<FakeCheckpoint>,
    mapped: SlotTable,
}

/// The tables of the keys `1..=KEYS`, after the removal of every seventh key.
fn tables() -> Tables {
    let original = SlotTable::new(SECRET);
    for key in 1..=KEYS {
        insert(&original, key);
    }
    for key in (7..=KEYS).step_by(7) {
        assert!(original.remove(spread(key), Address::new(key)));
    }

    let header = original.freeze(Scratch::unbounded());
    let mut groups = Vec::new();
    for group in 0..header.groups().unwrap() {
        let mut bytes = Vec::new();
        original.take_group(group, &mut bytes);
        groups.push(Bytes::from(bytes));
    }
    let checkpoint = Arc::new(FakeCheckpoint { groups, reads: AtomicUsize::new(0) });

    let source = Arc::<FakeCheckpoint>::clone(&checkpoint);
    let mapped = SlotTable::of_checkpoint(SECRET, header, source, Helpers::default()).unwrap();
    Tables { original, checkpoint, mapped }
}

/// The addresses of all entries that may have this hash.
fn candidates(table: &SlotTable, hash: u64) -> Vec<Address> {
    let mut addresses = Vec::new();
    table.candidates(hash, |address| addresses.push(address));
    addresses
}

#[test]
fn lookups_in_place_find_the_same_candidates_and_verify_each_group_once() {
    let Tables { original, checkpoint, mapped } = tables();
    let directory_bytes = mapped.memory_bytes();

    // One lookup reads one group.
    mapped.first(spread(1));
    assert_eq!(checkpoint.reads.load(Ordering::Relaxed), 1);

    // Both tables agree on present keys, on removed keys, and on keys that were never set.
    for hash in (1..2 * KEYS).map(spread) {
        assert_eq!(candidates(&mapped, hash), candidates(&original, hash));
        // The closure rules out no candidate, so this finds the first one.
        let first = original.first_after_others(hash, |_| None);
        assert_eq!(mapped.first_after_others(hash, |_| None), first);
        assert_eq!(mapped.first(hash), first);
    }

    // The lookups have read each group once, and have not copied the pages into memory.
    assert_eq!(checkpoint.reads.load(Ordering::Relaxed), checkpoint.groups.len());
    assert!(mapped.memory_bytes() - directory_bytes < original.memory_bytes() / 16);
}

#[test]
fn a_reader_misses_no_key_while_the_writer_copies_and_splits_the_pages() {
    let Tables { mapped, .. } = tables();
    let check_old_keys = || {
        for key in 1..=KEYS {
            let is_found = mapped.find(spread(key), |at| at.get() == key).is_some();
            let was_removed = key.is_multiple_of(7);
            assert_eq!(is_found, !was_removed);
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for key in KEYS + 1..2 * KEYS {
                insert(&mapped, key);
            }
        });
        check_old_keys();
    });
    check_old_keys();
}
