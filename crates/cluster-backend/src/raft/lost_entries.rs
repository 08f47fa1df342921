//! Protects elections from a node that has lost acknowledged entries, for example because it was restored
//! from an older image of its disk.
//!
//! Raft elects only candidates with all committed entries, because each voter compares the candidate's log
//! with its own. A restored node would compare with too short a log. Its disk cannot reveal the loss, but its
//! leader can:
//!
//! 1. Each stream of appends names the last entry that the follower has acknowledged to this leader.
//! 2. If the follower answers with a conflict at or before that entry, both nodes see the loss
//!    (`shows_loss`), and both report it.
//! 3. The follower records how far the loss may reach, in the small record `lost` of its log (`note_loss`).
//! 4. The leader stops counting the old acknowledgements, and sends the entries or a snapshot again.
//! 5. In every election, the node refuses a candidate whose log ends before the recorded entry (`allow`).
//!
//! Some leaders do not know of the loss: a leader of an older version, and a leader that was elected after
//! the acknowledgements. Such a leader updates the node without a report. To cover these cases, every node
//! also compares candidates with the highest commit that it has heard of since its start (`note_commit`).
//!
//! Invariants:
//! - The node supports no candidate, itself included, whose log ends before an entry that a leader has named
//!   as committed, or as acknowledged by this node and now missing.
//! - The record of a loss enters the queue of the log before the lost entries return, and survives a restart.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::log_store::LogStore;
use super::types::{LeaderId, LogId};
use crate::planted::{Bug, planted};

/// Whether a member has lost an entry: it reports a conflict at the index `conflict`, although it has
/// acknowledged the log up to that index or beyond.
pub(super) fn shows_loss(conflict: u64, acknowledged: Option<LogId>) -> bool {
    acknowledged.is_some_and(|acknowledged| conflict <= acknowledged.index)
}

/// Whether no single log can hold both entries.
pub(super) fn contradict(one: LogId, other: LogId) -> bool {
    // Ids compare by their leader first. Within one log, that order agrees with the order of the indexes.
    let order_of_indexes = one.index.cmp(&other.index);
    let order_of_ids = one.cmp(&other);
    order_of_indexes != order_of_ids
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

/// The reports of the leaders about the entries that this node should have.
#[derive(Debug)]
struct LeaderReports {
    /// The highest entry that a leader has named as committed.
    committed: Option<LogId>,
    /// The highest entry that the last loss may include. The log stores it too.
    lost: Option<LogId>,
    /// The number of losses since the start.
    losses: u64,
}

impl LostEntries {
    pub(super) fn load(log: LogStore) -> io::Result<Self> {
        let reports = LeaderReports { committed: None, lost: log.lost()?, losses: 0 };
        Ok(Self { log, reports: Mutex::new(reports) })
    }

    /// Records the commit that a leader has named in an append.
    pub(super) fn note_commit(&self, committed: Option<LogId>) {
        let mut reports = self.reports();
        reports.committed = reports.committed.max(committed);
    }

    /// Records that the log lacks the entry `acknowledged`, although this node has acknowledged it to
    /// `leader`.
    pub(super) fn note_loss(&self, leader: LeaderId, acknowledged: LogId) -> io::Result<()> {
        let mut reports = self.reports();
        // The node may have acknowledged more entries to earlier leaders. A log with any entry of `leader`
        // holds all of those entries that were committed, so a candidate must reach at least that far. The id
        // below sorts after every entry of an earlier leader, and after no entry of `leader`.
        let start_of_leadership = LogId { leader_id: leader, index: 0 };
        let end_of_loss = Some(acknowledged.max(start_of_leadership));
        // Further conflicts that show the same loss do not count again.
        if end_of_loss > reports.lost {
            reports.lost = end_of_loss.max(reports.committed);
            reports.losses += 1;
            self.log.save_lost(reports.lost)?;
        }
        Ok(())
    }

    /// Whether this node may support a candidate whose log ends with `last`.
    pub(super) fn allow(&self, last: Option<LogId>) -> bool {
        let reports = self.reports();
        let required = reports.committed.max(reports.lost);
        last >= required || planted(Bug::VoteIgnoresLostEntries)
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
