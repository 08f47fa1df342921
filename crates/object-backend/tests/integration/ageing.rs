//! A call pays neither for the past of a store nor for one request after another.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use futures_util::FutureExt as _;
use pentad_keyspace::{At, Batch, Blocking, Expiry, KeyRange, Keyspace, Scan, Values, WatchRequest, wait};
use pentad_object_backend::key_hash;

use crate::service::{Service, noise, options, put};
use crate::stores::{commit, get, len};

/// A store in one table. Its keys expire at the time 10.
fn filled(keys: u32, length: usize) -> Arc<Service> {
    let service = Service::new();
    let writer = options().clock(|| 1).open_on(service.clone(), "s").unwrap();
    commit(&*writer.keyspace(), |batch| {
        (0..keys).fold(batch, |batch, key| {
            batch.put_content(format!("{key:04}"), noise(key, length), Expiry::At(10))
        })
    });
    service
}

fn table_reads(service: &Service, call: impl FnOnce()) -> usize {
    service.requests();
    call();
    service.requests().iter().filter(|request| request.starts_with("get s/compacted")).count()
}

/// Every commit and every count scanned the tombstones of all deadlines.
#[test]
fn removed_deadlines_cost_later_calls_nothing() {
    let service = filled(6_000, 1);
    let open = |now| options().clock(move || now).cache_bytes(0).open_on(service.clone(), "s").unwrap();
    commit(&*options().clock(|| 2).open_on(service.clone(), "s").unwrap().keyspace(), |batch| {
        batch.delete_range(KeyRange::ALL)
    });
    let writer = open(20);
    assert!(table_reads(&service, || put(&writer, "first", 1).unwrap()) < 10);
    writer.close().unwrap();
    let writer = open(30);
    let reads = table_reads(&service, || {
        commit(&*writer.keyspace(), |batch| batch.put_content("past", vec![1], Expiry::At(5)));
        assert_eq!(len(&writer), 1);
    });
    // Only the filters of the three tables.
    assert!(reads <= 3, "{reads}");
}

#[test]
fn counts_read_each_deadline_once_and_stay_exact_during_the_sweep() {
    let (service, now) = (filled(300, 1), Arc::new(AtomicU64::new(9)));
    let clock = Arc::clone(&now);
    let writer =
        options().clock(move || clock.load(SeqCst)).cache_bytes(0).open_on(service.clone(), "s").unwrap();
    let earlier = wait(writer.keyspace().view(At::NOW)).unwrap();
    assert_eq!(len(&writer), 300);
    now.store(10, SeqCst);
    assert_eq!(len(&writer), 0);
    now.store(11, SeqCst);
    assert_eq!(table_reads(&service, || assert_eq!(len(&writer), 0)), 0);
    assert_eq!(wait(earlier.count(KeyRange::ALL)).unwrap(), 300);
    for key in 1..=4 {
        put(&writer, key, 1).unwrap();
        assert_eq!(len(&writer), key);
    }
}

/// Checks that `call` overlaps its requests to a copy of `service`, at the time `now`.
#[track_caller]
fn assert_overlaps(service: &Service, now: u64, call: impl FnOnce(&dyn Keyspace)) {
    let service = service.fork();
    let writer = options().clock(move || now).open_on(service.clone(), "s").unwrap();
    service.concurrent_gets_max.store(0, SeqCst);
    service.awaited_gets.store(6, SeqCst);
    call(&*writer.keyspace());
    assert!(service.concurrent_gets_max.load(SeqCst) >= service.awaited_gets.swap(0, SeqCst));
}

#[test]
fn a_sweep_overlaps_its_lookups() {
    assert_overlaps(&filled(100, 4_000), 10, |store| _ = commit(store, |batch| batch.put("k", "v")));
}

#[test]
fn a_transaction_overlaps_the_lookups_that_it_prefetches() {
    assert_overlaps(&filled(100, 4_000), 1, |store| {
        let main =
            wait(store.find_namespace("", pentad_keyspace::Consistency::Linearizable)).unwrap().unwrap();
        let mut transaction = wait(pentad_keyspace::Transaction::begin(main)).unwrap();
        let keys = Vec::from_iter((0..=100).map(|key| format!("{key:04}").into()));
        transaction.delete("0007");
        wait(transaction.prefetch_info(&keys)).unwrap();
        assert_eq!(keys.iter().filter_map(|key| wait(transaction.info(key)).unwrap()).count(), 99);
    });
}

#[test]
fn calls_by_age_and_by_hash_overlap_their_lookups() {
    let service = filled(100, 4_000);
    let list = |store: &dyn Keyspace| {
        let entries = Blocking(wait(store.view(At::NOW)).unwrap().newest_first(Values::All, 100));
        assert!(
            entries
                .map(|entry| entry.unwrap().value.unwrap())
                .eq((0..100).rev().map(|key| noise(key, 4_000)))
        );
    };
    assert_overlaps(&service, 1, list);
    options().clock(|| 1).open_on(service.clone(), "s").unwrap().store().build_indexes().unwrap();
    assert_overlaps(&service, 1, list);
    assert_overlaps(&service, 1, |store| {
        let hashes = (0..100).map(|key| key_hash(format!("{key:04}").as_bytes()));
        assert_eq!(
            commit(store, |batch| hashes.fold(batch, |batch, hash| batch.delete_hashed(hash))).deleted,
            100
        );
    });
}

#[test]
fn reads_of_many_long_values_overlap() {
    let (service, values) = (filled(100, 17_000), || (0..100).map(|key| noise(key, 17_000)));
    assert_overlaps(&service, 1, |store| {
        let rows = Blocking(wait(store.view(At::NOW)).unwrap().scan(Scan::new(KeyRange::ALL)));
        assert!(rows.map(|row| row.unwrap().value.unwrap()).eq(values()));
    });
    assert_overlaps(&service, 1, |store| {
        assert!(wait(store.pairs(1)).unwrap().unwrap().into_iter().map(|pair| pair.1).eq(values()));
    });
    assert_overlaps(&service, 1, |store| {
        let outcome = commit(store, |batch| {
            batch.previous = true;
            (0..100).fold(batch, |batch, key| batch.delete(format!("{key:04}")))
        });
        assert!(outcome.previous.into_iter().flatten().eq(values()));
    });
}

#[test]
fn reads_of_the_pieces_of_a_value_overlap() {
    assert_overlaps(&filled(1, 9 << 20), 1, |store| assert_eq!(get(store, "0000").unwrap().len(), 9 << 20));
}

/// Each commit took a request.
#[test]
fn consecutive_commits_share_their_requests() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    for key in 0..120 {
        let mut batch = Batch::new();
        batch.put("k", noise(key, 4_000));
        // The first poll sends the batch, and the close waits for it.
        drop(writer.keyspace().commit(batch).now_or_never());
    }
    writer.close().unwrap();
    let calls: [fn(&dyn Keyspace); 3] = [
        |store| assert!(Blocking(wait(store.commits(1)).unwrap()).map(|it| it.unwrap().sequence).eq(1..=120)),
        |store| {
            let watch = wait(store.watch(WatchRequest { from: Some(1), ..Default::default() })).unwrap();
            assert_eq!(Blocking(watch).take(120).map(Result::unwrap).count(), 120);
        },
        |store| assert_eq!(wait(store.prune(u64::MAX)).unwrap(), 120),
    ];
    for call in calls {
        let store = service.writer().unwrap().keyspace();
        let reads = table_reads(&service, || call(&*store));
        assert!(reads < 50, "{reads}");
    }
}
