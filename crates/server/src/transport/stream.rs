//! `Transport`: the byte stream of an incoming connection, on a plain socket or with TLS.
//!
//! Every connection of a client or a node has an account. The transport adds the bytes that it reads and
//! writes to that account. The server ends a connection by closing its account: from then on, every read and
//! write of the transport fails.

use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::accounts::Registration;

#[derive(Debug)]
pub(crate) struct Transport {
    pub(crate) socket: Socket,
    /// Holds the account, and keeps it in the server's list until the transport is dropped.
    pub(crate) registration: Registration,
}

/// A plain or encrypted stream.
#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

impl Transport {
    /// The socket, or an error if the account is closed. Closing the account later wakes the task of
    /// `context`.
    fn socket_if_open(&mut self, context: &Context<'_>) -> io::Result<&mut Socket> {
        self.registration.account.check_open(context)?;
        Ok(&mut self.socket)
    }

    /// Adds `bytes` to the account, and returns them unchanged.
    fn count_sent(&self, bytes: usize) -> usize {
        self.registration.account.sent_bytes.fetch_add(bytes as u64, Relaxed);
        bytes
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let read = match self.socket_if_open(context)? {
            Socket::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        };
        let received_bytes = buffer.filled().len() - filled_before;
        self.registration.account.received_bytes.fetch_add(received_bytes as u64, Relaxed);
        read
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = match self.socket_if_open(context)? {
            Socket::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Encrypted(stream) => Pin::new(stream).poll_write(context, bytes),
        };
        written.map_ok(|bytes| self.count_sent(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = match self.socket_if_open(context)? {
            Socket::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Socket::Encrypted(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        };
        written.map_ok(|bytes| self.count_sent(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.socket {
            Socket::Plain(stream) => stream.is_write_vectored(),
            Socket::Encrypted(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.socket_if_open(context)? {
            Socket::Plain(stream) => Pin::new(stream).poll_flush(context),
            Socket::Encrypted(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.socket_if_open(context)? {
            Socket::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Socket::Encrypted(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
