//! Tests which commits the default retention gives up for a sort. Each store holds a little more than the 64 MiB
//! that this retention keeps at least.

use std::sync::Arc;
use std::time::Duration;

use crate::env::Environment;
use crate::env::sim::SimClock;
use crate::numbers::Sequence;
use crate::{Batch, Durability, ErrorKind, Options, Retention, Store, WatchFilter};

const COMMITS: u64 = 75;
const COMMIT_ROWS: u64 = 1000;
const SECOND_NS: u64 = 1_000_000_000;

struct Loaded {
    store: Store,
    clock: SimClock,
    options: Options,
    dir: tempfile::TempDir,
}

fn random_order(number: u64) -> u64 {
    crate::key_hash(&number.to_le_bytes())
}

/// Writes commits of about 1 MiB, with `pause_ns` after each. `order` turns the number of a row into its key.
fn load(options: Options, order: fn(u64) -> u64, pause_ns: u64) -> Loaded {
    let clock = SimClock::new(SECOND_NS);
    let environment =
        Environment { clock: Arc::new(clock.clone()), background: false, ..Environment::real() };
    let dir = tempfile::tempdir().unwrap();
    let options = options.environment(environment).segment_bytes(8 << 20).durability(Durability::Os);
    let store = options.open(dir.path()).unwrap();
    for commit in 0..COMMITS {
        let mut batch = Batch::new();
        for row in commit * COMMIT_ROWS..(commit + 1) * COMMIT_ROWS {
            batch.put(order(row).to_be_bytes(), &[7; 1024]);
        }
        store.commit(batch).unwrap();
        clock.advance(pause_ns);
    }
    Loaded { store, clock, options, dir }
}

impl Loaded {
    fn retained_commits(&self) -> u64 {
        let batches = &self.store.locked().state.batches;
        batches.next().0 - batches.oldest_or_next().0
    }

    fn rest(&self, time: Duration) {
        self.clock.advance(time.as_secs() * SECOND_NS);
        self.store.maintain().unwrap();
    }

    /// Asserts that neither a rest nor a compaction shortens the batch log.
    fn assert_keeps_its_commits(&self, case: &str) {
        let retained = self.retained_commits();
        self.rest(Duration::from_hours(1));
        self.store.compact().unwrap();
        assert!(retained >= 64 && self.retained_commits() == retained, "{case}");
    }

    fn assert_is_sorted(&self) {
        assert!(!self.store.locked().maintenance.has_poor_locality());
        assert!(self.store.stats().log_bytes < 4096, "{:?}", self.store.stats());
        assert_eq!(self.store.iter().map(Result::unwrap).count() as u64, COMMITS * COMMIT_ROWS);
    }
}

/// The default retention kept the end of a load in the batch log for ever, where no sort could reach it.
#[test]
fn f48_a_load_is_sorted_whole_by_a_compaction_or_after_a_rest() {
    let compacted = load(Options::new(), random_order, 0);
    compacted.store.compact().unwrap();
    compacted.assert_is_sorted();

    let rested = load(Options::new(), random_order, 0);
    rested.rest(Duration::from_secs(29));
    assert!(rested.retained_commits() >= 64, "a reader has time to catch up");
    assert_eq!(rested.store.locked().maintenance.time_until_load_release(), Some(Duration::from_secs(1)));
    rested.rest(Duration::from_secs(1));
    rested.assert_is_sorted();
}

/// Each run began the whole sort anew, so a store whose runs were shorter than its sort stayed unsorted.
#[test]
fn f48_an_interrupted_sort_goes_on_in_parts_that_stay() {
    let Loaded { mut store, options, dir, .. } =
        load(Options::new().retention(Retention::Commits(0)), random_order, 0);
    let mut log_mebibytes = Vec::new();
    for is_interrupted in [true, true, false, false, false, false, false] {
        store.close().unwrap();
        store = options.open(dir.path()).unwrap();
        let maintenance = &store.locked().maintenance;
        if is_interrupted {
            // This is all that an unfinished sort leaves behind.
            let attempt = maintenance.keep_next_part(&mut maintenance.inputs(&Default::default()));
            maintenance.record_attempt(attempt.unwrap()).unwrap();
        } else {
            assert!(maintenance.sort_if_due(None).unwrap(), "{log_mebibytes:?}");
        }
        log_mebibytes.push(store.stats().log_bytes >> 20);
    }
    // A quarter has room for two of the ten sealed segments. The last part leaves only the active segment.
    let [all, _, rest, .., active] = log_mebibytes[..] else { unreachable!() };
    assert!(rest < all * 7 / 8 && rest > all / 2 && active <= 8, "{log_mebibytes:?}");
    assert_eq!(store.iter().map(Result::unwrap).count() as u64, COMMITS * COMMIT_ROWS);
    store.close().unwrap();
}

