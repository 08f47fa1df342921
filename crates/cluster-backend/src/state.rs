//! `NodeState`: the identity, the settings and the Raft group, which every part of a node needs.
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
    pub(crate) log: LogSettings,
}

pub(crate) struct NodeState {
    pub(crate) host: Arc<Host>,
    pub(crate) me: Arc<LocalNode>,
    pub(crate) directory: Opaque<Arc<GroupDirectory>>,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    /// Set when the node belongs to a cluster.
    pub(crate) group: watch::Sender<Option<Group>>,
    /// Held while the group starts. An invitation may arrive during the start of the node.
    pub(crate) starting: tokio::sync::Mutex<()>,
    /// The time that the disk needed for appends to the Raft log.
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

    /// A connection to a node, shared by all tasks.
    pub(crate) fn channel(&self, address: &str) -> Result<Channel> {
        Ok(peers::channel(address, |address| self.host.peers.channel(address))?)
    }

    /// Starts the Raft group with the present id of the node, unless it runs already.
    pub(crate) async fn start_group(&self) -> Result<Group> {
        let _starting = self.starting.lock().await;
        if self.group.borrow().is_some() {
            return self.group();
        }
        let must_have_log = self.me.now().stage == Stage::Member;
        let directory = Arc::clone(&self.directory);
        let me = Arc::clone(&self.me);
        let appends = Arc::clone(&self.appends);
        let group = Group::start(directory, me, self.timing, self.limits.log, must_have_log, appends).await;
        let group = group.map_err(|error| {
            if error.kind() != ErrorKind::Damaged || !must_have_log {
                return error;
            }
            let text = format!(
                "this node is a member of a cluster, but some of its acknowledged data is missing: {error}. \
                 It must not vote again: remove it from the cluster, and add an empty directory"
            );
            Error::new(ErrorKind::Damaged, text)
        })?;
        self.group.send_replace(Some(group.clone()));
        Ok(group)
    }

    /// Waits for a leader, at most for `limit`.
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
