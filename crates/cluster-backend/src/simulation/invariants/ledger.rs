//! Everything that any node has appended or applied. No crash or purge removes anything from it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::raft::types::{CommandResults, LeaderId, LogId, Membership, NodeId, Payload};

/// The keys of one commit, each with its new value or none.
pub(in crate::simulation) type Changes = BTreeMap<Bytes, Option<Bytes>>;

pub(super) struct AppendedEntry {
    /// The entry before it in the log that had it first.
    pub(super) previous: Option<LogId>,
    pub(super) payload: Payload,
}

#[derive(Default)]
pub(in crate::simulation) struct Ledger {
    /// Every entry with its predecessor. The logs of all nodes are paths in this tree.
    pub(super) entries: BTreeMap<LogId, AppendedEntry>,
    pub(super) memberships: BTreeMap<LogId, Membership>,
    pub(super) leaders: BTreeSet<LeaderId>,
    /// The first entry that was applied at each index, with its result.
    pub(super) applied: BTreeMap<u64, (LogId, CommandResults)>,
    /// The digest of the first store that was seen at each index.
    pub(super) digests: BTreeMap<u64, u32>,
    /// The bytes of each upload, according to the commands.
    pub(super) uploads: BTreeMap<Bytes, Vec<u8>>,
    /// The changes at each sequence, according to the commands.
    pub(in crate::simulation) commits: BTreeMap<u64, Changes>,
}

impl Ledger {
    /// The log that ends with `last`, newest entry first.
    pub(super) fn log(&self, last: Option<LogId>) -> impl Iterator<Item = LogId> {
        std::iter::successors(last, |id| self.entries[id].previous)
    }

    /// The memberships in the log that ends with `last`, newest first.
    pub(super) fn memberships_in(&self, last: Option<LogId>) -> impl Iterator<Item = (&LogId, &Membership)> {
        self.log(last).filter_map(|id| self.memberships.get_key_value(&id))
    }

    pub(in crate::simulation) fn value_at(&self, key: &Bytes, sequence: u64) -> Option<Bytes> {
        self.commits.range(..=sequence).rev().find_map(|(_, changes)| changes.get(key))?.clone()
    }

    /// Whether any node has applied the removal of this member.
    pub(in crate::simulation) fn has_removed(&self, id: u32) -> bool {
        let last = self.applied.last_key_value().map(|(_, (last, _))| *last);
        let mut is_member =
            self.memberships_in(last).map(|(_, members)| members.get_node(&NodeId(id)).is_some());
        is_member.next() == Some(false) && is_member.any(|was_member| was_member)
    }

    /// The number of elections and changes of members.
    pub(in crate::simulation) fn reconfigurations(&self) -> usize {
        self.leaders.len() + self.memberships.len()
    }
}
