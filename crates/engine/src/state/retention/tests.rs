//! Tests the retention watermark with every kind of window, with changing segments, and after reopening.

use std::sync::Arc;
use std::time::Duration;

use crate::api::store::Store;
use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::numbers::Sequence;
use crate::options::{Durability, Options, Retention};

const STORE: &str = "/store";
const SECOND_NS: u64 = 1_000_000_000;

struct Setup {
    options: Options,
    clock: SimClock,
}

/// Options for a store on a simulated disk and clock, without background threads. A segment holds a few dozen
/// commits.
fn setup(retention: Retention) -> Setup {
    let clock = SimClock::new(SECOND_NS);
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().segment_bytes(8192).retention(retention).durability(Durability::Os);
    Setup { options: options.environment(environment), clock }
}

/// Makes one commit, which overwrites one of ten keys with 100 bytes.
fn put(store: &Store, number: u64) {
    store.put(format!("key {}", number % 10), vec![7; 100]).unwrap();
}

/// Checks that the commits from `retention_watermark` on can be read, in order and singly, and that the one
/// before it is gone.
fn assert_retains_from(store: &Store, retention_watermark: Sequence) {
    assert_eq!(store.oldest_batch(), Some(retention_watermark));
    let last = store.sequence();
    let read: Vec<Sequence> =
        store.commits(Sequence(1)).unwrap().map(|record| record.unwrap().sequence).collect();
    assert_eq!(read, (retention_watermark.0..=last.0).map(Sequence).collect::<Vec<_>>());
    for sequence in [retention_watermark, Sequence(retention_watermark.0.midpoint(last.0)), last] {
        assert_eq!(store.batch(sequence).unwrap().unwrap().len(), 1, "commit {sequence}");
    }
    assert_eq!(store.batch(Sequence(retention_watermark.0 - 1)).unwrap(), None);
}

#[test]
fn a_window_of_bytes_is_kept_whole_and_little_more() {
    const WINDOW: u64 = 20_000;
    let setup = setup(Retention::Bytes(WINDOW));
    let store = setup.options.open(STORE).unwrap();
    for number in 1..=1000 {
        put(&store, number);
        if number % 100 == 0 {
            store.compact().unwrap();
            let state = &store.locked().state;
            let retention_watermark = store.oldest_batch().unwrap();
            let oldest = state.find_commit(retention_watermark, None).unwrap().unwrap();
            let kept = store.tail().0 - oldest.log_offset.0;
            // Frames in this test have fewer than 256 bytes.
            let kept_min = WINDOW.min(store.tail().0) - 256;
            // The watermark may lag by 1/64 of the window.
            assert!((kept_min..=WINDOW + WINDOW / 64).contains(&kept), "{kept} bytes are kept");
        }
    }

    // A close and an open do not move the watermark.
    let retention_watermark = store.oldest_batch().unwrap();
    assert_retains_from(&store, retention_watermark);
    store.close().unwrap();
    assert_retains_from(&setup.options.open(STORE).unwrap(), retention_watermark);
}

#[test]
fn a_window_of_commits_is_exact() {
    let setup = setup(Retention::Commits(30));
    let store = setup.options.open(STORE).unwrap();
    for number in 1..=500 {
        put(&store, number);
    }
    store.compact().unwrap();
    // The newest 30 commits are 471 to 500.
    assert_retains_from(&store, Sequence(471));
    store.close().unwrap();
    assert_retains_from(&setup.options.open(STORE).unwrap(), Sequence(471));
}

#[test]
fn a_window_of_time_is_exact() {
    let setup = setup(Retention::Age(Duration::from_secs(50)));
    let store = setup.options.open(STORE).unwrap();
    for number in 1..=500 {
        put(&store, number);
        setup.clock.advance(SECOND_NS);
    }
    // Commit n took place at second n. The last commit moved the watermark at second 500, so the commits from
    // second 450 on are retained.
    assert_retains_from(&store, Sequence(450));

    // The clock goes from second 501 to second 521, and the compaction applies the retention without a
    // commit.
    setup.clock.advance(20 * SECOND_NS);
    store.compact().unwrap();
    assert_retains_from(&store, Sequence(471));
}

#[test]
fn retention_all_keeps_every_commit_and_an_empty_window_keeps_none() {
    let all = setup(Retention::All);
    let store = all.options.open(STORE).unwrap();
    for number in 1..=300 {
        put(&store, number);
    }
    store.compact().unwrap();
    assert_eq!(store.oldest_batch(), Some(Sequence(1)));
    store.close().unwrap();

    // The same store, opened with an empty window, does not even retain a new commit.
    for retention in [Retention::Bytes(0), Retention::Commits(0)] {
        let store = all.options.clone().retention(retention).open(STORE).unwrap();
        put(&store, 1);
        assert_eq!(store.oldest_batch(), None);
        assert_eq!(store.batch(store.sequence()).unwrap(), None);
        store.compact().unwrap();
        store.close().unwrap();
    }
}

/// The history is turned off, because the replaced versions that it keeps are a separate cost.
#[test]
fn a_retained_commit_takes_no_memory() {
    let setup = setup(Retention::All);
    let store = setup.options.segment_bytes(1 << 20).history_bytes(0).open(STORE).unwrap();
    let memory = |store: &Store| {
        // Finish the pending work on the index before measuring it.
        while store.locked().maintenance.maintain_index(Duration::MAX) {}
        store.stats().index_bytes
    };
    for number in 1..=100 {
        put(&store, number);
    }
    let before = memory(&store);
    for number in 1..=4000 {
        put(&store, number);
    }
    let after = memory(&store);
    // Even one 8-byte word for each commit would exceed this limit.
    assert!(after < before + 4000 * 8, "4,000 commits took {} bytes", after - before);
}
