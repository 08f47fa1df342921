//! Writers and readers for values of any length, in bounded memory.
//!
//! A writer passes its bytes to an `Upload`, which each place implements. `finish` returns a `Staged` value,
//! which stays invisible until a batch or a transaction puts it.
//!
//! An upload may block, so `AsyncStreamWriter` works with two pieces. While the caller fills one piece,
//! another thread owns the `StreamWriter` and appends the previous piece. A short value, which the upload
//! keeps in memory, needs neither the pieces nor the thread.
//!
//! `AsyncValueReader` only adapts the polls of a `ValueReader` to the traits of Tokio.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io, mem};

use futures_util::future::{BoxFuture, MaybeDone};
use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Result, Staged, Upload, ValueReader};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use crate::blocking::unblock;

/// An asynchronous writer passes pieces of this length to another thread.
const PIECE_BYTES: usize = 1 << 20;
/// The first `PIECE_BYTES` of a value pass in pieces of this length. Otherwise a short value for which its
/// store has no memory would wait here instead.
const SHORT_PIECE_BYTES: usize = 64 << 10;

/// Writes a value piece by piece. A dropped writer leaves nothing behind. After an error, every call fails.
///
/// # Files and memory
///
/// `docs/reference/storage.md` says where a directory keeps streams of up to 1 MiB, of up to 32 MiB, and longer ones.
/// The two limits are at most a quarter and a half of `segment_bytes`. A shorter stream also keeps a file of its own
/// on a nearly full disk, if its commit has already copied a whole segment, or beside a replica of 0.1.2.
///
/// Short streams that wait in temporary files need no file descriptor each. An unfinished stream has up to 16 KiB of
/// memory of its own, and an `AsyncStreamWriter` 128 KiB more.
///
/// A client, or a program with a node inside, sends a stream of more than 2 MiB in advance, and a shorter one with its
/// commit. Its unsent streams share 64 MiB, and further ones wait in one file in `TMPDIR`. They do not count towards
/// the bytes of a commit. For a server of 0.1.3, the client reads them all back into memory. A commit of thousands of
/// streams syncs many files, and may need a longer deadline.
///
/// In a bucket, the streams of a store share 32 MiB, besides the 16 KiB of each unfinished one. Further streams go to
/// the bucket in small parts, which the store reads back and joins, so their bytes are written twice. The store's own
/// buffers and its cache come on top.
pub struct StreamWriter(
    /// The upload, or the error of the write that has ended it.
    pub(crate) Result<Box<dyn Upload>>,
);

impl StreamWriter {
    /// Ends the value. It becomes visible when a [batch](crate::Batch::put_content) or a
    /// [transaction](crate::Transaction::put_content) puts it.
    pub fn finish(self) -> Result<Staged> {
        self.0?.finish()
    }

    /// Whether the upload can take `more_bytes` and finish without blocking.
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.0.as_ref().is_ok_and(|upload| upload.stays_in_memory(more_bytes))
    }

    fn append(&mut self, piece: &[u8]) -> Result<()> {
        let upload = self.0.as_mut().map_err(|error| error.clone())?;
        let written = upload.write(piece);
        if let Err(error) = &written {
            // Later calls get the error without its I/O kind. If that kind were `Interrupted`, `write_all`
            // would repeat the failing write for ever.
            self.0 = Err(error.clone().with_io_kind(None));
        }
        written
    }
}

impl io::Write for StreamWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.append(piece)?;
        Ok(piece.len())
    }

    /// Only reports an earlier failure, because the commit makes the value durable.
    fn flush(&mut self) -> io::Result<()> {
        match &self.0 {
            Ok(_) => Ok(()),
            Err(error) => Err(error.clone().into()),
        }
    }
}

impl fmt::Debug for StreamWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamWriter").finish_non_exhaustive()
    }
}

/// [`StreamWriter`] as Tokio's [`AsyncWrite`]. It buffers up to 2 MiB, so a later call may report the failure
/// of a write. Only [`AsyncStreamWriter::finish`] ends the value, and `shutdown` does not.
///
/// Dropping the writer, or its value before the commit, discards the value. A directory unlinks its file
/// at once, and the other places do so in the background.
pub struct AsyncStreamWriter {
    /// `Future` while another thread appends the previous piece. `Done` when the writer is *idle*, or has
    /// failed.
    writer: MaybeDone<BoxFuture<'static, Result<StreamWriter>>>,
    /// The piece that the caller is filling; at most `PIECE_BYTES`.
    piece: Vec<u8>,
    /// The length of the value before `piece`.
    passed_bytes: u64,
}

impl AsyncStreamWriter {
    pub(crate) fn new(mut upload: Box<dyn Upload>) -> Self {
        // The drop of an asynchronous writer must not wait for the network.
        upload.discard_in_background();
        Self { writer: MaybeDone::Done(Ok(StreamWriter(Ok(upload)))), piece: Vec::new(), passed_bytes: 0 }
    }

