//! Keeps new kinds of commands away from members that run an older version, which would stop at them.
//!
//! Each kind of command has a *level*, a number that grows with the versions of Pentad. Every version knows
//! level 0. The leader proposes a command only if every member knows its level. A caller that has no other
//! way uses `require_level`, which waits and may refuse. A caller that can fall back to an older form asks
//! `all_know`, which answers at once.
//!
//! The leader has two sources for the level of a member:
//!
//! - The *report*: a member names its level whenever it answers this leader.
//! - The *record*, a `KnownLevel` in the store: a level that all members up to a certain id have reached. The
//!   leader writes it through the log, so that a later leader knows the level of a member that is down.
//!
//! *Bundles*, log entries that several writes share, have level 2 and begin in steps. Two writes wait
//! together, which makes bundles wanted. The leader then proposes an empty first bundle. Once that is
//! applied, writes are bundled, and the cluster admits no node below level 2.
//!
//! Invariants: a report outweighs the record. The record covers no member that joined after it. Older nodes
//! ignore the record, so a cluster can go back to them until it uses a higher level.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use pentad_protocol::wire::KnownLevel;
use pentad_protocol::{Failure, FailureKind};

use super::handle::Group;
use super::state::{MemberState, State};
use crate::error::{Error, ErrorKind, Result};
use crate::raft::replica::{has_bundles, known_level, used_level};

/// The highest level of commands that this program knows.
pub(crate) const LEVEL: u32 = 4;
/// The level of bundles.
const BUNDLE_LEVEL: u32 = 2;
/// The value of `Bundling::term` while bundles are not allowed. No leader has this term.
const NO_TERM: u64 = 0;

/// Whether the leader bundles writes.
#[derive(Default)]
pub(super) struct Bundling {
    /// Whether two writes have ever waited together. Until then the cluster stays open to older nodes.
    is_wanted: AtomicBool,
    /// The term in which bundles are allowed, or `NO_TERM`. The permission ends with the term, because the
    /// leader of another term may have admitted an older node.
    term: AtomicU64,
}

impl Bundling {
    /// Returns whether writes may share an entry in `term`, and notes that bundles are wanted.
    pub(super) fn ask(&self, term: u64) -> bool {
        self.is_wanted.store(true, Relaxed);
        self.term.load(Relaxed) == term
    }
}

/// The level of a member; `None` if neither a report nor the record has it.
fn level_of(member: &MemberState, record: KnownLevel) -> Option<u32> {
    // Ids only grow, so a member with a higher id has joined after the record was written.
    let is_covered = member.info.id <= record.highest_id;
    member.replication.level.or(is_covered.then_some(record.level))
}

/// Whether a report or the record shows that `member` knows `level`.
fn knows_level(member: &MemberState, record: KnownLevel, level: u32) -> bool {
    level_of(member, record).is_some_and(|known| known >= level)
}

impl Group {
    /// Refuses a command of `level`, unless this node leads and every member knows that level.
    pub(crate) async fn require_level(&self, level: u32) -> Result<()> {
        let record = known_level(&self.view.store())?;
        // A new leader has no reports yet. Wait until it knows enough for an answer.
        let is_decided = |state: &State| {
            let is_too_old =
                |member: &MemberState| member.replication.level.is_some_and(|known| known < level);
            !state.is_leader()
                || state.members.iter().any(is_too_old)
                || state.members.iter().all(|member| knows_level(member, record, level))
        };
        let state = self.wait_for(self.timing.silent_max(), is_decided).await.unwrap_or_else(|| self.state());
        if !state.is_leader() {
            let error = Error::new(ErrorKind::NotLeader, "this node does not lead");
            return Err(error.with_leader(state.leader_hint()));
        }
        let lacking = state.members.iter().filter(|member| !knows_level(member, record, level));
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

    /// Whether every member is known to understand commands of `level`.
    pub(crate) fn all_know(&self, level: u32) -> Result<bool> {
        let record = known_level(&self.view.store())?;
        Ok(self.state().members.iter().all(|member| knows_level(member, record, level)))
    }

    /// The new record that the leader has to propose; `None` if the stored record needs no update. The level
    /// of the record can also fall, when a member reports an older version.
    ///
    /// For example, the record says level 3 up to id 5. Member 6 joins and reports level 4, and the others
    /// still have level 3. The new record says level 3 up to id 6.
    pub(crate) fn level_to_record(&self, state: &State) -> Result<Option<KnownLevel>> {
        let record = known_level(&self.view.store())?;
        // `None` is the minimum, so one member with an unknown level prevents a new record.
        let lowest_level = state.members.iter().map(|member| level_of(member, record)).min().flatten();
        let Some(level) = lowest_level else { return Ok(None) };
        let highest_id = state.members.iter().map(|member| member.info.id).max().unwrap_or(0);
        // Level 0 allows no further commands, so it is not worth recording for new members.
        let covers_new_members = level > 0 && highest_id > record.highest_id;
        let is_outdated = level != record.level || covers_new_members;
        // A lone member knows its own level.
        let has_other_members = state.members.len() > 1;
        Ok((has_other_members && is_outdated).then_some(KnownLevel { level, highest_id }))
    }

    /// Switches bundles on or off for the present term. They are on if this node leads, all members know
    /// them, and the first bundle is applied.
    ///
    /// Returns whether the leader should propose that first bundle now.
    pub(crate) fn review_bundles(&self) -> Result<bool> {
        let store = self.view.store();
        let state = self.state();
        let record = known_level(&store)?;
        let has_first_bundle = has_bundles(&store)?;
        let all_know = state.members.iter().all(|member| knows_level(member, record, BUNDLE_LEVEL));
        let are_possible = all_know && state.is_leader();
        let allowed_term = if are_possible && has_first_bundle { state.term } else { NO_TERM };
        self.bundling.term.store(allowed_term, Relaxed);
        if !are_possible || has_first_bundle || state.is_changing {
            return Ok(false);
        }

        // The first bundle cannot be undone, so every member must have answered just now. An operator may
        // have stopped a silent member to give it an older version.
        let me = self.me.now().node_id;
        let silent_max = self.timing.election_min;
        let all_answer =
            state.members.iter().all(|member| member.info.id == me || member.is_responsive(silent_max));
        Ok(all_answer && self.bundling.is_wanted.load(Relaxed))
    }

    /// Refuses a new member at `address` if its `level` is too low for the commands that the cluster has
    /// used.
    pub(crate) fn admit_level(&self, address: &str, level: u32) -> Result<()> {
        let store = self.view.store();
        // The store records the level of applied writes and the use of bundles separately.
        let knows_writes = u64::from(level) >= used_level(&store)?;
        if knows_writes && (level >= BUNDLE_LEVEL || !has_bundles(&store)?) {
            return Ok(());
        }
        let text = format!(
            "the cluster has used commands that the node at {address} does not know; upgrade that node"
        );
        Err(Error::new(ErrorKind::Mismatch, text))
    }
}
