//! Turns an event of the keyspace into messages of the wire protocol.
//!
//! A large commit is split and joined at three levels:
//!
//! 1. The watch of the keyspace may report the commit in several events.
//! 2. `messages_of_commit` splits each such event into messages of about 1 MiB.
//! 3. The client joins the messages into one event of its own, up to the first message without
//!    `is_continued`.
//!
//! Invariants:
//! - Only the last message of a commit lacks `is_continued`, because the client resumes after that commit.
//! - A long change has a message to itself.

use pentad_keyspace::{Commit, Event};
use pentad_protocol::PAGE_BYTES_MAX;
use pentad_protocol::wire::{self, Change, WatchedCommit};

use super::Message;
use crate::reads::sizes::bytes_of;

/// The place of some changes in their commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// More changes of the commit follow.
    Continued,
    Last,
}

/// The messages of one event. `part` matters only for a commit.
pub(super) fn messages_of(event: Event, part: Part) -> Vec<Message> {
    match event {
        Event::Commit(commit) => messages_of_commit(commit, part),
        Event::Expired { key, deadline, sequence } => {
            vec![Message::Expired(wire::WatchedExpiry { key, sequence, deadline_ns: deadline })]
        }
        Event::Lost(oldest) => vec![Message::ResumeAt(oldest)],
        Event::Progress(next) => vec![Message::ToldBefore(next)],
    }
}

/// Splits a `part` of a commit into messages of at most `PAGE_BYTES_MAX`, or of one longer change.
fn messages_of_commit(commit: Commit, part: Part) -> Vec<Message> {
    let message = |changes, part| {
        let is_continued = part == Part::Continued;
        Message::Commit(WatchedCommit {
            sequence: commit.sequence,
            time_ns: commit.time,
            changes,
            is_continued,
        })
    };
    let mut messages = Vec::new();
    let mut changes = Vec::new();
    let mut bytes = 0;
    for pentad_keyspace::Change { key, value, deadline, previous } in commit.changes {
        let change = Change { key, value, deadline_ns: deadline, previous };
        let length = bytes_of(&change);
        if !changes.is_empty() && bytes + length > PAGE_BYTES_MAX {
            messages.push(message(std::mem::take(&mut changes), Part::Continued));
            bytes = 0;
        }
        bytes += length;
        changes.push(change);
    }
    messages.push(message(changes, part));
    messages
}
