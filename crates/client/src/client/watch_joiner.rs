//! `CommitJoiner`: joins the messages of one node's watch into whole commits.
//!
//! A long commit arrives in *parts*, and all but the last part are marked `is_continued`. A long value
//! arrives in *pieces*. Messages of their own carry its first pieces, and the first change of the next part
//! carries its end.
//!
//! A node of version 0.1.3 or older also leaves out the mark after every 1,048,576 changes of a range delete.
//! A commit that ends at such a place is *unconfirmed*, until a later message shows whether it continues. A
//! newer node sends that message at once.
//!
//! Invariant: no commit leaves the joiner before its last change has arrived.

use std::collections::VecDeque;

use bytes::Bytes;
use pentad_protocol::wire::{Change, WatchedCommit, watch_response::Event};

use super::watch::ValueBuffer;

/// A commit message with this sequence is no commit, but carries a piece of a long value.
const VALUE_PIECE_SEQUENCE: u64 = 0;
/// An older node may leave out `is_continued` after each multiple of this many changes.
const OLDER_NODE_CHANGES_MAX: usize = 1 << 20;

pub(super) struct CommitJoiner {
    new_buffer: fn() -> Box<dyn ValueBuffer>,
    /// The commit that is arriving. It is unconfirmed if its `is_continued` is false.
    arriving: Option<WatchedCommit>,
    /// The pieces that have arrived of the long value of the next change.
    value_pieces: Option<Box<dyn ValueBuffer>>,
    /// The pieces that have arrived of the long previous value of the next change.
    previous_pieces: Option<Box<dyn ValueBuffer>>,
    /// The whole commits and the other events that the reader has not taken yet.
    ready: VecDeque<Event>,
}

impl CommitJoiner {
    pub(super) fn new(new_buffer: fn() -> Box<dyn ValueBuffer>) -> Self {
        Self { new_buffer, arriving: None, value_pieces: None, previous_pieces: None, ready: VecDeque::new() }
    }

    /// Takes the next whole commit or other event.
    pub(super) fn pop(&mut self) -> Option<Event> {
        self.ready.pop_front()
    }

    /// Adds the event of the node's next message.
    pub(super) fn push(&mut self, event: Event) {
        if let Some(commit) = self.arriving.take_if(|commit| is_confirmed_by(commit, &event)) {
            self.ready.push_back(Event::Commit(commit));
        }
        match event {
            Event::Commit(part) if part.sequence == VALUE_PIECE_SEQUENCE => {
                if let Some(change) = part.changes.first() {
                    self.add_pieces(change);
                }
            }
            Event::Commit(part) => self.add_part(part),
            Event::ResumeAt(_) => {
                // The loss may include the rest of an unconfirmed commit.
                self.arriving = None;
                self.ready.push_back(event);
            }
            Event::WatchingFrom(_) | Event::Expired(_) | Event::ToldBefore(_) => self.ready.push_back(event),
        }
    }

    fn add_part(&mut self, mut part: WatchedCommit) {
        if let Some(change) = part.changes.first_mut() {
            prepend_pieces(&mut self.value_pieces, &mut change.value);
            prepend_pieces(&mut self.previous_pieces, &mut change.previous);
        }
        let commit = match self.arriving.take() {
            Some(mut commit) => {
                commit.changes.append(&mut part.changes);
                commit.is_continued = part.is_continued;
                commit
            }
            None => part,
        };
        if commit.is_continued || may_be_cut(&commit) {
            self.arriving = Some(commit);
        } else {
            self.ready.push_back(Event::Commit(commit));
        }
    }

    /// Keeps the pieces of the value and of the previous value that `change` carries.
    fn add_pieces(&mut self, change: &Change) {
        if let Some(piece) = &change.value {
            self.value_pieces.get_or_insert_with(self.new_buffer).append(piece);
        }
        if let Some(piece) = &change.previous {
            self.previous_pieces.get_or_insert_with(self.new_buffer).append(piece);
        }
    }
}

/// Whether `commit` ends where an older node cuts a range delete.
fn may_be_cut(commit: &WatchedCommit) -> bool {
    let ends_with_delete = commit.changes.last().is_some_and(|change| change.value.is_none());
    ends_with_delete && commit.changes.len().is_multiple_of(OLDER_NODE_CHANGES_MAX)
}

/// Whether `commit` is unconfirmed, and `event` shows that the node has moved past it.
fn is_confirmed_by(commit: &WatchedCommit, event: &Event) -> bool {
    let is_past = match event {
        Event::Commit(part) => part.sequence > commit.sequence,
        Event::ToldBefore(sequence) => *sequence > commit.sequence,
        // No node reports an expiry between the parts of a commit.
        Event::Expired(_) => true,
        Event::WatchingFrom(_) | Event::ResumeAt(_) => false,
    };
    is_past && !commit.is_continued
}

/// If `value` is the end of a long value, replaces it with the whole value, and empties `pieces`.
fn prepend_pieces(pieces: &mut Option<Box<dyn ValueBuffer>>, value: &mut Option<Bytes>) {
    let Some(value) = value else { return };
    if let Some(mut buffer) = pieces.take() {
        buffer.append(value);
        *value = buffer.finish();
    }
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::WatchedExpiry;

    use super::*;

    /// A message without `is_continued` that has `count` deletes.
    fn deletes(sequence: u64, count: usize) -> Event {
        let changes = vec![Change::default(); count];
        Event::Commit(WatchedCommit { sequence, time_ns: 0, changes, is_continued: false })
    }

    /// Describes the events that follow from 1,048,576 deletes of commit 7, and then from `later` events.
    fn after_a_cut(later: Vec<Event>) -> Vec<String> {
        let mut joiner = CommitJoiner::new(|| Box::new(Vec::new()));
        joiner.push(deletes(7, 1_048_576));
        for event in later {
            joiner.push(event);
        }
        let describe = |event| match event {
            Event::Commit(commit) => format!("{} of {}", commit.changes.len(), commit.sequence),
            Event::Expired(_) => "expiry".to_owned(),
            other => format!("{other:?}"),
        };
        std::iter::from_fn(|| joiner.pop()).map(describe).collect()
    }

    /// A node of version 0.1.3 marks the first 1,048,576 deletes of a range as a complete commit. The client
    /// resumed after that commit, and lost the other deletes.
    #[test]
    fn a_commit_that_an_older_node_has_cut_is_joined() {
        assert_eq!(after_a_cut(vec![Event::ToldBefore(7), deletes(7, 4)]), ["ToldBefore(7)", "1048580 of 7"]);
        assert_eq!(after_a_cut(vec![Event::ResumeAt(9), deletes(9, 1)]), ["ResumeAt(9)", "1 of 9"]);
    }

    #[test]
    fn any_later_event_confirms_a_commit_that_ends_at_a_cut() {
        assert_eq!(after_a_cut(vec![Event::ToldBefore(8)]), ["1048576 of 7", "ToldBefore(8)"]);
        assert_eq!(after_a_cut(vec![deletes(8, 1)]), ["1048576 of 7", "1 of 8"]);
        assert_eq!(after_a_cut(vec![Event::Expired(WatchedExpiry::default())]), ["1048576 of 7", "expiry"]);
    }
}
