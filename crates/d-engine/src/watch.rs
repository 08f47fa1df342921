//! Watches of a key or a prefix.
//!
//! Invariant: a watch has no silent gap. If the log drops a commit before it was sent, the watch ends with a
//! `CANCELED` event.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_client::wire::{self as native, watch_request::Filter, watch_response::Event};
use pentad_client::{Bytes, ErrorCode, Failure};
use pentad_cluster_backend::Guest;
use tokio::time::Instant;

use crate::wire::{EventType, WatchRequest, WatchResponse};

/// The least time between two `PROGRESS` events, as in d-engine.
const HEARTBEAT: Duration = Duration::from_secs(30);

type Events<T> = BoxStream<'static, Result<T, Failure>>;

/// Starts a watch. It reports every commit after this call has returned.
pub(crate) async fn start(guest: Guest, request: WatchRequest) -> Result<Events<WatchResponse>, Failure> {
    let WatchRequest { key, prefix, prev_kv } = request;
    let filter = if prefix { Filter::Prefix(key.clone()) } else { Filter::Key(key.clone()) };
    let request = native::WatchRequest { filter: Some(filter), previous: prev_kv, ..Default::default() };
    let events = guest.watch("", request).await?.boxed();
    Ok(Watch { key, events, heartbeat: Instant::now() + HEARTBEAT }.into_stream())
}

struct Watch {
    key: Bytes,
    events: Events<native::WatchResponse>,
    /// The earliest time for the next `PROGRESS` event.
    heartbeat: Instant,
}

impl Watch {
    fn into_stream(self) -> Events<WatchResponse> {
        let groups = stream::try_unfold(self, |mut watch| async move {
            let Some(response) = watch.events.try_next().await? else { return Ok::<_, Failure>(None) };
            let responses = response.event.map(|event| watch.translate(event)).unwrap_or_default();
            Ok(Some((stream::iter(responses).map(Ok), watch)))
        });
        groups.try_flatten().boxed()
    }

    fn translate(&mut self, event: Event) -> Vec<WatchResponse> {
        match event {
            Event::Commit(commit) => {
                commit.changes.into_iter().map(|change| changed(change, commit.sequence)).collect()
            }
            Event::ResumeAt(_) => {
                self.events = stream::empty().boxed();
                let error = ErrorCode::WatchBufferOverflow.into();
                vec![WatchResponse { error, ..self.notice(EventType::Canceled) }]
            }
            Event::ToldBefore(next) if Instant::now() >= self.heartbeat => {
                self.heartbeat = Instant::now() + HEARTBEAT;
                vec![WatchResponse { revision: next.saturating_sub(1), ..self.notice(EventType::Progress) }]
            }
            // The protocol has no event for an expiry: `DELETE` means an explicit delete.
            Event::Expired(_) | Event::ToldBefore(_) | Event::WatchingFrom(_) => Vec::new(),
        }
    }

    fn notice(&self, kind: EventType) -> WatchResponse {
        WatchResponse { key: self.key.clone(), event_type: kind.into(), ..WatchResponse::default() }
    }
}

fn changed(change: native::Change, revision: u64) -> WatchResponse {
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
        let delete = |sequence| {
            let changes = vec![native::Change::default()];
            Event::Commit(native::WatchedCommit { sequence, changes, ..Default::default() })
        };
        let events = [Event::WatchingFrom(1), delete(1), Event::ToldBefore(3), Event::ResumeAt(9), delete(9)];
        let events =
            stream::iter(events).map(|event| native::WatchResponse { event: Some(event) }).map(Ok).boxed();
        let sent = Watch { key: Bytes::new(), events, heartbeat: Instant::now() }.into_stream();
        let sent = sent.map_ok(|event| (event.event_type(), event.revision, event.error));
        assert_eq!(
            sent.try_collect::<Vec<_>>().await.unwrap(),
            [(EventType::Delete, 1, 0), (EventType::Progress, 2, 0), (EventType::Canceled, 0, 5001)]
        );
    }
}
