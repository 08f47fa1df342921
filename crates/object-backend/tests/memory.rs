//! The memory of streams. The heap belongs to the process, so this is a program of its own with one test.

use std::alloc::System;

use cap::Cap;
use pentad_keyspace::{Batch, Consistency, Expiry, Keyspace, Lookup, Staged, Upload, wait};
use pentad_object_backend::ObjectBackend;

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

const PROMISED_BYTES: usize = 64 << 20;

/// Each unfinished stream kept up to 1 MiB, and each finished one up to 16 KiB, however many there were.
#[test]
fn f14_short_streams_of_a_bucket_stay_within_their_budget_and_fit_into_a_commit() {
    let directory = tempfile::tempdir().unwrap();
    let open = |name: &str| {
        ObjectBackend::open(format!("file://{}/{name}", directory.path().display())).unwrap().keyspace()
    };

    let store = open("unfinished");
    let unfinished_bytes = memory_of(&*store, write_side_by_side(&*store, 100, 900_000));
    let store = open("finished");
    let finished_bytes = memory_of(&*store, finish(write_side_by_side(&*store, 4_500, 16_000)));
    assert!(unfinished_bytes.max(finished_bytes) <= PROMISED_BYTES, "{unfinished_bytes}, {finished_bytes}");

    let store = open("committed");
    let (count, length) = (100, 900_000);
    let mut batch = Batch::new();
    for (number, staged) in finish(write_side_by_side(&*store, count, length)).into_iter().enumerate() {
        batch.put_content(number.to_string(), staged, Expiry::Never);
    }
    store.commit_blocking(batch).unwrap();
    for number in 0..count {
        let read = wait(store.get(Lookup::Key(number.to_string().as_bytes()), Consistency::Linearizable));
        assert!(read.unwrap().unwrap() == vec![byte_of(number); length], "stream {number}");
    }
}

fn byte_of(stream_number: usize) -> u8 {
    stream_number.to_le_bytes()[0]
}

/// Writes `count` streams of `length` bytes in rounds, so that all of them are open at once.
fn write_side_by_side(store: &dyn Keyspace, count: usize, length: usize) -> Vec<Box<dyn Upload>> {
    const ROUNDS: usize = 4;
    let mut streams = Vec::from_iter((0..count).map(|_| store.upload().unwrap()));
    for _ in 0..ROUNDS {
        for (number, stream) in streams.iter_mut().enumerate() {
            stream.write(&vec![byte_of(number); length / ROUNDS]).unwrap();
        }
    }
    streams
}

fn finish(streams: Vec<Box<dyn Upload>>) -> Vec<Staged> {
    streams.into_iter().map(|stream| stream.finish().unwrap()).collect()
}

/// The bytes that the drop of `streams` frees. It closes `store` first, so that no background work counts.
fn memory_of<T>(store: &dyn Keyspace, streams: Vec<T>) -> usize {
    store.close().unwrap();
    let before = HEAP.allocated();
    drop(streams);
    before.saturating_sub(HEAP.allocated())
}
