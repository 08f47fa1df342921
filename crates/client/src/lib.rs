//! The network client of Pentad, and the wire protocol that clients and nodes share.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate to
//! administer a cluster, or to use the wire protocol directly.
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
//! [`Client`] implements all five traits: [`ClientApi`], [`KvBackend`], [`StoreEngine`], [`AsyncDataStoreReader`]
//! and [`AsyncDataStoreWriter`]. Some of their methods have the same name, so import only the trait that you use.
//!
//! [`Client::keyspace`] has everything beyond the traits, as in every other place: held views, ranges, conditional
//! commits, watches, namespaces and values of any length. It needs no runtime of the caller, and neither does a
//! client from [`ClientBuilder::connect_blocking`].
//!
//! [`Client::keys`] and [`Client::watch`] are close to the messages of the protocol. [`Keys`] works over any
//! [`Caller`]: a type that takes one call and returns its reply or a [`Failure`]. Its replies have to fit into one
//! message.

#![forbid(unsafe_code)]

mod batch;
mod caller;
mod client;
mod client_api;
mod complete;
mod failure;
mod keys;
#[doc(hidden)]
pub mod keyspace;
mod kv_backend;
mod limits;
mod namespace;
pub mod security;
mod staging;
mod tokens;
mod view;
pub mod wire;

pub use batch::{Batch, Expect, Expiry};
pub use caller::{Caller, InterfaceLimits};
#[doc(hidden)]
pub use client::ValueBuffer;
pub use client::{
    BackupStream, Client, ClientBuilder, Cluster, NewestFirst, Watch, WatchEvent, WatchFilter, WatchFrom,
};
pub use client_api::Members;
pub use complete::CompleteCaller;
pub use keys::{Keys, Page, PageRequest};
pub use kv_backend::TextKeys;
pub use limits::{
    KEY_BYTES_MAX, MESSAGE_BYTES_MAX, OPERATIONS_MAX, PAGE_BYTES_MAX, PROTOCOL_VERSION, VALUE_BYTES_MAX,
    WRITE_BYTES_MAX,
};
pub use namespace::Within;
pub use security::Security;
pub use tokens::Tokens;
pub use view::View;
pub use wire::{Consistency, Failure, FailureKind};

pub use bytes::Bytes;
#[doc(hidden)]
pub use pentad_keyspace::forward;
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus, ReadConsistencyPolicy,
    ScanResult, StoreEngine, async_trait,
};
