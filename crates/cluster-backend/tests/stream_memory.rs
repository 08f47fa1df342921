//! Bounds the heap of a stream through a client. This is a program of its own, because it counts all allocations.
//!
//! `PENTAD_STREAM_MIB` sets the length of the stream, and adds a second node.

use std::alloc::System;
use std::io::{self, Read as _};
use std::time::{Duration, Instant};

use cap::Cap;
use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_testkit::PATIENCE;
use pentad_traits::{AsyncDataStoreWriter as _, ClientApi as _};

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f14_a_stream_takes_bounded_memory_while_other_writers_go_on() {
    let mib = std::env::var("PENTAD_STREAM_MIB").ok().map(|mib| mib.parse::<u64>().unwrap());
    let length = mib.unwrap_or(128) << 20;
    let dir = tempfile::tempdir().unwrap();
    let builder = |name| Node::builder(dir.path().join(name)).listen("127.0.0.1:0").threads(2);
    let leader = builder("leader").start().unwrap();
    let address = leader.address().unwrap().to_string();
    let follower = mib.map(|_| builder("follower").join(&address).start().unwrap());
    let nodes: Vec<Node> = follower.into_iter().chain([leader]).collect();
    nodes[0].ready(PATIENCE).await.unwrap();
    let client = Client::connect([address]).await.unwrap().with_deadline(PATIENCE);

    let (streamer, runtime, begun) = (client.clone(), tokio::runtime::Handle::current(), Instant::now());
    let stream = tokio::task::spawn_blocking(move || {
        runtime.block_on(streamer.write_stream(b"long", &mut io::repeat(7).take(length)))
    });
    let (mut writes, mut longest) = (0, Duration::ZERO);
    while !stream.is_finished() {
        let sent = Instant::now();
        client.put("short", "value").await.unwrap();
        (writes, longest) = (writes + 1, longest.max(sent.elapsed()));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(stream.await.unwrap().unwrap() > length);
    for node in &nodes {
        node.get_linearizable("short").await.unwrap();
        let store = node.store().unwrap();
        let info = store.entry_info("long").unwrap().unwrap();
        assert_eq!(info.length, length);
        assert!(info.sequence.0 > 2, "other writes were committed during the stream");
        let value = store.get("long").unwrap().unwrap();
        assert!(value.chunks(1 << 16).all(|chunk| chunk == &[7; 1 << 16][..chunk.len()]));
    }
    let peak = HEAP.max_allocated() as u64;
    println!(
        "{} MiB in {:.1?}; {writes} other writes, the longest {longest:.1?}; peak {} MiB",
        length >> 20,
        begun.elapsed(),
        peak >> 20
    );
    assert!(peak < 100_000_000 * nodes.len() as u64, "the nodes and the client took {peak} bytes together");
    for node in nodes {
        node.shutdown().await;
    }
}
