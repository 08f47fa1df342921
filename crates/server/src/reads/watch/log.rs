//! The messages of a watch that reads the batch log, and so ends without waiting.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::budget::yielding;
use pentad_keyspace::{Commit, Consistency, ErrorKind, Event, Items, Keyspace, Result, WatchFilter};

use super::Message;
use super::messages::{Part, messages_of};

/// The commits that a watch reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Commits {
    All,
    /// Only those that change a watched key.
    WithChanges,
}

/// The range of commits in the batch log.
pub(super) struct LogEnds {
    /// The oldest retained commit, or `end` if the log is empty.
    pub(super) oldest: u64,
    /// The sequence that the next commit will get.
    pub(super) end: u64,
}

impl LogEnds {
    pub(super) async fn of(keyspace: &dyn Keyspace) -> Result<Self> {
        // All namespaces share the log. Ask the main keyspace, because the status of a namespace counts its
        // keys.
        let main = keyspace.find_namespace("", Consistency::Eventual).await?;
        let status = main.as_deref().unwrap_or(keyspace).status(Consistency::Eventual).await?;
        let end = status.sequence + 1;
        Ok(Self { oldest: status.oldest_commit.unwrap_or(end), end })
    }
}

/// The messages for each of the `commits` among `sequences`, with the changes that match `filter`.
pub(super) async fn messages(
    keyspace: Arc<dyn Keyspace>,
    sequences: Range<u64>,
    filter: WatchFilter,
    commits: Commits,
) -> Result<Items<Vec<Message>>> {
    // The log of a directory is always ready, so the stream is made to yield. Each change counts as work.
    let events = yielding(events_of_log(keyspace, sequences).await?, |event| match event {
        Event::Commit(commit) => commit.changes.len(),
        _ => 0,
    });
    let events = events.try_filter_map(move |mut event| {
        let Event::Commit(commit) = &mut event else { return ready(Ok(Some(event))) };
        commit.changes.retain(|change| filter.matches(&change.key));
        let is_reported = commits == Commits::All || !commit.changes.is_empty();
        ready(Ok(is_reported.then_some(event)))
    });
    // The log has whole commits.
    Ok(events.map_ok(|event| messages_of(event, Part::Last)).boxed())
}

/// The retained commits among `sequences`, including those without changes. Commits that the log has lost
/// become an `Event::Lost`, and the last event is an `Event::Progress`.
async fn events_of_log(keyspace: Arc<dyn Keyspace>, sequences: Range<u64>) -> Result<Items<Event>> {
    let commits = keyspace.commits(sequences.start).await?;
    let start = Some(LogReader { commits, keyspace, next: sequences.start, end: sequences.end });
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
        // The arms that do not return have found that the log has lost the commits before `oldest`.
        let oldest = match item {
            None => return Ok((Event::Progress(self.next.max(self.end)), None)),
            Some(Ok(commit)) if commit.sequence <= self.next => {
                self.next += 1;
                return Ok((Event::Commit(commit), Some(self)));
            }
            Some(Ok(commit)) => commit.sequence,
            Some(Err(error)) if error.kind() == ErrorKind::NotRetained => {
                let LogEnds { oldest, .. } = LogEnds::of(&*self.keyspace).await?;
                // If the log still has the commit, no loss explains the error.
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
