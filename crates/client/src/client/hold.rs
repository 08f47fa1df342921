//! `Hold`: an id under which nodes hold a view for this client.
//!
//! Invariant: every node that may have received the id gets a release when the hold is dropped. The release follows
//! the earlier calls on the same stream. A node that has lost the stream has released everything.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_protocol::wire::complete::{Nothing, ViewCall, ViewRequest, call, view_request};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::call_stream::Outbound;
use super::handle::Client;
use super::link::{Lane, Link};

/// The length of a release, rounded up.
const RELEASE_BYTES: usize = 32;

#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) id: u64,
    in_flight: Arc<Semaphore>,
    nodes: Mutex<Nodes>,
}

#[derive(Debug, Default)]
struct Nodes {
    /// The nodes that may have received the id, and so need a release.
    asked: Vec<Arc<Link>>,
    /// The node that answered last.
    holder: Option<Arc<Link>>,
}

impl Hold {
    pub(crate) fn new(client: &Client) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let in_flight = Arc::clone(&client.inner.in_flight);
        Self { id: NEXT.fetch_add(1, Ordering::Relaxed), in_flight, nodes: Mutex::default() }
    }

    /// The node that holds the view, unless its stream was lost.
    pub(super) fn holder(&self) -> Option<Arc<Link>> {
        self.nodes().holder.clone().filter(|link| link.open_stream(Lane::Calls).is_some())
    }

    /// Records a call with this id before it is sent.
    pub(super) fn record_request(&self, link: &Arc<Link>) {
        let mut nodes = self.nodes();
        if !nodes.asked.iter().any(|asked| Arc::ptr_eq(asked, link)) {
            nodes.asked.push(Arc::clone(link));
        }
    }

    /// Records that the node of `link` has answered, and so holds the view.
    pub(super) fn record_answer(&self, link: &Arc<Link>) {
        self.nodes().holder = Some(Arc::clone(link));
    }

    /// Records that the last answer has ended the hold on its node.
    pub(crate) fn record_end(&self) {
        let mut nodes = self.nodes();
        if let Some(holder) = nodes.holder.take() {
            nodes.asked.retain(|asked| !Arc::ptr_eq(asked, &holder));
        }
    }

    fn nodes(&self) -> MutexGuard<'_, Nodes> {
        // No change under this lock can panic halfway.
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        for stream in self.nodes().asked.iter().filter_map(|link| link.open_stream(Lane::Calls)) {
            let Ok(permit) = Arc::clone(&self.in_flight).try_acquire_many_owned(0) else { return };
            let release = Some(view_request::Kind::Release(Nothing {}));
            let request = Some(ViewRequest { id: self.id, kind: release, ..ViewRequest::default() });
            let kind = call::Kind::View(ViewCall { request, ..ViewCall::default() });
            let _closed_or_not_waited_for =
                stream.send(Outbound { kind, due: Instant::now(), bytes: RELEASE_BYTES, permit });
        }
    }
}

/// The request of a call on a view.
pub(super) fn view_request(kind: &call::Kind) -> Option<&ViewRequest> {
    if let call::Kind::View(call) = kind { call.request.as_ref() } else { None }
}

/// Whether a call is sent although nobody waits for its reply.
pub(super) fn is_release(kind: &call::Kind) -> bool {
    view_request(kind).is_some_and(|request| matches!(request.kind, Some(view_request::Kind::Release(_))))
}

/// Whether a node may need the whole deadline for a call: it sorts all entries, or skips a part of a long value.
pub(super) fn is_slow(kind: &call::Kind) -> bool {
    view_request(kind).is_some_and(|request| {
        request.skip_bytes > 0 || matches!(request.kind, Some(view_request::Kind::NewestFirst(_)))
    })
}
