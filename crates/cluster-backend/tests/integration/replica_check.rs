//! Tests that the cluster finds a replica that was changed outside of it.

use pentad_cluster_backend::Node;
use pentad_engine::Store;
use pentad_testkit::eventually;
use pentad_testkit_nodes::Cluster;

use crate::support::{STEADY, call, put, set, three_with};

fn differing(node: &Node) -> Vec<u32> {
    node.status().differing
}

/// A cluster whose third node is stopped, and has a changed replica.
async fn three_with_a_changed_replica() -> Cluster {
    let mut trio = three_with(|builder| builder.timing(STEADY)).await;
    for number in 0..50 {
        set(trio.node(0), &format!("k{number}"), "v").await;
    }
    trio.agree().await;
    // After a clean shutdown the store needs no replay of the Raft log.
    trio.stop(2).await;
    let store = Store::open(trio.path(2).join("groups/0/store-0001")).unwrap();
    store.put("k7", "another value").unwrap();
    store.close().unwrap();
    trio
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_finds_the_replica_that_was_changed() {
    let mut trio = three_with_a_changed_replica().await;
    trio.restart(2).await;
    eventually("the leader says which replica differs", async || {
        // Later commits are applied by all nodes and do not hide the difference.
        set(trio.node(0), "later", "v").await;
        trio.all().any(|node| differing(node) == [3])
    })
    .await;
    assert!(trio.all().all(|node| differing(node).is_empty() || differing(node) == [3]));

    // The message tells the operator to remove the node, which must end the alarm.
    trio.node(0).remove(3).await.unwrap();
    eventually("the status no longer names the removed node", async || {
        differing(trio.node(0)).is_empty() && differing(trio.node(1)).is_empty()
    })
    .await;
}

/// Regression: the healthy replica stayed in the list until the leader was restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_third_replica_decides_which_of_two_replicas_differs() {
    let mut trio = three_with_a_changed_replica().await;
    trio.stop(1).await;
    trio.restart(2).await;
    let is_reported = async |trio: &Cluster, ids: &[u32]| {
        // A restarted replica can be compared only at a commit after its start. The put fails without a leader.
        _ = call(trio.node(0), put("later", "v")).await;
        trio.all().any(|node| differing(node) == ids)
    };
    eventually("both replicas are suspected", async || is_reported(&trio, &[1, 3]).await).await;

    trio.restart(1).await;
    eventually("only the changed replica is named", async || is_reported(&trio, &[3]).await).await;
}
