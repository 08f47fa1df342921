//! Levels of commands: the leader proposes a command only if every member knows its level.
//!
//! Members report their level when they answer the leader. The leader records the reports in the log, so that a
//! later leader knows the level of a member that is down.
//!
//! Invariants: a report outweighs the record. The record covers no member that joined after it. Older nodes
//! ignore the record, so a cluster can go back to them until it uses a higher level.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use pentad_protocol::wire::complete::KnownLevel;
use pentad_protocol::{Failure, FailureKind};

use super::handle::Group;
use super::state::{MemberState, State};
use crate::error::{Error, ErrorKind, Result};
use crate::raft::replica::{has_bundles, known_level, used_level};

/// The highest level of commands that this program knows.
pub(crate) const LEVEL: u32 = 4;
/// The level of bundles.
const BUNDLES: u32 = 2;

/// Whether the leader bundles writes.
#[derive(Default)]
pub(super) struct Bundling {
    /// Whether two writes have ever waited together. Until then the cluster stays open to older nodes.
    is_wanted: AtomicBool,
    /// The term in which bundles are allowed, or 0. The leader of another term may have admitted an older node.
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
fn level_of(member: &MemberState, known: KnownLevel) -> Option<u32> {
    member.replication.level.or((member.info.id <= known.highest_id).then_some(known.level))
}

impl Group {
    /// Refuses a command of `level`, unless this node leads and every member knows that level.
    pub(crate) async fn require_level(&self, level: u32) -> Result<()> {
        let known = known_level(&self.view.store())?;
        let reported = |member: &MemberState| member.replication.level;
        // A new leader has not heard from the members yet.
        let is_decided = |state: &State| {
            let is_too_old = |member: &MemberState| reported(member).is_some_and(|reported| reported < level);
            !state.is_leader()
                || state.members.iter().any(is_too_old)
                || state.members.iter().all(|member| level_of(member, known) >= Some(level))
        };
        let state = self.wait_for(self.timing.silent_max(), is_decided).await.unwrap_or_else(|| self.state());
        if !state.is_leader() {
            let error = Error::new(ErrorKind::NotLeader, "this node does not lead");
            return Err(error.with_leader(state.leader_hint()));
        }
        let lacking = state.members.iter().filter(|member| level_of(member, known) < Some(level));
        // The error names a member that is certainly too old before a member that is only silent.
        let Some(member) = lacking.min_by_key(|member| reported(member).is_none()) else { return Ok(()) };
        let node = format!(
            "node {} at {}",
            member.info.id,
            self.addresses.now(member.info.id, &member.info.address)
        );
        if reported(member).is_some() {
            return Err(Failure::needs_upgrade(&node).into());
        }
        let text = format!("{node} does not answer, and may be too old for this call; nothing was done");
        let action = format!("start {node}, upgrade it if it is older, or remove it");
        Err(Failure::new(FailureKind::Unsupported, format!("{text}. Please {action}"))
            .with_action(action)
            .into())
    }

    /// Whether every member is known to understand commands of `level`.
    pub(crate) fn all_know(&self, level: u32) -> Result<bool> {
        let known = known_level(&self.view.store())?;
        Ok(self.state().members.iter().all(|member| level_of(member, known) >= Some(level)))
    }

    /// The record of the members' level that the leader has to propose, if the stored record is out of date.
    pub(crate) fn level_to_record(&self, state: &State) -> Result<Option<KnownLevel>> {
        let known = known_level(&self.view.store())?;
        let level = state.members.iter().map(|member| level_of(member, known)).min().flatten();
        let highest_id = state.members.iter().map(|member| member.info.id).max().unwrap_or(0);
        let Some(level) = level else { return Ok(None) };
        let is_new = level != known.level || (level > 0 && highest_id > known.highest_id);
        Ok((state.members.len() > 1 && is_new).then_some(KnownLevel { level, highest_id }))
    }

    /// Allows bundles if all members know them and the first bundle is applied. Returns whether the leader should
    /// propose that first bundle now.
    pub(crate) fn review_bundles(&self) -> Result<bool> {
        let store = self.view.store();
        let state = self.state();
        let known = known_level(&store)?;
        let has_begun = has_bundles(&store)?;
        let all_know = state.members.iter().all(|member| level_of(member, known) >= Some(BUNDLES));
        let are_possible = all_know && state.is_leader();
        self.bundling.term.store(if are_possible && has_begun { state.term } else { 0 }, Relaxed);
        // An operator may have stopped a silent member to give it an older version.
        let me = self.me.now().node_id;
        let silent_max = self.timing.election_min;
        let all_answer =
            state.members.iter().all(|member| member.info.id == me || member.is_responsive(silent_max));
        Ok(are_possible
            && all_answer
            && !has_begun
            && !state.is_changing
            && self.bundling.is_wanted.load(Relaxed))
    }

    /// Refuses a new member that could not apply the commands which the cluster has used.
    pub(crate) fn admit_level(&self, address: &str, level: u32) -> Result<()> {
        let store = self.view.store();
        if u64::from(level) >= used_level(&store)? && (level >= BUNDLES || !has_bundles(&store)?) {
            return Ok(());
        }
        let text = format!(
            "the cluster has used commands that the node at {address} does not know; upgrade that node"
        );
        Err(Error::new(ErrorKind::Mismatch, text))
    }
}
