//! `Stream`: writes a value of any length in bounded memory. The value becomes visible when a commit refers
//! to it.
//!
//! 1. The [`Stream`] takes an id, and buffers the bytes. It writes each full piece directly to SlateDB. With
//!    its first row it writes a mark that the id is unfinished.
//! 2. `finish` writes the last piece, and returns a [`Staged`] value. A value that fits into the row of an
//!    entry stays in memory, and has no pieces.
//! 3. A batch puts the staged value under a key. That commit deletes the mark.
//!
//! The streams of a store share one [`StreamBudget`] of memory. An unfinished stream needs a share of it for a buffer
//! beyond `INLINE_BYTES_MAX`, and a finished one to stay in memory. A finished stream without a share becomes
//! a long value. An unfinished one writes its bytes as *fragments*: rows whose key is that of the piece and a
//! number. Reads find a piece by its offset, so the stream later reads the fragments back, and replaces them
//! by the whole piece.
//!
//! Invariants: a finished value has no fragments. Rows without a commit are removed when their [`Staged`] is
//! dropped, or when a writer next opens the store and finds the mark.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use pentad_keyspace::Upload;
use pentad_keyspace::stream_budget::{Reservation, StreamBudget};
use slatedb::{Db, IterationOrder, WriteBatch};
use tokio::sync::Semaphore;

use super::layout::{self, Long};
use super::maintenance::Maintenance;
use super::reading;
use super::writer::{INLINE_BYTES_MAX, PIECE_BYTES, piece_row};
use crate::background::Background;
use crate::error::{self, Error, ErrorKind, Result};

const ERROR_CONTEXT: &str = "cannot write a stream";
/// How many pieces of an unfinished value one write deletes.
const DELETES_PER_WRITE: usize = 10_000;
/// The memory that the streams of a store share. With the buffers that need no share, 2,000 unfinished
/// streams stay within 64 MiB.
pub(super) const BUDGET_BYTES: usize = 32 << 20;
/// How many streams write a piece at a time. Each has its piece in memory outside the budget.
pub(super) const PIECE_WRITERS_MAX: usize = 8;
/// A finished value up to this length stays in memory without a share. It takes little more than its handle,
/// and a counter must stand in the row of its entry.
const TINY_BYTES_MAX: usize = 256;

/// The parts of the store that streams use.
#[derive(Clone)]
pub(super) struct StreamContext {
    pub(super) db: Db,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) background: Background,
    /// The next id for a long value. The committer shares this counter.
    pub(super) ids: Arc<AtomicU64>,
    pub(super) budget: StreamBudget,
    /// One permit for each further stream that may write a piece.
    pub(super) piece_writers: Arc<Semaphore>,
}

/// A writer for a long value. If it is dropped before the commit, it leaves nothing behind.
///
/// It sends pieces of 1 MiB, so its memory is bounded. Writes block while the object store is too slow. After
/// an error every call fails, because the value lacks some bytes.
pub(crate) struct Stream {
    context: StreamContext,
    /// The length of the fragments, with which the next piece begins.
    fragment_bytes: usize,
    /// The bytes after the fragments. Together they are less than a piece.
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
    /// The part of the budget that pays for the stream's buffer, and later for `short`.
    share: Reservation,
    context: StreamContext,
    /// Whether the pieces must be removed when this is dropped.
    must_remove_pieces: AtomicBool,
}

impl Stream {
    pub(super) fn new(context: StreamContext) -> Self {
        let long = Long { id: context.ids.fetch_add(1, Ordering::Relaxed), length: 0 };
        let must_remove_pieces = AtomicBool::new(false);
        let staged = Staged {
            long,
            checksum: 0,
            short: None,
            share: context.budget.reservation(),
            context: context.clone(),
            must_remove_pieces,
        };
        Self {
            context,
            fragment_bytes: 0,
            buffer: Vec::new(),
            checksum: crc32fast::Hasher::new(),
            staged,
            failure: None,
        }
    }

