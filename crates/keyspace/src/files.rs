//! `Files`: the statistics, the maintenance and the backups of a store whose files are in this process.
//!
//! A server gets the trait from `Keyspace::files`, and offers these calls to its operators.
//! `pentad-local-backend` implements it for a directory.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
pub use pentad_core::reports::{CompactReport, Damage, DiskSpace, SizeReport, VerifyReport};

use crate::error::{Error, ErrorKind, Result};
use crate::keyspace::{Consistency, Keyspace};
use crate::range::KeyRange;
use crate::watch::{Watch, WatchRequest};

/// Follows the progress of a long task. It gets the bytes that are done and the total bytes, and says whether
/// the task should continue.
pub type Observer<'o> = &'o mut dyn FnMut(u64, u64) -> ControlFlow<()>;

/// A store whose files this process has. The reads of such a store are ready at once, and always see the
/// newest commit. The methods of this trait block.
pub trait Files: Send + Sync {
    /// An id of the history of the store. It stays the same after a restart, and changes with a restore.
    fn incarnation(&self) -> [u8; 16];

    /// The time of the last restore from a backup.
    fn restored_at(&self) -> Option<u64>;

    /// The store's current time, converted to the wall clock. Like all times here, it is in nanoseconds since
    /// 1970-01-01 UTC.
    fn time(&self) -> u64;

    /// The number of live keys in the main keyspace.
    fn keys(&self) -> u64;

    /// A watch for a server, of the keys in `range`. Its polls yield after a short time, so that other calls
    /// can run.
    fn served_watch(
        &self,
        request: WatchRequest,
        range: KeyRange,
        large_commits: LargeCommits,
    ) -> Result<Box<dyn Watch>>;

    /// Whether a view of this commit would wait for a replay of the log.
    fn needs_replay(&self, sequence: u64) -> bool;

    /// Fails with `KeyNotFound` if a namespace of this name was dropped after the commit `sequence`, and this
    /// namespace has taken the name.
    fn check_not_recreated(&self, sequence: u64) -> Result<()>;

    /// Fails if the store is read-only or closed, or if it refuses writes after a failed write or sync.
    fn check_writable(&self) -> Result<()>;

    /// For a message: the setting, if any, that shortens the time in which a range delete can be undone. The
    /// call never waits.
    fn undo_limit(&self) -> Option<String>;

    /// The named feeds of all namespaces.
    fn feeds(&self) -> Result<Vec<crate::feeds::FeedStatus>>;

    /// Measures the disk.
    fn disk_space(&self) -> DiskSpace;

    /// The size of the store at its last measurement; `None` without a size bound. The call never waits.
    fn size(&self) -> Option<SizeReport>;

    /// Brings [`Files::size`] up to date. Waits for a running commit.
    fn measure_size(&self) -> Result<()>;

    /// Keeps other servers out until the result is dropped. Fails if the store has a server, or if another
    /// writer overrides its options. From here on, the store verifies each value at every read.
    fn lock_for_server(&self) -> Result<Box<dyn Send>>;

    /// Fails while another writer overrides an option of this handle.
    fn check_options(&self) -> Result<()>;

    /// The statistics of the store. The call visits every segment.
    fn report(&self) -> Report;

    /// Calls `add` with the name, the description and the value of each metric.
    fn metrics(&self, add: &mut dyn FnMut(&'static str, &str, &dyn Display));

    /// Compacts the store.
    fn compact(&self, observer: Observer<'_>) -> Result<CompactReport>;

    /// Reads the segments, and reports their damage.
    fn verify(&self, observer: Observer<'_>) -> Result<VerifyReport>;

    /// Lends the files for a backup of this moment. Compactions wait until the result is dropped.
    fn lend_backup(&self) -> Result<Arc<dyn BackupFiles>>;

    /// Asks compaction to keep the log from the segment with the id `copied` on, for the continuous backup
    /// with the name `backup`. Returns whether the log still has that segment.
    fn hold_log(&self, backup: &str, copied: u64) -> bool;
}

/// How a watch reports a large commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LargeCommits {
    /// As one event, which every `Keyspace` promises.
    Whole,
    /// As several events, so that a client cannot fill the memory of the server. [`Watch::resume_at`] moves
    /// past the commit only with the last of those events.
    InParts,
}

/// The manifest of a backup, and the segments that it names.
pub trait BackupFiles: Send + Sync {
    /// The encoded description of the backup.
    fn record(&self) -> &[u8];

    /// The length in bytes of the segment with this name; `None` if the backup has no such segment.
    fn length(&self, segment: &str) -> Option<u64>;

    /// Fills `buffer` from the offset `at` of a segment. The segment must have a [length](Self::length).
    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()>;
}

/// The progress of a continuous backup, for [`Files::hold_log`].
#[derive(Clone, Debug)]
pub struct LogHold {
    /// The name of the backup.
    pub backup: String,
    /// The id of the first segment that the store should keep.
    pub copied_segment: u64,
}

/// A backup whose files still belong to their store.
pub struct LentFiles {
    pub files: Arc<dyn BackupFiles>,
    /// The id of the cluster, or the [incarnation](Files::incarnation) of a store outside a cluster.
    pub owner: Bytes,
    /// The ids that the cluster had before its recoveries.
    pub former_owners: Vec<Bytes>,
}

/// The words in the message of every refusal at a size bound, also from an older node. Such an error has the
/// kind `DiskFull`, so only these words tell it from a full disk.
pub const SIZE_REFUSAL: &str = "has reached its size bound";

/// The result of [`Files::report`].
#[derive(Debug, Default)]
pub struct Report {
    pub keys: u64,
    pub disk_bytes: u64,
    /// The bytes of entries that readers can still reach, including older versions.
    pub live_bytes: u64,
    /// The bytes that compaction can free.
    pub dead_bytes: u64,
    /// The memory of the indexes.
    pub index_bytes: u64,
    pub segments: u64,
    /// The finished compactions since the store was opened.
    pub compactions: u64,
    /// Why namespaces cannot be looked up or created; `None` if the list of namespaces is readable.
    pub namespaces_fault: Option<String>,
    /// Sentences for operators.
    pub warnings: Vec<String>,
}

/// The explanation for users if a compaction has held back segments although it found no damage.
pub const HELD_FOR_BACKUP: &str = "a continuous backup keeps the log that it has not copied yet; try again after its \
    next round. Deleted entries stay in the files until then. A server keeps that log for an hour after a backup has stopped. \
    A feed that has not acknowledged the changes from before a restart has the same effect";

/// Fails if a compaction has left out damaged segments.
pub fn check_no_damage(damaged_segments: u64) -> Result<()> {
    if damaged_segments == 0 {
        return Ok(());
    }
    let text = format!(
        "the compaction has left out damaged segments ({damaged_segments}); `verify` names the damage"
    );
    Err(Error::new(ErrorKind::Damaged, text))
}

/// The number of entries in the main keyspace and in all namespaces, except the internal catalog of tables.
pub async fn all_entries(keyspace: &dyn Keyspace) -> Result<u64> {
    let mut entries = 0;
    let names = keyspace.namespaces(Consistency::Eventual).await?.of_users().names;
    // The empty name means the main keyspace.
    for name in names.iter().map(String::as_str).chain([""]) {
        if let Some(namespace) = keyspace.find_namespace(name, Consistency::Linearizable).await? {
            entries += namespace.status(Consistency::Eventual).await?.entries;
        }
    }
    Ok(entries)
}