#[test]
fn f48_only_a_fast_load_of_new_unsorted_rows_leaves_the_default_retention() {
    load(Options::new(), random_order, 2 * SECOND_NS).assert_keeps_its_commits("slow growth");
    load(Options::new(), |row| row, 0).assert_keeps_its_commits("in key order");
    load(Options::new(), |row| random_order(row % 60_000), 0).assert_keeps_its_commits("overwrites");
    load(Options::new().auto_sort(false), random_order, 0).assert_keeps_its_commits("no sorts");
    let stated = Options::new().retention(Retention::Bytes(64 << 20));
    load(stated, random_order, 0).assert_keeps_its_commits("a stated retention");
    let grown = Options::new().retention(Retention::Automatic).default_retention(Retention::Bytes(1));
    load(grown, random_order, 0).assert_keeps_its_commits("a replica that was a directory");
}

/// The speed of a load made the next minutes count as a part of it, so the sort erased what they had replaced.
#[test]
fn f48_a_load_ends_before_a_change_of_its_rows_and_before_a_pause() {
    let key = random_order(5).to_be_bytes();
    let changes: [&dyn Fn(&Loaded); 3] = [
        &|loaded| {
            loaded.store.put(key, "wrong").unwrap();
        },
        &|loaded| {
            loaded.store.delete(key).unwrap();
        },
        &|loaded| {
            loaded.clock.advance(10 * SECOND_NS);
            loaded.store.put("new", "row").unwrap();
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let loaded = load(Options::new(), random_order, 0);
        change(&loaded);
        loaded.rest(Duration::from_hours(1));
        loaded.store.compact().unwrap();
        assert_eq!(loaded.retained_commits(), 1, "change {number}");
        assert_eq!(loaded.store.at(Sequence(COMMITS)).unwrap().get(key).unwrap().unwrap(), [7; 1024]);
    }
}

/// A later process could not read back the value that the first commit after a sorted load had replaced.
#[test]
fn f48_the_end_of_a_sorted_load_stays_readable_until_a_prune() {
    let key = random_order(5).to_be_bytes();
    let loaded_value =
        |store: &Store| store.at(Sequence(COMMITS)).map(|view| view.get(key).unwrap().unwrap());
    for reopens_before_delete in [false, true] {
        let Loaded { mut store, options, dir, .. } = load(Options::new(), random_order, 0);
        let reopen = |store: Store| {
            store.close().unwrap();
            options.open(dir.path()).unwrap()
        };
        store.compact().unwrap();
        if reopens_before_delete {
            store = reopen(store);
        }
        store.delete(key).unwrap();
        assert_eq!(loaded_value(&store).unwrap(), [7; 1024]);
        store.checkpoint().unwrap();
        store = reopen(store);
        assert_eq!(loaded_value(&store).unwrap(), [7; 1024]);
        assert_eq!(store.stats().oldest_on_disk, Some(Sequence(COMMITS)));
        assert_eq!(store.at(Sequence(COMMITS - 1)).unwrap_err().kind(), ErrorKind::NotRetained);

        store.prune(store.sequence().next()).unwrap();
        assert_eq!(loaded_value(&store).unwrap_err().kind(), ErrorKind::NotRetained);
        store.close().unwrap();
    }
}

#[test]
fn f48_a_load_stays_for_a_watch_and_for_an_undo() {
    let loaded = load(Options::new(), random_order, 0);
    let watch = loaded.store.watch(WatchFilter::All, Some(Sequence(COMMITS - 50))).unwrap();
    loaded.assert_keeps_its_commits("a watch");
    drop(watch);

    loaded.store.delete_range([0]..[1]).unwrap();
    let delete = loaded.store.sequence();
    loaded.rest(Duration::from_hours(1));
    assert!(loaded.store.keeps_undo_of(delete) && loaded.retained_commits() >= 64);
}
