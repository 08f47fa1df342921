//! Tests of the messages for operators while writes are not possible.

use super::*;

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

fn answers(which: [bool; 4]) -> Vec<Option<wire::StatusResponse>> {
    which.into_iter().map(|answers| answers.then(wire::StatusResponse::default)).collect()
}

#[test]
fn f21_writes_need_a_leader_and_a_majority_of_the_voters() {
    let judged = |leader, which| writability_of(&state(leader), &answers(which));
    let reason = |leader, which| judged(leader, which).why_not;
    assert_eq!(reason(Some(1), [true; 4]), "");
    assert_eq!(reason(Some(1), [true, true, false, false]), "", "two of three are enough");
    assert_eq!(
        judged(Some(1), [true, true, false, true]).warning,
        "no answer from node 3 at 10.0.0.3:7420; writes stop when another voter is lost"
    );
    assert_eq!(judged(Some(1), [true, true, true, false]).warning, "", "a learner does not count");
    assert_eq!(
        reason(Some(1), [true, false, false, true]),
        "1 of 3 voters answer, and 2 are needed; no answer from node 2 at 10.0.0.2:7420, node 3 at 10.0.0.3:7420"
    );
    assert!(reason(None, [true; 4]).contains("no leader"));
    assert!(
        reason(Some(2), [true, false, true, true])
            .starts_with("the last leader, node 2 at 10.0.0.2:7420, does not")
    );
}

#[test]
fn f09_the_leader_says_that_its_disk_is_full() {
    let mut answers = answers([true; 4]);
    answers[1].as_mut().unwrap().puts_refused = "the disk is nearly full".into();
    assert!(writability_of(&state(Some(1)), &answers).is_writable, "it does not lead");
    assert_eq!(writability_of(&state(Some(2)), &answers).why_not, "the disk is nearly full");
}

/// Regression: a follower answered but took no entries. When another one died, puts hung while the status said
/// that the cluster accepts writes.
#[test]
fn f28_a_voter_that_is_behind_counts_for_no_majority() {
    let judged = |which| {
        let mut answers = answers(which);
        let health = wire::MemberHealth {
            id: 2,
            problem: "lags 12 s behind".into(),
            is_behind: true,
            ..Default::default()
        };
        answers[0].as_mut().unwrap().health = vec![health];
        writability_of(&state(Some(1)), &answers)
    };
    let warned = judged([true; 4]);
    assert!(warned.is_writable);
    assert_eq!(
        warned.warning,
        "node 2 at 10.0.0.2:7420 lags 12 s behind; writes stop when another voter is lost"
    );
    assert_eq!(
        judged([true, true, false, true]).why_not,
        "1 of 3 voters can store a write, and 2 are needed; no answer from node 3 at 10.0.0.3:7420; node 2 at 10.0.0.2:7420 lags 12 s behind"
    );
}

/// A single node asks nobody, so its last confirmation is old. When a learner joined, it reported "no majority".
#[test]
fn a_single_voter_with_a_learner_has_its_majority() {
    let mut state = State { confirmed: Some(Duration::from_secs(60)), ..state(Some(1)) };
    assert!(silence(&state, Duration::from_secs(3)).is_some());
    state.members.retain(|member| member.info.id == 1 || !member.is_voter);
    assert_eq!(silence(&state, Duration::from_secs(3)), None);
}
