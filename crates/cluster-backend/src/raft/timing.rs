//! The timeouts of the consensus, and the configuration of openraft.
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
    /// The maximum age of the last majority confirmation for a lease read.
    ///
    /// A follower keeps its promise for `election_max` by its own clock, and for `election_min` after a
    /// restart. The leader counts from the moment of its request. The lease is therefore safe while no clock
    /// runs a quarter faster than another.
    pub(crate) fn lease(&self) -> Duration {
        self.election_min * 3 / 4
    }

    /// How long a member may be silent and still count as responding in a membership change: several
    /// elections.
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
            // Bytes limit the payload first: the log returns at most a few MiB at a time.
            max_payload_entries: 4096,
            // The node itself triggers snapshots, by bytes.
            snapshot_policy: SnapshotPolicy::Never,
            // It also triggers all purges. A purge of openraft could take back a longer one for a full disk.
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: ms(Duration::from_secs(3600)),
            // A restarted leader needs a new election, because it does not know what has happened since.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(!planted(Bug::LeaseWithoutVoteRefusal)),
            // The leader no longer counts the acknowledgements of a follower that has lost entries, and sends them
            // again. The danger of such a follower lies in its vote, which `lost_entries` restricts.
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
        assert!(timing.heartbeat * 2 < timing.lease());
    }
}
