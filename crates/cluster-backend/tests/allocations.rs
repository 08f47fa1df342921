//! Bounds the bytes that a write or a scan allocates. This is a program of its own with one test, because it counts all
//! allocations of the process.

use std::alloc::System;

use bytes::Bytes;
use cap::Cap;
use futures_util::future::try_join_all;
use pentad_cluster_backend::Node;
use pentad_keyspace::Interfaces;
use pentad_local_backend::LocalBackend;
use pentad_testkit::{PATIENCE, eventually};
use pentad_traits::{AsyncDataStoreWriter, ClientApi, StoreEngine};

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

const ROWS: usize = 200;
const VALUE: &[u8] = &[7; 100];

#[tokio::test]
async fn calls_allocate_few_bytes() {
    the_traits_of_a_directory_copy_a_batch_once().await;
    a_put_of_a_node_has_small_futures().await;
}

/// The bytes for each row in the best of several rounds. Background work only adds to a round.
async fn bytes_per_row(write_rows: impl AsyncFn()) -> usize {
    let mut least = usize::MAX;
    for _ in 0..20 {
        let before = HEAP.total_allocated();
        write_rows().await;
        least = least.min(HEAP.total_allocated() - before);
    }
    least / ROWS
}

async fn bytes_of_batches(store: &(impl AsyncDataStoreWriter + StoreEngine)) -> [usize; 3] {
    let pairs = Vec::from_iter((0..ROWS).map(|row| (Bytes::from(row.to_string()), Bytes::from(VALUE))));
    let slices = Vec::from_iter(pairs.iter().map(|(key, _)| (&key[..], VALUE)));
    let keys = Vec::from_iter(slices.iter().map(|(key, _)| *key));
    [
        bytes_per_row(async || _ = store.put_batch(&pairs).unwrap()).await,
        bytes_per_row(async || _ = store.batch_write(&slices).await.unwrap()).await,
        bytes_per_row(async || _ = store.delete_batch(&keys).unwrap()).await,
    ]
}

/// `Store::traits` used to copy the rows into a batch of the keyspace, and to convert that for the engine.
async fn the_traits_of_a_directory_copy_a_batch_once() {
    let backend = LocalBackend::in_memory().unwrap();
    let direct = bytes_of_batches(&backend).await;
    let adapted = bytes_of_batches(&Interfaces(backend.keyspace())).await;
    println!("bytes for a row: {adapted:?} through the keyspace, {direct:?} without it");
    assert!(adapted.into_iter().zip(direct).all(|(adapted, direct)| adapted <= direct + 32));
    a_scan_costs_as_much_as_its_rows(&backend).await;
    a_scan_costs_as_much_as_its_rows(&Interfaces(backend.keyspace())).await;
    backend.close().unwrap();
}

/// Three futures of each put used to take 9 KB, because they held the path of a read and many copies of the call.
async fn a_put_of_a_node_has_small_futures() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path().join("node")).threads(2).start().unwrap();
    node.ready(PATIENCE).await.unwrap();
    let puts = || try_join_all((0..ROWS).map(|row| node.put(row.to_be_bytes(), VALUE)));
    // A moment after its first concurrent writes, the node begins to let them share log entries. Until then, each
    // put also pays for an entry of its own.
    let entries = || node.status().committed_index.unwrap();
    eventually("the puts share entries", async || {
        let before = entries();
        puts().await.unwrap();
        entries() - before < 30
    })
    .await;
    let bytes = bytes_per_row(async || _ = puts().await.unwrap()).await;
    println!("bytes for a put: {bytes}");
    assert!(bytes < 12_000, "a put allocates {bytes} bytes");
    a_scan_costs_as_much_as_its_rows(&node).await;
    node.shutdown().await;
}

/// The conformance suite skips this rule, because its stores have no process of their own to count in.
async fn a_scan_costs_as_much_as_its_rows(store: &impl StoreEngine) {
    let pairs = Vec::from_iter((0..5_000).map(|row| (Bytes::from(format!("k{row}")), Bytes::from(VALUE))));
    store.put_batch(&pairs).unwrap();
    for forward in [true, false] {
        let bytes_of =
            |limit| bytes_per_row(async move || _ = store.range_scan(b"k", b"l", limit, forward).unwrap());
        assert!(10 * bytes_of(1).await < bytes_of(pairs.len()).await);
    }
}
