//! `Snapshot`: reads a store without the traits. It also lists entries by age, shows deletes in commits, and reads
//! values piece by piece.
//!
//! Invariant: all methods of a writer's snapshot see the same commit. They block.

use std::io::{self, Read};

use bytes::Bytes;
use slatedb::DbIterator;

use super::handle::Store;
use super::layout::{Entry, NEVER, Owner, Stored, damaged};
use super::reading;
use super::stream::Stream;
use super::view::{KeyBounds, Newest, Range, View};
use crate::error::Result;

/// A store as it was at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(super) store: Store,
    pub(super) view: View,
}

/// An entry without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryInfo {
    /// The commit that wrote it.
    pub sequence: u64,
    /// The commit that created the key.
    pub created: u64,
    /// The number of versions since.
    pub versions: u32,
    /// Length of the value in bytes.
    pub length: u64,
    /// CRC-32 of the value.
    pub checksum: u32,
    /// The deadline in nanoseconds since 1970; `None` if there is none.
    pub deadline_ns: Option<u64>,
}

/// A row of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// The value; empty if the range was read without values.
    pub value: Bytes,
    /// The other facts about the entry.
    pub info: EntryInfo,
}

/// A commit of the batch log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// Its number.
    pub sequence: u64,
    /// When it was accepted, in nanoseconds since 1970.
    pub time_ns: u64,
    /// The changes, in their order.
    pub changes: Vec<CommitChange>,
}

/// The change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitChange {
    /// The key.
    pub key: Bytes,
    /// The new value; `None` for a delete.
    pub value: Option<Bytes>,
    /// The deadline of the value in nanoseconds since 1970; `None` if there is none.
    pub deadline_ns: Option<u64>,
}

impl From<&Entry> for EntryInfo {
    fn from(entry: &Entry) -> Self {
        Self {
            sequence: entry.position.sequence,
            created: entry.created,
            versions: entry.versions,
            length: entry.value.length(),
            checksum: entry.checksum,
            deadline_ns: end_of(entry.deadline_ns),
        }
    }
}

fn end_of(deadline_ns: u64) -> Option<u64> {
    Some(deadline_ns).filter(|deadline_ns| *deadline_ns != NEVER)
}

impl Snapshot {
    /// The last commit that it includes.
    pub fn sequence(&self) -> u64 {
        self.view.state.sequence
    }

    /// The oldest commit that the batch log holds.
    pub fn oldest_commit(&self) -> Option<u64> {
        let state = &self.view.state;
        Some(state.oldest).filter(|oldest| *oldest <= state.sequence)
    }

    /// The value of `key`.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.store.wait(self.view.get(key.as_ref()))
    }

    /// The entry of `key` without its value.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        Ok(self.store.wait(self.view.entry_of_key(key.as_ref()))?.as_ref().map(EntryInfo::from))
    }

    /// A reader for the value of `key`.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        let open = async {
            let Some(entry) = self.view.entry_of_key(key.as_ref()).await? else { return Ok(None) };
            self.reader_of(entry).await.map(Some)
        };
        self.store.wait(open)
    }

    async fn reader_of(&self, entry: Entry) -> Result<ValueReader> {
        let left = entry.value.length();
        let (piece, rest) = match entry.value {
            Stored::Here(value) => (value, None),
            Stored::Long(long) => (Bytes::new(), Some(self.view.pieces(long).await?)),
        };
        Ok(ValueReader { store: self.store.clone(), piece, rest, left })
    }

    /// How many live entries there are.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn len(&self) -> Result<u64> {
        self.store.wait(self.view.len())
    }

    /// Whether there is no live entry.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// The entries in a range of keys, in ascending or descending order, with or without their values.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn range(&self, bounds: &KeyBounds, reverse: bool, with_values: bool) -> Result<Rows> {
        let range = self.store.wait(self.view.range(bounds, reverse, false))?;
        Ok(Rows { snapshot: self.clone(), range, with_values })
    }

    /// The entries by age, the one written last first.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn newest_first(&self) -> Result<NewestFirst> {
        let newest = self.store.wait(self.view.newest_first())?;
        Ok(NewestFirst { snapshot: self.clone(), newest })
    }

    /// A commit of the batch log; `None` if it does not exist, or is no longer retained.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn commit(&self, sequence: u64) -> Result<Option<Commit>> {
        let read = async {
            let Some(logged) = self.view.commit(sequence).await? else { return Ok(None) };
            let mut changes = Vec::with_capacity(logged.changes.len());
            for change in logged.changes {
                let (value, deadline_ns) = match change.put {
                    Some((value, deadline_ns)) => {
                        (Some(reading::value(&self.view.rows, &value).await?), end_of(deadline_ns))
                    }
                    None => (None, None),
                };
                changes.push(CommitChange { key: change.key, value, deadline_ns });
            }
            Ok(Some(Commit { sequence, time_ns: logged.time_ns, changes }))
        };
        self.store.wait(read)
    }
}

