//! Runs a workload over many rounds and compares the store with a new one that has the same entries.

use std::env;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use pentad_engine::env::sim::steps;
use pentad_engine::env::{Clock, Environment, SystemClock};
use pentad_engine::{Batch, Durability, Options, Retention, Stats, Store};

/// The number of minutes to run. `cargo xtask stress over-time` sets it.
const MINUTES: &str = "PENTAD_OVER_TIME_MINUTES";
/// The number of rounds in `ci`. Garbage that is never reclaimed shows from the second round on.
const ROUNDS: u64 = 4;
/// The size of the retained batch log, and of a segment.
const WINDOW_BYTES: u64 = 1 << 20;
/// Index memory for the versions in the retained log: about 100 bytes each with a deadline, for about 10,000 small versions.
const WINDOW_INDEX_BYTES: u64 = 7 << 18;
/// Mostly dead segments that compaction may not have reached yet.
const SEGMENTS_UNDER_WAY: u64 = 6;
/// Dead versions that a range may step over however few rows it returns.
const STEPS_AT_ANY_SIZE: u64 = 100;
/// An idle store reclaims its garbage within seconds; allow a minute on a busy machine.
const PATIENCE_NS: u64 = 60_000_000_000;

/// The system clock plus an offset, so that a test of an hour of sessions does not take an hour.
#[derive(Debug, Default)]
pub(super) struct MovableClock {
    system: SystemClock,
    moved_ns: AtomicU64,
}

impl MovableClock {
    pub(super) fn move_on(&self, time: Duration) {
        self.moved_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap(), Ordering::Relaxed);
    }
}

impl Clock for MovableClock {
    fn wall_ns(&self) -> u64 {
        self.system.wall_ns() + self.moved_ns.load(Ordering::Relaxed)
    }

    fn monotonic_ns(&self) -> u64 {
        self.system.monotonic_ns()
    }
}

/// The options of all workloads: the defaults with small sizes.
pub(super) fn options(clock: &Arc<MovableClock>) -> Options {
    let clock: Arc<dyn Clock> = Arc::clone(clock) as _;
    Options::new()
        .durability(Durability::Os)
        .segment_bytes(WINDOW_BYTES)
        .retention(Retention::Bytes(WINDOW_BYTES))
        .environment(Environment { clock, ..Environment::real() })
}

/// Calls `round` with its number, for [`ROUNDS`] rounds or the requested time, and compares the store with a
/// new one after each.
pub(super) fn run(name: &str, round: impl Fn(&Store, &MovableClock, u64)) {
    let minutes = env::var(MINUTES).ok().map(|minutes| {
        minutes.parse().unwrap_or_else(|_| panic!("{MINUTES} is {minutes:?}, which is no number of minutes"))
    });
    let directory = tempfile::tempdir().unwrap();
    let clock = Arc::new(MovableClock::default());
    let end = minutes.map(|minutes: u64| clock.monotonic_ns() + minutes * 60_000_000_000);
    let store = options(&clock).open(directory.path().join("store")).unwrap();
    let mut number = 0;
    while end.map_or(number < ROUNDS, |end| clock.monotonic_ns() < end) {
        round(&store, &clock, number);
        number += 1;
        is_as_small_as_new(&store, &options(&clock), &directory.path().join("new"));
        let Stats { keys, commits, index_bytes, disk_bytes, .. } = store.stats();
        println!(
            "{name}, round {number}: {keys} keys, {commits} commits, index {index_bytes}, disk {disk_bytes} bytes"
        );
    }
    store.close().unwrap();
    let store = options(&clock).open(directory.path().join("store")).unwrap();
    assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());
}

/// Copies the rows to a new store, and waits until the old store is nearly as small and as fast to scan.
fn is_as_small_as_new(store: &Store, options: &Options, path: &Path) {
    let new = options.open(path).unwrap();
    let rows: Vec<_> = store.range::<&[u8]>(..).map(Result::unwrap).collect();
    for rows in rows.chunks(1000) {
        let mut batch = Batch::new();
        batch.put_all(rows);
        new.commit(batch).unwrap();
    }
    new.checkpoint().unwrap();
    let new_stats = new.stats();
    new.close().unwrap();
    std::fs::remove_dir_all(path).unwrap();

    let index_bytes = 2 * new_stats.index_bytes + WINDOW_INDEX_BYTES;
    let disk_bytes = 2 * new_stats.disk_bytes + SEGMENTS_UNDER_WAY * WINDOW_BYTES;
    let waiting = SystemClock::new();
    loop {
        let stats = store.stats();
        steps::take();
        let keys = store.range::<&[u8]>(..).keys().count() as u64;
        let steps = steps::take();
        if stats.index_bytes <= index_bytes
            && stats.disk_bytes <= disk_bytes
            && steps <= 2 * keys + STEPS_AT_ANY_SIZE
        {
            break;
        }
        assert!(
            waiting.monotonic_ns() < PATIENCE_NS,
            "{steps} steps over {keys} keys; the index may take {index_bytes} bytes and the disk {disk_bytes}: {stats:?}; a new \
             store: {new_stats:?}"
        );
        thread::sleep(Duration::from_millis(20));
    }
}
