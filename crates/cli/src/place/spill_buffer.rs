//! `SpillBuffer`: collects a long value that a server sends to `watch` in pieces.
//!
//! The client appends the pieces, and finally takes the whole value. The buffer begins in memory. When the
//! value outgrows `MEMORY_BYTES_MAX`, it moves into an unnamed temporary file that is mapped into memory.
//! Whenever that file is full, the value moves into a new file of twice the needed length.
//!
//! Invariant: the value is complete even if the system gives no such file. It then stays in memory.

use std::io::ErrorKind;

use pentad_client::ValueBuffer;
use pentad_engine::env::{Disk as _, RealDisk, ScratchMap};
use pentad_keyspace::Bytes;

use crate::terminal::output::warn;

/// A longer value moves into a file.
const MEMORY_BYTES_MAX: usize = 16 << 20;

pub(crate) enum SpillBuffer {
    Memory(Vec<u8>),
    /// The value is the first `length` bytes of the mapped file.
    File {
        map: ScratchMap,
        length: usize,
    },
}

impl SpillBuffer {
    /// An empty buffer. The client calls this function for each long value.
    pub(crate) fn boxed() -> Box<dyn ValueBuffer> {
        Box::new(Self::Memory(Vec::new()))
    }

    /// Moves the bytes into a new file of `capacity` bytes, or into memory if there is no such file.
    fn grow(&mut self, capacity: usize) {
        let directory = std::env::temp_dir();
        let bytes = self.as_ref();
        *self = match RealDisk.scratch(&directory, capacity as u64) {
            Ok(mut map) => {
                map.as_mut()[..bytes.len()].copy_from_slice(bytes);
                Self::File { map, length: bytes.len() }
            }
            Err(error) => {
                if error.kind() != ErrorKind::Unsupported {
                    warn(&format!("a long value stays in memory: {}: {error}", directory.display()));
                }
                Self::Memory(bytes.to_vec())
            }
        };
    }
}

impl AsRef<[u8]> for SpillBuffer {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Memory(bytes) => bytes,
            Self::File { map, length } => &map.as_ref()[..*length],
        }
    }
}

impl ValueBuffer for SpillBuffer {
    fn append(&mut self, piece: &[u8]) {
        let start = self.as_ref().len();
        let end = start + piece.len();
        let capacity = match self {
            Self::Memory(_) => MEMORY_BYTES_MAX,
            Self::File { map, .. } => map.as_ref().len(),
        };
        // If the value is beyond the capacity already, the system has refused a file before. It is not asked
        // again.
        let was_refused_a_file = start > capacity;
        if end > capacity && !was_refused_a_file {
            self.grow(2 * end);
        }
        match self {
            Self::Memory(bytes) => bytes.extend_from_slice(piece),
            Self::File { map, length } => {
                map.as_mut()[start..end].copy_from_slice(piece);
                *length = end;
            }
        }
    }

    fn finish(self: Box<Self>) -> Bytes {
        Bytes::from_owner(*self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value of 40 MiB outgrows the memory and then its first file, and keeps all its bytes.
    #[test]
    fn f33_a_long_value_moves_into_a_file() {
        let mut buffer = Box::new(SpillBuffer::Memory(Vec::new()));
        let pieces = (0..40).map(|number| vec![number; 1 << 20]);
        for piece in pieces.clone() {
            buffer.append(&piece);
        }

        // Some systems give no temporary files. The value must be complete there too.
        let has_files = RealDisk.scratch(&std::env::temp_dir(), 128 << 20).is_ok();
        assert!(matches!(*buffer, SpillBuffer::File { .. }) || !has_files);
        assert!(pieces.eq(buffer.finish().chunks(1 << 20)));
    }
}
