//! Watches of a bucket. A watch reads the batch log, and waits for the next visible state at its end.
//!
//! A watch keeps the deadlines of its keys in memory. Unless it watches one key, it reads all deadlines of the store
//! when it opens.
//!
//! Invariants: a watch holds no view between two events. It keeps the deadlines of its keys itself, because the writer
//! removes expired entries without a commit. It reports an expiry before the first commit at or after the deadline.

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
use crate::store::{LogReader, View};

/// The longest sleep before a deadline. The clock of the store can jump meanwhile.
const SLEEP_MAX: Duration = Duration::from_millis(250);

/// Opens a watch. The future must be polled inside the context of the store's runtime.
pub(super) async fn open(bucket: Bucket, request: WatchRequest) -> Result<Box<dyn Watch>> {
    let WatchRequest { filter, from, previous, skip_lost } = request;
    if previous {
        return Err(unsupported(&bucket.store, "previous values for watches"));
    }
    let view = bucket.now(Consistency::Linearizable).await?;
    let coming = view.state.sequence + 1;
    let first = from.unwrap_or(coming).max(1);
    if first > coming {
        let text = format!("commit {first} does not exist yet; the next one will be {coming}");
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    if first < view.state.oldest && !skip_lost {
        return Err(lost(first, &view));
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
    let events = stream::unfold(Some((watcher, 0)), |state| async move {
        let (mut watcher, errors) = state?;
        let event = watcher.event().await.transpose()?;
        let errors = match &event {
            Ok(_) => 0,
            Err(error) if error.kind() == ErrorKind::Unavailable => errors + 1,
            Err(_) => ERRORS_MAX,
        };
        Some((event, (errors < ERRORS_MAX).then_some((watcher, errors))))
    });
    Ok(Box::new(BucketWatch { events: store.around(events.fuse()).boxed(), next }))
}

fn lost(sequence: u64, view: &View) -> Error {
    let text = format!("commit {sequence} is no longer retained; a watch can begin at {}", view.state.oldest);
    Error::new(ErrorKind::NotRetained, text)
}

struct BucketWatch {
    events: Items<Event>,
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

struct Watcher {
    bucket: Bucket,
    filter: WatchFilter,
    skip_lost: bool,
    /// The first commit that was not reported.
    next: Arc<AtomicU64>,
    deadlines: Deadlines,
    /// The commit whose state the deadlines were read from. Only later commits change them.
    loaded_at: u64,
    /// The time up to which keys have expired before the next commit.
    due_ns: Option<u64>,
    log: LogReader,
}

impl Watcher {
    /// The next event; `None` after the last commit of a snapshot. A failed call can be repeated.
    async fn event(&mut self) -> Result<Option<Event>> {
        let mut budget = Budget::default();
        loop {
            // Cached commits are always ready.
            poll_fn(|context| budget.spend(context)).await;
            let next = self.next.load(Ordering::Relaxed);
            if let Some((deadline, key)) = self.due_ns.and_then(|time| self.deadlines.pop_due(time)) {
                return Ok(Some(Event::Expired { key, deadline, sequence: next - 1 }));
            }
            let view = self.bucket.root(Consistency::Eventual).await?;
            let oldest = view.state.oldest;
            if next < oldest {
                if !self.skip_lost {
                    return Err(lost(next, &view));
                }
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
            let time = logged.time_ns;
            // The deadlines already include the commits up to `loaded_at`.
            let is_new = next > self.loaded_at;
            if is_new && self.deadlines.first().is_some_and(|deadline| deadline <= time) {
                self.expire(view, time).await?;
                continue;
            }
            budget.spend_polls(logged.changes.len());
            let changes = view.changes(logged, self.bucket.space, |key| self.filter.matches(key)).await?;
            if is_new {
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

    /// Waits for the state after `view`, or for the first deadline.
    async fn wait(&mut self, view: View) -> Result<()> {
        let seen = view.state;
        let now_ns = view.now_ns;
        drop(view);
        let store = &self.bucket.store;
        match self.deadlines.first() {
            None => store.changed(seen).await?,
            Some(deadline) if deadline > now_ns => {
                let left = Duration::from_nanos(deadline - now_ns).min(SLEEP_MAX);
                tokio::time::timeout(left, store.changed(seen)).await.unwrap_or(Ok(()))?;
            }
            Some(_) => {
                // A commit that a reader has not seen yet may have renewed the key.
                let view = self.bucket.root(Consistency::Linearizable).await?;
                if view.state.sequence == seen.sequence {
                    self.expire(view, now_ns).await?;
                }
            }
        }
        Ok(())
    }

    /// Makes the deadlines up to `time_ns` due. The keys of a dropped namespace do not expire.
    async fn expire(&mut self, view: View, time_ns: u64) -> Result<()> {
        if view.enter(self.bucket.space).await?.is_dropped() {
            self.deadlines = Deadlines::default();
            self.loaded_at = u64::MAX;
        }
        self.due_ns = Some(time_ns);
        Ok(())
    }

    /// Reads the deadlines of the watched keys from `view`.
    async fn load_deadlines(&mut self, view: &View) -> Result<()> {
        let mut deadlines = Deadlines::default();
        match &self.filter {
            // The time of a snapshot stands still.
            _ if self.bucket.is_fixed() => {}
            WatchFilter::Key(key) => {
                deadlines.set(key, view.find(Lookup::Key(key)).await?.and_then(|entry| entry.deadline()));
            }
            WatchFilter::All | WatchFilter::Prefix(_) => {
                let each = |key: &[u8], deadline| {
                    if self.filter.matches(key) {
                        deadlines.set(key, Some(deadline));
                    }
                };
                view.deadlines(each).await?;
            }
        }
        self.deadlines = deadlines;
        self.loaded_at = view.state.sequence;
        self.due_ns = None;
        Ok(())
    }
}
