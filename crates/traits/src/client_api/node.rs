//! `NodeMeta`: a member of a cluster, and the enums for its numbers.
//!
//! Invariant: a number never changes its meaning. `NodeMeta` holds numbers instead of the enums, so that an
//! older client can pass on a newer role or status.

use super::UnknownNumber;

/// A member of a cluster.
///
/// ```
/// use pentad_traits::{NodeMeta, NodeRole};
///
/// let node = NodeMeta { id: 1, address: String::new(), role: 3, status: 3 };
/// assert_eq!(NodeRole::try_from(node.role), Ok(NodeRole::Leader));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeMeta {
    /// The id of the node, unique in its cluster.
    pub id: u32,
    /// The address for clients; empty for a local store.
    pub address: String,
    /// A [`NodeRole`].
    pub role: i32,
    /// A [`NodeStatus`].
    pub status: i32,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(i32)]
pub enum NodeRole {
    /// Unknown.
    #[default]
    Unspecified = 0,
    /// Votes, and replicates the leader's log.
    Follower = 1,
    /// Stands for election.
    Candidate = 2,
    /// Accepts the writes.
    Leader = 3,
    /// Replicates the leader's log without a vote.
    Learner = 4,
}

/// The membership status of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(i32)]
pub enum NodeStatus {
    /// Unknown.
    #[default]
    Unspecified = 0,
    /// A learner that may become a voter.
    Promotable = 1,
    /// A learner that stays a learner.
    ReadOnly = 2,
    /// A voter.
    Active = 3,
}

impl TryFrom<i32> for NodeRole {
    type Error = UnknownNumber;

    fn try_from(number: i32) -> Result<Self, UnknownNumber> {
        Ok(match number {
            0 => Self::Unspecified,
            1 => Self::Follower,
            2 => Self::Candidate,
            3 => Self::Leader,
            4 => Self::Learner,
            _ => return Err(UnknownNumber { what: "node role", number }),
        })
    }
}

impl TryFrom<i32> for NodeStatus {
    type Error = UnknownNumber;

    fn try_from(number: i32) -> Result<Self, UnknownNumber> {
        Ok(match number {
            0 => Self::Unspecified,
            1 => Self::Promotable,
            2 => Self::ReadOnly,
            3 => Self::Active,
            _ => return Err(UnknownNumber { what: "node status", number }),
        })
    }
}

impl From<NodeRole> for i32 {
    fn from(role: NodeRole) -> Self {
        role as Self
    }
}

impl From<NodeStatus> for i32 {
    fn from(status: NodeStatus) -> Self {
        status as Self
    }
}
