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

struct World {
    options: Options,
    clock: SimClock,
}

fn world(retention: Retention) -> World {
    let clock = SimClock::new(SECOND_NS);
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().segment_bytes(8192).retention(retention).durability(Durability::Os);
    World { options: options.environment(environment), clock }
}

fn put(store: &Store, number: u64) {
    store.put(format!("key {}", number % 10), vec![7; 100]).unwrap();
}

/// Reads all retained commits in order, and checks that earlier ones are gone.
fn check(store: &Store, retention_watermark: Sequence) {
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
    let world = world(Retention::Bytes(WINDOW));
    let store = world.options.open(STORE).unwrap();
    for number in 1..=1000 {
        put(&store, number);
        if number % 100 == 0 {
            store.compact().unwrap();
            let state = &store.locked().state;
            let retention_watermark = store.oldest_batch().unwrap();
            let place = state.find_commit(retention_watermark, None).unwrap().unwrap();
            let kept = store.tail().0 - place.log_offset.0;
            // Frames in this test have fewer than 256 bytes.
            let least = WINDOW.min(store.tail().0) - 256;
            assert!((least..=WINDOW + WINDOW / 64).contains(&kept), "{kept} bytes are kept");
        }
    }
    let retention_watermark = store.oldest_batch().unwrap();
    check(&store, retention_watermark);
    store.close().unwrap();
    check(&world.options.open(STORE).unwrap(), retention_watermark);
}

#[test]
fn a_window_of_commits_is_exact() {
    let world = world(Retention::Commits(30));
    let store = world.options.open(STORE).unwrap();
    for number in 1..=500 {
        put(&store, number);
    }
    store.compact().unwrap();
    check(&store, Sequence(471));
    store.close().unwrap();
    check(&world.options.open(STORE).unwrap(), Sequence(471));
}

#[test]
fn a_window_of_time_is_exact() {
    let world = world(Retention::Age(Duration::from_secs(50)));
    let store = world.options.open(STORE).unwrap();
    for number in 1..=500 {
        put(&store, number);
        world.clock.advance(SECOND_NS);
    }
    // Commit n took place n - 1 seconds after the first one, and the last commit has moved the retention
    // watermark.
    check(&store, Sequence(450));
    world.clock.advance(20 * SECOND_NS);
    store.compact().unwrap();
    check(&store, Sequence(471));
}

#[test]
fn retention_all_keeps_every_commit_and_an_empty_window_keeps_none() {
    let all = world(Retention::All);
    let store = all.options.open(STORE).unwrap();
    for number in 1..=300 {
        put(&store, number);
    }
    store.compact().unwrap();
    assert_eq!(store.oldest_batch(), Some(Sequence(1)));
    store.close().unwrap();
    for retention in [Retention::Bytes(0), Retention::Commits(0)] {
        let store = all.options.clone().retention(retention).open(STORE).unwrap();
        put(&store, 1);
        assert_eq!(store.oldest_batch(), None);
        assert_eq!(store.batch(store.sequence()).unwrap(), None);
        store.compact().unwrap();
        store.close().unwrap();
    }
}

/// Retained commits once took 40 bytes of memory each. Replaced versions are a separate cost.
#[test]
fn a_retained_commit_takes_no_memory() {
    let world = world(Retention::All);
    let store = world.options.segment_bytes(1 << 20).history_bytes(0).open(STORE).unwrap();
    let memory = |store: &Store| {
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
    assert!(after < before + 4000 * 8, "4,000 commits took {} bytes", after - before);
}
