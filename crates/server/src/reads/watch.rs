//! Answers a watch request of the wire protocol with a stream of messages.
//!
//! `watch` chooses a `Source` for the request, checks its first commit, and passes on the messages of that
//! source:
//!
//! | message | meaning |
//! | --- | --- |
//! | `WatchingFrom` | comes first, and names the first commit |
//! | `Commit`, `Expired` | a commit or a part of it; an expired key |
//! | `ResumeAt` | the commits before this sequence are no longer retained, and the stream continues there |
//! | `ToldBefore` | all commits before this sequence were sent |
//!
//! Invariant: an event is taken from the keyspace only when the receiver is ready for it. A receiver that
//! does not read therefore occupies only the memory for the handles of one event.

mod live;
mod log;
mod messages;

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{Error, ErrorKind, Items, Keyspace, Result, Watch, WatchFilter, WatchRequest};
use pentad_protocol::Failure;
use pentad_protocol::wire::{self, watch_request::Filter, watch_response::Event as Message};

use self::live::LiveMessages;
use self::log::{Commits, LogEnds};

/// Where the events for a request come from.
enum Source {
    /// A watch of the keyspace, which waits for new commits.
    Endless,
    /// A watch of the keyspace, until it has reported the commits that exist now.
    UntilNow,
    /// The batch log, which ends at the newest commit and has no previous values.
    Log(Commits),
}

impl Source {
    /// The source in a store with a history. Only the log has the commits that change no watched key.
    fn in_store(request: &wire::WatchRequest) -> Result<Self> {
        match request {
            wire::WatchRequest { whole_log: false, .. } => Ok(Self::watch_for(request)),
            wire::WatchRequest { until_now: true, previous: false, filter: None, .. } => {
                Ok(Self::Log(Commits::All))
            }
            _ => {
                let text = "a watch of the whole log must end at the newest commit, cover all keys, and omit \
                            previous values";
                Err(Failure::invalid(text).into())
            }
        }
    }

    /// The source in a bucket, which reads its log for every request that the log can answer.
    fn in_bucket(request: &wire::WatchRequest) -> Self {
        if !request.until_now || request.previous {
            return Self::watch_for(request);
        }
        Self::Log(if request.whole_log { Commits::All } else { Commits::WithChanges })
    }

    fn watch_for(request: &wire::WatchRequest) -> Self {
        if request.until_now { Self::UntilNow } else { Self::Endless }
    }
}

/// Streams the messages for a watch request. `open` opens a watch of the keyspace that reports its progress.
pub(crate) async fn watch<F: Future<Output = Result<Box<dyn Watch>>>>(
    keyspace: Arc<dyn Keyspace>,
    request: wire::WatchRequest,
    open: impl FnOnce(WatchRequest) -> F,
) -> Result<Items<wire::WatchResponse>> {
    let source = if keyspace.capabilities().history {
        Source::in_store(&request)?
    } else {
        Source::in_bucket(&request)
    };
    let filter = match request.filter {
        None => WatchFilter::All,
        Some(Filter::Key(key)) => WatchFilter::Key(key),
        Some(Filter::Prefix(prefix)) => WatchFilter::Prefix(prefix),
    };

    let LogEnds { oldest, end } = LogEnds::of(&*keyspace).await?;
    // The first commit of a store has the sequence 1.
    let first = request.from.unwrap_or(end).max(1);
    let request = WatchRequest { filter, from: Some(first), previous: request.previous, skip_lost: true };
    if !(oldest.min(end)..=end).contains(&first) {
        // The kind is always `NotRetained`: another replica may have the commit, and this one may get it
        // soon. The watch is opened only for the text of its error, because the store explains the cause
        // better.
        let fallback = format!("a watch can begin at the commits {oldest} to {end}, and not at {first}");
        let refusal = keyspace.watch(WatchRequest { skip_lost: false, ..request }).await.err();
        return Err(Error::new(ErrorKind::NotRetained, refusal.map_or(fallback, String::from)));
    }

    let messages_by_event = match source {
        Source::Endless => LiveMessages::new(open(request).await?, u64::MAX).boxed(),
        Source::UntilNow => LiveMessages::new(open(request).await?, end).boxed(),
        Source::Log(commits) => log::messages(keyspace, first..end, request.filter, commits).await?,
    };
    let event_messages = messages_by_event.map_ok(|messages| stream::iter(messages).map(Ok)).try_flatten();
    let messages = stream::iter([Ok(Message::WatchingFrom(first))]).chain(event_messages);
    Ok(messages.map_ok(|event| wire::WatchResponse { event: Some(event) }).boxed())
}

#[cfg(test)]
mod tests;