    /// Ends the value. It becomes visible when a [batch](crate::Batch::put_content) or a
    /// [transaction](crate::Transaction::put_content) puts it.
    ///
    /// Dropping the future discards the value.
    pub async fn finish(mut self) -> Result<Staged> {
        poll_fn(|context| self.poll_idle(context)).await?;
        let mut writer = self.take_writer()?;
        let piece = self.piece;
        if piece.is_empty() && writer.stays_in_memory(0) {
            return writer.finish();
        }
        unblock(move || writer.append(&piece).and_then(|()| writer.finish())).await
    }

    /// Waits until the previous piece is appended, and returns the error if that has failed.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        ready!(Pin::new(&mut self.writer).poll(context));
        Poll::Ready(match &self.writer {
            // The error stays for all later calls, so it too must not look like an interruption.
            MaybeDone::Done(Err(error)) => Err(error.clone().with_io_kind(None)),
            _ => Ok(()),
        })
    }

    /// The length at which `piece` is full.
    fn piece_bytes_max(&self) -> usize {
        if self.passed_bytes < PIECE_BYTES as u64 { SHORT_PIECE_BYTES } else { PIECE_BYTES }
    }

    /// Takes the writer out. `poll_idle` must have returned `Ready`.
    fn take_writer(&mut self) -> Result<StreamWriter> {
        Pin::new(&mut self.writer).take_output().expect("the writer is idle")
    }

    /// Waits until the writer is idle, and makes the future that appends `self.piece`. That future starts its
    /// thread only at the next `poll_idle`.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        ready!(self.poll_idle(context))?;
        if !self.piece.is_empty() {
            let mut writer = self.take_writer()?;
            let piece = mem::take(&mut self.piece);
            self.passed_bytes += piece.len() as u64;
            let appending = unblock(move || writer.append(&piece).map(|()| writer));
            self.writer = MaybeDone::Future(Box::pin(appending));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AsyncStreamWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // A short value needs no other thread.
        if self.piece.is_empty()
            && let MaybeDone::Done(Ok(writer)) = &mut self.writer
            && writer.stays_in_memory(bytes.len())
        {
            let written = io::Write::write(writer, bytes);
            self.passed_bytes += bytes.len() as u64;
            return Poll::Ready(written);
        }
        if self.piece.len() == self.piece_bytes_max() {
            ready!(self.poll_send(context))?;
        }
        // This poll starts the thread of a new piece, or reports the failure of an earlier piece. `Pending`
        // is ignored, because the caller can fill the next piece meanwhile.
        _ = self.poll_idle(context)?;
        let length = bytes.len().min(self.piece_bytes_max() - self.piece.len());
        self.piece.extend_from_slice(&bytes[..length]);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        self.poll_idle(context).map_err(io::Error::from)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(context)
    }
}

impl fmt::Debug for AsyncStreamWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AsyncStreamWriter").finish_non_exhaustive()
    }
}

/// [`ValueReader`] as Tokio's [`AsyncRead`] and [`AsyncSeek`]. Dropping the future of a `read` loses no byte.
/// If you drop that of a `seek`, the next call completes the seek. Dropping the reader releases its view.
#[derive(Debug)]
pub struct AsyncValueReader {
    reader: ValueReader,
    /// Makes reads yield now and then, because a reader that is always ready would starve other tasks.
    budget: Budget,
    /// The target of a seek that has begun.
    seek: Option<io::SeekFrom>,
}

impl AsyncValueReader {
    pub(crate) fn new(reader: ValueReader) -> Self {
        Self { reader, budget: Budget::default(), seek: None }
    }

    pub(crate) fn into_blocking(self) -> ValueReader {
        self.reader
    }
}

impl AsyncRead for AsyncValueReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Complete a seek whose future was dropped.
        ready!(self.as_mut().poll_complete(context))?;
        ready!(self.budget.spend(context));
        let bytes = ready!(self.reader.poll_bytes(context, buffer.remaining()))?;
        self.budget.spend_bytes(bytes.len());
        buffer.put_slice(&bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for AsyncValueReader {
    fn start_seek(mut self: Pin<&mut Self>, target: io::SeekFrom) -> io::Result<()> {
        if self.seek.is_some() {
            return Err(io::Error::other("another seek has begun; call `poll_complete` first"));
        }
        self.seek = Some(target);
        Ok(())
    }

    fn poll_complete(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        // Without a pending seek, this only reports the position.
        let target = self.seek.unwrap_or(io::SeekFrom::Current(0));
        let position = ready!(self.reader.poll_seek(context, target));
        self.seek = None;
        Poll::Ready(position)
    }
}
