//! `Group`: the handle of a running Raft group. It proposes commands; the other files of this folder add
//! further methods.
//!
//! Invariants: the handle exposes no type of openraft. An error says whether a write may have been applied.

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::Raft;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use pentad_protocol::wire::complete as wire;
use pentad_server::telemetry::Warnings;
use pentad_server::writes::Admission;
use tokio::sync::watch;
use tokio::time::Instant;

use super::lag::Lag;
use super::levels::Bundling;
use super::lifecycle::LogSettings;
use super::membership::is_too_early;
use super::proposal_queue::Proposals;
use super::state::Stall;
use crate::clock::SuspensionDetector;
use crate::disk::DiskSpace;
use crate::env::{DiskPermits, TaskSet};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::LocalNode;
use crate::raft::log_store::LogStore;
use crate::raft::lost_entries::LostEntries;
use crate::raft::network::addresses::Addresses;
use crate::raft::network::followers::Followers;
use crate::raft::replica::{Applier, GroupDirectory, Snapshotter, View};
use crate::raft::time::ClusterTime;
use crate::raft::timing::Timing;
use crate::raft::types::{LeaderId, Types};

/// The version of this program.
pub(in crate::raft) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) type RaftHandle = Raft<Types, Applier>;
pub(super) type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// A running group. Clones share it and are cheap, because every call makes one.
///
/// The trait object and the boxed futures hide the types of openraft. Otherwise the compiler proves them `Send`
/// again for many callers, which doubles the time to check this crate.
#[derive(Clone)]
pub(crate) struct Group(pub(super) Arc<dyn std::borrow::Borrow<Parts> + Send + Sync>);

impl Deref for Group {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        (*self.0).borrow()
    }
}

/// The parts of a group.
pub(crate) struct Parts {
    pub(in crate::raft) raft: RaftHandle,
    pub(super) proposals: Proposals<Box<WriteError>>,
    pub(crate) admission: Admission,
    pub(super) bundling: Arc<Bundling>,
    pub(in crate::raft) tasks: Option<TaskSet>,
    pub(super) permits: Option<DiskPermits>,
    pub(in crate::raft) log: LogStore,
    pub(super) log_settings: LogSettings,
    pub(in crate::raft) view: Arc<View>,
    pub(super) snapshotter: Arc<Snapshotter>,
    pub(in crate::raft) directory: Arc<GroupDirectory>,
    pub(in crate::raft) me: Arc<LocalNode>,
    pub(in crate::raft) timing: Timing,
    /// The node grants no vote before this time. Before its restart, it may have promised a leader to vote for no
    /// other node.
    pub(in crate::raft) silent_until: Instant,
    pub(in crate::raft) time: Arc<ClusterTime>,
    pub(in crate::raft) warnings: Arc<Warnings>,
    pub(in crate::raft) followers: Arc<Followers>,
    pub(super) lag: Mutex<Lag>,
    pub(super) stall: Mutex<Option<Stall>>,
    /// The newest leader that has sent an append.
    pub(super) heard_leader: watch::Sender<Option<LeaderId>>,
    pub(in crate::raft) lost_entries: Arc<LostEntries>,
    /// Set when the log of the leader contradicts the entries that this node has applied.
    pub(in crate::raft) contradiction: OnceLock<String>,
    pub(in crate::raft) addresses: Arc<Addresses>,
    pub(super) suspensions: SuspensionDetector,
}

impl Group {
    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The time of the cluster on the leader, for a new entry; on other nodes the time of the store.
    pub(crate) fn time_now(&self) -> u64 {
        if self.is_leader() { self.time.lead() } else { self.view.store().now().0 }
    }

    /// The time of the cluster as this node knows it. The time of the store advances only with entries.
    pub(crate) fn time_estimate(&self) -> u64 {
        let now = self.time_now();
        if self.is_leader() { now } else { now.max(self.time.estimate().time_ns) }
    }

    /// Notes that a client reads, so that no worker waits for the disk for a while.
    pub(crate) fn note_read(&self) {
        if let Some(permits) = &self.permits {
            permits.note_read();
        }
    }

    /// The disk space of this node.
    pub(crate) fn space(&self) -> &DiskSpace {
        self.directory.space()
    }

    /// The new addresses of members that have moved.
    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Whether a member has reported a full disk.
    pub(crate) fn is_disk_full(&self, node: u32) -> bool {
        self.followers.is_full(node)
    }

    /// The ids that the cluster had before its recoveries, oldest first.
    pub(crate) fn former_clusters(&self) -> Vec<Bytes> {
        self.log.former_clusters()
    }

    /// Proposes a command. Returns its result after this node has applied it.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotLeader`] if this node is not the leader, and nothing was proposed. With other errors
    /// the outcome may be unknown.
    pub(crate) fn propose(
        &self,
        command: wire::Command,
    ) -> BoxFuture<'_, Result<Option<wire::command_result::Result>>> {
        Box::pin(async move {
            match self.proposals.propose(command).await {
                Some(result) => result.map_err(|error| self.write_error(*error)),
                None => Err(stopped(&"it is shutting down").with_unknown_outcome()),
            }
        })
    }

    pub(super) fn write_error(&self, error: WriteError) -> Error {
        match error {
            RaftError::Fatal(error) => stopped(&error).with_unknown_outcome(),
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => self.not_leader(&forward),
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(forward)) => {
                self.not_leader(&forward).with_unknown_outcome()
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(ref why)) => {
                let (kind, advice) = match is_too_early(&error) {
                    true => (ErrorKind::Unavailable, "; try again in a moment"),
                    false => (ErrorKind::Refused, ""),
                };
                Error::new(kind, format!("the members cannot be changed now: {why}{advice}"))
            }
            RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
                Error::new(ErrorKind::Refused, format!("the members were changed meanwhile: {error}"))
            }
        }
    }

    pub(super) fn not_leader(&self, forward: &ForwardToLeader<Types>) -> Error {
        let leader = match (forward.leader_id, &forward.leader_node) {
            (Some(id), Some(node)) if id.0 != self.me.now().node_id => {
                Some(wire::LeaderHint { id: id.0, address: node.address.clone() })
            }
            _ => None,
        };
        let text = match &leader {
            Some(leader) => {
                format!("this node is not the leader; the leader is node {} at {}", leader.id, leader.address)
            }
            None => "no leader is known at the moment".to_owned(),
        };
        Error::new(ErrorKind::NotLeader, text).with_leader(leader)
    }
}

/// Runs `start`. The tasks of openraft that it starts join `tasks`.
pub(in crate::raft) fn in_task_set<T>(tasks: Option<&TaskSet>, start: impl FnOnce() -> T) -> T {
    match tasks {
        Some(tasks) => tasks.enter(start),
        None => start(),
    }
}

pub(in crate::raft) fn stopped(error: &dyn std::fmt::Display) -> Error {
    Error::new(ErrorKind::Stopped, format!("the node no longer takes part in its cluster: {error}"))
}
