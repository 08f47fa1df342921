//! Reads a value of any length piece by piece.
//!
//! Invariant: the reader verifies each piece before it returns any of its bytes.

use std::io;

use crate::log::payload::PayloadRef;

/// Reads a value from any position, and verifies each piece at its first read. Memory use is bounded, whatever
/// the length.
#[derive(Clone, Debug)]
pub struct ValueReader {
    payload: PayloadRef,
    position: u64,
}

impl ValueReader {
    pub(crate) fn new(payload: PayloadRef) -> Self {
        Self { payload, position: 0 }
    }

    /// Length of the whole value in bytes.
    pub fn length(&self) -> u64 {
        self.payload.length()
    }
}

impl io::Read for ValueReader {
    /// # Errors
    ///
    /// `InvalidData` when a piece fails its checksum. No byte of that piece is returned.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let piece = self.payload.piece(self.position)?;
        let length = piece.len().min(buffer.len());
        buffer[..length].copy_from_slice(&piece[..length]);
        self.position += length as u64;
        Ok(length)
    }
}

impl io::Seek for ValueReader {
    /// Reads nothing. As in a file, a position after the end is allowed, and a read there returns no bytes.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for a position before the start.
    fn seek(&mut self, target: io::SeekFrom) -> io::Result<u64> {
        let position = match target {
            io::SeekFrom::Start(position) => Some(position),
            io::SeekFrom::End(distance) => self.length().checked_add_signed(distance),
            io::SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        let text = "cannot seek to a negative or overflowing position";
        self.position = position.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, text))?;
        Ok(self.position)
    }
}
