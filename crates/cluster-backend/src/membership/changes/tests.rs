//! Tests of membership changes: refused, abandoned by their caller, or left half done.

use pentad_testkit::{PATIENCE, eventually};

use super::*;
use crate::node::Node;

const SILENT_MAX: Duration = Duration::from_secs(3);

const LEADER: u32 = 1;
/// The id of the learner whose promotion is checked.
const LEARNER: u32 = 9;

/// A member that has the log up to the index `matched`, and that the leader heard `heard_s` seconds ago;
/// `None` for never.
fn voter(id: u32, matched: u64, heard_s: Option<u64>) -> MemberState {
    MemberState {
        info: wire::MemberInfo { id, becomes_voter: true, ..wire::MemberInfo::default() },
        is_voter: true,
        matched: Some(matched),
        heard: heard_s.map(Duration::from_secs),
        replication: crate::raft::Replication { applied: Some(matched), ..Default::default() },
    }
}

/// The learner, with the progress that `matched` and `heard_s` also give a voter.
fn learner(matched: u64, heard_s: Option<u64>) -> MemberState {
    MemberState { is_voter: false, ..voter(LEARNER, matched, heard_s) }
}

/// The leader, which has the whole log and does not hear from itself.
fn leader() -> MemberState {
    voter(LEADER, 5_000, None)
}

/// A state in which node 1 leads and has 5,000 entries.
fn state(members: Vec<MemberState>) -> State {
    State {
        role: wire::Role::Leader,
        term: 1,
        leader: Some(LEADER),
        members,
        last_log: Some(5_000),
        committed: Some(5_000),
        applied: Some(5_000),
        ..State::default()
    }
}

/// Regression: a learner that had the whole log but was dead became a voter, automatically or by command. A
/// cluster of one was lost by that: with one of two voters dead it could decide nothing any more, not even
/// the removal of the dead one.
#[test]
fn f21_f23_a_learner_is_promoted_when_it_has_the_log_and_answers_and_a_majority_does() {
    let check = |members| {
        may_be_promoted(&state(members), LEARNER, LEADER, SILENT_MAX).map_err(|error| error.to_string())
    };
    let assert_refused = |members, why: &str| {
        let text = check(members).unwrap_err();
        assert!(text.contains(why), "{text}");
    };

    // The learner may lack up to 1,000 of the 5,000 entries, and must have answered within 3 seconds.
    check(vec![leader(), learner(5_000, Some(0))]).unwrap();
    check(vec![leader(), learner(4_500, Some(1))]).unwrap();
    assert_refused(vec![leader(), learner(3_000, Some(0))], "caught up");
    assert_refused(vec![leader(), learner(5_000, Some(4))], "does not answer");
    assert_refused(vec![leader(), learner(5_000, None)], "does not answer");
    assert_refused(vec![leader()], "no node 9");

    // The learner would be the fourth voter, so three voters must answer.
    let ready_learner = || learner(5_000, Some(0));
    let one_dead = vec![leader(), voter(2, 5_000, Some(0)), voter(3, 9, Some(60)), ready_learner()];
    check(one_dead).unwrap();
    let two_dead = vec![leader(), voter(2, 9, Some(60)), voter(3, 9, None), ready_learner()];
    assert_refused(two_dead, "4 voters, of which 2 answer");
}

/// Regression: a learner became a voter while it still had minutes of log to apply.
#[test]
fn f28_a_learner_is_promoted_when_it_has_applied_its_log() {
    // Entry 4,900 has added the learner. It has received the whole log, has applied it up to `applied`, and
    // lags by `lag_s` seconds.
    let is_promotable = |applied, lag_s| {
        let mut candidate = learner(5_000, Some(0));
        candidate.replication.applied = applied;
        candidate.replication.lag = Duration::from_secs(lag_s);
        let state = State { members_index: Some(4_900), ..state(vec![leader(), candidate]) };
        may_be_promoted(&state, LEARNER, LEADER, SILENT_MAX).is_ok()
    };
    assert!(is_promotable(Some(4_950), 0));
    assert!(!is_promotable(Some(4_899), 0), "it has not reached the entry that added it");
    assert!(!is_promotable(Some(4_950), 5), "few entries can be much work");
    assert!(!is_promotable(None, 0), "it has not answered this leader");
}

/// Regression: a joint configuration that a leader had left behind stayed for ever, and blocked all
/// membership changes.
#[tokio::test]
async fn f23_a_change_that_was_left_half_done_is_finished_by_the_next_leader() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path().join("node")).start().unwrap();
    let group = node.raft().unwrap().node.group().unwrap();
    let voters = || group.state().members.iter().filter(|member| member.is_voter).count();
    // A leader can change the membership only after its first entry, the one after the initial membership, is
    // committed.
    eventually("its first entry is committed", async || group.state().committed > Some(0)).await;

    // Commit a joint configuration without its second step. The leader has to notice it.
    group.change_by_half().await;
    eventually("it is finished", async || !group.state().is_changing).await;
    assert_eq!(voters(), 1);
    node.shutdown().await;
}

/// Regression: a change stopped after its first step when its caller went away.
#[tokio::test]
async fn f23_a_change_that_nobody_waits_for_runs_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| Node::builder(dir.path().join(name)).listen("127.0.0.1:0");
    let leader = start("leader").start().unwrap();
    let address = leader.address().unwrap().to_string();
    let learner = start("learner").join(address).becomes_voter(false).start().unwrap();
    learner.ready(PATIENCE).await.unwrap();
    let membership = &leader.raft().unwrap().membership;
    let group = membership.node.group().unwrap();
    let silent_max = membership.node.timing.silent_max();
    // The learner has the id 2.
    eventually("it can be promoted", async || may_be_promoted(&group.state(), 2, 1, silent_max).is_ok())
        .await;

    // One poll starts the promotion. Then its caller goes away.
    let mut promotion = Box::pin(membership.promote(2));
    assert!(futures_util::poll!(&mut promotion).is_pending());
    drop(promotion);
    eventually("it is a voter", async || group.state().member(2).is_some_and(|member| member.is_voter)).await;
    eventually("the change is at its end", async || !group.state().is_changing).await;
    learner.shutdown().await;
    leader.shutdown().await;
}

/// Regression: a node that asked to join at the moment when the first one founded the cluster was refused for
/// good, and ended.
#[tokio::test]
async fn f23_who_asks_while_the_cluster_begins_is_let_in() {
    let dir = tempfile::tempdir().unwrap();
    // The request races with the first commit of the new leader, so try several times.
    for round in 0..10 {
        let node = Node::builder(dir.path().join(round.to_string())).start().unwrap();
        let joining_node = wire::NodeIdentity {
            store_id: vec![7; 16].into(),
            incarnation: vec![8; 16].into(),
            address: "127.0.0.1:7".to_owned(),
            ..wire::NodeIdentity::default()
        };
        let membership = &node.raft().unwrap().membership;
        let answer =
            membership.admit_node(joining_node, crate::raft::LEVEL, super::Promotion::Manual).await.unwrap();
        assert_eq!(answer.node_id, 2, "round {round}");
        node.shutdown().await;
    }
}
