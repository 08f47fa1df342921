//! Tests of misplaced nodes: with an empty directory at the address of a member, without a cluster, or
//! removed from one.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::{Client, ClientApi as _, WatchEvent, WatchFilter, WatchFrom};
use pentad_cluster_backend::{ErrorKind, Node};
use pentad_testkit::{PATIENCE, eventually, free_address};

use crate::support::{log, set, three};

/// Regression: after the first node had lost its disk, the same command line started it again, and it founded
/// a new cluster. Clients with the addresses of all three nodes wrote to both clusters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_an_empty_directory_at_the_address_of_a_member_begins_no_cluster() {
    let mut trio = three().await;
    set(trio.node(1), "a", "1").await;
    trio.stop(0).await;
    let again = || Node::builder(trio.path(7)).listen(trio.address(0)).threads(2);
    let started = tokio::task::spawn_blocking({
        let again = again();
        move || again.start().map(drop)
    });
    let refused = started.await.unwrap().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Mismatch, "{refused}");
    for part in ["as node 1 of its cluster", "cluster remove 1", "--join", "--new-cluster"] {
        assert!(refused.to_string().contains(part), "{refused}");
    }

    // With `new_cluster` the node founds a cluster anyway, and clients refuse to use both.
    let new = again().new_cluster().start().unwrap();
    set(&new, "a", "2").await;
    let both = Client::connect([trio.address(0), trio.address(1)]).await;
    let refused = both.map(drop).unwrap_err();
    assert!(refused.message.contains("belong to two clusters"), "{refused}");
    new.shutdown().await;
}

/// Regression: writes failed for good at a node that was waiting to be added, although the next node would
/// have accepted them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_f23_a_node_that_waits_is_passed_over() {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| Node::builder(dir.path().join(name)).listen("127.0.0.1:0").threads(2);
    let (waits, serves) = (start("waits").wait().start().unwrap(), start("serves").start().unwrap());
    let addresses = [&waits, &serves].map(|node| node.address().unwrap().to_string());
    for round in 0..20 {
        // Each client starts with a random node.
        let client = Client::connect(addresses.clone()).await.unwrap();
        client.put(format!("k{round}"), "v").await.unwrap();
        assert_eq!(client.get_eventual(format!("k{round}")).await.unwrap().as_deref(), Some(&b"v"[..]));
    }
    assert_eq!(serves.store().unwrap().len(), 20);
    waits.shutdown().await;
    serves.shutdown().await;
}

/// Regression: a node that had moved took the address in its `join` for a move of the member that answered
/// there. It then refused the messages of that member, because they came from another address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_another_name_for_the_address_of_a_member_is_no_move() {
    let mut trio = three().await;
    trio.stop(2).await;
    let other_name = trio.address(1).replace("127.0.0.1", "localhost");
    // The fault needed the answer under the other name to come last, so the node moves several times.
    for _ in 0..6 {
        let builder = Node::builder(trio.path(2)).listen(free_address()).threads(2).moved().join(&other_name);
        let moved = eventually("its files are free", async || builder.clone().start()).await;
        eventually("the leader reaches it", async || moved.get_linearizable("key").await).await;

        let members = moved.members().await.unwrap().members;
        assert_eq!(members[1].address, trio.address(1));
        moved.shutdown().await;
    }
}

/// Regression: a removed leader forwarded writes until they reached their deadline, and watches on it
/// received nothing more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_watches_on_a_leader_that_is_removed_go_on_elsewhere() {
    let trio = three().await;
    // At first the client knows only the leader, so the watches start there.
    let client = Client::connect([trio.address(0)]).await.unwrap();
    let mut watches: Vec<_> = (0..6).map(|_| client.watch(WatchFilter::All, WatchFrom::now())).collect();
    for watch in &mut watches {
        std::assert_matches!(watch.next().await, Some(Ok(WatchEvent::Watching(_))));
    }
    trio.node(1).remove(1).await.unwrap();
    eventually("the removed node refuses calls", async || {
        let call = crate::support::get_at(trio.node(0), "a", pentad_client::Consistency::Eventual).await;
        call.is_err_and(|failure| failure.kind() == pentad_client::FailureKind::Stopped)
    })
    .await;
    set(trio.node(1), "a", "1").await;
    for watch in &mut watches {
        let event = tokio::time::timeout(PATIENCE, watch.next()).await.expect("the commit is reported");
        std::assert_matches!(event, Some(Ok(WatchEvent::Commit(_))));
    }
}

/// Regression: `remove` took 90 s to respond, and the change took effect later, when nobody expected it any
/// more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_without_a_majority_a_change_of_the_members_is_refused_in_time() {
    let mut trio = three().await;
    trio.node(0).remove(3).await.unwrap();
    let node = trio.node(0).clone();
    let asked = async |node: &Node| {
        tokio::time::timeout(Duration::from_secs(60), node.remove(2)).await.expect("it is answered")
    };
    trio.kill(1);
    let refused = asked(&node).await.unwrap_err();
    assert!(!refused.is_outcome_unknown() && refused.to_string().contains("majority"), "{refused}");
    trio.restart(1).await;
    eventually("there is a leader again", async || node.members().await.unwrap().leader_id.is_some()).await;
    set(&node, "a", "1").await;
    assert_eq!(node.members().await.unwrap().members.len(), 2, "it did not take place later");
}
