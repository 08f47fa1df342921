//! `Watch` and `AsyncWatch`, the changes of a store as a blocking iterator and as a stream.
//!
//! `Store::watch` gets a stream of events from its backend, a `pentad_keyspace::Watch`. Both types here read
//! that stream through `Watch::next_event`, which skips the events of progress. The module `closing` ends the
//! stream when the store closes.

mod closing;

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Error, Event, Result, wait, wait_for};

pub(crate) use self::closing::OpenWatches;
#[cfg(any(feature = "directory", feature = "object"))]
pub(crate) use self::closing::Writers;

/// The changes to some keys, in the order of their commits. [`Iterator::next`] waits for the next one.
///
/// It leaves out [`Event::Progress`], which only a cluster sends. If it cannot go on, an error is its last
/// item.
///
/// If you drop the last handle of a store that nobody else can write, the watch reports the remaining
/// commits, and ends with [`Closed`](crate::ErrorKind::Closed).
///
/// ```
/// use pentad_any::{Event, Store, WatchFilter};
///
/// let store = Store::in_memory()?;
/// let mut users = store.watch(WatchFilter::prefix("user:"), None)?;
/// store.put("user:1", "Ada")?;
/// assert!(matches!(users.next(), Some(Ok(Event::Commit(commit))) if commit.changes[0].key == "user:1"));
/// # Ok::<(), pentad_any::Error>(())
/// ```
pub struct Watch {
    events: Box<dyn pentad_keyspace::Watch>,
    /// The last item, if it was an error. `next_timeout` repeats this error after the end of the stream.
    failure: Option<Error>,
}

/// [`Watch`] as a [`Stream`]. Dropping the future of an item loses no event. Dropping the stream ends the
/// watch.
#[derive(Debug)]
pub struct AsyncWatch(
    pub(crate) Watch,
    /// Makes the stream yield now and then, because a stream that is always ready would starve other tasks.
    Budget,
);

impl Watch {
    /// The next event, or `None` if there is none within `time`, or the store cannot change. If an error has
    /// ended the watch, every call returns that error.
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<Event>> {
        let Some(item) = wait_for(self.next_event(), time) else {
            // The time is up.
            return Ok(None);
        };
        if let Some(event) = item {
            return event.map(Some);
        }
        // The stream has ended.
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(None),
        }
    }

    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.events.resume_at()
    }

    /// The watch as an asynchronous stream.
    pub fn into_stream(self) -> Box<dyn pentad_keyspace::Watch> {
        self.events
    }

    /// The next item other than `Event::Progress`; `None` at the end of the stream.
    async fn next_event(&mut self) -> Option<Result<Event>> {
        loop {
            let event = self.events.next().await?;
            self.failure = event.as_ref().err().cloned();
            if !matches!(event, Ok(Event::Progress(_))) {
                return Some(event);
            }
        }
    }
}

impl Iterator for Watch {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Result<Event>> {
        wait(self.next_event())
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("resume_at", &self.resume_at()).finish_non_exhaustive()
    }
}

impl AsyncWatch {
    pub(crate) fn new(events: Box<dyn pentad_keyspace::Watch>) -> Self {
        Self(Watch { events, failure: None }, Budget::default())
    }

    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }
}

impl Stream for AsyncWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self(watch, budget) = &mut *self;
        ready!(budget.spend(context));
        // The future of `next_event` keeps no state of its own, so each poll can make a new one.
        std::pin::pin!(watch.next_event()).poll(context)
    }
}
