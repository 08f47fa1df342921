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
use std::time::{Duration, Instant};

use pentad_engine::Expiry;
use serde_json::json;

use crate::error::Result;
use crate::escape::escape;
use crate::human::{count, counted};
use crate::output::Output;
use crate::payload::Staged;
use crate::place::{Alter, Change, Changes, Content};

const BATCH_BYTES: u64 = 4 << 20;
const BATCHES_PER_SYNC: u64 = 8;
const BYTES_PER_SYNC: u64 = 32 << 20;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The position of an entry in the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// On this line, counted from 1.
    Line(u64),
    /// In the file with this path inside the tree.
    File(Vec<u8>),
    /// Behind so many bytes of a container.
    Byte(u64),
    /// Under this key of another store.
    Key(bytes::Bytes),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {}", count(*number)),
            Self::File(path) => f.write_str(&escape(path)),
            Self::Key(key) => write!(f, "key {}", escape(key)),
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
    pub(crate) through: Option<Place>,
}

/// Collects entries and commits them.
#[derive(Debug)]
pub(crate) struct Loader<'a> {
    into: &'a dyn Alter,
    rows_per_batch: u64,
    acknowledgements: Option<Output>,
    /// The namespace of the batch; `None` for the keyspace of `into` itself.
    namespace: Option<String>,
    batch: Box<dyn Changes + 'a>,
    batch_entries: u64,
    batch_bytes: u64,
    batch_held: u64,
    batch_end: Option<Place>,
    durable: Loaded,
    committed: Loaded,
    unsynced_batches: u64,
    /// Entries of a failed commit whose outcome is unknown.
    doubtful: u64,
    last_flush: Instant,
}

impl<'a> Loader<'a> {
    /// Commits at most `rows_per_batch` entries at once, and writes a line of JSON to `acknowledgements`
    /// whenever entries have become durable.
    pub(crate) fn new(into: &'a dyn Alter, rows_per_batch: u64, acknowledgements: Option<Output>) -> Self {
        Self {
            into,
            rows_per_batch,
            acknowledgements,
            namespace: None,
            batch: new_batch(into),
            batch_entries: 0,
            batch_bytes: 0,
            batch_held: 0,
            batch_end: None,
            durable: Loaded::default(),
            committed: Loaded::default(),
            unsynced_batches: 0,
            doubtful: 0,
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
            self.namespace = namespace;
        }
        Ok(())
    }

    /// Creates a namespace without entries.
    pub(crate) fn create_namespace(&mut self, name: &str) -> Result<()> {
        self.into.changes_in(name)?.commit().map(drop)
    }

    /// Adds an entry from `place` in the input.
    pub(crate) fn add(&mut self, key: &[u8], value: Staged, expiry: Expiry, place: Place) -> Result<()> {
        let put = |value| Change::Put { key: key.into(), value, expiry };
        self.add_change(key.len() as u64, value, put, place)
    }

    /// Adds one entry that may be stored under the hash of its key already. `key` is `None` where it is not known.
    pub(crate) fn add_hashed(
        &mut self,
        hash: u64,
        key: Option<&[u8]>,
        value: Staged,
        place: Place,
    ) -> Result<()> {
        let put = |value| match key {
            Some(key) => Change::PutNamed { key: key.into(), value },
            None => Change::PutHashed { hash, value },
        };
        self.add_change(key.map_or(0, |key| key.len() as u64), value, put, place)
    }

    fn add_change<'c>(
        &mut self,
        key_bytes: u64,
        value: Staged,
        change: impl FnOnce(Content) -> Change<'c>,
        place: Place,
    ) -> Result<()> {
        if self.batch_entries > 0 && self.batch_held + value.held_bytes > BATCH_BYTES {
            self.commit()?;
        }
        if let (0, Some(name)) = (self.batch_entries, &self.namespace) {
            self.batch = self.into.changes_in(name)?;
            self.batch.soft();
        }
        self.batch.add(change(value.content));
        self.batch_entries += 1;
        self.batch_bytes += key_bytes + value.length;
        self.batch_held += key_bytes + value.held_bytes;
        self.batch_end = Some(place);
        let full = self.batch_entries >= self.rows_per_batch || self.batch_held >= BATCH_BYTES;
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

    /// Commits the remaining entries and makes them durable. The loader can be used further.
    pub(crate) fn settle(&mut self) -> Result<()> {
        self.commit()?;
        self.sync()
    }

    /// After a refused commit: makes the earlier commits durable, and drops the entries that were not
    /// committed.
    pub(crate) fn salvage(&mut self) -> Result<()> {
        self.batch = new_batch(self.into);
        self.batch_entries = 0;
        self.sync()
    }

    /// The entries that are durable.
    pub(crate) fn loaded(&self) -> &Loaded {
        &self.durable
    }

    /// Which entries were imported and which were not, for the message of a failure.
    pub(crate) fn state(&self) -> String {
        let open = self.committed.entries - self.durable.entries + self.doubtful;
        let counted_open = counted(open, "entry", "entries");
        match &self.durable.through {
            None if open == 0 => "nothing was imported".to_owned(),
            None => format!("no entry is known to be durable; the first {counted_open} may be in"),
            Some(place) => {
                let entries = counted(self.durable.entries, "entry is", "entries are");
                let rest = match open {
                    0 => "nothing after that is".to_owned(),
                    _ => format!("{counted_open} after that may be in"),
                };
                format!("{entries} in and durable, through {place}; {rest}")
            }
        }
    }

    fn commit(&mut self) -> Result<()> {
        if self.batch_entries == 0 {
            return Ok(());
        }
        let batch = std::mem::replace(&mut self.batch, new_batch(self.into));
        let entries = std::mem::take(&mut self.batch_entries);
        let bytes = std::mem::take(&mut self.batch_bytes);
        self.batch_held = 0;
        let outcome = batch.commit().inspect_err(|failure| {
            if failure.is_outcome_unknown() {
                self.doubtful = entries;
            }
        })?;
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
        self.into.sync()?;
        self.unsynced_batches = 0;
        self.durable = self.committed.clone();
        if let Some(output) = &mut self.acknowledgements {
            output.json(&json!({ "committed": self.durable.entries, "sequence": self.durable.last }))?;
            output.flush()?;
        }
        Ok(())
    }
}

fn new_batch(into: &dyn Alter) -> Box<dyn Changes + '_> {
    let mut batch = into.changes();
    batch.soft();
    batch
}

#[cfg(test)]
#[path = "loader_tests.rs"]
mod tests;
