//! Appends to a long file in aligned steps of 2 MiB. The system can cache each step in one huge page, which a
//! reader maps with one page fault.
//!
//! Invariant: the file has all appended bytes only after [`StepWriter::flush`].

use std::io;

use crate::env::File;

const STEP_BYTES: u64 = 2 << 20;
/// Bytes before this offset are written at once, so that a short file needs no buffer.
const SHORT_BYTES: u64 = 2 * STEP_BYTES;

/// See the module.
#[derive(Debug)]
pub(crate) struct StepWriter {
    /// The offset of the buffer in the file.
    start: u64,
    buffer: Vec<u8>,
}

impl StepWriter {
    /// Appends from `start` on.
    pub(crate) fn new(start: u64) -> Self {
        Self { start, buffer: Vec::new() }
    }

    pub(crate) fn append(&mut self, file: &dyn File, mut bytes: &[u8]) -> io::Result<()> {
        if self.start < SHORT_BYTES {
            file.write_all_at(bytes, self.start)?;
            self.start += bytes.len() as u64;
            return Ok(());
        }
        while !bytes.is_empty() {
            let step = usize::try_from(STEP_BYTES - self.start % STEP_BYTES).expect("a step is short");
            let room = step - self.buffer.len();
            let part;
            (part, bytes) = bytes.split_at(room.min(bytes.len()));
            self.buffer.reserve_exact(room);
            self.buffer.extend_from_slice(part);
            if part.len() == room {
                self.flush(file)?;
            }
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self, file: &dyn File) -> io::Result<()> {
        file.write_all_at(&self.buffer, self.start)?;
        self.start += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
