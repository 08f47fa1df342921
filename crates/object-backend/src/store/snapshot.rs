//! `Snapshot`: the public, blocking reads of a store at one moment. `Store::snapshot` creates it.
//!
//! A snapshot wraps an asynchronous [`View`], and runs each of its reads to the end with `Store::wait`.
//! Beyond the traits of `pentad-traits`, it lists entries by age, shows the deletes in commits, and reads
//! values piece by piece. The plain result types come first, then `Snapshot`, and then its iterators and its
//! reader.
//!
//! Invariant: all methods of a snapshot see the same commit.

use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{Change, KeyRange, Keyspace, Lookup, Values, seek_position};

use super::handle::Store;
use super::layout::{Entry, EntryKey, Space, Stored};
use super::listing::{Newest, Range};
use super::log::LogReader;
use super::view::{KeyBounds, ValuePieces, View};
use crate::error::{ErrorKind, Result};
use crate::keyspace::{Bucket, Reads, commit_in};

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
    /// The number of versions since the key was created, including this version.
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
    /// The metadata of the entry.
    pub info: EntryInfo,
}

/// A commit of the *batch log*, the record of the latest commits and their changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The number of the commit.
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
            deadline_ns: entry.deadline(),
        }
    }
}

impl Snapshot {
    /// The snapshot as a keyspace that refuses writes. All its views show this commit at the time of the
    /// snapshot, and its watches end after this commit.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::new(Bucket::new(self.store.clone(), Reads::Fixed(self.view.clone())))
    }

    /// The last commit that it includes.
    pub fn sequence(&self) -> u64 {
        self.view.state.sequence
    }

    /// The oldest commit that the batch log holds.
    pub fn oldest_commit(&self) -> Option<u64> {
        self.view.oldest_commit()
    }

    /// The value of `key`.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.store.wait(self.view.get(Lookup::Key(key.as_ref())))
    }

    /// The entry of `key` without its value.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        let entry = self.store.wait(self.view.find(Lookup::Key(key.as_ref())))?;
        Ok(entry.as_ref().map(EntryInfo::from))
    }

    /// A reader for the value of `key`.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        let open = async {
            let Some(entry) = self.view.find(Lookup::Key(key.as_ref())).await? else { return Ok(None) };
            self.reader_of(entry).await.map(Some)
        };
        self.store.wait(open)
    }

    async fn reader_of(&self, entry: Entry) -> Result<ValueReader> {
        Ok(ValueReader {
            snapshot: self.clone(),
            position: 0,
            piece: Bytes::new(),
            later_pieces: self.view.pieces(&entry.value, 0).await?,
            value: entry.value,
        })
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
        self.store.check_open()?;
        // The range has no limit, so its scan reads as far ahead as it can.
        let expected_rows = usize::MAX;
        let range = Range::new(&self.view, &KeyRange::new(bounds.clone()), reverse, expected_rows);
        Ok(Rows { snapshot: self.clone(), range, with_values })
    }

    /// The entries by age, the one written last first.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn newest_first(&self) -> Result<NewestFirst> {
        self.store.check_open()?;
        Ok(NewestFirst { snapshot: self.clone(), newest: Newest::default() })
    }

    /// A commit of the batch log, with its changes to the main keyspace; `None` if it does not exist, or is
    /// no longer retained.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn commit(&self, sequence: u64) -> Result<Option<Commit>> {
        let mut log = LogReader::default();
        let found = self.store.wait(commit_in(&self.view, &mut log, Space::OWN, sequence))?;
        let Some(commit) = found else { return Ok(None) };
        let convert =
            |Change { key, value, deadline, .. }| CommitChange { key, value, deadline_ns: deadline };
        let changes = commit.changes.into_iter().map(convert).collect();
        Ok(Some(Commit { sequence, time_ns: commit.time, changes }))
    }
}

/// Rows in ascending or descending order. The call after an error repeats the failed read, unless a value is
/// damaged.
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
            let Some((key, entry, _)) = range.next(&snapshot.view, Values::None).await? else {
                return Ok(None);
            };
            let row = Row { key, value: Bytes::new(), info: EntryInfo::from(&entry) };
            let reader = snapshot.reader_of(entry.clone()).await;
            // The next call tries this row again, unless its value is damaged.
            if reader.as_ref().is_err_and(|error| error.kind() != ErrorKind::Damaged) {
                range.put_back(row.key.clone(), entry);
            }
            Ok(Some((row, reader?)))
        })
    }
}

impl Iterator for Rows {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Result<Row>> {
        let Self { snapshot: Snapshot { store, view }, range, with_values } = self;
        let next = async {
            let values = if *with_values { Values::All } else { Values::None };
            let Some((key, entry, value)) = range.next(view, values).await? else { return Ok(None) };
            Ok(Some(Row { key, value: value.unwrap_or_default(), info: EntryInfo::from(&entry) }))
        };
        store.wait(next).transpose()
    }
}

/// Entries by age, the newest first. An item is a pair of a name and a value. The name is `Ok(key)`, or
/// `Err(hash)` for an entry that was stored under a hash alone.
pub struct NewestFirst {
    snapshot: Snapshot,
    newest: Newest,
}

impl Iterator for NewestFirst {
    type Item = Result<(Result<Bytes, u64>, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        let Self { snapshot: Snapshot { store, view }, newest } = self;
        let next = async {
            let Some((entry_key, _, value)) = newest.next(view, Values::All).await? else { return Ok(None) };
            let key_or_hash = match entry_key {
                EntryKey::Key(_, key) => Ok(key),
                EntryKey::Hash(_, hash) => Err(hash),
            };
            Ok(Some((key_or_hash, value.unwrap_or_default())))
        };
        store.wait(next).transpose()
    }
}

/// Reads a value piece by piece, in bounded memory. After a failed read, every read at that position fails.
pub struct ValueReader {
    snapshot: Snapshot,
    value: Stored,
    /// The offset in the value at which the next read begins.
    position: u64,
    /// The unread part of the current piece. It begins at `position`.
    piece: Bytes,
    later_pieces: ValuePieces,
}

impl Read for ValueReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.snapshot.store.wait(self.later_pieces.next())? else { return Ok(0) };
            self.piece = piece;
        }
        let length = buffer.len().min(self.piece.len());
        buffer[..length].copy_from_slice(&self.piece.split_to(length));
        self.position += length as u64;
        Ok(length)
    }
}

impl Seek for ValueReader {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = seek_position(target, self.position, self.value.length())?;
        let bytes_ahead = position.checked_sub(self.position).and_then(|ahead| usize::try_from(ahead).ok());
        if let Some(bytes_ahead) = bytes_ahead
            && bytes_ahead <= self.piece.len()
        {
            // The target is in the current piece, so the seek needs no request.
            self.piece = self.piece.slice(bytes_ahead..);
        } else {
            let Snapshot { store, view } = &self.snapshot;
            self.later_pieces = store.wait(view.pieces(&self.value, position))?;
            self.piece = Bytes::new();
        }
        self.position = position;
        Ok(position)
    }
}
