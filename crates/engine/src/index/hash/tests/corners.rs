//! Corner cases of the hash table that random tests rarely reach: full pages, short fingerprints, unreadable
//! entries, and stale hints.
//!
//! A fingerprint begins with 12 bits. Each split of its page uses up one bit. A fingerprint of one bit is too
//! short for a split, which then reads the hash from the log. So a table must grow beyond 2^11 pages before
//! its oldest entries need that.
//!
//! A slice of hashes stands for the log here: the entry at address `n` has the hash `hashes[n - 1]`. `check`
//! verifies the invariants of all pages.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use pentad_testkit::spread;

use super::checks::check;
use super::hashes::hashes_for;
use crate::format::address::Address;
use crate::index::hash::page::PAGE_SLOTS;
use crate::index::hash::{Set, SlotTable};

/// Reads the hash of an entry from the log.
fn hash_at(hashes: &[u64], address: Address) -> u64 {
    hashes[usize::try_from(address.get()).unwrap() - 1]
}

/// Inserts each hash with its address, and returns the results.
fn insert(table: &SlotTable, hashes: &[u64]) -> Vec<Set> {
    let hash_of = |address: Address| hash_at(hashes, address);
    let mut results = Vec::new();
    for (hash, number) in hashes.iter().zip(1_u64..) {
        results.push(table.set(*hash, Address::new(number), |at| at.get() == number, hash_of));
    }
    results
}

/// The hash at each address, in the form that `check` takes.
fn by_address(hashes: &[u64]) -> HashMap<u64, u64> {
    (1..).zip(hashes.iter().copied()).collect()
}

/// An endless supply of hashes that begin with the same `bits` bits in a table with this secret. `prefix`
/// gives these bits.
fn hashes_with_prefix(secret: u64, prefix: u64, bits: u32) -> impl Iterator<Item = u64> {
    let any_home_line = None;
    hashes_for(secret, any_home_line, prefix, bits)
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
    let mut log_reads = 0;
    for level in 1..14 {
        grow_to(&table, 1 << level, |address| {
            log_reads += 1;
            hash_at(&hashes, address)
        });
        assert_all_found(&table, &hashes);
        check(&table, &by_address(&hashes));
        // The fingerprints last for 11 splits. A few entries are read because they lie far from their home
        // line.
        if level <= 11 {
            assert!(
                log_reads < 10,
                "{log_reads} entries were read although their fingerprints were long enough"
            );
        }
    }
    assert!((300..320).contains(&log_reads), "{log_reads} entries were asked for, and each has to be once");
}

