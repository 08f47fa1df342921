//! The crate to start with: a Pentad store in a directory, a cluster or a bucket, chosen by its address.
//!
//! ```
//! # let dir = tempfile::tempdir()?;
//! # let address = dir.path().join("data.pentad");
//! let store = pentad_any::Store::open(address)?;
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
//! | handle | use |
//! | --- | --- |
//! | [`Store`] | gets, ranges, batches, transactions, snapshots, watches, namespaces, backups; the calls block |
//! | [`AsyncStore`] | the same calls as futures and streams, for any runtime |
//! | [`Database`] | the five traits, from [`Store::traits`] |
//!
//! The five traits are [`AsyncDataStoreReader`], [`AsyncDataStoreWriter`], [`StoreEngine`], [`KvBackend`] and
//! [`ClientApi`].
//!
//! The feature `tables` adds typed tables to `Store` and `AsyncStore`. The feature `uuid` lets their keys
//! have the type `Uuid`.
//!
//! The places behave alike, except that a bucket lacks these features:
//!
//! - reads of older commits, and estimates, as [`Store::capabilities`] reports;
//! - a size bound, and a retention by age;
//! - continuous backups.
//!
//! Only a directory reports [`Store::restored_at`], and only a bucket can be encrypted. A cluster and a
//! bucket can also fail without an answer; see [`Error::is_outcome_unknown`].
//!
//! Add `pentad-cluster-backend` to run a node inside your program.

#![forbid(unsafe_code)]
// Shows the Cargo feature of each item.
#![cfg_attr(docsrs, feature(doc_cfg))]

// Every handle wraps a `Keyspace`, the trait that each place implements. To read this crate, begin with
// `open`, which picks the place for an address, and go on to `store`. Many calls are written once, as `async`
// methods, and `blocking` derives their blocking forms.
mod backup;
mod blocking;
mod database;
mod encryption;
mod feed;
#[cfg(doctest)]
mod guide;
mod open;
pub mod prelude;
mod range;
mod snapshot;
mod store;
mod stream;
#[cfg(feature = "tables")]
mod table;
mod transaction;
mod watch;

#[cfg(feature = "directory")]
pub use backup::{
    asynchronous::{AsyncBackups, AsyncContinuousBackup},
    continuous::ContinuousBackup,
    options::{BackupOptions, RestorePoint},
    report::{BackupCheck, BackupInfo, BackupReport, BackupStatus},
    repository::Backups,
};
#[cfg(feature = "directory")]
#[doc(hidden)]
pub use backup::{
    report::{BackupEvent, Restored},
    single::BackupSubject,
};
pub use database::Database;
pub use feed::{AsyncFeed, Feed, FeedBatch};
#[doc(hidden)]
pub use open::OpenMode;
pub use open::{Options, open};
pub use range::{AsyncCursor, AsyncRange, Cursor, Range};
pub use snapshot::{AsyncSnapshot, Snapshot};
pub use store::{AsyncStore, Stats, Store};
pub use stream::{AsyncStreamWriter, AsyncValueReader, StreamWriter};
#[cfg(feature = "tables")]
pub use table::{
    AsyncTableCursor, BatchTables, FeedChange, MigratedRow, MigrationTarget, PageRequest, Table, TableChange,
    TableCounter, TableCursor, TableEvent, TableFeed, TableInfo, TableKeys, TablePage, TableRange,
    TableValue, TableWatch,
};
#[cfg(feature = "tables")]
#[doc(hidden)]
pub use table::{OwnedValueSuchAsString, migration_records, recorded_key_type, table_of_record, tables_in};
pub use transaction::{AsyncTransaction, AsyncTransactionReader, Transaction, TransactionReader};
#[doc(hidden)]
pub use transaction::{Holders, Holding};
pub use watch::{AsyncWatch, Watch};

#[cfg(feature = "cluster")]
pub use pentad_client::{self as client, Client, ClientBuilder, Security};
#[cfg(feature = "tables")]
#[doc(hidden)]
pub use pentad_core::tables::FloatKeys;
#[cfg(feature = "tables")]
pub use pentad_core::{
    table_key,
    tables::{Codec, KeyType, TableDefinition, TableKey},
};
#[cfg(feature = "directory")]
pub use pentad_engine::{self as engine, Retention, SizeBound};
#[doc(inline)]
pub use pentad_keyspace::warnings::on_warning;
pub use pentad_keyspace::{
    self as keyspace, Address, Backup, Batch, Bytes, Capabilities, Change, Commit, Content, Durability,
    EntryHandleExt, Error, ErrorKind, Estimate, Event, Expect, Expiry, Info, KeyRange, Outcome, Page, Result,
    Row, Scan, Staged, ValueReader, Values, WatchFilter, WatchRequest, key_hash,
};
#[cfg(feature = "directory")]
pub use pentad_local_backend::LocalOptions;
#[cfg(feature = "object")]
pub use pentad_object_backend::{self as bucket, EncryptionKey, ObjectOptions};
pub use pentad_traits::{
    AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, ClientApi, ClientApiError, ClientApiResult,
    EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole, NodeStatus,
    ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
};
