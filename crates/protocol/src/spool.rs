//! `Spool`: the room in which the unsent bytes of streams wait, in a client or beside a node.
//!
//! A [`Buffer`] has the unsent bytes of one stream. It keeps them in memory while the budget allows that, and
//! otherwise in blocks of one temporary file. All streams share that file, so they need one descriptor.
//!
//! Invariants:
//! - A buffer holds at most one block outside the budget, and none once it is finished.
//! - Bytes from the file are verified before their use, because the file is never synced.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pentad_keyspace::stream_budget::{Reservation, StreamBudget};
use pentad_keyspace::{Error, Result};

use crate::staging::{PIECE_BYTES, Senders};

/// The memory for the buffers of one spool.
const BUDGET_BYTES: usize = 64 << 20;
const BLOCK_BYTES: usize = 16 << 10;

/// The memory budget and the temporary file of the streams of one client.
#[derive(Debug)]
pub struct Spool {
    budget: StreamBudget,
    /// `None` while no buffer has a block.
    file: Mutex<Option<BlockFile>>,
    /// The commits that read from the file.
    pub(crate) senders: Senders,
}

#[derive(Debug)]
struct BlockFile {
    file: File,
    block_count: u64,
    free_blocks: Vec<u64>,
}

impl Default for Spool {
    fn default() -> Self {
        Self::with_budget(BUDGET_BYTES)
    }
}

impl Spool {
    fn with_budget(bytes: usize) -> Self {
        Self { budget: StreamBudget::new(bytes), file: Mutex::default(), senders: Senders::default() }
    }

    fn file(&self) -> MutexGuard<'_, Option<BlockFile>> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes `bytes` into a free block, and adds it to `blocks`. That happens even if the write fails, so
    /// that the drop of the buffer frees the block.
    fn write_block(&self, bytes: &[u8], blocks: &mut Vec<u64>) -> io::Result<()> {
        let mut slot = self.file();
        let spool = match &mut *slot {
            Some(spool) => spool,
            None => slot.insert(BlockFile {
                file: tempfile::tempfile()?,
                block_count: 0,
                free_blocks: Vec::new(),
            }),
        };
        let block = spool.free_blocks.pop().unwrap_or(spool.block_count);
        spool.block_count = spool.block_count.max(block + 1);
        blocks.push(block);
        spool.file.seek(SeekFrom::Start(block * BLOCK_BYTES as u64))?;
        spool.file.write_all(bytes)
    }

    fn read_block(&self, block: u64, bytes: &mut [u8]) -> io::Result<()> {
        let mut slot = self.file();
        let file = &mut slot.as_mut().expect("a block keeps the file").file;
        file.seek(SeekFrom::Start(block * BLOCK_BYTES as u64))?;
        file.read_exact(bytes)
    }

    /// Frees `blocks`. The last block takes the file with it.
    fn free(&self, blocks: &[u64]) {
        let mut slot = self.file();
        let Some(spool) = &mut *slot else { return };
        spool.free_blocks.extend(blocks.iter().rev());
        if spool.free_blocks.len() as u64 == spool.block_count {
            *slot = None;
        }
    }
}

/// The unsent bytes of a stream.
#[derive(Debug)]
pub(crate) struct Buffer {
    spool: Arc<Spool>,
    /// The first bytes, if the budget had no room for them. Only the last block of a finished buffer is short.
    blocks: Vec<u64>,
    /// Covers the bytes of `blocks`.
    checksum: crc32fast::Hasher,
    /// The bytes after `blocks`.
    memory: Vec<u8>,
    /// Pays for the capacity of `memory`.
    reservation: Reservation,
    length: usize,
}

/// The bytes of a finished buffer.
#[derive(Clone, Debug)]
pub(crate) enum Unsent {
    /// They return to the budget with their last clone.
    InMemory(Bytes),
    Spooled(Arc<Buffer>),
}

impl Unsent {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::Spooled(buffer) => buffer.len(),
        }
    }

    pub(crate) fn read(&self) -> Result<Bytes> {
        match self {
            Self::InMemory(bytes) => Ok(bytes.clone()),
            Self::Spooled(buffer) => buffer.read(),
        }
    }
}

impl Buffer {
    pub(crate) fn new(spool: &Arc<Spool>) -> Self {
        Self {
            spool: Arc::clone(spool),
            blocks: Vec::new(),
            checksum: crc32fast::Hasher::new(),
            memory: Vec::new(),
            reservation: spool.budget.reservation(),
            length: 0,
        }
    }

