//! `StreamWriter`: a value of any length, in bounded memory.

use std::{fmt, io};

use pentad_keyspace::{Result, Staged, Upload};

/// Writes a value piece by piece. A dropped writer leaves nothing behind.
pub struct StreamWriter(pub(crate) Box<dyn Upload>);

impl StreamWriter {
    /// Ends the value. It becomes visible when a batch puts it with [`Batch::put_content`](crate::Batch).
    pub fn finish(self) -> Result<Staged> {
        self.0.finish()
    }
}

impl io::Write for StreamWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.write(piece)?;
        Ok(piece.len())
    }

    /// Does nothing, because only the commit makes the value durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for StreamWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamWriter").finish_non_exhaustive()
    }
}
