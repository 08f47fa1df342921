//! `GuestWatch`: a watch of the store, with the rights of one guest.
//!
//! It wraps the store's own watch, and adds three things:
//!
//! - It checks the token before each event.
//! - While no event arrives, it can report its position every two seconds, as a *progress report*.
//! - On a node, a Raft snapshot from the leader can replace the whole store, which ends the store's watch. A
//!   watch from `open` then continues in the new store. A watch from `of_source` serves the wire protocol,
//!   and ends instead.
//!
//! Invariants: a watch keeps its position when it continues in a new store. It fails instead if it is between
//! two parts of a commit, because it would repeat the first part. It fails at its next progress report when
//! the node has left its cluster, because the node then receives no commits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_keyspace::effects::{Action, Effect, Target};
pub(super) use pentad_keyspace::files::LargeCommits;
use pentad_keyspace::{
    Consistency, Error, ErrorKind, Event, KeyRange, Result, Watch, WatchFilter, WatchRequest, wait,
};
use tokio::runtime::RuntimeFlavor;
use tokio::task::{JoinHandle, unconstrained};

use super::handle::Guest;
use crate::backend::{Generation, Source};
use crate::error::stopped;
use crate::reads::CatchUpWatch;
use crate::telemetry::OpenGuard;

/// The interval of progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct GuestWatch {
    guest: Arc<Guest>,
    /// `None` for a watch that ends with its store.
    resumption: Option<Resumption>,
    /// The store's own watch.
    watch: Box<dyn Watch>,
    /// A task on the threads of the server that ends when the next progress report is due; `None` without
    /// progress reports. It is a task, because the reader of the watch may have no runtime for a timer.
    progress_timer: Option<JoinHandle<()>>,
    /// Whether the stream has returned a part of a commit, and not the last part yet.
    is_within_commit: bool,
    /// Whether the stream has returned an error or its end. It returns nothing after that.
    is_over: bool,
    /// Counts this watch in the metrics until it is dropped.
    _open: OpenGuard,
}

/// Everything that a watch needs to continue in the store that replaces its own.
struct Resumption {
    /// The store that the watch reads at present.
    generation: Generation,
    namespace: String,
    request: WatchRequest,
    range: KeyRange,
    large_commits: LargeCommits,
}

/// Whether an idle watch reports how far it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It sends an event every few seconds.
    Reported,
    /// It sends only changes.
    Silent,
}

impl Guest {
    /// A watch for the port of a protocol. It reports its progress, and a large commit in several events.
    /// [`Watch::resume_at`] moves past that commit only with the last of them.
    #[doc(hidden)]
    pub async fn watch_in_parts(&self, namespace: &str, request: WatchRequest) -> Result<Box<dyn Watch>> {
        let guest = Arc::new(self.clone());
        let watch =
            GuestWatch::open(&guest, namespace, request, KeyRange::ALL, LargeCommits::InParts).await?;
        Ok(Box::new(watch.with_progress()))
    }

    /// Like [`Guest::watch_in_parts`] for the main keyspace, but it may leave out the commits that change no
    /// key of `range`.
    ///
    /// With `Progress::Silent` the watch has no timer, so it notices nothing while no event arrives. The
    /// caller must then call [`Guest::check_watches`] every few seconds.
    #[doc(hidden)]
    pub async fn watch_range(
        &self,
        request: WatchRequest,
        range: KeyRange,
        progress: Progress,
    ) -> Result<Box<dyn Watch>> {
        let guest = Arc::new(self.clone());
        let watch = GuestWatch::open(&guest, "", request, range, LargeCommits::InParts).await?;
        Ok(Box::new(if progress == Progress::Reported { watch.with_progress() } else { watch }))
    }

    /// Fails if the node will get no further commits, or the token is no longer valid.
    #[doc(hidden)]
    pub fn check_watches(&self) -> Result<()> {
        self.service.backend.check_member()?;
        Ok(self.access.check_valid()?)
    }

    /// Opens the store's own watch in `source`, without a check of the token.
    async fn subscribe(
        &self,
        source: &Source,
        request: WatchRequest,
        range: KeyRange,
        large_commits: LargeCommits,
    ) -> Result<Box<dyn Watch>> {
        // A bucket has no files, and offers only the ordinary watch.
        let Some(files) = source.keyspace.files() else { return source.keyspace.watch(request).await };
        let watch = files.served_watch(request, range, large_commits)?;
        // A `CatchUpWatch` reads the log on other threads while it is far behind. A simulated node runs on a
        // single thread, and has to do without.
        if self.service.host.runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(watch);
        }
        Ok(Box::new(CatchUpWatch::new(Arc::clone(&self.service.watch_threads), watch)))
    }
}

