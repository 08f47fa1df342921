//! Writes values of any length piece by piece. They become visible when a commit refers to them.
//!
//! Invariant: pieces without a commit are removed when their [`Staged`] is dropped, or when the store is opened next. A row
//! marks them as unfinished. The first piece writes this row, and the commit deletes it.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use pentad_keyspace::Upload;
use slatedb::{Db, IterationOrder, WriteBatch};

use super::layout::{self, Long};
use super::maintenance::Maintenance;
use super::reading;
use super::writer::{INLINE_BYTES_MAX, PIECE_BYTES, piece_row};
use crate::background::Background;
use crate::error::{Error, ErrorKind, Result};

/// How many rows are deleted at a time.
const SWEEP_ROWS: usize = 10_000;

/// The parts of the store that streams use.
#[derive(Clone)]
pub(super) struct Pieces {
    pub(super) db: Db,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) background: Background,
    pub(super) ids: Arc<AtomicU64>,
}

/// A writer for a long value. If it is dropped before the commit, it leaves nothing behind.
///
/// It sends pieces of 1 MiB, so its memory is bounded. Writes block while the object store is too slow. After an
/// error every call fails, because the value lacks some bytes.
pub struct Stream {
    pieces: Pieces,
    piece: Vec<u8>,
    checksum: crc32fast::Hasher,
    staged: Staged,
    failure: Option<Error>,
}

/// A complete long value without an entry. [`Batch::put_staged`](crate::Batch::put_staged) stores it under a key.
pub struct Staged {
    pub(super) long: Long,
    pub(super) checksum: u32,
    /// The whole value, if it fits into the row of an entry. It has no pieces then.
    pub(super) short: Option<Bytes>,
    pieces: Pieces,
    /// Whether the pieces must be removed when this is dropped.
    is_left_over: AtomicBool,
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").field("length", &self.staged.long.length).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Staged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Staged").field("long", &self.long).finish_non_exhaustive()
    }
}

impl Stream {
    pub(super) fn new(pieces: Pieces) -> Self {
        let long = Long { id: pieces.ids.fetch_add(1, Ordering::Relaxed), length: 0 };
        let is_left_over = AtomicBool::new(false);
        let staged = Staged { long, checksum: 0, short: None, pieces: pieces.clone(), is_left_over };
        Self { pieces, piece: Vec::new(), checksum: crc32fast::Hasher::new(), staged, failure: None }
    }

    /// Writes the last piece.
    ///
    /// # Errors
    ///
    /// If the object store does not accept the piece, or if the store was closed.
    pub fn finish(mut self) -> Result<Staged> {
        self.check()?;
        if self.stays_in_memory(0) {
            self.staged.long.length = self.piece.len() as u64;
            self.staged.short = Some(Bytes::copy_from_slice(&self.piece));
        } else if !self.piece.is_empty() {
            self.send()?;
        }
        self.staged.checksum = self.checksum.finalize();
        Ok(self.staged)
    }

    fn check(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Adds bytes to the end.
    fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.check()?;
        while !bytes.is_empty() {
            let is_full = self.piece.len() == PIECE_BYTES;
            if is_full && let Err(error) = self.send() {
                self.failure = Some(error.clone());
                return Err(error);
            }
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - self.piece.len()));
            self.piece.extend_from_slice(now);
            self.checksum.update(now);
            bytes = later;
        }
        Ok(())
    }

    /// Writes the buffered piece. The first piece also writes the row that marks the value as unfinished.
    fn send(&mut self) -> Result<()> {
        let long = &mut self.staged.long;
        let number = u32::try_from(long.length / PIECE_BYTES as u64).unwrap_or(u32::MAX);
        let mut batch = WriteBatch::new();
        if number == 0 {
            batch.put(layout::numbered(layout::UNFINISHED, long.id), b"");
        }
        batch.put(piece_row(long.id, number), &self.piece);
        *self.staged.is_left_over.get_mut() = true;
        let Pieces { db, maintenance, background, .. } = &self.pieces;
        background.wait(maintenance.watchdog.call("cannot write a stream", db.write(batch)))?;
        long.length += self.piece.len() as u64;
        self.piece.clear();
        Ok(())
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.add(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(self.check()?)
    }
}

impl Upload for Stream {
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.staged.long.length == 0 && self.piece.len() + more_bytes <= INLINE_BYTES_MAX
    }

    fn write(&mut self, piece: &[u8]) -> pentad_keyspace::Result<()> {
        Ok(self.add(piece)?)
    }

    fn finish(self: Box<Self>) -> pentad_keyspace::Result<pentad_keyspace::Staged> {
        Ok(Self::finish(*self)?.into_receipt())
    }
}

impl Staged {
    /// The value for a batch of the keyspace.
    pub(super) fn into_receipt(self) -> pentad_keyspace::Staged {
        pentad_keyspace::Staged::new(self.length(), self)
    }

    /// The value behind `staged`, if the writer with these `ids` has staged it.
    pub(super) fn of_receipt<'s>(staged: &'s pentad_keyspace::Staged, ids: &AtomicU64) -> Result<&'s Self> {
        let text =
            "a staged value can be put only into the store that it was written to, until that is closed";
        let own = staged.receipt::<Self>().ok().filter(|staged| std::ptr::eq(&*staged.pieces.ids, ids));
        own.ok_or_else(|| Error::new(ErrorKind::InvalidInput, text))
    }

    /// How many bytes it has.
    pub fn length(&self) -> u64 {
        self.long.length
    }

    /// Keeps the pieces, because a commit refers to them, or may refer to them.
    pub(super) fn keep_pieces(&self) {
        self.is_left_over.store(false, Ordering::Relaxed);
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if *self.is_left_over.get_mut() {
            let db = self.pieces.db.clone();
            let id = self.long.id;
            self.pieces.background.spawn(async move {
                if let Err(error) = remove(&db, id).await {
                    // The next open removes them.
                    tracing::debug!("the pieces of an unfinished value stay until the next open: {error}");
                }
            });
        }
    }
}

/// Removes the unfinished values of earlier writers, and returns an id above theirs.
pub(super) async fn recover(db: &Db) -> Result<u64> {
    let bounds = reading::beginning_with(vec![layout::UNFINISHED]);
    let mut found = reading::scan_few(db, bounds, IterationOrder::Ascending).await?;
    let mut next_id = 0;
    while let Some((id, _)) = reading::next(&mut found).await? {
        let id = u64::from_be_bytes(layout::Fields(id).array()?);
        remove(db, id).await?;
        next_id = id + 1;
    }
    Ok(next_id)
}

async fn remove(db: &Db, id: u64) -> Result<()> {
    let failed = |error| Error::slate("cannot remove an unfinished value", &error);
    let mut pieces = reading::pieces(db, Long { id, length: 0 }).await?;
    let mut batch = WriteBatch::new();
    let mut rows = 0;
    while let Some((piece, _)) = reading::next(&mut pieces).await? {
        batch.delete(layout::row(layout::PIECE, &[&piece]));
        rows += 1;
        if rows % SWEEP_ROWS == 0 {
            db.write(std::mem::take(&mut batch)).await.map_err(failed)?;
        }
    }
    // The marker row is deleted last, so that the next open continues after a crash.
    batch.delete(layout::numbered(layout::UNFINISHED, id));
    db.write(batch).await.map_err(failed)?;
    Ok(())
}
