//! Finds the read index on the leader: by a round of confirmations, or from the lease.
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
            let woke_ago = self.suspensions.woke_ago(Reading::now());
            if certainty == Certainty::Lease
                && woke_ago.is_some_and(|ago| ago < self.timing.lease())
                && !self.is_alone()
                && !planted(Bug::SuspensionIgnored)
            {
                // The lease is measured by a clock that stops during suspension. The node may trust only
                // confirmations that came after that.
                let text = "the machine of the leader was suspended, so its lease may have expired; ask for a \
                     linearizable read";
                return Err(Error::new(ErrorKind::LeaseNotHeld, text));
            }
            let option = match certainty {
                Certainty::Confirmed => LinearizerOption::from(ReadPolicy::ReadIndex),
                Certainty::Lease => {
                    LinearizerOption::new(Some(self.timing.lease()), false).with_wait_timeout(Duration::ZERO)
                }
            };
            match self.raft.get_read_linearizer(option).await {
                // If one voter of an older version remains, it elects itself without waiting for the end of the lease.
                Ok(_) if certainty == Certainty::Lease && self.is_leaving() => {
                    let text =
                        "the leader is being removed, so its lease is not safe; ask for a linearizable read";
                    Err(Error::new(ErrorKind::LeaseNotHeld, text))
                }
                Ok(linearizer) => Ok(linearizer.read_log_id().index()),
                Err(RaftError::Fatal(error)) => Err(stopped(&error)),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    Err(self.not_leader(&forward))
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(match certainty {
                    Certainty::Lease => Error::new(
                        ErrorKind::LeaseNotHeld,
                        "the leader has not heard from a majority for so long that its lease may have \
                         expired; ask for a linearizable read",
                    ),
                    Certainty::Confirmed => Error::new(
                        ErrorKind::Unavailable,
                        "the leader cannot reach a majority of the cluster; try again later",
                    ),
                }),
            }
        })
    }

    /// Notifies the other nodes at once that an entry is committed, because a reader waits for it there.
    pub(crate) fn notify_commit(&self, index: u64) {
        self.log.pacing.expedite(index);
    }
}
