//! `StreamPool`: the connections to one node for streams that a caller reads at its own pace.
//!
//! Invariant: unread streams delay nothing else. These connections carry no calls, and the windows of their streams
//! cannot fill the window of a connection.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_protocol::MESSAGE_BYTES_MAX;
use pentad_protocol::wire::Failure;
use pentad_protocol::wire::keys_client::KeysClient;
use tokio::runtime::Handle;

use super::address::{Dialer, Route, Windows};

/// The most streams on one connection, well below the default limit of a node.
const STREAMS_MAX: usize = 128;

/// Only the window of a stream bounds the memory. The connection gets the largest window of HTTP/2, because `h2`
/// closes it when its unread frames, at 256 bytes each, exceed half of that window.
const WINDOWS: Windows = Windows { stream_bytes: 256 << 10, connection_bytes: u32::MAX / 2 };

#[derive(Debug)]
pub(super) struct StreamPool {
    /// The runtime of the link. The runtime that polls a stream may end before the client.
    pub(super) runtime: Handle,
    /// Each further reference is a [`Slot`].
    routes: Mutex<Vec<Arc<Route>>>,
}

/// The place of one stream on a connection. Keep it as long as the stream.
#[derive(Debug)]
pub(super) struct Slot(Arc<Route>);

impl StreamPool {
    pub(super) fn new() -> Self {
        Self { runtime: Handle::current(), routes: Mutex::default() }
    }

    /// A free slot, on a new connection if all are full.
    pub(super) fn reserve(&self, dialer: &Dialer, address: &str) -> Result<Slot, Failure> {
        let mut routes = self.routes();
        if let Some(route) = routes.iter().find(|route| Arc::strong_count(route) <= STREAMS_MAX) {
            return Ok(Slot(Arc::clone(route)));
        }
        let _context = self.runtime.enter();
        let route = Arc::new(dialer.route_with(address, WINDOWS)?);
        routes.push(Arc::clone(&route));
        Ok(Slot(route))
    }

    /// Gives the connection of `slot` no further streams, after one did not open in time. The node may allow fewer
    /// than [`STREAMS_MAX`], and the transport does not report that limit.
    pub(super) fn retire(&self, slot: &Slot) {
        self.routes().retain(|route| !Arc::ptr_eq(route, &slot.0));
    }

    fn routes(&self) -> MutexGuard<'_, Vec<Arc<Route>>> {
        // No change under this lock can panic halfway.
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    /// A client for the service `Keys` on this connection.
    pub(super) fn keys(&self) -> KeysClient<Route> {
        KeysClient::new(Route::clone(&self.0)).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}
