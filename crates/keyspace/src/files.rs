//! `Files`: the maintenance of a store whose files this process has. A server offers it to operators.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::keyspace::{Consistency, Keyspace};
use crate::range::KeyRange;
use crate::watch::{Watch, WatchRequest};

/// Takes the bytes that are done and their total, and says whether to continue.
pub type Observer<'o> = &'o mut dyn FnMut(u64, u64) -> ControlFlow<()>;

/// A store whose files this process has. Its reads are ready at once, and always see the newest commit. The methods of
/// this trait block.
pub trait Files: Send + Sync {
    /// Identifies the history of the store. It outlasts a restart, but not a restore.
    fn incarnation(&self) -> [u8; 16];

    /// The time of the last restore from a backup.
    fn restored_at(&self) -> Option<u64>;

    /// The time of the store on the wall clock.
    fn time(&self) -> u64;

    /// The live keys of the main keyspace.
    fn keys(&self) -> u64;

    /// A watch of the keys in `range`, whose polls yield after a short time. With `in_parts`, a large commit may come
    /// in several events. [`Watch::resume_at`] then passes the commit with the last of them.
    fn served_watch(&self, request: WatchRequest, range: KeyRange, in_parts: bool) -> Result<Box<dyn Watch>>;

    /// Whether a view of this commit would wait for a replay of the log.
    fn needs_replay(&self, sequence: u64) -> bool;

    /// Fails with `KeyNotFound` if this namespace has replaced one of the same name since the commit.
    fn check_not_recreated(&self, sequence: u64) -> Result<()>;

    /// Fails if the store is read-only, closed or poisoned.
    fn check_writable(&self) -> Result<()>;

    /// The setting that ends the undo of a range delete early, in words. It never waits.
    fn undo_limit(&self) -> Option<String>;

    /// Measures the disk.
    fn disk_space(&self) -> DiskSpace;

    /// The size at its last measurement; `None` without a size bound. It never waits.
    fn size(&self) -> Option<SizeReport>;

    /// Brings [`Files::size`] up to date. Waits for a running commit.
    fn measure_size(&self) -> Result<()>;

    /// Keeps other servers out until the result is dropped. Fails if the store has a server, or if another writer
    /// overrides its options.
    fn lock_for_server(&self) -> Result<Box<dyn Send>>;

    /// Fails while another writer overrides an option of this handle.
    fn check_options(&self) -> Result<()>;

    /// Visits every segment.
    fn report(&self) -> Report;

    /// Passes the name, the description and the value of each metric.
    fn metrics(&self, add: &mut dyn FnMut(&'static str, &str, &dyn Display));

    fn compact(&self, observer: Observer<'_>) -> Result<Compacted>;

    fn verify(&self, observer: Observer<'_>) -> Result<Verified>;

    /// A backup of this moment. Compactions wait until it is dropped.
    fn lend_backup(&self) -> Result<Arc<dyn BackupFiles>>;

    /// Keeps the log from the segment `copied` on for a continuous backup. Returns whether the log has that segment.
    fn hold_log(&self, backup: &str, copied: u64) -> bool;
}

/// The record of a backup, and the segments that it names.
pub trait BackupFiles: Send + Sync {
    fn record(&self) -> &[u8];

    /// `None` if the backup has no such segment.
    fn length(&self, segment: &str) -> Option<u64>;

    /// Fills `buffer` from a segment that has a [length](Self::length).
    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()>;
}

/// The progress of a continuous backup, for [`Files::hold_log`].
#[derive(Clone, Debug)]
pub struct LogHold {
    pub backup: String,
    pub copied_segment: u64,
}

/// A backup whose files still belong to their store.
pub struct LentFiles {
    pub files: Arc<dyn BackupFiles>,
    /// The id of the cluster, or the incarnation of a plain store.
    pub owner: Bytes,
    /// The ids that the cluster had before its recoveries.
    pub former_owners: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Includes the reserve of the store.
    pub free_bytes: Option<u64>,
    /// The store refuses puts while less is free.
    pub kept_bytes: u64,
    pub is_full: bool,
}

/// Every refusal at a size bound has these words, also that of an older node. Its kind is that of a full disk.
pub const SIZE_REFUSAL: &str = "has reached its size bound";

/// A store with a size bound.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeReport {
    pub bytes: u64,
    pub bytes_max: u64,
    pub evicts: bool,
    /// The evictions that this process has decided.
    pub evicted_entries: u64,
    /// Whether the store still lacks the room for the last write that it refused.
    pub is_refusing: bool,
    /// The cause and the remedy, if ordinary puts fail. It has no figure.
    pub why_full: Option<&'static str>,
}

#[derive(Debug, Default)]
pub struct Report {
    pub keys: u64,
    pub disk_bytes: u64,
    pub live_bytes: u64,
    pub dead_bytes: u64,
    pub index_bytes: u64,
    pub segments: u64,
    pub compactions: u64,
    pub namespaces_fault: Option<String>,
    /// Sentences for operators.
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub struct Compacted {
    pub segments_before: u64,
    pub segments_after: u64,
    pub bytes_before: u64,
    pub bytes_after: u64,
    pub entries: u64,
    pub damaged_segments: u64,
    pub held_back_segments: u64,
}

/// The reason for segments that a compaction has held back although it found no damage.
pub const HELD_FOR_BACKUP: &str = "a continuous backup keeps the log that it has not copied yet; try again after its \
    next round. Deleted entries stay in the files until then. A server keeps that log for an hour after a backup has stopped";

#[derive(Debug)]
pub struct Verified {
    pub segments: u64,
    pub frames: u64,
    pub entries: u64,
    pub bytes: u64,
    pub damage: Vec<Damage>,
}

#[derive(Debug)]
pub struct Damage {
    pub file: String,
    pub offset: u64,
    pub sequence: Option<u64>,
    pub key: Option<Bytes>,
    pub what: String,
}

/// The number of entries in all namespaces.
pub async fn all_entries(keyspace: &dyn Keyspace) -> Result<u64> {
    let mut entries = 0;
    let names = keyspace.namespaces(Consistency::Eventual).await?.of_users().names;
    for name in names.iter().map(String::as_str).chain([""]) {
        if let Some(namespace) = keyspace.namespace(name, false).await? {
            entries += namespace.status(Consistency::Eventual).await?.entries;
        }
    }
    Ok(entries)
}
