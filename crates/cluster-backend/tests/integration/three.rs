//! Tests of three nodes over the loopback interface: they agree, survive the loss of any one, and change
//! their members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use pentad_client::wire::{self, Consistency};
use pentad_cluster_backend::{ErrorKind, Node};
use pentad_testkit::{PATIENCE, copy_tree, eventually, eventually_within, free_address};
use pentad_testkit_nodes::digest;

use crate::support::{STEADY, call, call_within, get, get_at, log, put, set, three, three_with};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_join_become_voters_and_every_one_answers() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    for (number, node) in trio.all().enumerate() {
        set(node, &format!("k{number}"), "v").await;
    }
    for node in trio.all() {
        for number in 0..3 {
            assert_eq!(get(node, &format!("k{number}")).await.as_deref(), Some("v"));
            assert_eq!(
                get_at(node, &format!("k{number}"), Consistency::Lease).await.unwrap().as_deref(),
                Some("v")
            );
        }
        let answers = |member: &wire::Member| member.reachable && member.applied_index.is_some();
        let members = eventually("all members answer", async || {
            Some(node.members().await.unwrap()).filter(|all| all.members.iter().all(answers))
        })
        .await;
        let roles: Vec<_> =
            members.members.iter().map(|member| (member.id, member.role(), member.status())).collect();
        let active = wire::MemberStatus::Active;
        let (leader, follower) = (wire::Role::Leader, wire::Role::Follower);
        assert_eq!(roles, [(1, leader, active), (2, follower, active), (3, follower, active)]);
    }
    trio.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f20_f21_a_lost_leader_takes_no_acknowledged_write_along() {
    let mut trio = three().await;
    let stop = Arc::new(AtomicBool::new(false));
    // Two clients write to the nodes that stay, and count the acknowledged writes.
    let written = [1, 2].map(|at| (at, Arc::new(AtomicU64::new(0))));
    let writers = written.clone().map(|(at, acknowledged)| {
        let (node, stop) = (trio.node(at).clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let key = format!("w{at}-{}", acknowledged.load(Ordering::Relaxed));
                if call(&node, put(&key, "x")).await.is_ok() {
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            }
        })
    });
    let counts = || written.each_ref().map(|(_, acknowledged)| acknowledged.load(Ordering::Relaxed));
    let both_write = async || {
        let before = counts();
        let have_written = async || counts().iter().zip(before).all(|(now, before)| *now > before + 20);
        eventually("both clients write", have_written).await;
    };
    both_write().await;
    trio.kill(0);
    both_write().await;
    trio.restart(0).await;
    both_write().await;
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    trio.agree().await;
    for node in trio.all() {
        for (at, acknowledged) in &written {
            let store = node.store().unwrap();
            for number in 0..acknowledged.load(Ordering::Relaxed) {
                assert!(store.get(format!("w{at}-{number}")).unwrap().is_some(), "w{at}-{number} is lost");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_leadership_moves_while_counters_are_raised_and_none_counts_twice() {
    let trio = three().await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = trio
        .all()
        .map(|node| {
            let (node, stop) = (node.clone(), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut raised = 0;
                while !stop.load(Ordering::Relaxed) {
                    let increment =
                        wire::operation::Kind::Increment(wire::Increment { key: "n".into(), delta: 1 });
                    call(&node, crate::support::write(vec![increment])).await.unwrap();
                    raised += 1;
                }
                raised
            })
        })
        .collect();
    for to in [2, 3, 1] {
        let sequence = || trio.node(0).status().applied_sequence;
        let before = sequence();
        eventually("the counter rises", async || sequence() > before + 50).await;
        let transfer = async || trio.node(0).transfer_leadership(Some(to)).await;
        let leader = eventually("the leadership moves", transfer).await.leader.unwrap();
        assert_eq!(leader.id, to);
    }
    stop.store(true, Ordering::Relaxed);
    let mut raised = 0;
    for writer in writers {
        raised += writer.await.unwrap();
    }
    assert_eq!(get(trio.node(1), "n").await.unwrap(), raised.to_string());
    trio.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f25_a_leader_that_is_shut_down_hands_over_first() {
    log();
    // Without a handover by the old leader, the others would wait 15 s: for the end of its lease and the
    // election timeout.
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    set(trio.node(0), "a", "1").await;
    let leader = trio.node(0).clone();
    let shutting_down = tokio::spawn(async move { leader.shutdown().await });
    eventually_within(Duration::from_secs(12), "someone else leads", async || {
        trio.node(1).status().leader_id.is_some_and(|leader| leader != 1)
    })
    .await;
    set(trio.node(2), "b", "2").await;
    shutting_down.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f22_a_node_that_is_behind_the_log_gets_a_snapshot() {
    let mut trio = three().await;
    trio.kill(2);
    for number in 0..300 {
        set(trio.node(0), &format!("k{number}"), &"x".repeat(2_000)).await;
    }
    assert!(trio.node(0).snapshot().await.unwrap().is_some());
    eventually("the log is given up", async || trio.node(0).status().purged_index > Some(100)).await;
    trio.restart(2).await;
    // A fourth node joins in the same way during writes.
    let fourth = Node::builder(trio.path(3)).listen("127.0.0.1:0").join(trio.address(0)).start().unwrap();
    for number in 0..100 {
        set(trio.node(1), &format!("late{number}"), "y").await;
    }
    eventually("the fourth votes", async || {
        trio.node(0)
            .members()
            .await
            .unwrap()
            .members
            .iter()
            .any(|member| member.id == 4 && member.role() == wire::Role::Follower)
    })
    .await;
    trio.agree().await;
    eventually("the fourth has it all", async || digest(&fourth) == digest(trio.node(0))).await;
    assert_eq!(get(&fourth, "k7").await.unwrap().len(), 2_000);
    fourth.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_the_leader_is_removed_and_one_node_is_left() {
    let mut trio = three().await;
    set(trio.node(0), "a", "1").await;
    let members = trio.node(1).remove(1).await.unwrap();
    assert_eq!(members.members.iter().map(|member| member.id).collect::<Vec<_>>(), [2, 3]);
    trio.kill(0);
    set(trio.node(2), "b", "2").await;
    // A removed node cannot return with its directory, and its id is not reused.
    trio.restart(0).await;
    call_within(1_000, trio.node(0), put("c", "3")).await.unwrap_err();
    trio.kill(0);

    let leader = eventually("a node leads", async || trio.node(1).status().leader_id).await;
    let other = if leader == 2 { 3 } else { 2 };
    trio.node(1).remove(other).await.unwrap();
    let left = trio.node(usize::try_from(leader - 1).unwrap());
    assert_eq!(set(left, "d", "4").await, 3);
    let refused = left.remove(leader).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Refused);
    let fresh = Node::builder(trio.path(4))
        .listen("127.0.0.1:0")
        .join(trio.address(leader as usize - 1))
        .start()
        .unwrap();
    fresh.ready(PATIENCE).await.unwrap();
    assert_eq!(fresh.status().node.unwrap().node_id, 4);
    fresh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_without_a_majority_a_voter_is_not_removed_and_no_write_is_accepted() {
    let mut trio = three().await;
    set(trio.node(0), "a", "1").await;
    trio.kill(2);
    tokio::time::sleep(Duration::from_secs(4)).await;
    let refused = trio.node(0).remove(2).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Refused, "{refused}");
    // The dead node can be removed.
    trio.node(0).remove(3).await.unwrap();
    trio.kill(1);
    let failure = call_within(1_000, trio.node(0), put("b", "2")).await.unwrap_err();
    assert!(failure.outcome_unknown, "{failure:?}");
    let read = get_at(trio.node(0), "a", Consistency::Lease).await.unwrap_err();
    std::assert_matches!(
        read.kind(),
        wire::FailureKind::LeaseNotHeld | wire::FailureKind::NotLeader,
        "{read:?}"
    );
    assert_eq!(get_at(trio.node(0), "a", Consistency::Eventual).await.unwrap().as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_copies_strangers_and_wiped_members_are_refused() {
    let mut trio = three().await;
    set(trio.node(0), "a", "1").await;
    // A copy of a directory at another address is refused with the reason. The node is stopped while its
    // directory is copied.
    trio.stop(2).await;
    copy_tree(&trio.path(2), &trio.path(5));
    let copy = Node::builder(trio.path(5)).listen("127.0.0.1:0").join(trio.address(0)).start();
    let refused = copy.map(drop).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Mismatch, "{refused}");

    // An empty directory at the address of a member is refused.
    let wiped = Node::builder(trio.path(6)).listen(trio.address(2)).join(trio.address(0)).start().unwrap();
    let refused = wiped.ready(PATIENCE).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Mismatch, "{refused}");
    assert!(refused.to_string().contains("cluster remove 3"), "{refused}");
    wiped.shutdown().await;

    // A node of another cluster is refused.
    let stranger = Node::builder(trio.path(7)).listen("127.0.0.1:0").start().unwrap();
    let address = stranger.address().unwrap().to_string();
    assert_eq!(trio.node(0).add(&address, true).await.unwrap_err().kind(), ErrorKind::Mismatch);
    stranger.shutdown().await;

    // After the removal, the address can be used again, under a new id.
    trio.node(0).remove(3).await.unwrap();
    let fresh = Node::builder(trio.path(8)).listen(trio.address(2)).join(trio.address(1)).start().unwrap();
    fresh.ready(PATIENCE).await.unwrap();
    assert_eq!(fresh.status().node.unwrap().node_id, 4);
    eventually("it has everything", async || digest(&fresh) == digest(trio.node(0))).await;
    fresh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_begun_of_a_list_and_one_is_invited() {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start =
        |name: &str| Node::builder(dir.path().join(name)).listen("127.0.0.1:0").wait().start().unwrap();
    let nodes = [start("a"), start("b"), start("c")];
    assert!(nodes[0].ready(Duration::from_millis(300)).await.is_err());
    let addresses: Vec<_> = nodes.iter().map(|node| node.address().unwrap().to_string()).collect();
    nodes[1].bootstrap(&addresses).await.unwrap();
    for node in &nodes {
        node.ready(PATIENCE).await.unwrap();
    }
    set(&nodes[0], "a", "1").await;
    let fourth = start("d");
    nodes[2].add(&fourth.address().unwrap().to_string(), false).await.unwrap();
    fourth.ready(PATIENCE).await.unwrap();
    assert_eq!(get(&fourth, "a").await.as_deref(), Some("1"));
    let members = nodes[0].members().await.unwrap().members;
    assert_eq!(members[3].status(), wire::MemberStatus::ReadOnly);
    nodes[0].promote(4).await.unwrap();
    assert_eq!(nodes[0].members().await.unwrap().members[3].status(), wire::MemberStatus::Active);
    for node in nodes.iter().chain([&fourth]) {
        node.shutdown().await;
    }
}

/// Regression: this was the end of a cluster of one, because two voters of which one is dead can decide
/// nothing any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_f23_a_learner_that_is_dead_does_not_become_a_voter() {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| Node::builder(dir.path().join(name)).listen("127.0.0.1:0");
    let leader = start("leader").start().unwrap();
    let address = leader.address().unwrap().to_string();
    let learner = start("learner").join(address).becomes_voter(false).start().unwrap();
    learner.ready(PATIENCE).await.unwrap();
    set(&leader, "a", "1").await;
    eventually("it has all", async || digest(&learner) == digest(&leader)).await;
    learner.shutdown().await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let promoted = tokio::time::timeout(PATIENCE, leader.promote(2)).await.expect("it is answered");
    let refused = promoted.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Refused);
    assert!(refused.to_string().contains("node 2 does not answer"), "{refused}");
    assert_eq!(set(&leader, "b", "2").await, 2);
    leader.shutdown().await;
}

/// Regression: one wrong address in the list bound the receiving node to that list, and it refused the
/// correct one afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_a_list_that_is_wrong_does_not_bind_the_node() {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| Node::builder(dir.path().join(name)).listen("127.0.0.1:0");
    let nodes = ["a", "b"].map(|name| start(name).wait().start().unwrap());
    let stranger = start("stranger").start().unwrap();
    let address = |node: &Node| node.address().unwrap().to_string();
    let (first, second) = (address(&nodes[0]), address(&nodes[1]));
    for (wrong, kind) in [
        (free_address(), ErrorKind::Unavailable),
        (address(&stranger), ErrorKind::Mismatch),
        ("localhost".to_owned(), ErrorKind::InvalidInput),
    ] {
        let refused = nodes[0].bootstrap(&[first.clone(), second.clone(), wrong]).await.unwrap_err();
        assert_eq!(refused.kind(), kind, "{refused}");
    }
    nodes[0].bootstrap(&[second, first]).await.unwrap();
    assert_eq!(set(&nodes[1], "a", "1").await, 1);
    for node in nodes.iter().chain([&stranger]) {
        node.shutdown().await;
    }
}
