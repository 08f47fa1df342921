//! The network client of Pentad. It re-exports the wire protocol of `pentad-protocol`.
//!
//! Most programs should use `pentad-any` instead, whose code runs on a directory, a cluster and a bucket.
//! Take this crate to administer a cluster, or to use the wire protocol directly.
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
//! # Three ways to reach the keys
//!
//! - [`Client`] implements the five storage traits of Pentad: [`ClientApi`], [`KvBackend`], [`StoreEngine`],
//!   [`AsyncDataStoreReader`] and [`AsyncDataStoreWriter`]. Some of their methods have the same name, so
//!   import only the trait that you use.
//! - [`Client::keyspace`] returns the interface that a cluster shares with a directory and a bucket. It adds
//!   snapshot views, ranges, conditional commits, watches, namespaces and values of any length.
//! - [`Client::keys`] and [`Client::watch`] are close to the messages of the protocol. Each reply of [`Keys`]
//!   has to fit into one message.
//!
//! The keyspace works without a Tokio runtime, and so does a client from [`ClientBuilder::connect_blocking`].
//!
//! # A caller of your own
//!
//! [`Keys`] works over any [`Caller`]: a type that takes one call and returns its reply or a [`Failure`]. Two
//! macros implement [`ClientApi`] and [`KvBackend`] for such a type. This caller prints each call:
//!
//! ```
//! use pentad_client::wire::{MembersResponse, call, reply};
//! use pentad_client::{Caller, Client, Failure};
//!
//! #[derive(Debug)]
//! struct Logged(Client);
//!
//! impl Caller for Logged {
//!     async fn call(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
//!         println!("{kind:?}");
//!         self.0.call(kind).await
//!     }
//!
//!     async fn members(&self) -> Result<MembersResponse, Failure> {
//!         self.0.members().await
//!     }
//! }
//!
//! pentad_client::client_api_over_caller!(Logged);
//! pentad_client::kv_backend_over_caller!(Logged);
//! ```

#![forbid(unsafe_code)]

mod client;
mod keyspace;
mod tokens;

#[doc(hidden)]
pub use client::ValueBuffer;
pub use client::{
    BackupStream, Client, ClientBuilder, Cluster, NewestFirst, Watch, WatchEvent, WatchFilter, WatchFrom,
};
pub use pentad_protocol::{
    Batch, Caller, CompleteCaller, Consistency, Expect, Expiry, Failure, FailureKind, InterfaceLimits,
    KEY_BYTES_MAX, Keys, MESSAGE_BYTES_MAX, Members, OPERATIONS_MAX, PAGE_BYTES_MAX, PROTOCOL_VERSION, Page,
    PageRequest, Security, TextKeys, VALUE_BYTES_MAX, View, WRITE_BYTES_MAX, Within, client_api_over_caller,
    kv_backend_over_caller, security, wire,
};
pub use tokens::Tokens;

pub use bytes::Bytes;
pub use pentad_keyspace::EntryHandleExt;
#[doc(hidden)]
pub use pentad_keyspace::forward;
pub use pentad_keyspace::key_hash;
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
