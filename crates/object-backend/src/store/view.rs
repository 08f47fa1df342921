//! `View`: a store after one commit and at one time.
//!
//! Invariant: all reads of a view see the same commit, and none sees an entry that has expired by the time of the view.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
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

/// A range of keys.
pub type KeyBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// One keyspace of a store at one moment.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(super) rows: Source,
    pub(crate) state: State,
    pub(crate) now_ns: u64,
    pub(super) space: Space,
    pub(super) unindexed: Arc<Unindexed>,
    pub(super) expired: Arc<Mutex<ExpiredCounts>>,
}

impl View {
    /// Moves the view to `space`. A dropped namespace has no entries.
    pub(crate) async fn enter(self, space: Space) -> Result<Self> {
        let total = reading::total(&self.rows, &self.state, space).await?;
        Ok(Self { space: if total.is_some() { space } else { Space::DROPPED }, ..self })
    }

    /// Whether the view has entered a namespace that was dropped.
    pub(crate) fn is_dropped(&self) -> bool {
        self.space == Space::DROPPED
    }

    /// The namespace `name`. The empty name is the main keyspace.
    pub(crate) async fn namespace(&self, name: &str) -> Result<Option<Space>> {
        reading::namespace(&self.rows, name).await
    }

    /// The names of all namespaces, in order.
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

