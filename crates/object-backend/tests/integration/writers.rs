//! Tests several writers and readers of one store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_keyspace::{Batch, Expect, WatchRequest, wait};
use pentad_object_backend::object_store::memory::InMemory;
use pentad_object_backend::{
    ClientApi, ClientApiError, Durability, ErrorKind, Fenced, KvBackend, KvError, ObjectBackend, StoreEngine,
};
use pentad_testkit::until;
use pentad_traits::conformance::block_on;

use crate::service::Service;
use crate::stores::Stores;

fn put(backend: &ObjectBackend, key: &str, value: &str) -> Result<u64, String> {
    backend.put_batch(&[(key.to_owned().into(), value.to_owned().into())])
}

fn get(backend: &ObjectBackend, key: &str) -> Option<String> {
    let found = StoreEngine::get(backend, key.as_bytes()).expect("the store is readable");
    found.map(|value| String::from_utf8(value).expect("it was written as text"))
}

/// A program that only read one key shut out the running writer.
#[test]
fn f47_a_second_writer_is_refused_until_the_first_one_closes() {
    for stores in [Stores::in_a_directory(), Stores::in_a_directory().encrypted()] {
        let place = stores.new_place();
        let first = stores.open(&place);
        put(&first, "k", "1").unwrap();
        let error = stores.options().open(&place).unwrap_err();
        assert!(error.kind() == ErrorKind::Locked && error.to_string().contains("read-only"), "{error}");
        assert_eq!(put(&first, "k", "2"), Ok(2));
        drop(first);
        assert_eq!(get(&stores.open(&place), "k").as_deref(), Some("2"));
    }
}

/// A claim that stayed would make the next open ask its holder, and wait in vain.
#[test]
fn a_close_and_a_failed_open_give_the_claim_back() {
    let service = Service::new();
    let open = || crate::service::options().take_over(false).open_on(service.clone(), "s");
    open().unwrap().close().unwrap();
    drop(open().unwrap());
    service.refuse("put s/manifest");
    open().unwrap_err();
    service.recover();
    let _writer = open().unwrap();
    assert_eq!(service.paths("s/claims").len(), 3 * 2 + 1);
}

/// Such a writer returned its old values for ever. A successor of version 0.1.3 adds no claim.
#[test]
fn f47_a_writer_that_was_taken_over_stops_reading() {
    for adds_claims in [true, false] {
        let service = Service::new();
        let first = service.writer().unwrap();
        put(&first, "k", "old").unwrap();
        let mut watch = wait(first.keyspace().watch(WatchRequest::default())).unwrap();
        // The first writer does not see the claims of the second one.
        if !adds_claims {
            service.refuse("get s/claims");
        }
        put(&service.connect().writer().unwrap(), "k", "new").unwrap();

        let error = std::iter::from_fn(|| wait(watch.next())).find_map(Result::err).unwrap();
        assert!(error.cause::<Fenced>().is_some(), "{error:?}");
        assert!(StoreEngine::get(&first, b"k").unwrap_err().contains("another writer has opened"));
        let mut unmet = Batch::new();
        unmet.when("k", Expect::Absent).put("k", "");
        first.keyspace().commit_blocking(unmet).unwrap_err();
    }
}

#[test]
fn a_writer_that_takes_over_fences_off_the_first() {
    for stores in [Stores::in_memory(), Stores::in_a_directory()] {
        let place = stores.new_place();
        let first = stores.open(&place);
        put(&first, "k", "of the first").unwrap();
        let second = stores.take_over(&place);
        assert_eq!(get(&second, "k").as_deref(), Some("of the first"));
        put(&second, "k", "of the second").unwrap();

        let mut batch = Batch::new();
        batch.put("k", "late");
        let error = first.keyspace().commit_blocking(batch).unwrap_err();
        assert!(error.kind() == ErrorKind::Closed && error.cause::<Fenced>().is_some(), "{error:?}");
        assert!(error.to_string().contains("another writer has opened the store, so"), "{error}");
        let error = block_on(ClientApi::put(&first, "k", "late")).unwrap_err();
        std::assert_matches!(error, ClientApiError::General { .. });
        let error = first.store().compact().unwrap_err();
        assert!(error.cause::<Fenced>().is_some(), "a later error has lost its cause: {error}");

        assert_eq!(get(&second, "k").as_deref(), Some("of the second"));
        assert_eq!(put(&second, "k", "again"), Ok(3), "a write that was fenced off took a sequence");
    }
}

