//! Puts the parts of a node behind a server of `pentad-server`.
//!
//! | file | contents |
//! | --- | --- |
//! | `raft_backend` | the parts, and the trait `Backend` |
//! | `peer` | the service `Peer` |
//! | `backup` | a snapshot as a backup |

mod backup;
mod peer;
mod raft_backend;

pub(crate) use raft_backend::RaftBackend;
