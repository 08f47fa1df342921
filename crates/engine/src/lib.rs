//! An embedded, crash-safe key-value store: one append-only log in a directory, and indexes into that log.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate if the
//! store will always be a directory, and you want the fewest dependencies or direct control of compaction and
//! repair.
//!
//! ```no_run
//! let store = pentad_engine::Store::open("data")?;
//! store.put("user:1", "Ada")?; // durable when it returns
//! assert_eq!(store.get("user:1")?.as_deref(), Some(&b"Ada"[..]));
//! for row in store.prefix("user:") {
//!     let (key, value) = row?;
//!     println!("{key:?} {value:?}");
//! }
//! # Ok::<(), pentad_engine::Error>(())
//! ```
//!
//! | task | use |
//! | --- | --- |
//! | commit several changes together, with or without conditions | [`Batch`], [`Store::commit`] |
//! | write values that depend on earlier reads | [`Store::transact`] |
//! | read one consistent state while others write | [`Store::snapshot`] |
//! | follow changes as they are committed | [`Store::watch`] |
//! | test without a directory | [`Store::in_memory`] |
//! | use your own types as keys and values | `TableDefinition`, with the feature `tables` |
//! | choose durability, size limits and checks | [`Options`] |
//!
//! Most programs need nothing from the modules. [`replica`] has the parts for replicating a store, and
//! [`env`](mod@env) lets a test replace the disk and the clock.
//!
//! The engine does not depend on the traits in `pentad-traits`, on an asynchronous runtime or on replication.
//! `docs/format.md` defines the files on disk, and `docs/architecture.md` explains the folders of the source.

mod api;
mod backup;
mod check;
mod compression;
pub mod env;
mod format;
#[cfg(feature = "fuzz")]
pub mod fuzzing;
mod index;
mod likely;
mod log;
mod maintenance;
mod open;
mod options;
#[cfg(feature = "sim")]
pub mod planted;
#[cfg(not(feature = "sim"))]
mod planted;
mod processes;
mod progress;
mod read;
mod record_log;
mod repair;
pub mod replica;
mod state;
mod value;
mod write;

use pentad_core::{error, numbers};

pub use api::maintenance::verify;
pub use api::stats::Stats;
pub use api::store::Store;
#[cfg(feature = "tables")]
pub use api::table::{BatchTable, SnapshotTable, Table, TransactionTable};
pub use api::transaction::{Rows, Transaction};
pub use backup::{BackupCheck, BackupInfo, BackupReport, Backups, RestorePoint, RestoreReport};
pub use check::scrub::ScrubStats;
pub use compression::Compression;
pub use env::{give_back_freed_memory, report_bus_errors};
pub use error::{Error, ErrorKind, Result, escape_key};
pub use format::limits::{
    Alignment, BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, COMMIT_OPERATIONS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX,
};
#[doc(hidden)]
pub use log::closed_store::ClosedStore;
pub use log::recovery::policy::Skipped;
pub use numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
pub use options::{Durability, Options, Retention, SizeBound, VerifyReads};
pub use pentad_core::keys::key_hash;
pub use pentad_core::reports::{CompactReport, Damage, DiskSpace, TornTail, VerifyReport};
#[cfg(feature = "tables")]
pub use pentad_core::{
    table_key,
    tables::{Codec, KeyType, TableDefinition, TableKey},
};
pub use progress::{Answer, Progress};
pub use read::commits::{CommitRecord, Commits};
pub use read::entry::EntryInfo;
pub use read::newest_first::{Entries, Entry};
pub use read::range::Range;
pub use read::range::estimate::Estimate;
pub use read::range::page::{Order, Page, PageToken};
pub use read::snapshot::Snapshot;
pub use read::value_reader::ValueReader;
pub use read::watch::{Watch, WatchEvent, WatchFilter, WatchStream, WatchedChange, WatchedCommit};
pub use repair::{RepairReport, repair};
pub use value::Value;
pub use write::batch::{Batch, Expect, Expiry, Outcome, Payload};
pub use write::future::CommitFuture;
pub use write::stream::{StagedStream, StreamWriter};
