//! Writes the contents of a reader to a stream segment. The caller's thread reads; another thread syncs.
//!
//! Invariant: the stream is invisible until the commit that puts it. If anything ends the write earlier, such
//! as an error of the reader or a dropped future, its file is removed.

use std::io::{self, ErrorKind, Read, Write};

use pentad_engine::{StagedStream, Store, StreamWriter};
use pentad_keyspace::on_thread;

use super::empty_payload;
use crate::errors::io_error;

/// How many bytes to request from a reader at a time.
const PIECE_BYTES: usize = 64 << 10;

/// Reads `reader` to its end into a stream of `store`. Blocks as long as the reader does, but syncs nothing.
///
/// # Errors
///
/// Errors of the reader, unchanged. `InvalidInput` if the reader is empty. Errors of the store.
pub(super) fn drain(store: &Store, reader: &mut impl Read, attempted: &str) -> io::Result<StreamWriter> {
    let mut piece = vec![0; PIECE_BYTES];
    let mut length = read_piece(reader, &mut piece)?;
    if length == 0 {
        return Err(empty_payload(attempted));
    }
    let mut stream = store.stream().map_err(|error| io_error(attempted, error))?;
    while length > 0 {
        stream.write_all(&piece[..length]).map_err(|error| in_words(attempted, &error))?;
        length = read_piece(reader, &mut piece)?;
    }
    Ok(stream)
}

/// Reads into `piece` and retries after a signal. Returns 0 at the end.
fn read_piece(reader: &mut impl Read, piece: &mut [u8]) -> io::Result<usize> {
    loop {
        match reader.read(piece) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Prefixes the operating system's message with the `attempted` action.
fn in_words(attempted: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{attempted}: {error}"))
}

/// Makes a stream durable. A separate thread waits for the sync.
pub(super) async fn finish(stream: StreamWriter, attempted: &str) -> io::Result<StagedStream> {
    let finished = on_thread("pentad-stream", move |_| stream.finish())?.await?;
    finished.map_err(|error| io_error(attempted, error))
}
