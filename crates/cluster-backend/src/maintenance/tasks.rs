//! Starts the maintenance tasks, and runs the small ones:
//!
//! - propose a clock entry when a key expires, and record the level of the members;
//! - allow bundles when all members know them;
//! - discard abandoned uploads;
//! - promote learners that have caught up, and finish a membership change that a former leader left half
//!   done;
//! - start a snapshot before the log grows too long;
//! - detect a failed Raft group, and the removal of this node.
//!
//! Invariant: these tasks never wait for a membership change in progress. They try again in the next round.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::stage::Step;
use pentad_protocol::wire::complete::{command, operation};

use super::snapshots::{release_deleted_files, save, wants_snapshot};
use super::{disk_space, health_monitor};
use crate::command::bundle;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::health::Health;
use crate::identity::Stage;
use crate::membership::{Membership, may_be_promoted};
use crate::planted::{Bug, planted};
use crate::raft::{Group, MemberState, State, idle_uploads};
use crate::requests::propose;
use crate::state::NodeState;

/// The pause between two checks for expired keys. Keys expire at most about this late.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two rounds of the other tasks.
const ROUND: Duration = Duration::from_millis(200);
/// How long an upload may have no step, and the pause between two checks for that.
const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(300);
const UPLOAD_CHECK: Duration = Duration::from_secs(10);

/// Starts the tasks. They end with the runtime.
pub(crate) fn start(membership: &Arc<Membership>, health: &Arc<Health>) {
    let node = &membership.node;
    env::spawn(clock(Arc::clone(node)));
    env::spawn(uploads(Arc::clone(node)));
    env::spawn(release_deleted_files(Arc::clone(node)));
    env::spawn(rounds(Arc::clone(membership)));
    env::spawn(disk_space::run(Arc::clone(membership)));
    env::spawn(health_monitor::run(Arc::clone(health)));
}

/// Proposes a clock entry if a deadline has passed since the last applied time.
async fn clock(node: Arc<NodeState>) {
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
        let store = group.view().store();
        if store.next_deadline().is_some_and(|deadline| deadline.0 <= group.time_now()) {
            let change = command::Kind::Clock(wire::Nothing {}).into();
            if let Err(error) = propose(&group, change).await {
                tracing::debug!(%error, "cannot advance the time of the cluster");
            }
        }
    }
}

async fn record_level(group: &Group, state: &State) -> Result<()> {
    let Some(known) = group.level_to_record(state)? else { return Ok(()) };
    let kind = Some(command::Kind::Clock(wire::Nothing {}));
    let command = wire::Command { time_ns: group.time_now(), request: None, kind, known_level: Some(known) };
    group.propose(command).await?;
    Ok(())
}

async fn uploads(node: Arc<NodeState>) {
    loop {
        env::sleep(UPLOAD_CHECK).await;
        let Ok(group) = node.group() else { continue };
        if !group.is_leader() {
            continue;
        }
        if let Err(error) = discard_idle_uploads(&group).await {
            tracing::warn!(%error, "cannot discard an abandoned upload; retrying");
        }
    }
}

async fn discard_idle_uploads(group: &Group) -> Result<()> {
    let since_ns = group.time_now().saturating_sub(UPLOAD_IDLE_MAX.as_secs() * 1_000_000_000);
    for upload in idle_uploads(&group.view().store(), since_ns)? {
        let stage = wire::Stage { upload, offset: 0, step: Some(Step::Discard(wire::Nothing {})) };
        let write =
            wire::Write { operations: vec![operation::Kind::Stage(stage).into()], ..Default::default() };
        propose(group, command::Kind::Write(write).into()).await?;
        tracing::info!("discarded an upload that was idle for five minutes");
    }
    Ok(())
}

async fn rounds(membership: Arc<Membership>) {
    let node = Arc::clone(&membership.node);
    let mut ticks = env::interval(ROUND);
    let mut asked_at = None;
    let mut saving: Option<env::JoinHandle<()>> = None;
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
        settle_own_membership(&membership, &group, &state).await;
        let is_saving = saving.as_ref().is_some_and(|saving| !saving.is_finished());
        if !is_saving && wants_snapshot(&node, &group, &state) && asked_at != state.applied {
            asked_at = state.applied;
            saving = Some(env::spawn(save(Arc::clone(&node), group.clone())));
        }
        membership.settle_moves(&group, &state);
        if state.is_leader() {
            settle_members(&membership, &group);
            if let Err(error) = settle_bundles(&membership, &group) {
                tracing::warn!(%error, "cannot tell whether writes may share entries");
            }
        }
    }
}

/// Records that this node has become a member, or was removed, or is still a member after a false report.
async fn settle_own_membership(membership: &Membership, group: &Group, state: &State) {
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
        false => group.view().has_removed(me.node_id),
    };
    if me.stage == Stage::Member && is_removed {
        node.me.membership_status().note_removed(me.node_id);
    } else if state.is_leader() && state.confirmed.is_some_and(|ago| ago < node.timing.lease()) {
        group.revoke_false_removal();
    }
}

/// Proposes the first bundle of the cluster when it is due. No older node can join meanwhile.
fn settle_bundles(membership: &Membership, group: &Group) -> Result<()> {
    let changing = Arc::clone(&membership.changing).try_lock_owned();
    let is_due = group.review_bundles()?;
    if is_due && let Ok(changing) = changing {
        let group = group.clone();
        let limit = membership.node.timing.silent_max();
        env::spawn(async move {
            match env::timeout(limit, group.propose(bundle(Vec::new()))).await {
                Ok(Ok(_)) => tracing::info!("writes share entries from now on; older versions cannot join"),
                _ => tracing::debug!("the first bundle has no result"),
            }
            drop(changing);
        });
    }
    Ok(())
}

/// Finishes a half-done change, or promotes one learner that is due and up to date.
fn settle_members(membership: &Membership, group: &Group) {
    // A membership change in progress comes first.
    let Ok(changing) = Arc::clone(&membership.changing).try_lock_owned() else { return };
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
            drop(changing);
        });
        return;
    }
    let me = membership.node.me.now().node_id;
    let silent_max = membership.node.timing.silent_max();
    let ready = |member: &&MemberState| {
        !member.is_voter
            && member.info.becomes_voter
            && may_be_promoted(&state, member.info.id, me, silent_max).is_ok()
    };
    if state.is_changing {
        return;
    }
    let Some(id) = state.members.iter().find(ready).map(|member| member.info.id) else { return };
    let group = group.clone();
    env::spawn(async move {
        match group.promote(id).await {
            // The health monitor reports the promotion on every node.
            Ok(()) => {}
            Err(error) => {
                tracing::warn!(node = id, %error, "cannot promote a learner; retrying")
            }
        }
        drop(changing);
    });
}
