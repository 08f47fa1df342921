//! `Writer`: converts batches to rows in one transaction of SlateDB.
//!
//! Invariants: an entry, its index rows, its commit in the batch log and the counters of the store are written together.
//! [`Writer::written`] shows whether a refused batch has written rows.

mod conditions;
mod lookups;
mod namespaces;
mod receipts;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use pentad_keyspace::{Batch, Content, Expiry, KeyRange, Outcome, Step, escape_key};
use slatedb::{DbTransaction, IterationOrder};

pub(super) use self::lookups::rows_of;
pub(super) use self::namespaces::Purge;
use super::batch::BATCH_OPERATIONS_MAX;
use super::layout::{self, Entry, Long, NEVER, Owner, Position, Space, State, Stored};
use super::log::{LogWriter, Logged};
use super::reading::{self, beginning_with, unread};
use super::stream::Staged;
use crate::error::{Error, ErrorKind, Result};
use crate::options::Retention;

/// The row of an entry contains a value of up to this length, and so does the batch log. Longer values are stored once, in
/// pieces, and both refer to them.
pub(super) const INLINE_BYTES_MAX: usize = 16 << 10;
/// Length of a piece of a long value.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The length of an operation in the log, without its key and value.
const OPERATION_BYTES: u64 = 16;

/// The changes of one transaction.
pub(super) struct Writer<'t> {
    rows: &'t DbTransaction,
    /// The next id for long values, shared with streams.
    ids: &'t AtomicU64,
    pub(super) state: State,
    now_ns: u64,
    /// How many rows were written or deleted.
    pub(super) written: u64,
    prefetched: HashMap<Vec<u8>, Option<Bytes>>,
}

/// A batch during its application.
struct Commit {
    sequence: u64,
    ordinal: u32,
    log: LogWriter,
    changed: bool,
    /// The namespace of the current step.
    space: Space,
    /// The namespaces that the batch has dropped so far.
    dropped: Vec<Space>,
    outcome: Outcome,
}

impl Commit {
    fn owner(&self, key: &Bytes) -> Owner {
        Owner::Key(self.space, key.clone())
    }
}

