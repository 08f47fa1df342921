//! Counts the requests and the bytes of a store.

use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_keyspace::{At, Batch, Blocking, Bytes, Expect, Expiry, KeyRange, Scan, Values, wait};
use pentad_object_backend::ObjectBackend;

use crate::service::{Service, noise, options, put};
use crate::stores::{info, len, view};

fn put_all(store: &ObjectBackend, keys: impl Iterator<Item = u32>, expiry: Expiry) {
    let mut batch = Batch::new();
    for key in keys {
        batch.put_expiring(format!("{key:05}"), noise(key, 1_000), expiry);
    }
    store.keyspace().commit_blocking(batch).unwrap();
}

/// The prices are those of S3 Standard. The collection of garbage, every ten minutes, adds about $0.15.
#[test]
fn an_idle_writer_costs_less_than_three_dollars_a_month() {
    const SECONDS_PER_MONTH: f64 = 30.0 * 86_400.0;
    let service = Service::new();
    let writer = service.writer().unwrap();
    put(&writer, "k", 1).unwrap();
    writer.store().compact().unwrap();
    let begun = Instant::now();
    service.requests();
    // This covers SlateDB's poll of the manifest. A slow machine only sends fewer requests.
    thread::sleep(Duration::from_secs(6));
    let requests = service.requests();
    let dollars = |request: &String| if request.starts_with("get") { 0.4e-6 } else { 5e-6 };
    let bill = requests.iter().map(dollars).sum::<f64>() * SECONDS_PER_MONTH / begun.elapsed().as_secs_f64();
    assert!(bill < 2.8, "${bill} for {requests:?}");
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
    assert_eq!(len(&service.reader().unwrap()), commits);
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
    assert_eq!((len(&writer), info(&writer, "00004").versions), (2_100, Some(3)));
}

/// Conditions in another namespace, or behind the first 1,024, each waited for a request.
#[test]
fn a_batch_checks_its_conditions_concurrently() {
    let service = Service::new();
    put_all(&service.writer().unwrap(), 0..2_000, Expiry::Never);
    let (writer, mut batch) = (service.writer().unwrap().keyspace(), Batch::new());
    batch.in_namespace("");
    (0..2_000).for_each(|key| _ = batch.when(format!("{key:05}"), Expect::Present));
    batch.when("00000", Expect::Absent).put("k", "v");
    service.round_trips.store(0, Ordering::SeqCst);
    assert!(!wait(writer.commit(batch)).unwrap().applied);
    let round_trips = service.round_trips.load(Ordering::SeqCst);
    assert!(round_trips < 100, "{round_trips}");
}

/// A scan for 101 rows read 2 MiB.
#[test]
fn narrow_ranges_and_short_scans_read_few_blocks() {
    let service = Service::new();
    put_all(&service.writer().unwrap(), 0..3_000, Expiry::Never);
    let writer = service.writer().unwrap().keyspace();
    let view = wait(writer.view(At::NOW)).unwrap();
    let assert_read = |rows: usize| {
        let bytes = service.read_bytes.swap(0, Ordering::SeqCst);
        assert!((1..30_000 + 3_000 * rows as u64).contains(&bytes), "{bytes} bytes for {rows} rows");
    };
    service.read_bytes.store(0, Ordering::SeqCst);
    assert_eq!(wait(view.count(KeyRange::prefix("0100"))).unwrap(), 10);
    assert_read(10);
    let range = KeyRange::prefix("0200");
    assert!(crate::stores::commit(&*writer, |batch| batch.when_range(range, 10, 1).put("", "v")).applied);
    assert_read(10);
    for (limit, reverse) in [(1, false), (1, true), (101, false), (101, true)] {
        let rows = view.scan(Scan { limit, reverse, ..Scan::new(KeyRange::prefix("0")) });
        assert_eq!(wait(rows.try_collect::<Vec<_>>()).unwrap().len(), limit);
        assert_read(limit);
    }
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
    assert_eq!(info(&reader, "00250").sequence, 1);
    reader.close().unwrap();
    let done = writer.store().compact().unwrap();
    assert!(
        done.tables_after == 2 && done.bytes_after < 750_000 && done.bytes_before > 1_000_000,
        "{done:?}"
    );
    let reopened = service.fork().writer().unwrap();
    assert_eq!((len(&reopened), info(&reopened, "00250").sequence), (500, 2));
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
    let reopened = service.fork().writer().unwrap();
    let entries = view(&reopened).newest_first(Values::All, usize::MAX);
    assert_eq!(Blocking(entries).map(Result::unwrap).count(), commits);
}

