//! Commits entries in batches and tracks how many are durable.
//!
//! Invariants: an entry counts as imported, and is acknowledged, only after a sync that covers its commit. If
//! a commit fails with an unknown outcome, its entries are reported as uncertain, never as missing. Entries
//! are committed in the order in which they were added, so the imported entries are always a prefix of the
//! input.
//!
//! For speed, commits are not synced one by one. A sync follows after [`BATCHES_PER_SYNC`] batches,
//! [`BYTES_PER_SYNC`] bytes or [`PAUSE_MAX`], whichever comes first.

use std::fmt;
use std::io::Read;
use std::time::{Duration, Instant};

use pentad_engine::{ErrorKind, Sequence};
use pentad_keyspace::{Batch, Content, Durability, Expiry, Outcome};
use serde_json::json;

use crate::error::{Failure, Result};
use crate::evictions::{Capacity, Evictions};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::payload::{Staged, stage};
use crate::place::Place;
use crate::progress::Progress;
use crate::text::escape::escape;
use crate::text::human::{count, counted};

const BATCH_BYTES: u64 = 4 << 20;
/// A store refuses a commit that exceeds its size bound, even if it evicts. So a batch takes only a part of it.
const BATCHES_PER_SIZE_BOUND: u64 = 8;
const BATCHES_PER_SYNC: u64 = 8;
const BYTES_PER_SYNC: u64 = 32 << 20;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The position of an entry in the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// On this line, counted from 1.
    Line(u64),
    /// In the file with this path inside the tree.
    File(Vec<u8>),
    /// After this many bytes of a container.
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

/// The result so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Loaded {
    /// Durable entries.
    pub(crate) entries: u64,
    /// Bytes of their keys and values.
    pub(crate) bytes: u64,
    /// The first commit.
    pub(crate) first: Option<u64>,
    /// The last durable commit.
    pub(crate) last: Option<u64>,
    /// The position of the last durable entry.
    pub(crate) through: Option<Position>,
    /// Whether the store may have evicted entries meanwhile.
    pub(crate) may_have_evicted: bool,
}

/// Collects entries and commits them.
#[derive(Debug)]
pub(crate) struct Loader<'a> {
    into: &'a Place,
    rows_per_batch: u64,
    bytes_per_batch: u64,
    acknowledgements: Option<Output>,
    /// The namespace of the batch; `None` for the keyspace of `into` itself.
    namespace: Option<String>,
    batch: Batch,
    batch_entries: u64,
    batch_bytes: u64,
    batch_end: Option<Position>,
    /// The entries that a sync has covered.
    durable: Loaded,
    /// The committed entries, including the durable entries.
    committed: Loaded,
    unsynced_batches: u64,
    /// Entries of a failed commit whose outcome is unknown.
    uncertain: u64,
    last_flush: Instant,
    evictions: Evictions,
}

impl<'a> Loader<'a> {
    /// Commits at most `rows_per_batch` entries at once, and writes a line of JSON to `acknowledgements`
    /// whenever entries have become durable.
    pub(crate) fn new(into: &'a Place, rows_per_batch: u64, acknowledgements: Option<Output>) -> Self {
        let Capacity { size_max, evictions } = Capacity::of(into);
        Self {
            into,
            rows_per_batch,
            bytes_per_batch: size_max.map_or(BATCH_BYTES, |it| BATCH_BYTES.min(it / BATCHES_PER_SIZE_BOUND)),
            acknowledgements,
            namespace: None,
            batch: Batch::new(),
            batch_entries: 0,
            batch_bytes: 0,
            batch_end: None,
            durable: Loaded::default(),
            committed: Loaded::default(),
            unsynced_batches: 0,
            uncertain: 0,
            evictions,
            last_flush: Instant::now(),
        }
    }

    /// Restarts the clock for the next sync, before the first entry is added.
    pub(crate) fn begin(&mut self) {
        self.last_flush = Instant::now();
    }

    /// Directs the following entries to a namespace, which is created if it is missing.
    pub(crate) fn enter(&mut self, namespace: Option<String>) -> Result<()> {
        if namespace != self.namespace {
            self.commit()?;
            if let Some(name) = &namespace {
                self.into.part(name, true)?;
            }
            self.namespace = namespace;
        }
        Ok(())
    }

