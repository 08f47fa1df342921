//! Watches of a key or a prefix. `start` opens a watch of Pentad, and translates its events for d-engine:
//!
//! | event of Pentad | responses of d-engine |
//! | --- | --- |
//! | a commit | one `PUT` or `DELETE` for each changed key |
//! | progress | `PROGRESS`, at most every 30 seconds |
//! | lost commits | `CANCELED`, and the end of the stream |
//! | an expiry | none |
//!
//! A *revision* of d-engine is the sequence of a commit.
//!
//! Invariant: a watch has no silent gap. If the log drops a commit before it was sent, the watch ends with a
//! `CANCELED` event.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::tables::plain_watch;
use pentad_keyspace::{self as keyspace, Bytes, Change, Event, Items, Result, WatchFilter};
use pentad_protocol::ErrorCode;
use pentad_server::Guest;
use tokio::time::Instant;

use crate::wire::{EventType, WatchRequest, WatchResponse};

/// The minimum time between two `PROGRESS` events, as in d-engine.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Starts a watch. It reports every commit after this call has returned.
pub(crate) async fn start(caller: &Guest, request: WatchRequest) -> Result<Items<WatchResponse>> {
    let WatchRequest { key, prefix, prev_kv } = request;
    let filter = if prefix { WatchFilter::prefix(&key) } else { WatchFilter::key(&key) };
    // With `skip_lost`, lost commits arrive as an event instead of an error.
    let request = keyspace::WatchRequest { filter, from: None, previous: prev_kv, skip_lost: true };
    // Each change is a response of its own, so the parts of a large commit need no joining.
    let mut events = caller.watch_in_parts("", request).await?;
    if prefix {
        let range = keyspace::KeyRange::prefix(&key);
        events = plain_watch(events, &caller.keyspace(), range, keyspace::Consistency::Eventual);
    }
    Ok(translate(key, events.boxed(), Instant::now() + PROGRESS_INTERVAL))
}

/// Converts the events of a watch to those of d-engine. No `PROGRESS` event comes before `next_progress_at`.
fn translate(key: Bytes, events: Items<Event>, next_progress_at: Instant) -> Items<WatchResponse> {
    let translator = Translator { key, events, next_progress_at };
    let groups = stream::try_unfold(translator, |mut translator: Translator| async move {
        let Some(event) = translator.events.try_next().await? else { return Result::<_>::Ok(None) };
        let responses = translator.responses_for(event);
        Ok(Some((stream::iter(responses).map(Ok), translator)))
    });
    groups.try_flatten().boxed()
}

/// The state of one watch between two events.
struct Translator {
    /// The watched key or prefix.
    key: Bytes,
    events: Items<Event>,
    /// The earliest time for the next `PROGRESS` event.
    next_progress_at: Instant,
}

impl Translator {
    fn responses_for(&mut self, event: Event) -> Vec<WatchResponse> {
        match event {
            Event::Commit(commit) => {
                let revision = commit.sequence;
                commit.changes.into_iter().map(|change| response_for_change(change, revision)).collect()
            }
            Event::Lost(_) => {
                // Dropping the events ends the watch after this response.
                self.events = stream::empty().boxed();
                let error = ErrorCode::WatchBufferOverflow.into();
                vec![WatchResponse { error, ..self.notice(EventType::Canceled) }]
            }
            Event::Progress(next_sequence) if Instant::now() >= self.next_progress_at => {
                self.next_progress_at = Instant::now() + PROGRESS_INTERVAL;
                // d-engine names the last reported commit, and Pentad names the commit after it.
                let revision = next_sequence.saturating_sub(1);
                vec![WatchResponse { revision, ..self.notice(EventType::Progress) }]
            }
            // The protocol has no event for an expiry: `DELETE` means an explicit delete.
            Event::Expired { .. } | Event::Progress(_) => Vec::new(),
        }
    }

    /// A response that concerns the whole watch, and no changed key.
    fn notice(&self, kind: EventType) -> WatchResponse {
        WatchResponse { key: self.key.clone(), event_type: kind.into(), ..WatchResponse::default() }
    }
}

fn response_for_change(change: Change, revision: u64) -> WatchResponse {
    let kind = if change.value.is_some() { EventType::Put } else { EventType::Delete };
    WatchResponse {
        key: change.key,
        value: change.value.unwrap_or_default(),
        event_type: kind.into(),
        error: ErrorCode::Success.into(),
        revision,
        prev_value: change.previous.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use pentad_cluster_backend::Node;
    use pentad_keyspace::Batch;

    use super::*;

    /// The node reads a large commit in parts.
    #[tokio::test]
    async fn each_key_of_a_large_commit_is_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::builder(directory.path()).start().unwrap();
        node.ready(Duration::from_secs(60)).await.unwrap();
        let keys = Vec::from_iter((0..5_000).map(|number| format!("/{number:04}")));
        let mut batch = Batch::new();
        for key in &keys {
            batch.put(key, "old");
        }
        node.keyspace().commit(batch).await.unwrap();
        let request = WatchRequest { key: "/".into(), prefix: true, prev_kv: true };
        let responses = start(node.server().owner(), request).await.unwrap();
        let mut batch = Batch::new();
        batch.delete_prefix("/").put(&keys[0], "new");
        node.keyspace().commit(batch).await.unwrap();

        let is_change = |response: &WatchResponse| ready(response.event_type() != EventType::Progress);
        let mut changes = responses.map(Result::unwrap).filter(is_change);
        let deletes = keys.iter().map(|key| (EventType::Delete, key, "old"));
        for (kind, key, previous) in deletes.chain([(EventType::Put, &keys[0], "")]) {
            let change = changes.next().await.unwrap();
            assert_eq!((change.event_type(), &change.key[..]), (kind, key.as_bytes()));
            assert_eq!(change.prev_value, previous);
        }
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_gap_cancels_the_watch() {
        let change = Change { key: Bytes::new(), value: None, deadline: None, previous: None };
        let delete =
            |sequence| Event::Commit(keyspace::Commit { sequence, time: 0, changes: vec![change.clone()] });
        let events = stream::iter([delete(1), Event::Progress(3), Event::Lost(9), delete(9)]).map(Ok).boxed();

        let sent = translate(Bytes::new(), events, Instant::now());
        let sent = sent.map_ok(|event| (event.event_type(), event.revision, event.error));
        // The delete after the gap is not sent. 5001 is the code of `WatchBufferOverflow`.
        assert_eq!(
            sent.try_collect::<Vec<_>>().await.unwrap(),
            [(EventType::Delete, 1, 0), (EventType::Progress, 2, 0), (EventType::Canceled, 0, 5001)]
        );
    }
}
