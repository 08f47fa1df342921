//! An embedded, crash-safe key-value store: one append-only log in a directory, and indexes into that log.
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
//! The engine does not depend on the five interfaces, on an asynchronous runtime or on replication.
//! `docs/format.md` defines the files on disk, and `docs/architecture.md` explains how the modules fit
//! together.

mod address;
mod backup;
mod batch;
mod commit;
mod compression;
mod error;
mod format;
#[cfg(feature = "fuzz")]
pub mod fuzzing;
mod hash;
mod index;
mod keyspace;
mod log;
mod numbers;
mod options;
mod payload;
#[cfg(feature = "sim")]
pub mod planted;
#[cfg(not(feature = "sim"))]
mod planted;
mod record_log;
pub mod seams;
mod shared_record;
mod store;
mod stream;
#[cfg(feature = "tables")]
mod table;
mod value;

pub use backup::{ArrivingBackup, BackupInfo, BackupReport, Backups, MissingPart, RestoreReport};
pub use batch::{Batch, Expect, Expiry, Outcome, Payload};
pub use compression::Compression;
pub use error::{Error, ErrorKind, Result, escape_key};
pub use hash::key_hash;
pub use numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
pub use options::{
    Alignment, BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, Durability, KEY_BYTES_MAX, Options, Retention,
    VALUE_BYTES_MAX, VerifyReads,
};
pub use record_log::{
    Group, RECORD_BYTES_MAX, RecordLog, RecordLogOptions, RecordLogStats, SMALL_BYTES_MAX, SMALL_COUNT_MAX,
    SMALL_KEY_BYTES_MAX,
};
pub use seams::{give_back_freed_memory, report_bus_errors};
pub use shared_record::SharedRecord;
pub use store::{
    Answer, CommitFuture, CommitRecord, Commits, CompactReport, Damage, Entries, Entry, EntryInfo, Estimate,
    Order, Page, PageToken, Progress, Range, RepairReport, Rows, ScrubStats, Skipped, Snapshot, Stats, Store,
    TornTail, Transaction, VerifyReport, Watch, WatchEvent, WatchFilter, WatchStream, WatchedChange,
    WatchedCommit, repair, verify,
};
pub use stream::{StagedStream, StreamWriter};
#[cfg(feature = "tables")]
pub use table::{BatchTable, SnapshotTable, Table, TableDefinition, TableKey, TransactionTable};
pub use value::{Value, ValueReader};
