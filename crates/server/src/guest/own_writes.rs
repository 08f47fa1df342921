//! Lets the program that embeds a server read its own writes.
//!
//! The leader acknowledges a write before a follower has applied it. Until then, the program's eventual reads are
//! linearizable. That is faster than a wait for the commit, because the leader sends it at once to a node that asks
//! for a read index.
//!
//! Invariant: the writes of network clients delay no read of the program.

use std::sync::atomic::Ordering;

use pentad_keyspace::Consistency;
use pentad_protocol::wire::WriteResult;

use super::handle::Guest;
use crate::error::Failure;

impl Guest {
    pub(super) fn note_write(&self, result: &WriteResult) {
        if self.is_owner {
            let sequence = result.sequence.unwrap_or(result.last_sequence);
            self.service.own_sequence.fetch_max(sequence, Ordering::AcqRel);
        }
    }

    /// Whether the replica has yet to apply an acknowledged write of the embedding program.
    #[doc(hidden)]
    pub fn lacks_own_writes(&self) -> bool {
        if !self.is_owner {
            return false;
        }
        let written = self.service.own_sequence.load(Ordering::Acquire);
        written > 0 && self.service.backend.sequence() < written
    }

    /// Waits until the replica has every acknowledged write, at most for the time limit of a call.
    #[doc(hidden)]
    pub async fn catch_up(&self) -> Result<(), Failure> {
        self.source("", Consistency::Linearizable).await.map(drop)
    }
}