/// Waits until the reader sees `wanted`.
fn wait_for(reader: &ObjectBackend, key: &str, wanted: &str) {
    until(&format!("the reader sees {wanted:?}"), || get(reader, key).as_deref() == Some(wanted));
}

#[test]
fn readers_follow_the_writer_and_cannot_write() {
    for stores in [Stores::in_memory(), Stores::in_a_directory()] {
        let place = stores.new_place();
        let writer = stores.open(&place);
        put(&writer, "k", "1").unwrap();
        let readers = [stores.open_reader(&place), stores.open_reader(&place)];
        assert_eq!(get(&readers[0], "k").as_deref(), Some("1"));
        for value in ["2", "3"] {
            put(&writer, "k", value).unwrap();
            readers.iter().for_each(|reader| wait_for(reader, "k", value));
        }
        assert_eq!(readers[0].current_sequence(), 3);
        assert_eq!(readers[1].get_batch(2).unwrap(), Some(vec![("k".into(), "2".into())]));
        let error = put(&readers[0], "k", "4").unwrap_err();
        assert!(error.contains("was opened for reading only"), "{error}");
        // The readers have not fenced off the writer.
        assert_eq!(put(&writer, "k", "4"), Ok(4));
    }
}

#[test]
fn what_is_not_there_cannot_be_read() {
    let nothing = ObjectBackend::options().open_reader_on(Arc::new(InMemory::new()), "nothing").unwrap_err();
    assert_eq!(nothing.kind(), ErrorKind::StoreNotFound, "{nothing}");
    let nothing = ObjectBackend::options().create(false).open("memory:///").unwrap_err();
    assert_eq!(nothing.kind(), ErrorKind::StoreNotFound, "{nothing}");
}

#[test]
fn a_place_with_something_else_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("letter.txt"), "Dear Ada").unwrap();
    let error = ObjectBackend::open(format!("file://{}", directory.path().display())).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotAStore, "{error}");
    assert!(error.to_string().contains("letter.txt"), "{error}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn a_closed_store_says_so() {
    let backend = ObjectBackend::open("memory:///").unwrap();
    put(&backend, "k", "v").unwrap();
    backend.close().unwrap();
    backend.close().unwrap();
    assert!(put(&backend, "k", "v").unwrap_err().contains("is closed"));
    let error = backend.store().prune(1).unwrap_err();
    assert!(error.kind() == ErrorKind::Closed && error.cause::<Fenced>().is_none(), "{error:?}");
    std::assert_matches!(block_on(KvBackend::get(&backend, "k")), Err(KvError::Storage(text)) if text.contains("is closed"));
}

#[test]
fn soft_commits_are_seen_at_once_and_durable_after_a_sync() {
    let stores = Stores::in_memory();
    let place = stores.new_place();
    let writer = stores.open_with(&stores.options().durability(Durability::Memory), &place);
    for number in 1..=100 {
        assert_eq!(put(&writer, "k", &number.to_string()), Ok(number));
        assert_eq!(get(&writer, "k"), Some(number.to_string()));
    }
    wait(writer.keyspace().sync()).unwrap();
    // The first writer is not closed, so it flushes nothing for the second one.
    assert_eq!(get(&stores.take_over(&place), "k").as_deref(), Some("100"));
}

/// A group that changed no row skipped its flush.
#[test]
fn f01_an_empty_durable_commit_makes_soft_commits_durable() {
    let stores = Stores::in_memory();
    let place = stores.new_place();
    let writer = stores.open_with(&stores.options().durability(Durability::Memory), &place);
    put(&writer, "k", "soft").unwrap();
    let mut flush = Batch::new();
    flush.durability = pentad_keyspace::Durability::Durable;
    writer.keyspace().commit_blocking(flush).unwrap();
    assert_eq!(get(&stores.take_over(&place), "k").as_deref(), Some("soft"));
}

#[test]
fn a_snapshot_beside_the_writer_stays_at_its_commit() {
    let stores = Stores::in_a_directory();
    let place = stores.new_place();
    let writer = stores.open(&place);
    put(&writer, "k", "1").unwrap();
    let snapshot = stores.options().refresh(Duration::from_millis(1)).open_snapshot(&place).unwrap();
    // This reader refreshes less often than the snapshot would.
    let reader = stores.open_reader(&place);
    for value in ["2", "3"] {
        put(&writer, "k", value).unwrap();
        wait_for(&reader, "k", value);
    }
    assert_eq!((snapshot.sequence_seen(), crate::stores::get(&*snapshot, "k")), (1, Some("1".into())));
}
