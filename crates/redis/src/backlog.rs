//! The requests that a client sends while it reads no replies.
//!
//! Most clients write a whole pipeline before they read. The node has to accept all of it, or both sides wait
//! for ever. Invariant: the backlog holds about one chunk in memory, and the older ones in a temporary file.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

use bytes::BytesMut;
use tokio::task::spawn_blocking;

const CHUNK_BYTES: usize = 1 << 20;
/// The longest file. A client that never reads must not fill the disk.
const FILE_BYTES_MAX: u64 = 4 << 30;

#[derive(Default)]
pub(crate) struct Backlog {
    /// The newest bytes.
    pub(crate) tail: BytesMut,
    /// The file has no name, so it vanishes with the connection or the process.
    file: Option<Arc<File>>,
    read: u64,
    written: u64,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.file.is_none() && self.tail.is_empty()
    }

    /// Moves whole chunks from memory into the file.
    pub(crate) async fn spill(&mut self) -> io::Result<()> {
        while self.tail.len() >= CHUNK_BYTES {
            if self.written >= FILE_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "the unanswered requests exceed {FILE_BYTES_MAX} bytes"
                )));
            }
            let (file, chunk, offset) = (self.file.take(), self.tail.split_to(CHUNK_BYTES), self.written);
            let write = move || {
                let file = file.map_or_else(|| tempfile::tempfile().map(Arc::new), Ok)?;
                (&*file).seek(SeekFrom::Start(offset))?;
                (&*file).write_all(&chunk).map(|()| file)
            };
            self.file = Some(spawn_blocking(write).await??);
            self.written += CHUNK_BYTES as u64;
        }
        Ok(())
    }

    /// Takes the oldest bytes.
    pub(crate) async fn take(&mut self) -> io::Result<BytesMut> {
        let Some(file) = self.file.clone() else { return Ok(std::mem::take(&mut self.tail)) };
        let (mut chunk, offset) = (BytesMut::zeroed(CHUNK_BYTES), self.read);
        self.read += CHUNK_BYTES as u64;
        if self.read == self.written {
            (self.file, self.read, self.written) = (None, 0, 0);
        }
        let read = move || {
            (&*file).seek(SeekFrom::Start(offset))?;
            (&*file).read_exact(&mut chunk).map(|()| chunk)
        };
        spawn_blocking(read).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bytes_keep_their_order_in_bounded_memory() {
        let (mut backlog, mut sent, mut taken) = (Backlog::default(), Vec::new(), Vec::new());
        for round in 0..20 {
            let bytes = vec![round; CHUNK_BYTES * 2 / 3];
            sent.extend_from_slice(&bytes);
            backlog.tail.extend_from_slice(&bytes);
            backlog.spill().await.unwrap();
            assert!(backlog.tail.len() < CHUNK_BYTES);
            while round % 10 == 9 && !backlog.is_empty() {
                taken.extend_from_slice(&backlog.take().await.unwrap());
            }
        }
        assert!(sent == taken);
    }
}
