//! Shared test support: a cluster of three, and short forms of calls.

use std::time::Duration;

use bytes::Bytes;
use pentad_client::wire::{self, call, operation, reply};
use pentad_cluster_backend::{Node, NodeBuilder, Timing};
use pentad_testkit_nodes::Cluster;
use tracing_subscriber::EnvFilter;

/// Prints the log of the nodes, as `RUST_LOG` selects.
pub(crate) fn log() {
    let filter = EnvFilter::from_default_env();
    drop(tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init());
}

pub(crate) fn put(key: &str, value: &str) -> call::Kind {
    let put = wire::Put { key: text(key), value: text(value), expiry: None };
    write(vec![operation::Kind::Put(put)])
}

pub(crate) fn write(operations: Vec<operation::Kind>) -> call::Kind {
    let operations = operations.into_iter().map(|kind| wire::Operation { kind: Some(kind) }).collect();
    let write = wire::Write { operations, ..wire::Write::default() };
    call::Kind::Write(wire::WriteRequest { write: Some(write), ..Default::default() })
}

pub(crate) fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) async fn call(node: &Node, kind: call::Kind) -> Result<reply::Kind, wire::Failure> {
    call_within(0, node, kind).await
}

/// The timeout 0 means the node's default.
pub(crate) async fn call_within(
    timeout_ms: u32,
    node: &Node,
    kind: call::Kind,
) -> Result<reply::Kind, wire::Failure> {
    match node.call(wire::Call { number: 1, timeout_ms, kind: Some(kind) }).await.kind {
        Some(reply::Kind::Failure(failure)) => Err(failure),
        Some(kind) => Ok(kind),
        None => panic!("an answer has a kind"),
    }
}

/// Writes a value and returns the sequence.
pub(crate) async fn set(node: &Node, key: &str, value: &str) -> u64 {
    match call(node, put(key, value)).await {
        Ok(reply::Kind::Write(written)) => written.sequence.expect("a put takes a sequence"),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn get_at(
    node: &Node,
    key: &str,
    consistency: wire::Consistency,
) -> Result<Option<String>, wire::Failure> {
    let get = wire::GetRequest { key: text(key), consistency: consistency.into(), ..Default::default() };
    match call(node, call::Kind::Get(get)).await? {
        reply::Kind::Get(got) => Ok(got.value.map(|value| String::from_utf8(value.to_vec()).expect("text"))),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn get(node: &Node, key: &str) -> Option<String> {
    get_at(node, key, wire::Consistency::Linearizable).await.expect("a read that is answered")
}

/// Only 15 s of silence cause an election. For tests that need the first leader, and lose none.
pub(crate) const STEADY: Timing = Timing {
    heartbeat: Duration::from_millis(500),
    election_min: Duration::from_secs(7),
    election_max: Duration::from_secs(8),
};

/// Three voters with short logs. The first one leads.
pub(crate) async fn three() -> Cluster {
    three_with(|builder| builder).await
}

pub(crate) async fn three_with(options: fn(NodeBuilder) -> NodeBuilder) -> Cluster {
    log();
    let options = |builder: NodeBuilder, _, _: &str| {
        let builder = builder.http("127.0.0.1:0").log_entries_kept(10).threads(2).connections_max(512);
        options(builder.compare_replicas(Duration::from_millis(100)))
    };
    let trio = Cluster::start(3, &options).await;
    trio.lead(0).await;
    trio
}
