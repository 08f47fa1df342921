//! Consensus: the only module that uses openraft.
//!
//! No code outside this module names a type of openraft, and none of these types is stored or sent. Disk and
//! network use the messages of `pentad.v1`, and [`convert`] translates between the two. An upgrade of
//! openraft therefore changes no stored or transmitted byte.
//!
//! | file | contents |
//! | --- | --- |
//! | `group`, `group_state` | the interface for the rest of the node |
//! | `proposals` | gathers writes into batches |
//! | `types` | the type parameters of openraft |
//! | `convert` | conversion of these types to messages |
//! | `log_store` | the Raft log, in the engine's record log |
//! | `replica` | the state machine, in the engine's store |
//! | `network` | sends messages to another node |
//! | `announcements` | lets the news of a commit travel with the next entries |
//! | `pipeline` | keeps the answers of a stream of appends from counting for later requests |
//! | `inbound` | handles messages from other nodes |
//! | `snapshot_out`, `snapshot_in` | transfer of snapshots |
//! | `changing` | membership changes |
//! | `addresses` | new addresses of members that have moved |
//! | `alone` | recovery of a stopped group with a single member |
//! | `timing` | timeouts, and the configuration of openraft |
//! | `time` | the time of the cluster, which decides about deadlines |
//! | `followers` | the leader's record of the answers of the other members |
//! | `levels` | keeps new kinds of commands from older members |
//! | `lag` | measures in time how far members are behind |
//! | `lost_entries` | protects elections from a node that has lost acknowledged entries |
//! | `cause` | the causes of storage errors |

mod addresses;
mod alone;
mod announcements;
mod cause;
mod changing;
pub(crate) mod convert;
mod followers;
mod group;
mod group_state;
mod inbound;
mod lag;
mod levels;
mod log_store;
mod lost_entries;
mod network;
mod pipeline;
mod proposals;
mod replica;
mod snapshot_in;
mod snapshot_out;
mod time;
mod timing;
pub(crate) mod types;

pub(crate) use alone::StoppedGroup;
pub(crate) use group::{Certainty, Group, LogSettings};
#[cfg(test)]
pub(crate) use group_state::Replication;
pub(crate) use group_state::{MemberState, State};
pub(crate) use inbound::Inbound;
pub(crate) use levels::LEVEL;
#[cfg(test)]
pub(crate) use log_store::DurableLog;
pub(crate) use replica::{GroupDirectory, SnapshotFiles, idle_uploads, offset_of, offset_of_commits};
pub use timing::Timing;
