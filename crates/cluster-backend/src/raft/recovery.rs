//! A stopped Raft group, and its recovery with a single member: after the loss of a majority, or around a
//! store that has no group yet.
//!
//! The new cluster id is written first, so an interrupted recovery never leaves a node that leads the old
//! cluster alone. After a restore the log is empty, so members that join get a snapshot. A survivor keeps its
//! former cluster ids in the small record `former-clusters`, and leaders pass them on. `pentad backup`
//! accepts a directory of any of them.
//!
//! Invariants: the recovery drops none of the node's data. The log keeps every entry, whether a majority had
//! it or not, and gets a new last entry that names the only member. The term of that entry is higher than any
//! that the node knows.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::EntryPayload;
use pentad_protocol::wire;

use super::convert::{Wire, member_from_wire};
use super::log_store::LogStore;
use super::replica::{GroupDirectory, StoppedStore};
use super::types::{Entry, LeaderId, LogId, Membership, Vote};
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
    membership: Membership,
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
        Self::of(log, StoppedStore::read(directory)?)
    }

    /// Creates the group around an existing store. The log begins after the last entry that the store has
    /// applied.
    pub(crate) fn create(directory: &GroupDirectory, store: StoppedStore) -> Result<Self> {
        Self::of(LogStore::open(&directory.log(), directory.space().segment_bytes())?, store)
    }

    fn of(log: LogStore, store: StoppedStore) -> Result<Self> {
        let StoppedStore { applied, membership, highest_id } = store;
        if log.purged() > applied.map(|applied| applied.index) {
            let text = "the log of the node starts after the last entry that its store has applied: the entries \
                 between the two are lost";
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        let last = match applied {
            // Later entries of such a log were never committed.
            Some(id) if log.lacks(id).map_err(unreadable)? => applied,
            _ => log.last_id().map_err(unreadable)?.max(applied),
        };
        let mut group = Self { log, applied, last, membership: membership.membership().clone(), highest_id };
        group.follow_membership()?;
        Ok(group)
    }

    /// Reads the membership changes that are in the log but not yet in the store.
    fn follow_membership(&mut self) -> Result<()> {
        let mut next = self.applied.map_or(0, |applied| applied.index + 1);
        let end = self.last.map_or(0, |last| last.index + 1);
        while next < end {
            let entries = self.log.entries(next..end.min(next + ENTRIES_PER_READ)).map_err(unreadable)?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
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

    /// Records the id that the cluster is about to give up. The record is durable when this returns.
    pub(crate) fn add_former_cluster(&self, id: Bytes) -> Result<()> {
        self.log.add_former_clusters(&[id]).and_then(|()| self.log.sync_now()).map_err(unwritten)
    }

    /// Makes `member` the only member of the group. The change is durable when this returns, and can be
    /// repeated.
    pub(crate) fn make_sole_member(self, member: wire::MemberInfo) -> Result<()> {
        let (id, member) = member_from_wire(member);
        let voters = vec![std::iter::once(id).collect()];
        let membership = Membership::new(voters, std::iter::once((id, member)).collect::<BTreeMap<_, _>>());
        let membership =
            membership.map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))?;
        // The store can be ahead of the log: after a snapshot was installed, or after the log lost entries
        // that were never acknowledged.
        if let Some(applied) = self.applied
            && self.log.lacks(applied).map_err(unreadable)?
        {
            self.log.restart_after(applied).map_err(unwritten)?;
        }
        let vote = self.log.last_vote().map_err(unreadable)?;
        let terms = [vote.map(|vote| vote.leader_id.term), self.last.map(|last| last.leader_id.term)];
        let term = terms.into_iter().flatten().max().unwrap_or(0) + 1;
        let leader_id = LeaderId { term, node_id: id };
        let log_id = LogId { leader_id, index: self.last.map_or(0, |last| last.index + 1) };
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
        self.log.write_now(&Vote { leader_id, committed: false }, &entry).map_err(unwritten)?;
        Ok(self.log.close()?)
    }
}

fn unreadable(error: std::io::Error) -> Error {
    let kind = super::cause::kind_of(&error);
    Error::new(kind, format!("cannot read the log of the node: {error}"))
}

fn unwritten(error: std::io::Error) -> Error {
    Error::io("write to the log of the node", &error)
}
