//! `HeldViews`: the views that a node holds for one stream of calls.
//!
//! A page ends after 1 MiB, and a longer value travels in pieces. Each request names the remaining work, so a
//! read can continue at another node, even inside a value.
//!
//! The first pages of a scan without a limit end after 16, 64 and 256 KiB. In a held view they also end after
//! 16, 256 and 4,096 rows.
//!
//! Taking a view costs one round trip. `get`, `get_many`, `info` and `scan` of the keyspace need none for
//! their view, and the server holds it only while pages remain. A transaction with one `get_many` takes
//! three, for up to 4,096 keys and 1 MiB.
//!
//! Invariants:
//! - A view is held until its client releases it or the stream ends. The pings of the server end the stream of a dead
//!   client.
//! - A call takes its slots when it arrives, so a later release frees them even if the call is still running.
//! - A stream and the node have limits on their views. A read beyond these limits continues from the history.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use pentad_keyspace::{At, Consistency, Result, View as _};
use pentad_protocol::wire::complete::view_request::Kind;
use pentad_protocol::wire::complete::{ViewCall, ViewRequest, ViewResponse};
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
/// Each read in progress has a slot too.
const SLOTS_MAX: usize = 2 * STREAM_VIEWS_MAX;
/// The most views of all streams.
const NODE_VIEWS_MAX: usize = 16_384;

/// The limits that all streams of a node share.
#[derive(Clone, Debug)]
pub(crate) struct ViewLimits {
    views: Arc<Semaphore>,
    listings: Arc<Semaphore>,
}

impl ViewLimits {
    /// `listings` has a permit for each listing by age.
    pub(crate) fn new(listings: Arc<Semaphore>) -> Self {
        Self { views: Arc::new(Semaphore::new(NODE_VIEWS_MAX)), listings }
    }
}

#[derive(Clone)]
pub(crate) struct HeldViews {
    slots: Arc<Mutex<HashMap<u64, Arc<Slot>>>>,
    own_views: Arc<Semaphore>,
    limits: ViewLimits,
}

/// The room for one view under an id that the client has chosen. It is empty until a read has opened the view.
type Slot = Mutex<Option<HeldView>>;

struct HeldView {
    view: GuestView,
    cursor: Option<Cursor>,
    /// One permit of the stream, and one of the node.
    _permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

impl HeldViews {
    pub(crate) fn new(limits: ViewLimits) -> Self {
        Self { slots: Arc::default(), own_views: Arc::new(Semaphore::new(STREAM_VIEWS_MAX)), limits }
    }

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
        let guest = Arc::new(guest.with_access(guest.access.uncounted()));
        let answering = async move {
            let page = views.page(&guest, &request, consistency, own.as_deref(), holder.as_deref());
            let page = guest.measured(measured_as(&request), page).await;
            if !page.as_ref().is_ok_and(|page| page.has_more || request.hold) {
                let _released = locked(&views.slots).remove(&request.id);
            }
            page.map_err(failure_of)
        };
        answering.boxed()
    }

    /// The slot of `id`, which is added if it is new. `None` for the id 0, and if the stream has too many slots.
    fn slot(&self, id: u64) -> Option<Arc<Slot>> {
        let mut slots = locked(&self.slots);
        let has_capacity = id != 0 && (slots.len() < SLOTS_MAX || slots.contains_key(&id));
        has_capacity.then(|| Arc::clone(slots.entry(id).or_default()))
    }

    /// Reads one page. `own` is the slot of this read, and `holder` is the slot of the view that the read names.
    async fn page(
        &self,
        guest: &Arc<Guest>,
        request: &ViewRequest,
        consistency: Consistency,
        own: Option<&Slot>,
        holder: Option<&Slot>,
    ) -> Result<ViewResponse> {
        let name = &request.namespace;
        guest.admit_namespace(name)?;
        let is_named = |view: &GuestView| {
            request
                .view
                .is_some_and(|named| named.sequence == view.sequence() && named.time_ns == Some(view.time()))
        };
        let view_in = |slot: Option<&Slot>| {
            let view = locked(slot?).as_ref()?.view.clone();
            is_named(&view).then_some(view)
        };
        let view = match (view_in(own).or_else(|| view_in(holder)), request.view) {
            (Some(view), _) => view.in_namespace(name).await?,
            (None, None) => GuestView::open(guest, name, At::Now(consistency), None).await?,
            (None, Some(named)) => {
                GuestView::open(guest, name, At::Commit(named.sequence), named.time_ns).await?
            }
        };
        self.keep(holder, &view, None);
        let cursor = own.and_then(|slot| locked(slot).as_mut()?.cursor.take());
        let mut cursor = cursor.filter(|cursor| cursor.page == request.page).unwrap_or_default();
        let page = cursor.next_page(&view, request, &self.limits.listings).await?;
        if !page.has_more && !request.hold {
            return Ok(page);
        }
        let is_held = self.keep(own, &view, Some(cursor));
        if !is_held && request.hold && matches!(request.kind, Some(Kind::Open(_))) {
            let text = format!(
                "a node holds at most {STREAM_VIEWS_MAX} views for one client, and {NODE_VIEWS_MAX} for all; drop some"
            );
            return Err(Failure::new(FailureKind::LimitExceeded, text).into());
        }
        Ok(page)
    }

    /// Holds `view` in `slot`. Returns whether the limits allowed it.
    fn keep(&self, slot: Option<&Slot>, view: &GuestView, cursor: Option<Cursor>) -> bool {
        let Some(mut slot) = slot.map(locked) else { return false };
        match &mut *slot {
            Some(held) => held.cursor = cursor,
            None => {
                let take = |views: &Arc<Semaphore>| Arc::clone(views).try_acquire_owned().ok();
                let permits = take(&self.own_views).zip(take(&self.limits.views));
                *slot = permits.map(|_permits| HeldView { view: view.clone(), cursor, _permits });
            }
        }
        slot.is_some()
    }
}

/// The kind of call under which the metrics count a read.
fn measured_as(request: &ViewRequest) -> CallKind {
    match &request.kind {
        Some(Kind::Lookups(wanted)) if !wanted.values => CallKind::Describe,
        Some(Kind::Lookups(wanted)) if wanted.lookups.len() == 1 => CallKind::Get,
        Some(Kind::Lookups(_)) => CallKind::GetMulti,
        Some(Kind::Scan(_) | Kind::Count(_) | Kind::Estimate(_)) => CallKind::Range,
        _ => CallKind::View,
    }
}

/// No change under these locks can panic halfway.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
