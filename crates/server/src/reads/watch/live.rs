//! The messages of a watch that follows a watch of the keyspace.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt as _};
use pentad_keyspace::{Error, ErrorKind, Event, Result, Watch};

use super::Message;
use super::messages::{Part, messages_of};

/// How far the client has got.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    BetweenCommits,
    /// It has some changes of a commit, and waits for the rest.
    WithinCommit,
    Ended,
}

/// The messages for each event of a watch. The stream ends with a `ToldBefore` when the watch has ended, or
/// has reached `end` and would have to wait. So it may also report commits from `end` on, if they are ready.
pub(super) struct LiveMessages {
    watch: Box<dyn Watch>,
    end: u64,
    position: Position,
}

impl LiveMessages {
    pub(super) fn new(watch: Box<dyn Watch>, end: u64) -> Self {
        Self { watch, end, position: Position::BetweenCommits }
    }

    fn has_reached_end(&self) -> bool {
        self.position == Position::BetweenCommits && self.watch.resume_at() >= self.end
    }

    fn progress(&self) -> Message {
        Message::ToldBefore(self.watch.resume_at())
    }

    /// The messages for `event`, and the position after them.
    fn convert(&self, event: Event) -> Result<(Vec<Message>, Position)> {
        match (&event, self.position) {
            // The watch passes a commit only with its last part.
            (Event::Commit(commit), _) if self.watch.resume_at() <= commit.sequence => {
                Ok((messages_of(event, Part::Continued), Position::WithinCommit))
            }
            // Servers of 0.1.3 also leave out `is_continued` within a large range delete. So a client may
            // wait for the next message before it trusts the end of a large commit.
            (Event::Commit(_), Position::WithinCommit) => {
                let mut messages = messages_of(event, Part::Last);
                messages.push(self.progress());
                Ok((messages, Position::BetweenCommits))
            }
            // A client discards an unfinished commit only when its stream fails. Its next stream reports the
            // loss.
            (Event::Lost(_), Position::WithinCommit) => {
                Err(Error::new(ErrorKind::Unavailable, "the rest of a commit is no longer retained"))
            }
            (_, position) => Ok((messages_of(event, Part::Last), position)),
        }
    }
}

impl Stream for LiveMessages {
    type Item = Result<Vec<Message>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.position == Position::Ended {
            return Poll::Ready(None);
        }
        let step = match self.watch.poll_next_unpin(context) {
            Poll::Ready(Some(event)) => event.and_then(|event| self.convert(event)),
            Poll::Pending if !self.has_reached_end() => return Poll::Pending,
            Poll::Pending | Poll::Ready(None) => Ok((vec![self.progress()], Position::Ended)),
        };
        self.position = step.as_ref().map_or(Position::Ended, |(_, position)| *position);
        Poll::Ready(Some(step.map(|(messages, _)| messages)))
    }
}
