//! The compactions of some stores do not delay the urgent work of another store.
//!
//! The test blocks all bulk threads of the process, so it is the only test in its binary.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{HookedDisk, Op, SimDisk};
use pentad_engine::{Batch, Options, Retention, Store};
use pentad_testkit::until_within;

/// Below a minute, after which an idle store checks everything anyway.
const LIMIT: Duration = Duration::from_secs(45);

/// A store that calls `hook` before each write to a file with this extension.
fn open(extension: &'static str, hook: fn()) -> Store {
    let disk = HookedDisk::new(SimDisk::new(1), move |op, path: &Path| {
        if op == Op::Write && path.extension().is_some_and(|found| found == extension) {
            hook();
        }
    });
    let options = Options::new().segment_bytes(64 << 10).retention(Retention::Commits(1));
    options.environment(Environment { disk: Arc::new(disk), ..Environment::real() }).open("/store").unwrap()
}

#[test]
fn blocked_compactions_delay_no_future_marker_or_close_of_another_store() {
    static GATE: RwLock<()> = RwLock::new(());
    static BLOCKED: AtomicUsize = AtomicUsize::new(0);
    static WRITES: AtomicUsize = AtomicUsize::new(0);
    let block = || {
        BLOCKED.fetch_add(1, Ordering::SeqCst);
        drop(GATE.read());
    };
    let threads = std::thread::available_parallelism().unwrap().get().max(4);
    let compacting: Vec<_> = (0..=threads).map(|_| open("compacted", block)).collect();
    // Declared after the stores, so that a failed test opens the gate before it closes them.
    let gate = GATE.write().unwrap();
    for store in &compacting {
        store.put("live", "value").unwrap();
        (0..40).for_each(|_| drop(store.put("key", vec![7; 4_000]).unwrap()));
    }
    until_within(LIMIT, "all bulk threads are blocked", || BLOCKED.load(Ordering::SeqCst) >= threads);

    let store = open("log", || _ = WRITES.fetch_add(1, Ordering::SeqCst));
    let mut batch = Batch::new();
    batch.put("key", "value");
    let mut future = std::pin::pin!(store.submit(batch));
    let mut context = Context::from_waker(Waker::noop());
    until_within(LIMIT, "the future ends", || {
        matches!(future.as_mut().poll(&mut context), Poll::Ready(Ok(_)))
    });
    let before = WRITES.load(Ordering::SeqCst);
    store.put("key", "again").unwrap();
    until_within(LIMIT, "a marker follows the commit", || WRITES.load(Ordering::SeqCst) >= before + 2);
    store.close().unwrap();
    assert_eq!(BLOCKED.load(Ordering::SeqCst), threads, "the lane is bounded");

    drop(gate);
    until_within(LIMIT, "all stores compact", || {
        compacting.iter().all(|store| store.stats().compactions > 0)
    });
}
