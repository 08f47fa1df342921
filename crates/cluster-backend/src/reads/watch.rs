//! Turns a watch of the engine into a stream of messages.
//!
//! Invariants:
//! - An event is taken from the engine only when the receiver is ready for it. A receiver that does not read
//!   therefore occupies only the memory for the handles of one commit.
//! - A large commit is split into consecutive messages. A long change has a message to itself.
//! - If the log no longer has the receiver's position, the stream reports that and continues.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use pentad_client::wire::watch_response::Event;
use pentad_client::wire::{Change, WatchRequest, WatchResponse, WatchedCommit, WatchedExpiry, watch_request};
use pentad_client::{Failure, FailureKind, PAGE_BYTES_MAX};
use pentad_engine::{
    CommitRecord, Commits, ErrorKind, Result, Sequence, Store, Watch, WatchEvent, WatchFilter, WatchedChange,
};

use super::view::bytes_of;
use crate::env;
use crate::error::failure_of;
use crate::planted::{Bug, planted};

/// The interval of progress reports while there are no events.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The messages of one watch. Poll it within a Tokio runtime.
#[derive(Debug)]
pub(crate) struct Watching {
    watch: Watch,
    until_now: bool,
    /// Replaces the events of the watch: has every commit, including those without changes.
    whole_log: Option<WholeLog>,
    /// Messages to send before the next event.
    due: VecDeque<Event>,
    tick: env::Interval,
    resolve: bool,
}

impl Watching {
    /// Starts to watch `store`.
    pub(crate) fn new(store: &Store, request: WatchRequest) -> Result<Self, Failure> {
        let is_plain = request.until_now && !request.previous && request.filter.is_none();
        if request.whole_log && !is_plain {
            let text = "a watch of the whole log must end at the newest commit, cover all keys, and omit previous \
                 values";
            return Err(Failure::invalid(text));
        }
        let filter = match request.filter {
            None => WatchFilter::All,
            Some(watch_request::Filter::Key(key)) => WatchFilter::Key(key),
            Some(watch_request::Filter::Prefix(prefix)) => WatchFilter::Prefix(prefix),
        };
        let from = request.from.filter(|_| !planted(Bug::WatchResumesAtPresent));
        let watch = match store.watch(filter, from.map(Sequence)) {
            // Another replica may have the commit, and this one may get it soon.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                return Err(Failure::new(FailureKind::Pruned, error.to_string()));
            }
            watch => watch.map_err(|error| failure_of(&error))?,
        };
        let watch = if request.previous { watch.with_previous() } else { watch };
        let whole_log = request.whole_log.then(|| WholeLog::new(store, watch.resume_at())).transpose();
        let whole_log = whole_log.map_err(|error| failure_of(&error))?;
        let mut tick = env::interval(PROGRESS_EVERY);
        tick.reset();
        let due = VecDeque::from([Event::WatchingFrom(watch.resume_at().0)]);
        Ok(Self { watch, until_now: request.until_now, whole_log, due, tick, resolve: false })
    }

    /// The commit before which everything was sent.
    fn sent_before(&self) -> Event {
        let next = self.whole_log.as_ref().map_or_else(|| self.watch.resume_at(), |log| log.next);
        Event::ToldBefore(next.0)
    }

    /// The next event of the engine, if there is one.
    fn take(&mut self, context: &mut Context<'_>) -> Poll<Option<pentad_engine::Result<WatchEvent>>> {
        if let Some(log) = &mut self.whole_log {
            return Poll::Ready(log.take());
        }
        if self.until_now {
            return Poll::Ready(self.watch.try_next().transpose());
        }
        self.watch.poll_next(context)
    }

    fn push_event(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Commit(commit) => {
                self.due.extend(in_parts(
                    commit.sequence.0,
                    commit.time.0,
                    commit.changes.into_iter().map(change_of),
                ));
            }
            WatchEvent::Expired { key, deadline, sequence } => {
                let expired = WatchedExpiry { key, sequence: sequence.0, deadline_ns: deadline.0 };
                self.due.push_back(Event::Expired(expired));
            }
            _ => {}
        }
    }

    /// Handles an error of the engine: reports the position where the watch continues, or fails.
    fn push_error(&mut self, error: &pentad_engine::Error) -> Result<(), Failure> {
        if error.kind() != ErrorKind::NotRetained {
            return Err(failure_of(error));
        }
        let resume_at = match &mut self.whole_log {
            Some(log) => log.skip_lost().map_err(|error| failure_of(&error))?,
            None => self.watch.skip_lost(),
        };
        self.due.push_back(Event::ResumeAt(resume_at.0));
        Ok(())
    }
}

