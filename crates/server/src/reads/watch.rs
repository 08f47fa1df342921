//! Answers a watch request of the wire protocol with a stream of messages.
//!
//! `watch` checks the request and its first commit, and then takes its events from one of two sources:
//!
//! - Usually from a watch of the keyspace, which also waits for new commits.
//! - From the *batch log*, the commits that the store retains, if the request ends at the newest commit
//!   (`until_now`), wants no previous values, and either asks for commits without changes too (`whole_log`)
//!   or goes to a bucket. A bucket is the keyspace without the capability `history`.
//!
//! The stream has these messages:
//!
//! | message | meaning |
//! | --- | --- |
//! | `WatchingFrom` | comes first, and names the first commit |
//! | `Commit`, `Expired` | a commit or a part of it; an expired key |
//! | `ResumeAt` | the commits before this sequence are no longer retained, and the stream continues there |
//! | `ToldBefore` | all commits before this sequence were sent |
//!
//! A large commit is split and joined at three levels:
//!
//! 1. The watch of the keyspace may report the commit in several events.
//! 2. `messages_of_commit` splits each such event into messages of about 1 MiB.
//! 3. The client joins the messages into one event of its own, up to the first message without
//!    `is_continued`.
//!
//! Invariants:
//! - An event is taken from the keyspace only when the receiver is ready for it. A receiver that does not
//!   read therefore occupies only the memory for the handles of one event.
//! - Only the last message of a commit lacks `is_continued`, because the client resumes after that commit.
//! - A long change has a message to itself.

use std::future::ready;
use std::sync::Arc;
use std::task::Poll;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::budget::yielding;
use pentad_keyspace::{
    Commit, Consistency, Error, ErrorKind, Event, Items, Keyspace, Result, Watch, WatchFilter, WatchRequest,
};
use pentad_protocol::wire::{
    self, Change, WatchedCommit, watch_request::Filter, watch_response::Event as Message,
};
use pentad_protocol::{Failure, PAGE_BYTES_MAX};

use super::sizes::bytes_of;

/// Streams the messages for a watch request. `open` opens a watch of the keyspace that reports its progress.
pub(crate) async fn watch<F: Future<Output = Result<Box<dyn Watch>>>>(
    keyspace: Arc<dyn Keyspace>,
    wire::WatchRequest { filter, from, previous, until_now, whole_log }: wire::WatchRequest,
    open: impl FnOnce(WatchRequest) -> F,
) -> Result<Items<wire::WatchResponse>> {
    let has_history = keyspace.capabilities().history;
    let can_read_log = until_now && !previous;
    let allows_whole_log = can_read_log && filter.is_none();
    // A bucket is exempt from this check. It applies the filter below, or opens an ordinary watch.
    if whole_log && has_history && !allows_whole_log {
        let text = "a watch of the whole log must end at the newest commit, cover all keys, and omit \
                    previous values";
        return Err(Failure::invalid(text).into());
    }
    let filter = match filter {
        None => WatchFilter::All,
        Some(Filter::Key(key)) => WatchFilter::Key(key),
        Some(Filter::Prefix(prefix)) => WatchFilter::Prefix(prefix),
    };

    let LogEnds { oldest, end } = log_ends(&*keyspace).await?;
    // The first commit of a store has the sequence 1.
    let first = from.unwrap_or(end).max(1);
    // `skip_lost` makes lost commits an event and not an error. The check of the first commit wants the
    // error, and the running watch wants the event.
    let request = WatchRequest { filter: filter.clone(), from: Some(first), previous, skip_lost: false };
    if !(oldest.min(end)..=end).contains(&first) {
        // The kind is always `NotRetained`: another replica may have the commit, and this one may get it
        // soon. The watch is opened only for the text of its error, because the store explains the cause
        // better.
        let fallback = format!("a watch can begin at the commits {oldest} to {end}, and not at {first}");
        let text = keyspace.watch(request).await.err().map_or(fallback, String::from);
        return Err(Error::new(ErrorKind::NotRetained, text));
    }

    let messages_by_event = if can_read_log && (whole_log || !has_history) {
        messages_from_log(events_of_log(keyspace, first, end).await?, filter, whole_log)
    } else {
        let watch = open(WatchRequest { skip_lost: true, ..request }).await?;
        messages_from_watch(watch, if until_now { end } else { u64::MAX })
    };
    let event_messages = messages_by_event.map_ok(|messages| stream::iter(messages).map(Ok)).try_flatten();
    let messages = stream::iter([Ok(Message::WatchingFrom(first))]).chain(event_messages);
    Ok(messages.map_ok(|event| wire::WatchResponse { event: Some(event) }).boxed())
}

