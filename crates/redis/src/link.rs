//! The two directions of a connection, their buffers, and their part of the memory budget.
//!
//! Invariants:
//! - While a write to an authenticated client waits, the link keeps reading into its backlog.
//! - The link copies a reply piece by piece, and keeps only small buffers between requests.
//! - The link waits for the budget with one reservation only, so it never waits for itself.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use futures_util::FutureExt as _;
use pentad_protocol::Failure;
use pentad_server::Connection;
use pentad_server::accounts::{Account, Reservation};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

use crate::backlog::Backlog;
use crate::pubsub::Mailbox;
use crate::reply::{Encoder, Reply, Version};

/// The minimum free buffer space for one read from the connection.
const READ_BYTES: usize = 16 << 10;
/// Buffered replies are flushed at this many bytes.
const OUT_BYTES_MAX: usize = 64 << 10;
/// A larger buffer is freed after its use.
const KEPT_BYTES_MAX: usize = 48 << 10;

pub(crate) struct Link {
    connection: Connection,
    /// The bytes for the parser.
    pub(crate) received: BytesMut,
    /// The size of the allocation that `received` is a part of.
    allocated_bytes: usize,
    backlog: Backlog,
    out: Vec<u8>,
    pub(crate) is_authenticated: bool,
    /// Covers the requests, the state of the session, and `prepaid_bytes` of the next replies.
    memory: Reservation,
    prepaid_bytes: usize,
    /// Covers the rest of the next replies.
    pub(crate) reply_memory: Reservation,
}

impl Link {
    pub(crate) fn new(connection: Connection, account: &Arc<Account>, backlog: Backlog) -> Self {
        Self {
            connection,
            received: BytesMut::new(),
            allocated_bytes: 0,
            backlog,
            out: Vec::new(),
            is_authenticated: false,
            memory: account.reservation(),
            prepaid_bytes: 0,
            reply_memory: account.reservation(),
        }
    }

