//! Finds the read index on the leader. A replica that has applied the log up to that index may serve a read.
//!
//! The leader must be sure that it still leads, and has two ways to know:
//!
//! - It asks a majority in a round of heartbeats.
//! - It relies on its *lease*, which costs no message. A follower that has answered the leader votes for no
//!   other node for a while. So shortly after the answers of a majority, no other leader can exist.
//!
//! Invariant: the leader does not trust its lease just after a suspension of its machine, or during its own
//! removal.

use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};

use super::handle::{Group, stopped};
use crate::clock::Reading;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};

/// The guarantee that a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Certainty {
    /// A majority confirms the leader after the read was requested.
    Confirmed,
    /// The leader holds its lease.
    Lease,
}

impl Group {
    /// The log index that a replica must have applied before it serves the read, so that the read sees every
    /// write acknowledged before.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotLeader`]; [`ErrorKind::LeaseNotHeld`]; [`ErrorKind::Unavailable`] without a majority.
    pub(crate) fn read_index(&self, certainty: Certainty) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            if planted(Bug::LeaderReadsUnconfirmed) && certainty == Certainty::Confirmed {
                return Ok(self.state().committed.unwrap_or(0));
            }
            // The clock that measures the lease stops during a suspension, so an earlier confirmation looks
            // younger than it is. After the duration of one lease, only later confirmations can count.
            let woke_ago = self.suspensions.woke_ago(Reading::now());
            let has_just_woken = woke_ago.is_some_and(|ago| ago < self.timing.lease());
            let is_lease_read = certainty == Certainty::Lease;
            if is_lease_read && has_just_woken && !self.is_alone() && !planted(Bug::SuspensionIgnored) {
                let text = "the machine of the leader was suspended, so its lease may have expired; ask \
                     for a linearizable read";
                return Err(Error::new(ErrorKind::LeaseNotHeld, text));
            }
            let option = match certainty {
                Certainty::Confirmed => LinearizerOption::from(ReadPolicy::ReadIndex),
                // Use only the confirmations that the leader has already: send no heartbeat, and do not wait.
                Certainty::Lease => {
                    let sends_heartbeat = false;
                    LinearizerOption::new(Some(self.timing.lease()), sends_heartbeat)
                        .with_wait_timeout(Duration::ZERO)
                }
            };
            match self.raft.get_read_linearizer(option).await {
                // After the removal of this leader, a single voter may remain. If that voter runs an older
                // version, it elects itself without waiting for the end of the lease.
                Ok(_) if is_lease_read && self.is_leaving() => {
                    let text =
                        "the leader is being removed, so its lease is not safe; ask for a linearizable read";
                    Err(Error::new(ErrorKind::LeaseNotHeld, text))
                }
                Ok(linearizer) => Ok(linearizer.read_log_id().index()),
                Err(RaftError::Fatal(error)) => Err(stopped(&error)),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    Err(self.not_leader(&forward))
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    Err(no_majority(certainty))
                }
            }
        })
    }

    /// Tells the followers without delay that the entry `index` is committed, because a reader on one of them
    /// waits for that entry. Otherwise the leader holds such news back for a moment, to send it with the next
    /// entries.
    pub(crate) fn notify_commit(&self, index: u64) {
        self.log.pacing.expedite(index);
    }
}

/// The error for a read whose leader lacks the confirmation of a majority.
fn no_majority(certainty: Certainty) -> Error {
    match certainty {
        Certainty::Lease => Error::new(
            ErrorKind::LeaseNotHeld,
            "the leader has not heard from a majority for so long that its lease may have expired; ask for a \
             linearizable read",
        ),
        Certainty::Confirmed => Error::new(
            ErrorKind::Unavailable,
            "the leader cannot reach a majority of the cluster; try again later",
        ),
    }
}
