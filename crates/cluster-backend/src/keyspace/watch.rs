//! `ReplicaWatch`: the commits that this replica applies.
//!
//! Invariants: the watch keeps its position when a snapshot from the leader replaces the store. The token is checked
//! before each event. The watch fails when the node leaves its cluster, because it then receives no commits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_client::Failure;
use pentad_engine::{ErrorKind, Sequence, Store};
use pentad_keyspace::{Consistency, Event, Keyspace as _, Result, Watch, WatchFilter, WatchRequest, wait};
use pentad_local_backend::Directory;
use tokio::task::{JoinHandle, unconstrained};

use super::host::{Host, Source, stopped};
use crate::error::failure_of;
use crate::reads::keyspace;
use crate::telemetry::OpenGuard;

/// The interval of progress reports.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) struct ReplicaWatch {
    host: Arc<Host>,
    name: String,
    request: WatchRequest,
    /// `None` in the server of a bucket.
    store: Option<Arc<Store>>,
    watch: Box<dyn Watch>,
    /// A timer on the threads of the node; `None` after the end of the watch.
    tick: Option<JoinHandle<()>>,
    _open: OpenGuard,
}

impl ReplicaWatch {
    pub(super) async fn open(host: &Arc<Host>, name: &str, request: WatchRequest) -> Result<Self> {
        let prefix = match &request.filter {
            WatchFilter::Key(key) | WatchFilter::Prefix(key) => &key[..],
            WatchFilter::All => b"",
        };
        host.access.check_stream_rights(name, prefix)?;
        host.access.count()?;
        let (store, source) = if host.shared.bucket().is_some() {
            (None, host.source(name, Consistency::Linearizable).await?)
        } else {
            let store = host.store(Consistency::Linearizable).await?;
            (Some(Arc::clone(&store)), Source::Replica(Directory::new(keyspace(&store, name)?)))
        };
        let watch = source.watch(request.clone()).await?;
        let (tick, _open) = (Some(tick(host)), host.shared.telemetry.watches.one());
        Ok(Self { host: Arc::clone(host), name: name.to_owned(), request, store, watch, tick, _open })
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>>> {
        let Some(timer) = &mut self.tick else { return Poll::Ready(Ok(None)) };
        let event = match self.watch.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(event))) => Some(event),
            Poll::Ready(end) => {
                let Some(old) = &self.store else { return Poll::Ready(end.transpose()) };
                let store = self.host.shared.group().map_err(Failure::from)?.view().store();
                if Arc::ptr_eq(&store, old) {
                    return Poll::Ready(end.transpose());
                }
                let (successor, next) = (keyspace(&store, &self.name)?, self.watch.resume_at());
                // The snapshot may have a new namespace of the same name.
                if let Err(error) = successor.at(Sequence(next.saturating_sub(1)))
                    && error.kind() == ErrorKind::KeyNotFound
                {
                    return Poll::Ready(Err(failure_of(&error).into()));
                }
                let request = WatchRequest { from: Some(next), ..self.request.clone() };
                // The watch of a directory opens without a wait.
                self.watch = wait(Directory::new(successor).watch(request))?;
                self.store = Some(store);
                return self.poll_event(context);
            }
            Poll::Pending => match ready!(unconstrained(&mut *timer).poll_unpin(context)) {
                Ok(()) => {
                    *timer = tick(&self.host);
                    self.host.shared.check_not_removed().map_err(Failure::from)?;
                    Some(Event::Progress(self.watch.resume_at()))
                }
                Err(_) => return Poll::Ready(Err(stopped().into())),
            },
        };
        self.host.access.check_scope(None)?;
        Poll::Ready(Ok(event))
    }
}

fn tick(host: &Host) -> JoinHandle<()> {
    host.runtime.spawn(async { tokio::time::sleep(PROGRESS_EVERY).await }.boxed())
}

impl Stream for ReplicaWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let event = ready!(self.poll_event(context)).transpose();
        if !matches!(event, Some(Ok(_))) {
            self.tick = None;
        }
        Poll::Ready(event)
    }
}

impl Watch for ReplicaWatch {
    fn resume_at(&self) -> u64 {
        self.watch.resume_at()
    }
}
