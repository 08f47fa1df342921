//! All five interfaces of Pentad over one store on this machine.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate if you
//! need only the five traits on a directory.
//!
//! [`LocalBackend`] implements the traits of `pentad-traits` with the engine. A value that is written through
//! one of the five interfaces can be read through every other one. All of them share one sequence of commits,
//! and a key expires for all of them at the same instant.
//!
//! ```no_run
//! use pentad_local_backend::{KvBackend, LocalBackend};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = LocalBackend::open("data.pentad")?;
//! backend.set("user:1", b"Ada").await?;
//! assert_eq!(backend.get("user:1").await?.as_deref(), Some(&b"Ada"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! In tests, use [`LocalBackend::in_memory`], which needs no directory.
//!
//! Several traits have methods with the same name (`get`, `delete`, `exists`). Import only the trait that a
//! module uses, or name it in the call: `StoreEngine::get(&backend, b"user:1")`. [`LocalBackend::store`]
//! gives access to the engine's own interface for everything that no trait offers: snapshots, ranges,
//! compaction, verification and conditional batches.
//!
//! # Threads
//!
//! The asynchronous methods need no runtime. A thread that polls them neither syncs a file nor waits for a
//! sync: the store's commit task leads the commits, and a temporary thread does other work that waits for
//! the disk. Reads touch the store's memory map, so they may wait until the disk has delivered a page. The
//! methods of [`StoreEngine`] are synchronous and wait for their commits. [`LocalBackend::close`], and
//! dropping the last clone, wait for a sync as well.
//!
//! # Errors
//!
//! Each trait has its own error type, with the engine's message in it. `errors.rs` chooses the kinds.

#![forbid(unsafe_code)]

mod backend;
mod client_api;
mod data_store_reader;
mod data_store_writer;
mod errors;
mod keyspace;
mod kv_backend;
mod options;
#[cfg(doctest)]
mod page;
mod store_engine;

pub use backend::LocalBackend;
pub use errors::keyspace_error;
pub use keyspace::{Directory, DirectoryView};
pub use options::LocalOptions;

pub use bytes::Bytes;
pub use pentad_engine::{
    Alignment, Durability, Error, ErrorKind, Options, Retention, SizeBound, Store, Value, VerifyReads,
    key_hash,
};
pub use pentad_keyspace::EntryHandleExt;
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
