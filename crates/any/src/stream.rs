//! `StreamWriter`: a value of any length, in bounded memory.

use std::{fmt, io};

use pentad_keyspace::{Result, Staged, Upload};

/// Writes a value piece by piece. A dropped writer leaves nothing behind. After an error, every call fails.
pub struct StreamWriter(pub(crate) Result<Box<dyn Upload>>);

impl StreamWriter {
    /// Ends the value. It becomes visible when a batch puts it with [`Batch::put_content`](crate::Batch).
    pub fn finish(self) -> Result<Staged> {
        self.0?.finish()
    }
}

impl io::Write for StreamWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let written = self.0.as_mut().map_err(|error| error.clone())?.write(piece);
        // Without its kind, because `write_all` would repeat an interrupted write forever.
        written.inspect_err(|error| self.0 = Err(error.clone().with_io_kind(None)))?;
        Ok(piece.len())
    }

    /// Only reports an earlier failure, because the commit makes the value durable.
    fn flush(&mut self) -> io::Result<()> {
        self.0.as_ref().map(drop).map_err(|error| error.clone().into())
    }
}

impl fmt::Debug for StreamWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamWriter").finish_non_exhaustive()
    }
}
