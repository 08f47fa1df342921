//! Calls the blocking functions inside the runtime of a program.

use futures_util::StreamExt as _;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{At, Blocking, KeyRange, Scan, WatchRequest, wait};
use pentad_object_backend::{ErrorKind, ObjectBackend, StoreEngine};

use crate::stores::commit;

/// A failed open dropped its own runtime, and Tokio panics at that inside another one.
#[tokio::test]
async fn a_failed_open_inside_a_runtime_is_an_error() {
    assert_eq!(ObjectBackend::open_reader("memory:///").unwrap_err().kind(), ErrorKind::StoreNotFound);
}

/// Blocking calls used up the budget of the caller's task, and then slept forever.
#[tokio::test]
async fn a_task_can_make_many_blocking_calls_without_yielding() {
    let backend = ObjectBackend::open("memory:///").unwrap();
    for sequence in 1..=300 {
        assert_eq!(backend.put_batch(&[("k".into(), "v".into())]), Ok(sequence));
    }
}

#[tokio::test]
async fn a_task_without_a_budget_can_wait_for_the_keyspace() {
    let keyspace = ObjectBackend::open("memory:///").unwrap().keyspace();
    while tokio::task::coop::has_budget_remaining() {
        tokio::task::coop::consume_budget().await;
    }
    let mut watch = wait(keyspace.watch(WatchRequest::default())).unwrap();
    let namespace = wait(keyspace.open_namespace("n")).unwrap();
    drop(wait(namespace.claim(&Claim::of_range("n", &KeyRange::ALL))).unwrap());
    commit(&*keyspace, |batch| batch.put("k", vec![0; 20_000]));
    assert!(wait(watch.next()).unwrap().is_ok());
    let rows = wait(keyspace.view(At::NOW)).unwrap().scan(Scan::new(KeyRange::ALL));
    // The stream alone keeps the store open.
    drop((watch, namespace, keyspace));
    assert_eq!(Blocking(rows).map(|row| row.unwrap().key).collect::<Vec<_>>(), ["k"]);
}
