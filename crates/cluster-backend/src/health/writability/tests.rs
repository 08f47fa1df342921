//! Tests whether the cluster counts as writable, and the messages for operators.
//!
//! The cluster has four nodes: 1, 2 and 3 are voters, and 4 is a learner.

use super::*;

const ALL_NODES: &[u32] = &[1, 2, 3, 4];

/// The cluster, as a follower sees it.
fn state(leader: Option<u32>) -> State {
    let member = |id: u32| MemberState {
        info: wire::MemberInfo { id, address: format!("10.0.0.{id}:7420"), ..Default::default() },
        is_voter: id < 4,
        ..MemberState::default()
    };
    State {
        role: wire::Role::Follower,
        term: 1,
        leader,
        members: (1..=4).map(member).collect(),
        ..State::default()
    }
}

/// The answers of the four nodes, in order: a healthy status for each node in `answering`, and `None` for the
/// others.
fn answers_from(answering: &[u32]) -> Vec<Option<wire::StatusResponse>> {
    (1..=4).map(|id| answering.contains(&id).then(wire::StatusResponse::default)).collect()
}

#[test]
fn f21_writes_need_a_leader_and_a_majority_of_the_voters() {
    let judge =
        |leader: Option<u32>, answering: &[u32]| writability_of(&state(leader), &answers_from(answering));

    // With a leader and a majority, there is no reason to refuse writes.
    assert_eq!(judge(Some(1), ALL_NODES).why_not, "");
    assert_eq!(judge(Some(1), &[1, 2]).why_not, "", "two of three are enough");

    // A silent voter causes a warning.
    assert_eq!(
        judge(Some(1), &[1, 2, 4]).warning,
        "no answer from node 3 at 10.0.0.3:7420; writes stop when another voter is lost"
    );
    assert_eq!(judge(Some(1), &[1, 2, 3]).warning, "", "a learner does not count");

    // Writes stop without a majority, without a leader, and with a silent leader.
    assert_eq!(
        judge(Some(1), &[1, 4]).why_not,
        "1 of 3 voters answer, and 2 are needed; no answer from node 2 at 10.0.0.2:7420, node 3 at 10.0.0.3:7420"
    );
    assert!(judge(None, ALL_NODES).why_not.contains("no leader"));
    let why_not = judge(Some(2), &[1, 3, 4]).why_not;
    assert!(why_not.starts_with("the last leader, node 2 at 10.0.0.2:7420, does not"));
}

/// A full disk stops writes only if it is the leader that reports it.
#[test]
fn f09_the_leader_says_that_its_disk_is_full() {
    let mut answers = answers_from(ALL_NODES);
    let status_of_node_2 = answers[1].as_mut().unwrap();
    status_of_node_2.puts_refused = "the disk is nearly full".into();

    assert!(writability_of(&state(Some(1)), &answers).is_writable, "node 2 does not lead");
    assert_eq!(writability_of(&state(Some(2)), &answers).why_not, "the disk is nearly full");
}

/// Regression: a follower answered but took no entries. When another one died, puts hung while the status
/// said that the cluster accepts writes.
#[test]
fn f28_a_voter_that_is_behind_counts_for_no_majority() {
    // Node 1 leads, and reports that node 2 is behind.
    let judge = |answering: &[u32]| {
        let mut answers = answers_from(answering);
        let health = wire::MemberHealth {
            id: 2,
            problem: "lags 12 s behind".into(),
            is_behind: true,
            ..Default::default()
        };
        answers[0].as_mut().unwrap().health = vec![health];
        writability_of(&state(Some(1)), &answers)
    };

    // Nodes 1 and 3 are still a majority.
    let warned = judge(ALL_NODES);
    assert!(warned.is_writable);
    assert_eq!(
        warned.warning,
        "node 2 at 10.0.0.2:7420 lags 12 s behind; writes stop when another voter is lost"
    );

    // Without node 3, two voters answer, but only node 1 can store a write.
    assert_eq!(
        judge(&[1, 2, 4]).why_not,
        "1 of 3 voters can store a write, and 2 are needed; no answer from node 3 at 10.0.0.3:7420; node 2 at 10.0.0.2:7420 lags 12 s behind"
    );
}

/// A single node asks nobody, so its last confirmation is old. When a learner joined, it reported "no
/// majority".
#[test]
fn a_single_voter_with_a_learner_has_its_majority() {
    let mut state = State { confirmed: Some(Duration::from_secs(60)), ..state(Some(1)) };
    assert!(silent_majority(&state, Duration::from_secs(3)).is_some());

    // Only the voter 1 and the learner remain.
    state.members.retain(|member| member.info.id == 1 || !member.is_voter);
    assert_eq!(silent_majority(&state, Duration::from_secs(3)), None);
}
