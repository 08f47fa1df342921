//! Starts, initializes and stops a Raft group.
//!
//! `Group::start` takes these steps:
//!
//! 1. It opens the Raft log, and starts the state machine with its store.
//! 2. It repairs the two mismatches that a crash can leave: a log that is behind the store, and a snapshot
//!    that ends before the log begins.
//! 3. It starts openraft, the queue of proposals, and the task that watches for stalls.
//!
//! The group of a new node has no members then. A founder gives it the first members with
//! `Group::initialize`; any other node receives them from its leader.
//!
//! Invariants: a member never starts with an empty log, because it would have lost its votes. After a
//! restart, a node grants no vote until its earlier promise to a leader has expired.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use openraft::errors::RaftError;
use openraft::{AsyncRuntime as _, Config, Raft};
use pentad_protocol::wire;
use pentad_server::telemetry::Durations;

use super::bundling::Bundling;
use super::handle::{Group, Parts, RaftHandle, WriteError, in_task_set, stopped};
use super::proposal_queue::Proposals;
use crate::clock::{Reading, SuspensionDetector};
use crate::env::{self, DiskPermits, TaskSet};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::LocalNode;
use crate::planted::{Bug, planted};
use crate::raft::cause::{kind_of, start_error};
use crate::raft::convert::member_from_wire;
use crate::raft::log_store::LogStore;
use crate::raft::lost_entries::LostEntries;
use crate::raft::network::outbound::Network;
use crate::raft::network::versions::Versions;
use crate::raft::replica::{Applier, GroupDirectory, ReplicaState, Snapshotter};
use crate::raft::time::ClusterTime;
use crate::raft::timing::Timing;
use crate::raft::types::{Member, NodeId};

/// How long the store may take to close.
const CLOSE_MAX: Duration = Duration::from_secs(30);

/// How a group uses its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSettings {
    /// How many entries stay in the log although a snapshot covers them, for nodes that lag a little behind.
    pub(crate) kept: u64,
    /// How many bytes those entries may take.
    pub(crate) kept_bytes: u64,
    /// Whether the store may refer to long values in the log.
    pub(crate) one_copy: bool,
}

/// Empties the log and lets it continue after the last applied entry, if the log lacks that entry.
///
/// A node applies committed entries before they are on its own disk. After a crash its log may therefore end
/// before the last applied entry. It may even hold uncommitted entries that the applied entries have
/// replaced, and openraft would take those for damage.
fn align_log_with_store(log: &LogStore, replica: &ReplicaState) -> io::Result<()> {
    let Some(applied) = replica.progress().applied else { return Ok(()) };
    if !log.lacks(applied)? || planted(Bug::ConflictingLogKept) {
        return Ok(());
    }
    // The log cannot replay the applied entries any more, so the store must have them durably.
    replica.store().sync()?;
    log.restart_after(applied)
}

