//! The time of the cluster, which decides about deadlines.
//!
//! If the time of the first store was ahead of the wall clock, that store records a permanent offset, and
//! snapshots carry it to the other nodes. Each node adds it to its wall clock. Writes add it to their
//! deadlines, and reads subtract it.
//!
//! Invariants:
//! - The time advances by measured durations. The leader counts with its running clock, and corrects the
//!   result towards its wall clock by a thousandth at most. A wrong or changed wall clock therefore moves no
//!   deadline.
//! - Every append carries the time, so the next leader continues from it.
//! - Wall clocks are used only if no voter knows the time from a leader, for example after a restart of all
//!   nodes. The lowest one counts, because an entry that stays too long does less harm than one that expires
//!   too early.
//! - The time is never before the time of the store.
//! - Every wall clock counts with the clock offset of the store, which is the same on all nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use pentad_engine::Timestamp;
use pentad_protocol::wire::complete as wire;

use super::replica::View;
use crate::clock::Reading;
use crate::planted::{Bug, planted};

/// The maximum correction towards the leader's wall clock, as a fraction of the elapsed time: a thousandth.
const STEERING_DIVISOR: u64 = 1_000;
/// After this time the leader starts to count from a new reference.
const COUNTED_MAX_NS: u64 = 1_000_000_000;
/// The maximum correction backwards on a follower, as a fraction of the time between two messages of the
/// leader. The later message may have been delayed, so it must not turn back the time.
const SET_BACK_DIVISOR: u64 = 100;
/// No message is delayed by more than this. A follower that is further ahead of the leader had a wrong time.
const LATE_MAX_NS: u64 = 10_000_000_000;

/// The time of the cluster, as one node estimates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub(super) time_ns: u64,
    /// Whether the time continues that of a leader. Otherwise it is the node's wall clock.
    pub(super) is_from_leader: bool,
}

/// The time of the cluster on this node.
pub(crate) struct ClusterTime {
    view: Arc<View>,
    timeline: Mutex<Timeline>,
}

impl ClusterTime {
    pub(super) fn new(view: Arc<View>) -> Self {
        Self { view, timeline: Mutex::default() }
    }

    /// The present time on the leader, which defines it.
    pub(super) fn lead(&self) -> u64 {
        if planted(Bug::WallClockLeads) {
            return self.read_clocks().wall_ns;
        }
        let store_time = self.view.store().now().0;
        self.with(|timeline| timeline.lead(self.read_clocks(), store_time))
    }

    /// Records the time that a leader sent with an append.
    pub(super) fn observe_leader(&self, time_ns: u64) {
        // Older nodes send no time.
        if time_ns != 0 {
            self.with(|timeline| timeline.observe_leader(time_ns, self.read_clocks()));
        }
    }

    /// Records the time that the voter `node` sent with its response to this candidate.
    pub(super) fn observe_voter(&self, node: u32, answer: &wire::VoteResponse) {
        if answer.time_ns != 0 {
            let estimate = Estimate { time_ns: answer.time_ns, is_from_leader: answer.is_time_of_leader };
            self.with(|timeline| timeline.observe_voter(node, estimate, self.read_clocks()));
        }
    }

    /// This node's present time, and whether it comes from a leader.
    pub(super) fn estimate(&self) -> Estimate {
        self.with(|timeline| timeline.estimate(self.read_clocks()))
    }

    fn read_clocks(&self) -> Reading {
        let now = Reading::now();
        Reading { wall_ns: self.view.store().to_store_time(Timestamp(now.wall_ns)).0, ..now }
    }

    fn with<T>(&self, work: impl FnOnce(&mut Timeline) -> T) -> T {
        work(&mut self.timeline.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterTime").field("timeline", &self.timeline).finish_non_exhaustive()
    }
}

/// A reference for counting the time.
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
    /// Set if this node is or was the leader, or has heard from one.
    last: Option<Moment>,
    /// The wall clocks of the voters, used only without a reference.
    wall_clocks: BTreeMap<u32, u64>,
}

impl Timeline {
    /// The time on the leader: the reference plus the elapsed time, steered towards the wall clock.
    ///
    /// For example, if the wall clock is an hour ahead, 1,000 elapsed seconds count as 1,001.
    fn lead(&mut self, now: Reading, store_time_ns: u64) -> u64 {
        let last = *self.last.get_or_insert_with(|| {
            let lowest = self.wall_clocks.values().copied().fold(now.wall_ns, u64::min);
            Moment { time_ns: lowest.max(store_time_ns), running_ns: now.running_ns }
        });
        let elapsed = last.elapsed_ns(now);
        let counted = last.time_ns.saturating_add(elapsed);
        let steered = elapsed / STEERING_DIVISOR;
        let time_ns =
            now.wall_ns.clamp(counted - steered, counted.saturating_add(steered)).max(store_time_ns);
        if elapsed >= COUNTED_MAX_NS || time_ns == store_time_ns {
            self.last = Some(Moment { time_ns, running_ns: now.running_ns });
        }
        time_ns
    }

    fn observe_leader(&mut self, time_ns: u64, now: Reading) {
        let mut time_ns = time_ns;
        if let Some(last) = self.last {
            let elapsed = last.elapsed_ns(now);
            let own = last.time_ns.saturating_add(elapsed);
            if own.saturating_sub(time_ns) <= LATE_MAX_NS {
                time_ns = time_ns.max(own - elapsed / SET_BACK_DIVISOR);
            }
        }
        self.last = Some(Moment { time_ns, running_ns: now.running_ns });
        self.wall_clocks.clear();
    }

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
