//! Watches the disk of a node. It frees space before puts have to be refused, and reserves some blocks for
//! the next start.
//!
//! Three things can be freed: the part of the Raft log that a snapshot covers, even below the usual number of
//! kept entries; files of the store that only the snapshot still uses; and, when puts are refused, deleted
//! entries that only older sequences see. Invariant: log entries that a responding member still lacks are kept,
//! within the usual limits of the log.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::Sequence;
use tokio::time::Instant;

use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::membership::Membership;
use crate::raft::{Group, State};

/// The pause between two checks of the free space.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The pause between two attempts to free space.
const RECLAIM_EVERY: Duration = Duration::from_secs(2);
/// How long the log may take to be purged.
const PURGED_MAX: Duration = Duration::from_secs(2);
/// How long unused files may take to disappear.
const REMOVAL_MAX: Duration = Duration::from_secs(2);
/// The pause between two updates of the reserve for the next start.
const BALLAST_EVERY: Duration = Duration::from_secs(10);
/// The pause between two leadership transfers because of a full disk.
const TRANSFER_EVERY: Duration = Duration::from_secs(30);

/// The last actions and their times.
struct SpaceManager {
    membership: Arc<Membership>,
    ballast_at: Option<Instant>,
    transferred_at: Option<Instant>,
    reclaimed_at: Option<Instant>,
    /// The total bytes reclaimed by compaction at the last snapshot that was taken to free space.
    reclaimed_bytes: u64,
    has_reclaim_failed: bool,
    was_low: bool,
    was_majority_low: bool,
}

/// Watches the disk until the runtime ends.
pub(crate) async fn run(membership: Arc<Membership>) {
    let mut ticks = env::interval(CHECK_EVERY);
    let mut manager = SpaceManager {
        membership,
        ballast_at: None,
        transferred_at: None,
        reclaimed_at: None,
        reclaimed_bytes: 0,
        has_reclaim_failed: false,
        was_low: false,
        was_majority_low: false,
    };
    loop {
        ticks.tick().await;
        let Ok(group) = manager.membership.node.group() else { continue };
        if let Err(error) = group.space().measure() {
            tracing::debug!(%error, "cannot measure the free space on the disk");
        }
        let state = group.state();
        if state.stopped.is_some() {
            continue;
        }
        manager.check_voters(&group, &state);
        if !group.space().is_scarce() {
            group.space().set_reclaiming(true);
        } else if is_due(manager.reclaimed_at, RECLAIM_EVERY) {
            manager.reclaim(&group).await;
            manager.reclaimed_at = Some(env::now());
        }
        manager.report(&group);
        manager.refresh_ballast(&group).await;
        manager.transfer_if_full(&group, &state).await;
    }
}

fn is_due(last: Option<Instant>, every: Duration) -> bool {
    last.is_none_or(|last| env::now() - last >= every)
}

/// The last entry that the node may purge to free space. Entries that a responsive member lacks stay, within the usual
/// limits of the log.
fn last_purgeable(group: &Group, state: &State, silent_max: Duration) -> Option<u64> {
    let snapshot = state.snapshot?;
    let responsive = state.members.iter().filter(|member| member.is_responsive(silent_max));
    let slowest_matched = responsive.map(|member| member.matched.unwrap_or(0)).min();
    let through = slowest_matched.map_or(snapshot, |matched| matched.min(snapshot));
    // The log beyond the usual limits may have stayed for a member that catches up.
    Some(through).max(group.usual_cut(snapshot))
}

impl SpaceManager {
    /// Records whether a majority of the voters has space for puts. This node counts as having space, because
    /// it checks its own disk separately.
    fn check_voters(&mut self, group: &Group, state: &State) {
        let me = self.membership.node.me.now().node_id;
        let voters = || state.members.iter().filter(|member| member.is_voter);
        let have_space = voters().filter(|voter| voter.info.id == me || !group.is_disk_full(voter.info.id));
        let is_low = state.is_leader() && have_space.count() <= voters().count() / 2;
        group.space().set_majority_low(is_low);
        if is_low && !self.was_majority_low {
            let text =
                "the disks of other voters are nearly full: puts are refused until a majority has free space";
            self.membership.node.host.telemetry.events.warn(text);
        }
        self.was_majority_low = is_low;
    }

    /// Reports once that the disk is almost full, and once that it has space again.
    fn report(&mut self, group: &Group) {
        let space = group.space();
        let was_low = self.was_low;
        self.was_low = space.is_low();
        let events = &self.membership.node.host.telemetry.events;
        let free_mib = space.free_bytes() >> 20;
        match (was_low, self.was_low) {
            (false, true) => events.warn(format!(
                "the disk is nearly full: puts are refused, reads and deletes continue; {free_mib} MiB are free"
            )),
            (true, false) => events.info(format!(
                "the disk has free space again, and puts are accepted; {free_mib} MiB are free"
            )),
            _ => {}
        }
    }

