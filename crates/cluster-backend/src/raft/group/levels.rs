//! Keeps new kinds of commands away from members that run an older version, which would stop at them.
//!
//! Each kind of command has a level, a number that grows with the versions of Pentad. Every member knows
//! `LEVEL_MIN`, because `network/versions.rs` refuses older nodes. Before the leader proposes a command of a
//! higher level, it calls `require_level`, which waits and may refuse.
//!
//! The leader has two sources for the level of a member:
//!
//! - The *report*: a member names its level whenever it answers this leader.
//! - The *recorded level*, a `KnownLevel` in the store: a level that all members up to a certain id have
//!   reached. The leader writes it through the log, so that a later leader knows the level of a member that
//!   is down. In a cluster that was upgraded, it stays below `LEVEL_MIN` until every member has reported.
//!
//! Below level 4, a moved value counts towards the limit of a commit unless it is a stream, and the keys of overlapping
//! ranges count again. Stored logs must replay with the same results. So while the log records a lower level, replicas
//! count in that way, and keep the file of each long stream.
//!
//! Invariants: a report outweighs the recorded level, which covers no member that joined after it. A cluster
//! can go back to older nodes until it uses a higher level.

use pentad_protocol::wire::KnownLevel;
use pentad_protocol::{Failure, FailureKind};

use super::handle::Group;
use super::state::{MemberState, State};
use crate::error::{Error, ErrorKind, Result};
use crate::raft::replica::{known_level, used_level};

/// The highest level of commands that this program knows.
pub(crate) const LEVEL: u32 = 5;
/// The level of version 0.1.3, the oldest that can share a cluster with this program.
pub(crate) const LEVEL_MIN: u32 = 4;

/// The level of a member; `None` if neither a report nor the recorded level covers it.
fn level_of(member: &MemberState, recorded: KnownLevel) -> Option<u32> {
    // Ids only grow, so a member with a higher id has joined after the level was recorded.
    let is_covered = member.info.id <= recorded.highest_id;
    member.replication.level.or(is_covered.then_some(recorded.level))
}

/// Whether a report or the recorded level shows that `member` knows `level`.
fn knows_level(member: &MemberState, recorded: KnownLevel, level: u32) -> bool {
    level_of(member, recorded).is_some_and(|known| known >= level)
}

impl Group {
    /// Refuses a command of `level`, unless every member knows that level. Only the leader learns their levels.
    pub(crate) async fn require_level(&self, level: u32) -> Result<()> {
        // `admit_level` has kept older nodes out since the first use. So a silent new member is no obstacle.
        if used_level(&self.replica.store())? >= u64::from(level) {
            return Ok(());
        }
        let recorded = known_level(&self.replica.store())?;
        // A new leader has no reports yet. Wait until it knows enough for an answer.
        let is_decided = |state: &State| {
            let is_too_old =
                |member: &MemberState| member.replication.level.is_some_and(|known| known < level);
            !state.is_leader()
                || state.members.iter().any(is_too_old)
                || state.members.iter().all(|member| knows_level(member, recorded, level))
        };
        let state = self.wait_for(self.timing.silent_max(), is_decided).await.unwrap_or_else(|| self.state());
        if !state.is_leader() {
            let error = Error::new(ErrorKind::NotLeader, "this node does not lead");
            return Err(error.with_leader(state.leader_hint()));
        }
        let lacking = state.members.iter().filter(|member| !knows_level(member, recorded, level));
        // The error names a member that is certainly too old before a member that is only silent.
        match lacking.min_by_key(|member| member.replication.level.is_none()) {
            Some(member) => Err(self.level_error(member)),
            None => Ok(()),
        }
    }

    /// The error for a command that `member` is too old for, or may be too old for if it has not reported.
    fn level_error(&self, member: &MemberState) -> Error {
        let address = self.addresses.now(member.info.id, &member.info.address);
        let node = format!("node {} at {address}", member.info.id);
        if member.replication.level.is_some() {
            return Failure::needs_upgrade(&node).into();
        }
        let text = format!("{node} does not answer, and may be too old for this call; nothing was done");
        let action = format!("start {node}, upgrade it if it is older, or remove it");
        Failure::new(FailureKind::Unsupported, format!("{text}. Please {action}")).with_action(action).into()
    }

    /// The level that the leader has to record; `None` if the recorded level needs no update. That level can
    /// also fall, when a member reports an older version.
    ///
    /// For example, level 4 is recorded up to id 5. Member 6 joins and reports level 5, and the others still
    /// have level 4. Then level 4 is recorded up to id 6.
    pub(crate) fn level_to_record(&self, state: &State) -> Result<Option<KnownLevel>> {
        let recorded = known_level(&self.replica.store())?;
        // `None` is the minimum, so one member with an unknown level prevents an update.
        let lowest_level = state.members.iter().map(|member| level_of(member, recorded)).min().flatten();
        let Some(level) = lowest_level else { return Ok(None) };
        let highest_id = state.members.iter().map(|member| member.info.id).max().unwrap_or(0);
        // Level 0 allows no further commands, so it is not worth recording for new members.
        let covers_new_members = level > 0 && highest_id > recorded.highest_id;
        let is_outdated = level != recorded.level || covers_new_members;
        // A lone member knows its own level.
        let has_other_members = state.members.len() > 1;
        Ok((has_other_members && is_outdated).then_some(KnownLevel { level, highest_id }))
    }

    /// Refuses a new member at `address` if its `level` is too low for the commands that the cluster has
    /// used.
    pub(crate) fn admit_level(&self, address: &str, level: u32) -> Result<()> {
        if u64::from(level) >= used_level(&self.replica.store())? {
            return Ok(());
        }
        let text = format!(
            "the cluster has used commands that the node at {address} does not know; upgrade that node"
        );
        Err(Error::new(ErrorKind::Mismatch, text))
    }
}
