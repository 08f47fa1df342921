//! Bounds the heap of a stream through a client. This is a program of its own, because it counts all allocations.
//!
//! `PENTAD_STREAM_MIB` sets the length of the stream, and adds a second node.

use std::alloc::System;
use std::io::{self, Read};

use cap::Cap;
use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_testkit::PATIENCE;
use pentad_traits::{AsyncDataStoreWriter as _, ClientApi as _};
use tokio::sync::mpsc;

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

const PAUSE_BYTES: u64 = 8 << 20;

/// A reader that goes on after each [`PAUSE_BYTES`] only when another put has been committed.
struct Pausing {
    rest: io::Take<io::Repeat>,
    asks: mpsc::UnboundedSender<std::sync::mpsc::Sender<()>>,
}

impl Read for Pausing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.limit().is_multiple_of(PAUSE_BYTES) {
            let (done, is_done) = std::sync::mpsc::channel();
            self.asks.send(done).unwrap();
            is_done.recv().unwrap();
        }
        // No read passes the next pause, whatever the length of its buffer.
        let until_pause = self.rest.limit().saturating_sub(1) % PAUSE_BYTES + 1;
        self.rest.by_ref().take(until_pause).read(buffer)
    }
}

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

    let (asks, mut asked) = mpsc::unbounded_channel();
    let mut reader = Pausing { rest: io::repeat(7).take(length), asks };
    let runtime = tokio::runtime::Handle::current();
    let streamer = client.clone();
    let stream =
        tokio::task::spawn_blocking(move || runtime.block_on(streamer.write_stream(b"long", &mut reader)));
    while let Some(done) = asked.recv().await {
        client.put("short", "value").await.unwrap();
        done.send(()).unwrap();
    }
    assert!(stream.await.unwrap().unwrap() > length);
    for node in &nodes {
        node.get_linearizable("short").await.unwrap();
        let store = node.store().unwrap();
        let info = store.entry_info("long").unwrap().unwrap();
        assert_eq!(info.length, length);
        assert!(info.sequence.0 > length / PAUSE_BYTES, "other writes were committed during the stream");
        let value = store.get("long").unwrap().unwrap();
        assert!(value.chunks(1 << 16).all(|chunk| chunk == &[7; 1 << 16][..chunk.len()]));
    }
    let peak = HEAP.max_allocated() as u64;
    println!("{} MiB; peak {} MiB", length >> 20, peak >> 20);
    assert!(peak < 100_000_000 * nodes.len() as u64, "the nodes and the client took {peak} bytes together");
    for node in nodes {
        node.shutdown().await;
    }
}
