//! The types that this crate plugs into openraft, and short names for openraft's generic types.
//!
//! openraft is generic over one *type configuration*, which is `Types` below. It names the id of a node
//! (`NodeId`), the data of a member (`Member`), the payload of an entry (`Command`) and the result of an
//! entry (`CommandResults`).
//!
//! None of these types has a stored form; [`convert`](super::convert) translates them to messages.

use std::fmt;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use pentad_engine::replica::SharedRecord;
use pentad_protocol::wire;

use super::cause::Cause;
use super::replica::SnapshotData;

/// The id of a node in its cluster. It is never reused, not even for the same store after it was emptied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct NodeId(pub(crate) u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// openraft's suite for log storages uses u64 ids.
#[cfg(test)]
impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(u32::try_from(id).expect("ids of the suite are small"))
    }
}

/// The data of a member in the membership: its address and the identity of its store.
///
/// The store id and the incarnation distinguish it from another node with the same id or address, and from a
/// copy of its directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Host and port.
    pub(crate) address: String,
    /// The id of the member's store, 16 bytes.
    pub(crate) store_id: Bytes,
    /// The incarnation from the member's identity, 16 bytes.
    pub(crate) incarnation: Bytes,
    /// Whether the leader promotes this learner to a voter once it has caught up.
    pub(crate) becomes_voter: bool,
}

/// The command of an entry. Shared, because the log, replication and the state machine hold it at the same
/// time.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) message: Arc<wire::Command>,
    /// The record of the Raft log that holds the command. It is set only if the store may refer to long
    /// values in that record, instead of writing them a second time.
    pub(crate) record: Option<SharedRecord>,
}

/// The message of all placeholders. `is_placeholder` recognizes it by its address.
static PLACEHOLDER: LazyLock<Arc<wire::Command>> = LazyLock::new(Arc::default);

impl Command {
    /// Stands in for a command that stays in the log until it is applied.
    ///
    /// openraft collects all entries that wait for the state machine, and their decoded commands could take
    /// too much memory. The state machine therefore loads each command just before it applies the entry. A
    /// placeholder has no kind, so no node would accept it as a command.
    pub(super) fn placeholder() -> Self {
        Self { message: Arc::clone(&PLACEHOLDER), record: None }
    }
}

/// Compares only the messages, because a command means the same with and without its record.
impl PartialEq for Command {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message
    }
}

impl From<wire::Command> for Command {
    fn from(command: wire::Command) -> Self {
        Self { message: Arc::new(command), record: None }
    }
}

/// Shows only the kind, because keys and values of users do not belong in logs.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use wire::command::Kind;
        match &self.message.kind {
            Some(
                Kind::Write(write)
                | Kind::LargeWrite(write)
                | Kind::ExtendedWrite(write)
                | Kind::MergingWrite(write)
                | Kind::Level5Write(write),
            ) => {
                write!(f, "write of {} operations", write.operations.len())
            }
            Some(Kind::Clock(_)) => f.write_str("clock"),
            Some(Kind::PruneBatches(prune)) => write!(f, "prune of batches before {}", prune.before),
            Some(Kind::Commands(bundle)) => write!(f, "bundle of {} bytes", bundle.len()),
            None => f.write_str("unknown command"),
        }
    }
}

/// The results of an entry: one for a single command, one for each write of a bundle, and none for the
/// entries that openraft creates.
pub(crate) type CommandResults = Vec<wire::command_result::Result>;

openraft::declare_raft_types!(
    /// The type configuration of openraft.
    pub(crate) Types:
        D = Command,
        R = CommandResults,
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>,
        ErrorSource = Cause,
        AsyncRuntime = crate::env::RaftRuntime,
);

/// The leader that created an entry. Ordered by term, then by id.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
pub(crate) type Vote = openraft::impls::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Membership = openraft::Membership<NodeId, Member>;
/// A membership and its log entry.
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type Payload = openraft::EntryPayload<Command, Membership>;
pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;

/// Whether this entry is a bundle.
pub(super) fn is_bundle(entry: &Entry) -> bool {
    let Payload::Normal(command) = &entry.payload else { return false };
    matches!(command.message.kind, Some(wire::command::Kind::Commands(_)))
}

/// Whether this entry holds [`Command::placeholder`].
pub(super) fn is_placeholder(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(command) if Arc::ptr_eq(&command.message, &PLACEHOLDER))
}
