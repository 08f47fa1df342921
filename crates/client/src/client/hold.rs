//! `Hold`: an id under which nodes hold a view for this client.
//!
//! The client chooses the id. A snapshot view owns a `Hold`, and so does each read that may take several pages.
//!
//! 1. Before the retry loop sends a call with the id, it records the node: `record_request`.
//! 2. The node that answers becomes the *holder*: `record_answer`. Later calls go to the holder first.
//! 3. A node frees the id by itself after the last page of a read, unless the read asks to keep it:
//!    `record_end`.
//! 4. Dropping the `Hold` sends a release to the recorded nodes that remain.
//!
//! Invariant: every node that may still have the id gets a release when the hold is dropped. The release
//! follows the earlier calls on the same stream. A node that has lost the stream has released everything.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_protocol::wire::{Nothing, ViewCall, ViewRequest, call, view_request};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::call_stream::Outbound;
use super::handle::Client;
use super::link::{Lane, Link};

/// The encoded length of a release, rounded up.
const RELEASE_BYTES: usize = 32;

#[derive(Debug)]
pub(crate) struct Hold {
    /// Unique in this process, and never 0, which means "no hold" in the protocol.
    pub(crate) id: u64,
    /// The client's limit on bytes in flight. Every queued call carries a permit from it, even a release.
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
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let in_flight = Arc::clone(&client.inner.in_flight);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), in_flight, nodes: Mutex::default() }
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

    /// Records that the holder has freed the id with its last answer, and so needs no release.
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
            // A drop cannot wait, so the release takes a permit for zero bytes.
            let Ok(permit) = Arc::clone(&self.in_flight).try_acquire_many_owned(0) else { return };
            let release =
                Outbound { kind: release_call(self.id), due: Instant::now(), bytes: RELEASE_BYTES, permit };
            // Nobody waits for the reply. If the stream has closed, the node releases the view by itself.
            drop(stream.send(release));
        }
    }
}

/// The call that releases the view which a node holds under `id`.
fn release_call(id: u64) -> call::Kind {
    let release = view_request::Kind::Release(Nothing {});
    let request = ViewRequest { id, kind: Some(release), ..ViewRequest::default() };
    call::Kind::View(ViewCall { request: Some(request), ..ViewCall::default() })
}

/// The request of a call on a view; `None` for any other call.
pub(super) fn view_request(kind: &call::Kind) -> Option<&ViewRequest> {
    if let call::Kind::View(call) = kind { call.request.as_ref() } else { None }
}

/// Whether a call releases a view. The stream sends such a call although nobody waits for its reply.
pub(super) fn is_release(kind: &call::Kind) -> bool {
    view_request(kind).is_some_and(|request| matches!(request.kind, Some(view_request::Kind::Release(_))))
}

/// Whether a node may need the whole deadline for a call. That is so if the node has to skip a part of a long
/// value, or to sort all entries by age.
pub(super) fn is_slow(kind: &call::Kind) -> bool {
    let Some(request) = view_request(kind) else { return false };
    request.skip_bytes > 0 || matches!(request.kind, Some(view_request::Kind::NewestFirst(_)))
}
