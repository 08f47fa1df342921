//! `StoppedGroup`: turns the files of a stopped node into a Raft group with a single member.
//!
//! There are two cases. A *survivor* is a member whose cluster has lost its majority; it already has a log
//! and a store (`open`). A restored node has only a store, and gets an empty log (`create`), so members that
//! join later receive a snapshot. The steps are:
//!
//! 1. `open` or `create` finds the last entry of the node and its last membership.
//! 2. A survivor records the id that its cluster gives up (`add_former_cluster`). Leaders pass these ids on,
//!    and `pentad backup` accepts a directory of backups that belongs to any of them.
//! 3. A survivor saves its new cluster id. This comes before the next step, so that an interrupted recovery
//!    never leaves a node that leads the old cluster alone.
//! 4. `make_sole_member` appends a membership entry that names only this node.
//!
//! The caller takes these steps in order, and does step 3 itself, outside this file.
//!
//! Invariants: the recovery drops nothing that the store has applied. A log that continues the store keeps
//! every entry, whether a majority had it or not. A log that lacks the store's last applied entry is emptied,
//! and starts again after that entry. The term of the new entry is higher than any term that the node knows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;
use pentad_protocol::wire;

use super::convert::{Wire, member_from_wire};
use super::log_store::LogStore;
use super::replica::{GroupDirectory, StoppedStore};
use super::types::{Entry, LeaderId, LogId, Member, Membership, NodeId, Vote};
use crate::error::{Error, ErrorKind, Result};

/// The number of entries read at a time.
const ENTRIES_PER_READ: u64 = 1_000;

/// The log and the store of a group that is not running.
#[derive(Debug)]
pub(crate) struct StoppedGroup {
    log: LogStore,
    /// The last entry that the store has applied.
    applied: Option<LogId>,
    /// The last entry of the node, in its log or its store.
    last: Option<LogId>,
    /// The membership as of the entry `last`.
    membership: Membership,
    /// The highest id that a member ever had.
    highest_id: u64,
}

impl StoppedGroup {
    /// Opens the group of a member, whose log must exist.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] if entries between the store and the log are missing.
    pub(crate) fn open(directory: &GroupDirectory) -> Result<Self> {
        let log = LogStore::open_existing(&directory.log(), directory.space().segment_bytes())?;
        Self::from_parts(log, StoppedStore::read(directory)?)
    }

    /// Creates the group around an existing store. The log begins after the last entry that the store has
    /// applied.
    pub(crate) fn create(directory: &GroupDirectory, store: StoppedStore) -> Result<Self> {
        Self::from_parts(LogStore::open(&directory.log(), directory.space().segment_bytes())?, store)
    }

    /// Checks that the log continues the store, and finds the last entry and the last membership.
    fn from_parts(log: LogStore, store: StoppedStore) -> Result<Self> {
        let StoppedStore { applied, membership, highest_id } = store;
        // `purged` is the last index that the log has dropped from its beginning. `None` sorts below every
        // index.
        if log.purged() > applied.map(|applied| applied.index) {
            let text = "the log of the node starts after the last entry that its store has applied: the entries \
                 between the two are lost";
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        let last = match applied {
            // The log ends earlier than the store, or has another entry at that index. Any later entries of
            // such a log were never committed.
            Some(id) if log.lacks(id).map_err(read_error)? => applied,
            _ => log.last_id().map_err(read_error)?.max(applied),
        };
        let mut group = Self { log, applied, last, membership: membership.membership().clone(), highest_id };
        group.replay_membership_changes()?;
        Ok(group)
    }

    /// Reads the membership changes that are in the log but not yet in the store.
    fn replay_membership_changes(&mut self) -> Result<()> {
        let mut next = self.applied.map_or(0, |applied| applied.index + 1);
        let end = self.last.map_or(0, |last| last.index + 1);
        while next < end {
            let entries = self.log.entries(next..end.min(next + ENTRIES_PER_READ)).map_err(read_error)?;
            let Some(last_read) = entries.last() else { break };
            next = last_read.log_id.index + 1;
            for entry in entries {
                if let EntryPayload::Membership(membership) = entry.payload {
                    let ids = membership.nodes().map(|(id, _)| u64::from(id.0));
                    self.highest_id = ids.max().unwrap_or(0).max(self.highest_id);
                    self.membership = membership;
                }
            }
        }
        Ok(())
    }

    /// The members according to the last membership entry.
    pub(crate) fn membership(&self) -> wire::Membership {
        self.membership.to_wire()
    }

    /// The last entry of the node.
    pub(crate) fn last(&self) -> Option<wire::LogId> {
        self.last.as_ref().map(Wire::to_wire)
    }

    /// The highest id that a member ever had.
    pub(crate) fn highest_id(&self) -> u64 {
        self.highest_id
    }

    /// Records the id that the cluster is about to give up. It is durable when this returns.
    pub(crate) fn add_former_cluster(&self, id: Bytes) -> Result<()> {
        self.log.add_former_clusters(&[id]).and_then(|()| self.log.sync_now()).map_err(write_error)
    }

    /// Makes `member` the only member of the group. The change is durable when this returns, and can be
    /// repeated.
    pub(crate) fn make_sole_member(self, member: wire::MemberInfo) -> Result<()> {
        let (id, member) = member_from_wire(member);
        let membership = sole_membership(id, member)?;

        // The store can be ahead of the log: after a snapshot was installed, or after the log lost entries
        // that were never acknowledged.
        if let Some(applied) = self.applied
            && self.log.lacks(applied).map_err(read_error)?
        {
            self.log.restart_after(applied).map_err(write_error)?;
        }

        let leader_id = LeaderId { term: self.highest_term()? + 1, node_id: id };
        let log_id = LogId { leader_id, index: self.last.map_or(0, |last| last.index + 1) };
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
        self.log.write_now(&Vote { leader_id, committed: false }, &entry).map_err(write_error)?;
        Ok(self.log.close()?)
    }

    /// The highest term of the node's vote and its last entry; 0 if it has neither.
    fn highest_term(&self) -> Result<u64> {
        let vote = self.log.last_vote().map_err(read_error)?;
        let term_of_vote = vote.map_or(0, |vote| vote.leader_id.term);
        let term_of_last_entry = self.last.map_or(0, |last| last.leader_id.term);
        Ok(term_of_vote.max(term_of_last_entry))
    }
}

/// The membership in which `member` is the only node, and a voter.
fn sole_membership(id: NodeId, member: Member) -> Result<Membership> {
    let voters = vec![BTreeSet::from([id])];
    let nodes = BTreeMap::from([(id, member)]);
    Membership::new(voters, nodes).map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))
}

fn read_error(error: std::io::Error) -> Error {
    let kind = super::cause::kind_of(&error);
    Error::new(kind, format!("cannot read the log of the node: {error}"))
}

fn write_error(error: std::io::Error) -> Error {
    Error::io("write to the log of the node", &error)
}