    async fn reclaim(&mut self, group: &Group) {
        let space = group.space();
        let reclaimed = self.snapshot_and_purge(group).await;
        if let Err(error) = &reclaimed
            && !self.has_reclaim_failed
        {
            tracing::warn!(%error, "cannot free disk space; retrying");
        }
        self.has_reclaim_failed = reclaimed.is_err();
        let frees_space = reclaimed.unwrap_or(false);
        // Files disappear a little later than their last use.
        let deadline = env::now() + REMOVAL_MAX;
        while space.measure().is_ok() && space.is_low() && frees_space && env::now() < deadline {
            env::sleep(CHECK_EVERY).await;
        }
        // Writes that wait for space continue now, with the result.
        space.set_reclaiming(!space.is_low());
    }

    /// Takes a snapshot if that releases space, then purges the log that it covers. Returns whether anything
    /// will be freed.
    async fn snapshot_and_purge(&mut self, group: &Group) -> Result<bool> {
        let store = group.view().store();
        let stats = store.stats();
        // A delete leaves the history only after further writes, which a full disk refuses. If the batch log
        // retains every commit, compaction could free nothing.
        let can_compact = stats.oldest_batch != Some(Sequence(1));
        if group.space().is_low() && can_compact && stats.held_bytes > stats.snapshot_bytes {
            store.forget_history();
        }
        let reclaimed_bytes = stats.compaction_reclaimed_bytes;
        let is_stale = reclaimed_bytes != self.reclaimed_bytes
            || group.obsolete_snapshot_bytes()? > 0
            || group.view().unsaved_bytes() >= group.space().segment_bytes() / 2;
        if is_stale {
            self.snapshot(group).await?;
            self.reclaimed_bytes = reclaimed_bytes;
        }
        let state = group.state();
        let through = last_purgeable(group, &state, self.membership.node.timing.silent_max());
        let Some(through) = through.filter(|through| state.purged < Some(*through)) else {
            return Ok(is_stale);
        };
        group.purge(through).await?;
        group.wait_for(PURGED_MAX, |state| state.purged >= Some(through)).await;
        Ok(true)
    }

    /// Takes a snapshot, also on a disk without a free block. Compaction may have taken the last blocks, and its
    /// inputs stay until the older snapshot goes.
    async fn snapshot(&mut self, group: &Group) -> Result<()> {
        match group.force_snapshot().await {
            Err(error) if error.kind() == ErrorKind::DiskFull => {}
            taken => return taken,
        }
        // The snapshot can link all sealed segments, so little space is enough for the rest of it. A node that has
        // started on a full disk has no ballast, so the store lends some of its reserve too.
        let store = group.view().store();
        let membership = Arc::clone(&self.membership);
        let make_space = move || -> pentad_engine::Result<_> {
            store.seal_segment()?;
            let loan = store.lend_reserve()?;
            membership.node.directory.release_ballast();
            Ok(loan)
        };
        let sealed = env::spawn_blocking(make_space).await;
        let loan = sealed.map_err(|_| Error::new(ErrorKind::Stopped, "the node is shutting down"))??;
        let taken = group.force_snapshot().await;
        drop(loan);
        group.space().measure()?;
        self.reserve_ballast(group).await;
        taken
    }

    /// Reserves space for the next start, unless the disk is too full.
    async fn refresh_ballast(&mut self, group: &Group) {
        if group.space().is_low() || !is_due(self.ballast_at, BALLAST_EVERY) {
            return;
        }
        self.reserve_ballast(group).await;
    }

    async fn reserve_ballast(&mut self, group: &Group) {
        self.ballast_at = Some(env::now());
        let node_bytes = group.view().store().stats().disk_bytes;
        let membership = Arc::clone(&self.membership);
        let reserve = move || membership.node.directory.reserve_ballast_blocks(node_bytes);
        // The task itself fails only while the node shuts down.
        if let Ok(Err(error)) = env::spawn_blocking(reserve).await {
            tracing::debug!(%error, "cannot reserve disk space for the next start");
        }
    }

    /// Transfers the leadership if this node has no space and a majority has.
    async fn transfer_if_full(&mut self, group: &Group, state: &State) {
        let me = self.membership.node.me.now().node_id;
        let others = state.members.iter().filter(|member| member.is_voter && member.info.id != me);
        let silent_max = self.membership.node.timing.silent_max();
        let have_space: Vec<u32> = others
            .filter(|other| other.is_responsive(silent_max) && !group.is_disk_full(other.info.id))
            .map(|other| other.info.id)
            .collect();
        let voters = state.members.iter().filter(|member| member.is_voter).count();
        let is_full = state.is_leader() && group.space().is_full();
        if !is_full || have_space.len() <= voters / 2 || !is_due(self.transferred_at, TRANSFER_EVERY) {
            return;
        }
        self.transferred_at = Some(env::now());
        match self.membership.hand_over_leadership(group, have_space.first().copied()).await {
            Ok(leader) => {
                tracing::info!(node = leader.id, "the leadership has moved to a node with free disk space")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot transfer the leadership to a node with free disk space")
            }
        }
    }
}
