//! The network client of Pentad.
//!
//! Most programs should use `pentad-any` instead, whose code runs on a directory, a cluster and a bucket.
//! Take this crate to administer a cluster, or for the five traits without an engine.
//!
//! ```no_run
//! use pentad_client::{Client, ClientApi};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["127.0.0.1:7421", "127.0.0.1:7422", "127.0.0.1:7423"]).await?;
//! client.put("user:1", "Ada").await?; // on the disks of a majority when it returns
//! assert_eq!(client.get("user:1").await?.as_deref(), Some(&b"Ada"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! # The traits and the keyspace
//!
//! - [`Client`] implements the five storage traits of Pentad: [`ClientApi`], [`KvBackend`], [`StoreEngine`],
//!   [`AsyncDataStoreReader`] and [`AsyncDataStoreWriter`]. Some of their methods have the same name, so
//!   import only the trait that you use.
//! - [`Client::keyspace`] returns the interface that a cluster shares with a directory and a bucket. It adds
//!   snapshot views, ranges, conditional commits, watches, namespaces and values of any length.
//!
//! The keyspace works without a Tokio runtime, and so does a client from [`ClientBuilder::connect_blocking`].

#![forbid(unsafe_code)]

mod client;
mod keyspace;
mod tokens;

#[doc(hidden)]
pub use client::ValueBuffer;
pub use client::{BackupStream, Client, ClientBuilder, Cluster, Watch, WatchEvent, WatchFilter, WatchFrom};
#[doc(hidden)]
pub use pentad_protocol::Transport;
pub use pentad_protocol::{
    Consistency, Failure, FailureKind, InterfaceLimits, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, OPERATIONS_MAX,
    PAGE_BYTES_MAX, PROTOCOL_VERSION, Security, VALUE_BYTES_MAX, WRITE_BYTES_MAX, security, wire,
};
pub use tokens::Tokens;

pub use bytes::Bytes;
pub use pentad_keyspace::EntryHandleExt;
pub use pentad_keyspace::key_hash;
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
