//! `Writer`: converts batches to rows in one transaction of SlateDB.
//!
//! Invariants: an entry, its index rows, its commit in the batch log and the counters of the store are written together.
//! [`Writer::written`] shows whether a refused batch has written rows.

mod conditions;
mod hashes;
mod indexes;
mod key_filter;
mod lookups;
mod namespaces;
mod ranges;
mod receipts;
mod retention;
mod values;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use pentad_keyspace::{Batch, Expiry, Outcome, Step, escape_key};
use slatedb::DbTransaction;

pub(super) use self::hashes::searched_hash;
pub(super) use self::indexes::INDEXED_ROWS_MAX;
pub(super) use self::key_filter::KeyFilter;
pub(super) use self::lookups::STEPS_MAX;
pub(super) use self::namespaces::Purge;
use self::ranges::DeletedRanges;
use self::values::ENTRY_AND_LOG;
pub(super) use self::values::{INLINE_BYTES_MAX, PIECE_BYTES, piece_row};
use super::layout::{self, Entry, EntryKey, Indexes, NEVER, Position, Space, State, Stored};
use super::log::{LogReader, LogWriter};
use super::reading::{self, unread};
use crate::error::{Error, ErrorKind, Result};

/// The length of an operation in the log, without its key and value.
const OPERATION_BYTES: u64 = 16;

/// The changes of one transaction.
pub(super) struct Writer<'t> {
    rows: &'t DbTransaction,
    /// The next id for long values, shared with streams.
    ids: &'t AtomicU64,
    filter: &'t mut KeyFilter,
    pub(super) state: State,
    now_ns: u64,
    /// How many rows were written or deleted.
    pub(super) written: u64,
    /// The namespaces that its batches have dropped.
    pub(super) dropped: Vec<Space>,
    /// The rows that were read ahead, by key; `None` for a row that does not exist.
    prefetched: HashMap<Vec<u8>, Option<Bytes>>,
    /// The long values that the next steps replace and return, by id.
    previous: HashMap<u64, Bytes>,
    log: LogReader,
    /// Whether a key and its hash name one entry in the current batch.
    merges_hashes: bool,
}

/// A batch during its application.
struct Commit {
    sequence: u64,
    /// The number of the next change in the commit.
    ordinal: u32,
    /// The length of the batch.
    steps: usize,
    log: LogWriter,
    /// Whether the batch takes a sequence.
    changed: bool,
    /// The namespace of the current step.
    space: Space,
    /// The namespaces that the batch has dropped so far.
    dropped: Vec<Space>,
    ranges: HashMap<Space, DeletedRanges>,
    outcome: Outcome,
}

impl Commit {
    fn entry_key(&self, key: &Bytes) -> EntryKey {
        EntryKey::Key(self.space, key.clone())
    }
}

impl<'t> Writer<'t> {
    pub(super) fn new(
        rows: &'t DbTransaction,
        ids: &'t AtomicU64,
        filter: &'t mut KeyFilter,
        state: State,
        now_ns: u64,
    ) -> Self {
        Self {
            rows,
            ids,
            filter,
            state: State { time_ns: now_ns, ..state },
            now_ns,
            written: 0,
            dropped: Vec::new(),
            prefetched: HashMap::new(),
            previous: HashMap::new(),
            log: LogReader::default(),
            merges_hashes: false,
        }
    }

    fn put_row(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.written += 1;
        self.prefetched.remove(key);
        self.rows.put(key, value).map_err(|error| unread(&error))
    }

    fn delete_row(&mut self, key: &[u8]) -> Result<()> {
        self.written += 1;
        self.prefetched.remove(key);
        self.rows.delete(key).map_err(|error| unread(&error))
    }

