//! `ClusterTime`: the time that the leader puts into each entry, and by which all replicas judge deadlines.
//!
//! A node has a *wall clock*, which may be wrong or jump, and a *running clock*, which only measures
//! durations. The node keeps a *reference*: a cluster time together with the reading of its running clock at
//! that moment. The present cluster time is the reference plus the duration since then. The reference travels
//! like this:
//!
//! 1. The leader computes the time (`lead`), and sends it with every append.
//! 2. A follower takes that time as its new reference (`observe_leader`).
//! 3. A voter sends its `estimate` to the candidate. A candidate without a reference takes it from a voter
//!    that has one, and otherwise collects the voters' wall clocks (`observe_voter`).
//!
//! If the time of the cluster's first store was ahead of the wall clock, that store records a permanent
//! *clock offset*, and snapshots carry it to the other nodes. Each node adds the offset to its wall clock.
//! Writes add it to their deadlines, and reads subtract it.
//!
//! Invariants:
//! - The time advances by measured durations. The leader counts with its running clock, and corrects the
//!   result towards its wall clock by a thousandth at most. A wrong or changed wall clock therefore moves no
//!   deadline.
//! - Every append carries the time, so the next leader continues from it.
//! - Wall clocks are used only if no voter knows the time from a leader, for example after a restart of all
//!   nodes. The lowest one counts, because an entry that stays too long does less harm than one that expires
//!   too early.
//! - The time of the leader is never before the time of its store, which only applied entries advance.
//! - Every wall clock counts with the clock offset of the store, which is the same on all nodes.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use pentad_engine::Timestamp;
use pentad_protocol::wire;

use super::replica::ReplicaState;
use crate::clock::Reading;
use crate::planted::{Bug, planted};

/// The maximum correction towards the leader's wall clock, as a fraction of the elapsed time: a thousandth.
const STEERING_DIVISOR: u64 = 1_000;
/// The leader takes a new reference when its present reference is this old.
const REFERENCE_AGE_MAX_NS: u64 = 1_000_000_000;
/// The maximum correction backwards on a follower, as a fraction of the time between two messages of the
/// leader: a hundredth. The later message may merely have been delayed, so the follower does not simply adopt
/// an earlier time.
const SET_BACK_DIVISOR: u64 = 100;
/// No message is delayed by more than this. A follower that is further ahead of the leader had a wrong time.
const MESSAGE_DELAY_MAX_NS: u64 = 10_000_000_000;

/// The time of the cluster, as one node estimates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub(super) time_ns: u64,
    /// Whether the time continues that of a leader. Otherwise it is the node's wall clock.
    pub(super) is_from_leader: bool,
}

/// The time of the cluster on this node.
pub(crate) struct ClusterTime {
    replica: Arc<ReplicaState>,
    timeline: Mutex<Timeline>,
}

impl ClusterTime {
    pub(super) fn new(replica: Arc<ReplicaState>) -> Self {
        Self { replica, timeline: Mutex::default() }
    }

    /// The present time on the leader, which defines it. Only a leader may call this, because the call sets a
    /// reference, which this node then passes on as the time of a leader. `estimate` only reads.
    pub(super) fn lead(&self) -> u64 {
        if planted(Bug::WallClockLeads) {
            return self.read_clocks().wall_ns;
        }
        let store_time = self.replica.store().now().0;
        self.with_timeline(|timeline| timeline.lead(self.read_clocks(), store_time))
    }

    /// Records the time that a leader sent with an append.
    pub(super) fn observe_leader(&self, time_ns: u64) {
        // 0 stands for an unknown time.
        if time_ns != 0 {
            self.with_timeline(|timeline| timeline.observe_leader(time_ns, self.read_clocks()));
        }
    }

    /// Records the time that the voter `node` sent with its response to this candidate.
    pub(super) fn observe_voter(&self, node: u32, answer: &wire::VoteResponse) {
        if answer.time_ns != 0 {
            let estimate = Estimate { time_ns: answer.time_ns, is_from_leader: answer.is_time_of_leader };
            self.with_timeline(|timeline| timeline.observe_voter(node, estimate, self.read_clocks()));
        }
    }

    /// This node's present time, and whether it comes from a leader.
    pub(super) fn estimate(&self) -> Estimate {
        self.with_timeline(|timeline| timeline.estimate(self.read_clocks()))
    }

