//! Tests of the reported events and their frequency.
//!
//! Each test builds observations of a cluster of three, as node 1 sees it, and checks the events that lead
//! from one observation to another. Comparing an observation with itself shows that a lasting condition is
//! not reported again.

use super::*;

const NO_EVENTS: [&str; 0] = [];

/// An observation by node 1 of the voters 1 to 3. `answers` says for each voter whether it answers the
/// leader.
fn observation(leader: Option<u32>, term: u64, answers: [Option<bool>; 3]) -> Observation {
    let mut members = BTreeMap::new();
    for (id, answers) in (1..).zip(answers) {
        let address = format!("10.0.0.{id}:7420");
        let member = MemberObservation { address, is_voter: true, answers, ..MemberObservation::default() };
        members.insert(id, member);
    }
    Observation { me: 1, term, leader, members, ..Observation::default() }
}

/// The texts of the events between two observations.
fn texts(before: Option<&Observation>, now: &Observation) -> Vec<String> {
    differences(before, now).into_iter().map(|(_, text)| text).collect()
}

/// Regression: the leader logged two lines per second about a follower that was away.
#[test]
fn f21_a_lost_member_is_reported_once_and_so_is_its_return() {
    let healthy = observation(Some(1), 3, [None, Some(true), Some(true)]);
    let lost = observation(Some(1), 3, [None, Some(true), Some(false)]);
    assert_eq!(texts(Some(&healthy), &lost), ["node 3 at 10.0.0.3:7420 does not answer the leader"]);
    assert_eq!(texts(Some(&lost), &lost), NO_EVENTS);
    assert_eq!(texts(Some(&lost), &healthy), ["node 3 at 10.0.0.3:7420 answers again"]);
}

#[test]
fn f21_elections_are_reported_with_their_winner() {
    let healthy = observation(Some(2), 3, [None; 3]);
    let electing = observation(None, 4, [None; 3]);
    let elected = observation(Some(1), 4, [None; 3]);
    assert_eq!(texts(None, &healthy), ["node 2 at 10.0.0.2:7420 leads, in term 3"]);
    assert_eq!(texts(Some(&healthy), &electing), ["the leader is lost; the voters are electing a new one"]);
    assert_eq!(texts(Some(&electing), &elected), ["this node leads, in term 4"]);

    // An election that takes too long gets one warning.
    let leaderless = Observation { is_leaderless: true, ..electing.clone() };
    let (severity, _) = differences(Some(&electing), &leaderless).remove(0);
    assert_eq!(severity, Severity::Warning);
    assert_eq!(texts(Some(&leaderless), &leaderless), NO_EVENTS);
}

#[test]
fn added_and_removed_members_are_reported() {
    let three = observation(Some(1), 3, [None; 3]);
    let mut two = three.clone();
    two.members.remove(&3);
    assert_eq!(texts(Some(&two), &three), ["node 3 at 10.0.0.3:7420 is a member now"]);
    assert_eq!(texts(Some(&three), &two), ["node 3 at 10.0.0.3:7420 is no longer a member"]);

    let mut with_learner = three.clone();
    with_learner.members.get_mut(&3).unwrap().is_voter = false;
    assert_eq!(
        texts(Some(&with_learner), &three),
        ["node 3 at 10.0.0.3:7420 has caught up and is a voter now"]
    );
}

#[test]
fn f09_a_slow_disk_and_a_filling_disk_are_reported_once() {
    let healthy = observation(Some(1), 3, [None; 3]);
    let troubled = Observation {
        has_slow_disk: true,
        space_warning: Some("the disk is filling up".into()),
        ..healthy.clone()
    };
    assert_eq!(texts(Some(&healthy), &troubled).len(), 2);

    // The text of the warning changes with the free space, but that is no new event.
    let fuller =
        Observation { space_warning: Some("the disk is filling up more".into()), ..troubled.clone() };
    assert_eq!(texts(Some(&troubled), &fuller), NO_EVENTS);
    assert_eq!(texts(Some(&troubled), &healthy), ["the disk is fast enough again"]);
}

#[test]
fn f21_a_leader_without_a_majority_says_so_once() {
    let healthy = observation(Some(1), 3, [None; 3]);
    let cut_off = Observation { is_cut_off: true, ..healthy.clone() };
    assert!(texts(Some(&healthy), &cut_off)[0].starts_with("no majority of the voters answers"));
    assert_eq!(texts(Some(&cut_off), &cut_off), NO_EVENTS);
    assert_eq!(texts(Some(&cut_off), &healthy), ["a majority of the voters answers this leader again"]);
}

/// Regression: the log said nothing about a follower that answered and stayed behind.
#[test]
fn f28_a_member_that_stays_behind_is_reported_once() {
    let healthy = observation(Some(1), 3, [None; 3]);
    let with_node_3 = |change: fn(&mut MemberObservation)| {
        let mut observation = healthy.clone();
        change(observation.members.get_mut(&3).unwrap());
        observation
    };
    let lagging = with_node_3(|current| current.is_lagging = true);
    assert_eq!(texts(Some(&healthy), &lagging), ["node 3 at 10.0.0.3:7420 lags more than 10 s behind"]);
    assert_eq!(texts(Some(&lagging), &healthy), ["node 3 at 10.0.0.3:7420 no longer lags"]);

    // Each reason to stay behind gets one warning, and no further event while it lasts.
    let refusing = with_node_3(|current| current.refusal = Some("no space".into()));
    let set_back = with_node_3(|current| {
        current.log_losses = 1;
        current.lacks_lost_entries = true;
    });
    let stalled = Observation { commit_stall: Some("writes wait".into()), ..healthy.clone() };
    for troubled in [&lagging, &refusing, &set_back, &stalled] {
        let severities = differences(Some(&healthy), troubled).into_iter().map(|(severity, _)| severity);
        assert_eq!(Vec::from_iter(severities), [Severity::Warning]);
        assert_eq!(texts(Some(troubled), troubled), NO_EVENTS);
    }

    // The member has its lost entries back, and only the count shows the loss.
    let healed = with_node_3(|current| current.log_losses = 1);
    assert_eq!(texts(Some(&set_back), &healed), ["node 3 at 10.0.0.3:7420 has its lost entries back"]);
    assert_eq!(texts(Some(&healthy), &healed).len(), 2, "a loss that heals between two checks");

    // A new leader does not report a loss that it has counted in an earlier term.
    let following = observation(Some(2), 2, [None; 3]);
    assert_eq!(texts(Some(&following), &healed), ["this node leads, in term 3"]);
}

#[test]
fn f45_a_member_that_cannot_keep_up_is_reported_once() {
    let healthy = observation(Some(1), 3, [None, Some(true), Some(true)]);
    let mut outrun = healthy.clone();
    outrun.members.get_mut(&3).unwrap().is_outrun = true;
    assert!(
        texts(Some(&healthy), &outrun)[0]
            .starts_with("node 3 at 10.0.0.3:7420 cannot keep up with the writes")
    );
    assert_eq!(texts(Some(&outrun), &outrun), NO_EVENTS);
    assert_eq!(texts(Some(&outrun), &healthy), ["node 3 at 10.0.0.3:7420 has caught up with the writes"]);
}
