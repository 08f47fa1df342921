//! `GuestWatch`: a watch with progress reports, and with the rights of its reader.
//!
//! Invariants: the watch keeps its position when a snapshot from the leader replaces the store. The token is checked
//! before each event. The watch fails when the node leaves its cluster, because it then receives no commits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_keyspace::effects::{Action, Effect, Target};
use pentad_keyspace::{
    Consistency, ErrorKind, Event, KeyRange, Result, Watch, WatchFilter, WatchRequest, wait,
};
use tokio::runtime::RuntimeFlavor;
use tokio::task::{JoinHandle, unconstrained};

use super::handle::Guest;
use crate::backend::{Generation, Source};
use crate::error::stopped;
use crate::reads::CatchUpWatch;
use crate::telemetry::OpenGuard;

/// The interval of progress reports.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) struct GuestWatch {
    guest: Arc<Guest>,
    /// `None` for a watch that ends with its store.
    resume: Option<Resumption>,
    watch: Box<dyn Watch>,
    /// A timer on the threads of the node; `None` without progress reports.
    tick: Option<JoinHandle<()>>,
    is_over: bool,
    _open: OpenGuard,
}

/// Everything that a watch needs to continue in the store that replaces its own.
struct Resumption {
    /// The store that the watch reads at present.
    generation: Generation,
    namespace: String,
    request: WatchRequest,
    range: KeyRange,
}

/// How a watch reports a large commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LargeCommits {
    Whole,
    InParts,
}

impl Guest {
    /// A watch of the main keyspace that may leave out the commits that change no key of `range`. Without progress
    /// reports it has no timer, and the caller must call [`Guest::check_watches`] every few seconds.
    #[doc(hidden)]
    pub async fn watch_range(
        &self,
        request: WatchRequest,
        range: KeyRange,
        reports_progress: bool,
    ) -> Result<Box<dyn Watch>> {
        let watch = GuestWatch::open(&Arc::new(self.clone()), "", request, range).await?;
        Ok(Box::new(if reports_progress { watch.with_progress() } else { watch }))
    }

    /// Fails if the node will get no further commits, or the token is no longer valid.
    #[doc(hidden)]
    pub fn check_watches(&self) -> Result<()> {
        self.service.backend.check_member()?;
        Ok(self.access.check_valid()?)
    }

    async fn subscribe(
        &self,
        source: &Source,
        request: WatchRequest,
        range: KeyRange,
        large_commits: LargeCommits,
    ) -> Result<Box<dyn Watch>> {
        let Some(files) = source.keyspace.files() else { return source.keyspace.watch(request).await };
        let watch = files.served_watch(request, range, large_commits == LargeCommits::InParts)?;
        // A simulated node has no threads.
        if self.service.host.runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(watch);
        }
        Ok(Box::new(CatchUpWatch::new(Arc::clone(&self.service.watch_threads), watch)))
    }
}

impl GuestWatch {
    fn new(guest: Arc<Guest>, watch: Box<dyn Watch>) -> Self {
        let _open = guest.service.host.telemetry.watches.one();
        Self { guest, resume: None, watch, tick: None, is_over: false, _open }
    }

    pub(super) fn with_progress(self) -> Self {
        Self { tick: Some(tick(&self.guest)), ..self }
    }

    /// A watch that ends with its store, and reports a large commit in parts. The caller has checked the rights.
    pub(super) async fn of_source(
        guest: &Guest,
        source: &Source,
        request: WatchRequest,
    ) -> Result<Box<dyn Watch>> {
        let watch = guest.subscribe(source, request, KeyRange::ALL, LargeCommits::InParts).await?;
        Ok(Box::new(Self::new(Arc::new(guest.clone()), watch).with_progress()))
    }

    pub(super) async fn open(
        guest: &Arc<Guest>,
        name: &str,
        request: WatchRequest,
        range: KeyRange,
    ) -> Result<Self> {
        let prefix = match &request.filter {
            WatchFilter::Key(key) | WatchFilter::Prefix(key) => &key[..],
            WatchFilter::All => b"",
        };
        guest.access.check(&Effect::new(Action::Read, name, Target::Prefix(prefix)))?;
        guest.access.count()?;
        let source = guest.source(name, Consistency::Linearizable).await?;
        let watch = guest.subscribe(&source, request.clone(), range.clone(), LargeCommits::Whole).await?;
        let resumption =
            Resumption { generation: source.generation, namespace: name.to_owned(), request, range };
        Ok(Self { resume: Some(resumption), ..Self::new(Arc::clone(guest), watch) })
    }

    /// Continues a watch that has ended because a snapshot has replaced its store. Returns whether that was the case.
    fn resume_in_new_store(&mut self) -> Result<bool> {
        let Some(Resumption { generation, namespace, request, range }) = &mut self.resume else {
            return Ok(false);
        };
        let backend = &self.guest.service.backend;
        let next = self.watch.resume_at();
        if !backend.is_replaced(generation)? {
            return Ok(false);
        }
        // Only local stores are replaced, and they answer at once.
        let successor = wait(backend.current()?.namespace(namespace, Consistency::Eventual))?;
        // The snapshot may have a new namespace of the same name.
        if let Err(error) = successor.files()?.check_not_recreated(next.saturating_sub(1))
            && error.kind() == ErrorKind::KeyNotFound
        {
            return Err(error);
        }
        let request = WatchRequest { from: Some(next), ..request.clone() };
        self.watch = wait(self.guest.subscribe(&successor, request, range.clone(), LargeCommits::Whole))?;
        *generation = successor.generation;
        Ok(true)
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>>> {
        let event = match self.watch.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(event))) => Some(event),
            Poll::Ready(end) => {
                let is_resumed = self.resume_in_new_store()?;
                return if is_resumed { self.poll_event(context) } else { Poll::Ready(end.transpose()) };
            }
            Poll::Pending => {
                let Some(timer) = &mut self.tick else { return Poll::Pending };
                ready!(unconstrained(&mut *timer).poll_unpin(context)).map_err(|_| stopped())?;
                *timer = tick(&self.guest);
                self.guest.service.backend.check_member()?;
                Some(Event::Progress(self.watch.resume_at()))
            }
        };
        self.guest.access.check_valid()?;
        Poll::Ready(Ok(event))
    }
}

fn tick(guest: &Guest) -> JoinHandle<()> {
    guest.service.host.runtime.spawn(async { tokio::time::sleep(PROGRESS_EVERY).await }.boxed())
}

impl Stream for GuestWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let event = if self.is_over { None } else { ready!(self.poll_event(context)).transpose() };
        self.is_over = !matches!(event, Some(Ok(_)));
        Poll::Ready(event)
    }
}

impl Watch for GuestWatch {
    fn resume_at(&self) -> u64 {
        self.watch.resume_at()
    }
}
