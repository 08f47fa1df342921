//! Events and deadlines wake the background tasks of a sleeping store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_engine::env::sim::{HookedDisk, Op, SimDisk};
use pentad_engine::env::{Clock, Environment, SystemClock};
use pentad_engine::{Options, Retention, Store, WatchEvent, WatchFilter};
use pentad_testkit::until_within;

/// A store normally falls asleep within this time.
const AFTER_SLEEP: Duration = Duration::from_secs(4);
const HOUR: Duration = Duration::from_hours(1);

/// Observes a store without a call that could wake it. It is also the store's clock.
#[derive(Debug, Default)]
struct Probe {
    clock: SystemClock,
    ahead_ns: AtomicU64,
    readings: AtomicU64,
    writes: AtomicU64,
}

impl Clock for Probe {
    fn wall_ns(&self) -> u64 {
        self.readings.fetch_add(1, Ordering::SeqCst);
        self.clock.wall_ns() + self.ahead_ns.load(Ordering::SeqCst)
    }

    fn monotonic_ns(&self) -> u64 {
        self.clock.monotonic_ns()
    }
}

impl Probe {
    /// Waits until no task reads the clock any more. Returns the number of writes so far.
    fn wait_for_sleep(&self) -> u64 {
        until_within(LIMIT, "the store sleeps", || {
            let before = self.readings.load(Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(400));
            self.readings.load(Ordering::SeqCst) == before
        });
        self.writes.load(Ordering::SeqCst)
    }

    fn wait_for_writes(&self, count: u64) {
        until_within(LIMIT, "the store writes a marker", || self.writes.load(Ordering::SeqCst) >= count);
    }

    fn jump(&self, time: Duration) {
        self.ahead_ns.store(time.as_nanos().try_into().unwrap(), Ordering::SeqCst);
    }
}

/// Below a minute, after which an idle store checks everything anyway.
const LIMIT: Duration = Duration::from_secs(45);

fn open(retention: Retention) -> (Store, Arc<Probe>) {
    let probe = Arc::new(Probe::default());
    let hook = Arc::clone(&probe);
    let disk = HookedDisk::new(SimDisk::new(1), move |op, _| {
        hook.writes.fetch_add(u64::from(op == Op::Write), Ordering::SeqCst);
    });
    let environment = Environment { disk: Arc::new(disk), clock: probe.clone(), ..Environment::real() };
    let options = Options::new().segment_bytes(64 << 10).retention(retention).environment(environment);
    (options.open("/store").unwrap(), probe)
}

#[test]
fn a_commit_to_a_sleeping_store_gets_its_sync_marker() {
    let (store, probe) = open(Retention::All);
    store.put("key", "old").unwrap();
    let writes = probe.wait_for_sleep();
    store.put("key", "new").unwrap();
    probe.wait_for_writes(writes + 2);
}

#[test]
fn a_dropped_snapshot_wakes_the_compaction() {
    let (store, probe) = open(Retention::Commits(0));
    (0..40_u8).for_each(|key| drop(store.put([key], vec![7; 4_000]).unwrap()));
    let snapshot = store.snapshot().unwrap();
    (0..40_u8).for_each(|key| drop(store.put([key], "short").unwrap()));
    probe.wait_for_sleep();
    let before = store.disk_bytes();
    drop(snapshot);
    until_within(LIMIT, "the space is free", || store.disk_bytes() + 100_000 < before);
}

#[test]
fn a_sleeping_store_frees_expired_keys() {
    let (store, _) = open(Retention::Commits(0));
    (0..40_u8).for_each(|key| drop(store.put_expiring([key], vec![7; 4_000], AFTER_SLEEP).unwrap()));
    until_within(LIMIT, "the space is free", || store.disk_bytes() < 160_000);
}

#[test]
fn a_sleeping_store_drops_commits_by_their_age() {
    let (store, _) = open(Retention::Age(AFTER_SLEEP));
    store.put("key", "value").unwrap();
    until_within(LIMIT, "the commit is dropped", || store.oldest_batch().is_none());
}

#[test]
fn an_expiry_that_a_get_sees_after_a_jump_of_the_clock_is_recorded() {
    let (store, probe) = open(Retention::All);
    store.put_expiring("key", "value", HOUR).unwrap();
    let writes = probe.wait_for_sleep();
    probe.jump(2 * HOUR);
    assert!(store.get("key").unwrap().is_none());
    probe.wait_for_writes(writes + 1);
}

#[test]
fn a_watched_store_notices_a_jump_of_the_clock_without_a_read() {
    let (store, probe) = open(Retention::All);
    store.put_expiring("key", "value", HOUR).unwrap();
    let mut watch = store.watch(WatchFilter::All, None).unwrap();
    let writes = probe.wait_for_sleep();
    probe.jump(2 * HOUR);
    probe.wait_for_writes(writes + 1);
    std::assert_matches!(watch.next(), Some(Ok(WatchEvent::Expired { .. })));
}

/// Every reader beside an idle writer once replayed all commits since the last checkpoint.
#[test]
fn an_idle_writer_renews_its_checkpoint() {
    let environment = Environment { disk: Arc::new(SimDisk::new(1)), ..Environment::real() };
    let options = Options::new().segment_bytes(1 << 20).checkpoint_bytes(1 << 20);
    let store = options.environment(environment).open("/store").unwrap();
    store.checkpoint().unwrap();
    store.put("key", vec![7; 8 << 10]).unwrap();
    until_within(LIMIT, "a new checkpoint", || store.stats().checkpoint_age_bytes == 0);
}
