//! Consensus: the only module that uses openraft.
//!
//! No code outside this module names a type of openraft, and none of these types is stored or sent. Disk and
//! network use the messages of `pentad.v1`, and [`convert`] translates between the two. An upgrade of
//! openraft therefore changes no stored or transmitted byte.
//!
//! | file | contents |
//! | --- | --- |
//! | `group/` | the interface for the rest of the node |
//! | `network/` | messages and snapshots between nodes |
//! | `log_store` | the Raft log, in the engine's record log |
//! | `replica/` | the state machine, in the engine's store |
//! | `types`, `convert` | the type parameters of openraft, and their conversion to messages |
//! | `recovery` | recovers a stopped group with a single member |
//! | `timing` | timeouts, and the configuration of openraft |
//! | `time` | the time of the cluster, which decides about deadlines |
//! | `lost_entries` | protects elections from a node that has lost acknowledged entries |
//! | `cause` | the causes of storage errors |

mod cause;
pub(crate) mod convert;
mod group;
mod log_store;
mod lost_entries;
mod network;
mod recovery;
mod replica;
mod time;
mod timing;
pub(crate) mod types;

pub(crate) use group::handle::Group;
pub(crate) use group::levels::{LEVEL, LEVEL_MIN};
pub(crate) use group::lifecycle::LogSettings;
pub(crate) use group::read_index::Certainty;
#[cfg(test)]
pub(crate) use group::state::Replication;
pub(crate) use group::state::{MemberState, Stall, State};
#[cfg(test)]
pub(crate) use log_store::DurableLog;
pub(crate) use network::inbound::Inbound;
pub(crate) use network::versions::check_version;
pub(crate) use recovery::StoppedGroup;
pub(crate) use replica::{
    GroupDirectory, SnapshotFiles, StoppedStore, idle_uploads, keyspace, offset_of, staged_write,
    upload_bytes,
};
pub use timing::Timing;
