//! The invariants of every page while the writer is idle.

use std::collections::HashMap;

use crate::index::hash::SlotTable;
use crate::index::hash::page::{LAST, LINES, Lines, Page, after, home, is_closed};
use crate::index::hash::slot::{FAR, Fingerprint, Slot};

/// Checks every slot of a table that holds these addresses, each with its hash.
pub(super) fn check(table: &SlotTable, hashes: &HashMap<u64, u64>) {
    let mut entries = 0;
    for (number, page) in table.pages() {
        let mut passed = [false; LINES];
        for line in 0..LINES {
            for (at, slot) in page.line(line).into_iter().enumerate() {
                if slot.is_entry() {
                    check_entry(table, number, page, line, slot, hashes, &mut passed);
                    entries += 1;
                } else {
                    assert!(slot.is_empty() || at == LAST, "a deleted slot that closes nothing");
                }
            }
            let words = page.line(line);
            let has_room = words[..LAST].iter().any(|slot| slot.is_empty());
            assert!(!has_room || !words[LAST].is_entry(), "a line is closed although it has a free slot");
        }
        // A far entry need not have passed all lines that it may have passed.
        let is_far = (0..LINES).any(|line| page.line(line).iter().any(|slot| slot.distance() == FAR));
        for (line, passed) in passed.into_iter().enumerate() {
            let is_deleted = page.line(line)[LAST] == Slot::DELETED;
            assert!(
                !is_deleted || passed || is_far,
                "line {line} of page {number} is closed although no entry passed it"
            );
        }
    }
    assert_eq!(entries, hashes.len());
    assert_eq!(table.len(), u64::try_from(entries).unwrap());
}

fn check_entry(
    table: &SlotTable,
    number: u64,
    page: &Page,
    line: usize,
    slot: Slot,
    hashes: &HashMap<u64, u64>,
    passed: &mut [bool; LINES],
) {
    let mixed = table.mixed(hashes[&slot.address().get()]);
    let choice = table.state().choose_page(mixed);
    assert_eq!(choice.page, number, "an entry in the wrong page");
    assert!(!choice.is_rewritten, "a split has not ended");
    assert!(Fingerprint::new(mixed, choice.consumed).matches(slot), "an entry with wrong bits");
    assert!(page.filter(home(mixed)).admits(Fingerprint::new(mixed, choice.consumed)), "a filtered entry");
    assert!((1..=12).contains(&slot.hash_bits()), "a fingerprint of {} bits", slot.hash_bits());
    let mut distance = 0;
    while after(home(mixed), distance) != line {
        let on_the_way = after(home(mixed), distance);
        assert!(is_closed(&page.line(on_the_way)), "an entry behind an open line");
        passed[on_the_way] = true;
        distance += 1;
    }
    assert_eq!(slot.distance(), distance.min(FAR), "an entry with a wrong distance");
}
