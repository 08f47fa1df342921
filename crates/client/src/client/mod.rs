//! The network client: one handle for a cluster, which works on while nodes fail and leaders change.
//!
//! - `handle.rs`: the [`Client`] itself; `builder.rs` has its options, and `interfaces.rs` its five traits.
//! - `calling.rs`: executes one call, node by node, until its deadline. `attempts.rs` derives the outcome of
//!   a write from the attempts.
//! - `directory.rs`: the known nodes and the probable leader.
//! - `link.rs`: the connection to one node. `line.rs`: the stream on it, which carries many calls and replies
//!   at a time.
//! - `background.rs`: a private runtime, for callers that have none or that block.
//! - `hold.rs`: the nodes that hold a view, and its release.
//! - `session.rs`: numbers the writes, so that they can be repeated safely.

mod address;
mod attempts;
mod background;
mod backoff;
mod backup;
mod builder;
mod calling;
mod cluster;
mod connecting;
mod directory;
mod handle;
mod hold;
mod interfaces;
mod line;
mod link;
mod maintenance;
mod newest_first;
mod session;
mod watch;

pub use backup::BackupStream;
pub use builder::ClientBuilder;
pub use cluster::Cluster;
pub use handle::Client;
pub(crate) use hold::Hold;
pub use newest_first::NewestFirst;
pub use watch::{Watch, WatchEvent, WatchFilter, WatchFrom};
