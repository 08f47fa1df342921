//! Converts the types of openraft to messages of `pentad.v1` and back: ids, votes, memberships, entries and
//! snapshot metadata.
//!
//! The Raft log, the snapshots and the network all use these Protobuf messages, the *wire* form. So no stored
//! or sent byte depends on the types of openraft. Each type implements the trait `Wire`. A member has two
//! plain functions instead, because openraft keeps its id apart from its data.
//!
//! Invariant: [`Wire::from_wire`] restores exactly what [`Wire::to_wire`] was given. Data that no node would
//! have produced is an error, never a guess.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use pentad_protocol::wire;

use super::types::{
    Command, Entry, LeaderId, LogId, Member, Membership, NodeId, SnapshotMeta, StoredMembership, Vote,
};

/// A message that lacks a required field or contradicts itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the message is malformed: {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);

/// A type of openraft with its message for disk and network.
pub(crate) trait Wire: Sized {
    type Message;

    fn to_wire(&self) -> Self::Message;

    fn from_wire(message: Self::Message) -> Result<Self, Malformed>;

    /// Converts a required field; `if_missing` is the text of the error if the field is absent.
    fn required(message: Option<Self::Message>, if_missing: &'static str) -> Result<Self, Malformed> {
        Self::from_wire(message.ok_or(Malformed(if_missing))?)
    }

    /// Converts an optional field.
    fn optional(message: Option<Self::Message>) -> Result<Option<Self>, Malformed> {
        message.map(Self::from_wire).transpose()
    }
}

impl Wire for LogId {
    type Message = wire::LogId;

    fn to_wire(&self) -> wire::LogId {
        wire::LogId { term: self.leader_id.term, node_id: self.leader_id.node_id.0, index: self.index }
    }

    fn from_wire(message: wire::LogId) -> Result<Self, Malformed> {
        let leader_id = LeaderId { term: message.term, node_id: NodeId(message.node_id) };
        Ok(Self { leader_id, index: message.index })
    }
}

impl Wire for Vote {
    type Message = wire::RaftVote;

    fn to_wire(&self) -> wire::RaftVote {
        wire::RaftVote {
            term: self.leader_id.term,
            node_id: self.leader_id.node_id.0,
            committed: self.committed,
        }
    }

    fn from_wire(message: wire::RaftVote) -> Result<Self, Malformed> {
        let leader_id = LeaderId { term: message.term, node_id: NodeId(message.node_id) };
        Ok(Self { leader_id, committed: message.committed })
    }
}

impl Wire for Membership {
    type Message = wire::Membership;

    fn to_wire(&self) -> wire::Membership {
        let ids = |set: &BTreeSet<NodeId>| wire::NodeIds { ids: set.iter().map(|id| id.0).collect() };
        wire::Membership {
            // A joint configuration has two sets of voters. The members include the learners.
            voters: self.get_joint_config().iter().map(ids).collect(),
            members: self.nodes().map(|(id, member)| member_to_wire(*id, member)).collect(),
        }
    }

    fn from_wire(message: wire::Membership) -> Result<Self, Malformed> {
        let invalid_voters = Malformed("a membership has an empty set of voters, or an unknown voter");
        if message.voters.iter().any(|set| set.ids.is_empty()) {
            return Err(invalid_voters);
        }
        let voters =
            message.voters.into_iter().map(|set| set.ids.into_iter().map(NodeId).collect()).collect();
        let listed_count = message.members.len();
        let members: BTreeMap<NodeId, Member> = message.members.into_iter().map(member_from_wire).collect();
        if members.len() != listed_count {
            return Err(Malformed("a membership names a member twice"));
        }
        // openraft checks that every voter is a member.
        Self::new(voters, members).map_err(|_| invalid_voters)
    }
}

/// The message for a member, including its id.
pub(crate) fn member_to_wire(id: NodeId, member: &Member) -> wire::MemberInfo {
    wire::MemberInfo {
        id: id.0,
        address: member.address.clone(),
        store_id: member.store_id.clone(),
        incarnation: member.incarnation.clone(),
        becomes_voter: member.becomes_voter,
    }
}

/// The id and the data of a member.
pub(crate) fn member_from_wire(message: wire::MemberInfo) -> (NodeId, Member) {
    let wire::MemberInfo { id, address, store_id, incarnation, becomes_voter } = message;
    (NodeId(id), Member { address, store_id, incarnation, becomes_voter })
}

impl Wire for Entry {
    type Message = wire::RaftEntry;

    fn to_wire(&self) -> wire::RaftEntry {
        use wire::raft_entry::Payload;
        let payload = match &self.payload {
            EntryPayload::Blank => Payload::Blank(wire::Nothing {}),
            EntryPayload::Normal(Command { message, .. }) => Payload::Command(message.as_ref().clone()),
            EntryPayload::Membership(membership) => Payload::Membership(membership.to_wire()),
        };
        wire::RaftEntry { id: Some(self.log_id.to_wire()), payload: Some(payload) }
    }

    fn from_wire(message: wire::RaftEntry) -> Result<Self, Malformed> {
        use wire::raft_entry::Payload;
        let log_id = LogId::required(message.id, "an entry has no log id")?;
        // Protobuf skips an unknown kind of payload, so that kind looks like a missing payload.
        let no_payload = Malformed("an entry has no payload, or one of a newer version");
        let payload = match message.payload.ok_or(no_payload)? {
            Payload::Blank(_) => EntryPayload::Blank,
            Payload::Command(command) => EntryPayload::Normal(command.into()),
            Payload::Membership(membership) => EntryPayload::Membership(Membership::from_wire(membership)?),
        };
        Ok(Self { log_id, payload })
    }
}

impl Wire for SnapshotMeta {
    type Message = wire::SnapshotMeta;

    /// Leaves `snapshot_id` empty. It names the files of a snapshot, which openraft does not know.
    fn to_wire(&self) -> wire::SnapshotMeta {
        wire::SnapshotMeta {
            last_log_id: self.last_log_id.as_ref().map(Wire::to_wire),
            membership_log_id: self.last_membership.log_id().as_ref().map(Wire::to_wire),
            membership: Some(self.last_membership.membership().to_wire()),
            snapshot_id: String::new(),
        }
    }

    fn from_wire(message: wire::SnapshotMeta) -> Result<Self, Malformed> {
        let membership = Membership::required(message.membership, "a snapshot has no membership")?;
        Ok(Self {
            last_log_id: LogId::optional(message.last_log_id)?,
            last_membership: StoredMembership::new(LogId::optional(message.membership_log_id)?, membership),
        })
    }
}

#[cfg(test)]
mod tests;
