//! `Writer`: converts batches to rows in one transaction of SlateDB.
//!
//! The committer creates one writer for each transaction. It applies the batches of a group, and calls
//! [`Writer::seal`] last. [`Writer::apply`] handles one batch:
//!
//! 1. It finds the namespace of each step.
//! 2. It evaluates all conditions, and stops if one does not hold.
//! 3. It applies the operations in order. It prefetches their rows, many steps at a time.
//! 4. It checks the batch's limit on the number of keys.
//! 5. If the batch has changed something, it gives the commit a sequence and adds it to the batch log.
//!
//! A batch can be refused halfway, and the writer undoes nothing. [`Writer::written`] shows the committer
//! whether the batch has written rows, so that the transaction has to be dropped.
//!
//! Several methods take an entry away. Only a *delete* is a change of the commit:
//!
//! | method | takes | counts in the outcome and the batch log |
//! | --- | --- | --- |
//! | `remove` | a given entry, live or expired | no |
//! | `remove_live` | the live entry of an entry key, if any | no |
//! | `remove_merged` | the live entry under the hash of a key, if `merges_hashes` is set | no |
//! | `delete_entry` | a given entry | yes |
//! | `delete` | the live entry of an entry key, if any | yes |
//!
//! A long value counts its references: one from each entry that has it, and one from each put of it in the
//! batch log. Hence a put to a key adds two, `ENTRY_AND_LOG`. The removal of the last reference frees the
//! value.
//!
//! Invariant: an entry, its index rows, its commit in the batch log and the counters of the store are written
//! together.

mod conditions;
mod counters;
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

/// The bytes that an operation adds to `State::tail`, besides its key and value. `State::tail` is the *length
/// of the log*: a count of the bytes of all changes so far.
const OPERATION_BYTES: u64 = 16;
/// The bytes that count as the key of an entry that is stored under a hash alone.
const HASH_BYTES: u64 = 8;

/// The changes of one transaction.
pub(super) struct Writer<'t> {
    /// The transaction. Its reads see its own earlier writes.
    rows: &'t DbTransaction,
    /// The next id for a long value or a namespace. Streamed values take their ids from this counter too.
    ids: &'t AtomicU64,
    /// A Bloom filter of the written keys, which spares lookups of new keys.
    filter: &'t mut KeyFilter,
    /// The counters of the store, with the changes so far.
    pub(super) state: State,
    /// The store time of all commits in this transaction.
    now_ns: u64,
    /// How many rows were written or deleted.
    pub(super) written: u64,
    /// The namespaces that the batches of this transaction have dropped.
    pub(super) dropped: Vec<Space>,
    /// The rows that were read ahead, by key; `None` for a row that does not exist.
    prefetched: HashMap<Vec<u8>, Option<Bytes>>,
    /// The long values that were read ahead for a batch that returns previous values, by id.
    prefetched_values: HashMap<u64, Bytes>,
    /// Reads the oldest commits of the batch log when they are dropped.
    log_reader: LogReader,
    /// Whether the current batch treats the entry of a key, and the entry under the hash of that key, as one
    /// entry.
    merges_hashes: bool,
}

/// The progress of the batch that is being applied.
struct Commit {
    /// The sequence that the batch gets if `takes_sequence` is set at its end.
    sequence: u64,
    /// The number of the next change in the commit.
    ordinal: u32,
    step_count: usize,
    /// The changes so far, encoded for the batch log.
    log: LogWriter,
    /// Whether the batch has changed something, or asks for a sequence in any case.
    takes_sequence: bool,
    /// The namespace of the current step.
    space: Space,
    /// The namespaces that the batch has dropped so far.
    dropped: Vec<Space>,
    /// The ranges that the batch has deleted so far, by namespace.
    deleted_ranges: HashMap<Space, DeletedRanges>,
    outcome: Outcome,
}

impl Commit {
    /// The start of a commit for `batch`, whose conditions hold. Its first step is in the namespace `home`.
    fn new(sequence: u64, home: Space, batch: &Batch) -> Self {
        Self {
            sequence,
            ordinal: 0,
            step_count: batch.steps.len(),
            log: LogWriter::new(),
            takes_sequence: batch.always,
            space: home,
            dropped: Vec::new(),
            deleted_ranges: HashMap::new(),
            outcome: Outcome { applied: true, ..Outcome::default() },
        }
    }

    /// The entry key of `key` in the namespace of the current step.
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
            prefetched_values: HashMap::new(),
            log_reader: LogReader::default(),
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

