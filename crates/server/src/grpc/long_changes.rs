//! Fits the changes of a watch into messages.
//!
//! Invariant: no message is too long for the transport. If the client has asked for pieces, a change longer than a page
//! is sent in pieces, so an unread watch holds little memory. Otherwise a change longer than a message ends the watch.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pentad_protocol::wire::watch_response::Event;
use pentad_protocol::wire::{Change, WatchResponse, WatchedCommit};
use pentad_protocol::{Failure, PAGE_BYTES_MAX};
use prost::Message as _;

use crate::reads::check_answer;

/// How a client wants a change that is longer than a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LongChanges {
    Whole,
    InPieces,
}

pub(super) fn fit_into_messages(
    messages: impl Stream<Item = Result<WatchResponse, Failure>>,
    long_changes: LongChanges,
) -> impl Stream<Item = Result<WatchResponse, Failure>> {
    messages
        .map(move |message| Ok::<_, Failure>(stream::iter(split(message?, long_changes)?).map(Ok)))
        .try_flatten()
}

/// Splits the message of a long change, which is always the only change in its message. The pieces of its values
/// come first, in messages with the sequence 0. The change itself follows with empty values.
fn split(mut message: WatchResponse, long_changes: LongChanges) -> Result<Vec<WatchResponse>, Failure> {
    let bytes = message.encoded_len();
    let mut messages = Vec::new();
    if long_changes == LongChanges::Whole {
        check_answer("a change", bytes)?;
    } else if bytes > PAGE_BYTES_MAX
        && let Some(Event::Commit(commit)) = &mut message.event
        && let [change] = &mut commit.changes[..]
    {
        let piece = |rest: &mut Bytes| rest.split_to(rest.len().min(PAGE_BYTES_MAX));
        while [&change.value, &change.previous].into_iter().flatten().any(|rest| !rest.is_empty()) {
            let value = change.value.as_mut().map(piece);
            let previous = change.previous.as_mut().map(piece);
            let changes = vec![Change { value, previous, ..Change::default() }];
            let pieces = WatchedCommit { sequence: 0, time_ns: 0, changes, is_continued: true };
            messages.push(WatchResponse { event: Some(Event::Commit(pieces)) });
        }
    }
    messages.push(message);
    Ok(messages)
}
