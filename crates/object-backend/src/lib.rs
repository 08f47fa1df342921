//! All five interfaces of Pentad over object storage: a bucket, a directory, or memory.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate to tune a
//! store in a bucket, or to supply your own `ObjectStore`.
//!
//! The crate is empty without a feature.
//!
//! | feature | URLs |
//! | --- | --- |
//! | `s3` | `s3://bucket/prefix`, also of other services than Amazon's |
//! | `gcs` | `gs://bucket/prefix` |
//! | `azure` | `az://container/prefix` |
//! | `base`, a part of the others | `file:///directory`, `memory:///` |
//!

#![forbid(unsafe_code)]
#![cfg(feature = "base")]
//! [`ObjectBackend`] implements the five interfaces, the traits of `pentad-traits`, on
//! [SlateDB](https://slatedb.io), an LSM tree whose files are objects. A program for `LocalBackend` runs on a
//! bucket after one changed line:
//!
//! ```
//! use pentad_object_backend::{KvBackend, ObjectBackend};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = ObjectBackend::open("memory:///")?; // or "s3://bucket/prefix", "file:///srv/orders"
//! backend.set("user:1", b"Ada").await?;
//! assert_eq!(backend.get("user:1").await?.as_deref(), Some(&b"Ada"[..]));
//! # Ok(())
//! # }
//! # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
//! # runtime.block_on(example()).unwrap();
//! ```
//!
//! Beyond the traits:
//!
//! - [`ObjectBackend::keyspace`] has the API that all backends share, with the types of `pentad-keyspace`:
//!   batches, views, streams, namespaces, transactions, watches.
//! - [`ObjectBackend::store`] compacts the store, prunes its batch log, and builds its indexes.
//! - [`Archive`] keeps files in a bucket. The command `pentad` stores backups with it.
//! - [`EncryptionKey`] encrypts both stores and archives.
//!
//! # One writer, any number of readers
//!
//! A store has one writer, and a second [`open`](ObjectOptions::open) fails with
//! [`Locked`](ErrorKind::Locked). Readers ([`ObjectBackend::open_reader`]) run on any machine and are about a
//! second behind. Before a linearizable read of [`ClientApi`] or of the keyspace, a reader catches up with the
//! object store.
//!
//! # Limits
//!
//! A durable write takes as long as the object store takes to store an object. Writes that wait at the same
//! time share one object. The traits return a value as a whole, in memory; a
//! [`ValueReader`](pentad_keyspace::ValueReader) reads it piece by piece.
//!
//! # Threads
//!
//! A store has its own threads. The futures of the traits run on any runtime, or without one.

mod archive;
mod backend;
mod background;
mod claims;
mod clock;
mod encryption;
mod error;
mod interfaces;
mod keyspace;
mod location;
mod options;
mod shared;
mod store;
mod warning;

pub use archive::{Archive, ArchiveFile};
pub use backend::ObjectBackend;
pub use encryption::EncryptionKey;
pub use error::{Error, ErrorKind, Fenced, Result};
pub use options::{Durability, KEY_BYTES_MAX, ObjectOptions, Retention, VALUE_BYTES_MAX};
pub use store::{Backup, Backups, Compacted, Store, Verified};

pub use bytes::Bytes;
/// The crate with the object stores that [`ObjectOptions::open_on`] takes.
pub use object_store;
pub use pentad_keyspace::{EntryHandleExt, key_hash};
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
