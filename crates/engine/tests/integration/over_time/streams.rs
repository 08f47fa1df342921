//! Streams that are deleted or replaced in a store with few other writes.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimClock;
use pentad_engine::{Batch, Options, Retention, Store, WatchFilter};

const STREAM_BYTES: usize = 4 << 20;

fn without_threads(clock: &Arc<SimClock>) -> Environment {
    Environment { clock: clock.clone(), background: false, ..Environment::real() }
}

fn options(environment: Environment) -> Options {
    Options::new()
        .environment(environment)
        .segment_bytes(1 << 20)
        .retention(Retention::Bytes(1 << 20))
        .history_bytes(1 << 20)
}

fn put_stream(store: &Store, key: &str) {
    let mut writer = store.stream().unwrap();
    writer.write_all(&vec![7; STREAM_BYTES]).unwrap();
    store.put(key, writer.finish().unwrap()).unwrap();
}

fn streams_after_maintenance(store: &Store) -> u64 {
    store.maintain().unwrap();
    store.stats().stream_bytes / STREAM_BYTES as u64
}

/// All limits once counted only the entry of a stream, so its file stayed until other writes had filled them.
#[test]
fn f33_old_streams_leave_the_disk() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(SimClock::new(1)));
    let store = options(without_threads(&clock)).open(dir.path()).unwrap();
    for key in ["renamed", "expired", "deleted"] {
        put_stream(&store, key);
    }
    put_stream(&store.namespace("dropped").unwrap(), "key");
    let commit = |fill: fn(&mut Batch) -> &mut Batch| store.commit(fill(&mut Batch::new()).clone()).unwrap();
    commit(|batch| batch.rename("renamed", "live"));
    assert_eq!((streams_after_maintenance(&store), store.oldest_batch().unwrap().0), (4, 1));

    let snapshot = store.snapshot().unwrap();
    store.delete("deleted").unwrap();
    assert_eq!(streams_after_maintenance(&store), 4);
    drop(snapshot);
    assert_eq!(streams_after_maintenance(&store), 3);
    commit(|batch| batch.drop_namespace("dropped"));
    assert_eq!(streams_after_maintenance(&store), 2);
    commit(|batch| batch.set_expiry("expired", Duration::from_secs(1)));
    clock.advance(2_000_000_000);
    assert_eq!(streams_after_maintenance(&store), 1);
    assert_eq!(store.get("live").unwrap().unwrap().len(), STREAM_BYTES);
    assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
}

#[test]
fn f33_old_streams_stay_for_a_watch_and_for_the_retention() {
    for (retention, left) in [(Retention::All, 6), (Retention::Bytes(0), 5)] {
        let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(SimClock::new(1)));
        let store = options(without_threads(&clock)).retention(retention).open(dir.path()).unwrap();
        let mut watch = store.watch(WatchFilter::All, None).unwrap().with_previous();
        (0..6).for_each(|_| put_stream(&store, "key"));
        assert_eq!(streams_after_maintenance(&store), 6);
        assert_eq!(std::iter::from_fn(|| watch.try_next().unwrap()).count(), 6);
        clock.advance(10_000_000_000);
        assert_eq!(streams_after_maintenance(&store), left);
    }
}

#[test]
fn f33_a_short_run_frees_the_stream_that_it_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(Environment { clock: Arc::new(SimClock::new(1)), ..Environment::real() });
    put_stream(&options.open(dir.path()).unwrap(), "key");
    options.open(dir.path()).unwrap().delete("key").unwrap();
    assert_eq!(options.open_read_only(dir.path()).unwrap().stats().stream_bytes, 0);
    put_stream(&options.open(dir.path()).unwrap(), "key");
    options.open(dir.path()).unwrap().put("key", "short").unwrap();
    assert_eq!(options.open_read_only(dir.path()).unwrap().stats().stream_bytes, 0);
}
