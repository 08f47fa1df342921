//! Calls the blocking functions inside the runtime of a program.

use pentad_object_backend::{ErrorKind, ObjectBackend, StoreEngine};

/// A failed open dropped its own runtime, and Tokio panics at that inside another one.
#[tokio::test]
async fn a_failed_open_inside_a_runtime_is_an_error() {
    assert_eq!(ObjectBackend::open_reader("memory:///").unwrap_err().kind(), ErrorKind::StoreNotFound);
}

/// Blocking calls used up the budget of the caller's task, and then slept for ever.
#[tokio::test]
async fn a_task_can_make_many_blocking_calls_without_yielding() {
    let backend = ObjectBackend::open("memory:///").unwrap();
    for sequence in 1..=300 {
        assert_eq!(backend.put_batch(&[("k".into(), "v".into())]), Ok(sequence));
    }
}
