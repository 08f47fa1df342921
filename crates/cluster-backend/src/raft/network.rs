//! Carries the messages and the snapshots of Raft between nodes.
//!
//! | file | contents |
//! | --- | --- |
//! | `outbound` | sends messages to another node |
//! | `inbound` | handles messages from other nodes |
//! | `pacing` | delays commit notices, and entries for spare followers |
//! | `snapshot_sender`, `snapshot_receiver` | transfer snapshots |
//! | `snapshot_reuse` | starts a transfer with the files that the receiver has |
//! | `partial_file` | a file of a snapshot until it is received and synced |
//! | `followers` | what the leader has learned from the answers of the other members |
//! | `addresses` | the new addresses of members that have moved |
//! | `versions` | refuses nodes from before 0.1.3 |
//! | `vote_channels` | lets the requests of one election share a connection |

pub(super) mod addresses;
pub(super) mod followers;
pub(super) mod inbound;
pub(super) mod outbound;
pub(super) mod pacing;
mod partial_file;
pub(super) mod snapshot_receiver;
mod snapshot_reuse;
pub(super) mod snapshot_sender;
pub(super) mod versions;
mod vote_channels;