/// Takes a snapshot if the newest snapshot ends before the purged part of the log does. Other nodes could
/// otherwise get the entries in between from neither. A full disk does not fail the start, because the
/// maintenance loop takes the snapshot later.
async fn cover_purged_log(log: &LogStore, snapshotter: &Arc<Snapshotter>) -> Result<()> {
    if snapshotter.newest_index() < log.purged() && !planted(Bug::SnapshotOlderThanPurge) {
        match snapshotter.take().await {
            Err(error) if error.kind() == ErrorKind::DiskFull => {
                tracing::warn!(%error, "cannot yet take the snapshot that other nodes may need; retrying");
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Warns the operator if the time of the store runs ahead of the wall clock.
fn warn_of_clock_offset(replica: &ReplicaState) {
    let seconds = replica.store().clock_offset().as_secs();
    if seconds > 0 {
        tracing::warn!(
            seconds,
            "the time of this cluster stays ahead of the wall clock; if you set that clock forward, keys \
             expire early"
        );
    }
}

/// Starts the queue that hands proposals to `raft`.
fn start_proposals(
    raft: &RaftHandle,
    bundling: Arc<Bundling>,
    tasks: Option<&TaskSet>,
) -> Proposals<Box<WriteError>> {
    let raft_for_writes = raft.clone();
    // Writes one log entry: a lone command as it is, and several commands as a bundle.
    let write = move |commands: Vec<wire::Command>| {
        let raft = raft_for_writes.clone();
        let command = crate::command::join(commands);
        async move { Ok(raft.client_write(command.into()).await?.data) }.boxed()
    };
    let may_bundle = move || bundling.ask();
    in_task_set(tasks, || Proposals::start(write, may_bundle))
}

/// The set for the tasks of a group. The simulation has none, because it chooses the order of all tasks.
fn task_set() -> Option<TaskSet> {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return None;
    }
    Some(TaskSet::start())
}

/// Starts openraft, whose tasks run in `tasks` if there is such a set.
async fn start_raft(
    id: NodeId,
    config: Arc<Config>,
    network: Network,
    log: LogStore,
    applier: Applier,
    tasks: Option<&TaskSet>,
) -> Result<RaftHandle> {
    let starting = Raft::new(id, config, network, log, applier);
    let started = match tasks {
        Some(tasks) => {
            tasks.enter(|| env::RaftRuntime::spawn(starting)).await.map_err(|error| stopped(&error))?
        }
        None => starting.await,
    };
    started.map_err(|error| match error {
        RaftError::Fatal(error) => start_error(&error),
        RaftError::APIError(error) => Error::new(ErrorKind::InvalidInput, error.to_string()),
    })
}

impl Group {
    /// Opens the log and the state machine in `directory`, and starts to take part in the group as `me`.
    ///
    /// `must_have_log` is set for a node that is or was a member. `appends` collects the durations of the
    /// writes to the log.
    pub(crate) fn start(
        directory: Arc<GroupDirectory>,
        me: Arc<LocalNode>,
        timing: Timing,
        log_settings: LogSettings,
        must_have_log: bool,
        appends: Arc<Durations>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let config = timing.config()?;

            // Open the log.
            let segment_bytes = directory.space().segment_bytes();
            let log = if must_have_log {
                LogStore::open_existing(&directory.log(), segment_bytes)?
            } else {
                LogStore::open(&directory.log(), segment_bytes)?
            };
            let tasks = task_set();
            let permits = tasks.clone().map(DiskPermits::start).transpose();
            let permits = permits.map_err(|error| Error::io("start the watchdog of the node", &error))?;
            let log = log.timed(appends).with_permits(permits.clone());
            let had_log = log.is_used();
            if must_have_log && !had_log {
                log.close()?;
                return Err(Error::new(ErrorKind::Damaged, "the Raft log is empty"));
            }

            // Start the state machine, and make the log and the snapshot fit its store.
            let applier = Applier::start(Arc::clone(&directory))?
                .with_log(log.clone(), log_settings.one_copy)
                .with_permits(permits.clone());
            let replica = Arc::clone(applier.replica());
            let snapshotter = Arc::clone(applier.snapshotter());
            align_log_with_store(&log, &replica).map_err(|error| {
                Error::new(kind_of(&error), format!("cannot continue the Raft log after the store: {error}"))
            })?;
            cover_purged_log(&log, &snapshotter).await?;

            // Start openraft.
            let id = NodeId(me.now().node_id);
            warn_of_clock_offset(&replica);
            let time = Arc::new(ClusterTime::new(Arc::clone(&replica)));
            let lost_entries = LostEntries::load(log.clone())
                .map_err(|error| Error::new(kind_of(&error), format!("cannot read the Raft log: {error}")))?;
            let network = Network {
                versions: Arc::new(Versions::new(Arc::clone(&me), Arc::clone(&replica))),
                me,
                time,
                followers: Arc::default(),
                lost_entries: Arc::new(lost_entries),
                warnings: Arc::default(),
                addresses: Arc::default(),
                vote_channels: Arc::default(),
                log: log.clone(),
            };
            let raft = start_raft(id, config, network.clone(), log, applier, tasks.as_ref()).await?;

            // Assemble the group. It shares these parts with openraft's copy of the network.
            let Network { me, time, followers, versions, lost_entries, warnings, addresses, log, .. } =
                network;
            // A restarted node may have promised a leader to vote for no other node, and waits that out.
            let silent_until = if had_log { env::now() + timing.election_min } else { env::now() };
            let suspensions = SuspensionDetector::new(Reading::now());
            let bundling = Arc::<Bundling>::default();
            let proposals = start_proposals(&raft, Arc::clone(&bundling), tasks.as_ref());
            let group = Self(Arc::new(Parts {
                raft,
                proposals,
                admission: Default::default(),
                bundling,
                tasks,
                permits,
                log,
                log_settings,
                replica,
                snapshotter,
                directory,
                me,
                timing,
                silent_until,
                time,
                warnings,
                followers,
                versions,
                lag: Mutex::default(),
                stall: Mutex::default(),
                heard_leader: Default::default(),
                lost_entries,
                contradiction: OnceLock::new(),
                addresses,
                suspensions,
            }));
            group.watch_stalls();
            Ok(group)
        })
    }

    /// Whether the group has a log or members.
    pub(crate) fn is_used(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move { self.raft.is_initialized().await.map_err(|error| stopped(&error)) })
    }

    /// Founds a group with these members, which must not belong to one yet.
    pub(crate) fn initialize(&self, members: Vec<wire::MemberInfo>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let members: BTreeMap<NodeId, Member> = members.into_iter().map(member_from_wire).collect();
            match self.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::Fatal(error)) => Err(stopped(&error)),
                Err(RaftError::APIError(error)) => {
                    Err(Error::new(ErrorKind::Refused, format!("cannot found the cluster: {error}")))
                }
            }
        })
    }

    /// Waits until the entry of [`Group::initialize`] is durable.
    pub(crate) async fn sync_first_entry(&self) -> Result<()> {
        while !self.log.is_used() {
            // openraft appends the entry in a task of its own. This round trip lets that task run, and fails
            // if the group has stopped.
            self.is_used().await?;
        }
        let log = self.log.clone();
        log.sync().await.map_err(|error| Error::io("sync the Raft log", &error))
    }

    /// Stops openraft, and closes the store and the log. The node stays a member. Acknowledged entries are on
    /// disk, and nothing is acknowledged after this.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The state machine may be waiting for disk space, and must give that up.
            self.replica.begin_ending();
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(%error, "the Raft group did not stop cleanly");
            }
            if env::timeout(CLOSE_MAX, self.replica.closed()).await.is_err() {
                tracing::warn!("the store was not closed in time");
            }
            let log = self.log.clone();
            match env::spawn_blocking(move || log.close()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(
                        %error,
                        "the Raft log was not closed cleanly; nothing that was acknowledged is lost"
                    )
                }
                Err(error) => tracing::warn!(%error, "the Raft log was not closed"),
            }
        })
    }
}
