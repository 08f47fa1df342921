//! The watch of a bucket: reports commits and expiries in order.
//!
//! A watch reads the commits one by one from the batch log. At the end of the log, it waits for the store to
//! change.
//!
//! The log has no expiries, because the writer removes expired entries without a commit. So a watch keeps the
//! deadlines of its keys in memory. It reads them from the store when it opens, which takes a scan of all
//! deadlines unless it watches a single key. It then updates them from each commit. When the next commit, or
//! the clock at the end of the log, has reached a deadline, the watch marks that time as *due*, and reports
//! the keys that have expired by then.
//!
//! Invariants: a watch holds no view between two events. It reports an expiry before the first commit at or
//! after the deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use pentad_keyspace::budget::Budget;
use pentad_keyspace::expiries::Deadlines;
use pentad_keyspace::{
    Commit, Consistency, Error, ErrorKind, Event, Items, Lookup, Result, Watch, WatchFilter, WatchRequest,
};

use super::view::ERRORS_MAX;
use super::{Bucket, unsupported};
use crate::store::{LogReader, RowView};

/// The longest sleep before a deadline. The clock of the store can jump meanwhile.
const SLEEP_MAX: Duration = Duration::from_millis(250);

/// Opens a watch. The future must be polled inside the context of the store's runtime.
pub(super) async fn open(bucket: Bucket, request: WatchRequest) -> Result<Box<dyn Watch>> {
    let WatchRequest { filter, from, previous, skip_lost } = request;
    if previous {
        return Err(unsupported(&bucket.store, "previous values for watches"));
    }
    let view = bucket.current_view(Consistency::Linearizable).await?;
    let next_commit = view.state.sequence + 1;
    // The first commit of a store has the sequence 1.
    let first = from.unwrap_or(next_commit).max(1);
    if first > next_commit {
        let text = format!("commit {first} does not exist yet; the next one will be {next_commit}");
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    if first < view.state.oldest && !skip_lost {
        return Err(not_retained(first, &view));
    }
    let store = bucket.store.clone();
    let next = Arc::new(AtomicU64::new(first));
    let mut watcher = Watcher {
        bucket,
        filter,
        skip_lost,
        next: Arc::clone(&next),
        deadlines: Deadlines::default(),
        loaded_at: 0,
        due_ns: None,
        log: LogReader::default(),
    };
    watcher.load_deadlines(&view).await?;
    let events = event_stream(watcher);
    Ok(Box::new(BucketWatch { events: store.around(events.fuse()).boxed(), next }))
}

/// The events of `watcher`. The stream survives an outage of the object store, up to [`ERRORS_MAX`] errors in
/// a row. Any other error is its last item.
fn event_stream(watcher: Watcher) -> impl Stream<Item = Result<Event>> + Send {
    // The state is the watcher and its number of errors in a row, or `None` after the last item.
    stream::unfold(Some((watcher, 0)), |state| async move {
        let (mut watcher, errors) = state?;
        let event = watcher.next_event().await.transpose()?;
        let errors = match &event {
            Ok(_) => 0,
            Err(error) if error.kind() == ErrorKind::Unavailable => errors + 1,
            Err(_) => ERRORS_MAX,
        };
        let next_state = (errors < ERRORS_MAX).then_some((watcher, errors));
        Some((event, next_state))
    })
}

fn not_retained(sequence: u64, view: &RowView) -> Error {
    let text = format!("commit {sequence} is no longer retained; a watch can begin at {}", view.state.oldest);
    Error::new(ErrorKind::NotRetained, text)
}

/// The watch that the caller holds.
struct BucketWatch {
    events: Items<Event>,
    /// The first commit that was not reported. The [`Watcher`] inside `events` advances it.
    next: Arc<AtomicU64>,
}

impl Stream for BucketWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.poll_next_unpin(context)
    }
}

impl Watch for BucketWatch {
    fn resume_at(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }
}

/// Produces the events of one watch.
struct Watcher {
    bucket: Bucket,
    filter: WatchFilter,
    /// Whether pruned commits cause an `Event::Lost` instead of an error.
    skip_lost: bool,
    /// The first commit that was not reported.
    next: Arc<AtomicU64>,
    /// The deadlines of the watched keys whose expiry was not reported yet.
    deadlines: Deadlines,
    /// The commit at which `deadlines` was read from the store. Only later commits update `deadlines`.
    loaded_at: u64,
    /// The keys with deadlines up to this time must be reported as expired before the next commit.
    due_ns: Option<u64>,
    log: LogReader,
}

