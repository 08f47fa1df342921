//! Prefetches the input of `import` and `put`: a file, a FIFO or standard input.
//!
//! A separate thread opens the input, unpacks gzip, and sends chunks through a channel. [`Input`] receives
//! them on the thread of the verb. There are two reasons for the second thread:
//!
//! - A signal does not wake a blocked read. `Input` waits on the channel with a timeout instead, so it
//!   notices Ctrl-C even while no input arrives.
//! - Reading continues while the store syncs, until [`CHUNKS_AHEAD`] chunks wait in the channel.
//!
//! Invariant: an error of the input reaches the caller after all bytes before it, and is not mistaken for the
//! end.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal as _, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Failure, Result};
use crate::formats::Extent;
use crate::formats::gzip::{Broken, Gzip};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_AHEAD: usize = 8;
/// The longest wait for a chunk before the next check for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The source of the bytes.
#[derive(Debug)]
pub(crate) enum Origin {
    /// Standard input.
    Standard,
    /// An open file.
    File(File),
    /// A path whose open may block, as that of a FIFO does until another process writes.
    Waiting(PathBuf),
}

/// A buffered reader of the input. It fails after a signal.
#[derive(Debug)]
pub(crate) struct Input {
    /// The reading thread closes this channel at the end of the input, and after it has sent an error.
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// The received bytes: one chunk, or several after `look_ahead`.
    buffer: Vec<u8>,
    /// The offset of the first byte in `buffer` that is not consumed.
    position: usize,
    progress: Progress,
}

impl Input {
    pub(crate) fn start(origin: Origin, gzip: Gzip, progress: Progress) -> Result<Self> {
        if matches!(origin, Origin::Standard) && io::stdin().is_terminal() {
            let end = if cfg!(windows) { "Ctrl-Z" } else { "Ctrl-D" };
            progress.note(&format!("reading from the terminal; {end} on a line of its own ends the input"));
        }
        let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
        thread::Builder::new()
            .name("pentad-input".to_owned())
            .spawn(move || read_ahead(origin, gzip, &sender))
            .map_err(|error| Failure::Io { doing: "cannot start reading".to_owned(), error })?;
        Ok(Self { chunks, buffer: Vec::new(), position: 0, progress })
    }

    /// Returns at least `wanted_bytes` without consuming them, and whether they are the whole input.
    ///
    /// It returns fewer bytes at the end of the input, and if the input pauses after `timeout` has passed.
    /// The timeout does not end the wait for the first line.
    pub(crate) fn look_ahead(
        &mut self,
        wanted_bytes: usize,
        timeout: Duration,
    ) -> io::Result<(&[u8], Extent)> {
        let deadline = Instant::now() + timeout;
        let mut extent = Extent::Beginning;
        while self.buffer.len() - self.position < wanted_bytes && extent == Extent::Beginning {
            if interrupt::requested() {
                return Err(io::Error::other("interrupted"));
            }
            let may_stop_waiting =
                Instant::now() >= deadline && self.buffer[self.position..].contains(&b'\n');
            match self.chunks.recv_timeout(POLL_INTERVAL) {
                Ok(chunk) => {
                    let chunk = chunk?;
                    self.progress.add(chunk.len() as u64);
                    self.buffer.extend_from_slice(&chunk);
                }
                Err(RecvTimeoutError::Timeout) if may_stop_waiting => break,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => extent = Extent::Whole,
            }
        }
        Ok((&self.buffer[self.position..], extent))
    }
}

/// The failure for an error while reading `name`: an interruption, bad gzip, or an error of the system.
pub(crate) fn failure(name: &Path, error: io::Error) -> Failure {
    if interrupt::requested() {
        Failure::Interrupted
    } else if error.get_ref().is_some_and(|cause| cause.is::<Broken>()) {
        Failure::Input(format!("cannot read {}: {error}", name.display()))
    } else {
        Failure::io("read", name, error)
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.buffer.len() {
            if interrupt::requested() {
                return Err(io::Error::other("interrupted"));
            }
            match self.chunks.recv_timeout(POLL_INTERVAL) {
                Ok(chunk) => {
                    self.buffer = chunk?;
                    self.position = 0;
                    self.progress.add(self.buffer.len() as u64);
                }
                Err(RecvTimeoutError::Timeout) => {}
                // The thread sends everything, errors included, before it ends.
                Err(RecvTimeoutError::Disconnected) => return Ok(&[]),
            }
        }
        Ok(&self.buffer[self.position..])
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let amount = available.len().min(buffer.len());
        buffer[..amount].copy_from_slice(&available[..amount]);
        self.consume(amount);
        Ok(amount)
    }
}

/// The body of the reading thread.
fn read_ahead(origin: Origin, gzip: Gzip, sender: &SyncSender<io::Result<Vec<u8>>>) {
    // If the receiver is gone, nobody needs the error.
    let send_error = |error: io::Error| drop(sender.send(Err(error)));
    let opened = match origin {
        Origin::Standard => gzip.reader(io::stdin()),
        Origin::File(file) => gzip.reader(file),
        Origin::Waiting(path) => File::open(path).and_then(|file| gzip.reader(file)),
    };
    let mut source = match opened {
        Ok(source) => source,
        Err(error) => {
            send_error(error);
            return;
        }
    };
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = match source.read(&mut chunk) {
            Ok(0) => return,
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                send_error(error);
                return;
            }
        };
        chunk.truncate(length);
        if sender.send(Ok(chunk)).is_err() {
            // The verb has dropped its `Input`.
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, Write as _};

    use super::*;

    #[test]
    fn every_byte_of_a_file_arrives_in_order() {
        // Three chunks and a part of a fourth. The period 251 is prime, so all chunks differ.
        let expected: Vec<u8> = (0..3 * CHUNK_BYTES + 17).map(|at| u8::try_from(at % 251).unwrap()).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&expected).unwrap();
        file.rewind().unwrap();

        let mut input =
            Input::start(Origin::File(file), Gzip::Unpack, Progress::new("testing", None)).unwrap();
        let mut read = Vec::new();
        input.read_to_end(&mut read).unwrap();
        assert!(read == expected);
    }

    #[test]
    fn an_error_of_the_input_is_not_its_end() {
        let missing = tempfile::tempdir().unwrap().path().join("missing");
        let mut input =
            Input::start(Origin::Waiting(missing), Gzip::Keep, Progress::new("testing", None)).unwrap();
        let error = input.read_to_end(&mut Vec::new()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
