//! The keyspace of Pentad as one trait.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate to
//! implement another backend or a protocol server.
//!
//! A directory, a node, a client of a cluster and a bucket each implement [`Keyspace`] once. The command, the
//! Python package and the protocol servers are written against it, and so is everything else in this crate:
//!
//! | item | what it does on every backend |
//! | --- | --- |
//! | [`Transaction`] | optimistic read-write transactions |
//! | [`page()`] | listings that continue from a token |
//! | [`copy`], [`transfer`] | copy or move an entry from one keyspace to another |
//! | [`Interfaces`], [`forward!`] | implement the five traits of `pentad-traits` over a keyspace |
//! | [`wait`], [`Blocking`] | blocking calls, without a runtime |
//!
//! The crate depends on no engine, no runtime and no protocol.
//!
//! A program reads from a [`View`], which is one consistent state of the keyspace. It writes with a
//! [`Batch`], whose conditions and operations are committed together:
//!
//! ```
//! use pentad_keyspace::{At, Batch, Expect, Keyspace, Lookup, Result};
//!
//! /// Moves a value, unless another client changes it first.
//! async fn archive(keyspace: &dyn Keyspace, key: &str) -> Result<bool> {
//!     let view = keyspace.view(At::NOW).await?;
//!     let Some((value, info)) = view.entry(Lookup::Key(key.as_bytes())).await? else { return Ok(false) };
//!     let mut batch = Batch::new();
//!     batch.when(key, Expect::Unmodified(info.sequence)).delete(key).put(format!("old/{key}"), value);
//!     Ok(keyspace.commit(batch).await?.applied)
//! }
//! ```
//!
//! Times are nanoseconds since 1970-01-01 UTC.

#![forbid(unsafe_code)]

// The items with `#[doc(hidden)]` are public only for Pentad's other crates.
mod address;
mod batch;
mod blocking;
#[doc(hidden)]
pub mod borrowed;
mod bucket;
#[doc(hidden)]
pub mod budget;
mod copies;
#[doc(hidden)]
pub mod direct;
#[doc(hidden)]
pub mod effects;
mod entry_handle;
mod error;
#[doc(hidden)]
pub mod expiries;
#[doc(hidden)]
pub mod feeds;
#[doc(hidden)]
pub mod files;
mod handoff;
mod interfaces;
mod keyspace;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod older_servers;
mod page;
mod range;
#[doc(hidden)]
pub mod tables;
mod transaction;
mod value_reader;
mod view;
mod watch;

pub use address::Address;
pub use batch::{Batch, Content, Durability, Expect, Expiry, Outcome, Staged, Step};
pub use blocking::{Blocking, wait, wait_for};
pub use bucket::SharedBucket;
#[doc(hidden)]
pub use bucket::{Holder, ServedStore, ServerLease, WriterClaim};
#[doc(hidden)]
pub use budget::yield_periodically;
pub use copies::{carry, copy, transfer};
pub use entry_handle::EntryHandleExt;
pub use error::{Error, ErrorKind, Result, escape_key};
#[doc(hidden)]
pub use handoff::Handoff;
pub use handoff::{Caller, on_thread};
pub use interfaces::Interfaces;
#[doc(hidden)]
pub use interfaces::read_stream;
#[doc(hidden)]
pub use keyspace::is_registry;
pub use keyspace::{
    At, Backup, Capabilities, Consistency, Keyspace, Members, Namespaces, Status, Turn, Upload,
};
pub use page::{Page, PageToken, page};
pub use range::KeyRange;
pub use transaction::{Pending, Rows, Transaction};
pub use value_reader::ValueReader;
#[doc(hidden)]
pub use value_reader::{ValueSource, seek_position, skip_bytes};
pub use view::{Aged, Estimate, Info, Items, Lookup, Row, SHORT_BYTES_MAX, Scan, Values, View};
pub use watch::{Change, Commit, Event, Watch, WatchRequest};

pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use pentad_core::keys::key_hash;
pub use pentad_core::{WatchFilter, turns};
#[doc(hidden)]
pub use pentad_core::{counters, draft, stream_budget, warnings};
#[doc(hidden)]
pub use pentad_traits as traits;
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber,
};
#[doc(hidden)]
pub use transaction::LockedView;
