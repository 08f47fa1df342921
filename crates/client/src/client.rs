//! The network client: one handle for a cluster, which keeps working while nodes fail and leaders change.
//!
//! | file | contents |
//! | --- | --- |
//! | `handle`, `builder`, `interfaces` | the [`Client`], its options, and its five traits |
//! | `state` | what the clones of a client share |
//! | `discovery`, `known_nodes` | finds the nodes and the probable leader, and remembers them |
//! | `retry`, `backoff` | executes one call, node by node, until its deadline |
//! | `failover` | decides when a call without a reply moves to another node |
//! | `attempts` | derives the outcome of a write from its attempts |
//! | `session` | numbers the writes, so that they can be repeated safely |
//! | `own_writes` | keeps an eventual get from missing a write of this client |
//! | `address`, `link`, `call_stream` | the connection to one node, and the stream of calls on it |
//! | `stream_pool` | further connections to one node, for watches |
//! | `home_runtime` | the runtime that runs the connections, and its end |
//! | `background` | a private runtime, for callers that have none or that block |
//! | `hold` | the nodes that hold a view, and its release |
//! | `watch` | streams of changes |
//! | `watch_joiner` | joins the messages of a watch into whole commits |
//! | `watch_start` | opens a watch at once, and orders later calls behind it |
//! | `cluster`, `maintenance`, `backup` | calls for operators |

mod address;
mod attempts;
mod background;
mod backoff;
mod backup;
mod builder;
mod call_stream;
mod cluster;
mod discovery;
mod failover;
mod handle;
mod hold;
mod home_runtime;
mod interfaces;
mod known_nodes;
mod link;
mod maintenance;
mod own_writes;
mod retry;
mod session;
mod state;
mod stream_pool;
mod watch;
mod watch_joiner;
mod watch_start;

pub use backup::BackupStream;
pub use builder::ClientBuilder;
pub use cluster::Cluster;
pub use handle::Client;
pub(crate) use hold::Hold;
pub use watch::{ValueBuffer, Watch, WatchEvent, WatchFilter, WatchFrom};
