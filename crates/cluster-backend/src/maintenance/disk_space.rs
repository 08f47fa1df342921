//! Watches the disk of a node. It frees space before puts have to be refused, and reserves some blocks for
//! the next start.
//!
//! Three things can be freed: the part of the Raft log that a snapshot covers, even below the usual number of
//! kept entries; files of the store that only the snapshot still uses; and, when puts are refused, deleted
//! entries that only older sequences see. Invariant: log entries that a responding member still lacks are kept.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::Sequence;
use tokio::time::Instant;

use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::{Group, State};
use crate::state::Shared;

/// The pause between two checks of the free space.
const LOOK: Duration = Duration::from_millis(100);
/// The pause between two attempts to free space.
const MAKE_ROOM: Duration = Duration::from_secs(2);
/// How long the log may take to be purged.
const PURGED_MAX: Duration = Duration::from_secs(2);
/// How long unused files may take to disappear.
const GONE_MAX: Duration = Duration::from_secs(2);
/// The pause between two updates of the reserve for the next start.
const HOLD: Duration = Duration::from_secs(10);
/// The pause between two leadership transfers because of a full disk.
const PASS_ON: Duration = Duration::from_secs(30);

/// The last actions and their times.
struct Keeper {
    shared: Arc<Shared>,
    held_at: Option<Instant>,
    passed_on_at: Option<Instant>,
    made_room_at: Option<Instant>,
    /// The total bytes reclaimed by compaction at the last snapshot that was taken to free space.
    reclaimed_bytes: u64,
    was_low: bool,
    was_majority_low: bool,
}

/// Watches the disk until the runtime ends.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut ticks = env::interval(LOOK);
    let mut keeper = Keeper {
        shared,
        held_at: None,
        passed_on_at: None,
        made_room_at: None,
        reclaimed_bytes: 0,
        was_low: false,
        was_majority_low: false,
    };
    loop {
        ticks.tick().await;
        let Ok(group) = keeper.shared.group() else { continue };
        if let Err(error) = group.room().look() {
            tracing::debug!(%error, "how full the disk is stays unknown");
        }
        let state = group.state();
        if state.stopped.is_some() {
            continue;
        }
        keeper.look_at_others(&group, &state);
        if !group.room().is_scarce() {
            group.room().set_making_room(true);
        } else if is_due(keeper.made_room_at, MAKE_ROOM) {
            keeper.make_room(&group).await;
            keeper.made_room_at = Some(env::now());
        }
        keeper.tell(&group);
        keeper.hold(&group);
        keeper.pass_on(&group, &state).await;
    }
}

fn is_due(last: Option<Instant>, every: Duration) -> bool {
    last.is_none_or(|last| env::now() - last >= every)
}

impl Keeper {
    /// Records whether a majority of the voters has room for puts. This node counts as having room, because
    /// it checks its own disk separately.
    fn look_at_others(&mut self, group: &Group, state: &State) {
        let me = self.shared.me.now().node_id;
        let voters = || state.members.iter().filter(|member| member.is_voter);
        let have_room = voters().filter(|voter| voter.info.id == me || !group.is_disk_full(voter.info.id));
        let is_low = state.is_leader() && have_room.count() <= voters().count() / 2;
        group.room().set_majority_low(is_low);
        if is_low && !self.was_majority_low {
            let text =
                "the disks of other voters are nearly full: puts are refused until a majority has room";
            self.shared.telemetry.events.warn(text);
        }
        self.was_majority_low = is_low;
    }

    /// Reports once that the disk is almost full, and once that it has room again.
    fn tell(&mut self, group: &Group) {
        let (room, was_low) = (group.room(), self.was_low);
        self.was_low = room.is_low();
        let (events, free_mib) = (&self.shared.telemetry.events, room.free_bytes() >> 20);
        match (was_low, self.was_low) {
            (false, true) => events.warn(format!(
                "the disk is nearly full: puts are refused, reads and deletes go on; {free_mib} MiB are free"
            )),
            (true, false) => events.info(format!(
                "there is room on the disk again, and puts are taken; {free_mib} MiB are free"
            )),
            _ => {}
        }
    }

