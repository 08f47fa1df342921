//! Tests of the reported events and their frequency.

use super::*;

fn observation(leader: Option<u32>, term: u64, answers: [Option<bool>; 3]) -> Observation {
    let members = (1..).zip(answers).map(|(id, answers)| {
        (
            id,
            MemberObservation {
                address: format!("10.0.0.{id}:7420"),
                is_voter: true,
                answers,
                ..MemberObservation::default()
            },
        )
    });
    Observation { me: 1, term, leader, members: members.collect(), ..Observation::default() }
}

fn texts(before: Option<&Observation>, now: &Observation) -> Vec<String> {
    differences(before, now).into_iter().map(|(_, text)| text).collect()
}

/// Regression: the leader logged two lines per second about a follower that was away.
#[test]
fn f21_a_lost_member_is_reported_once_and_so_is_its_return() {
    let well = observation(Some(1), 3, [None, Some(true), Some(true)]);
    let lost = observation(Some(1), 3, [None, Some(true), Some(false)]);
    assert_eq!(texts(Some(&well), &lost), ["node 3 at 10.0.0.3:7420 does not answer the leader"]);
    assert_eq!(texts(Some(&lost), &lost), [""; 0]);
    assert_eq!(texts(Some(&lost), &well), ["node 3 at 10.0.0.3:7420 answers again"]);
}

#[test]
fn f21_elections_are_reported_with_their_winner() {
    let well = observation(Some(2), 3, [None; 3]);
    let none = observation(None, 4, [None; 3]);
    let leads = observation(Some(1), 4, [None; 3]);
    assert_eq!(texts(None, &well), ["node 2 at 10.0.0.2:7420 leads, in term 3"]);
    assert_eq!(texts(Some(&well), &none), ["the leader is lost; the voters are electing a new one"]);
    assert_eq!(texts(Some(&none), &leads), ["this node leads, in term 4"]);
    let late = Observation { is_leaderless: true, ..none.clone() };
    assert_eq!(differences(Some(&none), &late)[0].0, Severity::Warning);
    assert_eq!(texts(Some(&late), &late), [""; 0]);
}

#[test]
fn added_and_removed_members_are_reported() {
    let three = observation(Some(1), 3, [None; 3]);
    let mut two = three.clone();
    two.members.remove(&3);
    assert_eq!(texts(Some(&two), &three), ["node 3 at 10.0.0.3:7420 is a member now"]);
    assert_eq!(texts(Some(&three), &two), ["node 3 at 10.0.0.3:7420 is no longer a member"]);
    let mut learns = three.clone();
    learns.members.get_mut(&3).unwrap().is_voter = false;
    assert_eq!(texts(Some(&learns), &three), ["node 3 at 10.0.0.3:7420 has caught up and is a voter now"]);
}

#[test]
fn f09_a_slow_disk_and_a_filling_disk_are_reported_once() {
    let well = observation(Some(1), 3, [None; 3]);
    let ill = Observation { is_slow: true, scarce: Some("the disk is filling up".into()), ..well.clone() };
    assert_eq!(texts(Some(&well), &ill).len(), 2);
    let still = Observation { scarce: Some("the disk is filling up more".into()), ..ill.clone() };
    assert_eq!(texts(Some(&ill), &still), [""; 0]);
    assert_eq!(texts(Some(&ill), &well), ["the disk is fast enough again"]);
}

#[test]
fn f21_a_leader_without_a_majority_says_so_once() {
    let well = observation(Some(1), 3, [None; 3]);
    let cut_off = Observation { is_cut_off: true, ..well.clone() };
    assert!(texts(Some(&well), &cut_off)[0].starts_with("no majority of the voters answers"));
    assert_eq!(texts(Some(&cut_off), &cut_off), [""; 0]);
    assert_eq!(texts(Some(&cut_off), &well), ["a majority of the voters answers this leader again"]);
}

/// Regression: the log said nothing about a follower that answered and stayed behind.
#[test]
fn f28_a_member_that_stays_behind_is_reported_once() {
    let well = observation(Some(1), 3, [None; 3]);
    let with = |change: fn(&mut MemberObservation)| {
        let mut observation = well.clone();
        change(observation.members.get_mut(&3).unwrap());
        observation
    };
    let lagging = with(|current| current.is_lagging = true);
    assert_eq!(texts(Some(&well), &lagging), ["node 3 at 10.0.0.3:7420 lags more than 10 s behind"]);
    assert_eq!(texts(Some(&lagging), &well), ["node 3 at 10.0.0.3:7420 no longer lags"]);
    let refusing = with(|current| current.refusal = Some("no space".into()));
    let set_back = with(|current| (current.log_losses, current.is_set_back) = (1, true));
    let stalled = Observation { stall: Some("writes wait".into()), ..well.clone() };
    for ill in [&lagging, &refusing, &set_back, &stalled] {
        let severities = differences(Some(&well), ill).into_iter().map(|(severity, _)| severity);
        assert_eq!(Vec::from_iter(severities), [Severity::Warning]);
        assert_eq!(texts(Some(ill), ill), [""; 0]);
    }
    let healed = with(|current| current.log_losses = 1);
    assert_eq!(texts(Some(&set_back), &healed), ["node 3 at 10.0.0.3:7420 has its lost entries back"]);
    assert_eq!(texts(Some(&well), &healed).len(), 2, "a loss that heals between two checks");
    assert_eq!(texts(Some(&observation(Some(2), 2, [None; 3])), &healed), ["this node leads, in term 3"]);
}

#[test]
fn f45_a_member_that_cannot_keep_up_is_reported_once() {
    let well = observation(Some(1), 3, [None, Some(true), Some(true)]);
    let mut outrun = well.clone();
    outrun.members.get_mut(&3).unwrap().is_outrun = true;
    assert!(
        texts(Some(&well), &outrun)[0].starts_with("node 3 at 10.0.0.3:7420 cannot keep up with the writes")
    );
    assert_eq!(texts(Some(&outrun), &outrun), [""; 0]);
    assert_eq!(texts(Some(&outrun), &well), ["node 3 at 10.0.0.3:7420 has caught up with the writes"]);
}
