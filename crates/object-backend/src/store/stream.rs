//! `Stream`: writes a value of any length in bounded memory. The value becomes visible when a commit refers
//! to it.
//!
//! 1. The [`Stream`] takes an id, and buffers the bytes. It writes each full buffer as a row, a *piece*,
//!    directly to SlateDB. With the first piece it writes a row that marks the id as *unfinished*.
//! 2. [`Stream::finish`] writes the last piece, and returns a [`Staged`] value. A value that fits into the
//!    row of an entry stays in memory, and has no pieces.
//! 3. A batch puts the staged value under a key. That commit deletes the mark.
//!
//! Invariant: pieces without a commit are removed when their [`Staged`] is dropped, or when a writer next
//! opens the store and finds the mark.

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
use crate::error::{self, Error, ErrorKind, Result};

/// How many pieces of an unfinished value one write deletes.
const DELETES_PER_WRITE: usize = 10_000;

/// The parts of the store that streams use.
#[derive(Clone)]
pub(super) struct StreamContext {
    pub(super) db: Db,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) background: Background,
    /// The next id for a long value. The committer shares this counter.
    pub(super) ids: Arc<AtomicU64>,
}

/// A writer for a long value. If it is dropped before the commit, it leaves nothing behind.
///
/// It sends pieces of 1 MiB, so its memory is bounded. Writes block while the object store is too slow. After
/// an error every call fails, because the value lacks some bytes.
pub(crate) struct Stream {
    context: StreamContext,
    /// The bytes that are not written yet, one piece at most.
    buffer: Vec<u8>,
    checksum: crc32fast::Hasher,
    /// The value so far. Its length counts only the written pieces.
    staged: Staged,
    /// The error of a failed write, which every later call returns.
    failure: Option<Error>,
}

/// A complete long value without an entry. A batch carries it as the receipt of the keyspace's staged value.
pub(crate) struct Staged {
    /// The id and the length of the value.
    pub(super) long: Long,
    pub(super) checksum: u32,
    /// The whole value, if it fits into the row of an entry. It has no pieces then.
    pub(super) short: Option<Bytes>,
    context: StreamContext,
    /// Whether the pieces must be removed when this is dropped.
    must_remove_pieces: AtomicBool,
}

impl Stream {
    pub(super) fn new(context: StreamContext) -> Self {
        let long = Long { id: context.ids.fetch_add(1, Ordering::Relaxed), length: 0 };
        let must_remove_pieces = AtomicBool::new(false);
        let staged = Staged { long, checksum: 0, short: None, context: context.clone(), must_remove_pieces };
        Self { context, buffer: Vec::new(), checksum: crc32fast::Hasher::new(), staged, failure: None }
    }

    fn check_not_failed(&self) -> Result<()> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Adds bytes to the end.
    fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.check_not_failed()?;
        while !bytes.is_empty() {
            let is_full = self.buffer.len() == PIECE_BYTES;
            if is_full && let Err(error) = self.write_piece() {
                self.failure = Some(error.clone());
                return Err(error);
            }
            let free_bytes = PIECE_BYTES - self.buffer.len();
            let (fitting, remaining) = bytes.split_at(bytes.len().min(free_bytes));
            self.buffer.extend_from_slice(fitting);
            self.checksum.update(fitting);
            bytes = remaining;
        }
        Ok(())
    }

    /// Writes the buffered piece. The first piece also writes the row that marks the value as unfinished.
    fn write_piece(&mut self) -> Result<()> {
        let long = &mut self.staged.long;
        let number = u32::try_from(long.length / PIECE_BYTES as u64).unwrap_or(u32::MAX);
        let mut batch = WriteBatch::new();
        if number == 0 {
            batch.put(layout::numbered(layout::UNFINISHED, long.id), b"");
        }
        batch.put(piece_row(long.id, number), &self.buffer);
        // The flag is set first, because a failed write may still have stored the piece.
        *self.staged.must_remove_pieces.get_mut() = true;
        let StreamContext { db, maintenance, background, .. } = &self.context;
        background.wait(maintenance.watchdog.call("cannot write a stream", db.write(batch)))?;
        long.length += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Upload for Stream {
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.staged.long.length == 0 && self.buffer.len() + more_bytes <= INLINE_BYTES_MAX
    }

    fn write(&mut self, piece: &[u8]) -> Result<()> {
        self.add(piece)
    }

    fn finish(mut self: Box<Self>) -> Result<pentad_keyspace::Staged> {
        self.check_not_failed()?;
        if self.stays_in_memory(0) {
            self.staged.long.length = self.buffer.len() as u64;
            self.staged.short = Some(Bytes::copy_from_slice(&self.buffer));
        } else if !self.buffer.is_empty() {
            self.write_piece()?;
        }
        self.staged.checksum = self.checksum.finalize();
        Ok(pentad_keyspace::Staged::new(self.staged.long.length, self.staged))
    }
}

impl Staged {
    /// Unwraps a receipt. `ids` is the id counter of the calling writer. Each open has its own counter, so
    /// its address shows whether that writer has staged the value.
    pub(super) fn of_receipt<'s>(staged: &'s pentad_keyspace::Staged, ids: &AtomicU64) -> Result<&'s Self> {
        let text =
            "a staged value can be put only into the store that it was written to, until that is closed";
        let own = staged.receipt::<Self>().ok().filter(|staged| std::ptr::eq(&*staged.context.ids, ids));
        own.ok_or_else(|| Error::new(ErrorKind::InvalidInput, text))
    }

    /// Keeps the pieces, because a commit refers to them, or may refer to them.
    pub(super) fn keep_pieces(&self) {
        self.must_remove_pieces.store(false, Ordering::Relaxed);
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if *self.must_remove_pieces.get_mut() {
            let db = self.context.db.clone();
            let id = self.long.id;
            self.context.background.spawn(async move {
                if let Err(error) = remove(&db, id).await {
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

/// Removes the pieces of the unfinished value `id`, and then its mark.
async fn remove(db: &Db, id: u64) -> Result<()> {
    let failed = |error| error::of_slate("cannot remove an unfinished value", &error);
    // The scan needs only the id, so the length can stay unknown.
    let mut pieces = reading::pieces(db, Long { id, length: 0 }).await?;
    let mut batch = WriteBatch::new();
    let mut deleted = 0;
    while let Some((id_and_number, _)) = reading::next(&mut pieces).await? {
        batch.delete(layout::row(layout::PIECE, &[&id_and_number]));
        deleted += 1;
        if deleted % DELETES_PER_WRITE == 0 {
            db.write(std::mem::take(&mut batch)).await.map_err(failed)?;
        }
    }
    // The mark is deleted last, so that the next open continues after a crash.
    batch.delete(layout::numbered(layout::UNFINISHED, id));
    db.write(batch).await.map_err(failed)?;
    Ok(())
}