/// The messages for each event of the log that matches `filter`. With `whole_log`, a commit is reported even
/// if none of its changes match.
fn messages_from_log(events: Items<Event>, filter: WatchFilter, whole_log: bool) -> Items<Vec<Message>> {
    // The log of a directory is always ready, so the stream is made to yield. Each change counts as work.
    let events = yielding(events, |event| match event {
        Event::Commit(commit) => commit.changes.len(),
        _ => 0,
    });
    let events = events.try_filter_map(move |mut event| {
        let Event::Commit(commit) = &mut event else { return ready(Ok(Some(event))) };
        commit.changes.retain(|change| filter.matches(&change.key));
        let is_reported = whole_log || !commit.changes.is_empty();
        ready(Ok(is_reported.then_some(event)))
    });
    // The log has whole commits.
    let is_continued = false;
    events.map_ok(move |event| messages_of(event, is_continued)).boxed()
}

/// The range of commits in the batch log.
struct LogEnds {
    /// The oldest retained commit, or `end` if the log is empty.
    oldest: u64,
    /// The sequence that the next commit will get.
    end: u64,
}

async fn log_ends(keyspace: &dyn Keyspace) -> Result<LogEnds> {
    // All namespaces share the log. Ask the main keyspace, because the status of a namespace counts its keys.
    let main = keyspace.find_namespace("", Consistency::Eventual).await?;
    let status = main.as_deref().unwrap_or(keyspace).status(Consistency::Eventual).await?;
    let end = status.sequence + 1;
    Ok(LogEnds { oldest: status.oldest_commit.unwrap_or(end), end })
}

/// The messages for each event of a watch. The stream ends with a `ToldBefore` when the watch has ended, or
/// has reached `end` and would have to wait. So it may also report commits from `end` on, if they are ready.
/// With an `end` of `u64::MAX` the stream waits for new commits.
fn messages_from_watch(watch: Box<dyn Watch>, end: u64) -> Items<Vec<Message>> {
    // `None` once the stream has returned its last item.
    let mut open_watch = Some(watch);
    // Whether the client has got some changes of a commit, and waits for the rest.
    let mut is_within_commit = false;
    Box::pin(stream::poll_fn(move |context| {
        let Some(watch) = &mut open_watch else { return Poll::Ready(None) };
        let last_item = match watch.poll_next_unpin(context) {
            Poll::Pending if watch.resume_at() < end || is_within_commit => return Poll::Pending,
            Poll::Pending | Poll::Ready(None) => Ok(vec![Message::ToldBefore(watch.resume_at())]),
            Poll::Ready(Some(Err(error))) => Err(error),
            // A client discards an unfinished commit only when its stream fails. Its next stream reports the
            // loss.
            Poll::Ready(Some(Ok(Event::Lost(_)))) if is_within_commit => {
                Err(Error::new(ErrorKind::Unavailable, "the rest of a commit is no longer retained"))
            }
            Poll::Ready(Some(Ok(event))) => {
                let was_within_commit = is_within_commit;
                if let Event::Commit(commit) = &event {
                    // The watch passes a commit only with its last part.
                    is_within_commit = watch.resume_at() <= commit.sequence;
                }
                let mut messages = messages_of(event, is_within_commit);
                // Version 0.1.3 also left out `is_continued` within a large range delete. So a client may wait
                // for the next message before it trusts the end of a large commit.
                if was_within_commit && !is_within_commit {
                    messages.push(Message::ToldBefore(watch.resume_at()));
                }
                return Poll::Ready(Some(Ok(messages)));
            }
        };
        open_watch = None;
        Poll::Ready(Some(last_item))
    }))
}

