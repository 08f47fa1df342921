//! Measures in time how far members are behind the leader's log. A number of entries says little, because an
//! entry holds a few bytes or many megabytes.
//!
//! Five times a second, the leader records the last index of its log with the time: a *sample*. The *age* of
//! an entry is the time since the first sample that included it. A member's lag is the age of the first entry
//! that it has not applied. `Group::state` calls `measure` to fill these values in.
//!
//! For example, the samples are index 10 at second 1, and index 25 at second 2. A member has applied the log
//! up to entry 12. The second sample is the first to include entry 13, so at second 5 the lag is 3 seconds.
//!
//! Invariant: an age is never too high, because an entry exists before a sample includes it.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::state::State;

/// The most samples that are kept. With five samples per second, they cover 13 minutes.
const SAMPLES_MAX: usize = 4_000;

/// The recent history of a leader's log.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// The term in which the samples were taken.
    term: u64,
    /// The samples, oldest first. A sample is dropped when every member has applied all of its entries.
    samples: VecDeque<Sample>,
    /// When the leader last made progress in applying entries.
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
    /// Records the present end of the log. A new term, or the loss of the leadership, discards all samples.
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

        // The index that every member has both received and applied.
        let slowest_index =
            state.members.iter().map(|member| member.replication.applied.min(member.matched)).min().flatten();
        self.samples.drain(..self.first_after(slowest_index));
        if self.samples.len() > SAMPLES_MAX {
            // Keep the oldest sample, because it gives the lag of the slowest member.
            self.samples.remove(1);
        }
    }

    /// On the leader: fills in `lag` and `log_lag` of all members in `state`, and `state.stalled`.
    pub(in crate::raft) fn measure(&self, state: &mut State, now: Instant) {
        if !state.is_leader() || state.term != self.term {
            return;
        }
        // The age of the entry that follows `index`; zero if no sample includes that entry.
        let age_after = |index| {
            let sample = self.samples.get(self.first_after(index));
            sample.map_or(Duration::ZERO, |sample| now - sample.at)
        };
        for member in &mut state.members {
            // No member can apply an entry before its commit, so that wait is no lag.
            let commit_wait = age_after(state.committed);
            member.replication.lag = age_after(member.replication.applied).saturating_sub(commit_wait);
            if member.matched < state.committed {
                member.replication.log_lag = age_after(member.matched);
            }
        }
        // The leader is stalled for as long as an entry has waited and the leader has applied no entry.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{MemberState, Replication};

    /// The indexes of a leader and its follower at one moment. The leader has applied all committed entries.
    struct Indexes {
        last: u64,
        committed: u64,
        /// The follower has received and applied the log up to here.
        followed: u64,
    }

    /// Takes one sample per second for `seconds`, and returns the lag of the follower and the stall of the
    /// leader, both in seconds. `indexes_at` gives the indexes for each second.
    fn lag_and_stall(seconds: u64, indexes_at: fn(u64) -> Indexes) -> (u64, u64) {
        let mut lag = Lag::default();
        let begun = Instant::now();
        let mut state = State::default();
        for second in 0..=seconds {
            let Indexes { last, committed, followed } = indexes_at(second);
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
        let idle = |_| Indexes { last: 7, committed: 7, followed: 7 };
        assert_eq!(lag_and_stall(100, idle), (0, 0), "an idle cluster");

        let one_behind = |_| Indexes { last: 7, committed: 7, followed: 6 };
        assert_eq!(lag_and_stall(100, one_behind), (100, 0), "one entry is enough for a lag");

        // One entry arrives per second, and the follower lacks 20. The oldest of them is 19 seconds old.
        let trailing =
            |second: u64| Indexes { last: second + 30, committed: second + 30, followed: second + 10 };
        assert_eq!(lag_and_stall(100, trailing), (19, 0));

        let slow_commits = |second: u64| Indexes { last: second + 30, committed: second, followed: second };
        assert_eq!(lag_and_stall(100, slow_commits), (0, 0), "slow commits are no stall");

        // An entry arrives at second 90, and is never committed.
        let stuck = |second: u64| Indexes { last: 7 + second / 90, committed: 7, followed: 7 };
        assert_eq!(lag_and_stall(100, stuck), (0, 10), "a stall begins with a write");

        // The lag stays right with more samples than `SAMPLES_MAX`.
        let far_behind = |second: u64| Indexes { last: second + 1, committed: second + 1, followed: 0 };
        assert_eq!(lag_and_stall(9_000, far_behind), (9_000, 0));
    }
}
