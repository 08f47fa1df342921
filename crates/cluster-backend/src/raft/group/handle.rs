//! `Group`: the handle through which the rest of the node uses its running Raft group.
//!
//! This file declares the parts of a group, proposes commands, and translates openraft's errors for writes.
//! The other files of this folder add further methods to `Group`.
//!
//! A *command* is the payload of a log entry, for example a write. `Group::propose` puts it into a queue,
//! which hands it to openraft. The result comes back after the entry is committed and this node has applied
//! it.
//!
//! Invariants: the handle exposes no type of openraft. An error says whether a write may have been applied.

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::Raft;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use pentad_protocol::wire;
use pentad_server::telemetry::Warnings;
use pentad_server::writes::Admission;
use tokio::sync::watch;
use tokio::time::Instant;

use super::bundling::Bundling;
use super::lag::Lag;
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
use crate::raft::network::versions::Versions;
use crate::raft::replica::{Applier, GroupDirectory, ReplicaState, Snapshotter};
use crate::raft::time::ClusterTime;
use crate::raft::timing::Timing;
use crate::raft::types::{LeaderId, Types};

pub(in crate::raft) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) type RaftHandle = Raft<Types, Applier>;
pub(super) type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// A running group. Clones share it and are cheap, because every call makes one.
///
/// The trait object and the boxed futures hide the types of openraft. Otherwise the compiler proves them
/// `Send` again for many callers, which doubles the time to check this crate.
#[derive(Clone)]
pub(crate) struct Group(pub(super) Arc<dyn std::borrow::Borrow<Parts> + Send + Sync>);

impl Deref for Group {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        (*self.0).borrow()
    }
}

pub(crate) struct Parts {
    pub(in crate::raft) raft: RaftHandle,
    /// The queue that hands commands to `raft` in batches.
    pub(super) proposals: Proposals<Box<WriteError>>,
    /// Bounds the writes of clients that are in progress.
    pub(crate) admission: Admission,
    /// Whether several writes may share one log entry.
    pub(super) bundling: Arc<Bundling>,
    /// Runs the tasks of openraft together, which saves context switches; `None` in the simulation.
    pub(in crate::raft) tasks: Option<TaskSet>,
    /// Let a worker thread of an otherwise idle node wait for the disk itself; `None` in the simulation.
    pub(super) permits: Option<DiskPermits>,
    pub(in crate::raft) log: LogStore,
    pub(super) log_settings: LogSettings,
    /// The readers' side of the state machine: its store, and how far it has applied the log.
    pub(in crate::raft) replica: Arc<ReplicaState>,
    pub(super) snapshotter: Arc<Snapshotter>,
    pub(in crate::raft) directory: Arc<GroupDirectory>,
    /// The identity of this node.
    pub(in crate::raft) me: Arc<LocalNode>,
    pub(in crate::raft) timing: Timing,
    /// The node grants no vote before this time. Before its restart, it may have promised a leader to vote
    /// for no other node.
    pub(in crate::raft) silent_until: Instant,
    /// The time of the cluster, which decides when keys expire.
    pub(in crate::raft) time: Arc<ClusterTime>,
    /// The problems with other nodes that were logged already, so that they are not logged again.
    pub(in crate::raft) warnings: Arc<Warnings>,
    /// The reports of the other members to this node as their leader.
    pub(in crate::raft) followers: Arc<Followers>,
    pub(in crate::raft) versions: Arc<Versions>,
    /// Samples of the leader's log, which measure in time how far members are behind.
    pub(super) lag: Mutex<Lag>,
    /// Set while the log or the store of this node finishes none of its waiting work.
    pub(super) stall: Mutex<Option<Stall>>,
    /// The newest leader that has sent an append.
    pub(super) heard_leader: watch::Sender<Option<LeaderId>>,
    /// The entries that this node should have according to its leaders. It supports no candidate without
    /// them.
    pub(in crate::raft) lost_entries: Arc<LostEntries>,
    /// Set when the log of the leader contradicts the entries that this node has applied.
    pub(in crate::raft) contradiction: OnceLock<String>,
    /// The new addresses of members that have moved, until the membership has them.
    pub(in crate::raft) addresses: Arc<Addresses>,
    /// Detects that the machine was suspended, which makes a leader's lease unsafe.
    pub(super) suspensions: SuspensionDetector,
}

impl Group {
    pub(crate) fn replica(&self) -> &Arc<ReplicaState> {
        &self.replica
    }

    /// The time in nanoseconds. The leader returns the time of the cluster, which it puts into new entries.
    /// Other nodes return the time of their store, which advances only when they apply an entry.
    pub(crate) fn time_now(&self) -> u64 {
        if self.is_leader() { self.time.lead() } else { self.replica.store().now().0 }
    }

    /// Like `time_now`, but a follower also uses its estimate of the leader's time, so the result advances
    /// without entries.
    pub(crate) fn time_estimate(&self) -> u64 {
        let now = self.time_now();
        if self.is_leader() { now } else { now.max(self.time.estimate().time_ns) }
    }

    /// Notes that a client reads. For a while, worker threads then leave syncs to other threads, so that
    /// reads do not wait behind a sync.
    pub(crate) fn note_read(&self) {
        if let Some(permits) = &self.permits {
            permits.note_read();
        }
    }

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

    /// The ids that the cluster had before, oldest first. Each recovery from a lost majority gives it a new
    /// id.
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

    /// Translates the failure of a write or a membership change. The outcome is unknown if the entry may have
    /// reached a log.
    pub(super) fn write_error(&self, error: WriteError) -> Error {
        match error {
            RaftError::Fatal(error) => stopped(&error).with_unknown_outcome(),
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => self.not_leader(&forward),
            // The entry was in the log of this node, so other nodes may still have it and commit it.
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(forward)) => {
                self.not_leader(&forward).with_unknown_outcome()
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(ref why)) => {
                let (kind, advice) = if is_too_early(&error) {
                    (ErrorKind::Unavailable, "; try again in a moment")
                } else {
                    (ErrorKind::Refused, "")
                };
                Error::new(kind, format!("the members cannot be changed now: {why}{advice}"))
            }
            RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
                Error::new(ErrorKind::Refused, format!("the members were changed meanwhile: {error}"))
            }
        }
    }

    /// The error for a call that needs the leader. It names the leader in `forward`, unless that is this
    /// node.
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

/// The error for a group that has stopped because of `error`.
pub(in crate::raft) fn stopped(error: &dyn std::fmt::Display) -> Error {
    Error::new(ErrorKind::Stopped, format!("the node no longer takes part in its cluster: {error}"))
}
