//! `Shared`: the state that all tasks of a node share.
//!
//! Invariant: the first failure of the node is final. After it, every request for the Raft group returns that
//! error.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use pentad_client::wire;
use tokio::sync::watch;

use super::limits::{Limits, ServiceLimits};
use super::protocols::Protocols;
use super::read_index::ReadIndexes;
use super::request_ids::RequestIds;
use super::turns::Turns;
use crate::bucket::BucketServer;
use crate::env::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{LocalNode, Stage};
use crate::raft::{Group, GroupDirectory, Timing};
use crate::telemetry::Telemetry;

/// The reason why the node has failed.
pub(super) type Failed = watch::Sender<Option<Error>>;

/// The place of a node's data.
pub(crate) enum Storage {
    Directory(Arc<GroupDirectory>),
    Bucket(Arc<BucketServer>),
}

/// A node without its runtime and its directory.
pub(crate) struct Shared {
    pub(crate) me: Arc<LocalNode>,
    storage: Storage,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    /// Set when the node belongs to a cluster.
    pub(crate) group: watch::Sender<Option<Group>>,
    /// Set when the node has failed.
    pub(crate) failed: Failed,
    pub(crate) request_ids: RequestIds,
    pub(crate) turns: Turns,
    pub(crate) protocols: Protocols,
    pub(crate) read_indexes: OnceLock<ReadIndexes>,
    /// Replicas that differ from the majority.
    pub(crate) differences: Differences,
    channels: Mutex<HashMap<String, Channel>>,
    /// Held while the node enters a cluster.
    pub(crate) entering: tokio::sync::Mutex<()>,
    /// Held during a membership change by this node.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    pub(crate) telemetry: Telemetry,
    /// True once the node is shutting down.
    pub(crate) closing: watch::Sender<bool>,
}

impl Shared {
    pub(crate) fn new(
        me: Arc<LocalNode>,
        storage: Storage,
        timing: Timing,
        limits: Limits,
    ) -> Result<Arc<Self>> {
        Ok(Arc::new(Self {
            me,
            storage,
            timing,
            limits,
            group: watch::Sender::new(None),
            failed: watch::Sender::new(None),
            request_ids: RequestIds::new()?,
            turns: Turns::default(),
            protocols: Protocols::default(),
            read_indexes: OnceLock::new(),
            differences: Differences::default(),
            channels: Mutex::default(),
            entering: tokio::sync::Mutex::default(),
            changing: Arc::default(),
            telemetry: Telemetry::default(),
            closing: watch::Sender::new(false),
        }))
    }

    pub(crate) fn bucket(&self) -> Option<&Arc<BucketServer>> {
        if let Storage::Bucket(server) = &self.storage { Some(server) } else { None }
    }

    pub(crate) fn directory(&self) -> Result<&Arc<GroupDirectory>> {
        let Storage::Directory(directory) = &self.storage else {
            let text = "this call needs a Raft cluster, but the server serves a bucket; give `backup` and `verify` \
                        the URL of the bucket";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        };
        Ok(directory)
    }

    /// The Raft group.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster, or the error that ended the
    /// node.
    pub(crate) fn group(&self) -> Result<Group> {
        if let Some(error) = &*self.failed.borrow() {
            return Err(error.clone());
        }
        self.directory()?;
        self.group.borrow().clone().ok_or_else(|| {
            Error::new(
                ErrorKind::Unavailable,
                "the node belongs to no cluster yet; it joins one, or waits to be invited",
            )
        })
    }

    pub(crate) fn service_limits(&self) -> ServiceLimits {
        self.limits.services
    }

    /// How long a member may be silent and still count as responding.
    pub(crate) fn silent_max(&self) -> Duration {
        self.timing.silent_max()
    }

    /// The error that ended the node, if there is one.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.failed.borrow().clone()
    }

    /// Ends the node's part in the cluster. Operators get the first error.
    pub(crate) fn fail(&self, error: Error) {
        tracing::error!(%error, "the node has failed");
        self.failed.send_if_modified(|failed| {
            let is_first = failed.is_none();
            failed.get_or_insert(error);
            is_first
        });
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Stops accepting calls.
    pub(crate) fn begin_closing(&self) {
        self.closing.send_replace(true);
    }

    /// A connection to a node, shared by all tasks.
    pub(crate) fn channel(&self, address: &str) -> Result<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.me.channel(address).map_err(|text| Error::new(ErrorKind::InvalidInput, text))?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Starts the Raft group with the present id of the node.
    pub(crate) async fn start_group(&self) -> Result<Group> {
        let must_have_log = self.me.now().stage == Stage::Member;
        let (directory, me) = (Arc::clone(self.directory()?), Arc::clone(&self.me));
        let appends = Arc::clone(&self.telemetry.appends);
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

    /// Why clients refuse the certificate of this node; `None` if they accept it, or if there is none.
    pub(crate) fn certificate_fault(&self) -> Option<String> {
        self.telemetry.certificate_fault.load().as_deref().cloned()
    }

    /// The last commit of this replica, also after the node has failed or stopped.
    pub(crate) fn sequence(&self) -> u64 {
        if let Some(server) = self.bucket() {
            return server.sequence();
        }
        self.group.borrow().as_ref().map_or(0, |group| group.view().store().sequence().0)
    }
}

/// The replicas that differ, by node id, each with the place of the difference.
#[derive(Debug, Default)]
pub(crate) struct Differences(Mutex<BTreeMap<u32, String>>);

impl Differences {
    /// The nodes whose replicas differ from the majority.
    pub(crate) fn nodes(&self) -> Vec<u32> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    pub(crate) fn note(&self, node: u32, what: &str) {
        let first =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, what.to_owned()).is_none();
        if first {
            tracing::error!(
                node,
                "the replica of this node differs from the others {what}. Remove the node with `pentad \
                 cluster remove {node}`, and add an empty directory"
            );
        }
    }
}
