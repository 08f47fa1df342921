//! Tests of a founding that was interrupted, and of a join that was overtaken.

use pentad_testkit::{PATIENCE, free_address};
use pentad_traits::ClientApi as _;

use super::*;
use crate::node::Node;

/// Regression: a node that was stopped while it founded a cluster with others came back as a cluster of one.
/// The others had already accepted its invitation, and waited for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_a_node_that_was_stopped_amid_a_bootstrap_goes_on_with_the_same_members() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str, listen: &str| {
        Node::builder(dir.path().join(name)).listen(listen).wait().start().unwrap()
    };
    let nodes = ["a", "b", "c"].map(|name| start(name, &free_address()));
    let addresses = nodes.each_ref().map(|node| node.address().unwrap().to_string());
    let [first, second, third] = nodes;
    // The founding reaches the second node and then stops.
    let begun = first.raft().unwrap().node.me.change(|me| {
        me.cluster_id = random::id()?.to_vec().into();
        me.node_id = 1;
        me.stage = Stage::Founding;
        me.founders = addresses.to_vec();
        Ok(())
    });
    begun.unwrap();
    first.raft().unwrap().membership.invite(&addresses[1], 2, super::Promotion::Automatic).await.unwrap();
    third.shutdown().await;
    first.shutdown().await;

    let first = start("a", &addresses[0]);
    assert!(first.ready(Duration::from_secs(2)).await.is_err(), "alone it is no cluster");
    let swapped = [addresses[2].clone(), addresses[0].clone(), addresses[1].clone()];
    let refused = first.bootstrap(&swapped).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Mismatch, "{refused}");
    let third = start("c", &addresses[2]);
    for node in [&first, &second, &third] {
        node.ready(PATIENCE).await.unwrap();
    }
    third.put("a", "1").await.unwrap();
    let members = first.members().await.unwrap().members;
    let ids: Vec<_> = members.iter().map(|member| (member.id, member.address.clone())).collect();
    assert_eq!(ids, [1, 2, 3].into_iter().zip(addresses.clone()).collect::<Vec<_>>());
    for node in [&first, &second, &third] {
        node.shutdown().await;
    }
    // After another restart the node is an ordinary member.
    let nodes = [start("a", &addresses[0]), start("b", &addresses[1])];
    nodes[0].ready(PATIENCE).await.unwrap();
    assert_eq!(nodes[1].get("a").await.unwrap().as_deref(), Some(&b"1"[..]));
    for node in &nodes {
        node.shutdown().await;
    }
}

/// Regression: a founder was invited and removed while its request to join was on its way. The late answer had another id,
/// and made the node fail. Later it left a learner with that id behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_an_invited_node_ignores_the_late_answer_to_its_own_request() {
    let dir = tempfile::tempdir().unwrap();
    let builder = |name: &str| Node::builder(dir.path().join(name)).listen(free_address());
    let nodes = [builder("a").new_cluster(), builder("b").wait()].map(|builder| builder.start().unwrap());
    nodes[0].ready(PATIENCE).await.unwrap();
    let [leader, joiner] = nodes.each_ref().map(|node| Arc::clone(&node.raft().unwrap().membership));
    let [seed, address] = nodes.each_ref().map(|node| node.address().unwrap().to_string());

    let change = leader.changing.lock().await;
    let holders = Arc::strong_count(&leader.changing);
    let overtake = async {
        // The request waits for the lock with a reference of its own.
        while Arc::strong_count(&leader.changing) == holders {
            env::sleep(Duration::from_millis(1)).await;
        }
        leader.invite(&address, 7, Promotion::Automatic).await.unwrap();
        drop(change);
    };
    let join = joiner.join(Seeds { addresses: vec![seed], becomes_voter: true });
    let (joined, ()) = env::timeout(PATIENCE, async { tokio::join!(join, overtake) }).await.unwrap();
    joined.unwrap();
    assert_eq!(joiner.node.me.now().node_id, 7);
    assert_eq!(nodes[0].list_members().await.unwrap().len(), 1);
    drop((leader, joiner));
    for node in &nodes {
        node.shutdown().await;
    }
}

/// Ids are unique only within a cluster, and a rebuilt cluster may have the address of the old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_a_late_answer_of_another_cluster_removes_no_member() {
    let dir = tempfile::tempdir().unwrap();
    let builder = |name: &str| Node::builder(dir.path().join(name)).listen(free_address());
    let nodes = [builder("a").new_cluster(), builder("b").wait()].map(|builder| builder.start().unwrap());
    nodes[0].ready(PATIENCE).await.unwrap();
    let joiner = Arc::clone(&nodes[1].raft().unwrap().membership);
    let seed = nodes[0].address().unwrap().to_string();
    joiner.join(Seeds { addresses: vec![seed.clone()], becomes_voter: false }).await.unwrap();
    nodes[1].ready(PATIENCE).await.unwrap();

    let node_id = joiner.node.me.now().node_id;
    let cluster_id = vec![0; CLUSTER_ID_BYTES].into();
    joiner.return_unused_id(&seed, &wire::JoinResponse { cluster_id, node_id }).await;
    assert_eq!(nodes[0].list_members().await.unwrap().len(), 2);
    drop(joiner);
    for node in &nodes {
        node.shutdown().await;
    }
}
