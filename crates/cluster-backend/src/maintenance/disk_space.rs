//! The background task that watches the disk of a node. It frees space before puts have to be refused, and
//! reserves some blocks for the next start.
//!
//! `disk/space.rs` says when a disk is scarce, low or full. On a low disk, a put waits for this task to free
//! space. If the task has tried in vain, it calls `set_reclaiming(false)`: the disk is then full, and puts
//! are refused at once. The *ballast* is a file that holds blocks for the next start. Every 100 ms the task
//! does this:
//!
//! 1. It measures the free space. On the leader, it also checks whether a majority of the voters has space.
//! 2. If the disk is scarce, it tries to free space, at most every two seconds.
//! 3. It reports to the operator when the disk becomes low, and when it recovers.
//! 4. It lets the ballast grow with the node.
//! 5. If this node leads and its disk is full, it hands the leadership to a voter with space.
//!
//! Three things can be freed:
//!
//! - the part of the Raft log that a snapshot covers, even below the usual number of kept entries;
//! - files that the store has replaced, and that only the last snapshot still links to;
//! - on a low disk, the *history*: replaced and deleted entries that only reads of older commits see.
//!
//! Invariant: log entries that a responding member still lacks are kept, within the usual limits of the log.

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
const PURGE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long unused files may take to disappear.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause between two updates of the ballast.
const BALLAST_EVERY: Duration = Duration::from_secs(10);
/// The pause between two leadership transfers because of a full disk.
const TRANSFER_EVERY: Duration = Duration::from_secs(30);
const MIB: u64 = 1 << 20;

/// The state that the task keeps between two checks.
struct SpaceManager {
    /// Gives access to the node, and transfers the leadership.
    membership: Arc<Membership>,
    /// The time of the last update of the ballast.
    ballast_at: Option<Instant>,
    /// The time of the last attempt to transfer the leadership.
    transferred_at: Option<Instant>,
    /// The time of the last attempt to free space.
    reclaimed_at: Option<Instant>,
    /// The total bytes that compaction had reclaimed at the last snapshot that was taken to free space.
    reclaimed_bytes: u64,
    /// Whether the last attempt to free space has failed. Only the first failure in a row is logged.
    has_reclaim_failed: bool,
    /// Whether the disk was low at the last check. Only a change is reported.
    was_low: bool,
    /// Whether a majority lacked space at the last check.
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
            // When the disk next becomes low, puts wait for an attempt to free space.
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

/// Whether an action is due that last ran at `last`, or never.
fn is_due(last: Option<Instant>, every: Duration) -> bool {
    last.is_none_or(|last| env::now() - last >= every)
}

/// The last entry that the node may purge to free space; `None` without a snapshot. Entries that a responsive
/// member lacks stay, within the usual limits of the log. A follower sees no member as responsive, so it
/// purges all that its snapshot covers.
///
/// For example, the snapshot ends at entry 50,000, and the log usually keeps 10,000 covered entries. If the
/// slowest member is at 45,000, the result is 45,000. If it is at 30,000, the result is 40,000.
fn last_purgeable(group: &Group, state: &State, silent_max: Duration) -> Option<u64> {
    let snapshot = state.snapshot?;
    let responsive = state.members.iter().filter(|member| member.is_responsive(silent_max));
    let slowest_matched = responsive.map(|member| member.matched.unwrap_or(0)).min();
    let unneeded_through = slowest_matched.map_or(snapshot, |matched| matched.min(snapshot));
    // The log may have grown beyond its usual limits for a member that catches up. That excess goes in any
    // case.
    let usual_cut = group.usual_cut(snapshot);
    usual_cut.max(Some(unneeded_through))
}

impl SpaceManager {
    /// Records whether a majority of the voters has space for puts. This node counts as having space, because
    /// it checks its own disk separately.
    fn check_voters(&mut self, group: &Group, state: &State) {
        let me = self.membership.node.me.now().node_id;
        let voters = || state.members.iter().filter(|member| member.is_voter);
        let with_space = voters().filter(|voter| voter.info.id == me || !group.is_disk_full(voter.info.id));
        // Only the leader hears of the other disks.
        let is_majority_low = state.is_leader() && with_space.count() <= voters().count() / 2;
        group.space().set_majority_low(is_majority_low);
        if is_majority_low && !self.was_majority_low {
            let text =
                "the disks of other voters are nearly full: puts are refused until a majority has free space";
            self.membership.node.host.telemetry.events.warn(text);
        }
        self.was_majority_low = is_majority_low;
    }

    /// Reports once that the disk is almost full, and once that it has space again.
    fn report(&mut self, group: &Group) {
        let space = group.space();
        let was_low = self.was_low;
        let is_low = space.is_low();
        self.was_low = is_low;
        let events = &self.membership.node.host.telemetry.events;
        let free_mib = space.free_bytes() / MIB;
        match (was_low, is_low) {
            (false, true) => events.warn(format!(
                "the disk is nearly full: puts are refused, reads and deletes continue; {free_mib} MiB are free"
            )),
            (true, false) => events.info(format!(
                "the disk has free space again, and puts are accepted; {free_mib} MiB are free"
            )),
            _ => {}
        }
    }

    /// Makes one attempt to free space, and waits for its effect.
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
        let deadline = env::now() + REMOVAL_WAIT_MAX;
        while space.measure().is_ok() {
            let expects_more_space = frees_space && space.is_low();
            if !expects_more_space || env::now() >= deadline {
                break;
            }
            env::sleep(CHECK_EVERY).await;
        }
        // If the disk is still low, this ends the wait of the writes that hope for space, and they are
        // refused.
        space.set_reclaiming(!space.is_low());
    }