impl GuestWatch {
    fn new(guest: Arc<Guest>, watch: Box<dyn Watch>) -> Self {
        let _open = guest.service.host.telemetry.watches.one();
        Self {
            guest,
            resumption: None,
            watch,
            progress_timer: None,
            is_within_commit: false,
            is_over: false,
            _open,
        }
    }

    /// Turns the progress reports on.
    pub(super) fn with_progress(self) -> Self {
        Self { progress_timer: Some(start_progress_timer(&self.guest)), ..self }
    }

    /// A watch that ends with its store, and reports a large commit in parts. The caller has checked the
    /// rights.
    pub(super) async fn of_source(
        guest: &Guest,
        source: &Source,
        request: WatchRequest,
    ) -> Result<Box<dyn Watch>> {
        let watch = guest.subscribe(source, request, KeyRange::ALL, LargeCommits::InParts).await?;
        Ok(Box::new(Self::new(Arc::new(guest.clone()), watch).with_progress()))
    }

    /// Checks the token, and opens a watch of the namespace `name` that continues when its store is replaced.
    /// The watch may leave out the commits that change no key of `range`.
    pub(super) async fn open(
        guest: &Arc<Guest>,
        name: &str,
        request: WatchRequest,
        range: KeyRange,
        large_commits: LargeCommits,
    ) -> Result<Self> {
        let prefix = match &request.filter {
            WatchFilter::Key(key) | WatchFilter::Prefix(key) => &key[..],
            WatchFilter::All => b"",
        };
        guest.access.check(&Effect::new(Action::Read, name, Target::Prefix(prefix)))?;
        guest.access.count()?;
        let source = guest.source(name, Consistency::Linearizable).await?;
        let watch = guest.subscribe(&source, request.clone(), range.clone(), large_commits).await?;
        let resumption = Resumption {
            generation: source.generation,
            namespace: name.to_owned(),
            request,
            range,
            large_commits,
        };
        Ok(Self { resumption: Some(resumption), ..Self::new(Arc::clone(guest), watch) })
    }

    /// Call this when the store's watch has ended. If a Raft snapshot has replaced the store, this continues
    /// the watch at the same position in the new store. Returns whether it did.
    fn resume_in_new_store(&mut self) -> Result<bool> {
        let Some(Resumption { generation, namespace, request, range, large_commits }) = &mut self.resumption
        else {
            return Ok(false);
        };
        let backend = &self.guest.service.backend;
        let next_sequence = self.watch.resume_at();
        if !backend.is_replaced(generation)? {
            return Ok(false);
        }
        if self.is_within_commit {
            let text = "the node replaced its store before the watch had reported the rest of a commit";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        // Only local stores are replaced, and they answer at once. So the two calls of `wait` do not block.
        let successor = wait(backend.current()?.namespace(namespace, Consistency::Eventual))?;
        // The namespace may have been dropped and created again since the last commit that the watch has
        // reported. The watch must not continue in that other namespace.
        if let Err(error) = successor.files()?.check_not_recreated(next_sequence.saturating_sub(1))
            && error.kind() == ErrorKind::KeyNotFound
        {
            return Err(error);
        }
        let request = WatchRequest { from: Some(next_sequence), ..request.clone() };
        self.watch = wait(self.guest.subscribe(&successor, request, range.clone(), *large_commits))?;
        *generation = successor.generation;
        Ok(true)
    }

    /// The next event or progress report; `None` at the end of the watch.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>>> {
        let event = match self.watch.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(event))) => {
                self.is_within_commit =
                    matches!(&event, Event::Commit(part) if self.watch.resume_at() <= part.sequence);
                Some(event)
            }
            // The store's watch has ended, with or without an error.
            Poll::Ready(end) => {
                let is_resumed = self.resume_in_new_store()?;
                return if is_resumed { self.poll_event(context) } else { Poll::Ready(end.transpose()) };
            }
            Poll::Pending => {
                let Some(timer) = &mut self.progress_timer else { return Poll::Pending };
                // A reader that blocks never gets a new budget from Tokio, so the poll must not depend on it.
                let timer_result = ready!(unconstrained(&mut *timer).poll_unpin(context));
                // The task of the timer fails when the runtime of the server has shut down.
                timer_result.map_err(|_| stopped())?;
                *timer = start_progress_timer(&self.guest);
                self.guest.service.backend.check_member()?;
                Some(Event::Progress(self.watch.resume_at()))
            }
        };
        self.guest.access.check_valid()?;
        Poll::Ready(Ok(event))
    }
}

fn start_progress_timer(guest: &Guest) -> JoinHandle<()> {
    guest.service.host.runtime.spawn(async { tokio::time::sleep(PROGRESS_INTERVAL).await }.boxed())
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
