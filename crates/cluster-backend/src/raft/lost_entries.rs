//! Protects elections from a node that has lost acknowledged entries, for example to an older image of its disk.
//!
//! Raft elects only candidates with all committed entries, because each voter compares the candidate's log
//! with its own. A node that was restored from an older image would compare with too short a log. Its disk
//! cannot reveal that, but its leader can.
//!
//! Each stream of appends names the last entry that the follower has acknowledged to this leader. A conflict
//! up to that entry shows the loss to both, and both report it. The leader stops counting the old
//! acknowledgements, and sends the entries or a snapshot again.
//!
//! The node records the end of the loss in its log's small record `lost`. Every node also compares candidates
//! with the highest commit that it has heard of since its start. That rule also covers leaders that do not
//! know of the loss: a leader of an older version, or a leader elected after the acknowledgements. Such a new
//! leader updates the node without a report.
//!
//! Invariants:
//! - The node supports no candidate, itself included, whose log ends before an entry that a leader has named as
//!   committed, or as acknowledged by this node and now missing.
//! - The record of a loss enters the queue of the log before the lost entries return, and survives a restart.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::log_store::LogStore;
use super::types::{LeaderId, LogId};
use crate::planted::{Bug, planted};

/// Whether a conflict at the index `conflict` shows that a member has lost an entry.
pub(super) fn shows_loss(conflict: u64, acknowledged: Option<LogId>) -> bool {
    acknowledged.is_some_and(|acknowledged| conflict <= acknowledged.index)
}

/// Whether no single log can hold both entries. Within a log, ids grow with the index.
pub(super) fn contradict(one: LogId, other: LogId) -> bool {
    one.index.cmp(&other.index) != one.cmp(&other)
}

/// The entries that this node should have, according to its leaders.
#[derive(Debug)]
pub(super) struct LostEntries {
    log: LogStore,
    reports: Mutex<LeaderReports>,
}

/// A node's losses of acknowledged entries.
pub(super) struct Losses {
    /// The number of losses since the start.
    pub(super) count: u64,
    /// Whether the replica still lacks lost entries.
    pub(super) is_set_back: bool,
}

#[derive(Debug)]
struct LeaderReports {
    /// The highest entry that a leader has named as committed.
    committed: Option<LogId>,
    /// The end of the last loss.
    lost: Option<LogId>,
    /// The number of losses since the start.
    losses: u64,
}

impl LostEntries {
    pub(super) fn load(log: LogStore) -> io::Result<Self> {
        let reports = LeaderReports { committed: None, lost: log.lost()?, losses: 0 };
        Ok(Self { log, reports: Mutex::new(reports) })
    }

    pub(super) fn note_commit(&self, committed: Option<LogId>) {
        let mut reports = self.reports();
        reports.committed = reports.committed.max(committed);
    }

    /// Records that the log lacks the entry `acknowledged`, although this node has acknowledged it to `leader`.
    pub(super) fn note_loss(&self, leader: LeaderId, acknowledged: LogId) -> io::Result<()> {
        let mut reports = self.reports();
        // The node may have acknowledged more to earlier leaders. A log with any entry of this leader has all
        // of those that were committed.
        let lost = Some(acknowledged.max(LogId { leader_id: leader, index: 0 }));
        if lost > reports.lost {
            reports.lost = lost.max(reports.committed);
            reports.losses += 1;
            self.log.save_lost(reports.lost)?;
        }
        Ok(())
    }

    /// Whether this node may support a candidate whose log ends with `last`.
    pub(super) fn allow(&self, last: Option<LogId>) -> bool {
        let reports = self.reports();
        last >= reports.committed.max(reports.lost) || planted(Bug::VoteIgnoresLostEntries)
    }

    /// The losses of this node, whose replica has reached the entry `applied`.
    pub(super) fn losses(&self, applied: Option<LogId>) -> Losses {
        let reports = self.reports();
        Losses { count: reports.losses, is_set_back: applied < reports.lost }
    }

    fn reports(&self) -> MutexGuard<'_, LeaderReports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
