//! Long values stay in the Raft log, and the stores refer to them there.

use pentad_client::wire::{self, operation};
use pentad_cluster_backend::Node;
use pentad_testkit::{PATIENCE, eventually};
use pentad_testkit_nodes::digest;

use crate::support::{call, get, three, write};

const VALUE_BYTES: u64 = 50_001;

fn value(number: u64) -> String {
    format!("{number:07}").repeat(7_143)
}

/// Puts values three at a time.
async fn load(node: &Node, numbers: std::ops::Range<u64>) {
    let put = |number: u64| {
        operation::Kind::Put(wire::Put {
            key: number.to_string().into(),
            value: value(number).into(),
            expiry: None,
        })
    };
    for first in numbers.step_by(3) {
        call(node, write((first..first + 3).map(put).collect())).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_values_reach_a_new_member_and_survive_restarts_without_a_second_copy() {
    let mut trio = three().await;
    load(trio.node(0), 0..150).await;
    trio.agree().await;
    // A node copies the first values, and those that its disk syncs late.
    let has_linked = |node: &Node| node.store().unwrap().stats().linked_bytes > 0;
    let mut end = 150;
    eventually("all stores refer to their logs", async || {
        load(trio.node(0), end..end + 3).await;
        end += 3;
        trio.all().all(has_linked)
    })
    .await;

    // The snapshot has a file that the log still writes to.
    for node in trio.all() {
        node.snapshot().await.unwrap();
    }
    eventually("the log is purged", async || trio.all().all(|node| node.status().purged_index > Some(20)))
        .await;
    load(trio.node(0), end..end + 30).await;
    let builder = Node::builder(trio.path(3)).listen("127.0.0.1:0").becomes_voter(false);
    let learner = builder.join(trio.address(0)).start().unwrap();
    learner.ready(PATIENCE).await.unwrap();
    eventually("the learner has the same", async || digest(&learner) == digest(trio.node(0))).await;
    assert!(has_linked(&learner));

    for number in 0..3 {
        trio.kill(number);
        trio.restart(number).await;
    }
    trio.node(1).ready(PATIENCE).await.unwrap();
    trio.agree().await;
    assert!(get(trio.node(1), &(end + 29).to_string()).await == Some(value(end + 29)));
    for node in trio.all() {
        assert_eq!(node.store().unwrap().verify(&mut |_| ()).unwrap().damage, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_two_copies_keeps_the_format_of_older_nodes() {
    for one_copy in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::builder(dir.path()).one_copy(one_copy).start().unwrap();
        node.ready(PATIENCE).await.unwrap();
        load(&node, 0..300).await;
        let store = node.store().unwrap();
        let (written, bytes) = (store.stats().written_bytes, 300 * VALUE_BYTES);
        assert!(if one_copy { written < bytes / 5 } else { written > bytes }, "{written} of {bytes} bytes");
        for dir in [store.path(), &dir.path().join("groups/0/log")] {
            let features = std::fs::read(dir.join("identity")).unwrap()[40];
            assert_eq!(features & 1 << 4 != 0, one_copy, "{}", dir.display());
        }
    }
}
