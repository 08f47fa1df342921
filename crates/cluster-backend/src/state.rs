//! `NodeState`: the identity, the settings and the Raft group, which every part of a node shares.
//!
//! A new node has no Raft group until it founds a cluster, joins one or is invited by one. `start_group` then
//! starts the group, and `group` hands it out.
//!
//! Invariant: after the node has failed, every request for the Raft group returns that error.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::{Opaque, wire};
use pentad_server::host::Host;
use pentad_server::telemetry::Durations;
use tokio::sync::watch;

use crate::env::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{LocalNode, Stage};
use crate::peers;
use crate::raft::{Group, GroupDirectory, LogSettings, Timing};

/// Limits on snapshots and on the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The bytes of commands between two snapshots.
    pub(crate) snapshot_bytes: u64,
    /// How much of the Raft log stays after a snapshot, and whether the store may refer to values in it.
    pub(crate) log: LogSettings,
}

pub(crate) struct NodeState {
    /// The threads and connections of the server. It also records whether the node is closing or has failed.
    pub(crate) host: Arc<Host>,
    /// The identity of this node, and whether it is still a member.
    pub(crate) me: Arc<LocalNode>,
    /// The directory with the files of the group. `Opaque` acts as a box, and only shortens the build.
    pub(crate) directory: Opaque<Arc<GroupDirectory>>,
    /// The intervals of heartbeats and elections.
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    /// `None` until the group has started.
    pub(crate) group: watch::Sender<Option<Group>>,
    /// Held while the group starts, so that it starts once. An invitation may arrive during the start of the
    /// node.
    pub(crate) starting: tokio::sync::Mutex<()>,
    /// The times that the disk has needed for appends to the Raft log.
    pub(crate) appends: Arc<Durations>,
}

impl NodeState {
    /// The Raft group.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster, or the error that ended the
    /// node.
    pub(crate) fn group(&self) -> Result<Group> {
        self.host.check_not_failed()?;
        self.group.borrow().clone().ok_or_else(|| {
            Error::new(
                ErrorKind::Unavailable,
                "the node belongs to no cluster yet; it joins one, or waits to be invited",
            )
        })
    }

    /// The connection to the node at `address`, which all tasks share.
    pub(crate) fn channel(&self, address: &str) -> Result<Channel> {
        Ok(peers::channel(address, |address| self.host.peers.channel(address))?)
    }

    /// Starts the Raft group with the present id of the node, unless it runs already.
    pub(crate) async fn start_group(&self) -> Result<Group> {
        let _starting = self.starting.lock().await;
        if self.group.borrow().is_some() {
            return self.group();
        }

        // A member may have voted and acknowledged entries, so it must not start again with an empty log.
        let must_have_log = self.me.now().stage == Stage::Member;
        let directory = Arc::clone(&self.directory);
        let me = Arc::clone(&self.me);
        let appends = Arc::clone(&self.appends);
        let started = Group::start(directory, me, self.timing, self.limits.log, must_have_log, appends).await;
        let group =
            started.map_err(|error| if must_have_log { with_advice_on_damage(error) } else { error })?;
        self.group.send_replace(Some(group.clone()));
        Ok(group)
    }

    /// Waits for a leader, at most for `limit`. Returns `None` if the node still knows no leader then.
    pub(crate) async fn leader(&self, limit: Duration) -> Result<Option<wire::LeaderHint>> {
        let group = self.group()?;
        let state = group.wait_for(limit, |state| state.leader.is_some()).await;
        Ok(state.unwrap_or_else(|| group.state()).leader_hint())
    }

    /// Refuses calls on a removed node: it receives no new entries, and its replies would be outdated.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Stopped`], which makes clients try another node.
    pub(crate) fn check_not_removed(&self) -> Result<()> {
        if !self.me.membership_status().is_removed() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Stopped, "this node was removed from its cluster; ask another one"))
    }
}

/// Tells the operator how to replace a member whose data is damaged. Returns other errors unchanged.
fn with_advice_on_damage(error: Error) -> Error {
    if error.kind() != ErrorKind::Damaged {
        return error;
    }
    let text = format!(
        "this node is a member of a cluster, but some of its acknowledged data is missing: {error}. \
         It must not vote again: remove it from the cluster, and add an empty directory"
    );
    Error::new(ErrorKind::Damaged, text)
}