#[test]
fn a_load_takes_little_more_space_than_its_data() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    let mut batch = Batch::new();
    (0..36_000).for_each(|key| _ = batch.put(format!("{key:010}"), noise(key, 100)));
    writer.keyspace().commit_blocking(batch).unwrap();
    writer.close().unwrap();
    let reader = service.reader().unwrap().keyspace();
    let bytes = wait(reader.stored_bytes()).unwrap();
    assert!(bytes < 36_000 * 110 * 3 / 2, "{bytes}");
    assert_eq!(crate::stores::get(&*reader, "0000035999").unwrap(), noise(35_999, 100));
}

/// The flush of `compact` can start another compaction, whose tables `compact` then replaces.
#[test]
fn compact_frees_its_space_with_any_number_of_tables() {
    let service = Service::new();
    for tables in 1..=4 {
        put_all(&service.writer().unwrap(), tables * 500..(tables + 1) * 500, Expiry::Never);
        let done = service.fork().writer().unwrap().store().compact().unwrap();
        assert!(done.bytes_after < u64::from(tables) * 600_000, "{done:?}");
    }
}

#[test]
fn commits_wait_outside_a_full_queue() {
    let service = Service::new();
    let keyspace = service.writer().unwrap().keyspace();
    let ((arrive, arrived), (release, released)) = (mpsc::channel(), mpsc::channel());
    service.before("put s/wal", move || arrive.send(()).map(|()| released.recv().unwrap()).unwrap());
    // Gives up on a commit, and returns whether the store holds its value.
    let is_queued = |length: usize| {
        let (value, mut batch) = (Bytes::from(vec![0; length]), Batch::new());
        batch.when("k", Expect::Absent).put_content("k", value.clone(), Expiry::Never);
        assert!(keyspace.commit(batch).now_or_never().is_none());
        !value.is_unique()
    };
    is_queued(1);
    arrived.recv().unwrap();
    let are_queued = [50 << 20; 3].map(is_queued);
    // A batch beyond the limit once waited for room too.
    let mut large = Batch::new();
    large.steps = vec![pentad_keyspace::Step::Delete { key: Bytes::new() }; (1 << 20) + 1];
    let refused = keyspace.commit(large).now_or_never();
    release.send(()).unwrap();
    assert!(refused.unwrap().unwrap_err().to_string().contains("the limit is 1048576"));
    assert_eq!(are_queued, [true, true, false]);
    assert_eq!(crate::stores::commit(&*keyspace, |batch| batch.put("k", "v")).sequence, Some(2));
}

/// Scans and compactions read ahead by compressed bytes, so this ratio bounds their memory.
#[test]
fn zeros_shrink_to_a_quarter() {
    let (service, zeros) = (Service::new(), Bytes::from(vec![0; 5_000_000]));
    let writer = service.writer().unwrap();
    crate::stores::commit(&*writer.keyspace(), |batch| batch.put("k", &zeros));
    writer.close().unwrap();
    let writer = service.writer().unwrap();
    let done = writer.store().compact().unwrap();
    assert!(
        [done.bytes_before, done.bytes_after].iter().all(|bytes| (1_250_000..1_400_000).contains(bytes)),
        "{done:?}"
    );
    assert!(crate::stores::get(&*writer.keyspace(), "k") == Some(zeros));
}

#[test]
fn only_a_first_load_deletes_its_replaced_tables_at_the_close() {
    let service = Service::new();
    for is_first in [true, false] {
        let earlier = service.paths("s/compacted");
        let writer = options().reclaim_after_first_load(true).open_on(service.clone(), "s").unwrap();
        let new_tables =
            || Vec::from_iter(service.paths("s/compacted").into_iter().filter(|it| !earlier.contains(it)));
        // The ninth table needs a compaction first.
        while new_tables().len() < 12 {
            put(&writer, "k", 1).unwrap();
        }
        put(&writer, "k", 5 << 20).unwrap();
        let oldest = new_tables().remove(0);
        writer.close().unwrap();
        assert_eq!(new_tables().contains(&oldest), !is_first);
        assert!(
            crate::stores::get(&*service.reader().unwrap().keyspace(), "k").unwrap() == noise(0, 5 << 20)
        );
    }
}

/// A range delete listed its keys, and then fetched each entry again if the range exceeded the cache.
#[test]
fn f33_a_range_delete_reads_its_entries_once() {
    let service = Service::new();
    put_all(&service.writer().unwrap(), 0..3_000, Expiry::Never);
    let writer = options().cache_bytes(256 << 10).open_on(service.clone(), "s").unwrap();
    let mut batch = Batch::new();
    batch.delete_prefix("0");
    service.requests();
    assert_eq!(writer.keyspace().commit_blocking(batch).unwrap().deleted, 3_000);
    let requests = service.requests().len();
    assert!(requests < 100, "{requests}");
}
