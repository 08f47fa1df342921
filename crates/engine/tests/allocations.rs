//! Counts what commits allocate. The allocator belongs to the process, so this is a program of its own with one
//! test.

use std::alloc::System;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use cap::Cap;
use pentad_engine::env::Environment;
use pentad_engine::{Batch, Durability, Options, Store};

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

const ROUNDS: u32 = 4_000;
const VALUE: [u8; 100] = [7; 100];

fn blocking_put(store: &Store, key: [u8; 4]) {
    store.put(key, &VALUE).unwrap();
}

/// Without threads, the poll leads the group.
fn future_put(store: &Store, key: [u8; 4]) {
    let commit = pin!(store.submit_with(|batch| _ = batch.put(key, &VALUE)));
    std::assert_matches!(commit.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)));
}

#[test]
fn commits_allocate_little() {
    a_steady_stream_of_puts_seldom_allocates();
    a_short_batch_allocates_few_bytes();
}

/// Only the growth of the indexes allocates.
fn a_steady_stream_of_puts_seldom_allocates() {
    for durability in [Durability::Os, Durability::Disk] {
        for put in [blocking_put, future_put] {
            let directory = tempfile::tempdir().unwrap();
            let environment = Environment { background: false, ..Environment::real() };
            let store = Options::new()
                .durability(durability)
                .environment(environment)
                .open(directory.path())
                .unwrap();
            let allocates = |number: &u32| {
                let before = HEAP.total_allocated();
                put(&store, (number % (ROUNDS / 2)).to_be_bytes());
                HEAP.total_allocated() > before
            };
            let allocating = (0..ROUNDS).filter(allocates).count();
            assert!(allocating < 100, "{allocating} of {ROUNDS} puts allocate at the level {durability:?}");
        }
    }
}

/// The buffers of a commit follow the length of its batch.
fn a_short_batch_allocates_few_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let environment = Environment { background: false, ..Environment::real() };
    let options = Options::new().durability(Durability::Os).environment(environment);
    let store = options.open(directory.path()).unwrap();
    let bytes_of_commit = |_| {
        let mut batch = Batch::new();
        batch.put("from", &VALUE);
        batch.put("to", &VALUE);
        let before = HEAP.total_allocated();
        store.commit(batch).unwrap();
        HEAP.total_allocated() - before
    };
    // The indexes grow in some of the commits.
    let bytes = (0..100).map(bytes_of_commit).min().unwrap();
    assert!(bytes < 1_000, "a commit of two keys allocates {bytes} bytes");
}
