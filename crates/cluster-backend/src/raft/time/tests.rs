//! Tests of the cluster time with clocks that differ by minutes and hours.

use super::*;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// The start of the tests by a correct clock.
const BEGIN: u64 = 1_000_000 * HOUR;

fn wall_clock(time_ns: u64) -> Estimate {
    Estimate { time_ns, is_from_leader: false }
}

fn leader_time(time_ns: u64) -> Estimate {
    Estimate { time_ns, is_from_leader: true }
}

/// A node, the error of its wall clock in seconds, and the start of its machine.
struct Machine {
    timeline: Timeline,
    ahead_s: i64,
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

    fn lead(&mut self, passed_ns: u64, store_time_ns: u64) -> u64 {
        let now = self.at(passed_ns);
        self.timeline.lead(now, store_time_ns)
    }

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
    let mut store = 0;
    let begun = machines[0].lead(0, 0);
    assert_eq!(begun, BEGIN, "the first one has its own clock alone");
    for round in 0..400 {
        let leader = (round * 7 / 3) % machines.len();
        for _ in 0..50 {
            passed += SECOND / 5;
            let time = machines[leader].lead(passed, store);
            assert!(time >= store, "it runs backwards");
            store = time;
            for (follower, machine) in machines.iter_mut().enumerate() {
                if follower != leader {
                    machine.hear(passed + 1_000_000 * follower as u64, time);
                }
            }
        }
        let reported = store - begun;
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
    machine.ahead_s = 3_600;
    let after = machine.lead(1_000 * SECOND, before);
    assert_eq!(after - before, 1_001 * SECOND);
    machine.ahead_s = -3_600;
    assert_eq!(machine.lead(2_000 * SECOND, after) - after, 999 * SECOND);
}

/// Time passes while all nodes are down, and a fast clock expires nothing too early.
#[test]
fn f18_after_all_were_restarted_the_lowest_clock_of_the_voters_counts() {
    let mut machine = Machine::new(3_600);
    let now = machine.at(HOUR);
    machine.timeline.observe_voter(2, wall_clock(BEGIN + HOUR), now);
    machine.timeline.observe_voter(3, wall_clock(BEGIN + 2 * HOUR), now);
    assert_eq!(machine.lead(HOUR, BEGIN), BEGIN + HOUR);

    let mut behind = Machine::new(-3_600);
    assert_eq!(behind.lead(HOUR / 2, BEGIN), BEGIN, "not before what was applied");
    assert_eq!(behind.lead(HOUR / 2 + SECOND, BEGIN), BEGIN + SECOND - SECOND / 1_000);
}

#[test]
fn f18_a_voter_that_has_heard_a_leader_is_believed_before_any_wall_clock() {
    let mut machine = Machine::new(3_600);
    let now = machine.at(HOUR);
    machine.timeline.observe_voter(2, wall_clock(5), now);
    machine.timeline.observe_voter(3, leader_time(BEGIN + HOUR), now);
    assert_eq!(machine.lead(HOUR, 0), BEGIN + HOUR);
    assert_eq!(machine.timeline.estimate(machine.at(HOUR + SECOND)), leader_time(BEGIN + HOUR + SECOND));
    assert!(!Machine::new(0).timeline.estimate(now).is_from_leader);
}

/// A message that the leader sent before a pause arrives after it, together with later ones.
#[test]
fn f18_a_message_that_is_late_does_not_take_time_back() {
    let mut machine = Machine::new(0);
    machine.hear(0, BEGIN);
    machine.hear(3 * SECOND, BEGIN + SECOND);
    let time = machine.timeline.estimate(machine.at(3 * SECOND)).time_ns;
    assert_eq!(time, BEGIN + 3 * SECOND - 3 * SECOND / SET_BACK_DIVISOR);
    // A delay cannot explain this difference, so the node had a wrong time.
    machine.hear(4 * SECOND, BEGIN - HOUR);
    assert_eq!(machine.timeline.estimate(machine.at(4 * SECOND)).time_ns, BEGIN - HOUR);
}