    /// The entry of `entry_key`.
    pub(crate) async fn entry(&self, entry_key: &EntryKey) -> Result<Option<Entry>> {
        Ok(reading::entry(&self.rows, entry_key).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// The entry that `lookup` finds.
    pub(crate) async fn find(&self, lookup: Lookup<'_>) -> Result<Option<Entry>> {
        let keyed = |key| EntryKey::Key(self.space, Bytes::copy_from_slice(key));
        let entry_keys = match lookup {
            Lookup::KeyOrHash(key) if self.may_have_prehashed() => {
                return self
                    .newest_of(&[keyed(key), EntryKey::Hash(self.space, layout::key_hash(key))])
                    .await;
            }
            Lookup::Key(key) | Lookup::KeyOrHash(key) => vec![keyed(key)],
            Lookup::Hash(hash) if self.state.indexes == Indexes::Complete => {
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

    pub(crate) fn may_have_prehashed(&self) -> bool {
        self.state.indexes != Indexes::Absent
    }

    /// The value of an entry.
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
        let unindexed = |lookup: &Lookup<'_>| match lookup {
            Lookup::Hash(hash) if self.state.indexes != Indexes::Complete => Some(*hash),
            Lookup::Hash(_) | Lookup::Key(_) | Lookup::KeyOrHash(_) => None,
        };
        let hashes = Vec::from_iter(lookups.iter().filter_map(unindexed));
        let candidates = &if hashes.is_empty() {
            Candidates::new()
        } else {
            self.unindexed.candidates(self, &hashes).await?
        };
        let reads = Vec::from_iter(lookups.iter().map(|lookup| async move {
            let Some(hash) = unindexed(lookup) else { return Box::pin(self.get(*lookup)).await };
            let Some(entry) = Box::pin(self.newest_of(&candidates[&hash])).await? else { return Ok(None) };
            Box::pin(self.value(&entry)).await.map(Some)
        }));
        reading::concurrently(reads).await
    }

    /// How many live entries there are.
    pub(crate) async fn len(&self) -> Result<u64> {
        // The caller of another count may have stopped polling it, so this count does not wait.
        let mut shared = self.expired.try_lock();
        let mut own = ExpiredCounts::default();
        let counts = shared.as_deref_mut().unwrap_or(&mut own);
        counts.live(&self.rows, &self.state, self.space, self.now_ns).await
    }

    /// Calls `each` with every live key that has a deadline.
    pub(crate) async fn deadlines(&self, mut each: impl FnMut(&[u8], u64)) -> Result<()> {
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
        Some(self.state.oldest).filter(|oldest| *oldest <= self.state.sequence)
    }

    /// A commit of the batch log; `None` if it does not exist, or is no longer retained.
    pub(crate) async fn commit(&self, sequence: u64) -> Result<Option<Logged>> {
        self.commit_from(&mut LogReader::default(), sequence).await
    }

    /// A commit of the batch log, if it is retained. `log` reads ahead for a caller that reads consecutive commits.
    pub(crate) async fn commit_from(&self, log: &mut LogReader, sequence: u64) -> Result<Option<Logged>> {
        if sequence < self.state.oldest || sequence > self.state.sequence {
            return Ok(None);
        }
        let parts = log.parts(&self.rows, sequence, self.state.sequence).await?;
        Logged::from_parts(sequence, &parts).map(Some)
    }

    /// The changes of a commit to the keys in `space` that `is_wanted` selects, with their values.
    pub(crate) async fn changes(
        &self,
        logged: Logged,
        space: Space,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        // The values that need further reads, each with the index of its change.
        let mut references = Vec::new();
        let mut long = Vec::new();
        for change in logged.changes {
            if change.space != space || !is_wanted(&change.key) {
                continue;
            }
            let (value, deadline_ns) = match change.put {
                Some((LoggedValue::Stored(Stored::Inline(value)), deadline_ns)) => (Some(value), deadline_ns),
                Some((LoggedValue::Stored(value), deadline_ns)) => {
                    long.push((changes.len(), value));
                    (None, deadline_ns)
                }
                Some((LoggedValue::Reference(ordinal), deadline_ns)) => {
                    references.push((changes.len(), Position { sequence: logged.sequence, ordinal }));
                    (None, deadline_ns)
                }
                None => (None, NEVER),
            };
            let deadline = (deadline_ns != NEVER).then_some(deadline_ns);
            changes.push(Change { key: change.key, value, deadline, previous: None });
        }
        let reads = long.iter().map(|(_, value)| reading::value(&self.rows, value)).collect();
        for (value, (at, _)) in reading::concurrently(reads).await?.into_iter().zip(&long) {
            changes[*at].value = Some(value);
        }
        self.resolve(space, &mut changes, references).await?;
        Ok(changes)
    }

    /// Fills in the values that the batch log refers to. A reference has the index of a change, and its position.
    ///
    /// A value is in the entry of its key if that entry still has the position. Otherwise it is in a row `o`.
    async fn resolve(
        &self,
        space: Space,
        changes: &mut [Change],
        mut references: Vec<(usize, Position)>,
    ) -> Result<()> {
        references.sort_unstable_by_key(|(at, _)| &changes[*at].key);
        let keys =
            Vec::from_iter(references.iter().map(|(at, _)| space.row(layout::ENTRY, &[&changes[*at].key])));
        let mut removed = Vec::new();
        for (keys, references) in keys.chunks(LOOKUPS_MAX).zip(references.chunks(LOOKUPS_MAX)) {
            let rows = reading::get_sorted(&self.rows, keys).await?;
            for (row, &(at, wanted)) in rows.into_iter().zip(references) {
                match row.map(Entry::from_bytes).transpose()? {
                    Some(Entry { position, value: Stored::Inline(value), .. }) if position == wanted => {
                        // A copy, because the value is part of a whole block.
                        changes[at].value = Some(Bytes::copy_from_slice(&value));
                    }
                    _ => removed.push((layout::row(layout::OLD_VALUE, &[&wanted.to_bytes()]), at)),
                }
            }
        }
        removed.sort_unstable();
        let (keys, indexes): (Vec<_>, Vec<_>) = removed.into_iter().unzip();
        for (value, at) in reading::get_sorted(&self.rows, &keys).await?.into_iter().zip(indexes) {
            let missing =
                || damaged(format!("the batch log lacks a value of {}", escape_key(&changes[at].key)));
            changes[at].value = Some(value.ok_or_else(missing)?);
        }
        Ok(())
    }

    /// The value of an entry, piece by piece.
    pub(crate) async fn pieces(&self, value: &Stored, start: u64) -> Result<ValuePieces> {
        let start = start.min(value.length());
        let mut pieces =
            ValuePieces { short: None, rows: None, skipped: start, left: value.length() - start };
        match value {
            Stored::Inline(value) => pieces.short = Some(value.clone()),
            Stored::Long(long) => {
                let first = u32::try_from(start / PIECE_BYTES as u64).unwrap_or(u32::MAX);
                pieces.rows = Some(reading::pieces_from(&self.rows, *long, first).await?);
                pieces.skipped = start % PIECE_BYTES as u64;
            }
        }
        Ok(pieces)
    }
}

/// The pieces of a value, in their order.
pub(crate) struct ValuePieces {
    short: Option<Bytes>,
    rows: Option<DbIterator>,
    /// How many bytes of the next piece lie before the start.
    skipped: u64,
    /// How many bytes are still to come.
    left: u64,
}

impl ValuePieces {
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        let piece = match &mut self.rows {
            Some(rows) => reading::next(rows).await?.map(|(_, piece)| piece),
            None => self.short.take(),
        };
        let skipped = usize::try_from(std::mem::take(&mut self.skipped)).unwrap_or(usize::MAX);
        let piece = piece.map(|piece| piece.slice(skipped.min(piece.len())..));
        match &piece {
            Some(piece) => self.left = self.left.saturating_sub(piece.len() as u64),
            None if self.left > 0 => return Err(damaged(format!("a value ends {} bytes early", self.left))),
            None => {}
        }
        Ok(piece)
    }
}