    async fn make_room(&mut self, group: &Group) {
        let room = group.room();
        let gives = self.give_up(group).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "no room was made");
            false
        });
        // Files disappear a little later than their last use.
        let until = env::now() + GONE_MAX;
        while room.look().is_ok() && room.is_low() && gives && env::now() < until {
            env::sleep(LOOK).await;
        }
        // Writes that wait for room continue now, with the result.
        room.set_making_room(!room.is_low());
    }

    /// Takes a snapshot if that releases space, then purges the log that it covers. Returns whether anything
    /// will be freed.
    async fn give_up(&mut self, group: &Group) -> Result<bool> {
        let store = group.view().store();
        let stats = store.stats();
        // A delete leaves the history only after further writes, which a full disk refuses. If the batch log
        // retains every commit, compaction could free nothing.
        let can_compact = stats.oldest_batch != Some(Sequence(1));
        if group.room().is_low() && can_compact && stats.held_bytes > stats.snapshot_bytes {
            store.forget_history();
        }
        let reclaimed_bytes = stats.compaction_reclaimed_bytes;
        let is_stale = reclaimed_bytes != self.reclaimed_bytes
            || group.view().unsaved_bytes() >= group.room().segment_bytes() / 2;
        if is_stale {
            self.snapshot(group).await?;
            self.reclaimed_bytes = reclaimed_bytes;
        }
        let state = group.state();
        let silent_max = self.shared.timing.silent_max();
        let lacking = state.members.iter().filter(|member| member.is_responsive(silent_max));
        let wanted_behind = lacking.map(|member| member.matched.unwrap_or(0)).min();
        let through =
            state.snapshot.map(|snapshot| wanted_behind.map_or(snapshot, |matched| matched.min(snapshot)));
        let Some(through) = through.filter(|through| state.purged < Some(*through)) else {
            return Ok(is_stale);
        };
        group.purge(through).await?;
        group.wait_for(PURGED_MAX, |state| state.purged >= Some(through)).await;
        Ok(true)
    }

    /// Takes a snapshot, also on a disk without a free block. Compaction may have taken the last ones, and its
    /// inputs stay until the older snapshot goes.
    async fn snapshot(&mut self, group: &Group) -> Result<()> {
        match group.snapshot_anew().await {
            Err(error) if error.kind() == ErrorKind::DiskFull => {}
            taken => return taken,
        }
        // The snapshot can link all sealed segments, so the ballast is enough for the rest of it.
        let store = group.view().store();
        let sealed = env::spawn_blocking(move || store.seal_segment()).await;
        sealed.map_err(|_| Error::new(ErrorKind::Stopped, "the node is shutting down"))??;
        self.shared.directory.give_up_ballast();
        let taken = group.snapshot_anew().await;
        group.room().look()?;
        self.hold_now(group);
        taken
    }

    /// Reserves room for the next start, unless the disk is too full.
    fn hold(&mut self, group: &Group) {
        if group.room().is_low() || !is_due(self.held_at, HOLD) {
            return;
        }
        self.hold_now(group);
    }

    fn hold_now(&mut self, group: &Group) {
        self.held_at = Some(env::now());
        let node_bytes = group.view().store().stats().disk_bytes;
        if let Err(error) = self.shared.directory.hold_ballast(node_bytes) {
            tracing::debug!(%error, "no room is held for the next start");
        }
    }

    /// Transfers the leadership if this node has no room and a majority has.
    async fn pass_on(&mut self, group: &Group, state: &State) {
        let me = self.shared.me.now().node_id;
        let others = state.members.iter().filter(|member| member.is_voter && member.info.id != me);
        let silent_max = self.shared.timing.silent_max();
        let have_room: Vec<u32> = others
            .filter(|other| other.is_responsive(silent_max) && !group.is_disk_full(other.info.id))
            .map(|other| other.info.id)
            .collect();
        let voters = state.members.iter().filter(|member| member.is_voter).count();
        let is_full = state.is_leader() && group.room().is_full();
        if !is_full || have_room.len() <= voters / 2 || !is_due(self.passed_on_at, PASS_ON) {
            return;
        }
        self.passed_on_at = Some(env::now());
        match self.shared.pass_on(group, have_room.first().copied()).await {
            Ok(leader) => {
                tracing::info!(node = leader.id, "another node leads now, which has room on its disk")
            }
            Err(error) => tracing::warn!(%error, "no node with room on its disk took the lead over"),
        }
    }
}
