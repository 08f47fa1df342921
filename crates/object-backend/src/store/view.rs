//! `RowView`: the asynchronous reads of one namespace, after one commit and at one time. The keyspace and its
//! watches read through it.
//!
//! The methods come in this order: namespaces, lookups of entries, counts and deadlines, the batch log, and
//! values in pieces.
//!
//! Invariant: all reads of a view see the same commit, and none sees an entry that has expired by the time of
//! the view. Only the batch log still reports the put of such an entry.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::limits::clip_key;
use pentad_keyspace::{Change, Lookup, escape_key};
use slatedb::{DbIterator, IterationOrder};
use tokio::sync::Mutex;

use super::deadlines::ExpiredCounts;
use super::layout::{self, Entry, EntryKey, Fields, Indexes, NEVER, Position, Space, State, Stored, damaged};
use super::log::{LogReader, Logged, LoggedValue};
use super::reading;
use super::source::Source;
use super::unindexed::{Candidates, Unindexed};
use super::writer::PIECE_BYTES;
use crate::error::Result;

/// The most entries that a commit of the batch log looks up at once. Each can keep a block in memory.
const LOOKUPS_MAX: usize = 1_024;

/// A put for which the batch log has no copy of the value, but refers to the entry that the put has written.
#[derive(Clone, Copy)]
struct Reference {
    /// The index of the put among the returned changes.
    change_index: usize,
    /// The position of that entry: its commit, and its ordinal in the commit.
    position: Position,
}

/// One keyspace of a store at one moment.
#[derive(Clone, Debug)]
pub(crate) struct RowView {
    pub(super) rows: Source,
    /// The counters of the store in `rows`.
    pub(crate) state: State,
    /// The time of the view, which decides whether an entry has expired.
    pub(crate) now_ns: u64,
    /// The namespace that the view reads.
    pub(super) space: Space,
    /// Serves reads by hash while the indexes are incomplete. All views of the store share it.
    pub(super) unindexed: Arc<Unindexed>,
    /// The last count of the expired entries. All views of the store share it.
    pub(super) expired: Arc<Mutex<ExpiredCounts>>,
}

impl RowView {
    /// Moves the view to `space`. A dropped namespace has no entries.
    pub(crate) async fn enter(self, space: Space) -> Result<Self> {
        // Only an existing namespace has a number of entries.
        let exists = reading::total(&self.rows, &self.state, space).await?.is_some();
        Ok(Self { space: if exists { space } else { Space::DROPPED }, ..self })
    }

    /// Whether the view has entered a namespace that was dropped.
    pub(crate) fn is_dropped(&self) -> bool {
        self.space == Space::DROPPED
    }

    /// The namespace `name`. The empty name is the main keyspace.
    pub(crate) async fn namespace(&self, name: &str) -> Result<Option<Space>> {
        reading::namespace(&self.rows, name).await
    }

    pub(crate) async fn namespaces(&self) -> Result<Vec<String>> {
        let bounds = reading::beginning_with(vec![layout::NAME]);
        let mut found = reading::scan(&self.rows, bounds, IterationOrder::Ascending).await?;
        let mut names = Vec::new();
        while let Some((name, _)) = reading::next(&mut found).await? {
            let name = String::from_utf8(name.into());
            names.push(name.map_err(|_| damaged("the name of a namespace is not UTF-8"))?);
        }
        Ok(names)
    }

