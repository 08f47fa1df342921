//! Writes the contents of a reader to a stream. The caller's thread reads; another thread syncs.
//!
//! Invariant: the stream is invisible until the commit that puts it. If anything ends the write earlier, such
//! as an error of the reader or a dropped future, nothing is left behind.

use std::fmt::Display;
use std::io::{self, Read, Write};

use pentad_engine::{StagedStream, Store, StreamWriter};
use pentad_keyspace::{on_thread, read_stream};

use crate::errors::{io_error, of_stream};

/// Reads `reader` to its end into a stream of `store`. Blocks as long as the reader does, but syncs nothing.
///
/// # Errors
///
/// Errors of the reader, unchanged. `InvalidInput` if the reader is empty. Errors of the store.
pub(super) fn drain(store: &Store, reader: impl Read, attempted: impl Display) -> io::Result<StreamWriter> {
    let mut stream = store.stream().map_err(|error| io_error(&attempted, error))?;
    read_stream(reader, attempted, |piece| stream.write_all(piece).map_err(of_stream))?;
    Ok(stream)
}

/// Ends a stream. If it has a file, a separate thread waits for the disk.
pub(super) async fn finish(stream: StreamWriter, attempted: impl Display) -> io::Result<StagedStream> {
    let finished = if stream.stays_in_memory(0) {
        stream.finish()
    } else {
        on_thread("pentad-stream", move |_| stream.finish())?.await?
    };
    finished.map_err(|error| io_error(attempted, error))
}
