//! Tests of the cluster time with clocks that differ by minutes and hours.
//!
//! The tests drive a `Timeline` with made-up readings of the clocks. `passed_ns` is always the true time
//! since the start of a test.

use super::*;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// The start of the tests by a correct clock.
const BEGIN: u64 = 1_000_000 * HOUR;

/// The estimate of a voter that knows only its wall clock.
fn wall_clock(time_ns: u64) -> Estimate {
    Estimate { time_ns, is_from_leader: false }
}

/// The estimate of a voter that continues the time of a leader.
fn leader_time(time_ns: u64) -> Estimate {
    Estimate { time_ns, is_from_leader: true }
}

/// A node with its two clocks.
struct Machine {
    timeline: Timeline,
    /// The seconds by which the wall clock is ahead of the true time; negative if it is behind.
    ahead_s: i64,
    /// The reading of the running clock at the start of the test. It is arbitrary, and differs between
    /// machines.
    started_ns: u64,
}

impl Machine {
    fn new(ahead_s: i64) -> Self {
        Self { timeline: Timeline::default(), ahead_s, started_ns: ahead_s.unsigned_abs() * 7 }
    }

    /// The readings of its clocks after `passed_ns`.
    fn at(&self, passed_ns: u64) -> Reading {
        let wall_ns = (BEGIN + passed_ns).saturating_add_signed(self.ahead_s * 1_000_000_000);
        let running_ns = passed_ns + self.started_ns;
        Reading { wall_ns, running_ns, awake_ns: running_ns }
    }

    /// The cluster time that this node computes as the leader, after `passed_ns`.
    fn lead(&mut self, passed_ns: u64, store_time_ns: u64) -> u64 {
        let now = self.at(passed_ns);
        self.timeline.lead(now, store_time_ns)
    }

    /// Receives an append with the leader's time `time_ns`, after `passed_ns`.
    fn hear(&mut self, passed_ns: u64, time_ns: u64) {
        let now = self.at(passed_ns);
        self.timeline.observe_leader(time_ns, now);
    }
}

/// Regression: a key with 30 s to live expired at once when the leadership moved to a node whose clock was
/// ahead. A key with 5 s to live stayed for 65 s when the leadership moved back.
#[test]
fn f18_time_advances_by_durations_under_any_leader() {
    let mut machines = [Machine::new(0), Machine::new(60), Machine::new(-3_600), Machine::new(3_600)];
    let mut passed = 0;
    let mut store_time = 0;
    let first_time = machines[0].lead(0, 0);
    assert_eq!(first_time, BEGIN, "the first one has its own clock alone");

    // The leadership moves in an irregular order. Each leader sends 50 heartbeats, 200 ms apart.
    for round in 0..400 {
        let leader = (round * 7 / 3) % machines.len();
        for _ in 0..50 {
            passed += SECOND / 5;
            let time = machines[leader].lead(passed, store_time);
            assert!(time >= store_time, "it runs backwards");
            store_time = time;
            for (follower, machine) in machines.iter_mut().enumerate() {
                if follower != leader {
                    // The heartbeat takes up to 3 ms, depending on the follower.
                    machine.hear(passed + 1_000_000 * follower as u64, time);
                }
            }
        }

        // The cluster time may drift from the true time by two thousandths, plus 100 ms.
        let reported = store_time - first_time;
        let right = passed;
        assert!(
            reported.abs_diff(right) <= right / 500 + SECOND / 10,
            "{reported} for {right} in round {round}"
        );
    }
}

#[test]
fn f17_f18_a_wall_clock_that_is_set_moves_time_by_a_thousandth() {
    let mut machine = Machine::new(0);
    let before = machine.lead(0, 0);

    // The wall clock jumps an hour ahead: 1,000 seconds count as 1,001.
    machine.ahead_s = 3_600;
    let after = machine.lead(1_000 * SECOND, before);
    assert_eq!(after - before, 1_001 * SECOND);

    // The wall clock jumps to an hour behind: 1,000 seconds count as 999.
    machine.ahead_s = -3_600;
    assert_eq!(machine.lead(2_000 * SECOND, after) - after, 999 * SECOND);
}

/// Time passes while all nodes are down, and a fast clock expires nothing too early.
#[test]
fn f18_after_all_were_restarted_the_lowest_clock_of_the_voters_counts() {
    // An hour has passed. The wall clocks of the candidate and of voter 3 are another hour ahead.
    let mut machine = Machine::new(3_600);
    let now = machine.at(HOUR);
    machine.timeline.observe_voter(2, wall_clock(BEGIN + HOUR), now);
    machine.timeline.observe_voter(3, wall_clock(BEGIN + 2 * HOUR), now);
    assert_eq!(machine.lead(HOUR, BEGIN), BEGIN + HOUR);

    // A leader whose wall clock is behind its store starts from the time of the store, and slows down by a
    // thousandth.
    let mut behind = Machine::new(-3_600);
    assert_eq!(behind.lead(HOUR / 2, BEGIN), BEGIN, "not before what was applied");
    assert_eq!(behind.lead(HOUR / 2 + SECOND, BEGIN), BEGIN + SECOND - SECOND / 1_000);
}

#[test]
fn f18_a_voter_that_has_heard_a_leader_is_believed_before_any_wall_clock() {
    let mut machine = Machine::new(3_600);
    let now = machine.at(HOUR);
    // Voter 2 has by far the lowest wall clock, but voter 3 knows the time of a leader.
    machine.timeline.observe_voter(2, wall_clock(5), now);
    machine.timeline.observe_voter(3, leader_time(BEGIN + HOUR), now);
    assert_eq!(machine.lead(HOUR, 0), BEGIN + HOUR);
    assert_eq!(machine.timeline.estimate(machine.at(HOUR + SECOND)), leader_time(BEGIN + HOUR + SECOND));

    // A node that has heard from nobody does not claim to know the time of a leader.
    assert!(!Machine::new(0).timeline.estimate(now).is_from_leader);
}

/// A message that the leader sent before a pause arrives after it, together with later ones.
#[test]
fn f18_a_message_that_is_late_does_not_take_time_back() {
    let mut machine = Machine::new(0);
    machine.hear(0, BEGIN);

    // This message is 2 s late. It takes back only a hundredth of the 3 s since the first message.
    machine.hear(3 * SECOND, BEGIN + SECOND);
    let time = machine.timeline.estimate(machine.at(3 * SECOND)).time_ns;
    assert_eq!(time, BEGIN + 3 * SECOND - 3 * SECOND / SET_BACK_DIVISOR);

    // A delay cannot explain a difference of an hour, so the node had a wrong time and adopts the leader's.
    machine.hear(4 * SECOND, BEGIN - HOUR);
    assert_eq!(machine.timeline.estimate(machine.at(4 * SECOND)).time_ns, BEGIN - HOUR);
}
