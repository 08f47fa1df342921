//! `Http2Limits`: the limits of HTTP/2 on every port that speaks gRPC.
//!
//! Pentad's own port serves clients, other nodes and operators through tonic. The ports of etcd and d-engine use
//! hyper directly. Each takes its builder from here, so that no port runs with the defaults of a library.
//!
//! Invariant: a client can cancel all calls that it may have open, and keeps its connection.

use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto::Builder;
use tonic::transport::Server;

use crate::accounts::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// Maximum bytes of the headers of a request.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// A client that makes its calls one after the other can also cancel many of them while the server pauses. So a
/// port with few streams still allows this many pending resets.
const PENDING_RESETS_MIN: u32 = 1_024;
/// The windows for streams of tiny messages. `h2` counts each unread frame as 256 bytes, and closes a connection if
/// that sum exceeds half of the connection's window. Tiny frames must stay below that, even if they fill the whole
/// window of their stream.
const TINY_STREAM_WINDOW_BYTES: u32 = 256 << 10;
const TINY_CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    streams: u32,
    stream_window_bytes: u32,
    connection_window_bytes: u32,
}

impl Http2Limits {
    /// The limits of a connection with at most `streams` concurrent streams and requests.
    pub fn new(streams: u32) -> Self {
        Self {
            streams,
            stream_window_bytes: STREAM_WINDOW_BYTES,
            connection_window_bytes: CONNECTION_WINDOW_BYTES,
        }
    }

    /// Adapts the windows to clients that send any number of tiny messages without waiting for an answer, such as
    /// the renewals of etcd's leases.
    pub fn for_tiny_messages(self) -> Self {
        Self {
            stream_window_bytes: TINY_STREAM_WINDOW_BYTES,
            connection_window_bytes: TINY_CONNECTION_WINDOW_BYTES,
            ..self
        }
    }

    /// A builder of hyper's connections with these limits.
    pub fn hyper_builder(self) -> Builder<TokioExecutor> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http2()
            .max_concurrent_streams(self.streams)
            .max_pending_accept_reset_streams(self.pending_resets())
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(self.connection_window_bytes);
        builder
    }

    /// A builder of tonic's server with these limits.
    pub(super) fn tonic_builder(self) -> Server {
        Server::builder()
            .max_concurrent_streams(self.streams)
            .http2_max_pending_accept_reset_streams(Some(self.pending_resets()))
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(self.connection_window_bytes)
    }

    /// The most calls that the client has cancelled before the server has accepted them. `h2` holds them in memory
    /// like open streams, and ends the connection at one more.
    fn pending_resets(self) -> usize {
        self.streams.max(PENDING_RESETS_MIN) as usize
    }
}
