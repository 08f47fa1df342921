//! Measures in time how far members are behind the leader's log. A number of entries says little, because an
//! entry holds a few bytes or many megabytes.
//!
//! Invariant: an age is never too high. It counts from the first sample that saw the entry.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::state::{MemberState, State};

/// With five samples per second, these cover 13 minutes. The oldest sample is kept besides.
const SAMPLES_MAX: usize = 4_000;

/// The recent history of a leader's log.
#[derive(Debug, Default)]
pub(super) struct Lag {
    term: u64,
    /// The last index of the log at some moments, oldest first. Holds only entries that a member still lacks.
    samples: VecDeque<Sample>,
    applied: Option<AppliedSince>,
}

/// The end of the leader's log at one moment.
#[derive(Debug)]
struct Sample {
    last_index: u64,
    at: Instant,
}

/// The applied index of the leader, and the time since which the index has that value.
#[derive(Clone, Copy, Debug)]
struct AppliedSince {
    index: Option<u64>,
    since: Instant,
}

impl Lag {
    /// Records the present end of the log.
    pub(super) fn sample(&mut self, state: &State, now: Instant) {
        if !state.is_leader() || state.term != self.term {
            *self = Self { term: state.term, ..Self::default() };
        }
        if !state.is_leader() {
            return;
        }
        let Some(last_index) = state.last_log else { return };
        if self.applied.is_none_or(|applied| applied.index != state.applied) {
            self.applied = Some(AppliedSince { index: state.applied, since: now });
        }
        if self.samples.back().is_none_or(|newest| newest.last_index < last_index) {
            self.samples.push_back(Sample { last_index, at: now });
        }
        let slowest =
            state.members.iter().map(|member| applied_by(member).min(member.matched)).min().flatten();
        self.samples.drain(..self.first_after(slowest));
        if self.samples.len() > SAMPLES_MAX {
            self.samples.remove(1);
        }
    }

    /// Fills in the lag of all members, and the duration of a stall.
    pub(in crate::raft) fn measure(&self, state: &mut State, now: Instant) {
        if !state.is_leader() || state.term != self.term {
            return;
        }
        let age_after = |index| {
            let sample = self.samples.get(self.first_after(index));
            sample.map_or(Duration::ZERO, |sample| now - sample.at)
        };
        for member in &mut state.members {
            // No member can apply an entry before its commit, so that wait is no lag.
            member.replication.lag = age_after(applied_by(member)).saturating_sub(age_after(state.committed));
            if member.matched < state.committed {
                member.replication.log_lag = age_after(member.matched);
            }
        }
        if let Some(applied) = self.applied
            && applied.index == state.applied
        {
            state.stalled = age_after(state.applied).min(now - applied.since);
        }
    }

    /// The position of the first sample that saw an entry after `index`.
    fn first_after(&self, index: Option<u64>) -> usize {
        self.samples.partition_point(|sample| Some(sample.last_index) <= index)
    }
}

/// The applied index of a member. Older versions do not report it, so the end of their log stands in for it.
fn applied_by(member: &MemberState) -> Option<u64> {
    member.replication.applied.or(member.matched)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Replication;

    /// The lag of a follower and the stall of its leader in seconds, after one sample per second. `at` returns
    /// the last, the committed and the follower's index for each second.
    fn measured(seconds: u64, at: fn(u64) -> (u64, u64, u64)) -> (u64, u64) {
        let mut lag = Lag::default();
        let begun = Instant::now();
        let mut state = State::default();
        for second in 0..=seconds {
            let (last, committed, followed) = at(second);
            let member = |index| MemberState {
                matched: Some(index),
                replication: Replication { applied: Some(index), ..Replication::default() },
                ..MemberState::default()
            };
            state = State {
                role: pentad_protocol::wire::Role::Leader,
                members: vec![member(committed), member(followed)],
                last_log: Some(last),
                committed: Some(committed),
                applied: Some(committed),
                ..State::default()
            };
            lag.sample(&state, begun + Duration::from_secs(second));
        }
        assert!(lag.samples.len() <= SAMPLES_MAX);
        lag.measure(&mut state, begun + Duration::from_secs(seconds));
        (state.members[1].replication.lag.as_secs(), state.stalled.as_secs())
    }

    #[test]
    fn f28_lag_and_stalls_are_measured_in_time() {
        assert_eq!(measured(100, |_| (7, 7, 7)), (0, 0), "an idle cluster");
        assert_eq!(measured(100, |_| (7, 7, 6)), (100, 0), "one entry is enough for a lag");
        assert_eq!(measured(100, |second| (second + 30, second + 30, second + 10)), (19, 0));
        assert_eq!(
            measured(100, |second| (second + 30, second, second)),
            (0, 0),
            "slow commits are no stall"
        );
        assert_eq!(measured(100, |second| (7 + second / 90, 7, 7)), (0, 10), "a stall begins with a write");
        assert_eq!(measured(9_000, |second| (second + 1, second + 1, 0)), (9_000, 0));
    }
}
