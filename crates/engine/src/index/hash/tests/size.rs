//! Tests of the costs of the hash table: its memory, its reads of the log, and its work per call. Keys are
//! numbers, the address of a key is its number, and `spread` is the hash function.

use pentad_testkit::spread;

use crate::format::address::Address;
use crate::index::hash::page::{LINES, Lines, is_closed};
use crate::index::hash::{Probe, Set, SlotTable};

/// Sets a key that the table does not have.
fn insert(table: &SlotTable, key: u64) -> Set {
    table.set(spread(key), Address::new(key), |_| false, |address| spread(address.get()))
}

/// The number of cache lines past which a lookup must continue.
fn closed_lines(table: &SlotTable) -> usize {
    let lines = table.pages().flat_map(|(_, page)| (0..LINES).map(|line| page.line(line)));
    lines.filter(is_closed).count()
}

/// The number of the 32 bits of a filter that are set, on average.
fn filter_bits(table: &SlotTable) -> u64 {
    let filters = table.pages().flat_map(|(_, page)| (0..LINES).map(|line| page.filter(line)));
    filters.map(|filter| u64::from(filter.0.count_ones())).sum::<u64>()
        / (table.state().pages() * LINES as u64)
}

/// An insertion reads the log for two reasons: to compare its key with a candidate, and to get a hash that a
/// split needs.
#[test]
fn a_million_insertions_need_little_memory_and_few_reads_of_the_log() {
    const KEYS: u64 = 1_000_000;
    let table = SlotTable::new(6);
    let mut key_reads = 0_u64;
    let mut hash_reads = 0_u64;
    let mut hash_reads_per_call_max = 0;
    for key in 1..=KEYS {
        let hash_reads_before = hash_reads;
        let is_match = |_: Address| {
            key_reads += 1;
            false
        };
        let hash_of = |address: Address| {
            hash_reads += 1;
            spread(address.get())
        };
        assert_eq!(table.set(spread(key), Address::new(key), is_match, hash_of), Set::Inserted);
        hash_reads_per_call_max = hash_reads_per_call_max.max(hash_reads - hash_reads_before);

        // A slot takes 8.5 bytes with its filter, and 42% to 84% of the slots are used. In a small table, fixed costs would
        // dominate.
        if key >= 100_000 && key % 1000 == 0 {
            let bytes = table.memory_bytes();
            // The unused rest of a chunk matters only while the table has two of them at most.
            let reserve = if key < 250_000 { 1 << 20 } else { 0 };
            assert!((10 * key..26 * key + reserve).contains(&bytes), "{bytes} bytes for {key} keys");
        }
    }
    assert!(hash_reads < KEYS / 200, "{hash_reads} hashes were asked for");
    assert!(hash_reads_per_call_max < 60, "{hash_reads_per_call_max} hashes were asked for in one call");
    assert!(key_reads < KEYS / 40, "{key_reads} entries were looked at that were others'");

    // The probe in two steps, which batch reads use, finds a candidate for every seventh key.
    for key in (1..=KEYS).step_by(7) {
        let first = table.first_from(&table.start_ahead(spread(key)));
        std::assert_matches!(first, Probe::At(_));
    }
}

#[test]
fn a_table_that_skips_its_filters_finds_its_keys_and_misses_others() {
    let table = SlotTable::new(7);
    while table.state().pages() < 8192 {
        table.split(table.state(), |address| spread(address.get())).unwrap();
    }
    for key in 1..=100 {
        assert_eq!(insert(&table, key), Set::Inserted);
    }
    for key in 1..=200 {
        let expected = if key <= 100 { Probe::At(Address::new(key)) } else { Probe::Absent };
        let lookups = [SlotTable::first, SlotTable::first_in_memory, SlotTable::only_in_memory];
        assert_eq!(lookups.map(|look_up| look_up(&table, spread(key))), [expected; 3]);
    }
}

#[test]
fn no_insertion_splits_more_than_one_page() {
    let table = SlotTable::new(7);
    for key in 1..=200_000 {
        let pages_before = table.state().pages();
        insert(&table, key);
        assert!(table.state().pages() <= pages_before + 1, "at {key}");
    }
    assert!(table.state().pages() > 500, "nothing was split: the test proves nothing");
}

/// Removals must open the lines again that insertions have closed. Otherwise lookups would get ever longer.
#[test]
fn f15_keys_that_come_and_go_leave_lookups_as_short_as_they_were() {
    const LIVE: u64 = 40_000;
    let table = SlotTable::new(8);
    for key in 1..=LIVE {
        insert(&table, key);
    }
    let before = closed_lines(&table);
    assert!(filter_bits(&table) < 8, "{} bits after the splits", filter_bits(&table));

    // Each new key replaces the oldest key, until all keys have been replaced 19 times.
    for key in LIVE + 1..=LIVE * 20 {
        let oldest = key - LIVE;
        assert!(table.remove(spread(oldest), Address::new(oldest)));
        assert_eq!(insert(&table, key), Set::Inserted);
    }
    let after = closed_lines(&table);
    assert!(after < before * 2 + 100, "{before} closed lines have become {after}");
    assert!(filter_bits(&table) < 8, "{} bits after the removals", filter_bits(&table));
}
