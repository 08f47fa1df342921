//! `Cursor`: the position of one etcd watch in the log, which it reads through a watch of the store.
//!
//! The task of a gRPC stream owns many cursors, and must not wait for an idle one. So each read has a limit,
//! which is a revision that the node has applied:
//!
//! - A cursor that has not read that far is behind. The read waits for it, and the log wakes the task.
//! - A cursor that has reached the limit is idle. The read returns at once, and leaves a `Readiness` with the
//!   log as its waker. When the log has more, the `Readiness` sends the id of the watch to the task.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_keyspace::tables::plain_watch;
use pentad_keyspace::{self as keyspace, Consistency, ErrorKind, Event, KeyRange, Watch};
use pentad_server::{Guest, Progress};
use tokio::sync::mpsc;
use tonic::Status;

use crate::errors;
use crate::ranges::filter_of;
use crate::revisions::Revisions;
use crate::wire::WatchCreateRequest;

/// The pause before a cursor opens the log again. It gives the node time to replace its store by a snapshot.
const REOPEN_AFTER: Duration = Duration::from_millis(100);

/// The waker of an idle watch. It queues the id of the watch for the task of the stream.
pub(super) struct Readiness {
    pub(super) id: i64,
    /// Keeps the id from being queued twice. The task clears this flag when it takes the id.
    pub(super) is_queued: AtomicBool,
    pub(super) queue: mpsc::UnboundedSender<i64>,
}

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            let _stream_may_have_ended = self.queue.send(self.id);
        }
    }
}

/// An event of the store. It may have keys outside the range, because the store filters by a key or a prefix.
pub(super) struct LogEvent {
    pub(super) revision: i64,
    pub(super) event: Event,
    /// Whether the next event has more changes of the same commit.
    pub(super) is_continued: bool,
}

/// The outcome of a read.
pub(super) enum Step {
    Event(LogEvent),
    /// All revisions up to the limit are read.
    Idle,
    /// The log has ended in a way that loses no event of this watch. It goes on after `Cursor::reopen`.
    Interrupted,
}

/// An item of the store's watch; `None` at its end.
type Item = Option<keyspace::Result<Event>>;

pub(super) struct Cursor {
    pub(super) readiness: Arc<Readiness>,
    log: Box<dyn Watch>,
    /// The numbering of the store that `log` reads.
    revisions: Revisions,
    /// The first revision that the client wants; 0 for the next one.
    start_revision: i64,
    /// An event beyond the limit of the last read. The next read begins with it.
    peeked: Option<LogEvent>,
}

impl Cursor {
    /// Opens the log for a watch of `range`. `now` is the current revision.
    pub(super) async fn open(
        caller: &Guest,
        request: &WatchCreateRequest,
        range: &KeyRange,
        now: i64,
        readiness: Readiness,
    ) -> Result<Self, Status> {
        // A start revision of 0 means the next revision. A watch of a future revision also reads the log from
        // the next revision on, and skips the events before its start.
        let first_revision =
            if (1..=now).contains(&request.start_revision) { request.start_revision } else { now + 1 };
        let revisions = Revisions::of_node(caller);
        // The revision of the empty store has the sequence 0, but the first commit has the sequence 1.
        let first_sequence = revisions.sequence(first_revision).max(1);
        let log = open_log(caller, range, first_sequence, request).await?;
        let start_revision = request.start_revision;
        Ok(Self { readiness: Arc::new(readiness), log, revisions, start_revision, peeked: None })
    }

    /// Opens the log again, at the first commit that it has not reported completely.
    pub(super) async fn reopen(
        &mut self,
        caller: &Guest,
        request: &WatchCreateRequest,
        range: &KeyRange,
    ) -> Result<(), Status> {
        let next_sequence = self.log.resume_at();
        tokio::time::sleep(REOPEN_AFTER).await;
        self.log = open_log(caller, range, next_sequence, request).await?;
        self.revisions = Revisions::of_node(caller);
        Ok(())
    }

