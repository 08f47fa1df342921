//! `Group`: the interface of a Raft group for the rest of the node: proposals, read indexes, snapshots and
//! state.
//!
//! Invariant: it exposes no types of openraft. Errors tell whether a write may have been applied.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::{Instant as _, LinearizerOption, Raft, ReadPolicy, ServerState};
use pentad_client::wire::complete as wire;
use tokio::time::Instant;

use super::addresses::Addresses;
use super::cause::{kind_of, start_error};
use super::changing::is_too_early;
use super::convert::{member_from_wire, member_to_wire};
use super::followers::Followers;
use super::group_state::{MemberState, Replication, State};
use super::lag::Lag;
use super::log_store::LogStore;
use super::lost_entries::LostEntries;
use super::network::Network;
use super::proposals::Proposals;
use super::replica::{Applier, GroupDirectory, Saver, SnapshotFiles, View};
use super::time::ClusterTime;
use super::timing::Timing;
use super::types::{Command, Member, Membership, NodeId, Types};
use crate::clock::{Reading, Sleep};
use crate::disk::DiskRoom;
use crate::error::{Error, ErrorKind, Result};
use crate::node::Me;
use crate::planted::{Bug, planted};
use crate::seams;
use crate::telemetry::Durations;
use crate::troubles::Troubles;

/// How long the store may take to close.
const CLOSE_MAX: Duration = Duration::from_secs(30);

/// The version of this program.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) type RaftHandle = Raft<Types, Applier>;
type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// The guarantee that a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Certainty {
    /// A majority confirms the leader after the read was requested.
    Confirmed,
    /// The leader holds its lease.
    Lease,
}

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

/// A running group. Clones share it and are cheap, because every call makes one.
///
/// The trait object and the boxed futures hide the types of openraft. Otherwise the compiler proves them `Send`
/// again for many callers, which doubles the time to check this crate.
#[derive(Clone)]
pub(crate) struct Group(Arc<dyn std::borrow::Borrow<Parts> + Send + Sync>);

impl Deref for Group {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        (*self.0).borrow()
    }
}

/// The parts of a group.
pub(crate) struct Parts {
    pub(super) raft: RaftHandle,
    proposals: Proposals<Command, Result<wire::CommandResult, Box<WriteError>>>,
    pub(super) log: LogStore,
    log_settings: LogSettings,
    pub(super) view: Arc<View>,
    saver: Arc<Saver>,
    pub(super) directory: Arc<GroupDirectory>,
    pub(super) me: Arc<Me>,
    pub(super) timing: Timing,
    /// The node gives no vote before this time, because it may have promised a leader not to before it
    /// stopped.
    pub(super) silent_until: Instant,
    pub(super) time: Arc<ClusterTime>,
    pub(super) troubles: Arc<Troubles>,
    followers: Arc<Followers>,
    lag: Mutex<Lag>,
    pub(super) lost_entries: Arc<LostEntries>,
    /// Set when the log of the leader contradicts the entries that this node has applied.
    pub(super) contradiction: OnceLock<String>,
    pub(super) addresses: Arc<Addresses>,
    sleep: Sleep,
}

/// Starts the log after the last applied entry, if the log lacks that entry.
///
/// A node applies committed entries before they are on its own disk. After a crash its log may therefore end
/// earlier, or still hold the uncommitted entries that they replaced. openraft takes the latter for damage.
fn follow_store(log: &LogStore, view: &View) -> io::Result<()> {
    let Some(applied) = view.progress().applied else { return Ok(()) };
    if !log.lacks(applied)? || planted(Bug::ConflictingLogKept) {
        return Ok(());
    }
    // The log cannot replay these entries any more.
    view.store().sync()?;
    log.begin_behind(applied)
}

