//! `Watch`: changes as an iterator that blocks.

use std::fmt;
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_keyspace::{Event, Result, wait, wait_for};

/// The changes to some keys, in the order of their commits. [`Iterator::next`] waits for the next one.
///
/// It leaves out [`Event::Progress`], which only a cluster sends.
pub struct Watch(pub(crate) Box<dyn pentad_keyspace::Watch>);

impl Watch {
    /// The next event, or `None` if there is none within `time`, or the watch is over.
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<Event>> {
        wait_for(self.next_event(), time).flatten().transpose()
    }

    /// The commit at which another watch can resume: every earlier one was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }

    /// The watch as an asynchronous stream.
    pub fn into_stream(self) -> Box<dyn pentad_keyspace::Watch> {
        self.0
    }

    async fn next_event(&mut self) -> Option<Result<Event>> {
        loop {
            match self.0.next().await {
                Some(Ok(Event::Progress(_))) => {}
                event => return event,
            }
        }
    }
}

impl Iterator for Watch {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Result<Event>> {
        wait(self.next_event())
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("resume_at", &self.resume_at()).finish_non_exhaustive()
    }
}
