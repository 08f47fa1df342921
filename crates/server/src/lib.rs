//! Serves a store of Pentad over the network, with TLS, tokens, limits, metrics and a status page.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to let other
//! programs use the store that yours has open.
//!
//! ```
//! # fn serve(keyspace: std::sync::Arc<dyn pentad_keyspace::Keyspace>) -> pentad_keyspace::Result<()> {
//! // With `pentad-any`, the keyspace is `store.keyspace().clone()`.
//! let server = pentad_server::Server::builder().listen("127.0.0.1:0").start(keyspace)?;
//! println!("clients open pentad://{}", server.address().expect("it listens"));
//! # Ok(())
//! # }
//! ```
//!
//! [`Server::serve_protocol`] adds a port for the clients of another [`Protocol`], such as `pentad-redis`.
//! `pentad-cluster-backend` puts a Raft group behind the same server.

#![forbid(unsafe_code)]

mod access;
mod bucket;
mod builder;
mod guest;
mod monitoring;
mod protocols;
mod relay;
mod server;
mod standalone;
mod transport;

// These modules are public for our own crates only.
#[doc(hidden)]
pub mod accounts;
#[doc(hidden)]
pub mod backend;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod grpc;
#[doc(hidden)]
pub mod host;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod peers;
#[doc(hidden)]
pub mod reads;
#[doc(hidden)]
pub mod telemetry;
#[doc(hidden)]
pub mod writes;

pub use bucket::BucketRole;
pub use builder::ServerBuilder;
pub use guest::Guest;
#[doc(hidden)]
pub use guest::Progress;
pub use pentad_protocol::Security;
pub use protocols::{Connection, Gateway, Protocol};
pub use relay::Relay;
pub use server::Server;