    /// Reads the clocks of the machine, and adds the clock offset of the store to the wall clock.
    fn read_clocks(&self) -> Reading {
        let now = Reading::now();
        Reading { wall_ns: self.replica.store().to_store_time(Timestamp(now.wall_ns)).0, ..now }
    }

    fn with_timeline<T>(&self, work: impl FnOnce(&mut Timeline) -> T) -> T {
        work(&mut self.timeline.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterTime").field("timeline", &self.timeline).finish_non_exhaustive()
    }
}

/// A reference: the cluster time and the reading of the running clock at one moment.
#[derive(Clone, Copy, Debug)]
struct Moment {
    time_ns: u64,
    running_ns: u64,
}

impl Moment {
    fn elapsed_ns(self, now: Reading) -> u64 {
        now.running_ns.saturating_sub(self.running_ns)
    }
}

/// The facts from which a node computes the time of the cluster.
#[derive(Debug, Default)]
struct Timeline {
    /// The last reference. It is set if this node is or was the leader, or knows the time of a leader.
    last: Option<Moment>,
    /// The wall clocks of the voters, by their ids. They are used only without a reference.
    wall_clocks: BTreeMap<u32, u64>,
}

impl Timeline {
    /// The time on the leader: the reference plus the elapsed time, steered towards the wall clock.
    ///
    /// For example, if the wall clock is an hour ahead, 1,000 elapsed seconds count as 1,001.
    fn lead(&mut self, now: Reading, store_time_ns: u64) -> u64 {
        // A leader without a reference starts from the lowest wall clock that it knows.
        let reference = *self.last.get_or_insert_with(|| {
            let lowest_wall_ns = self.wall_clocks.values().copied().fold(now.wall_ns, u64::min);
            Moment { time_ns: lowest_wall_ns.max(store_time_ns), running_ns: now.running_ns }
        });

        let elapsed_ns = reference.elapsed_ns(now);
        let counted_ns = reference.time_ns.saturating_add(elapsed_ns);
        let correction_max_ns = elapsed_ns / STEERING_DIVISOR;
        let earliest_ns = counted_ns - correction_max_ns;
        let latest_ns = counted_ns.saturating_add(correction_max_ns);
        let time_ns = now.wall_ns.clamp(earliest_ns, latest_ns).max(store_time_ns);

        // If the time of the store has decided, later calls must count on from that time.
        if elapsed_ns >= REFERENCE_AGE_MAX_NS || time_ns == store_time_ns {
            self.last = Some(Moment { time_ns, running_ns: now.running_ns });
        }
        time_ns
    }

    /// Takes the leader's time as the new reference, but lets a delayed message turn the time back only a
    /// little.
    ///
    /// For example, the reference is 100 s and is one second old, so this node counts 101 s. A leader's time
    /// of 102 s is adopted. One of 100.5 s gives 100.99 s, a hundredth of the elapsed second back. One of 80
    /// s is adopted too, because no delay explains it.
    fn observe_leader(&mut self, leader_ns: u64, now: Reading) {
        let mut time_ns = leader_ns;
        if let Some(reference) = self.last {
            let elapsed_ns = reference.elapsed_ns(now);
            let own_ns = reference.time_ns.saturating_add(elapsed_ns);
            let may_be_delayed = own_ns.saturating_sub(leader_ns) <= MESSAGE_DELAY_MAX_NS;
            if may_be_delayed {
                time_ns = leader_ns.max(own_ns - elapsed_ns / SET_BACK_DIVISOR);
            }
        }
        self.last = Some(Moment { time_ns, running_ns: now.running_ns });
        self.wall_clocks.clear();
    }

    /// Uses the estimate of the voter `node`, unless this node has a reference already.
    fn observe_voter(&mut self, node: u32, estimate: Estimate, now: Reading) {
        let Estimate { time_ns, is_from_leader } = estimate;
        if self.last.is_some() {
            return;
        }
        if is_from_leader {
            self.last = Some(Moment { time_ns, running_ns: now.running_ns });
        } else {
            self.wall_clocks.insert(node, time_ns);
        }
    }

    fn estimate(&self, now: Reading) -> Estimate {
        match self.last {
            Some(last) => {
                Estimate { time_ns: last.time_ns.saturating_add(last.elapsed_ns(now)), is_from_leader: true }
            }
            None => Estimate { time_ns: now.wall_ns, is_from_leader: false },
        }
    }
}

#[cfg(test)]
mod tests;
