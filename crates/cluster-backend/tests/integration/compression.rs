//! A node compresses short values with dictionaries, and its snapshots carry them.

use pentad_client::wire::{self, operation};
use pentad_cluster_backend::{Compression, Node, Retention};
use pentad_testkit::{PATIENCE, eventually};
use pentad_testkit_nodes::digest;

use crate::support::{STEADY, call, get, write};

fn value(number: u64) -> String {
    let rest = r#""country":"Portugal","is_active":true,"plan":"enterprise","tags":["newsletter","beta"]"#;
    format!(r#"{{"id":{number},"last_seen":null,"email":"someone@example.org",{rest}}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_shrinks_and_a_member_without_compression_reads_its_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let builder =
        |name| Node::builder(dir.path().join(name)).listen("127.0.0.1:0").timing(STEADY).log_entries_kept(0);
    let first =
        builder("first").compression(Compression::Lz4).retention(Retention::Commits(0)).start().unwrap();
    first.ready(PATIENCE).await.unwrap();
    let put = |number: u64| {
        operation::Kind::Put(wire::Put {
            key: number.to_string().into(),
            value: value(number).into(),
            expiry: None,
        })
    };
    call(&first, write((0..8000).map(put).collect())).await.unwrap();
    let is_small = |node: &Node| {
        let stats = node.store().unwrap().stats();
        stats.keys == 8000 && stats.log_bytes + stats.compacted_bytes < 8000 * 80
    };
    eventually("the idle node shrinks", async || is_small(&first)).await;
    let applied = first.status().applied_index;
    first.snapshot().await.unwrap();
    eventually("the log is purged", async || first.status().purged_index >= applied).await;

    let learner =
        builder("second").becomes_voter(false).join(first.address().unwrap().to_string()).start().unwrap();
    learner.ready(PATIENCE).await.unwrap();
    eventually("the learner has the same", async || digest(&learner) == digest(&first)).await;
    assert!(is_small(&learner));
    assert_eq!(get(&learner, "77").await, Some(value(77)));
    assert_eq!(learner.store().unwrap().verify(&mut |_| ()).unwrap().damage, []);
}