    /// Reads the next event up to `last_revision`.
    pub(super) async fn read(&mut self, last_revision: i64) -> Result<Step, Status> {
        let step = match self.peeked.take() {
            Some(event) => Step::Event(event),
            None => self.read_log(last_revision).await?,
        };
        match step {
            Step::Event(event) if event.revision > last_revision => {
                // Keep the event, and ask the task for another read.
                self.peeked = Some(event);
                self.readiness.wake_by_ref();
                Ok(Step::Idle)
            }
            step => Ok(step),
        }
    }

    async fn read_log(&mut self, last_revision: i64) -> Result<Step, Status> {
        if let Some(item) = self.wait_while_behind(self.revisions.sequence(last_revision)).await {
            return self.step_of(item);
        }
        let idle_waker = Arc::clone(&self.readiness).into();
        match self.log.poll_next_unpin(&mut Context::from_waker(&idle_waker)) {
            Poll::Ready(item) => self.step_of(item),
            Poll::Pending => Ok(Step::Idle),
        }
    }

    /// Waits for the next item of the log. Returns `None` instead once the log has passed `last_sequence`.
    async fn wait_while_behind(&mut self, last_sequence: u64) -> Option<Item> {
        let is_behind = |log: &dyn Watch| log.resume_at() <= last_sequence;
        poll_fn(|context| {
            if !is_behind(&*self.log) {
                return Poll::Ready(None);
            }
            match self.log.poll_next_unpin(context) {
                // The log has caught up without an event for this watch.
                Poll::Pending if !is_behind(&*self.log) => Poll::Ready(None),
                polled => polled.map(Some),
            }
        })
        .await
    }

    fn step_of(&self, item: Item) -> Result<Step, Status> {
        let event = match item {
            Some(Ok(event)) => event,
            Some(Err(error)) if !self.can_reopen(error.kind()) => return Err(errors::of(error)),
            Some(Err(_)) | None => return Ok(Step::Interrupted),
        };
        let sequence = match &event {
            Event::Commit(commit) => commit.sequence,
            Event::Expired { sequence, .. } => *sequence,
            // A progress event names the first commit that has not been reported.
            Event::Progress(next) => next.saturating_sub(1),
            Event::Lost(_) => return Err(errors::compacted()),
        };
        // The log passes a commit only with its last part.
        let is_continued = matches!(event, Event::Commit(_)) && self.log.resume_at() <= sequence;
        Ok(Step::Event(LogEvent { revision: self.revisions.revision(sequence), event, is_continued }))
    }

    /// Whether the watch can go on after the log has failed with `kind`.
    fn can_reopen(&self, kind: ErrorKind) -> bool {
        match kind {
            // The node may be replacing its store.
            ErrorKind::Closed => true,
            // Pruned commits do no harm if they precede the start of the watch.
            ErrorKind::NotRetained => self.log.resume_at() < self.revisions.sequence(self.start_revision),
            _ => false,
        }
    }
}

/// Opens a watch of the store at the commit with the sequence `from`. If that commit is pruned but precedes
/// the start revision of `watch`, this moves on towards that start.
///
/// For example, a watch starts at the future commit 100, and its log has failed before commit 20, which is
/// pruned now. If the newest commit is 50, the log opens at 51. The watch needs none of the skipped commits.
async fn open_log(
    caller: &Guest,
    range: &KeyRange,
    mut from: u64,
    watch: &WatchCreateRequest,
) -> Result<Box<dyn Watch>, Status> {
    let revisions = Revisions::of_node(caller);
    // A revision from before a restore counts as compacted.
    if revisions.is_lost(watch.start_revision) {
        return Err(errors::compacted());
    }
    let keys = caller.keyspace();
    let start_sequence = revisions.sequence(watch.start_revision);
    let progress = if watch.progress_notify { Progress::Reported } else { Progress::Silent };
    loop {
        let request =
            keyspace::WatchRequest { filter: filter_of(range), from: Some(from), ..Default::default() };
        let opened = caller.watch_range(request, range.clone(), progress).await;
        // The store refuses to start a watch beyond its next commit.
        let latest_from = start_sequence.min(keys.sequence_seen() + 1);
        match opened {
            Err(error) if error.kind() == ErrorKind::NotRetained && from < latest_from => from = latest_from,
            Err(error) => return Err(errors::of(error)),
            Ok(log) => return Ok(plain_watch(log, &keys, range.clone(), Consistency::Eventual)),
        }
    }
}
