//! `GuestWatch`: a watch with progress reports, and with the rights of its reader.
//!
//! Invariants: the watch keeps its position when a snapshot from the leader replaces the store. The token is checked
//! before each event. The watch fails when the node leaves its cluster, because it then receives no commits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_keyspace::{At, Consistency, ErrorKind, Event, Result, Watch, WatchFilter, WatchRequest, wait};
use tokio::task::{JoinHandle, unconstrained};

use super::handle::Guest;
use crate::backend::Generation;
use crate::error::stopped;
use crate::telemetry::OpenGuard;

/// The interval of progress reports.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) struct GuestWatch {
    guest: Arc<Guest>,
    /// The store, the namespace and the request of a watch that continues in a new store.
    resume: Option<(Generation, String, WatchRequest)>,
    watch: Box<dyn Watch>,
    /// A timer on the threads of the node; `None` after the end of the watch.
    tick: Option<JoinHandle<()>>,
    _open: OpenGuard,
}

impl GuestWatch {
    pub(super) fn new(guest: Arc<Guest>, watch: Box<dyn Watch>) -> Self {
        let (tick, _open) = (Some(tick(&guest)), guest.service.host.telemetry.watches.one());
        Self { guest, resume: None, watch, tick, _open }
    }

    pub(super) async fn open(guest: &Arc<Guest>, name: &str, request: WatchRequest) -> Result<Self> {
        let prefix = match &request.filter {
            WatchFilter::Key(key) | WatchFilter::Prefix(key) => &key[..],
            WatchFilter::All => b"",
        };
        guest.access.check_stream_rights(name, prefix)?;
        guest.access.count()?;
        let source = guest.source(name, Consistency::Linearizable).await?;
        let watch = Self::new(Arc::clone(guest), source.keyspace.watch(request.clone()).await?);
        Ok(Self { resume: Some((source.generation, name.to_owned(), request)), ..watch })
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>>> {
        let Some(timer) = &mut self.tick else { return Poll::Ready(Ok(None)) };
        let event = match self.watch.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(event))) => Some(event),
            Poll::Ready(end) => {
                let Some((generation, name, request)) = &mut self.resume else {
                    return Poll::Ready(end.transpose());
                };
                let (backend, next) = (&self.guest.service.backend, self.watch.resume_at());
                if !backend.is_replaced(generation)? {
                    return Poll::Ready(end.transpose());
                }
                // Only local stores are replaced, and they answer at once.
                let successor = wait(backend.current()?.namespace(name, Consistency::Eventual))?;
                // The snapshot may have a new namespace of the same name.
                if let Err(error) = wait(successor.keyspace.view(At::Commit(next.saturating_sub(1))))
                    && error.kind() == ErrorKind::KeyNotFound
                {
                    return Poll::Ready(Err(error));
                }
                self.watch =
                    wait(successor.keyspace.watch(WatchRequest { from: Some(next), ..request.clone() }))?;
                *generation = successor.generation;
                return self.poll_event(context);
            }
            Poll::Pending => match ready!(unconstrained(&mut *timer).poll_unpin(context)) {
                Ok(()) => {
                    *timer = tick(&self.guest);
                    self.guest.service.backend.check_member()?;
                    Some(Event::Progress(self.watch.resume_at()))
                }
                Err(_) => return Poll::Ready(Err(stopped().into())),
            },
        };
        self.guest.access.check_scope(None)?;
        Poll::Ready(Ok(event))
    }
}

fn tick(guest: &Guest) -> JoinHandle<()> {
    guest.service.host.runtime.spawn(async { tokio::time::sleep(PROGRESS_EVERY).await }.boxed())
}

impl Stream for GuestWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let event = ready!(self.poll_event(context)).transpose();
        if !matches!(event, Some(Ok(_))) {
            self.tick = None;
        }
        Poll::Ready(event)
    }
}

impl Watch for GuestWatch {
    fn resume_at(&self) -> u64 {
        self.watch.resume_at()
    }
}