impl Stream for Watching {
    type Item = Result<WatchResponse, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(event) = self.due.pop_front() {
                self.tick.reset();
                return Poll::Ready(Some(Ok(WatchResponse { event: Some(event) })));
            }
            if self.resolve {
                return Poll::Ready(None);
            }
            let sent = match self.take(context) {
                Poll::Ready(Some(Ok(event))) => {
                    self.push_event(event);
                    Ok(())
                }
                Poll::Ready(Some(Err(error))) => self.push_error(&error),
                Poll::Ready(None) => {
                    self.resolve = true;
                    let sent_before = self.sent_before();
                    self.due.push_back(sent_before);
                    Ok(())
                }
                Poll::Pending => {
                    ready!(self.tick.poll_tick(context));
                    let sent_before = self.sent_before();
                    self.due.push_back(sent_before);
                    Ok(())
                }
            };
            if let Err(failure) = sent {
                self.resolve = true;
                return Poll::Ready(Some(Err(failure)));
            }
        }
    }
}

/// Converts a change to a message.
fn change_of(change: WatchedChange) -> Change {
    let value = change.value.map(Bytes::from);
    let previous = change.previous.map(Bytes::from);
    let deadline_ns = change.deadline.map(|deadline| deadline.0);
    Change { key: change.key, value, deadline_ns, previous }
}

/// Lists every retained commit, also those without changes, up to the last one that existed at the start.
#[derive(Debug)]
struct WholeLog {
    store: Store,
    commits: Commits,
    /// The first of these commits.
    next: Sequence,
}

impl WholeLog {
    fn new(store: &Store, from: Sequence) -> Result<Self> {
        Ok(Self { store: store.clone(), commits: store.commits(from)?, next: from })
    }

    fn take(&mut self) -> Option<Result<WatchEvent>> {
        let record = self.commits.next()?;
        Some(record.map(|CommitRecord { sequence, time, changes, .. }| {
            self.next = sequence.next();
            let change = |(key, value)| WatchedChange { key, value, deadline: None, previous: None };
            let changes = changes.into_iter().map(change).collect();
            WatchEvent::Commit(pentad_engine::WatchedCommit { sequence, time, changes })
        }))
    }

    /// Continues with the oldest retained commit.
    fn skip_lost(&mut self) -> Result<Sequence> {
        let oldest = self.store.oldest_batch().unwrap_or_else(|| self.store.sequence().next());
        *self = Self::new(&self.store, self.next.max(oldest))?;
        Ok(self.next)
    }
}

/// The messages of a commit.
pub(crate) fn in_parts(sequence: u64, time_ns: u64, all: impl Iterator<Item = Change>) -> Vec<Event> {
    let part =
        |changes, is_continued| Event::Commit(WatchedCommit { sequence, time_ns, changes, is_continued });
    let (mut parts, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
    for change in all {
        let length = bytes_of(&change);
        if !changes.is_empty() && bytes + length > PAGE_BYTES_MAX {
            parts.push(part(std::mem::take(&mut changes), true));
            bytes = 0;
        }
        bytes += length;
        changes.push(change);
    }
    parts.push(part(changes, false));
    parts
}

#[cfg(test)]
mod tests;
