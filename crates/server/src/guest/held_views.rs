//! `HeldViews`: the views that a node holds for one stream of calls, and the reads on them.
//!
//! A remote client reads a view in pages, with one request for each page. A request can refer to two *slots*,
//! each of which holds a view under an id that the client has chosen:
//!
//! - The *own* slot, `request.id`, belongs to this read. It keeps the view and a `Cursor` while pages remain.
//!   With `request.hold` it keeps the view after the last page too; that is how a client takes a view.
//! - The *holder* slot, `request.view.holder`, has a view that the client has taken earlier.
//!
//! If neither slot has the view that a request names, the node opens that view from the history of the store.
//! Each request also names the remaining work, so a read can continue at another node, even inside a value.
//!
//! A page ends after 1 MiB, and a longer value travels in pieces. The first pages of a scan without a limit
//! end after 16, 64 and 256 KiB. In a held view they also end after 16, 256 and 4,096 rows.
//!
//! Taking a view costs one round trip. `get`, `get_many`, `info` and `scan` of the keyspace need no round
//! trip for their view. A transaction with one `get_many` takes three round trips, for up to 4,096 keys and 1
//! MiB.
//!
//! Invariants:
//! - A view is held until its client releases it or the stream ends. The pings of the server end the stream
//!   of a dead client.
//! - A call takes its slots when it arrives, so a later release frees them even if the call is still running.
//! - A stream and the node have limits on their views. A read beyond these limits continues from the history.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use pentad_keyspace::{At, Consistency, Result, View as _};
use pentad_protocol::wire::view_request::Kind;
use pentad_protocol::wire::{ViewCall, ViewRequest, ViewResponse};
use pentad_protocol::{Failure, FailureKind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::cursor::Cursor;
use super::handle::Guest;
use super::view::GuestView;
use crate::error::failure_of;
use crate::reads::consistency_of;
use crate::telemetry::CallKind;

/// The most views of one stream.
const STREAM_VIEWS_MAX: usize = 8_192;
/// The most slots of one stream. They exceed its views, because each read in progress has a slot too.
const SLOTS_MAX: usize = 2 * STREAM_VIEWS_MAX;
/// The most views of all streams.
const NODE_VIEWS_MAX: usize = 16_384;

/// The limits that all streams of a node share.
#[derive(Clone, Debug)]
pub(crate) struct ViewLimits {
    /// Has a permit for each further view of the node.
    views: Arc<Semaphore>,
    /// Has a permit for each further listing by age.
    listings: Arc<Semaphore>,
}

impl ViewLimits {
    /// `listings` has a permit for each listing by age.
    pub(crate) fn new(listings: Arc<Semaphore>) -> Self {
        Self { views: Arc::new(Semaphore::new(NODE_VIEWS_MAX)), listings }
    }
}

/// The slots of one stream. Clones share them.
#[derive(Clone)]
pub(crate) struct HeldViews {
    slots: Arc<Mutex<HashMap<u64, Arc<Slot>>>>,
    /// Has a permit for each further view of this stream.
    stream_views: Arc<Semaphore>,
    limits: ViewLimits,
}

/// The room for one view under an id that the client has chosen. It is empty until a read has opened the
/// view.
type Slot = Mutex<Option<HeldView>>;

struct HeldView {
    view: GuestView,
    /// The position of the read that owns the slot, between two of its pages.
    cursor: Option<Cursor>,
    /// One permit of the stream, and one of the node.
    _permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

impl HeldViews {
    pub(crate) fn new(limits: ViewLimits) -> Self {
        Self { slots: Arc::default(), stream_views: Arc::new(Semaphore::new(STREAM_VIEWS_MAX)), limits }
    }

    /// Answers one call on a view. A release takes effect at once, and any other call takes its slots at
    /// once. So these steps happen in the order of the stream, whenever the returned futures are polled.
    pub(crate) fn answer(
        &self,
        guest: &Guest,
        call: ViewCall,
    ) -> BoxFuture<'static, Result<ViewResponse, Failure>> {
        let consistency = consistency_of(call.consistency());
        let request = call.request.unwrap_or_default();
        // A release needs no right, and does not count against the rate of a token.
        if let Some(Kind::Release(_)) = request.kind {
            let _released = locked(&self.slots).remove(&request.id);
            return ready(Ok(ViewResponse::default())).boxed();
        }
        if let Err(failure) = guest.access.count() {
            return ready(Err(failure)).boxed();
        }
        let own = self.slot(request.id);
        let holder = request.view.and_then(|view| self.slot(view.holder));
        let views = self.clone();
        // The call has been counted above, so its single reads must not count against the rate again.
        let guest = Arc::new(guest.with_access(guest.access.uncounted()));
        let answering = async move {
            let read = views.read_page(&guest, &request, consistency, own.as_deref(), holder.as_deref());
            let page = guest.measured(measured_as(&request), read).await;
            let keeps_slot = page.as_ref().is_ok_and(|page| page.has_more || request.hold);
            if !keeps_slot {
                let _released = locked(&views.slots).remove(&request.id);
            }
            page.map_err(failure_of)
        };
        answering.boxed()
    }

    /// The slot of `id`, which is added if it is new. `None` for the id 0, and if the stream has too many
    /// slots.
    fn slot(&self, id: u64) -> Option<Arc<Slot>> {
        let mut slots = locked(&self.slots);
        let has_capacity = id != 0 && (slots.len() < SLOTS_MAX || slots.contains_key(&id));
        has_capacity.then(|| Arc::clone(slots.entry(id).or_default()))
    }

    /// Reads one page. `own` is the slot of this read, and `holder` is the slot of the view that the read
    /// names.
    async fn read_page(
        &self,
        guest: &Arc<Guest>,
        request: &ViewRequest,
        consistency: Consistency,
        own: Option<&Slot>,
        holder: Option<&Slot>,
    ) -> Result<ViewResponse> {
        let namespace = &request.namespace;
        guest.admit_namespace(namespace)?;

        let held_view = named_view_in(own, request).or_else(|| named_view_in(holder, request));
        let view = match (held_view, request.view) {
            (Some(view), _) => view.in_namespace(namespace).await?,
            // The request names no view, so it reads the present state.
            (None, None) => GuestView::open(guest, namespace, At::Now(consistency), None).await?,
            // This node does not hold the named view, so it looks in its history.
            (None, Some(named)) => {
                GuestView::open(guest, namespace, At::Commit(named.sequence), named.time_ns).await?
            }
        };
        // If the holder slot is empty, this node holds the view from now on.
        self.keep(holder, &view, None);

        // A saved cursor helps only if it stands at the requested page. A new cursor gives the same entries.
        let saved_cursor = own.and_then(|slot| locked(slot).as_mut()?.cursor.take());
        let mut cursor =
            saved_cursor.filter(|cursor| cursor.next_page_number == request.page).unwrap_or_default();
        let page = cursor.next_page(&view, request, &self.limits.listings).await?;
        if !page.has_more && !request.hold {
            return Ok(page);
        }

        let is_held = self.keep(own, &view, Some(cursor));
        // Any other read can go on without its slot, but the only purpose of this call is to hold the view.
        let takes_view = request.hold && matches!(request.kind, Some(Kind::Open(_)));
        if takes_view && !is_held {
            let text = format!(
                "a node holds at most {STREAM_VIEWS_MAX} views for one client, and {NODE_VIEWS_MAX} for all; drop some"
            );
            return Err(Failure::new(FailureKind::LimitExceeded, text).into());
        }
        Ok(page)
    }

    /// Stores `cursor` in `slot`, and `view` too if the slot is empty. Returns whether the slot has a view
    /// now. That is false if there is no slot, or if the stream or the node is at its limit of views.
    fn keep(&self, slot: Option<&Slot>, view: &GuestView, cursor: Option<Cursor>) -> bool {
        let Some(mut slot) = slot.map(locked) else { return false };
        match &mut *slot {
            Some(held) => held.cursor = cursor,
            None => {
                let permit_of = |views: &Arc<Semaphore>| Arc::clone(views).try_acquire_owned().ok();
                let permits = permit_of(&self.stream_views).zip(permit_of(&self.limits.views));
                *slot = permits.map(|_permits| HeldView { view: view.clone(), cursor, _permits });
            }
        }
        slot.is_some()
    }
}

/// The view in `slot`, if it has the commit and the time that `request` names.
fn named_view_in(slot: Option<&Slot>, request: &ViewRequest) -> Option<GuestView> {
    let view = locked(slot?).as_ref()?.view.clone();
    let named = request.view?;
    let is_named = named.sequence == view.sequence() && named.time_ns == Some(view.time());
    is_named.then_some(view)
}

/// The kind of call under which the metrics count a read.
fn measured_as(request: &ViewRequest) -> CallKind {
    match &request.kind {
        Some(Kind::Lookups(lookups)) if !lookups.values => CallKind::Describe,
        Some(Kind::Lookups(lookups)) if lookups.lookups.len() == 1 => CallKind::Get,
        Some(Kind::Lookups(_)) => CallKind::GetMulti,
        Some(Kind::Scan(_) | Kind::Count(_) | Kind::Estimate(_)) => CallKind::Range,
        _ => CallKind::View,
    }
}

/// Locks `mutex`, and ignores poisoning. That is safe, because no change under these locks can panic halfway.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