    /// The entry of `entry_key`, unless it has expired.
    pub(crate) async fn entry(&self, entry_key: &EntryKey) -> Result<Option<Entry>> {
        Ok(reading::entry(&self.rows, entry_key).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// The live entry that `lookup` finds. If several entries match, this is the entry that was written last.
    pub(crate) async fn find(&self, lookup: Lookup<'_>) -> Result<Option<Entry>> {
        let keyed = |key| EntryKey::Key(self.space, Bytes::copy_from_slice(clip_key(key)));
        // A lookup that has one entry key, or gets several from the index in the order of their age, takes
        // the first live entry in the loop below. The other lookups have unordered candidates, so `newest_of`
        // reads them all.
        let entry_keys = match lookup {
            Lookup::KeyOrHash(key) if self.may_have_prehashed() => {
                let entry_keys = [keyed(key), EntryKey::Hash(self.space, pentad_keyspace::key_hash(key))];
                return self.newest_of(&entry_keys).await;
            }
            Lookup::Key(key) | Lookup::KeyOrHash(key) => vec![keyed(key)],
            Lookup::Hash(hash) if self.state.indexes == Indexes::Complete => {
                // The index replaces the keys that earlier lookups have cached.
                self.unindexed.forget_keys();
                reading::entry_keys_of_hash(&self.rows, self.space, hash).await?
            }
            Lookup::Hash(hash) => {
                let candidates = Box::pin(self.unindexed.candidates(self, &[hash])).await?;
                return self.newest_of(&candidates[&hash]).await;
            }
        };
        for entry_key in entry_keys {
            if let Some(entry) = self.entry(&entry_key).await? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Of the live entries of `entry_keys`, the entry that was written last.
    async fn newest_of(&self, entry_keys: &[EntryKey]) -> Result<Option<Entry>> {
        let mut entries = Vec::new();
        for entry_key in entry_keys {
            entries.extend(self.entry(entry_key).await?);
        }
        Ok(entries.into_iter().max_by_key(|entry| entry.position))
    }

    /// Whether the store may have a hash-only entry. The first put of such an entry moves the indexes out of
    /// `Absent`, so a store in that state has none.
    pub(crate) fn may_have_prehashed(&self) -> bool {
        self.state.indexes != Indexes::Absent
    }

    pub(crate) async fn value(&self, entry: &Entry) -> Result<Bytes> {
        reading::value(&self.rows, &entry.value).await
    }

    /// The value of the entry that `lookup` finds.
    pub(crate) async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        match self.find(lookup).await? {
            Some(entry) => self.value(&entry).await.map(Some),
            None => Ok(None),
        }
    }

    /// The values of several entries. Without the indexes, all hashes share one scan.
    pub(crate) async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let unindexed_hash = |lookup: &Lookup<'_>| match lookup {
            Lookup::Hash(hash) if self.state.indexes != Indexes::Complete => Some(*hash),
            Lookup::Hash(_) | Lookup::Key(_) | Lookup::KeyOrHash(_) => None,
        };
        let hashes = Vec::from_iter(lookups.iter().filter_map(unindexed_hash));
        let candidates = &if hashes.is_empty() {
            Candidates::new()
        } else {
            self.unindexed.candidates(self, &hashes).await?
        };
        // The boxes keep each future small while it waits for its start.
        let reads = Vec::from_iter(lookups.iter().map(|lookup| async move {
            let Some(hash) = unindexed_hash(lookup) else { return Box::pin(self.get(*lookup)).await };
            let Some(entry) = Box::pin(self.newest_of(&candidates[&hash])).await? else { return Ok(None) };
            Box::pin(self.value(&entry)).await.map(Some)
        }));
        reading::concurrently(reads).await
    }

    /// How many live entries there are.
    pub(crate) async fn len(&self) -> Result<u64> {
        // The caller of another count may have stopped polling it, and would then hold the lock for ever. So
        // this count starts from scratch if the lock is taken.
        let mut shared = self.expired.try_lock();
        let mut private_counts = ExpiredCounts::default();
        let counts = shared.as_deref_mut().unwrap_or(&mut private_counts);
        counts.live(&self.rows, &self.state, self.space, self.now_ns).await
    }

    /// Calls `each` with every live key that has a deadline, and with that deadline.
    pub(crate) async fn deadlines(&self, mut each: impl FnMut(&[u8], u64)) -> Result<()> {
        // The rows of the kind `EXPIRING` sort by deadline, and cover all namespaces.
        let first = layout::numbered(layout::EXPIRING, self.now_ns.saturating_add(1));
        let bounds = (Bound::Included(first), Bound::Excluded(vec![layout::EXPIRING + 1]));
        let mut found = reading::scan(&self.rows, bounds, IterationOrder::Ascending).await?;
        while let Some((deadline, entry_key)) = reading::next(&mut found).await? {
            if let EntryKey::Key(space, key) = EntryKey::from_bytes(&entry_key)?
                && space == self.space
            {
                each(&key, u64::from_be_bytes(Fields(deadline).array()?));
            }
        }
        Ok(())
    }

    /// The oldest commit in the batch log.
    pub(crate) fn oldest_commit(&self) -> Option<u64> {
        let has_commits = self.state.oldest <= self.state.sequence;
        has_commits.then_some(self.state.oldest)
    }

    /// A commit of the batch log; `None` if it does not exist, or is no longer retained.
    pub(crate) async fn commit(&self, sequence: u64) -> Result<Option<Logged>> {
        self.commit_from(&mut LogReader::default(), sequence).await
    }

    /// A commit of the batch log, if it is retained. `log` reads ahead for a caller that reads consecutive
    /// commits.
    pub(crate) async fn commit_from(&self, log: &mut LogReader, sequence: u64) -> Result<Option<Logged>> {
        if sequence < self.state.oldest || sequence > self.state.sequence {
            return Ok(None);
        }
        let parts = log.parts(&self.rows, sequence, self.state.sequence).await?;
        Logged::from_parts(sequence, &parts).map(Some)
    }

    /// The changes of a commit to the keys in `space` that `is_wanted` selects, with their values.
    ///
    /// | the batch log has | the value comes from |
    /// | --- | --- |
    /// | a copy of a short value | that copy |
    /// | the id of a long value | the pieces of that value |
    /// | a `Reference` | the entry that the put wrote, or a row `OLD_VALUE` if that entry is gone |
    pub(crate) async fn changes(
        &self,
        logged: Logged,
        space: Space,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        // A put without a copy has the value `None`, like a delete, until the reads after the loop fill it
        // in.
        let mut references = Vec::new();
        let mut long_values = Vec::new();
        for change in logged.changes {
            if change.space != space || !is_wanted(&change.key) {
                continue;
            }
            let change_index = changes.len();
            let (value, deadline_ns) = match change.put {
                Some((LoggedValue::Stored(Stored::Inline(value)), deadline_ns)) => (Some(value), deadline_ns),
                Some((LoggedValue::Stored(long_value), deadline_ns)) => {
                    long_values.push((change_index, long_value));
                    (None, deadline_ns)
                }
                Some((LoggedValue::Reference(ordinal), deadline_ns)) => {
                    let position = Position { sequence: logged.sequence, ordinal };
                    references.push(Reference { change_index, position });
                    (None, deadline_ns)
                }
                None => (None, NEVER),
            };
            let deadline = (deadline_ns != NEVER).then_some(deadline_ns);
            changes.push(Change { key: change.key, value, deadline, previous: None });
        }

        let reads = long_values.iter().map(|(_, value)| reading::value(&self.rows, value)).collect();
        let values = reading::concurrently(reads).await?;
        for (value, (change_index, _)) in values.into_iter().zip(&long_values) {
            changes[*change_index].value = Some(value);
        }
        let unresolved = self.resolve_from_entries(space, &mut changes, references).await?;
        self.resolve_from_old_values(&mut changes, unresolved).await?;
        Ok(changes)
    }

    /// Fills in the referenced values that are still in their entries. Returns the other references, whose
    /// entries were replaced or removed.
    async fn resolve_from_entries(
        &self,
        space: Space,
        changes: &mut [Change],
        mut references: Vec<Reference>,
    ) -> Result<Vec<Reference>> {
        references.sort_unstable_by_key(|reference| &changes[reference.change_index].key);
        let keys = Vec::from_iter(
            references
                .iter()
                .map(|reference| space.row(layout::ENTRY, &[&changes[reference.change_index].key])),
        );
        let mut unresolved = Vec::new();
        for (keys, references) in keys.chunks(LOOKUPS_MAX).zip(references.chunks(LOOKUPS_MAX)) {
            let rows = reading::get_sorted(&self.rows, keys).await?;
            for (row, &reference) in rows.into_iter().zip(references) {
                match row.map(Entry::from_bytes).transpose()? {
                    Some(Entry { position, value: Stored::Inline(value), .. })
                        if position == reference.position =>
                    {
                        // Without a copy, the value would keep its whole block in memory.
                        changes[reference.change_index].value = Some(Bytes::copy_from_slice(&value));
                    }
                    _ => unresolved.push(reference),
                }
            }
        }
        Ok(unresolved)
    }

    /// Fills in the referenced values whose entries are gone. The write that removed such an entry has moved
    /// its value to a row of the kind `OLD_VALUE`.
    async fn resolve_from_old_values(
        &self,
        changes: &mut [Change],
        mut references: Vec<Reference>,
    ) -> Result<()> {
        references.sort_unstable_by_key(|reference| reference.position);
        let keys = Vec::from_iter(
            references
                .iter()
                .map(|reference| layout::row(layout::OLD_VALUE, &[&reference.position.to_bytes()])),
        );
        let values = reading::get_sorted(&self.rows, &keys).await?;
        for (value, reference) in values.into_iter().zip(references) {
            let change = &mut changes[reference.change_index];
            if value.is_none() {
                return Err(damaged(format!("the batch log lacks a value of {}", escape_key(&change.key))));
            }
            change.value = value;
        }
        Ok(())
    }

    /// The bytes of `value` from the offset `start` on, piece by piece.
    pub(crate) async fn pieces(&self, value: &Stored, start: u64) -> Result<ValuePieces> {
        let start = start.min(value.length());
        let mut pieces =
            ValuePieces { short: None, rows: None, bytes_to_skip: start, bytes_left: value.length() - start };
        match value {
            Stored::Inline(value) => pieces.short = Some(value.clone()),
            Stored::Long(long) => {
                let first = u32::try_from(start / PIECE_BYTES as u64).unwrap_or(u32::MAX);
                pieces.rows = Some(reading::pieces_from(&self.rows, *long, first).await?);
                pieces.bytes_to_skip = start % PIECE_BYTES as u64;
            }
        }
        Ok(pieces)
    }
}

pub(crate) struct ValuePieces {
    /// A short value, which is its own only piece.
    short: Option<Bytes>,
    /// The scan over the pieces of a long value.
    rows: Option<DbIterator>,
    /// How many bytes of the next piece lie before the start.
    bytes_to_skip: u64,
    bytes_left: u64,
}

impl ValuePieces {
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        let piece = match &mut self.rows {
            Some(rows) => reading::next(rows).await?.map(|(_, piece)| piece),
            None => self.short.take(),
        };
        let bytes_to_skip = usize::try_from(std::mem::take(&mut self.bytes_to_skip)).unwrap_or(usize::MAX);
        let Some(piece) = piece else {
            if self.bytes_left > 0 {
                return Err(damaged(format!("a value ends {} bytes early", self.bytes_left)));
            }
            return Ok(None);
        };
        let piece = piece.slice(bytes_to_skip.min(piece.len())..);
        self.bytes_left = self.bytes_left.saturating_sub(piece.len() as u64);
        Ok(Some(piece))
    }
}
