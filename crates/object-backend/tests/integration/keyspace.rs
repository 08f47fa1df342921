//! Tests that the five interfaces share one keyspace, and batches: conditions, ranges, retention.

use pentad_keyspace::{Batch, Expect, KeyRange};
use pentad_object_backend::{
    AsyncDataStoreReader, AsyncDataStoreWriter, ClientApi, ErrorKind, KvBackend, ObjectBackend, Retention,
    StoreEngine,
};
use pentad_traits::conformance::block_on;

use crate::stores::{Stores, info};

#[test]
fn a_key_written_through_one_interface_is_read_through_all() {
    let store = ObjectBackend::open("memory:///").unwrap();
    block_on(async {
        store.increment("visits", 42).await.unwrap();
        assert_eq!(KvBackend::get(&store, "visits").await.unwrap().as_deref(), Some(&b"42"[..]));
        assert_eq!(ClientApi::get(&store, "visits").await.unwrap().as_deref(), Some(&b"42"[..]));
        assert_eq!(store.read(b"visits").await.unwrap().as_deref(), Some(&b"42"[..]));
        let scanned = store.scan_prefix("vis").await.unwrap();
        assert_eq!((scanned.entries, scanned.revision), (vec![("visits".into(), "42".into())], 1));
        assert!(store.scan_prefix("a").await.unwrap().entries.is_empty());
        store.write_with_key_hash(7, b"bare").await.unwrap();
    });
    assert_eq!(StoreEngine::get(&store, b"visits").unwrap().as_deref(), Some(&b"42"[..]));
    assert_eq!(store.get_batch(1).unwrap(), Some(vec![("visits".into(), "42".into())]));
    assert_eq!(store.get_batch(2).unwrap(), Some(Vec::new()), "an entry without a key is in no batch");
    assert_eq!(store.current_sequence(), 2);
}

#[test]
fn a_refused_operation_takes_back_those_before_it() {
    let store = ObjectBackend::open("memory:///").unwrap();
    store.put_batch(&[("text".into(), "no number".into())]).unwrap();
    let mut batch = Batch::new();
    batch.put("a", "1").delete("text").put("text", "still none").increment("text", 1);
    let error = store.keyspace().commit_blocking(batch).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WrongType, "{error}");
    assert_eq!(StoreEngine::get(&store, b"a"), Ok(None));
    assert_eq!(StoreEngine::get(&store, b"text").unwrap().as_deref(), Some(&b"no number"[..]));
    assert_eq!(store.put_batch(&[]), Ok(2));
}

#[test]
fn conditions_decide_over_the_whole_batch() {
    let store = ObjectBackend::open("memory:///").unwrap();
    let commit = |key: &str, expect| {
        let mut batch = Batch::new();
        batch.when(key, expect).put("k", "v").put("l", "w");
        store.keyspace().commit_blocking(batch).unwrap().applied
    };
    assert!(!commit("k", Expect::Present));
    assert!(commit("k", Expect::Absent));
    assert!(!commit("k", Expect::Absent));
    assert!(!commit("k", Expect::Value("w".into())));
    assert!(commit("k", Expect::Value("v".into())));
    assert!(!commit("k", Expect::Unmodified(1)));
    assert!(commit("k", Expect::Unmodified(2)));
    assert_eq!(store.current_sequence(), 3);
    let info = info(&store, "k");
    assert_eq!((info.sequence, info.created, info.versions), (3, Some(1), Some(3)));
}

#[test]
fn retention_keeps_a_window_of_the_log() {
    let stores = Stores::in_memory();
    let options = stores.options().retention(Retention::Commits(10));
    let store = stores.open_with(&options, &stores.new_place());
    for number in 1..=50_u64 {
        store.put_batch(&[("k".into(), number.to_string().into())]).unwrap();
        assert_eq!(store.oldest_retained_batch(), Ok(Some(number.saturating_sub(9).max(1))));
    }
    let options = stores.options().retention(Retention::Bytes(10_000));
    let store = stores.open_with(&options, &stores.new_place());
    for _ in 0..50 {
        store.put_batch(&[("k".into(), vec![b'x'; 1_000].into())]).unwrap();
    }
    let kept = 50 - store.oldest_retained_batch().unwrap().unwrap() + 1;
    assert!((9..=11).contains(&kept), "{kept} commits of 1 KB are kept within 10 KB");
}

/// The batch log has a put and a delete for a rename, so the retention by bytes must count both.
#[test]
fn a_rename_lengthens_the_log_as_much_as_a_put_and_a_delete() {
    let backend = ObjectBackend::open("memory:///").unwrap();
    let tail_after = |fill: fn(&mut Batch) -> &mut Batch| {
        let mut batch = Batch::new();
        fill(&mut batch);
        backend.keyspace().commit_blocking(batch).unwrap().tail
    };
    let start = tail_after(|batch| batch.put("one", "value"));
    let after_put_and_delete = tail_after(|batch| batch.put("two", "value").delete("one"));
    let after_rename = tail_after(|batch| batch.rename("two", "one"));
    assert_eq!(after_rename - after_put_and_delete, after_put_and_delete - start);
}

/// The retention once held for one open only, so a put by the command pruned the batch log of a program.
#[test]
fn a_writer_without_a_retention_keeps_the_recorded_one() {
    let stores = Stores::in_memory();
    let place = stores.new_place();
    let oldest_after_puts = |options| {
        let store = stores.open_with(&options, &place);
        for _ in 0..5 {
            store.put_batch(&[("k".into(), "v".into())]).unwrap();
        }
        store.oldest_retained_batch().unwrap()
    };
    assert_eq!(oldest_after_puts(stores.options().retention(Retention::Commits(2))), Some(4));
    assert_eq!(oldest_after_puts(stores.options()), Some(9));
    assert_eq!(oldest_after_puts(stores.options().retention(Retention::All)), Some(9));
    assert_eq!(oldest_after_puts(stores.options()), Some(9));
}

#[test]
fn a_range_is_deleted_in_one_commit() {
    let store = ObjectBackend::open("memory:///").unwrap();
    let keys = ["a", "b1", "b2", "b3", "c"].map(|key| (key.into(), "v".into()));
    store.put_batch(&keys).unwrap();
    let mut batch = Batch::new();
    batch.delete_range(KeyRange::new("b".."c"));
    let outcome = store.keyspace().commit_blocking(batch).unwrap();
    assert_eq!((outcome.deleted, outcome.sequence), (3, Some(2)));
    let rows = store.range_scan(b"", b"", 9, true).unwrap();
    assert_eq!(rows, [("a".into(), "v".into()), ("c".into(), "v".into())]);
}