    /// Takes a snapshot if that releases space, then purges the log that it covers. Returns whether anything
    /// will be freed.
    async fn snapshot_and_purge(&mut self, group: &Group) -> Result<bool> {
        let store = group.replica().store();
        let stats = store.stats();
        // Deleted entries stay in the history until further writes push them out, and a low disk refuses
        // those writes. So the history has to end here. That is useless if the store still retains its very
        // first commit for watches, because compaction could then free nothing.
        let can_compact = stats.oldest_batch != Some(Sequence(1));
        // `held_bytes` are replaced entries that stay readable. Open views need `snapshot_bytes` of them in
        // any case. That field means the read snapshots of the engine, and not the snapshot of Raft.
        let history_takes_space = stats.held_bytes > stats.snapshot_bytes;
        if group.space().is_low() && can_compact && history_takes_space {
            store.forget_history();
        }

        let reclaimed_bytes = stats.compaction_reclaimed_bytes;
        let needs_snapshot = self.would_snapshot_free_space(group, reclaimed_bytes)?;
        if needs_snapshot {
            self.snapshot(group).await?;
            self.reclaimed_bytes = reclaimed_bytes;
        }

        let state = group.state();
        let Some(through) = last_purgeable(group, &state, self.membership.node.timing.silent_max()) else {
            return Ok(needs_snapshot);
        };
        let is_purged_already = state.purged >= Some(through);
        if is_purged_already {
            return Ok(needs_snapshot);
        }
        group.purge(through).await?;
        group.wait_for(PURGE_WAIT_MAX, |state| state.purged >= Some(through)).await;
        Ok(true)
    }

    /// Whether a new snapshot would release files or log. `reclaimed_bytes` is the present total of
    /// compaction.
    fn would_snapshot_free_space(&self, group: &Group, reclaimed_bytes: u64) -> Result<bool> {
        // The last snapshot may link to segments that the store has compacted or deleted since.
        let has_compacted = reclaimed_bytes != self.reclaimed_bytes;
        if has_compacted || group.obsolete_snapshot_bytes()? > 0 {
            return Ok(true);
        }
        // The log after the last snapshot can be purged only after a new one.
        let bytes_since_snapshot = group.replica().unsaved_bytes();
        Ok(bytes_since_snapshot >= group.space().segment_bytes() / 2)
    }

    /// Takes a snapshot, even on a disk without a free block. Compaction may have used the last blocks, and
    /// the segments that it has replaced stay until a new snapshot replaces the old one.
    async fn snapshot(&mut self, group: &Group) -> Result<()> {
        match group.force_snapshot().await {
            Err(error) if error.kind() == ErrorKind::DiskFull => {}
            taken => return taken,
        }
        // A snapshot links sealed segments and copies only the active one. So the store seals that segment,
        // and the rest of the snapshot needs little space. The ballast supplies that space. A node that has
        // started on a full disk has no ballast, so the store also lends a part of its own reserve.
        let store = group.replica().store();
        let membership = Arc::clone(&self.membership);
        let make_space = move || -> pentad_engine::Result<_> {
            store.seal_segment()?;
            let loan = store.lend_reserve()?;
            membership.node.directory.release_ballast();
            Ok(loan)
        };
        let made_space = env::spawn_blocking(make_space).await;
        let loan = made_space.map_err(|_| Error::new(ErrorKind::Stopped, "the node is shutting down"))??;
        let taken = group.force_snapshot().await;
        drop(loan);
        group.space().measure()?;
        self.reserve_ballast(group).await;
        taken
    }

    /// Updates the ballast if that is due, unless the disk is low.
    async fn refresh_ballast(&mut self, group: &Group) {
        if group.space().is_low() || !is_due(self.ballast_at, BALLAST_EVERY) {
            return;
        }
        self.reserve_ballast(group).await;
    }

    /// Sizes the ballast for the present size of the store.
    async fn reserve_ballast(&mut self, group: &Group) {
        self.ballast_at = Some(env::now());
        let node_bytes = group.replica().store().stats().disk_bytes;
        let membership = Arc::clone(&self.membership);
        let reserve = move || membership.node.directory.reserve_ballast_blocks(node_bytes);
        // The outer error, that of the blocking task, occurs only while the node shuts down.
        if let Ok(Err(error)) = env::spawn_blocking(reserve).await {
            tracing::debug!(%error, "cannot reserve disk space for the next start");
        }
    }

    /// Transfers the leadership if this leader has failed to free space, and the responsive voters with space
    /// are a majority.
    async fn transfer_if_full(&mut self, group: &Group, state: &State) {
        let me = self.membership.node.me.now().node_id;
        let others = state.members.iter().filter(|member| member.is_voter && member.info.id != me);
        let silent_max = self.membership.node.timing.silent_max();
        let candidates: Vec<u32> = others
            .filter(|other| other.is_responsive(silent_max) && !group.is_disk_full(other.info.id))
            .map(|other| other.info.id)
            .collect();
        let voters = state.members.iter().filter(|member| member.is_voter).count();
        let is_full_leader = state.is_leader() && group.space().is_full();
        let majority_has_space = candidates.len() > voters / 2;
        let should_transfer = is_full_leader && majority_has_space;
        if !should_transfer || !is_due(self.transferred_at, TRANSFER_EVERY) {
            return;
        }
        self.transferred_at = Some(env::now());
        match self.membership.hand_over_leadership(group, candidates.first().copied()).await {
            Ok(leader) => {
                tracing::info!(node = leader.id, "the leadership has moved to a node with free disk space")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot transfer the leadership to a node with free disk space")
            }
        }
    }
}
