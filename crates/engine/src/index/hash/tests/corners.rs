//! Corner cases that random tests rarely reach.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use pentad_testkit::spread;

use super::checks::check;
use super::hashes::hashes_for;
use crate::format::address::Address;
use crate::index::hash::page::PAGE_SLOTS;
use crate::index::hash::{Set, SlotTable};

/// Inserts hashes. The address of each is its position, counted from 1.
fn insert(table: &SlotTable, hashes: &[u64]) -> Vec<Set> {
    let hash_of = |address: Address| hashes[usize::try_from(address.get()).unwrap() - 1];
    let set = |(hash, number): (&u64, u64)| {
        table.set(*hash, Address::new(number), |at| at.get() == number, hash_of)
    };
    hashes.iter().zip(1..).map(set).collect()
}

fn by_address(hashes: &[u64]) -> HashMap<u64, u64> {
    (1..).zip(hashes.iter().copied()).collect()
}

/// Splits pages until the table has the given number.
fn grow_to(table: &SlotTable, pages: u64, mut hash_of: impl FnMut(Address) -> u64) {
    while table.state().pages() < pages {
        table.split(table.state(), &mut hash_of).unwrap();
    }
}

fn assert_all_found(table: &SlotTable, hashes: &[u64]) {
    for (hash, number) in hashes.iter().zip(1..) {
        assert_eq!(table.find(*hash, |at| at.get() == number), Some(Address::new(number)));
    }
}

#[test]
fn a_split_refills_short_fingerprints_from_the_log() {
    let table = SlotTable::new(1);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    let mut asked = 0;
    for level in 1..14 {
        grow_to(&table, 1 << level, |address| {
            asked += 1;
            hashes[usize::try_from(address.get()).unwrap() - 1]
        });
        assert_all_found(&table, &hashes);
        check(&table, &by_address(&hashes));
        if level <= 11 {
            assert!(asked < 10, "{asked} entries were read although their fingerprints were long enough");
        }
    }
    assert!((300..320).contains(&asked), "{asked} entries were asked for, and each has to be once");
}

#[test]
fn a_page_that_is_full_is_split_before_its_turn() {
    let table = SlotTable::new(2);
    let hashes: Vec<u64> = hashes_for(2, None, 17, 5).take(700).collect();
    assert!(insert(&table, &hashes).iter().all(|set| *set == Set::Inserted));
    assert!(table.state().pages() > 32, "there is no need for a page that overflows");
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

#[test]
fn f15_keys_made_for_one_page_are_refused_and_do_not_make_the_table_large() {
    let table = SlotTable::new(3);
    let hashes: Vec<u64> = hashes_for(3, None, 999, 14).take(600).collect();
    let room = usize::try_from(PAGE_SLOTS).unwrap();
    let sets = insert(&table, &hashes);
    assert!(sets[..room].iter().all(|set| *set == Set::Inserted));
    assert!(sets[room..].iter().all(|set| *set == Set::Overflow));
    assert!(table.state().pages() < 100, "{} pages for one that is full", table.state().pages());
    assert_all_found(&table, &hashes[..room]);
    check(&table, &by_address(&hashes[..room]));
    // Lookups end even though every line is closed.
    assert_eq!(table.find(hashes[room], |_| false), None);
    for (hash, number) in hashes[..room].iter().zip(1..) {
        assert!(table.remove(*hash, Address::new(number)));
    }
    check(&table, &HashMap::new());
}

#[test]
fn keys_that_share_only_a_fingerprint_do_not_overflow() {
    // The oldest entries have fingerprints of one bit, and all are equal.
    let table = SlotTable::new(4);
    let mut hashes: Vec<u64> = hashes_for(4, Some(9), 5, 12).take(42).collect();
    let first = hashes.pop().unwrap();
    let second = hashes.pop().unwrap();
    insert(&table, &hashes);
    let mut asked = 0;
    let mut hash_of = |address: Address| {
        asked += 1;
        hashes[usize::try_from(address.get()).unwrap() - 1]
    };
    grow_to(&table, 1 << 11, &mut hash_of);
    let mut candidates = 0;
    table.candidates(first, |_| candidates += 1);
    assert_eq!(candidates, 40, "they are not alike: the test proves nothing");
    assert_eq!(table.set(first, Address::new(41), |_| false, &mut hash_of), Set::Inserted);
    let mut candidates = 0;
    table.candidates(second, |_| candidates += 1);
    assert!(candidates < 3, "they are alike no longer");
    assert_eq!(table.set(second, Address::new(42), |_| false, &mut hash_of), Set::Inserted);
    assert!(asked < 60, "{asked} times asked");
    hashes.extend([first, second]);
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

#[test]
fn f04_a_split_that_would_lose_an_entry_that_cannot_be_read_is_not_made() {
    let table = SlotTable::new(5);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    let whole = |address: Address| hashes[usize::try_from(address.get()).unwrap() - 1];
    let damaged_one = |address: Address| (!address.get().is_multiple_of(3)).then(|| whole(address));
    let mut pages = 0;
    while table.split(table.state(), damaged_one).is_some() {
        pages += 1;
    }
    assert!((1 << 9..1 << 13).contains(&pages), "{pages} splits: the test proves nothing");
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
    grow_to(&table, 1 << 13, whole);
    assert_all_found(&table, &hashes);
}

#[test]
fn f25_a_caller_that_panics_in_a_split_leaves_the_table_as_it_was() {
    let table = SlotTable::new(5);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    grow_to(&table, 1 << 11, |address| hashes[usize::try_from(address.get()).unwrap() - 1]);
    let mut splits = 0;
    let panic = |_| -> u64 { std::panic::resume_unwind(Box::new("the log cannot be read")) };
    while catch_unwind(AssertUnwindSafe(|| table.split(table.state(), panic))).is_ok() {
        splits += 1;
    }
    assert!(splits < 1000, "nothing panicked: the test proves nothing");
    check(&table, &by_address(&hashes));
    grow_to(&table, 1 << 12, |address| hashes[usize::try_from(address.get()).unwrap() - 1]);
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

#[test]
fn a_stale_hint_changes_no_other_entry() {
    let table = SlotTable::new(1);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    let hints = Vec::from_iter(hashes.iter().map(|hash| table.first_with_hint(&table.start(*hash)).1));
    // The split moves half of the entries, and the removals leave empty and deleted slots.
    let before = by_address(&hashes);
    grow_to(&table, 2, |address| before[&address.get()]);
    let mut expected = HashMap::new();
    for ((hash, hint), number) in hashes.iter().zip(hints).zip(1..) {
        let is_kept = number % 3 != 1;
        if is_kept {
            expected.insert(number + 1000, *hash);
        } else {
            assert!(table.remove(*hash, Address::new(number)));
        }
        assert_eq!(table.replace_at(hint, *hash, Address::new(number), Address::new(number + 1000)), is_kept);
    }
    check(&table, &expected);
}
