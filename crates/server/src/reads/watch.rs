//! Turns a watch of the keyspace into a stream of messages.
//!
//! Invariants:
//! - An event is taken from the keyspace only when the receiver is ready for it. A receiver that does not read
//!   therefore occupies only the memory for the handles of one event.
//! - A large commit is split into consecutive messages. A long change has a message to itself.
//! - If the log no longer has the receiver's position, the stream reports that and continues.

use std::future::ready;
use std::sync::Arc;
use std::task::Poll;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::budget::yielding;
use pentad_keyspace::{
    Consistency, Error, ErrorKind, Event, Items, Keyspace, Result, Watch, WatchFilter, WatchRequest,
};
use pentad_protocol::wire::{
    self, Change, WatchedCommit, watch_request::Filter, watch_response::Event as Message,
};
use pentad_protocol::{Failure, PAGE_BYTES_MAX};

use super::sizes::bytes_of;

/// The delete of a larger range reaches a client in events of this many changes.
const EVENT_CHANGES_MAX: usize = 1 << 20;

/// Streams the messages for a watch request. `open` opens a watch of the keyspace that reports its progress.
pub(crate) async fn watch<F: Future<Output = Result<Box<dyn Watch>>>>(
    keyspace: Arc<dyn Keyspace>,
    wire::WatchRequest { filter, from, previous, until_now, whole_log }: wire::WatchRequest,
    open: impl FnOnce(WatchRequest) -> F,
) -> Result<Items<wire::WatchResponse>> {
    let has_history = keyspace.capabilities().history;
    if whole_log && has_history && !(until_now && !previous && filter.is_none()) {
        let text = "a watch of the whole log must end at the newest commit, cover all keys, and omit previous values";
        return Err(Failure::invalid(text).into());
    }
    let filter = match filter {
        None => WatchFilter::All,
        Some(Filter::Key(key)) => WatchFilter::Key(key),
        Some(Filter::Prefix(prefix)) => WatchFilter::Prefix(prefix),
    };
    let LogEnds { oldest, end } = log_ends(&*keyspace).await?;
    let first = from.unwrap_or(end).max(1);
    let request = WatchRequest { filter: filter.clone(), from: Some(first), previous, skip_lost: false };
    if !(oldest.min(end)..=end).contains(&first) {
        // Another replica may have the commit, and this one may get it soon. The store has the better words.
        let own = format!("a watch can begin at the commits {oldest} to {end}, and not at {first}");
        let text = keyspace.watch(request).await.err().map_or(own, String::from);
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    let messages = if until_now && !previous && (whole_log || !has_history) {
        messages_from_log(logged(keyspace, first, end).await?, filter, whole_log)
    } else {
        let watch = open(WatchRequest { skip_lost: true, ..request }).await?;
        watched(watch, if until_now { end } else { u64::MAX })
    };
    let messages = messages.map_ok(|messages| stream::iter(messages).map(Ok)).try_flatten();
    let messages = stream::iter([Ok(Message::WatchingFrom(first))]).chain(messages);
    Ok(messages.map_ok(|event| wire::WatchResponse { event: Some(event) }).boxed())
}

/// The messages for each event of the log that matches `filter`. With `whole_log`, a commit is reported even if
/// none of its changes match.
fn messages_from_log(events: Items<Event>, filter: WatchFilter, whole_log: bool) -> Items<Vec<Message>> {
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
    events.map_ok(|event| messages_of(event, false)).boxed()
}

struct LogEnds {
    /// The oldest retained commit, or `end` if the log is empty.
    oldest: u64,
    /// The sequence that the next commit will get.
    end: u64,
}

async fn log_ends(keyspace: &dyn Keyspace) -> Result<LogEnds> {
    // A namespace would count its keys.
    let main = keyspace.find_namespace("", Consistency::Eventual).await?;
    let status = main.as_deref().unwrap_or(keyspace).status(Consistency::Eventual).await?;
    let end = status.sequence + 1;
    Ok(LogEnds { oldest: status.oldest_commit.unwrap_or(end), end })
}

/// The messages for each event of a watch, until it has reached `end` and would have to wait.
fn watched(watch: Box<dyn Watch>, end: u64) -> Items<Vec<Message>> {
    let mut open = Some(watch);
    // The changes that the client holds of an incomplete event.
    let mut sent = 0_usize;
    Box::pin(stream::poll_fn(move |context| {
        let Some(watch) = &mut open else { return Poll::Ready(None) };
        let last = match watch.poll_next_unpin(context) {
            Poll::Pending if watch.resume_at() < end || sent > 0 => return Poll::Pending,
            Poll::Pending | Poll::Ready(None) => Ok(vec![Message::ToldBefore(watch.resume_at())]),
            Poll::Ready(Some(Err(error))) => Err(error),
            // A client discards these changes only with its stream. The next stream reports the loss.
            Poll::Ready(Some(Ok(Event::Lost(_)))) if sent > 0 => {
                Err(Error::new(ErrorKind::Unavailable, "the rest of a commit is no longer retained"))
            }
            Poll::Ready(Some(Ok(event))) => {
                if let Event::Commit(commit) = &event {
                    sent += commit.changes.len();
                    let only_deletes = commit.changes.iter().all(|change| change.value.is_none());
                    if watch.resume_at() > commit.sequence
                        || (only_deletes && sent.is_multiple_of(EVENT_CHANGES_MAX))
                    {
                        sent = 0;
                    }
                }
                return Poll::Ready(Some(Ok(messages_of(event, sent > 0))));
            }
        };
        open = None;
        Poll::Ready(Some(last))
    }))
}

/// The retained commits from `first` up to `end`, also those without changes.
async fn logged(keyspace: Arc<dyn Keyspace>, first: u64, end: u64) -> Result<Items<Event>> {
    let start = Some((keyspace.commits(first).await?, keyspace, first));
    let events = stream::try_unfold(start, move |state| async move {
        let Some((mut commits, keyspace, next)) = state else { return Ok(None) };
        let item = if next < end { commits.next().await } else { None };
        // Unless the log continues with the commit `next`, it has lost the commits before `oldest`.
        let oldest = match item {
            None => return Ok(Some((Event::Progress(next.max(end)), None))),
            Some(Ok(commit)) if commit.sequence <= next => {
                return Ok(Some((Event::Commit(commit), Some((commits, keyspace, next + 1)))));
            }
            Some(Ok(commit)) => commit.sequence,
            Some(Err(error)) if error.kind() == ErrorKind::NotRetained => {
                let LogEnds { oldest, .. } = log_ends(&*keyspace).await?;
                if oldest <= next {
                    return Err(error);
                }
                oldest
            }
            Some(Err(error)) => return Err(error),
        };
        let remaining = keyspace.commits(oldest).await?;
        Ok(Some((Event::Lost(oldest), Some((remaining, keyspace, oldest)))))
    });
    Ok(events.boxed())
}

fn messages_of(event: Event, is_continued: bool) -> Vec<Message> {
    let change = |pentad_keyspace::Change { key, value, deadline, previous }| Change {
        key,
        value,
        deadline_ns: deadline,
        previous,
    };
    match event {
        Event::Commit(commit) => {
            in_parts(commit.sequence, commit.time, commit.changes.into_iter().map(change), is_continued)
        }
        Event::Expired { key, deadline, sequence } => {
            vec![Message::Expired(wire::WatchedExpiry { key, sequence, deadline_ns: deadline })]
        }
        Event::Lost(oldest) => vec![Message::ResumeAt(oldest)],
        Event::Progress(next) => vec![Message::ToldBefore(next)],
    }
}

/// The messages of a commit.
fn in_parts(
    sequence: u64,
    time_ns: u64,
    all: impl Iterator<Item = Change>,
    is_continued: bool,
) -> Vec<Message> {
    let part =
        |changes, is_continued| Message::Commit(WatchedCommit { sequence, time_ns, changes, is_continued });
    let mut parts = Vec::new();
    let mut changes = Vec::new();
    let mut bytes = 0;
    for change in all {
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