    /// The entry of `entry_key`; `None` if it is absent or has expired.
    async fn live_entry(&self, entry_key: &EntryKey) -> Result<Option<Entry>> {
        Ok(self.entry(entry_key).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// Applies a batch whose first step is in the namespace `home`. If a condition does not hold, it writes
    /// nothing and returns an outcome that is not `applied`. The committer calls this through `apply_once`,
    /// which answers a repeated request with its recorded outcome.
    pub(super) async fn apply(&mut self, home: Space, batch: &Batch) -> Result<Outcome> {
        // In a store without indexes every entry has a key, so there is nothing to merge.
        self.merges_hashes = batch.merges_hashes && self.state.indexes != Indexes::Absent;
        let spaces = self.spaces_of(home, batch).await?;
        if !self.all_conditions_hold(&batch.steps, &spaces).await? {
            return Ok(Outcome { tail: self.state.tail, ..Outcome::default() });
        }
        // `check_quota` refuses only a batch that adds keys, so it needs their number before the batch.
        let quota = match batch.keys_max {
            Some(keys_max) => Some((keys_max, self.count_live_entries(home).await?)),
            None => None,
        };

        let mut commit = Commit::new(self.state.sequence + 1, home, batch);
        for (index, (step, space)) in batch.steps.iter().zip(&spaces).enumerate() {
            // One prefetch covers `STEPS_MAX` steps.
            if index.is_multiple_of(STEPS_MAX) {
                let next_steps = &batch.steps[index..];
                let next_spaces = &spaces[index..];
                let row_keys = self.rows_of(next_steps.iter().zip(next_spaces));
                self.prefetch(row_keys).await?;
                self.prefetch_hashed(next_steps, next_spaces).await?;
                if batch.previous {
                    self.prefetch_previous(next_steps, next_spaces).await?;
                }
            }
            // From here on, `commit.space` and `commit.entry_key` refer to this step's namespace.
            commit.enter(*space, step)?;
            if batch.previous
                && let Step::Put { key, .. } | Step::Delete { key } = step
            {
                let previous = self.previous_value(&commit.entry_key(key)).await?;
                commit.outcome.previous.push(previous);
            }
            self.apply_step(&mut commit, step).await?;
        }

        if let Some((keys_max, keys_before)) = quota {
            self.check_quota(home, keys_max, keys_before).await?;
        }
        if commit.takes_sequence {
            self.finish_commit(&mut commit)?;
        }
        Ok(Outcome { tail: self.state.tail, ..commit.outcome })
    }

    /// The value of the live entry of `entry_key`, which the next step replaces.
    async fn previous_value(&mut self, entry_key: &EntryKey) -> Result<Option<Bytes>> {
        let Some(entry) = self.live_entry(entry_key).await? else { return Ok(None) };
        if let Stored::Long(long) = &entry.value
            && let Some(prefetched) = self.prefetched_values.remove(&long.id)
        {
            return Ok(Some(prefetched));
        }
        reading::value(self.rows, &entry.value).await.map(Some)
    }

    /// Gives the commit its sequence, and adds it to the batch log.
    fn finish_commit(&mut self, commit: &mut Commit) -> Result<()> {
        self.state.tail += OPERATION_BYTES;
        // If the batch log was empty, this commit becomes its oldest commit.
        if self.state.oldest == commit.sequence {
            self.state.oldest_end = self.state.tail;
        }
        let log = std::mem::replace(&mut commit.log, LogWriter::new());
        // A large commit takes several rows, its parts.
        let parts = log.finish(self.now_ns, self.state.tail);
        for (number, part) in (0_u32..).zip(parts) {
            self.put_row(&log_row(commit.sequence, number), &part)?;
        }
        self.state.sequence = commit.sequence;
        commit.outcome.sequence = Some(commit.sequence);
        Ok(())
    }

    /// Applies one operation. The caller has dealt with conditions and with switches of the namespace.
    async fn apply_step(&mut self, commit: &mut Commit, step: &Step) -> Result<()> {
        let space = commit.space;
        match step {
            Step::InNamespace(_) | Step::When { .. } | Step::WhenRange { .. } => Ok(()),
            Step::Put { key, value, expiry } => {
                self.remove_merged(space, key).await?;
                let entry_key = commit.entry_key(key);
                let old = self.entry(&entry_key).await?;
                let (value, checksum) = self.store_value(value, ENTRY_AND_LOG).await?;
                let deadline_ns = self.deadline(*expiry, old.as_ref());
                self.insert(commit, &entry_key, old, value, checksum, deadline_ns).await
            }
            Step::PutHashed { hash, value } => self.put_hashed(commit, *hash, value).await,
            Step::Delete { key } if !self.merges_hashes => self.delete(commit, commit.entry_key(key)).await,
            // These deletes also cover the entry under the hash of the key.
            Step::Delete { key } | Step::DeleteWithHashed { key } => {
                self.delete(commit, commit.entry_key(key)).await?;
                self.delete(commit, EntryKey::Hash(space, pentad_keyspace::key_hash(key))).await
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
            Step::Increment { key, delta, expiry } => self.increment(commit, key, *delta, *expiry).await,
            Step::SaturatingIncrement { key, delta } => self.saturating_increment(commit, key, *delta).await,
            Step::SetExpiry { key, expiry } => self.set_expiry(commit, key, *expiry).await,
            Step::DropNamespace(name) => self.drop_namespace(commit, name).await,
        }
    }

    /// The deadline of `expiry` in nanoseconds since 1970, or [`NEVER`]. `old` is the replaced entry, live or
    /// expired.
    fn deadline(&self, expiry: Expiry, old: Option<&Entry>) -> u64 {
        match expiry {
            Expiry::Never => NEVER,
            Expiry::Keep => old.filter(|old| old.is_live(self.now_ns)).map_or(NEVER, |old| old.deadline_ns),
            Expiry::After(time) => {
                let time_ns = u64::try_from(time.as_nanos()).unwrap_or(NEVER);
                self.now_ns.saturating_add(time_ns)
            }
            Expiry::At(deadline_ns) => deadline_ns,
        }
    }

    /// Writes the new entry of `entry_key` with its index rows. If the entry has a key, the put also goes
    /// into the batch log. `old` is the present entry of `entry_key`, live or expired, and is removed first.
    /// The caller must have added the references of a long `value`.
    async fn insert(
        &mut self,
        commit: &mut Commit,
        entry_key: &EntryKey,
        old: Option<Entry>,
        value: Stored,
        checksum: u32,
        deadline_ns: u64,
    ) -> Result<()> {
        // A live key keeps the sequence of its creation. An absent or expired key begins anew.
        let (created, versions) = match &old {
            Some(old) if old.is_live(self.now_ns) => (old.created, old.versions.saturating_add(1)),
            _ => (commit.sequence, 1),
        };
        if let Some(old) = &old {
            self.remove(entry_key, old).await?;
        }

        let key_bytes = match entry_key {
            EntryKey::Key(_, key) => key.len() as u64,
            EntryKey::Hash(..) => HASH_BYTES,
        };
        let value_bytes = value.length();
        let position = Position { sequence: commit.sequence, ordinal: commit.ordinal };
        let offset = self.state.tail;
        // The batch log either has a copy of a short value, or refers to the value in this entry.
        let is_referenced =
            matches!(entry_key, EntryKey::Key(..)) && self.should_log_reference(commit, old.as_ref(), &value);
        let entry =
            Entry { position, offset, created, versions, checksum, deadline_ns, value, is_referenced };
        if let EntryKey::Key(space, key) = entry_key {
            commit.log.put(*space, key, &entry);
            if let Some(ranges) = commit.deleted_ranges.get_mut(space) {
                ranges.note_put(key);
            }
        }

        self.filter.add(entry_key);
        let entry_row = entry_key.row();
        self.put_row(&entry_row, &entry.to_bytes())?;
        for index_row in self.index_rows(entry_key, &entry) {
            self.put_row(&index_row, &entry_row)?;
        }
        self.add_to_entry_count(entry_key.space(), 1).await?;
        if !entry.is_live(self.now_ns) {
            // The entry has expired already. The sweep never goes back to earlier deadlines, and may have
            // passed this one. So the entry is removed here, and only the batch log keeps the put.
            self.remove(entry_key, &entry).await?;
        }
        self.state.tail += OPERATION_BYTES + key_bytes + value_bytes;
        commit.ordinal += 1;
        commit.takes_sequence = true;
        Ok(())
    }

    /// Removes an entry, its index rows and its reference to a long value. The batch log gets no delete.
    async fn remove(&mut self, entry_key: &EntryKey, entry: &Entry) -> Result<()> {
        self.delete_row(&entry_key.row())?;
        for index_row in self.index_rows(entry_key, entry) {
            self.delete_row(&index_row)?;
        }
        self.add_to_entry_count(entry_key.space(), -1).await?;
        self.copy_value_for_log(entry)?;
        self.remove_reference(&entry.value).await
    }

    /// Removes the live entry of `entry_key`, and returns whether there was one. The batch log gets no
    /// delete.
    async fn remove_live(&mut self, entry_key: &EntryKey) -> Result<bool> {
        let Some(entry) = self.live_entry(entry_key).await? else { return Ok(false) };
        self.remove(entry_key, &entry).await?;
        Ok(true)
    }

    /// Deletes the live entry of `entry_key`, if there is one.
    async fn delete(&mut self, commit: &mut Commit, entry_key: EntryKey) -> Result<()> {
        let Some(entry) = self.live_entry(&entry_key).await? else { return Ok(()) };
        self.delete_entry(commit, entry_key, entry).await
    }

    /// Removes `entry` as a change of the commit: the outcome counts it, and the batch log gets a delete if
    /// the entry has a key.
    async fn delete_entry(&mut self, commit: &mut Commit, entry_key: EntryKey, entry: Entry) -> Result<()> {
        self.remove(&entry_key, &entry).await?;
        let key_bytes = match &entry_key {
            EntryKey::Key(space, key) => {
                commit.log.delete(*space, key);
                key.len() as u64
            }
            EntryKey::Hash(..) => HASH_BYTES,
        };
        self.state.tail += OPERATION_BYTES + key_bytes;
        commit.outcome.deleted += 1;
        commit.ordinal += 1;
        commit.takes_sequence = true;
        Ok(())
    }

    /// Moves the value and the deadline of `from` to `to`. The batch log gets a put of `to`, then a delete of
    /// `from`.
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
        // The new references come first. Otherwise the removal of `from` could free a long value.
        self.add_references(&entry.value, ENTRY_AND_LOG).await?;
        // False if the value was only under the hash of `from`. The batch log omits such entries.
        let had_key = self.remove_live(&commit.entry_key(from)).await?;
        self.remove_merged(commit.space, from).await?;
        self.remove_merged(commit.space, to).await?;
        self.insert(commit, &target, old, entry.value, entry.checksum, entry.deadline_ns).await?;
        if had_key {
            commit.log.delete(commit.space, from);
            self.state.tail += OPERATION_BYTES + from.len() as u64;
        }
        Ok(())
    }

    /// Writes the live entry of `key` again, with the same value and a new deadline.
    async fn set_expiry(&mut self, commit: &mut Commit, key: &Bytes, expiry: Expiry) -> Result<()> {
        let entry_key = commit.entry_key(key);
        let Some(entry) = self.live_entry(&entry_key).await? else { return Ok(()) };
        let value = entry.value.clone();
        let deadline_ns = self.deadline(expiry, Some(&entry));
        // The new references come first. Otherwise the removal of the old entry could free a long value.
        self.add_references(&value, ENTRY_AND_LOG).await?;
        commit.outcome.renewed += 1;
        let checksum = entry.checksum;
        self.insert(commit, &entry_key, Some(entry), value, checksum, deadline_ns).await
    }

    /// The sweep: removes up to `count` expired entries, in the order of their deadlines. It continues after
    /// the watermark `State::swept`, and advances it.
    pub(super) async fn sweep(&mut self, count: usize) -> Result<()> {
        let mut expired = Vec::new();
        self.state.swept.advance(self.rows, self.now_ns, count, |entry_key| expired.push(entry_key)).await?;
        for entry_keys in expired.chunks(STEPS_MAX) {
            self.prefetch(entry_keys.iter().map(EntryKey::row).collect()).await?;
            for entry_key in entry_keys {
                if let Some(entry) = self.entry(entry_key).await? {
                    self.remove(entry_key, &entry).await?;
                }
            }
        }
        Ok(())
    }

    /// Writes the counters of the store and returns them. This is the last step of a transaction.
    pub(super) fn seal(&mut self) -> Result<State> {
        self.state.writes += 1;
        self.state.next_id = self.ids.load(Ordering::Relaxed);
        let state = self.state;
        self.put_row(&[layout::STATE], &state.to_bytes())?;
        Ok(state)
    }
}

/// The key of the row with the part `number` of the commit `sequence` in the batch log.
fn log_row(sequence: u64, number: u32) -> Vec<u8> {
    layout::row(layout::LOG, &[&sequence.to_be_bytes(), &number.to_be_bytes()])
}
