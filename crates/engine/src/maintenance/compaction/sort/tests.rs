//! Tests when a store sorts, which order results, and how much a sort writes.
//!
//! A sort writes each input segment as a temporary run in key order, and then merges the runs. So it writes
//! each entry twice. The stores here have no threads; `Store::maintain` runs a sort if one is due. The
//! statistics count each sort as one compaction.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::{Clock, Environment};
use crate::maintenance::rate_limiter::RateLimiter;
use crate::{Alignment, Batch, Compression, Durability, Options, Retention, Store};

/// Short segments, and no retained commits, so that a few thousand rows give many segments that can be
/// sorted.
fn options() -> Options {
    Options::new()
        .environment(Environment { background: false, ..Environment::real() })
        .segment_bytes(32 << 10)
        .retention(Retention::Commits(0))
        .durability(Durability::Os)
}

/// Maps consecutive numbers to numbers in a random order.
fn mixed(number: u64) -> u64 {
    crate::key_hash(&number.to_le_bytes())
}

/// Puts a row for each number, 50 to a commit. `order` turns the number into the end of its key.
fn load(store: &Store, numbers: Range<u64>, order: fn(u64) -> u64, value_bytes: usize) {
    for first in numbers.step_by(50) {
        let mut batch = Batch::new();
        for number in first..first + 50 {
            batch.put(format!("a/long/path/{:020}", order(number)), vec![1; value_bytes]);
        }
        store.commit(batch).unwrap();
    }
}

/// The mean number of pages that a range of 256 keys reads, from a sample of about 64 ranges.
fn pages(store: &Store) -> usize {
    let mut ranges = 0;
    let mut total_pages = 0;
    store.locked().state.index.sample_ranges(64, 256, &mut |addresses| {
        let page_ids = addresses.iter().map(|address| (address.segment_slot(), address.offset() / 4096));
        ranges += 1;
        total_pages += page_ids.collect::<BTreeSet<_>>().len();
    });
    total_pages / ranges
}