    /// Returns the bytes so far, and begins again without any.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(&self.spool))
    }

    pub(crate) fn spool(&self) -> &Arc<Spool> {
        &self.spool
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// Whether the buffer can take `more_bytes` and finish without the file, unless another buffer takes the
    /// memory first.
    pub(crate) fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.blocks.is_empty() && self.reservation.has_room(self.length + more_bytes, PIECE_BYTES)
    }

    /// Makes room within the budget for all bytes and `more_bytes`. Returns whether that has worked.
    fn reserve(&mut self, more_bytes: usize) -> bool {
        let length = self.length + more_bytes;
        self.blocks.is_empty() && self.reservation.make_room(&mut self.memory, length, PIECE_BYTES)
    }

    /// Appends `bytes`. The buffer is useless after an error.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let has_room = self.reserve(bytes.len());
        self.length += bytes.len();
        self.memory.extend_from_slice(bytes);
        if has_room {
            return Ok(());
        }
        self.spool_first(self.memory.len() - self.memory.len() % BLOCK_BYTES)
    }

    /// Moves the first `count` bytes in memory to the file, and gives the reservation back.
    fn spool_first(&mut self, count: usize) -> Result<()> {
        for block in self.memory[..count].chunks(BLOCK_BYTES) {
            self.checksum.update(block);
            self.spool.write_block(block, &mut self.blocks).map_err(file_error)?;
        }
        self.memory.drain(..count);
        self.memory.shrink_to(BLOCK_BYTES);
        self.reservation.release();
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Unsent> {
        if self.reserve(0) {
            return Ok(Unsent::InMemory(Bytes::from_owner(Reserved(self))));
        }
        self.spool_first(self.memory.len())?;
        self.memory = Vec::new();
        Ok(Unsent::Spooled(Arc::new(self)))
    }

    /// A copy of all bytes.
    pub(crate) fn read(&self) -> Result<Bytes> {
        let mut bytes = vec![0; self.length];
        let (spooled, in_memory) = bytes.split_at_mut(self.length - self.memory.len());
        for (block, part) in self.blocks.iter().zip(spooled.chunks_mut(BLOCK_BYTES)) {
            self.spool.read_block(*block, part).map_err(file_error)?;
        }
        if crc32fast::hash(spooled) != self.checksum.clone().finalize() {
            return Err(file_error(io::Error::other("the file has lost or changed its bytes")));
        }
        in_memory.copy_from_slice(&self.memory);
        Ok(bytes.into())
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if !self.blocks.is_empty() {
            self.spool.free(&self.blocks);
        }
    }
}

/// A buffer that has all its bytes in memory.
struct Reserved(Buffer);

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.0.memory
    }
}

fn file_error(error: io::Error) -> Error {
    let folder = std::env::temp_dir();
    Error::from(error)
        .context(format_args!("cannot keep a stream in a temporary file in {}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f14_buffers_side_by_side_keep_their_bytes_within_the_budget() {
        const BUDGET: usize = 100_000;
        let spool = Arc::new(Spool::with_budget(BUDGET));
        let lengths = [0, 1, 700, BLOCK_BYTES, BLOCK_BYTES + 1, 60_000, 60_000, 3 * BLOCK_BYTES, 250_000, 9];
        let values =
            lengths.map(|length| Vec::from_iter((length..2 * length).map(|at| at.to_le_bytes()[0] % 251)));
        for piece_bytes in [1_000, BLOCK_BYTES, 70_000] {
            let mut buffers = values.each_ref().map(|_| Buffer::new(&spool));
            for start in (0..250_000).step_by(piece_bytes) {
                for (buffer, value) in buffers.iter_mut().zip(&values) {
                    let piece = value.iter().skip(start).take(piece_bytes);
                    buffer.append(&Vec::from_iter(piece.copied())).unwrap();
                    assert!(buffer.memory.capacity() <= buffer.reservation.bytes().max(BLOCK_BYTES));
                }
            }
            let finished = buffers.map(|buffer| buffer.finish().unwrap());
            assert!(finished.iter().map(|unsent| unsent.read().unwrap()).eq(values.iter().cloned()));
            assert!(spool.file().is_some());

            drop(finished);
            assert_eq!(spool.budget.free_bytes(), BUDGET);
            assert!(spool.file().is_none(), "the file ends with its last block");
        }
    }

    #[test]
    fn the_file_reuses_the_blocks_of_ended_streams() {
        let spool = Arc::new(Spool::with_budget(0));
        let spooled = || {
            let mut buffer = Buffer::new(&spool);
            buffer.append(&[7; 2 * BLOCK_BYTES]).unwrap();
            buffer
        };
        let _lasting = spooled();
        for _ in 0..100 {
            assert_eq!(spooled().read().unwrap(), [7; 2 * BLOCK_BYTES][..]);
        }
        assert_eq!(spool.file().as_ref().unwrap().block_count, 4);
    }

    #[test]
    fn f46_bytes_that_the_file_has_lost_are_not_sent() {
        let spool = Arc::new(Spool::with_budget(0));
        let mut buffer = Buffer::new(&spool);
        buffer.append(&[7; BLOCK_BYTES]).unwrap();
        let mut slot = spool.file();
        let file = &mut slot.as_mut().unwrap().file;
        file.rewind().unwrap();
        file.write_all(&[0]).unwrap();
        drop(slot);
        assert!(buffer.read().unwrap_err().to_string().contains("lost or changed"));
    }
}
