//! Starts the background tasks of a node, and contains three of them. Each task is an endless loop.
//!
//! - `advance_time` acts on the leader. Only log entries move the time of a replica, so in an idle cluster no
//!   key would expire. When a deadline has passed, the task proposes a *clock entry*, which holds only the
//!   time. It also records the level of the members.
//! - `sweep_uploads` acts on the leader. It discards the pieces of long values whose upload was abandoned.
//! - `run_rounds`, which other files call the *maintenance loop*, acts on every node. It detects a failed
//!   Raft group and the removal of this node, starts snapshots, and checks members that have moved. On the
//!   leader it also completes half-done membership changes, promotes learners, and enables bundles.
//!
//! Invariant: these tasks never wait for a membership change in progress. They try again in the next round.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::wire::stage::Step;
use pentad_protocol::wire::{self, command, operation};

use super::snapshots::{release_deleted_files, save, wants_snapshot};
use super::{disk_space, health_monitor};
use crate::command::bundle;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::health::Health;
use crate::identity::Stage;
use crate::membership::{Membership, may_be_promoted};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State, idle_uploads};
use crate::requests::propose;
use crate::state::NodeState;

/// The pause between two checks for expired keys. Keys expire at most about this late.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two rounds of `run_rounds`.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// An upload counts as abandoned when it has made no progress for this long.
const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(300);
/// The pause between two checks for abandoned uploads.
const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Starts the tasks. They end with the runtime.
pub(crate) fn start(membership: &Arc<Membership>, health: &Arc<Health>) {
    let node = &membership.node;
    env::spawn(advance_time(Arc::clone(node)));
    env::spawn(sweep_uploads(Arc::clone(node)));
    env::spawn(release_deleted_files(Arc::clone(node)));
    env::spawn(run_rounds(Arc::clone(membership)));
    env::spawn(disk_space::run(Arc::clone(membership)));
    env::spawn(health_monitor::run(Arc::clone(health)));
}

/// On the leader: keeps the recorded level up to date, and proposes a clock entry whenever a key is due to
/// expire.
async fn advance_time(node: Arc<NodeState>) {
    let mut ticks = env::interval(CLOCK_INTERVAL);
    loop {
        ticks.tick().await;
        let Ok(group) = node.group() else { continue };
        let state = group.state();
        if !state.is_leader() {
            continue;
        }
        if let Err(error) = record_level(&group, &state).await {
            tracing::debug!(%error, "the level of the members was not recorded");
        }
        if planted(Bug::NoClockEntries) {
            continue;
        }
        let store = group.replica().store();
        if store.next_deadline().is_some_and(|deadline| deadline.0 <= group.time_now()) {
            let change = command::Kind::Clock(wire::Nothing {}).into();
            if let Err(error) = propose(&group, change).await {
                tracing::debug!(%error, "cannot advance the time of the cluster");
            }
        }
    }
}

/// Writes the level of the members into the log, if the recorded level is out of date.
async fn record_level(group: &Group, state: &State) -> Result<()> {
    let Some(level) = group.level_to_record(state)? else { return Ok(()) };
    let kind = Some(command::Kind::Clock(wire::Nothing {}));
    let command = wire::Command { time_ns: group.time_now(), request: None, kind, known_level: Some(level) };
    group.propose(command).await?;
    Ok(())
}

/// On the leader: discards abandoned uploads at regular intervals.
async fn sweep_uploads(node: Arc<NodeState>) {
    loop {
        env::sleep(UPLOAD_CHECK_INTERVAL).await;
        let Ok(group) = node.group() else { continue };
        if !group.is_leader() {
            continue;
        }
        if let Err(error) = discard_idle_uploads(&group).await {
            tracing::warn!(%error, "cannot discard an abandoned upload; retrying");
        }
    }
}

/// Proposes a discard for each upload that has been idle for `UPLOAD_IDLE_MAX`.
async fn discard_idle_uploads(group: &Group) -> Result<()> {
    let cutoff_ns = group.time_now().saturating_sub(UPLOAD_IDLE_MAX.as_secs() * NANOS_PER_SECOND);
    for upload in idle_uploads(&group.replica().store(), cutoff_ns)? {
        let stage = wire::Stage { upload, offset: 0, step: Some(Step::Discard(wire::Nothing {})) };
        let write =
            wire::Write { operations: vec![operation::Kind::Stage(stage).into()], ..Default::default() };
        propose(group, command::Kind::Write(write).into()).await?;
        tracing::info!("discarded an upload that was idle for five minutes");
    }
    Ok(())
}