    /// Waits until the budget covers the state of the session and its unfinished request.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        if self.memory.try_resize(bytes) {
            return Ok(());
        }
        Box::pin(self.memory.resize(bytes)).await
    }

    /// Waits until the budget also covers this much of the next replies.
    pub(crate) async fn prepay(&mut self, bytes: usize) -> Result<(), Failure> {
        self.memory.resize(self.memory.bytes() - self.prepaid_bytes + bytes).await?;
        self.prepaid_bytes = bytes;
        Ok(())
    }

    /// Waits for more bytes, or for a message in `mailbox`. The parser needs `wanted_bytes` in one piece. Returns
    /// false at the end of the input.
    pub(crate) async fn receive(
        &mut self,
        wanted_bytes: usize,
        mailbox: Option<&Mailbox>,
    ) -> io::Result<bool> {
        if !self.backlog.is_empty() {
            let chunk = Box::pin(self.backlog.take()).await.inspect_err(warn_of_backlog_failure)?;
            self.fit_input(wanted_bytes, chunk.len());
            self.received.extend_from_slice(&chunk);
            return Ok(true);
        }
        // One read has to bring a whole pipeline, or each of its commands would wait for a sync of its own.
        self.fit_input(wanted_bytes, READ_BYTES);
        if self.out.capacity() > KEPT_BYTES_MAX {
            self.out = Vec::new();
        }
        self.backlog.tail = BytesMut::new();
        self.memory.set_awaits_client(true);
        let read = self.connection.read_buf(&mut self.received);
        let is_open = match mailbox {
            None => read.await? > 0,
            Some(mailbox) => tokio::select! {
                biased;
                read = read => read? > 0,
                () = mailbox.filled.notified() => true,
            },
        };
        self.memory.set_awaits_client(false);
        Ok(is_open)
    }

    /// Whether the client has closed its side. This reads a little ahead, and does not wait.
    pub(crate) fn has_input_ended(&mut self) -> bool {
        while self.backlog.tail.len() < KEPT_BYTES_MAX {
            match read(&mut self.connection, &mut self.backlog.tail).now_or_never() {
                Some(Ok(true)) => {}
                Some(Ok(false) | Err(_)) => return true,
                None => break,
            }
        }
        false
    }

    /// Makes room for `wanted_bytes` in all, and `free_bytes` more. Replaces a buffer that is far too large.
    fn fit_input(&mut self, wanted_bytes: usize, free_bytes: usize) {
        let bytes = wanted_bytes.max(self.received.len()) + free_bytes;
        if self.received.is_empty() {
            // Each request then arrives at the start of the buffer, which is still in the processor's cache.
            _ = self.received.try_reclaim(self.allocated_bytes);
        }
        let is_oversized = self.allocated_bytes > KEPT_BYTES_MAX.max(2 * bytes);
        if is_oversized || !self.received.try_reclaim(bytes - self.received.len()) {
            self.allocated_bytes = bytes + READ_BYTES;
            let old = std::mem::replace(&mut self.received, BytesMut::with_capacity(self.allocated_bytes));
            self.received.extend_from_slice(&old);
        }
    }

    /// Sends replies, and releases their memory.
    pub(crate) async fn send(&mut self, replies: &[Reply], version: Version) -> io::Result<()> {
        let prepaid_bytes = std::mem::take(&mut self.prepaid_bytes);
        self.reply_memory.set(replies.iter().map(Reply::bytes).sum::<usize>().saturating_sub(prepaid_bytes));
        self.reply_memory.set_awaits_client(true);
        self.write(replies, version).await?;
        self.reply_memory.set(0);
        self.memory.set(self.memory.bytes() - prepaid_bytes);
        Ok(())
    }

    /// Sends the messages that wait in a mailbox.
    pub(crate) async fn deliver(&mut self, mailbox: &Mailbox, version: Version) -> io::Result<()> {
        let Some(unread) = mailbox.take() else { return Ok(()) };
        self.write(&unread.messages, version).await
    }

    async fn write(&mut self, replies: &[Reply], version: Version) -> io::Result<()> {
        let mut encoder = Encoder::new(replies, version);
        while encoder.fill(&mut self.out, OUT_BYTES_MAX) {
            Box::pin(self.flush()).await?;
        }
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.out.is_empty() {
            return Ok(());
        }
        let mut sent_bytes = 0;
        let mut reads = self.is_authenticated;
        self.memory.set_awaits_client(true);
        loop {
            let event = poll_fn(|context| {
                if self.poll_write(context, &mut sent_bytes)?.is_ready() {
                    return Poll::Ready(Ok(Flush::Done));
                }
                if !reads {
                    return Poll::Pending;
                }
                let read = pin!(read(&mut self.connection, &mut self.backlog.tail));
                read.poll(context).map_ok(|is_open| Flush::Received { is_open })
            });
            match event.await? {
                Flush::Done => break,
                Flush::Received { is_open } => reads = is_open,
            }
            Box::pin(self.backlog.spill()).await.inspect_err(warn_of_backlog_failure)?;
        }
        self.out.clear();
        self.memory.set_awaits_client(false);
        Ok(())
    }

    /// Writes the buffered replies from `sent_bytes` on.
    fn poll_write(&mut self, context: &mut Context<'_>, sent_bytes: &mut usize) -> Poll<io::Result<()>> {
        while *sent_bytes < self.out.len() {
            match ready!(Pin::new(&mut self.connection).poll_write(context, &self.out[*sent_bytes..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => *sent_bytes += bytes,
            }
        }
        Pin::new(&mut self.connection).poll_flush(context)
    }
}

/// What ends a wait of [`Link::flush`].
enum Flush {
    Done,
    Received { is_open: bool },
}

/// Reads more bytes into `buffer`. Returns false at the end of the input.
async fn read(connection: &mut Connection, buffer: &mut BytesMut) -> io::Result<bool> {
    buffer.reserve(READ_BYTES);
    Ok(connection.read_buf(buffer).await? > 0)
}

fn warn_of_backlog_failure(error: &io::Error) {
    tracing::warn!(%error, "cannot keep the pipeline of a Redis client in a temporary file; it is disconnected");
}