impl Watcher {
    /// The next event; `None` after the last commit of a snapshot. A failed call can be repeated.
    async fn next_event(&mut self) -> Result<Option<Event>> {
        let mut budget = Budget::default();
        loop {
            // Yield to other tasks now and then, because reading a cached commit never waits.
            poll_fn(|context| budget.spend(context)).await;
            let next = self.next.load(Ordering::Relaxed);

            // 1. Report the expiries that are due.
            if let Some(due_ns) = self.due_ns
                && let Some((deadline, key)) = self.deadlines.pop_due(due_ns)
            {
                return Ok(Some(Event::Expired { key, deadline, sequence: next - 1 }));
            }

            // 2. Read the next commit, or wait for it.
            let view = self.bucket.main_view(Consistency::Eventual).await?;
            let oldest = view.state.oldest;
            if next < oldest {
                if !self.skip_lost {
                    return Err(not_retained(next, &view));
                }
                // The skipped commits may have changed deadlines.
                self.load_deadlines(&view.enter(self.bucket.space).await?).await?;
                self.next.store(oldest, Ordering::Relaxed);
                return Ok(Some(Event::Lost(oldest)));
            }
            let Some(logged) = view.commit_from(&mut self.log, next).await? else {
                if self.bucket.is_fixed() {
                    return Ok(None);
                }
                // The watch of a dropped namespace fails here, after the last changes of that namespace.
                let view = self.bucket.enter(view).await?;
                self.wait(view).await?;
                continue;
            };

            // 3. If keys have expired by the time of this commit, report them first, and read the commit
            //    again. The deadlines describe the state at `loaded_at`, so they say nothing about the
            //    commits up to it.
            let time = logged.time_ns;
            let is_after_load = next > self.loaded_at;
            if is_after_load && self.deadlines.first().is_some_and(|deadline| deadline <= time) {
                self.mark_due(view, time).await?;
                continue;
            }

            // 4. Update the deadlines from the commit, and report it if it changes a watched key.
            budget.spend_polls(logged.changes.len());
            let changes = view.changes(logged, self.bucket.space, |key| self.filter.matches(key)).await?;
            if is_after_load {
                self.due_ns = None;
                for change in &changes {
                    self.deadlines.set(&change.key, change.deadline);
                }
            }
            self.next.store(next + 1, Ordering::Relaxed);
            if !changes.is_empty() {
                return Ok(Some(Event::Commit(Commit { sequence: next, time, changes })));
            }
        }
    }

    /// At the end of the log: waits until the store has a newer state than `view`, or until the first
    /// deadline. If that deadline has passed already, this marks it as due. It may return early, so the
    /// caller looks again.
    async fn wait(&mut self, view: RowView) -> Result<()> {
        let seen = view.state;
        let now_ns = view.now_ns;
        drop(view);
        let store = &self.bucket.store;
        match self.deadlines.first() {
            None => store.changed(seen).await?,
            Some(deadline) if deadline > now_ns => {
                let sleep = Duration::from_nanos(deadline - now_ns).min(SLEEP_MAX);
                // A timeout is no error.
                tokio::time::timeout(sleep, store.changed(seen)).await.unwrap_or(Ok(()))?;
            }
            Some(_) => {
                // The deadline has passed, but a commit that is not visible yet may have renewed the key. So
                // catch up, and let the key expire only if there is no new commit.
                let view = self.bucket.main_view(Consistency::Linearizable).await?;
                if view.state.sequence == seen.sequence {
                    self.mark_due(view, now_ns).await?;
                }
            }
        }
        Ok(())
    }

    /// Makes the deadlines up to `time_ns` due. The keys of a dropped namespace do not expire.
    async fn mark_due(&mut self, view: RowView, time_ns: u64) -> Result<()> {
        if view.enter(self.bucket.space).await?.is_dropped() {
            self.deadlines = Deadlines::default();
            // No further commit adds a deadline.
            self.loaded_at = u64::MAX;
        }
        self.due_ns = Some(time_ns);
        Ok(())
    }

    /// Reads the deadlines of the watched keys from `view`.
    async fn load_deadlines(&mut self, view: &RowView) -> Result<()> {
        let mut deadlines = Deadlines::default();
        match &self.filter {
            // The time of a snapshot stands still, so none of its keys expires.
            _ if self.bucket.is_fixed() => {}
            WatchFilter::Key(key) => {
                let deadline = view.find(Lookup::Key(key)).await?.and_then(|entry| entry.deadline());
                deadlines.set(key, deadline);
            }
            WatchFilter::All | WatchFilter::Prefix(_) => {
                let add_if_watched = |key: &[u8], deadline| {
                    if self.filter.matches(key) {
                        deadlines.set(key, Some(deadline));
                    }
                };
                view.deadlines(add_if_watched).await?;
            }
        }
        self.deadlines = deadlines;
        self.loaded_at = view.state.sequence;
        self.due_ns = None;
        Ok(())
    }
}