    /// The live entry of `entry_key`.
    async fn live(&self, entry_key: &EntryKey) -> Result<Option<Entry>> {
        Ok(self.entry(entry_key).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// Applies a batch that begins in `home`, or refuses it.
    pub(super) async fn apply(&mut self, home: Space, batch: &Batch) -> Result<Outcome> {
        // Without the indexes, every entry has a key.
        self.merges_hashes = batch.merges_hashes && self.state.indexes != Indexes::Absent;
        let spaces = self.spaces_of(home, batch).await?;
        if !self.all_hold(&batch.steps, &spaces).await? {
            return Ok(Outcome { tail: self.state.tail, ..Outcome::default() });
        }
        let quota = match batch.keys_max {
            Some(keys_max) => Some((keys_max, self.live_entries(home).await?)),
            None => None,
        };
        let mut commit = Commit {
            sequence: self.state.sequence + 1,
            ordinal: 0,
            steps: batch.steps.len(),
            log: LogWriter::new(),
            changed: batch.always,
            space: home,
            dropped: Vec::new(),
            ranges: HashMap::new(),
            outcome: Outcome { applied: true, ..Outcome::default() },
        };
        for (at, (step, space)) in batch.steps.iter().zip(&spaces).enumerate() {
            if at.is_multiple_of(STEPS_MAX) {
                self.prefetch(self.rows_of(batch.steps[at..].iter().zip(&spaces[at..]))).await?;
                self.prefetch_hashed(&batch.steps[at..], &spaces[at..]).await?;
                if batch.previous {
                    self.prefetch_previous(&batch.steps[at..], &spaces[at..]).await?;
                }
            }
            commit.enter(*space, step)?;
            if batch.previous
                && let Step::Put { key, .. } | Step::Delete { key } = step
            {
                let previous = self.previous_value(&commit.entry_key(key)).await?;
                commit.outcome.previous.push(previous);
            }
            self.change(&mut commit, step).await?;
        }
        if let Some((keys_max, before)) = quota {
            self.check_quota(home, keys_max, before).await?;
        }
        if commit.changed {
            self.finish(&mut commit)?;
        }
        Ok(Outcome { tail: self.state.tail, ..commit.outcome })
    }

    /// The value of the live entry of `entry_key`, which the next step replaces.
    async fn previous_value(&mut self, entry_key: &EntryKey) -> Result<Option<Bytes>> {
        let Some(entry) = self.live(entry_key).await? else { return Ok(None) };
        if let Stored::Long(long) = &entry.value
            && let Some(prefetched) = self.previous.remove(&long.id)
        {
            return Ok(Some(prefetched));
        }
        reading::value(self.rows, &entry.value).await.map(Some)
    }

    /// Gives the commit its sequence, and adds it to the batch log.
    fn finish(&mut self, commit: &mut Commit) -> Result<()> {
        self.state.tail += OPERATION_BYTES;
        if self.state.oldest == commit.sequence {
            self.state.oldest_end = self.state.tail;
        }
        let log = std::mem::replace(&mut commit.log, LogWriter::new());
        for (part, value) in (0_u32..).zip(log.finish(self.now_ns, self.state.tail)) {
            let key = layout::row(layout::LOG, &[&commit.sequence.to_be_bytes(), &part.to_be_bytes()]);
            self.put_row(&key, &value)?;
        }
        self.state.sequence = commit.sequence;
        commit.outcome.sequence = Some(commit.sequence);
        Ok(())
    }

    async fn change(&mut self, commit: &mut Commit, step: &Step) -> Result<()> {
        let space = commit.space;
        match step {
            Step::InNamespace(_) | Step::When { .. } | Step::WhenRange { .. } => Ok(()),
            Step::Put { key, value, expiry } => {
                self.remove_merged(space, key).await?;
                let entry_key = commit.entry_key(key);
                let old = self.entry(&entry_key).await?;
                let (value, checksum) = self.keep(value, ENTRY_AND_LOG).await?;
                let deadline_ns = self.deadline(*expiry);
                self.insert(commit, &entry_key, old, value, checksum, deadline_ns).await
            }
            Step::PutHashed { hash, value } => self.put_hashed(commit, *hash, value).await,
            Step::Delete { key } if !self.merges_hashes => self.delete(commit, commit.entry_key(key)).await,
            Step::Delete { key } | Step::DeleteWithHashed { key } => {
                self.delete(commit, commit.entry_key(key)).await?;
                self.delete(commit, EntryKey::Hash(space, layout::key_hash(key))).await
            }
            Step::DeleteHashed { hash } => {
                debug_assert_eq!(
                    self.state.indexes,
                    Indexes::Complete,
                    "`Store::commit_in` builds them first"
                );
                for entry_key in reading::entry_keys_of_hash(self.rows, space, *hash).await? {
                    self.delete(commit, entry_key).await?;
                }
                Ok(())
            }
            Step::DeleteRange { range } => self.delete_range(commit, range).await,
            Step::Rename { from, to } => self.rename(commit, from, to).await,
            Step::Increment { key, delta } => self.increment(commit, key, *delta).await,
            Step::SetExpiry { key, expiry } => self.set_expiry(commit, key, *expiry).await,
            Step::DropNamespace(name) => self.drop_namespace(commit, name).await,
        }
    }

    fn deadline(&self, expiry: Expiry) -> u64 {
        match expiry {
            Expiry::Never => NEVER,
            Expiry::After(time) => {
                let time_ns = u64::try_from(time.as_nanos()).unwrap_or(NEVER);
                self.now_ns.saturating_add(time_ns)
            }
            Expiry::At(deadline_ns) => deadline_ns,
        }
    }

    /// Writes and logs an entry, and removes the `old` entry of its key.
    async fn insert(
        &mut self,
        commit: &mut Commit,
        entry_key: &EntryKey,
        old: Option<Entry>,
        value: Stored,
        checksum: u32,
        deadline_ns: u64,
    ) -> Result<()> {
        let live = old.as_ref().filter(|old| old.is_live(self.now_ns));
        let (created, versions) =
            live.map_or((commit.sequence, 1), |old| (old.created, old.versions.saturating_add(1)));
        if let Some(old) = &old {
            self.remove(entry_key, old).await?;
        }
        let key_bytes = if let EntryKey::Key(_, key) = entry_key { key.len() as u64 } else { 8 };
        let position = Position { sequence: commit.sequence, ordinal: commit.ordinal };
        let length = value.length();
        let offset = self.state.tail;
        let is_referenced =
            matches!(entry_key, EntryKey::Key(..)) && self.logs_reference(commit, old.as_ref(), &value);
        let entry =
            Entry { position, offset, created, versions, checksum, deadline_ns, value, is_referenced };
        if let EntryKey::Key(space, key) = entry_key {
            commit.log.put(*space, key, &entry);
            if let Some(ranges) = commit.ranges.get_mut(space) {
                ranges.note_put(key);
            }
        }
        self.filter.add(entry_key);
        let row = entry_key.row();
        self.put_row(&row, &entry.to_bytes())?;
        for index in self.index_rows(entry_key, &entry) {
            self.put_row(&index, &row)?;
        }
        self.count(entry_key.space(), 1).await?;
        if !entry.is_live(self.now_ns) {
            // The sweep may have passed this deadline.
            self.remove(entry_key, &entry).await?;
        }
        self.state.tail += OPERATION_BYTES + key_bytes + length;
        commit.ordinal += 1;
        commit.changed = true;
        Ok(())
    }

    /// Removes an entry and its index rows.
    async fn remove(&mut self, entry_key: &EntryKey, entry: &Entry) -> Result<()> {
        self.delete_row(&entry_key.row())?;
        for index in self.index_rows(entry_key, entry) {
            self.delete_row(&index)?;
        }
        self.count(entry_key.space(), -1).await?;
        self.keep_for_log(entry)?;
        self.release(&entry.value).await
    }

    /// Removes the live entry of `entry_key` without logging that. Returns whether there was one.
    async fn remove_live(&mut self, entry_key: &EntryKey) -> Result<bool> {
        let Some(entry) = self.live(entry_key).await? else { return Ok(false) };
        self.remove(entry_key, &entry).await?;
        Ok(true)
    }

    async fn delete(&mut self, commit: &mut Commit, entry_key: EntryKey) -> Result<()> {
        let Some(entry) = self.live(&entry_key).await? else { return Ok(()) };
        self.delete_entry(commit, entry_key, entry).await
    }

    async fn delete_entry(&mut self, commit: &mut Commit, entry_key: EntryKey, entry: Entry) -> Result<()> {
        self.remove(&entry_key, &entry).await?;
        let key_bytes = match &entry_key {
            EntryKey::Key(space, key) => {
                commit.log.delete(*space, key);
                key.len() as u64
            }
            EntryKey::Hash(..) => 8,
        };
        self.state.tail += OPERATION_BYTES + key_bytes;
        commit.outcome.deleted += 1;
        commit.ordinal += 1;
        commit.changed = true;
        Ok(())
    }

    async fn rename(&mut self, commit: &mut Commit, from: &Bytes, to: &Bytes) -> Result<()> {
        if from == to {
            let text = format!("cannot rename {} to itself", escape_key(from));
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let Some(entry) = self.live_merged(commit.space, from).await? else {
            let text = format!("cannot rename {}: there is no such key", escape_key(from));
            return Err(Error::new(ErrorKind::KeyNotFound, text));
        };
        let target = commit.entry_key(to);
        let old = self.entry(&target).await?;
        self.share(&entry.value, ENTRY_AND_LOG).await?;
        let had_key = self.remove_live(&commit.entry_key(from)).await?;
        self.remove_merged(commit.space, from).await?;
        self.remove_merged(commit.space, to).await?;
        self.insert(commit, &target, old, entry.value, entry.checksum, entry.deadline_ns).await?;
        if had_key {
            commit.log.delete(commit.space, from);
        }
        Ok(())
    }

    async fn increment(&mut self, commit: &mut Commit, key: &Bytes, by: i64) -> Result<()> {
        let entry_key = commit.entry_key(key);
        let old = self.entry(&entry_key).await?;
        let number = match old.as_ref().filter(|old| old.is_live(self.now_ns)) {
            Some(old) => number(key, &old.value)?,
            None => 0,
        };
        let sum = number.saturating_add(by);
        let digits = Bytes::from(sum.to_string());
        let checksum = crc32fast::hash(&digits);
        let value = Stored::Inline(digits);
        commit.outcome.counter = Some(sum);
        self.insert(commit, &entry_key, old, value, checksum, NEVER).await
    }

    async fn set_expiry(&mut self, commit: &mut Commit, key: &Bytes, expiry: Expiry) -> Result<()> {
        let entry_key = commit.entry_key(key);
        let Some(entry) = self.live(&entry_key).await? else { return Ok(()) };
        let value = entry.value.clone();
        let deadline_ns = self.deadline(expiry);
        self.share(&value, ENTRY_AND_LOG).await?;
        commit.outcome.renewed += 1;
        let checksum = entry.checksum;
        self.insert(commit, &entry_key, Some(entry), value, checksum, deadline_ns).await
    }

    /// Removes up to `count` entries that have expired.
    pub(super) async fn sweep(&mut self, count: usize) -> Result<()> {
        let mut entry_keys = Vec::new();
        self.state
            .swept
            .advance(self.rows, self.now_ns, count, |entry_key| entry_keys.push(entry_key))
            .await?;
        for entry_keys in entry_keys.chunks(STEPS_MAX) {
            self.prefetch(entry_keys.iter().map(EntryKey::row).collect()).await?;
            for entry_key in entry_keys {
                if let Some(entry) = self.entry(entry_key).await? {
                    self.remove(entry_key, &entry).await?;
                }
            }
        }
        Ok(())
    }

    /// Writes the counters, as the last step of a transaction.
    pub(super) fn seal(&mut self) -> Result<State> {
        self.state.writes += 1;
        self.state.next_id = self.ids.load(Ordering::Relaxed);
        let state = self.state;
        self.put_row(&[layout::STATE], &state.to_bytes())?;
        Ok(state)
    }
}

/// Parses a value as a number.
fn number(key: &[u8], value: &Stored) -> Result<i64> {
    let shown = match value {
        Stored::Inline(bytes) => {
            let text = str::from_utf8(bytes).ok();
            if let Some(number) = text.and_then(|text| text.parse().ok()) {
                return Ok(number);
            }
            escape_key(bytes)
        }
        Stored::Long(long) => format!("a value of {} bytes", long.length),
    };
    let text = format!("invalid number: the value of {} is {shown}; nothing was written", escape_key(key));
    Err(Error::new(ErrorKind::WrongType, text))
}
