//! `UnsentEvents`: collects the events of one revision, and forms the responses for them.
//!
//! A client resumes after the revision of its last response. So a revision is one response, unless the client
//! allows *fragments*: responses with a mark that says that the revision continues. The client joins them,
//! and discards them if the stream breaks first.
//!
//! Invariant: only the last response of a revision lacks the mark.

use prost::Message as _;

use crate::wire::{Event, WatchResponse};

/// A fragment has at most this many bytes of events, unless a single event is longer.
const FRAGMENT_BYTES_MAX: usize = 1_536 << 10;
/// A gRPC message ends at 2 GiB. This leaves room for the other fields of a response.
const EVENTS_BYTES_MAX: usize = (2 << 30) - 1_024;
/// A response has at most as many events as a commit has operations. Only a range delete can have more, and
/// its short events take ten times more memory than their encoding.
const EVENTS_MAX: usize = 1 << 24;
/// The number of the field `events` in the protobuf message `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

#[derive(Default)]
pub(super) struct UnsentEvents {
    events: Vec<Event>,
    /// The length of the events themselves, by which etcd fills a fragment.
    event_bytes: usize,
    /// The length of the events as fields of a response.
    field_bytes: usize,
}

impl UnsentEvents {
    /// Takes the events so far as a fragment, if that has no room for `next`.
    pub(super) fn take_fragment_before(&mut self, next: &Event) -> Option<WatchResponse> {
        let has_room = self.events.is_empty() || self.event_bytes + next.encoded_len() <= FRAGMENT_BYTES_MAX;
        if has_room {
            return None;
        }
        Some(WatchResponse { fragment: true, ..self.take_response() })
    }

    pub(super) fn push(&mut self, event: Event) {
        self.event_bytes += event.encoded_len();
        self.field_bytes += prost::encoding::message::encoded_len(EVENTS_FIELD, &event);
        self.events.push(event);
    }

    pub(super) fn fit_into_response(&self) -> bool {
        self.field_bytes <= EVENTS_BYTES_MAX && self.events.len() <= EVENTS_MAX
    }

    /// Takes the events so far as the last response of their revision.
    pub(super) fn take_response(&mut self) -> WatchResponse {
        WatchResponse { events: std::mem::take(self).events, ..Default::default() }
    }
}
