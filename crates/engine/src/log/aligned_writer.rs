//! Appends to a long file in aligned steps of 2 MiB. The system can cache each step in one huge page, which a
//! reader maps with one page fault. Checkpoints, long values and the outputs of some compactions are written
//! so.
//!
//! The writer collects appended bytes in a buffer, and writes the buffer when it reaches the next multiple of
//! the step. Such a buffer would waste memory on a short file. So the first 4 MiB are written at once, or in
//! steps of 64 KiB with [`AlignedWriter::buffered`].
//!
//! Invariant: the file has all appended bytes only after [`AlignedWriter::flush`].

use std::io;

use crate::env::File;

/// The size of a huge page. The active log segment does not use huge pages, because they slow down small
/// appends.
const STEP_BYTES: u64 = 2 << 20;
/// Bytes before this offset are written early, so that a short file needs little memory.
const SHORT_BYTES: u64 = 2 * STEP_BYTES;
/// The step before [`SHORT_BYTES`], for a writer that buffers the beginning of its file too.
const SHORT_STEP_BYTES: u64 = 64 << 10;

/// Buffers appended bytes up to the next multiple of 2 MiB.
#[derive(Debug)]
pub(crate) struct AlignedWriter {
    /// The offset of the buffer in the file.
    start: u64,
    buffer: Vec<u8>,
    /// The step before [`SHORT_BYTES`]. With `None`, each append there is written at once.
    short_step_bytes: Option<u64>,
}

impl AlignedWriter {
    /// Appends from `start` on.
    pub(crate) fn new(start: u64) -> Self {
        Self { start, buffer: Vec::new(), short_step_bytes: None }
    }

    /// Appends from `start` on, and also buffers the beginning of the file. This suits very short appends.
    pub(crate) fn buffered(start: u64) -> Self {
        Self { short_step_bytes: Some(SHORT_STEP_BYTES), ..Self::new(start) }
    }

    /// The offset behind the last accepted byte. A failed append may have accepted some of its bytes.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.buffered_bytes()
    }

    /// The number of accepted bytes that the file does not have yet.
    pub(crate) fn buffered_bytes(&self) -> u64 {
        self.buffer.len() as u64
    }

    /// Appends `bytes`, and writes each step that they complete.
    pub(crate) fn append(&mut self, file: &dyn File, mut bytes: &[u8]) -> io::Result<()> {
        if self.start < SHORT_BYTES && self.short_step_bytes.is_none() {
            file.write_all_at(bytes, self.start)?;
            self.start += bytes.len() as u64;
            return Ok(());
        }
        while !bytes.is_empty() {
            let free = self.free_bytes_in_step();
            let (part, rest) = bytes.split_at(free.min(bytes.len()));
            bytes = rest;
            self.buffer.reserve_exact(free);
            self.buffer.extend_from_slice(part);
            if part.len() == free {
                self.flush(file)?;
            }
        }
        Ok(())
    }

    /// How many more bytes the buffer takes before it ends at a multiple of the step.
    #[inline]
    fn free_bytes_in_step(&self) -> usize {
        let step_bytes = match self.short_step_bytes {
            Some(short_step_bytes) if self.start < SHORT_BYTES => short_step_bytes,
            _ => STEP_BYTES,
        };
        let until_boundary = usize::try_from(step_bytes - self.start % step_bytes).expect("a step is short");
        until_boundary - self.buffer.len()
    }

    /// Writes the buffered bytes to the file, without a sync.
    pub(crate) fn flush(&mut self, file: &dyn File) -> io::Result<()> {
        file.write_all_at(&self.buffer, self.start)?;
        self.start += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
