//! Writes the entries of `import` and `copy` to a store in batches, and tracks how many are durable.
//!
//! The caller adds one entry after the other, and calls [`Loader::finish`] at the end, also after a failure.
//! An entry passes three stages:
//!
//! 1. It waits in the open batch.
//! 2. It is *committed*, when the batch is full or [`SYNC_INTERVAL`] has passed. For speed, a commit does not
//!    wait for a sync.
//! 3. It is *durable* after the next sync. A sync follows after [`BATCHES_PER_SYNC`] batches,
//!    [`BYTES_PER_SYNC`] bytes or [`SYNC_INTERVAL`], whichever comes first.
//!
//! The loader has no timer: it checks these limits whenever an entry is added.
//!
//! `finish` commits and syncs the rest. It then compresses the entries of a new directory, and warns if a
//! store with a size bound has evicted entries during the load.
//!
//! Invariants: an entry counts as imported, and is acknowledged, only after a sync that covers its commit. If
//! a commit fails with an unknown outcome, its entries are reported as uncertain, never as missing. Entries
//! are committed in the order in which they were added, so the imported entries are always a prefix of the
//! input.

use std::fmt;
use std::io::Read;
use std::time::{Duration, Instant};

use pentad_engine::{ErrorKind, Sequence};
use pentad_keyspace::{Batch, Content, Durability, Expiry, Outcome};
use serde_json::json;

use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::evictions::{Capacity, Evictions};
use crate::place::payload::{Staged, stage};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::escape::escape;
use crate::text::human::{count, counted};

/// A batch is full with this many bytes of keys and values.
const BATCH_BYTES: u64 = 4 << 20;
/// A store refuses a commit that exceeds its size bound, even if it evicts. So a batch is also full when it
/// reaches the bound divided by this number.
const BATCHES_PER_SIZE_BOUND: u64 = 8;
const BATCHES_PER_SYNC: u64 = 8;
const BYTES_PER_SYNC: u64 = 32 << 20;
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The position of an entry in the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// On this line, counted from 1.
    Line(u64),
    /// In the file with this path inside the tree.
    File(Vec<u8>),
    /// After this many bytes of a container, the data file of simd-r-drive.
    Byte(u64),
    /// Under this key of another store.
    Key(bytes::Bytes),
    /// Under this hash of another store.
    Hash(u64),
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {}", count(*number)),
            Self::File(path) => f.write_str(&escape(path)),
            Self::Key(key) => write!(f, "key {}", escape(key)),
            Self::Hash(hash) => write!(f, "hash {hash:016x}"),
            Self::Byte(offset) => write!(f, "byte {}", count(*offset)),
        }
    }
}

/// The entries that have reached one stage: committed or durable. Callers see only the durable entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) entries: u64,
    /// Bytes of their keys and values.
    pub(crate) bytes: u64,
    /// The sequence of their first commit.
    pub(crate) first: Option<u64>,
    /// The sequence of their last commit.
    pub(crate) last: Option<u64>,
    /// The position of the last entry in the input.
    pub(crate) through: Option<Position>,
    /// Whether the store may have evicted entries meanwhile.
    pub(crate) may_have_evicted: bool,
}

/// Collects entries and commits them.
#[derive(Debug)]
pub(crate) struct Loader<'a> {
    /// The store or namespace that receives the entries.
    into: &'a Place,
    rows_per_batch: u64,
    bytes_per_batch: u64,
    /// Gets a line of JSON after each sync.
    acknowledgements: Option<Output>,
    /// The namespace of the batch; `None` for the keyspace of `into` itself.
    namespace: Option<String>,
    /// The open batch. The next three fields describe it.
    batch: Batch,
    batch_entries: u64,
    batch_bytes: u64,
    batch_last_position: Option<Position>,
    /// The entries that a sync has covered.
    durable: Loaded,
    /// The committed entries, including the durable entries.
    committed: Loaded,
    unsynced_batches: u64,
    /// Entries of a failed commit whose outcome is unknown.
    uncertain_entries: u64,
    last_sync: Instant,
    /// The store's count of evicted entries before the load, for a warning at the end.
    evictions: Evictions,
}

impl<'a> Loader<'a> {
    /// Commits at most `rows_per_batch` entries at once, and writes a line of JSON to `acknowledgements`
    /// whenever entries have become durable.
    pub(crate) fn new(into: &'a Place, rows_per_batch: u64, acknowledgements: Option<Output>) -> Self {
        let Capacity { size_max, evictions } = Capacity::of(into);
        let bytes_per_batch = match size_max {
            Some(size_bound) => BATCH_BYTES.min(size_bound / BATCHES_PER_SIZE_BOUND),
            None => BATCH_BYTES,
        };
        Self {
            into,
            rows_per_batch,
            bytes_per_batch,
            acknowledgements,
            namespace: None,
            batch: Batch::new(),
            batch_entries: 0,
            batch_bytes: 0,
            batch_last_position: None,
            durable: Loaded::default(),
            committed: Loaded::default(),
            unsynced_batches: 0,
            uncertain_entries: 0,
            evictions,
            last_sync: Instant::now(),
        }
    }