    fn check_not_failed(&self) -> Result<()> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Adds bytes to the end.
    fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let missing_bytes = PIECE_BYTES - self.fragment_bytes - self.buffer.len();
            let (fitting, remaining) = bytes.split_at(bytes.len().min(missing_bytes));
            if fitting.len() == missing_bytes {
                self.write_piece(fitting)?;
            } else if self.try_reserve(fitting.len()) {
                self.buffer.extend_from_slice(fitting);
            } else {
                self.write_fragment(fitting)?;
            }
            self.checksum.update(fitting);
            bytes = remaining;
        }
        Ok(())
    }

    /// Makes space for `more_bytes` in the buffer, unless the budget is spent.
    fn try_reserve(&mut self, more_bytes: usize) -> bool {
        let length = self.buffer.len() + more_bytes;
        if length <= self.buffer.capacity() {
            return true;
        }
        let capacity = length.next_power_of_two();
        if capacity > INLINE_BYTES_MAX && !self.staged.share.grow_to(capacity) {
            return false;
        }
        self.buffer.reserve_exact(capacity - self.buffer.len());
        true
    }

    /// The length of the value with `more_bytes`, if it has no rows and fits into the row of an entry.
    fn inline_length(&self, more_bytes: usize) -> Option<usize> {
        let has_rows = self.staged.long.length > 0 || self.fragment_bytes > 0;
        let length = self.buffer.len() + more_bytes;
        if has_rows || length > INLINE_BYTES_MAX { None } else { Some(length) }
    }

    /// The key of the row of the next piece.
    fn next_piece_row(&self) -> Vec<u8> {
        let Long { id, length } = self.staged.long;
        piece_row(id, u32::try_from(length / PIECE_BYTES as u64).unwrap_or(u32::MAX))
    }

    /// Writes the buffer and `end` as a fragment. Its number is its offset in the piece.
    fn write_fragment(&mut self, end: &[u8]) -> Result<()> {
        let mut row = self.next_piece_row();
        row.extend((self.fragment_bytes as u64).to_be_bytes());
        let fragment = [&self.buffer, end].concat();
        let length = fragment.len();
        let mut batch = WriteBatch::new();
        batch.put_bytes(row.into(), fragment.into());
        self.write_rows(batch)?;
        self.fragment_bytes += length;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the fragments, the buffer and `end` as a piece, and deletes the fragments.
    fn write_piece(&mut self, end: &[u8]) -> Result<()> {
        let StreamContext { maintenance, background, piece_writers, .. } = &self.context;
        let permit = async { Ok(Arc::clone(piece_writers).acquire_owned().await) };
        let permit = background.wait(maintenance.watchdog.bound(ERROR_CONTEXT, permit))?;
        let _permit = permit.expect("nobody closes the semaphore");
        let length = self.fragment_bytes + self.buffer.len() + end.len();
        let mut piece = Vec::with_capacity(length);
        let mut batch = WriteBatch::new();
        if self.fragment_bytes > 0 {
            let collect = self.collect_fragments(&mut piece, &mut batch);
            background.wait(maintenance.watchdog.bound(ERROR_CONTEXT, collect))?;
        }
        piece.extend_from_slice(&self.buffer);
        piece.extend_from_slice(end);
        batch.put_bytes(self.next_piece_row().into(), piece.into());
        self.write_rows(batch)?;
        self.staged.long.length += length as u64;
        self.fragment_bytes = 0;
        self.buffer.clear();
        Ok(())
    }

    /// Reads the fragments into the empty `piece`, and adds their deletes to `batch`.
    async fn collect_fragments(&self, piece: &mut Vec<u8>, batch: &mut WriteBatch) -> Result<()> {
        let bounds = reading::beginning_with(self.next_piece_row());
        let mut fragments = reading::scan(&self.context.db, bounds, IterationOrder::Ascending).await?;
        while let Some((numbers, fragment)) = reading::next(&mut fragments).await? {
            piece.extend_from_slice(&fragment);
            batch.delete(layout::row(layout::PIECE, &[&numbers]));
        }
        if piece.len() != self.fragment_bytes {
            let text =
                format!("only {} of {} bytes of a stream are stored", piece.len(), self.fragment_bytes);
            return Err(layout::damaged(text));
        }
        Ok(())
    }

    /// Writes `batch`. The first write also marks the value as unfinished.
    fn write_rows(&mut self, mut batch: WriteBatch) -> Result<()> {
        // The flag is set first, because a failed write may still have stored the rows.
        let is_marked = std::mem::replace(self.staged.must_remove_pieces.get_mut(), true);
        if !is_marked {
            batch.put(layout::numbered(layout::UNFINISHED, self.staged.long.id), b"");
        }
        let StreamContext { db, maintenance, background, .. } = &self.context;
        background.wait(maintenance.watchdog.call(ERROR_CONTEXT, db.write(batch)))?;
        Ok(())
    }
}

impl Upload for Stream {
    /// Another stream can take the last of the budget before this one finishes.
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.inline_length(more_bytes)
            .is_some_and(|length| length <= self.context.budget.free_bytes().max(TINY_BYTES_MAX))
    }

    fn write(&mut self, piece: &[u8]) -> Result<()> {
        self.check_not_failed()?;
        let added = self.add(piece);
        if let Err(error) = &added {
            self.failure = Some(error.clone());
        }
        added
    }

    fn finish(mut self: Box<Self>) -> Result<pentad_keyspace::Staged> {
        self.check_not_failed()?;
        // The buffer ends with this call, and so needs its share no longer.
        self.staged.share.release();
        let is_kept = match self.inline_length(0) {
            Some(length) => length <= TINY_BYTES_MAX || self.staged.share.grow_to(length),
            None => false,
        };
        if is_kept {
            self.staged.long.length = self.buffer.len() as u64;
            self.staged.short = Some(Bytes::copy_from_slice(&self.buffer));
        } else if self.fragment_bytes + self.buffer.len() > 0 {
            self.write_piece(&[])?;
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

/// Removes the pieces and fragments of the unfinished value `id`, and then its mark.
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pentad_testkit::until;

    use super::*;
    use crate::backend::ObjectBackend;

    /// Streams that finished at the same time all had a piece in memory.
    #[test]
    fn f14_a_stream_waits_for_the_other_piece_writers_but_not_through_an_outage() {
        let store = ObjectBackend::options().patience(Duration::from_millis(100)).open("memory:///").unwrap();
        let long_stream = || {
            let mut stream = Box::new(store.store.stream().unwrap());
            stream.write(&[7; INLINE_BYTES_MAX + 1]).unwrap();
            stream
        };
        let stream = long_stream();
        let StreamContext { piece_writers, maintenance, .. } = stream.context.clone();
        let others = piece_writers.try_acquire_many(PIECE_WRITERS_MAX.try_into().unwrap()).unwrap();
        let finishing = std::thread::spawn(|| stream.finish());
        until("the stream gives up", || {
            maintenance.watchdog.record(Error::new(ErrorKind::Unavailable, "an outage"));
            finishing.is_finished()
        });
        let error = finishing.join().unwrap().unwrap_err();
        assert!(error.to_string().contains("an outage"), "{error}");

        drop(others);
        long_stream().finish().unwrap();
    }
}
