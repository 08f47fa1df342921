//! A table that is written to while a checkpoint reads it.

use pentad_testkit::{Random, spread};

use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::hash::SlotTable;

/// A key moves between its number and its number plus this.
const MOVED: u64 = 1 << 30;

fn insert(table: &SlotTable, key: u64) {
    table.set(spread(key), Address::new(key), |_| false, |at| spread(at.get() % MOVED));
}

fn table_of(keys: u64) -> SlotTable {
    let table = SlotTable::new(3);
    for key in 1..=keys {
        insert(&table, key);
    }
    table
}

/// The bytes of a checkpoint. `between` runs before each group of pages is taken.
fn header(table: &SlotTable, mut between: impl FnMut()) -> Vec<u8> {
    let mut bytes = Vec::new();
    for group in 0..table.freeze(Scratch::unbounded()).groups().unwrap() {
        between();
        table.take_group(group, &mut bytes);
    }
    assert_eq!(table.frozen_copies(), 0, "copies outlive the last page");
    table.thaw();
    bytes
}

#[test]
fn a_checkpoint_has_the_table_of_its_beginning_whatever_is_changed_meanwhile() {
    for (changes, kinds) in [(10, 3), (1000, 100), (10_000, 2), (10_000, 1000)] {
        let mut keys = 23_000;
        let mut random = Random::new(changes);
        let table = table_of(keys);
        let expected = header(&table, || ());
        let mut change = || {
            // Few keys, so that a slot changes several times.
            let key = 1 + random.below(500);
            let here = Address::new(key);
            let there = Address::new(key + MOVED);
            match random.below(kinds) {
                2 => _ = table.remove(spread(key), here),
                kind if kind.is_multiple_of(2) => {
                    keys += 1;
                    insert(&table, keys);
                }
                _ => _ = table.replace(spread(key), here, there) || table.replace(spread(key), there, here),
            }
        };
        assert!(header(&table, || (0..changes).for_each(|_| change())) == expected, "{changes} changes");
        assert!(header(&table, || ()) != expected, "nothing has changed");
    }
}

#[test]
fn a_load_during_a_checkpoint_copies_no_page() {
    let table = table_of(30_000);
    table.freeze(Scratch::unbounded());
    for key in 30_001..33_000 {
        insert(&table, key);
    }
    assert_eq!(table.frozen_copies(), 0);
}