impl<'t> Writer<'t> {
    pub(super) fn new(rows: &'t DbTransaction, ids: &'t AtomicU64, state: State, now_ns: u64) -> Self {
        Self {
            rows,
            ids,
            state: State { time_ns: now_ns, ..state },
            now_ns,
            written: 0,
            prefetched: HashMap::new(),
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

    /// The live entry of `owner`.
    async fn live(&self, owner: &Owner) -> Result<Option<Entry>> {
        Ok(self.entry(owner).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// Applies a batch that begins in `home`, or refuses it.
    pub(super) async fn apply(&mut self, home: Space, batch: &Batch) -> Result<Outcome> {
        let spaces = self.spaces_of(home, batch).await?;
        for (step, space) in batch.steps.iter().zip(&spaces) {
            if !self.holds(*space, step).await? {
                return Ok(Outcome { tail: self.state.tail, ..Outcome::default() });
            }
        }
        let quota = match batch.keys_max {
            Some(keys_max) => Some((keys_max, self.live_entries(home).await?)),
            None => None,
        };
        let mut commit = Commit {
            sequence: self.state.sequence + 1,
            ordinal: 0,
            log: LogWriter::new(),
            changed: batch.always,
            space: home,
            dropped: Vec::new(),
            outcome: Outcome { applied: true, ..Outcome::default() },
        };
        for (at, (step, space)) in batch.steps.iter().zip(&spaces).enumerate() {
            if at.is_multiple_of(lookups::STEPS_MAX) {
                self.prefetch(rows_of(batch.steps[at..].iter().zip(&spaces[at..]))).await?;
            }
            commit.enter(*space, step)?;
            if batch.previous
                && let Step::Put { key, .. } | Step::Delete { key } = step
            {
                let previous = match self.live(&commit.owner(key)).await? {
                    Some(entry) => Some(reading::value(self.rows, &entry.value).await?),
                    None => None,
                };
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
                let owner = commit.owner(key);
                let old = self.entry(&owner).await?;
                let (value, checksum) = self.keep(value, 2).await?;
                let deadline_ns = self.deadline(*expiry);
                commit.log.put(space, key, &value, deadline_ns);
                self.insert(commit, &owner, old, value, checksum, deadline_ns).await
            }
            Step::PutHashed { hash, value } => {
                let owner = Owner::Hash(space, *hash);
                let old = self.entry(&owner).await?;
                let (value, checksum) = self.keep(value, 1).await?;
                self.insert(commit, &owner, old, value, checksum, NEVER).await
            }
            Step::Delete { key } => self.delete(commit, commit.owner(key)).await,
            Step::DeleteWithHashed { key } => {
                self.delete(commit, commit.owner(key)).await?;
                self.delete(commit, Owner::Hash(space, layout::key_hash(key))).await
            }
            Step::DeleteHashed { hash } => {
                for owner in reading::owners_of_hash(self.rows, space, *hash).await? {
                    self.delete(commit, owner).await?;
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

    /// Writes the pieces of a long value, with this number of references. Returns the value and its checksum.
    async fn keep(&mut self, content: &Content, references: u32) -> Result<(Stored, u32)> {
        let bytes = match content {
            Content::Staged(staged) => {
                let staged = Staged::of_receipt(staged, self.ids)?;
                return Ok((self.adopt(staged, references).await?, staged.checksum));
            }
            Content::Bytes(bytes) => bytes,
        };
        let checksum = crc32fast::hash(bytes);
        if bytes.len() <= INLINE_BYTES_MAX {
            return Ok((Stored::Inline(bytes.clone()), checksum));
        }
        let long = Long { id: self.ids.fetch_add(1, Ordering::Relaxed), length: bytes.len() as u64 };
        for (number, piece) in (0_u32..).zip(bytes.chunks(PIECE_BYTES)) {
            self.put_row(&piece_row(long.id, number), piece)?;
        }
        self.refer(long, references)?;
        Ok((Stored::Long(long), checksum))
    }

    /// Adds references to a staged value. Its clones can be put more than once.
    async fn adopt(&mut self, staged: &Staged, references: u32) -> Result<Stored> {
        if let Some(short) = &staged.short {
            return Ok(Stored::Inline(short.clone()));
        }
        let (value, unfinished) =
            (Stored::Long(staged.long), layout::numbered(layout::UNFINISHED, staged.long.id));
        if reading::get(self.rows, &unfinished).await?.is_some() {
            self.refer(staged.long, references)?;
            self.delete_row(&unfinished)?;
        } else if reading::get(self.rows, &layout::numbered(layout::REFERENCES, staged.long.id))
            .await?
            .is_some()
        {
            self.share(&value, references).await?;
        } else {
            let text = "the staged value was put before and has been removed since; nothing was written";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(value)
    }

    /// Records how many entries and commits refer to a long value.
    fn refer(&mut self, long: Long, references: u32) -> Result<()> {
        self.put_row(&layout::numbered(layout::REFERENCES, long.id), &references.to_le_bytes())
    }

    async fn references(&self, long: Long) -> Result<u32> {
        let row = reading::get(self.rows, &layout::numbered(layout::REFERENCES, long.id)).await?;
        let row =
            row.ok_or_else(|| layout::damaged(format!("nothing refers to the long value {}", long.id)))?;
        layout::Fields(row).u32()
    }

    /// Removes a reference to a value, and its pieces with the last one.
    async fn release(&mut self, value: &Stored) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        match self.references(*long).await? {
            0 | 1 => {
                self.delete_row(&layout::numbered(layout::REFERENCES, long.id))?;
                for number in 0..pieces_of(long.length) {
                    self.delete_row(&piece_row(long.id, number))?;
                }
                Ok(())
            }
            references => self.refer(*long, references - 1),
        }
    }

    /// Adds references to a stored value.
    async fn share(&mut self, value: &Stored, references: u32) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        let there = self.references(*long).await?;
        self.refer(*long, there + references)
    }

    /// Writes an entry, and removes the old one.
    async fn insert(
        &mut self,
        commit: &mut Commit,
        owner: &Owner,
        old: Option<Entry>,
        value: Stored,
        checksum: u32,
        deadline_ns: u64,
    ) -> Result<()> {
        let live = old.as_ref().filter(|old| old.is_live(self.now_ns));
        let (created, versions) =
            live.map_or((commit.sequence, 1), |old| (old.created, old.versions.saturating_add(1)));
        if let Some(old) = &old {
            self.remove(owner, old).await?;
        }
        let key_bytes = if let Owner::Key(_, key) = owner { key.len() as u64 } else { 8 };
        let position = Position { sequence: commit.sequence, ordinal: commit.ordinal };
        let length = value.length();
        let offset = self.state.tail;
        let entry = Entry { position, offset, created, versions, checksum, deadline_ns, value };
        let row = owner.row();
        self.put_row(&row, &entry.to_bytes())?;
        for index in owner.index_rows(&entry) {
            self.put_row(&index, &row)?;
        }
        self.count(owner.space(), 1).await?;
        self.state.tail += OPERATION_BYTES + key_bytes + length;
        commit.ordinal += 1;
        commit.changed = true;
        Ok(())
    }

    /// Removes an entry and its index rows.
    async fn remove(&mut self, owner: &Owner, entry: &Entry) -> Result<()> {
        self.delete_row(&owner.row())?;
        for index in owner.index_rows(entry) {
            self.delete_row(&index)?;
        }
        self.count(owner.space(), -1).await?;
        self.release(&entry.value).await
    }

    async fn delete(&mut self, commit: &mut Commit, owner: Owner) -> Result<()> {
        let Some(entry) = self.live(&owner).await? else { return Ok(()) };
        self.remove(&owner, &entry).await?;
        let key_bytes = match &owner {
            Owner::Key(space, key) => {
                commit.log.delete(*space, key);
                key.len() as u64
            }
            Owner::Hash(..) => 8,
        };
        self.state.tail += OPERATION_BYTES + key_bytes;
        commit.outcome.deleted += 1;
        commit.ordinal += 1;
        commit.changed = true;
        Ok(())
    }

    async fn delete_range(&mut self, commit: &mut Commit, range: &KeyRange) -> Result<()> {
        let Some(bounds) = reading::rows_of_keys(commit.space, range) else { return Ok(()) };
        let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending, false).await?;
        let mut keys = Vec::new();
        while let Some((key, _)) = reading::next(&mut found).await? {
            if keys.len() == BATCH_OPERATIONS_MAX {
                let text = format!(
                    "the range has more than {BATCH_OPERATIONS_MAX} keys; delete a part of it at a time"
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            keys.push(commit.space.parts(key));
        }
        for key in keys {
            self.delete(commit, commit.owner(&key)).await?;
        }
        Ok(())
    }

    async fn rename(&mut self, commit: &mut Commit, from: &Bytes, to: &Bytes) -> Result<()> {
        if from == to {
            let text = format!("cannot rename {} to itself", escape_key(from));
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let source = commit.owner(from);
        let Some(entry) = self.live(&source).await? else {
            let text = format!("cannot rename {}: there is no such key", escape_key(from));
            return Err(Error::new(ErrorKind::KeyNotFound, text));
        };
        let target = commit.owner(to);
        let old = self.entry(&target).await?;
        self.share(&entry.value, 2).await?;
        self.remove(&source, &entry).await?;
        commit.log.put(commit.space, to, &entry.value, entry.deadline_ns);
        commit.log.delete(commit.space, from);
        self.insert(commit, &target, old, entry.value, entry.checksum, entry.deadline_ns).await
    }

    async fn increment(&mut self, commit: &mut Commit, key: &Bytes, by: i64) -> Result<()> {
        let owner = commit.owner(key);
        let old = self.entry(&owner).await?;
        let number = match old.as_ref().filter(|old| old.is_live(self.now_ns)) {
            Some(old) => number(key, &old.value)?,
            None => 0,
        };
        let sum = number.saturating_add(by);
        let value = Stored::Inline(sum.to_string().into());
        let Stored::Inline(bytes) = &value else { unreachable!("it was just made") };
        let checksum = crc32fast::hash(bytes);
        commit.log.put(commit.space, key, &value, NEVER);
        commit.outcome.counter = Some(sum);
        self.insert(commit, &owner, old, value, checksum, NEVER).await
    }

    async fn set_expiry(&mut self, commit: &mut Commit, key: &Bytes, expiry: Expiry) -> Result<()> {
        let owner = commit.owner(key);
        let Some(entry) = self.live(&owner).await? else { return Ok(()) };
        let (value, deadline_ns) = (entry.value.clone(), self.deadline(expiry));
        self.share(&value, 2).await?;
        commit.log.put(commit.space, key, &value, deadline_ns);
        commit.outcome.renewed += 1;
        let checksum = entry.checksum;
        self.insert(commit, &owner, Some(entry), value, checksum, deadline_ns).await
    }

    /// Removes up to `count` entries that have expired.
    pub(super) async fn sweep(&mut self, count: usize) -> Result<()> {
        let bounds = reading::expired_by(self.now_ns);
        let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending, true).await?;
        let mut owners = Vec::new();
        while owners.len() < count
            && let Some((_, owner)) = reading::next(&mut found).await?
        {
            owners.push(Owner::from_bytes(&owner)?);
        }
        self.remove_all(owners).await
    }

    /// Removes entries that no view shows, without a commit.
    async fn remove_all(&mut self, owners: Vec<Owner>) -> Result<()> {
        for owner in owners {
            if let Some(entry) = self.entry(&owner).await? {
                self.remove(&owner, &entry).await?;
            }
        }
        Ok(())
    }

    /// Drops up to `count` commits that are outside the window of `retention` from the batch log.
    pub(super) async fn retain(&mut self, retention: Retention, count: u64) -> Result<()> {
        for _ in 0..count {
            let State { sequence, oldest, oldest_end, tail, .. } = self.state;
            let is_kept = match retention {
                Retention::All => true,
                Retention::Commits(commits) => sequence - (oldest - 1) <= commits,
                Retention::Bytes(bytes) => tail - oldest_end < bytes,
            };
            if is_kept || oldest > sequence {
                break;
            }
            self.drop_oldest().await?;
        }
        Ok(())
    }

    /// Drops the oldest commit of the batch log, which must have one.
    pub(super) async fn drop_oldest(&mut self) -> Result<()> {
        let bounds = beginning_with(layout::numbered(layout::LOG, self.state.oldest));
        let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending, true).await?;
        let (mut keys, mut parts) = (Vec::new(), Vec::new());
        while let Some((key, part)) = reading::next(&mut found).await? {
            keys.push(key);
            parts.push(part);
        }
        for change in Logged::from_parts(&parts)?.changes {
            if let Some((value, _)) = change.put {
                self.release(&value).await?;
            }
        }
        for key in keys {
            self.delete_row(&layout::row(layout::LOG, &[&key]))?;
        }
        self.state.oldest += 1;
        self.state.oldest_end = if self.state.oldest > self.state.sequence {
            0
        } else {
            let first = layout::row(layout::LOG, &[&self.state.oldest.to_be_bytes(), &0_u32.to_be_bytes()]);
            let head = reading::get(self.rows, &first).await?;
            let head = head.ok_or_else(|| layout::damaged("a commit of the batch log is missing"))?;
            Logged::end_of(head)?
        };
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

/// The row of a piece of a long value.
pub(super) fn piece_row(id: u64, number: u32) -> Vec<u8> {
    layout::row(layout::PIECE, &[&id.to_be_bytes(), &number.to_be_bytes()])
}

fn pieces_of(length: u64) -> u32 {
    u32::try_from(length.div_ceil(PIECE_BYTES as u64)).unwrap_or(u32::MAX)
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
