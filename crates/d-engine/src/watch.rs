//! Watches of a key or a prefix.
//!
//! Invariant: a watch has no silent gap. If the log drops a commit before it was sent, the watch ends with a
//! `CANCELED` event.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{self as keyspace, Bytes, Change, Event, Items, Keyspace, Result, WatchFilter};
use pentad_protocol::ErrorCode;
use tokio::time::Instant;

use crate::wire::{EventType, WatchRequest, WatchResponse};

/// The minimum time between two `PROGRESS` events, as in d-engine.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// Starts a watch. It reports every commit after this call has returned.
pub(crate) async fn start(keyspace: &dyn Keyspace, request: WatchRequest) -> Result<Items<WatchResponse>> {
    let WatchRequest { key, prefix, prev_kv } = request;
    let filter = if prefix { WatchFilter::prefix(&key) } else { WatchFilter::key(&key) };
    let request = keyspace::WatchRequest { filter, from: None, previous: prev_kv, skip_lost: true };
    Ok(translate(key, keyspace.watch(request).await?.boxed(), Instant::now() + HEARTBEAT))
}

/// Converts the events of a watch to those of d-engine. `heartbeat` is the earliest time for the next
/// `PROGRESS` event.
fn translate(key: Bytes, events: Items<Event>, heartbeat: Instant) -> Items<WatchResponse> {
    let groups = stream::try_unfold((key, events, heartbeat), async |(key, mut events, mut heartbeat)| {
        let Some(event) = events.try_next().await? else { return Result::<_>::Ok(None) };
        let notice = |kind| WatchResponse { key: key.clone(), event_type: kind, ..WatchResponse::default() };
        let responses = match event {
            Event::Commit(commit) => {
                commit.changes.into_iter().map(|change| changed(change, commit.sequence)).collect()
            }
            Event::Lost(_) => {
                events = stream::empty().boxed();
                let error = ErrorCode::WatchBufferOverflow.into();
                vec![WatchResponse { error, ..notice(EventType::Canceled.into()) }]
            }
            Event::Progress(next) if Instant::now() >= heartbeat => {
                heartbeat = Instant::now() + HEARTBEAT;
                vec![WatchResponse { revision: next.saturating_sub(1), ..notice(EventType::Progress.into()) }]
            }
            // The protocol has no event for an expiry: `DELETE` means an explicit delete.
            Event::Expired { .. } | Event::Progress(_) => Vec::new(),
        };
        Ok(Some((stream::iter(responses).map(Ok), (key, events, heartbeat))))
    });
    groups.try_flatten().boxed()
}

fn changed(change: Change, revision: u64) -> WatchResponse {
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
    use super::*;

    #[tokio::test]
    async fn a_gap_cancels_the_watch() {
        let change = Change { key: Bytes::new(), value: None, deadline: None, previous: None };
        let delete =
            |sequence| Event::Commit(keyspace::Commit { sequence, time: 0, changes: vec![change.clone()] });
        let events = stream::iter([delete(1), Event::Progress(3), Event::Lost(9), delete(9)]).map(Ok).boxed();
        let sent = translate(Bytes::new(), events, Instant::now());
        let sent = sent.map_ok(|event| (event.event_type(), event.revision, event.error));
        assert_eq!(
            sent.try_collect::<Vec<_>>().await.unwrap(),
            [(EventType::Delete, 1, 0), (EventType::Progress, 2, 0), (EventType::Canceled, 0, 5001)]
        );
    }
}
