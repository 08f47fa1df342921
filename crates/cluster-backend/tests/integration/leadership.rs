//! The id of a node, its role, and the notifier of new leaders.

use pentad_cluster_backend::{LeaderInfo, Node};
use pentad_testkit::{PATIENCE, free_address};
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::support::{STEADY, three_with};

async fn until_leader_is(notifier: &mut Receiver<Option<LeaderInfo>>, id: u32) -> LeaderInfo {
    let reported = notifier.wait_for(|leader| leader.is_some_and(|leader| leader.leader_id == id));
    timeout(PATIENCE, reported).await.unwrap().unwrap().unwrap()
}

async fn assert_closes(mut notifier: Receiver<Option<LeaderInfo>>) {
    timeout(PATIENCE, notifier.wait_for(|_| false)).await.unwrap().unwrap_err();
    assert_eq!(*notifier.borrow(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_reports_a_new_leader() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    assert_eq!(Vec::from_iter(trio.all().map(Node::node_id)), [1, 2, 3]);
    assert_eq!(Vec::from_iter(trio.all().map(Node::is_leader)), [true, false, false]);
    let mut notifiers = Vec::from_iter(trio.all().map(Node::leader_change_notifier));
    assert!(notifiers[1].has_changed().unwrap(), "the present leader is the first change");
    let first = notifiers[1].borrow().unwrap();
    assert_eq!(first.leader_id, 1);

    trio.lead(2).await;
    for notifier in &mut notifiers {
        assert!(until_leader_is(notifier, 3).await.term > first.term);
    }
    assert_eq!(Vec::from_iter(trio.all().map(Node::is_leader)), [false, false, true]);
}

#[tokio::test]
async fn a_notifier_lasts_from_before_the_cluster_until_the_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let node = Node::builder(directory.path()).listen(&address).wait().start().unwrap();
    let mut notifier = node.leader_change_notifier();
    assert_eq!(node.node_id(), 0);
    assert!(!node.is_leader());
    assert_eq!(*notifier.borrow(), None);

    node.bootstrap(&[address]).await.unwrap();
    until_leader_is(&mut notifier, 1).await;
    assert!(node.is_leader());

    node.shutdown().await;
    assert!(!node.is_leader());
    assert_closes(notifier).await;
    assert_closes(node.leader_change_notifier()).await;
}

#[tokio::test]
async fn a_notifier_does_not_keep_its_node_running() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).start().unwrap();
    let notifier = node.leader_change_notifier();
    drop(node);
    assert_closes(notifier).await;
}