    pub(crate) fn target(&self) -> &'a Place {
        self.into
    }

    /// Reads a value for [`Loader::add`]; see [`stage`].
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

    /// Adds one entry that may be stored under the hash of its key already. `key` is `None` where it is not known.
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

    /// Commits entries that were added before, so that they become the newest. They do not count again.
    pub(crate) fn rewrite(&mut self, batch: Batch) -> Result<()> {
        self.commit()?;
        let outcome = self.into.commit_blocking(batch)?;
        self.committed.last = outcome.sequence.or(self.committed.last);
        self.unsynced_batches += 1;
        Ok(())
    }

    fn add_with(
        &mut self,
        key: &[u8],
        value: Content,
        position: Position,
        put: impl FnOnce(&mut Batch, Content) -> &mut Batch,
    ) -> Result<()> {
        // An uploaded value is longer than a batch, so it is committed at once. A cluster would let it expire.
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
        self.batch_end = Some(position);
        put(&mut self.batch, value);
        let full = self.batch_entries >= self.rows_per_batch || self.batch_bytes >= self.bytes_per_batch;
        if full || self.last_flush.elapsed() >= PAUSE_MAX {
            self.commit()?;
        }
        if self.unsynced_batches >= BATCHES_PER_SYNC
            || self.committed.bytes - self.durable.bytes >= BYTES_PER_SYNC
            || self.last_flush.elapsed() >= PAUSE_MAX
        {
            self.sync()?;
        }
        Ok(())
    }

    /// Finishes the load, given the result of the source. Makes the entries durable, even after a failure. A
    /// failure gains a description of the imported entries.
    pub(crate) fn finish<T>(mut self, fed: Result<T>) -> Result<(Loaded, T)> {
        let completed = fed.and_then(|fed| {
            self.commit_and_sync()?;
            self.compress()?;
            Ok(fed)
        });
        let failure = match completed {
            Ok(fed) => {
                self.durable.may_have_evicted = self.evictions.report(self.into);
                return Ok((self.durable, fed));
            }
            Err(failure) => failure,
        };
        // If a store has failed, the batch is dropped. Earlier batches may still become durable.
        let settled = if matches!(failure, Failure::Store(_)) { self.sync() } else { self.commit_and_sync() };
        self.evictions.report(self.into);
        let state = match settled {
            // A closed pipe of acknowledgements has been noticed already.
            Ok(()) | Err(Failure::ClosedPipe) => self.state(),
            Err(then) => format!("{}; then: {then}", self.state()),
        };
        Err(failure.after(state))
    }

    /// Compresses the entries that were loaded into a new directory.
    ///
    /// Short values shrink only outside the batch log, and nobody needs the commits that have filled a new store.
    fn compress(&self) -> Result<()> {
        if !self.into.was_new {
            return Ok(());
        }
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
    fn state(&self) -> String {
        let open = self.committed.entries - self.durable.entries + self.uncertain;
        let counted_open = counted(open, "entry", "entries");
        match &self.durable.through {
            None if open == 0 => "nothing was imported".to_owned(),
            None => format!("no entry is known to be durable; the first {counted_open} may be stored"),
            Some(position) => {
                let entries = counted(self.durable.entries, "entry is", "entries are");
                let rest = match open {
                    0 => "nothing after that was imported".to_owned(),
                    _ => format!("{counted_open} after that may be stored"),
                };
                format!("{entries} imported and durable, through {position}; {rest}")
            }
        }
    }

    fn commit(&mut self) -> Result<()> {
        if self.batch_entries == 0 {
            return Ok(());
        }
        let mut batch = std::mem::take(&mut self.batch);
        batch.durability = Durability::Deferred;
        self.count(self.into.commit_blocking(batch))
    }

    /// Counts the entries of the batch by the outcome of its commit.
    fn count(&mut self, outcome: pentad_keyspace::Result<Outcome>) -> Result<()> {
        let entries = std::mem::take(&mut self.batch_entries);
        let bytes = std::mem::take(&mut self.batch_bytes);
        let outcome = match outcome.map_err(Failure::from) {
            Ok(outcome) => outcome,
            Err(failure) => {
                if failure.is_outcome_unknown() {
                    self.uncertain = entries;
                }
                return Err(failure);
            }
        };
        self.committed.entries += entries;
        self.committed.bytes += bytes;
        self.committed.last = outcome.sequence.or(self.committed.last);
        self.committed.first = self.committed.first.or(outcome.sequence);
        self.committed.through = self.batch_end.take();
        self.unsynced_batches += 1;
        Ok(())
    }

    fn sync(&mut self) -> Result<()> {
        self.last_flush = Instant::now();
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
