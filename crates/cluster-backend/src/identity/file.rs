//! The identity of a node, stored in the file `node` of its directory.
//!
//! `Identity` is the data: the ids of the node and of its cluster, its address, and its `Stage`. `LocalNode`
//! holds the present identity for all tasks of the node, and writes each change to the file before the tasks
//! see it.
//!
//! | bytes | contents of the file |
//! | --- | --- |
//! | 14 | the line `pentad node 1` |
//! | 4 | the length of the message, big-endian |
//! | that length | the Protobuf message `StoredIdentity` |
//! | 4 | the CRC-32 of the message, big-endian |
//!
//! Invariants: the file is replaced as a whole, and durable before anything depends on it. Once an id is set,
//! it never changes, with one exception: the recovery from a lost majority draws a new cluster id.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use bytes::Bytes;
use pentad_protocol::wire;
use pentad_server::peers::Peers;
use prost::Message;

use super::membership_status::MembershipStatus;
use crate::env::{Channel, DiskPath, TaskSet};
use crate::error::{Error, ErrorKind, Result};
use crate::{peers, random};

const MAGIC: &[u8] = b"pentad node 1\n";

/// The progress of a node into a cluster. A node goes from `Waiting` through `Founding` or `Joined` to
/// `Member`. A recovery, in `node/survivor.rs`, passes through `Recovering` and ends in `Member`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The node belongs to no cluster and may join one.
    #[default]
    Waiting,
    /// The node is founding a cluster, alone or with others, and may have finished.
    Founding,
    /// The node has an id, but nothing of the cluster's log yet.
    Joined,
    /// The node is or was a member, so its log must exist.
    Member,
    /// The node is being recovered as the only member of a new cluster.
    Recovering,
}

impl Stage {
    /// The number that stands for this stage in the file.
    fn to_number(self) -> u32 {
        match self {
            Self::Waiting => 0,
            Self::Founding => 1,
            Self::Joined => 2,
            Self::Member => 3,
            Self::Recovering => 4,
        }
    }

    fn from_number(number: u32) -> Option<Self> {
        match number {
            0 => Some(Self::Waiting),
            1 => Some(Self::Founding),
            2 => Some(Self::Joined),
            3 => Some(Self::Member),
            4 => Some(Self::Recovering),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) stage: Stage,
    /// 0 while the node belongs to no cluster.
    pub(crate) node_id: u32,
    /// Empty while the node belongs to no cluster.
    pub(crate) cluster_id: Bytes,
    /// 16 random bytes, drawn when the directory was created. They distinguish this node from another with
    /// the same id or address.
    pub(crate) store_id: Bytes,
    /// 16 more random bytes, drawn together with `store_id`. Other nodes accept this node as a member only if
    /// both values match the membership. A copy of the directory has the same two values, so only its address
    /// gives it away. The incarnation of the engine's `Store` is another, unrelated id.
    pub(crate) incarnation: Bytes,
    /// The address for other nodes; empty for a node that is embedded only.
    pub(crate) address: String,
    /// While the node founds a cluster with others: the addresses of all founders, in the order of their ids.
    pub(crate) founders: Vec<String>,
}

/// The message in the file.
#[derive(Clone, PartialEq, Message)]
struct StoredIdentity {
    #[prost(message, optional, tag = "1")]
    node: Option<wire::NodeIdentity>,
    /// The result of `Stage::to_number`.
    #[prost(uint32, tag = "2")]
    stage: u32,
    #[prost(string, repeated, tag = "3")]
    founders: Vec<String>,
}

impl Identity {
    /// A new node without a cluster.
    pub(crate) fn new(address: String) -> Result<Self> {
        let store_id = random::id()?.to_vec().into();
        let incarnation = random::id()?.to_vec().into();
        Ok(Self { store_id, incarnation, address, ..Self::default() })
    }

    pub(crate) fn to_wire(&self) -> wire::NodeIdentity {
        wire::NodeIdentity {
            cluster_id: self.cluster_id.clone(),
            // A cluster has only one Raft group, with the id 0.
            group_id: 0,
            node_id: self.node_id,
            store_id: self.store_id.clone(),
            incarnation: self.incarnation.clone(),
            address: self.address.clone(),
        }
    }

    /// The entry of this node in the membership, as a member that is or becomes a voter.
    pub(crate) fn as_voter(&self) -> wire::MemberInfo {
        wire::MemberInfo {
            id: self.node_id,
            address: self.address.clone(),
            store_id: self.store_id.clone(),
            incarnation: self.incarnation.clone(),
            becomes_voter: true,
        }
    }

    /// The contents of the file.
    fn encode(&self) -> Vec<u8> {
        let stage = self.stage.to_number();
        let stored = StoredIdentity { node: Some(self.to_wire()), stage, founders: self.founders.clone() };
        let message = stored.encode_to_vec();
        let length = u32::try_from(message.len()).expect("an identity is short");
        [MAGIC, &length.to_be_bytes(), &message, &crc32fast::hash(&message).to_be_bytes()].concat()
    }

