//! The two directions of a connection, and their buffers.
//!
//! Invariant: while a write to an authenticated client waits, the link keeps reading into its backlog.

use std::io;
use std::pin::pin;

use bytes::BytesMut;
use pentad_server::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

use crate::backlog::Backlog;
use crate::reply::{Reply, Version};

/// The minimum free buffer space for one read from the connection.
const READ_BYTES: usize = 16 << 10;
/// Buffered replies are flushed at this many bytes.
const OUT_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Link {
    input: ReadHalf<Connection>,
    output: WriteHalf<Connection>,
    /// The bytes for the parser.
    pub(crate) received: BytesMut,
    backlog: Backlog,
    out: BytesMut,
    pub(crate) is_authenticated: bool,
}

impl Link {
    pub(crate) fn new(connection: Connection) -> Self {
        let (input, output) = tokio::io::split(connection);
        let (received, backlog, out) = Default::default();
        Self { input, output, received, backlog, out, is_authenticated: false }
    }

    /// Waits for more bytes, or for `wakeup`. Returns false at the end of the input.
    pub(crate) async fn receive(&mut self, wakeup: impl Future<Output = ()>) -> io::Result<bool> {
        if !self.backlog.is_empty() {
            self.received.unsplit(self.backlog.take().await.inspect_err(report)?);
            return Ok(true);
        }
        tokio::select! {
            biased;
            is_open = read(&mut self.input, &mut self.received) => is_open,
            () = wakeup => Ok(true),
        }
    }

    pub(crate) async fn send(&mut self, replies: &[Reply], version: Version) -> io::Result<()> {
        for reply in replies {
            reply.write(version, &mut self.out);
            if self.out.len() > OUT_BYTES_MAX {
                self.flush().await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        let Self { input, output, backlog, out, .. } = self;
        if out.is_empty() {
            return Ok(());
        }
        let mut writing = pin!(async {
            output.write_all(out).await?;
            out.clear();
            output.flush().await
        });
        let mut reads = self.is_authenticated;
        loop {
            tokio::select! {
                biased;
                written = &mut writing => return written,
                is_open = read(input, &mut backlog.tail), if reads => reads = is_open?,
            }
            backlog.spill().await.inspect_err(report)?;
        }
    }
}

async fn read(input: &mut ReadHalf<Connection>, buffer: &mut BytesMut) -> io::Result<bool> {
    // One read has to bring a whole pipeline, or each of its commands would wait for a sync of its own.
    if buffer.capacity() - buffer.len() < READ_BYTES {
        buffer.reserve(2 * READ_BYTES);
    }
    Ok(input.read_buf(buffer).await? > 0)
}

fn report(error: &io::Error) {
    tracing::warn!(%error, "cannot keep the pipeline of a Redis client in a temporary file; it is disconnected");
}
