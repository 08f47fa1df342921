//! `Timing`: the timeouts of the consensus. A group derives its other time limits and the configuration of
//! openraft from them when it starts.
//!
//! A follower promises its leader not to vote for another node for a while, which gives that leader its
//! lease. The follower stands for election only after its promise has ended and a further, random wait has
//! passed.
//!
//! The defaults suit three nodes that share two processor cores. The cluster replaces a leader only after it
//! was silent for longer than such a machine stalls, and works again within three seconds after the leader's
//! death.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};

/// The timeouts of the consensus. All nodes of a cluster should use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats of the leader. Default: 200 ms.
    pub heartbeat: Duration,
    /// The minimum wait of a node before it stands for election, counted from the end of the leader's lease.
    /// Default: 600 ms.
    pub election_min: Duration,
    /// The maximum of that wait, and the duration of the lease that a follower grants. Default: 1,000 ms.
    pub election_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_millis(1_000),
        }
    }
}

impl Timing {
    /// How long the leader trusts its lease, counted from the moment at which it sent a request that a
    /// majority then confirmed.
    ///
    /// A follower keeps its promise for `election_max` by its own clock, and for `election_min` after a
    /// restart. The leader relies on only three quarters of the shorter time. The lease is therefore safe
    /// while no clock runs a quarter faster than another.
    pub(crate) fn lease(&self) -> Duration {
        self.election_min * 3 / 4
    }

    /// How long a member may be silent and still count as responding, for example in a membership change. The
    /// time suffices for several elections.
    pub(crate) fn silent_max(&self) -> Duration {
        self.election_max * 3
    }

    /// The configuration of openraft.
    pub(crate) fn config(&self) -> Result<Arc<Config>> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: "pentad".into(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            // An append usually reaches its limit in bytes first, because the log limits the bytes of each
            // read.
            max_payload_entries: 4096,
            // The node itself triggers snapshots, by the bytes that it has applied.
            snapshot_policy: SnapshotPolicy::Never,
            // The node also triggers all purges of the log. If openraft scheduled a purge too, it could
            // replace a longer purge that the node has requested because its disk is full.
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: ms(Duration::from_secs(3600)),
            // A restarted leader needs a new election, because it does not know what has happened since.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(!planted(Bug::LeaseWithoutVoteRefusal)),
            // If a follower has lost entries, the leader stops counting its acknowledgements and sends the
            // entries again. Such a follower is dangerous only as a voter, and the module `lost_entries`
            // restricts its vote.
            allow_log_reversion: Some(!planted(Bug::LostEntriesNotResent)),
            ..Config::default()
        };
        let refused =
            |error| Error::new(ErrorKind::InvalidInput, format!("these timeouts are inconsistent: {error}"));
        Ok(Arc::new(config.validate().map_err(refused)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_accepted_and_the_lease_ends_before_anyone_votes() {
        let timing = Timing::default();
        timing.config().expect("accepted");
        assert!(timing.lease() < timing.election_min);
        // One lost heartbeat does not end the lease.
        assert!(timing.heartbeat * 2 < timing.lease());
    }
}
