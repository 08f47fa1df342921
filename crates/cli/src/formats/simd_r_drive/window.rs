//! A read buffer that serves nearby random reads of a file with few system calls.

use std::fs::File;
use std::io;

use pentad_engine::env::FileExt as _;

/// How much is read at once, in bytes.
const BLOCK_BYTES: usize = 256 << 10;

/// How the reads move through the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

/// The part of a file that was read last.
#[derive(Debug)]
pub(super) struct Window<'f> {
    file: &'f File,
    /// The length of the file, fixed when the window was made.
    length: u64,
    block: Vec<u8>,
    /// Where the block begins in the file.
    offset: u64,
    direction: Direction,
}

impl<'f> Window<'f> {
    pub(super) fn new(file: &'f File, length: u64, direction: Direction) -> Self {
        Self { file, length, block: Vec::new(), offset: 0, direction }
    }

    /// The bytes at `from`: at least `least`, and as many more as are buffered.
    ///
    /// # Errors
    ///
    /// I/O errors. Also fails if the file has shrunk, or has fewer than `least` bytes at this offset.
    pub(super) fn at(&mut self, from: u64, least: usize) -> io::Result<&[u8]> {
        let end = from + least as u64;
        if from < self.offset || end > self.offset + self.block.len() as u64 {
            let block = BLOCK_BYTES.max(least) as u64;
            let start = if self.direction == Direction::Backward { end.saturating_sub(block) } else { from };
            let stop = (start + block).min(self.length).max(end);
            self.block.resize(usize::try_from(stop - start).map_err(io::Error::other)?, 0);
            self.offset = start;
            if let Err(error) = self.file.read_exact_at(&mut self.block, start) {
                self.block.clear();
                return Err(error);
            }
        }
        Ok(&self.block[usize::try_from(from - self.offset).map_err(io::Error::other)?..])
    }
}
