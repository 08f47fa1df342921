//! `Link`: the socket of one Redis client, its buffers, and their part of the server's memory budget.
//!
//! A session calls these methods in a loop:
//!
//! 1. `Link::reserve` waits until the budget covers the unfinished request.
//! 2. `Link::receive` adds bytes to `received`, from which the session parses requests.
//! 3. `Link::send` encodes the replies into a buffer, and [`Link::flush`] writes that buffer to the socket.
//!
//! Many clients write a whole pipeline before they read a reply. If the link only waited to write, both sides
//! would wait for ever. So `flush` keeps reading into the *backlog*, a queue of unparsed bytes that overflows
//! into a temporary file. `receive` empties the backlog before it reads from the socket again.
//!
//! A reservation is marked as *awaiting the client* while only the client can free it, by sending or reading.
//! When memory is short, the server disconnects clients that stall in this state.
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
/// A buffer of up to this size is kept for reuse. A larger buffer is freed after its use.
const KEPT_BYTES_MAX: usize = 48 << 10;

pub(crate) struct Link {
    connection: Connection,
    /// The bytes for the parser.
    pub(crate) received: BytesMut,
    /// The size of the allocation that `received` is a part of.
    allocated_bytes: usize,
    /// The bytes that follow `received`. `backlog.tail` is its newest part, which is in memory.
    backlog: Backlog,
    /// The encoded replies that wait for a flush.
    out: Vec<u8>,
    /// The session keeps this flag current. Only an authenticated client may fill the backlog.
    pub(crate) is_authenticated: bool,
    /// Covers the requests, the state of the session, and `prepaid_bytes` of the next replies.
    memory: Reservation,
    /// The part of `memory` that `Link::prepay` has reserved for the next replies.
    prepaid_bytes: usize,
    /// Covers the next replies beyond `prepaid_bytes`.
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

    /// Waits until the budget also covers `bytes` of the next replies. The amount replaces any earlier
    /// prepayment.
    pub(crate) async fn prepay(&mut self, bytes: usize) -> Result<(), Failure> {
        let session_bytes = self.memory.bytes() - self.prepaid_bytes;
        self.memory.resize(session_bytes + bytes).await?;
        self.prepaid_bytes = bytes;
        Ok(())
    }

    /// Waits for more bytes, or for a message in `mailbox`. The parser needs `wanted_bytes` in one piece.
    /// Returns false at the end of the input.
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
        // The connection may be idle for long, so it frees a large output buffer and the empty backlog.
        if self.out.capacity() > KEPT_BYTES_MAX {
            self.out = Vec::new();
        }
        self.backlog.tail = BytesMut::new();
        self.memory.begin_awaiting_client();
        let reading = self.connection.read_buf(&mut self.received);
        let is_open = match mailbox {
            None => reading.await? > 0,
            Some(mailbox) => tokio::select! {
                biased;
                read_bytes = reading => read_bytes? > 0,
                () = mailbox.filled.notified() => true,
            },
        };
        self.memory.end_awaiting_client();
        Ok(is_open)
    }

    /// Whether the client has closed its side. To find out, this reads a little ahead into the backlog. It
    /// never waits.
    pub(crate) fn has_input_ended(&mut self) -> bool {
        while self.backlog.tail.len() < KEPT_BYTES_MAX {
            let Some(read) = read_more(&mut self.connection, &mut self.backlog.tail).now_or_never() else {
                break;
            };
            let is_open = read.unwrap_or(false);
            if !is_open {
                return true;
            }
        }
        false
    }

    /// Makes `received` large enough for its contents or `wanted_bytes`, whichever is more, plus
    /// `free_bytes`. It reuses the allocation if possible, but replaces an allocation that is far too large.
    fn fit_input(&mut self, wanted_bytes: usize, free_bytes: usize) {
        let needed_bytes = wanted_bytes.max(self.received.len()) + free_bytes;
        if self.received.is_empty() {
            // Each request then arrives at the start of the buffer, which is still in the processor's cache.
            _ = self.received.try_reclaim(self.allocated_bytes);
        }
        let is_oversized = self.allocated_bytes > KEPT_BYTES_MAX.max(2 * needed_bytes);
        if !is_oversized {
            let has_room = self.received.try_reclaim(needed_bytes - self.received.len());
            if has_room {
                return;
            }
        }
        self.allocated_bytes = needed_bytes + READ_BYTES;
        let unparsed = std::mem::replace(&mut self.received, BytesMut::with_capacity(self.allocated_bytes));
        self.received.extend_from_slice(&unparsed);
    }

    /// Encodes replies into the output buffer, and releases their memory. The last bytes wait for a flush.
    pub(crate) async fn send(&mut self, replies: &[Reply], version: Version) -> io::Result<()> {
        let prepaid_bytes = std::mem::take(&mut self.prepaid_bytes);
        let reply_bytes: usize = replies.iter().map(Reply::bytes).sum();
        self.reply_memory.set(reply_bytes.saturating_sub(prepaid_bytes));
        self.reply_memory.begin_awaiting_client();
        self.write(replies, version).await?;
        self.reply_memory.set(0);
        self.memory.set(self.memory.bytes() - prepaid_bytes);
        Ok(())
    }

    /// Encodes the messages that wait in a subscriber's mailbox into the output buffer.
    pub(crate) async fn deliver(&mut self, mailbox: &Mailbox, version: Version) -> io::Result<()> {
        let Some(unread) = mailbox.take() else { return Ok(()) };
        self.write(&unread.messages, version).await
    }

    /// Encodes replies into `out`, and flushes each time `out` is full.
    async fn write(&mut self, replies: &[Reply], version: Version) -> io::Result<()> {
        let mut encoder = Encoder::new(replies, version);
        while encoder.fill(&mut self.out, OUT_BYTES_MAX) {
            Box::pin(self.flush()).await?;
        }
        Ok(())
    }

    /// Writes all buffered replies to the socket. While the socket takes no more, this reads into the
    /// backlog.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.out.is_empty() {
            return Ok(());
        }
        let mut sent_bytes = 0;
        let mut keeps_reading = self.is_authenticated;
        self.memory.begin_awaiting_client();
        loop {
            let event = poll_fn(|context| {
                if self.poll_write(context, &mut sent_bytes)?.is_ready() {
                    return Poll::Ready(Ok(FlushEvent::Done));
                }
                if !keeps_reading {
                    return Poll::Pending;
                }
                let reading = pin!(read_more(&mut self.connection, &mut self.backlog.tail));
                reading.poll(context).map_ok(|is_open| FlushEvent::Received { is_open })
            });
            match event.await? {
                FlushEvent::Done => break,
                FlushEvent::Received { is_open } => keeps_reading = is_open,
            }
            // Move whole chunks of the backlog from memory into its file.
            Box::pin(self.backlog.spill()).await.inspect_err(warn_of_backlog_failure)?;
        }
        self.out.clear();
        self.memory.end_awaiting_client();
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

/// The event that ends a wait of [`Link::flush`].
enum FlushEvent {
    /// All replies are written.
    Done,
    /// A read into the backlog has finished. `is_open` is false at the end of the input.
    Received { is_open: bool },
}

/// Reads more bytes into `buffer`. Returns false at the end of the input.
async fn read_more(connection: &mut Connection, buffer: &mut BytesMut) -> io::Result<bool> {
    buffer.reserve(READ_BYTES);
    Ok(connection.read_buf(buffer).await? > 0)
}

fn warn_of_backlog_failure(error: &io::Error) {
    tracing::warn!(%error, "cannot keep the pipeline of a Redis client in a temporary file; it is disconnected");
}
