//! Counts the requests and the bytes of a store.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use pentad_object_backend::{Batch, Expiry, ObjectBackend};

use crate::service::{Service, put};

fn put_all(store: &ObjectBackend, keys: impl Iterator<Item = u32>, expiry: Expiry) {
    let mut batch = Batch::new();
    for key in keys {
        batch.put_expiring(format!("{key:05}"), vec![1; 1_000], expiry);
    }
    store.store().commit(batch).unwrap();
}

#[test]
fn an_idle_writer_sends_less_than_a_request_per_second() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    put(&writer, "k", 1).unwrap();
    writer.store().compact().unwrap();
    let begun = Instant::now();
    service.requests();
    thread::sleep(Duration::from_secs(1));
    let requests = service.requests();
    assert!(requests.len() as u64 <= 4 + begun.elapsed().as_secs(), "{requests:?}");
}

/// A reader replayed up to 4,096 objects. The ninth table needs a compaction first.
#[test]
fn small_commits_reach_tables_before_the_log_is_long() {
    let service = Service::new();
    let (writer, mut commits) = (service.writer().unwrap(), 0);
    while service.paths("s/compacted").len() < 12 {
        assert!(commits < 4_000, "the log is not flushed");
        put(&writer, commits, 1).unwrap();
        commits += 1;
    }
    let service = service.fork();
    assert_eq!(service.reader().unwrap().store().snapshot().unwrap().len(), Ok(commits));
    assert!((service.requests().len() as u64) < 2 * commits);
}

#[test]
fn a_batch_looks_up_its_keys_concurrently() {
    let service = Service::new();
    put_all(&service.writer().unwrap(), 0..2_000, Expiry::Never);
    let writer = service.writer().unwrap();
    service.concurrent_gets_max.store(0, Ordering::SeqCst);
    // Some keys are new, and each key comes twice.
    put_all(&writer, (0..2_400).step_by(4).cycle().take(1_200), Expiry::Never);
    assert!(service.concurrent_gets_max.load(Ordering::SeqCst) >= 8);
    let snapshot = writer.store().snapshot().unwrap();
    assert_eq!((snapshot.len(), snapshot.entry_info("00004").unwrap().unwrap().versions), (Ok(2_100), 3));
}

#[test]
fn compact_frees_all_space_that_no_reader_holds() {
    let service = Service::new();
    put_all(&service.writer().unwrap(), 0..500, Expiry::Never);
    let (writer, reader) = (service.writer().unwrap(), service.reader().unwrap());
    put_all(&writer, 0..500, Expiry::Never);
    put_all(&writer, 500..1_500, Expiry::After(Duration::from_nanos(1)));
    writer.store().prune(u64::MAX).unwrap();
    writer.store().compact().unwrap();
    assert_eq!(reader.store().snapshot().unwrap().entry_info("00250").unwrap().unwrap().sequence, 1);
    reader.close().unwrap();
    let done = writer.store().compact().unwrap();
    assert!(
        done.tables_after == 1 && done.bytes_after < 750_000 && done.bytes_before > 1_500_000,
        "{done:?}"
    );
    let snapshot = service.fork().writer().unwrap().store().snapshot().unwrap();
    assert_eq!((snapshot.len(), snapshot.entry_info("00250").unwrap().unwrap().sequence), (Ok(500), 2));
}

#[test]
fn commits_and_linearizable_reads_continue_during_compactions() {
    let service = Service::new();
    let (writer, reader) = (service.writer().unwrap(), service.reader().unwrap().keyspace());
    let mut commits = 0;
    thread::scope(|scope| {
        let compacting = scope.spawn(|| (0..5).try_for_each(|_| writer.store().compact().map(drop)));
        while !compacting.is_finished() {
            put(&writer, commits, 100).unwrap();
            assert!(crate::stores::get(&*reader, &commits.to_string()).is_some());
            commits += 1;
        }
        compacting.join().unwrap().unwrap();
    });
    let snapshot = service.fork().writer().unwrap().store().snapshot().unwrap();
    assert_eq!(snapshot.newest_first().unwrap().map(Result::unwrap).count(), commits);
}