impl Group {
    /// Opens the log and the state machine, and joins the group.
    pub(crate) fn start(
        directory: Arc<GroupDirectory>,
        me: Arc<Me>,
        timing: Timing,
        log_settings: LogSettings,
        must_have_log: bool,
        appends: Arc<Durations>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let config = timing.config()?;
            let segment_bytes = directory.room().segment_bytes();
            let log = match must_have_log {
                true => LogStore::open_existing(&directory.log(), segment_bytes)?,
                false => LogStore::open(&directory.log(), segment_bytes)?,
            };
            let log = log.timed(appends);
            let had_log = log.is_used();
            if must_have_log && !had_log {
                log.close()?;
                return Err(Error::new(ErrorKind::Damaged, "the Raft log is empty"));
            }
            let shared_log = log_settings.one_copy.then(|| log.clone());
            let applier = Applier::start(Arc::clone(&directory))?.sharing(shared_log);
            let (view, saver) = (Arc::clone(applier.view()), Arc::clone(applier.saver()));
            follow_store(&log, &view).map_err(|error| {
                Error::new(kind_of(&error), format!("cannot continue the Raft log after the store: {error}"))
            })?;
            if saver.newest_index() < log.purged() && !planted(Bug::SnapshotOlderThanPurge) {
                match saver.take().await {
                    Err(error) if error.kind() == ErrorKind::DiskFull => {
                        tracing::warn!(%error, "cannot take the snapshot yet that others may need; it is tried again");
                    }
                    taken => drop(taken?),
                }
            }
            let id = NodeId(me.now().node_id);
            let time = Arc::new(ClusterTime::new(Arc::clone(&view)));
            let lost_entries = LostEntries::load(log.clone())
                .map_err(|error| Error::new(kind_of(&error), format!("cannot read the Raft log: {error}")))?;
            let network = Network {
                me,
                time,
                followers: Arc::default(),
                lost_entries: Arc::new(lost_entries),
                troubles: Arc::default(),
                addresses: Arc::default(),
                log: log.clone(),
            };
            let raft = Raft::new(id, config, network.clone(), log, applier).await;
            let Network { me, time, followers, lost_entries, troubles, addresses, log } = network;
            let raft = raft.map_err(|error| start_error(&error))?;
            let silent_until = if had_log { seams::now() + timing.election_min } else { seams::now() };
            let sleep = Sleep::new(Reading::now());
            let writer = raft.clone();
            let proposals = Proposals::start(move |command| {
                let raft = writer.clone();
                async move { Ok(raft.client_write(command).await?.data.0) }.boxed()
            });
            Ok(Self(Arc::new(Parts {
                raft,
                proposals,
                log,
                log_settings,
                view,
                saver,
                directory,
                me,
                timing,
                silent_until,
                time,
                troubles,
                followers,
                lag: Mutex::default(),
                lost_entries,
                contradiction: OnceLock::new(),
                addresses,
                sleep,
            })))
        })
    }

    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The time of the cluster on the leader, for a new entry; on other nodes the time of the store.
    pub(crate) fn time_now(&self) -> u64 {
        if self.is_leader() { self.time.lead() } else { self.view.store().now().0 }
    }

    /// The room on the disk of this node.
    pub(crate) fn room(&self) -> &DiskRoom {
        self.directory.room()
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

    /// Takes a sample for the lag of the members. Call this several times per second.
    pub(crate) fn sample_lag(&self, state: &State) {
        self.lag.lock().unwrap_or_else(PoisonError::into_inner).sample(state, seams::now());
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
                    Err(Error::new(ErrorKind::Refused, format!("cannot begin the cluster: {error}")))
                }
            }
        })
    }

    /// Waits until the entry of [`Group::initialize`] is durable.
    pub(crate) async fn sync_first_entry(&self) -> Result<()> {
        while !self.log.is_used() {
            // A round trip to openraft, which fails if the group has stopped.
            self.is_used().await?;
        }
        let log = self.log.clone();
        log.sync().await.map_err(|error| Error::io("sync the Raft log", &error))
    }

    /// Proposes a command. Returns its result after this node has applied it.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotLeader`] if this node is not the leader, and nothing was proposed. With other errors
    /// the outcome may be unknown.
    pub(crate) fn propose(&self, command: wire::Command) -> BoxFuture<'_, Result<wire::CommandResult>> {
        Box::pin(async move {
            match self.proposals.propose(Command::from(command)).await {
                Some(result) => result.map_err(|error| self.write_error(*error)),
                None => Err(stopped(&"it is shutting down").with_unknown_outcome()),
            }
        })
    }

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
            let woke_ago = self.sleep.woke_ago(Reading::now());
            if certainty == Certainty::Lease
                && woke_ago.is_some_and(|ago| ago < self.timing.lease())
                && !self.is_alone()
                && !planted(Bug::SuspensionIgnored)
            {
                // The lease is measured by a clock that stops during suspension. The node may trust only
                // confirmations that came after that.
                let text = "the machine of the leader has slept, so its lease is not sure; ask for a linearizable read";
                return Err(Error::new(ErrorKind::LeaseNotHeld, text));
            }
            let option = match certainty {
                Certainty::Confirmed => LinearizerOption::from(ReadPolicy::ReadIndex),
                Certainty::Lease => {
                    LinearizerOption::new(Some(self.timing.lease()), false).with_wait_timeout(Duration::ZERO)
                }
            };
            match self.raft.get_read_linearizer(option).await {
                // If one voter remains, it elects itself without waiting for the end of the lease.
                Ok(_) if certainty == Certainty::Lease && self.is_leaving() => {
                    let text =
                        "the leader is being removed, so its lease is not sure; ask for a linearizable read";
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
                        "the leader has not heard from a majority for so long that its lease is not sure; ask for a linearizable read",
                    ),
                    Certainty::Confirmed => Error::new(
                        ErrorKind::Unavailable,
                        "the leader cannot reach a majority of the cluster; try again later",
                    ),
                }),
            }
        })
    }

    /// Tells the other nodes at once that an entry is committed, because a reader waits for it there.
    pub(crate) fn announce(&self, index: u64) {
        self.log.announcements.hurry(index);
    }

    /// Asks `to` to become the leader. It stands for election when it has the whole log; [`Group::state`]
    /// shows the result.
    pub(crate) fn transfer(&self, to: u32) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.raft.trigger().transfer_leader(NodeId(to)).await.map_err(|error| stopped(&error))
        })
    }

    /// Takes a snapshot of the present state and purges the log that it covers; [`Group::state`] shows when
    /// that is done. The work continues even if the caller stops waiting.
    pub(crate) async fn snapshot(&self) -> Result<()> {
        self.take_snapshot(false).await
    }

    /// As `snapshot`, but also takes a new one if the last snapshot has the same index. This releases files
    /// that were compacted since.
    pub(crate) async fn snapshot_anew(&self) -> Result<()> {
        self.take_snapshot(true).await
    }

    /// A snapshot of the present state for a backup. Its files exist until the last holder drops it.
    pub(crate) async fn backup(&self) -> Result<Arc<SnapshotFiles>> {
        self.saver.take().await
    }

    /// Purges the log through an entry, as far as a snapshot covers it.
    pub(crate) fn purge(&self, through: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.raft.trigger().purge_log(through).await.map_err(|error| stopped(&error)) })
    }

    fn take_snapshot(&self, anew: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (group, saver) = (self.clone(), Arc::clone(&self.saver));
            let taken = seams::spawn(async move {
                let files = if anew { saver.take_anew().await? } else { saver.take().await? };
                let index = files.meta.last_log_id.map(|id| id.index);
                drop(files);
                group.raft.trigger().snapshot().await.map_err(|error| stopped(&error))?;
                let LogSettings { kept, kept_bytes, .. } = group.log_settings;
                let cut = |index: u64| index.checked_sub(kept).max(group.log.cut_for(index, kept_bytes));
                let Some(through) = index.and_then(cut) else { return Ok(()) };
                // If this takes too long, the next snapshot purges these entries.
                group.wait_for(group.timing.silent_max(), |state| state.snapshot >= index).await;
                group.purge(through).await
            });
            taken.await.unwrap_or_else(|_| Err(stopped(&"it is shutting down")))
        })
    }

    /// Whether this node is the leader, to its knowledge. Cheaper than [`Group::state`], because every call
    /// asks.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Whether the newest set of voters lacks this node.
    pub(super) fn is_leaving(&self) -> bool {
        let (me, metrics) = (NodeId(self.me.now().node_id), self.raft.metrics());
        let members = &metrics.borrow_watched().membership_config;
        members.get_joint_config().last().is_some_and(|voters| !voters.contains(&me))
            && !planted(Bug::LeaseOfLeavingLeader)
    }

    /// Whether this node is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.nodes().take(2).count() == 1
    }

    pub(crate) fn state(&self) -> State {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<NodeId> = metrics.membership_config.voter_ids().collect();
        let applied = self.view.progress().applied;
        let replication = |id: NodeId| match (id == metrics.id, metrics.state) {
            (true, _) => {
                let (log_losses, is_set_back) = self.lost_entries.losses(applied);
                let (version, applied) = (VERSION.to_owned(), applied.map(|id| id.index));
                Replication {
                    version,
                    level: Some(super::LEVEL),
                    applied,
                    log_losses,
                    is_set_back,
                    ..Replication::default()
                }
            }
            (false, ServerState::Leader) => self.followers.replication(id.0),
            (false, _) => Replication::default(),
        };
        let member = |(id, member): (&NodeId, &Member)| MemberState {
            replication: replication(*id),
            info: member_to_wire(*id, member),
            is_voter: voters.contains(id),
            matched: metrics.replication.as_ref().and_then(|all| Some(all.get(id)?.as_ref()?.index)),
            heard: metrics.heartbeat.as_ref().and_then(|all| Some(all.get(id)?.as_ref()?.elapsed())),
        };
        let is_decided = metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
        let is_joint = metrics.membership_config.get_joint_config().len() > 1;
        let mut state = State {
            role: match metrics.state {
                ServerState::Learner => wire::Role::Learner,
                ServerState::Follower => wire::Role::Follower,
                ServerState::Candidate => wire::Role::Candidate,
                ServerState::Leader => wire::Role::Leader,
                ServerState::Shutdown => wire::Role::Unspecified,
            },
            term: metrics.current_term,
            leader: metrics.current_leader.map(|id| id.0),
            members: metrics.membership_config.nodes().map(member).collect(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index),
            applied: applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            confirmed: metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
            stalled: Duration::ZERO,
            members_index: metrics.membership_config.log_id().map(|id| id.index),
            is_changing: !is_decided || is_joint,
            is_half_changed: is_decided && is_joint,
            stopped: metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string)
                .or_else(|| self.contradiction.get().cloned()),
        };
        self.lag.lock().unwrap_or_else(PoisonError::into_inner).measure(&mut state, seams::now());
        state
    }

    /// Waits until `fits` accepts the state. `None` after `limit`, or if the group has stopped.
    pub(crate) fn wait_for<'a>(
        &'a self,
        limit: Duration,
        fits: impl Fn(&State) -> bool + Send + 'a,
    ) -> BoxFuture<'a, Option<State>> {
        Box::pin(async move {
            let mut metrics = self.raft.metrics();
            let until = seams::now() + limit;
            loop {
                let state = self.state();
                if fits(&state) {
                    return Some(state);
                }
                if state.stopped.is_some() {
                    return None;
                }
                match seams::timeout_at(until, metrics.changed()).await {
                    Ok(Ok(())) => {}
                    _ => return None,
                }
            }
        })
    }

    /// The members according to the log and the state machine. Valid immediately after the start.
    pub(crate) fn known_members(&self) -> BoxFuture<'_, Result<Vec<wire::MemberInfo>>> {
        Box::pin(async move {
            let known = self
                .raft
                .with_raft_state(|state| state.membership_state.effective().membership().clone())
                .await;
            let known = known.map_err(|error| stopped(&error))?;
            Ok(known.nodes().map(|(id, member)| member_to_wire(*id, member)).collect())
        })
    }

    /// The known members; `None` if the node knows none yet.
    pub(super) fn membership(&self) -> Option<Membership> {
        let stored = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        stored.log_id().is_some().then(|| stored.membership().clone())
    }

    /// Leaves the group. Acknowledged entries are on disk, and nothing is acknowledged after this.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.view.begin_ending();
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(%error, "the Raft group did not stop as it should");
            }
            if seams::timeout(CLOSE_MAX, self.view.closed()).await.is_err() {
                tracing::warn!("the store was not closed in time");
            }
            let log = self.log.clone();
            match seams::spawn_blocking(move || log.close()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the Raft log was not closed cleanly; nothing that was acknowledged is lost")
                }
                Err(error) => tracing::warn!(%error, "the Raft log was not closed"),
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
                let (kind, then) = match is_too_early(&error) {
                    true => (ErrorKind::Unavailable, "; try again in a moment"),
                    false => (ErrorKind::Refused, ""),
                };
                Error::new(kind, format!("the members cannot be changed now: {why}{then}"))
            }
            RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
                Error::new(ErrorKind::Refused, format!("the members were changed meanwhile: {error}"))
            }
        }
    }

    fn not_leader(&self, forward: &ForwardToLeader<Types>) -> Error {
        let leader = match (forward.leader_id, &forward.leader_node) {
            (Some(id), Some(node)) if id.0 != self.me.now().node_id => {
                Some(wire::LeaderHint { id: id.0, address: node.address.clone() })
            }
            _ => None,
        };
        let text = match &leader {
            Some(leader) => format!("node {} at {} leads, not this one", leader.id, leader.address),
            None => "no leader is known at the moment".to_owned(),
        };
        Error::new(ErrorKind::NotLeader, text).with_leader(leader)
    }
}

pub(super) fn stopped(error: &dyn std::fmt::Display) -> Error {
    Error::new(ErrorKind::Stopped, format!("the node takes no part in its cluster any more: {error}"))
}