    /// Restarts the clock for the next sync, before the first entry is added.
    pub(crate) fn begin(&mut self) {
        self.last_sync = Instant::now();
    }

    /// Directs the following entries to a namespace, which is created if it is missing. `None` returns to the
    /// keyspace of `into`. A batch has only one namespace here, so a change commits the open batch.
    pub(crate) fn enter(&mut self, namespace: Option<String>) -> Result<()> {
        if namespace != self.namespace {
            self.commit()?;
            if let Some(name) = &namespace {
                self.into.create_part(name)?;
            }
            self.namespace = namespace;
        }
        Ok(())
    }

    pub(crate) fn target(&self) -> &'a Place {
        self.into
    }

    /// Reads a value for [`Loader::add`]. A short value stays in memory, and a long value is uploaded.
    pub(crate) fn stage(&self, source: &mut dyn Read, progress: &Progress) -> Result<Staged> {
        stage(&**self.into, source, progress)
    }

    /// Adds an entry from `position` in the input.
    pub(crate) fn add(
        &mut self,
        key: &[u8],
        value: Content,
        expiry: Expiry,
        position: Position,
    ) -> Result<()> {
        self.add_with(key, value, position, |batch, value| batch.put_content(key, value, expiry))
    }

    /// Adds an entry that the source stores under the `hash` of its key. Without `key`, the target stores it
    /// by hash only. With `key`, the entry also replaces an entry that the target has under the hash only.
    pub(crate) fn add_hashed(
        &mut self,
        hash: u64,
        key: Option<&[u8]>,
        value: Content,
        position: Position,
    ) -> Result<()> {
        self.add_with(key.unwrap_or_default(), value, position, |batch, value| match key {
            Some(key) => batch.delete_with_hashed(key).put_content(key, value, Expiry::Never),
            None => batch.put_hashed(hash, value),
        })
    }

    /// An empty batch in the current namespace, for [`Loader::rewrite`].
    pub(crate) fn new_batch(&self) -> Batch {
        let mut batch = Batch::new();
        batch.durability = Durability::Deferred;
        if let Some(name) = &self.namespace {
            batch.in_namespace(name);
        }
        batch
    }

    /// Commits the open batch, and then `batch`. The caller fills `batch` with entries that it has added
    /// before, so that they become the newest in the store. They do not count again.
    ///
    /// `copy` needs this for keys that share a hash, because a read by hash returns the newest of them.
    pub(crate) fn rewrite(&mut self, batch: Batch) -> Result<()> {
        self.commit()?;
        let outcome = self.into.commit_blocking(batch)?;
        self.committed.last = outcome.sequence.or(self.committed.last);
        self.unsynced_batches += 1;
        Ok(())
    }

    /// Lets `put` write one entry into the open batch. Then commits and syncs, if they are due.
    fn add_with(
        &mut self,
        key: &[u8],
        value: Content,
        position: Position,
        put: impl FnOnce(&mut Batch, Content) -> &mut Batch,
    ) -> Result<()> {
        // A value that does not fit begins a new batch.
        if self.batch_bytes + value.length() > self.bytes_per_batch {
            self.commit()?;
        }
        if self.batch_entries == 0
            && let Some(name) = &self.namespace
        {
            self.batch.in_namespace(name);
        }
        self.batch_entries += 1;
        self.batch_bytes += key.len() as u64 + value.length();
        self.batch_last_position = Some(position);
        put(&mut self.batch, value);

        // `stage` uploads only values above 8 MiB. Such a value exceeds `BATCH_BYTES`, so it is committed at
        // once. That is necessary, because a cluster lets an uncommitted upload expire.
        let is_full = self.batch_entries >= self.rows_per_batch || self.batch_bytes >= self.bytes_per_batch;
        if is_full || self.has_sync_interval_passed() {
            self.commit()?;
        }
        if self.is_sync_due() {
            self.sync()?;
        }
        Ok(())
    }

    fn is_sync_due(&self) -> bool {
        let unsynced_bytes = self.committed.bytes - self.durable.bytes;
        self.unsynced_batches >= BATCHES_PER_SYNC
            || unsynced_bytes >= BYTES_PER_SYNC
            || self.has_sync_interval_passed()
    }

    fn has_sync_interval_passed(&self) -> bool {
        self.last_sync.elapsed() >= SYNC_INTERVAL
    }

    /// Finishes the load. `source_result` is the result of the caller's loop that has added the entries.
    ///
    /// The entries become durable even after a failure. The failure then gains a description of the entries
    /// that were imported.
    pub(crate) fn finish<T>(mut self, source_result: Result<T>) -> Result<(Loaded, T)> {
        let completed = source_result.and_then(|value| {
            self.commit_and_sync()?;
            self.compress()?;
            Ok(value)
        });
        match completed {
            Ok(value) => {
                self.durable.may_have_evicted = self.evictions.report(self.into);
                Ok((self.durable, value))
            }
            Err(failure) => Err(self.finish_after_failure(failure)),
        }
    }

    /// Makes as many entries durable as possible, and adds their description to `failure`.
    fn finish_after_failure(&mut self, failure: Failure) -> Failure {
        // If the store has failed, the open batch is dropped. Earlier batches may still become durable.
        let has_store_failed = matches!(failure, Failure::Store(_));
        let synced = if has_store_failed { self.sync() } else { self.commit_and_sync() };
        self.evictions.report(self.into);
        let state = match synced {
            // A closed pipe concerns only the acknowledgement, which follows a successful sync.
            Ok(()) | Err(Failure::ClosedPipe) => self.describe_imported(),
            Err(second_failure) => format!("{}; then: {second_failure}", self.describe_imported()),
        };
        failure.after(state)
    }

    /// Compresses the entries, if they were loaded into a new directory.
    ///
    /// The store cannot compress short values while their commits are in the batch log. Nobody needs the
    /// commits that have filled a new store, so the store may prune them.
    fn compress(&self) -> Result<()> {
        if !self.into.was_new {
            return Ok(());
        }
        // Only a directory has a `store`, and `last` is `None` if nothing was loaded.
        let (Some(store), Some(last)) = (&self.into.store, self.durable.last) else { return Ok(()) };
        let progress = Progress::new("compressing", Some(0));
        let compressed = store.compress_load(Sequence(last), &mut |done| {
            progress.set(done.done_bytes, done.total_bytes);
            interrupt::flow()
        });
        progress.clear();
        match compressed {
            Err(error) if error.kind() == ErrorKind::Cancelled => return Err(Failure::Interrupted),
            Err(error) if error.kind() == ErrorKind::DiskFull => {
                warn(&format!("all entries are stored, but not all are compressed: {error}"));
            }
            other => other?,
        }
        Ok(())
    }

    fn commit_and_sync(&mut self) -> Result<()> {
        self.commit()?;
        self.sync()
    }

    /// Which entries were imported and which were not, for the message of a failure.
    fn describe_imported(&self) -> String {
        // These entries may or may not be in the store.
        let in_doubt = self.committed.entries - self.durable.entries + self.uncertain_entries;
        let entries_in_doubt = counted(in_doubt, "entry", "entries");
        match &self.durable.through {
            None if in_doubt == 0 => "nothing was imported".to_owned(),
            None => format!("no entry is known to be durable; the first {entries_in_doubt} may be stored"),
            Some(position) => {
                let entries = counted(self.durable.entries, "entry is", "entries are");
                let later_entries = match in_doubt {
                    0 => "nothing after that was imported".to_owned(),
                    _ => format!("{entries_in_doubt} after that may be stored"),
                };
                format!("{entries} imported and durable, through {position}; {later_entries}")
            }
        }
    }

    /// Commits the open batch without waiting for a sync.
    fn commit(&mut self) -> Result<()> {
        if self.batch_entries == 0 {
            return Ok(());
        }
        let mut batch = std::mem::take(&mut self.batch);
        batch.durability = Durability::Deferred;
        let outcome = self.into.commit_blocking(batch);
        self.count(outcome)
    }

    /// Counts the entries of the open batch as committed or uncertain, by the `outcome` of its commit. After
    /// a definite failure they do not count at all.
    fn count(&mut self, outcome: pentad_keyspace::Result<Outcome>) -> Result<()> {
        let entries = std::mem::take(&mut self.batch_entries);
        let bytes = std::mem::take(&mut self.batch_bytes);
        let outcome = match outcome.map_err(Failure::from) {
            Ok(outcome) => outcome,
            Err(failure) => {
                if failure.is_outcome_unknown() {
                    self.uncertain_entries = entries;
                }
                return Err(failure);
            }
        };
        self.committed.entries += entries;
        self.committed.bytes += bytes;
        self.committed.last = outcome.sequence.or(self.committed.last);
        self.committed.first = self.committed.first.or(outcome.sequence);
        self.committed.through = self.batch_last_position.take();
        self.unsynced_batches += 1;
        Ok(())
    }

    /// Makes all committed entries durable, and acknowledges them.
    fn sync(&mut self) -> Result<()> {
        self.last_sync = Instant::now();
        if self.unsynced_batches == 0 {
            return Ok(());
        }
        pentad_keyspace::wait(self.into.sync())?;
        self.unsynced_batches = 0;
        self.durable = self.committed.clone();
        if let Some(output) = &mut self.acknowledgements {
            output.json(&json!({ "committed": self.durable.entries, "sequence": self.durable.last }))?;
            output.flush()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