#[test]
fn a_load_in_random_order_is_sorted_once() {
    let store = options().open_in_memory().unwrap();
    let named = store.namespace("named").unwrap();
    load(&store, 0..5000, mixed, 64);
    load(&named, 0..5000, mixed, 64);
    let rows = || store.iter().chain(named.iter()).collect::<Result<Vec<_>, _>>().unwrap();
    let before = rows();
    let unsorted = pages(&store);

    // Repeated maintenance must cause only one sort.
    for _ in 0..3 {
        store.maintain().unwrap();
    }
    let stats = store.stats();
    assert_eq!(stats.compactions, 1);
    assert!(stats.compaction_written_bytes <= 2 * stats.written_bytes, "{stats:?}");
    assert!(pages(&store) <= 14 && unsorted > 20, "from {unsorted} pages to {}", pages(&store));
    assert!(before == rows());

    // The directory has no segment file that the store does not use.
    let files = store.locked().state.environment.disk.list(&store.locked().state.dir).unwrap();
    let segments = files.iter().filter_map(|name| crate::format::names::parse_segment(name.to_str()?));
    assert_eq!(segments.count() as u64, stats.segments, "the runs are gone");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux for unnamed files")]
fn a_requested_compaction_sorts_if_memory_is_short_and_leaves_the_same_bytes() {
    // Returns how often the compaction has written each live byte, and the rows after a new open.
    let compact = |index_memory_bytes| {
        let dir = tempfile::tempdir().unwrap();
        let options = options().index_memory_bytes(index_memory_bytes).checkpoint_bytes(u64::MAX);
        let store = options.open(dir.path()).unwrap();
        load(&store, 0..5000, mixed, 64);
        load(&store, 0..1000, mixed, 32);
        for number in 4000..5000 {
            store.delete(format!("a/long/path/{:020}", mixed(number))).unwrap();
        }

        let report = store.compact().unwrap();
        let stats = store.stats();
        assert_eq!((report.entries, stats.hiding_bytes), (4000, 0));
        store.close().unwrap();
        let rows = options.open(dir.path()).unwrap().iter().collect::<Result<Vec<_>, _>>().unwrap();
        let copies = stats.compaction_written_bytes / report.bytes_after.min(stats.live_bytes);
        (copies, rows)
    };

    // With enough memory, the compaction copies directly. Without memory for the index, it sorts with runs.
    let (once, expected) = compact(u64::MAX);
    let (twice, rows) = compact(0);
    assert_eq!((once, twice, rows.len()), (1, 2, 4000));
    assert!(rows == expected);
}

/// Frames of one entry, of many and of one long value lie unevenly in a segment, and a merge copies only the
/// short frames of its runs.
/// Long values never count as unsorted, so a full compaction read them from the disk in each of its three passes.
#[test]
fn f48_a_full_compaction_of_inputs_beyond_the_memory_is_a_sort() {
    let store = options().open_in_memory().unwrap();
    load(&store, 0..200, mixed, 4096);
    let maintenance = &store.locked().maintenance;
    maintenance.roll_if_compactable().unwrap();
    let inputs = maintenance.inputs(&BTreeSet::new());
    assert!(maintenance.sort_is_faster(&inputs, 400 << 10));
    assert!(!maintenance.sort_is_faster(&inputs, 4 << 20));
}

/// Each reading is 2 ms later than the previous one, so the rate limiter pauses at every check.
#[derive(Debug, Default)]
struct TickingClock(AtomicU64);

impl Clock for TickingClock {
    fn wall_ns(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic_ns(&self) -> u64 {
        self.0.fetch_add(2_000_000, Ordering::Relaxed)
    }
}

/// A sort held up all compactions until its end, however much garbage the writes made meanwhile.
#[test]
fn f48_a_background_sort_gives_way_to_overwrites_but_not_to_new_rows() {
    for (first_written, is_sorted) in [(0, false), (5000, true)] {
        let clock = Arc::new(TickingClock::default());
        let environment = Environment { clock, background: false, ..Environment::real() };
        let store = options().environment(environment).open_in_memory().unwrap();
        load(&store, 0..5000, mixed, 64);
        let maintenance = &store.locked().maintenance;
        maintenance.roll_if_compactable().unwrap();

        let has_written = Cell::new(false);
        let write_in_first_pause = |_| {
            if !has_written.replace(true) {
                load(&store, first_written..first_written + 5000, mixed, 64);
            }
            true
        };
        let sorted = maintenance.sort_if_due(Some(&write_in_first_pause));
        assert_eq!((sorted.is_ok(), store.stats().compactions), (is_sorted, u64::from(is_sorted)));
        assert_eq!(maintenance.compaction_is_due(super::GarbageLimit::Busy), !is_sorted);
        assert_eq!(store.iter().map(Result::unwrap).count() as u64, first_written + 5000);
    }
}

#[test]
fn a_sort_keeps_values_and_commits_of_very_different_lengths() {
    for alignment in [Alignment::default(), Alignment::CacheLine] {
        let store = options().segment_bytes(256 << 10).alignment(alignment).open_in_memory().unwrap();
        let mut keys = Vec::new();
        let mut batch = Batch::new();
        for number in 0..12_000_u64 {
            // Three values are longer than the longest frame that a merge copies. The others are short.
            let length = if number % 4000 == 1234 { 140_000 } else { mixed(!number) % 120 };
            let key = mixed(number).to_be_bytes();
            let value = Vec::from_iter((0..length).map(|at| (number ^ at).to_le_bytes()[0]));
            keys.push(key);
            batch.put(key, value);
            // Of each thousand rows, the first 50 get a commit each, and the others share four commits.
            if number % 1000 < 50 || number % 250 == 249 {
                store.commit(std::mem::take(&mut batch)).unwrap();
            }
        }

        // The sort must preserve the value of each key, its last commit, and the commit that created it.
        let facts = |key| {
            let info = store.entry_info(key).unwrap().unwrap();
            (store.get(key).unwrap().unwrap().to_vec(), info.sequence, info.created)
        };
        let before: Vec<_> = keys.iter().map(facts).collect();
        store.maintain().unwrap();
        let stats = store.stats();
        assert!(stats.compaction_written_bytes > stats.written_bytes, "no runs were merged: {stats:?}");
        assert!(keys.iter().map(facts).eq(before));
    }
}

#[test]
fn nothing_is_sorted_that_is_in_order_long_retained_or_not_wanted() {
    let is_sorted = |options: Options, rows, order: fn(u64) -> u64, value_bytes| {
        let store = options.open_in_memory().unwrap();
        load(&store, 0..rows, order, value_bytes);
        store.maintain().unwrap();
        store.stats().compactions > 0
    };
    // Short rows in random order are sorted. Each case below has one reason not to sort.
    assert!(is_sorted(options(), 3000, mixed, 64));
    // The keys ascend, or descend.
    assert!(!is_sorted(options(), 3000, |number| number, 64));
    assert!(!is_sorted(options(), 3000, |number| !number, 64));
    // The values are longer than a page.
    assert!(!is_sorted(options(), 600, mixed, 5000));
    // The commits are retained.
    assert!(!is_sorted(options().retention(Retention::All), 3000, mixed, 64));
    // An option forbids the sort.
    assert!(!is_sorted(options().auto_sort(false), 3000, mixed, 64));
    assert!(!is_sorted(options().auto_compact(false), 3000, mixed, 64));
}

#[test]
fn a_growing_store_stays_in_order_within_the_budget() {
    let store = options().checkpoint_bytes(u64::MAX).open_in_memory().unwrap();
    for first in (0..40_000).step_by(500) {
        load(&store, first..first + 500, mixed, 64);
        store.maintain().unwrap();
        let stats = store.stats();
        // The budget of all sorts is four times the written bytes.
        assert!(stats.compaction_written_bytes <= 4 * stats.written_bytes, "{stats:?}");
        assert!(pages(&store) <= 64, "{} pages after {first} rows", pages(&store));
    }
}

#[test]
fn f09_a_sort_takes_half_of_the_free_disk_at_most_and_works_in_parts_for_that() {
    // Each case has the size of the disk in tenths of the store's size, and the expected number of sorts.
    for (tenths, expected_sorts) in [(13, 0..=0), (20, 3..=7), (30, 2..=3), (60, 1..=1)] {
        let disk = crate::env::sim::SimDisk::new(1);
        let environment =
            Environment { disk: std::sync::Arc::new(disk.clone()), background: false, ..Environment::real() };
        let store = options().environment(environment).open("/store").unwrap();
        // With few differing digits, the checkpoint fits on the smallest disk too.
        load(&store, 0..20_000, |number| mixed(number) % 1_000_000_000, 64);
        let keys = || store.iter().collect::<Result<Vec<_>, _>>().unwrap().into_iter().map(|(key, _)| key);
        let before = Vec::from_iter(keys());
        let unsorted = pages(&store);
        // A store without threads has no sealer task.
        store.locked().maintenance.committer.seal_full_segments().unwrap();
        store.locked().state.log.reserve.replenish();
        disk.set_capacity(Some(store.disk_bytes() * tenths / 10));

        for _ in 0..10 {
            let free = store.locked().state.log.reserve.free_bytes().unwrap();
            let written_before = store.stats().compaction_written_bytes;
            store.maintain().unwrap();
            // The limit is 52 % instead of half, because frame headers come on top of the entries.
            let written = store.stats().compaction_written_bytes - written_before;
            assert!(written <= free * 52 / 100, "{tenths}");
        }

        // If the store has sorted at all, only the active log segment is left, and ranges read fewer pages.
        let sorts = store.stats().compactions;
        let pages = pages(&store);
        assert!(expected_sorts.contains(&sorts), "{sorts} sorts in {tenths} tenths");
        let logs = store.locked().state.log.segments.now().logs().len();
        let is_sorted = logs == 1 && pages < unsorted;
        assert!(sorts == 0 || is_sorted, "{tenths}: {logs} logs, {pages} of {unsorted} pages");
        assert!(keys().eq(before));
    }
}

/// The runs hold the values as their inputs stored them, so the merge must find the dictionary of each input.
/// Each of the four inputs has one kind of row. In key order the kinds alternate, so the new dictionary needs
/// all of them.
#[test]
fn a_sort_with_runs_merges_inputs_with_different_dictionaries() {
    // A value has 50 random words that all rows of its kind share, and then its own number.
    let value = |number: u64| {
        let words = (0..50).map(|word| mixed(number % 4 * 50 + word)).chain([number]);
        Vec::from_iter(words.flat_map(u64::to_le_bytes))
    };
    for compression in [Compression::None, Compression::Lz4] {
        let dir = tempfile::tempdir().unwrap();
        let options = options().segment_bytes(1 << 20).auto_sort(false);
        let store = options.clone().compression(Compression::Lz4).open(dir.path()).unwrap();
        // After each commit, maintenance rewrites its rows into a segment with a dictionary.
        for first in 0..4 {
            let mut batch = Batch::new();
            for number in (first..2400_u64).step_by(4) {
                batch.put(number.to_be_bytes(), value(number));
            }
            store.commit(batch).unwrap();
            store.maintain().unwrap();
        }
        store.close().unwrap();

        // Sort the four segments, while only a snapshot still needs the upper half of the rows.
        let store = options.clone().compression(compression).open(dir.path()).unwrap();
        let snapshot = store.snapshot().unwrap();
        store.delete_range(1200_u64.to_be_bytes()..).unwrap();
        let report = {
            let locked = store.locked();
            let _compacting = locked.state.exclude_compaction();
            let inputs = locked.maintenance.inputs(&BTreeSet::new());
            assert_eq!(inputs.iter().filter(|input| input.dictionary_bytes() > 0).count(), 4);
            locked.state.copy_hash_index().unwrap();
            let limiter = RateLimiter::new(&locked.state, None);
            let report = locked
                .maintenance
                .sort(&inputs, super::OlderEntries::Anywhere, &mut BTreeSet::new(), &limiter)
                .unwrap();
            locked.maintenance.commit_pending().unwrap();
            report
        };

        assert!(report.bytes_after < report.bytes_before, "{report:?}");
        assert!(snapshot.iter().map(|row| row.unwrap().1.to_vec()).eq((0..2400).map(value)));
        store.close().unwrap();
        let store = options.open(dir.path()).unwrap();
        assert!(store.iter().map(|row| row.unwrap().1.to_vec()).eq((0..1200).map(value)));
    }
}
