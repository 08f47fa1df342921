//! The etcd v3 protocol on a Pentad node. etcd clients read and write the same keys as all other clients.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to serve
//! etcd's clients from a node inside your program.
//!
//! ```no_run
//! use pentad_cluster_backend::Node;
//! use pentad_etcd::Etcd;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").whole_history(true).start()?;
//! let address = node.serve_protocol("127.0.0.1:2379", Etcd::default()).await?;
//! println!("etcdctl --endpoints={address} get --prefix ''");
//! # Ok(())
//! # }
//! ```
//!
//! A revision is the sequence of a commit plus one, and the history is the batch log. `docs/guide/etcd.md` lists what differs.

#![forbid(unsafe_code)]

mod cluster;
mod errors;
mod http;
mod kv;
mod leases;
mod member;
mod ranges;
mod revisions;
mod rows;
mod server;
mod session;
mod watch;
pub mod wire;

pub use leases::{NAMESPACE as LEASES, leased_keys};
pub use server::Etcd;
