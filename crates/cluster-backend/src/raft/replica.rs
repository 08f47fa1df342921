//! The state machine: a store of the engine, and the thread that applies entries to it.
//!
//! A *bundle* is a Raft entry that holds several short writes. The *table of requests* keeps the result of
//! each applied request under the id that the client gave it, so that a repetition gets its first result.
//!
//! | file | contents |
//! | --- | --- |
//! | `machine` | applies one entry as a commit |
//! | `write` | applies a write |
//! | `uploads` | long values and writes that arrive in pieces |
//! | `offsets` | the count of logical bytes |
//! | `bundle` | applies the short writes that share an entry |
//! | `applier` | the thread that applies entries and installs snapshots |
//! | `requests` | the applied requests, so that none is applied twice |
//! | `keys` | the system entries of the state machine in the store |
//! | `namespaces` | the namespaces of a write |
//! | `previous` | checks that the values replaced by a write fit into its response |
//! | `state` | the state machine for readers, while stores are replaced |
//! | `snapshotter` | takes snapshots while entries are applied |
//! | `snapshot` | a snapshot on disk |
//! | `directory` | the files of the group, and the choice of the current store |
//! | `stopped` | reads the store of a stopped node |

mod applier;
mod bundle;
mod directory;
mod keys;
mod machine;
pub(crate) mod namespaces;
mod offsets;
mod previous;
mod requests;
mod snapshot;
pub(crate) mod snapshotter;
mod state;
mod stopped;
mod uploads;
mod write;

pub(crate) use applier::Applier;
pub(crate) use directory::GroupDirectory;
pub(in crate::raft) use machine::{has_bundles, known_level, used_level};
pub(crate) use namespaces::keyspace;
pub(crate) use offsets::offset_of;
pub(crate) use snapshot::{SnapshotData, SnapshotFiles};
pub(crate) use snapshotter::{IfCurrent, Snapshotter};
pub(crate) use state::ReplicaState;
pub(crate) use stopped::StoppedStore;
pub(crate) use uploads::{idle_uploads, staged_write, upload_bytes};