/// The retained commits from `first` up to `end`, including those without changes. A gap in the log becomes
/// an `Event::Lost`, and the last event is an `Event::Progress`.
async fn events_of_log(keyspace: Arc<dyn Keyspace>, first: u64, end: u64) -> Result<Items<Event>> {
    let commits = keyspace.commits(first).await?;
    let start = Some(LogReader { commits, keyspace, next: first, end });
    let events = stream::try_unfold(start, |reader| async move {
        let Some(reader) = reader else { return Ok(None) };
        reader.next_event().await.map(Some)
    });
    Ok(events.boxed())
}

/// The position of `events_of_log`.
struct LogReader {
    commits: Items<Commit>,
    keyspace: Arc<dyn Keyspace>,
    /// The sequence that the next commit has, unless the log has lost it.
    next: u64,
    end: u64,
}

impl LogReader {
    /// Returns the next event, and the reader for the events after it unless it is the last.
    async fn next_event(mut self) -> Result<(Event, Option<Self>)> {
        let item = if self.next < self.end { self.commits.next().await } else { None };
        // The arms that do not return have found a gap: the log has lost the commits before `oldest`.
        let oldest = match item {
            None => return Ok((Event::Progress(self.next.max(self.end)), None)),
            Some(Ok(commit)) if commit.sequence <= self.next => {
                self.next += 1;
                return Ok((Event::Commit(commit), Some(self)));
            }
            Some(Ok(commit)) => commit.sequence,
            Some(Err(error)) if error.kind() == ErrorKind::NotRetained => {
                let LogEnds { oldest, .. } = log_ends(&*self.keyspace).await?;
                // If the log still has the commit, no gap explains the error.
                if oldest <= self.next {
                    return Err(error);
                }
                oldest
            }
            Some(Err(error)) => return Err(error),
        };
        let remaining = self.keyspace.commits(oldest).await?;
        self.commits = remaining;
        self.next = oldest;
        Ok((Event::Lost(oldest), Some(self)))
    }
}

/// The messages of one event. `is_continued` says that a later event has more changes of the same commit.
fn messages_of(event: Event, is_continued: bool) -> Vec<Message> {
    let change = |pentad_keyspace::Change { key, value, deadline, previous }| Change {
        key,
        value,
        deadline_ns: deadline,
        previous,
    };
    match event {
        Event::Commit(commit) => messages_of_commit(
            commit.sequence,
            commit.time,
            commit.changes.into_iter().map(change),
            is_continued,
        ),
        Event::Expired { key, deadline, sequence } => {
            vec![Message::Expired(wire::WatchedExpiry { key, sequence, deadline_ns: deadline })]
        }
        Event::Lost(oldest) => vec![Message::ResumeAt(oldest)],
        Event::Progress(next) => vec![Message::ToldBefore(next)],
    }
}

/// Splits the changes of a commit into messages of at most `PAGE_BYTES_MAX`, or of one longer change. All
/// messages but the last are marked as continued, and `is_continued` is the mark of the last.
fn messages_of_commit(
    sequence: u64,
    time_ns: u64,
    all_changes: impl Iterator<Item = Change>,
    is_continued: bool,
) -> Vec<Message> {
    let part =
        |changes, is_continued| Message::Commit(WatchedCommit { sequence, time_ns, changes, is_continued });
    let mut parts = Vec::new();
    let mut changes = Vec::new();
    let mut bytes = 0;
    for change in all_changes {
        let length = bytes_of(&change);
        if !changes.is_empty() && bytes + length > PAGE_BYTES_MAX {
            parts.push(part(std::mem::take(&mut changes), true));
            bytes = 0;
        }
        bytes += length;
        changes.push(change);
    }
    parts.push(part(changes, is_continued));
    parts
}

#[cfg(test)]
mod tests;