    /// Parses the contents of the file; `None` if they are damaged or of an unknown format.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (length_bytes, after_length) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_be_bytes(*length_bytes)).ok()?;
        let (message, checksum) = after_length.split_at_checked(length)?;
        if *checksum != crc32fast::hash(message).to_be_bytes() {
            return None;
        }
        let StoredIdentity { node, stage, founders } = StoredIdentity::decode(message).ok()?;
        let wire::NodeIdentity { cluster_id, node_id, store_id, incarnation, address, .. } = node?;
        let stage = Stage::from_number(stage)?;
        Some(Self { stage, node_id, cluster_id, store_id, incarnation, address, founders })
    }
}

/// The identity of this node, shared by all its tasks.
#[derive(Debug)]
pub(crate) struct LocalNode {
    path: DiskPath,
    /// The identity that the file holds. Readers take no lock.
    current: ArcSwap<Identity>,
    /// Held during a change, so that two changes cannot overwrite each other.
    changing: Mutex<()>,
    /// Makes the connections to other nodes. It is set when the node starts, and is not in the file.
    pub(crate) peers: OnceLock<Arc<Peers>>,
    /// Whether this node was removed from its cluster, or is claimed by another cluster. It is not in the
    /// file.
    membership_status: MembershipStatus,
}

impl LocalNode {
    /// Reads the identity from the file at `path`. `None` if the file does not exist.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] if the file is invalid.
    pub(crate) fn load(path: &DiskPath) -> Result<Option<Arc<Self>>> {
        let bytes = match path.read() {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("read {}", path.display()), &error)),
        };
        let Some(identity) = Identity::decode(&bytes) else {
            let text = format!(
                "{} is not the identity of a node of this version; nothing was changed. Is it another program's directory?",
                path.display()
            );
            return Err(Error::new(ErrorKind::Damaged, text));
        };
        Ok(Some(Self::with_identity(path, identity)))
    }

    /// Stores a new identity at `path`. It is durable when this returns.
    pub(crate) fn create(path: &DiskPath, identity: Identity) -> Result<Arc<Self>> {
        path.replace(&identity.encode())?;
        Ok(Self::with_identity(path, identity))
    }

    fn with_identity(path: &DiskPath, identity: Identity) -> Arc<Self> {
        let current = ArcSwap::from_pointee(identity);
        Arc::new(Self {
            path: path.clone(),
            current,
            changing: Mutex::new(()),
            peers: OnceLock::new(),
            membership_status: MembershipStatus::default(),
        })
    }

    /// A connection to the node at `address`, established at the first request and again after a loss.
    ///
    /// # Errors
    ///
    /// A description of the invalid address.
    pub(crate) fn channel(&self, address: &str) -> std::result::Result<Channel, String> {
        // If the caller runs in a `TaskSet`, the tasks of the connection join that set, which saves context
        // switches.
        let use_task_set = |endpoint: tonic::transport::Endpoint| match TaskSet::current() {
            Some(tasks) => endpoint.executor(tasks),
            None => endpoint,
        };
        peers::channel(address, |address| {
            let connector = self.peers.get().ok_or("the node has not started")?;
            connector.connect(address, use_task_set)
        })
    }

    /// The membership status, as other nodes report it.
    pub(crate) fn membership_status(&self) -> &MembershipStatus {
        &self.membership_status
    }

    /// Takes the message with which another node has refused this node. If it says that this node was
    /// removed, the node stops answering calls.
    pub(crate) fn note_refused(&self, why: &str) {
        self.membership_status.note_refused(self.now().node_id, why);
    }

    /// Whether the node has recorded that it is or was a member.
    pub(crate) fn is_member(&self) -> bool {
        self.now().stage == Stage::Member
    }

    pub(crate) fn now(&self) -> Arc<Identity> {
        self.current.load_full()
    }

    /// Changes the identity. The change is durable when this returns. If `edit` fails, nothing changes.
    pub(crate) fn change(&self, edit: impl FnOnce(&mut Identity) -> Result<()>) -> Result<Arc<Identity>> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut identity = Identity::clone(&self.current.load());
        edit(&mut identity)?;
        if identity != **self.current.load() {
            self.path.replace(&identity.encode())?;
            self.current.store(Arc::new(identity));
        }
        Ok(self.now())
    }

    pub(crate) fn header(&self, to: u32) -> wire::PeerHeader {
        wire::PeerHeader { from: Some(self.now().to_wire()), to_node_id: to }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            stage: Stage::Joined,
            node_id: 7,
            cluster_id: Bytes::from(vec![3; 16]),
            founders: vec!["127.0.0.1:7420".into(), "127.0.0.1:7421".into()],
            ..Identity::new("127.0.0.1:7420".into()).expect("random bytes")
        }
    }

    #[test]
    fn an_identity_comes_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = DiskPath::new(dir.path().join("node"));
        assert!(LocalNode::load(&path).expect("nothing there").is_none());

        let me = LocalNode::create(&path, identity()).expect("written");
        me.change(|identity| {
            identity.stage = Stage::Member;
            Ok(())
        })
        .expect("written");

        let reloaded = LocalNode::load(&path).expect("read").expect("there").now();
        assert_eq!(reloaded, me.now());
        assert_eq!(reloaded.stage, Stage::Member);
    }

    #[test]
    fn no_flipped_bit_and_no_cut_passes_for_an_identity() {
        let bytes = identity().encode();
        for cut in 0..bytes.len() {
            assert_eq!(Identity::decode(&bytes[..cut]), None);
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Identity::decode(&flipped), None, "bit {bit}");
        }
    }
}