#[test]
fn a_page_that_is_full_is_split_before_its_turn() {
    let table = SlotTable::new(2);
    // A page has 512 slots. These 700 hashes share 5 bits, so they share a page until the table has more
    // than 32.
    let hashes: Vec<u64> = hashes_with_prefix(2, 17, 5).take(700).collect();
    assert!(insert(&table, &hashes).iter().all(|set| *set == Set::Inserted));
    assert!(table.state().pages() > 32, "there is no need for a page that overflows");
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

#[test]
fn f15_keys_made_for_one_page_are_refused_and_do_not_make_the_table_large() {
    let table = SlotTable::new(3);
    // These hashes share 14 bits, so only a table of more than 2^14 pages could separate them.
    let hashes: Vec<u64> = hashes_with_prefix(3, 999, 14).take(600).collect();
    let page_slots = usize::try_from(PAGE_SLOTS).unwrap();
    let sets = insert(&table, &hashes);
    assert!(sets[..page_slots].iter().all(|set| *set == Set::Inserted));
    assert!(sets[page_slots..].iter().all(|set| *set == Set::Overflow));
    assert!(table.state().pages() < 100, "{} pages for one that is full", table.state().pages());
    assert_all_found(&table, &hashes[..page_slots]);
    check(&table, &by_address(&hashes[..page_slots]));

    // A lookup ends even though every line of the page is full.
    assert_eq!(table.find(hashes[page_slots], |_| false), None);

    // The removals leave the page clean.
    for (hash, number) in hashes[..page_slots].iter().zip(1..) {
        assert!(table.remove(*hash, Address::new(number)));
    }
    check(&table, &HashMap::new());
}

#[test]
fn keys_that_share_only_a_fingerprint_do_not_overflow() {
    // 42 hashes share their home line, number 9, and their first 12 bits. The last two are inserted later.
    let table = SlotTable::new(4);
    let mut hashes: Vec<u64> = hashes_for(4, Some(9), 5, 12).take(42).collect();
    let first = hashes.pop().unwrap();
    let second = hashes.pop().unwrap();
    insert(&table, &hashes);
    let mut log_reads = 0;
    let mut hash_of = |address: Address| {
        log_reads += 1;
        hash_at(&hashes, address)
    };

    // After 11 splits of their page, the 40 entries have equal fingerprints of one bit.
    grow_to(&table, 1 << 11, &mut hash_of);
    let mut candidates = 0;
    table.candidates(first, |_| candidates += 1);
    assert_eq!(candidates, 40, "they are not alike: the test proves nothing");

    // The insertion reads these entries, finds that their hashes differ, and refills their fingerprints.
    assert_eq!(table.set(first, Address::new(41), |_| false, &mut hash_of), Set::Inserted);
    let mut candidates = 0;
    table.candidates(second, |_| candidates += 1);
    assert!(candidates < 3, "they are alike no longer");

    // So the second insertion does not read the 40 entries again.
    assert_eq!(table.set(second, Address::new(42), |_| false, &mut hash_of), Set::Inserted);
    assert!(log_reads < 60, "{log_reads} times asked");
    hashes.extend([first, second]);
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

#[test]
fn f04_a_split_that_would_lose_an_entry_that_cannot_be_read_is_not_made() {
    let table = SlotTable::new(5);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    let intact_log = |address: Address| hash_at(&hashes, address);
    // Every third entry is unreadable.
    let damaged_log = |address: Address| (!address.get().is_multiple_of(3)).then(|| intact_log(address));

    // The splits succeed until a split needs the hash of an unreadable entry.
    let mut splits = 0;
    while table.split(table.state(), damaged_log).is_some() {
        splits += 1;
    }
    assert!((1 << 9..1 << 13).contains(&splits), "{splits} splits: the test proves nothing");
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));

    // The table grows again once the entries are readable.
    grow_to(&table, 1 << 13, intact_log);
    assert_all_found(&table, &hashes);
}

#[test]
fn f25_a_caller_that_panics_in_a_split_leaves_the_table_as_it_was() {
    let table = SlotTable::new(5);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    grow_to(&table, 1 << 11, |address| hash_at(&hashes, address));

    // The fingerprints are used up, so the next split of a page with an entry reads the log, and panics.
    let mut splits = 0;
    let panic = |_| -> u64 { std::panic::resume_unwind(Box::new("the log cannot be read")) };
    while catch_unwind(AssertUnwindSafe(|| table.split(table.state(), panic))).is_ok() {
        splits += 1;
    }
    assert!(splits < 1000, "nothing panicked: the test proves nothing");
    check(&table, &by_address(&hashes));

    // The table grows again with a log that works.
    grow_to(&table, 1 << 12, |address| hash_at(&hashes, address));
    assert_all_found(&table, &hashes);
    check(&table, &by_address(&hashes));
}

/// A hint names the slot in which a lookup found an entry. The entry may have left that slot before the hint
/// is used.
#[test]
fn a_stale_hint_changes_no_other_entry() {
    /// The distance from the old address of an entry to its new address.
    const MOVED_BY: u64 = 1000;
    let table = SlotTable::new(1);
    let hashes: Vec<u64> = (0..300).map(spread).collect();
    insert(&table, &hashes);
    let mut hints = Vec::new();
    for hash in &hashes {
        let mut hint = table.locate(*hash);
        table.first_at(&mut hint, *hash);
        hints.push(hint);
    }

    // The split moves half of the entries to another page.
    grow_to(&table, 2, |address| hash_at(&hashes, address));

    // Remove every third entry, which leaves empty and deleted slots. Only the other entries can be replaced.
    let mut expected = HashMap::new();
    for ((hash, hint), number) in hashes.iter().zip(hints).zip(1_u64..) {
        let is_kept = number % 3 != 1;
        if is_kept {
            expected.insert(number + MOVED_BY, *hash);
        } else {
            assert!(table.remove(*hash, Address::new(number)));
        }
        let was_replaced =
            table.replace_at(&hint, *hash, Address::new(number), Address::new(number + MOVED_BY));
        assert_eq!(was_replaced, is_kept);
    }
    check(&table, &expected);
}