/// Rows in ascending or descending order.
pub struct Rows {
    snapshot: Snapshot,
    range: Range,
    with_values: bool,
}

impl Rows {
    /// The next row without its value, and a reader for the value.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn next_reader(&mut self) -> Result<Option<(Row, ValueReader)>> {
        let Self { snapshot, range, .. } = self;
        snapshot.store.wait(async {
            let Some((key, entry)) = range.next(&snapshot.view).await? else { return Ok(None) };
            let row = Row { key, value: Bytes::new(), info: EntryInfo::from(&entry) };
            Ok(Some((row, snapshot.reader_of(entry).await?)))
        })
    }
}

impl Iterator for Rows {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Result<Row>> {
        let Self { snapshot: Snapshot { store, view }, range, with_values } = self;
        let next = async {
            let Some((key, entry)) = range.next(view).await? else { return Ok(None) };
            let value = if *with_values { view.value(&entry).await? } else { Bytes::new() };
            Ok(Some(Row { key, value, info: EntryInfo::from(&entry) }))
        };
        store.wait(next).transpose()
    }
}

/// Entries by age: the key, or the hash if there is no key, and the value.
pub struct NewestFirst {
    snapshot: Snapshot,
    newest: Newest,
}

impl Iterator for NewestFirst {
    type Item = Result<(Result<Bytes, u64>, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        let Self { snapshot: Snapshot { store, view }, newest } = self;
        let next = async {
            let Some((owner, entry)) = newest.next(view).await? else { return Ok(None) };
            let owner = match owner {
                Owner::Key(key) => Ok(key),
                Owner::Hash(hash) => Err(hash),
            };
            Ok(Some((owner, view.value(&entry).await?)))
        };
        store.wait(next).transpose()
    }
}

/// Reads a value piece by piece, in bounded memory.
pub struct ValueReader {
    store: Store,
    piece: Bytes,
    rest: Option<DbIterator>,
    /// How many bytes are still to come.
    left: u64,
}

impl ValueReader {
    /// Reads the next piece if necessary. Returns false at the end.
    fn fill(&mut self) -> Result<bool> {
        while self.piece.is_empty() {
            let next = match &mut self.rest {
                Some(rest) => self.store.wait(reading::next(rest))?,
                None => None,
            };
            match next {
                Some((_, piece)) => self.piece = piece,
                None if self.left == 0 => return Ok(false),
                None => return Err(damaged(format!("a value ends {} bytes early", self.left))),
            }
        }
        Ok(true)
    }

    /// Writes all of it into a stream of another store.
    pub(crate) fn copy_into(&mut self, stream: &mut Stream) -> Result<()> {
        while self.fill()? {
            let piece = std::mem::take(&mut self.piece);
            self.left = self.left.saturating_sub(piece.len() as u64);
            stream.add(&piece)?;
        }
        Ok(())
    }
}

impl Read for ValueReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.fill()? {
            return Ok(0);
        }
        let length = buffer.len().min(self.piece.len());
        buffer[..length].copy_from_slice(&self.piece.split_to(length));
        self.left = self.left.saturating_sub(length as u64);
        Ok(length)
    }
}
