//! Opens a Pentad store by its address, so that a configuration file can choose a directory, a cluster or a
//! bucket.
//!
//! ```
//! # let dir = tempfile::tempdir()?;
//! # let address = dir.path().join("data.pentad");
//! let store = pentad_any::open(address)?;
//! store.put("user:1", "Ada")?; // durable when it returns
//! for row in store.prefix("user:") {
//!     let (key, value) = row?;
//!     println!("{key:?} = {value:?}");
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | address | place | feature |
//! | --- | --- | --- |
//! | `data.pentad` | a directory | `directory`, the default |
//! | `pentad://a:7420,b:7420` | a cluster | `cluster` |
//! | `s3://bucket/prefix`, `gs://…`, `az://…` | a bucket | `s3`, `gcs`, `azure` |
//! | `file:///directory`, `memory:///` | a stand-in for a bucket | `object` |
//!
//! The result is a [`Database`]. It has the five traits, and the methods of a [`Store`]: ranges, batches,
//! transactions, snapshots, watches, namespaces and, with the feature `tables`, typed tables. These methods block and
//! need no runtime. Asynchronous code uses the traits, or [`Store::keyspace`].
//!
//! The backends behave alike, with two exceptions that [`Store::capabilities`] reports: a bucket reads no
//! older commits, and makes no estimates. A cluster and a bucket can also fail without an answer; see
//! [`Error::is_outcome_unknown`].
//!
//! A program that only ever opens a directory is faster with `pentad-engine`, which lends values without an
//! allocation.

#![forbid(unsafe_code)]

mod database;
#[cfg(doctest)]
mod guide;
mod open;
mod range;
mod snapshot;
mod store;
mod stream;
#[cfg(feature = "tables")]
mod table;
mod transaction;
mod watch;

pub use database::Database;
pub use open::{Options, open};
pub use range::Range;
pub use snapshot::Snapshot;
pub use store::Store;
pub use stream::StreamWriter;
#[cfg(feature = "tables")]
pub use table::{BatchTables, Table};
pub use transaction::Transaction;
pub use watch::Watch;

#[cfg(feature = "cluster")]
pub use pentad_client::{Client, ClientBuilder, Security};
#[cfg(feature = "tables")]
pub use pentad_engine::{TableDefinition, TableKey};
pub use pentad_keyspace::{
    self as keyspace, Address, Batch, Bytes, Capabilities, Change, Commit, Durability, Error, ErrorKind,
    Estimate, Event, Expect, Expiry, Info, KeyRange, Outcome, Page, Result, Row, Scan, Staged, ValueReader,
    WatchFilter, WatchRequest, key_hash,
};
#[cfg(feature = "directory")]
pub use pentad_local_backend::LocalOptions;
#[cfg(feature = "object")]
pub use pentad_object_backend::ObjectOptions;
pub use pentad_traits::{AsyncDataStoreReader, AsyncDataStoreWriter, ClientApi, KvBackend, StoreEngine};
