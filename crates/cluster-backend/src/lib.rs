//! A replicated node of Pentad, embedded in your program or served over the network.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to run a
//! node inside your program.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use pentad_cluster_backend::{ClientApi, Node};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").listen("127.0.0.1:7420").start()?; // a cluster of one, which others can join
//! node.ready(Duration::from_secs(10)).await?;
//! node.put("user:1", "Ada").await?; // on the disks of a majority when it returns
//! assert_eq!(node.get("user:1").await?.as_deref(), Some(&b"Ada"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! A node implements all five traits: [`ClientApi`], [`KvBackend`], [`StoreEngine`], [`AsyncDataStoreReader`]
//! and [`AsyncDataStoreWriter`]. Some of their methods have the same name, so import only the trait that you
//! use.
//!
//! [`Node::keyspace`] has everything beyond the traits, as in every other place: views, ranges, conditional commits,
//! watches and namespaces. Reads copy no value, and no future needs a runtime of the caller. [`Node::store`] and the
//! reads of `StoreEngine` use the local replica directly, so they may lag behind other nodes. Through the traits and the
//! keyspace, a node and its clones always read their own writes.
//!
//! [`NodeBuilder`] has the options: joining a cluster, encryption, metrics, limits. [`Node::restore`] starts
//! a new cluster from a backup, and [`Survivor`] from a node whose cluster has lost its majority.

#![forbid(unsafe_code)]

mod backend;
mod clock;
mod command;
mod disk;
mod env;
mod error;
mod health;
mod identity;
mod maintenance;
mod membership;
mod node;
mod peers;
mod planted;
mod raft;
mod random;
mod requests;
#[cfg(test)]
mod simulation;
mod state;

pub use bytes::Bytes;
pub use error::{Error, ErrorKind, Result};
pub use node::{LeaderInfo, Node, NodeBuilder, Survivor};
pub use pentad_engine::{Backups, Compression, Retention, SizeBound};
pub use pentad_keyspace::{EntryHandleExt, key_hash};
pub use pentad_protocol::Security;
pub use pentad_server::{BucketRole, Connection, Gateway, Guest, Protocol, Relay};
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
pub use raft::Timing;
