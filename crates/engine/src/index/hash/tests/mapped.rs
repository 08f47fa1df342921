//! Tests of a mapped hash table: a table that was loaded from a checkpoint, and reads its pages in place
//! until it changes them. Keys are numbers here, and the address of a key is its number.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use pentad_testkit::spread;

use crate::env::{Helpers, Scratch};
use crate::format::address::Address;
use crate::index::hash::encoding::EncodedPage;
use crate::index::hash::{Pages, Probe, SlotTable, changed_page, pages_in};

const SECRET: u64 = 3;
/// With this many keys the table is just about to split its pages, so many lookups read several lines.
const KEYS: u64 = 23_000;

/// A checkpoint in memory.
#[derive(Debug)]
struct FakeCheckpoint {
    pages: Vec<Bytes>,
    /// How often the table has asked for a page. A real checkpoint verifies the page each time.
    reads: AtomicUsize,
}

impl Pages for FakeCheckpoint {
    fn page(&self, number: u64) -> Option<Bytes> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Some(self.pages[usize::try_from(number).unwrap()].clone())
    }

    fn will_read(&self, _: Range<u64>) {}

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
    let mut bytes = Vec::new();
    for group in 0..header.groups().unwrap() {
        original.take_group(group, &mut bytes);
    }
    let pages = pages_in(&bytes).map(Bytes::copy_from_slice).collect();
    let checkpoint = Arc::new(FakeCheckpoint { pages, reads: AtomicUsize::new(0) });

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
fn lookups_in_place_find_the_same_candidates_and_verify_each_page_once() {
    let Tables { original, checkpoint, mapped } = tables();
    let directory_bytes = mapped.memory_bytes();

    // One lookup reads one page.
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

    // The lookups have read each page once, and have not copied the pages into memory.
    assert_eq!(checkpoint.reads.load(Ordering::Relaxed), checkpoint.pages.len());
    assert!(mapped.memory_bytes() - directory_bytes < original.memory_bytes() / 16);
}

/// A short run read sixteen pages for each key that it changed.
#[test]
fn f48_a_change_copies_one_page_and_frequent_lookups_copy_its_group() {
    let Tables { checkpoint, mapped, .. } = tables();
    let moved = Address::new(KEYS + 1);
    assert!(mapped.replace(spread(1), Address::new(1), moved));
    assert!(candidates(&mapped, spread(1)).contains(&moved));
    assert_eq!(checkpoint.reads.load(Ordering::Relaxed), 1);
    assert_eq!(mapped.first_in_memory(spread(1)), Probe::Unsure);

    for _ in 0..100 {
        assert!(candidates(&mapped, spread(1)).contains(&moved));
    }
    assert_eq!(checkpoint.reads.load(Ordering::Relaxed), 16);
    assert_eq!(mapped.first_in_memory(spread(1)), Probe::At(moved));
}

#[test]
fn the_changes_turn_the_pages_of_the_checkpoint_into_those_of_the_table() {
    let Tables { checkpoint, mapped, .. } = tables();
    let old_pages = mapped.pages().count();
    for key in (1..100).filter(|key| key % 7 != 0) {
        assert!(mapped.remove(spread(key), Address::new(key)));
    }
    insert(&mapped, 7);
    assert!(mapped.replace(spread(100), Address::new(100), Address::new(KEYS + 1)));
    let moved_hash = |at: Address| spread(if at.get() > KEYS { 100 } else { at.get() });
    mapped.split(mapped.state(), moved_hash).unwrap();

    let changes = [mapped.changes().unwrap()];
    assert_eq!(mapped.pages().count(), old_pages + 1);
    for (number, page) in mapped.pages() {
        let old = checkpoint.pages.get(usize::try_from(number).unwrap()).cloned();
        let changed = changed_page(number, old, &changes).unwrap();
        assert_eq!(
            EncodedPage::split_off(&mut &changed[..]).unwrap().decode(),
            page.words(),
            "page {number}"
        );
    }

    (KEYS + 2..2 * KEYS).for_each(|key| insert(&mapped, key));
    assert_eq!(mapped.changes(), None, "the list is bounded");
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