/// Checks the Raft group, the snapshot and the members five times a second.
async fn run_rounds(membership: Arc<Membership>) {
    let node = Arc::clone(&membership.node);
    let mut ticks = env::interval(ROUND_INTERVAL);
    // The applied index at the last start of a snapshot. A failed snapshot is tried again only after the
    // next entry.
    let mut snapshot_started_at = None;
    let mut snapshot_task: Option<env::JoinHandle<()>> = None;
    let mut bundle_task = None;
    loop {
        ticks.tick().await;
        let Ok(group) = node.group() else { continue };
        let state = group.state();
        if let Some(why) = &state.stopped
            && !node.host.is_closing()
        {
            let text = format!("the node no longer takes part in its cluster: {why}");
            node.host.fail(Error::new(ErrorKind::Stopped, text).into());
            continue;
        }
        update_own_membership(&membership, &group, &state).await;

        let is_saving = snapshot_task.as_ref().is_some_and(|task| !task.is_finished());
        if !is_saving && wants_snapshot(&node, &group, &state) && snapshot_started_at != state.applied {
            snapshot_started_at = state.applied;
            snapshot_task = Some(env::spawn(save(Arc::clone(&node), group.clone())));
        }

        membership.settle_moves(&group, &state);
        if state.is_leader() {
            advance_membership(&membership, &group);
            if let Err(error) = enable_bundles(&group, &mut bundle_task) {
                tracing::warn!(%error, "cannot tell whether writes may share entries");
            }
        }
    }
}

/// Records that this node has become a member, or was removed, or is still a member after a false report.
async fn update_own_membership(membership: &Membership, group: &Group, state: &State) {
    let node = &membership.node;
    let me = node.me.now();
    if !node.me.is_member() && state.member(me.node_id).is_some() {
        let recorded = membership.become_member().await;
        if let Err(error) = recorded {
            node.host.fail(error.into());
        }
    }
    let is_removed = match planted(Bug::OlderMembersMeanRemoval) {
        true => !state.members.is_empty() && state.member(me.node_id).is_none(),
        false => group.replica().has_removed(me.node_id),
    };
    if me.stage == Stage::Member && is_removed {
        node.me.membership_status().note_removed(me.node_id);
    } else if state.is_leader() && state.confirmed.is_some_and(|ago| ago < node.timing.lease()) {
        // A majority has just confirmed this leader, so any report of its removal was premature. Older
        // versions report a removal before it is committed.
        group.revoke_false_removal();
    }
}

/// Proposes the first bundle of the cluster when it is due, unless `task` is still proposing it.
fn enable_bundles(group: &Group, task: &mut Option<env::JoinHandle<()>>) -> Result<()> {
    let is_due = group.review_bundles()?;
    let is_proposing = task.as_ref().is_some_and(|task| !task.is_finished());
    if is_due && !is_proposing {
        let group = group.clone();
        *task = Some(env::spawn(async move {
            match group.propose(bundle(Vec::new())).await {
                Ok(_) => tracing::info!("writes share entries from now on"),
                Err(error) => tracing::debug!(%error, "the first bundle has no result"),
            }
        }));
    }
    Ok(())
}

/// Starts at most one membership change: completes a half-done change, or else promotes a learner. The task
/// of the change holds the lock of membership changes.
///
/// Older versions change the voters in two steps. The first commits a joint configuration. The change is half
/// done if its leader was lost before the second.
fn advance_membership(membership: &Membership, group: &Group) {
    // A membership change in progress comes first.
    let Ok(change_guard) = Arc::clone(&membership.changing).try_lock_owned() else { return };
    let state = group.state();
    if state.is_half_changed && !planted(Bug::HalfChangeLeft) {
        let group = group.clone();
        env::spawn(async move {
            match group.finish_change().await {
                Ok(()) => tracing::info!("finished an interrupted membership change"),
                Err(error) => {
                    tracing::warn!(%error, "cannot finish an interrupted membership change; retrying")
                }
            }
            drop(change_guard);
        });
        return;
    }
    if state.is_changing {
        return;
    }
    let Some(id) = learner_to_promote(&membership.node, &state) else { return };
    let group = group.clone();
    env::spawn(async move {
        // A success needs no message here, because the health monitor of every node reports it.
        if let Err(error) = group.promote(id).await {
            tracing::warn!(node = id, %error, "cannot promote a learner; retrying");
        }
        drop(change_guard);
    });
}

/// The id of a learner that is meant to become a voter, and whose promotion is safe at this moment.
fn learner_to_promote(node: &NodeState, state: &State) -> Option<u32> {
    let me = node.me.now().node_id;
    let silent_max = node.timing.silent_max();
    for member in &state.members {
        let awaits_promotion = !member.is_voter && member.info.becomes_voter;
        if awaits_promotion && may_be_promoted(state, member.info.id, me, silent_max).is_ok() {
            return Some(member.info.id);
        }
    }
    None
}
