//! `CatchUpWatch`: a watch that reads the log on other threads while it is far behind.
//!
//! A watch that is more than 64 KiB of the log behind reads on other threads. It reads 64 KiB of events or
//! one longer event, and goes on when its client has taken them. A paused client therefore keeps no thread
//! and no queue. Values stay in the files, unless they are compressed.
//!
//! The wire protocol reads a large commit in parts: 4,096 changes, or a quarter of those already sent if that
//! is more. The other protocols, listings of the log and watches with previous values hold the keys of one
//! whole commit.
//!
//! Invariant: the watch reads one batch of events at a time, and only when its caller has taken the last batch. A
//! pending poll therefore does not mean that the watch has caught up; [`Watch::resume_at`] says so.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_keyspace::{Change, Event, Result, Watch};

use super::threads::{LongRead, ReadThreads};

/// A batch ends at this size. Each event and each change counts [`OVERHEAD_BYTES`] more.
const BATCH_BYTES: usize = 64 << 10;
const OVERHEAD_BYTES: usize = 256;

/// Events, each with the position of the watch before it.
type Events = VecDeque<(u64, Result<Event>)>;

pub(crate) struct CatchUpWatch {
    threads: Arc<ReadThreads>,
    state: State,
    events: Events,
    /// The position at which the last batch began.
    batch_start: u64,
}

enum State {
    InTask(Box<dyn Watch>),
    OnThread(LongRead<(Box<dyn Watch>, Events)>),
    Failed,
}

impl CatchUpWatch {
    pub(crate) fn new(threads: Arc<ReadThreads>, watch: Box<dyn Watch>) -> Self {
        Self { threads, batch_start: watch.resume_at(), state: State::InTask(watch), events: Events::new() }
    }
}

impl Stream for CatchUpWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some((_, event)) = self.events.pop_front() {
                return Poll::Ready(Some(event));
            }
            // The state stays `Failed` if one of the arms returns an error.
            match std::mem::replace(&mut self.state, State::Failed) {
                State::InTask(mut watch) => {
                    if !watch.is_far_behind() {
                        let event = watch.poll_next_unpin(context);
                        self.state = State::InTask(watch);
                        return event;
                    }
                    self.batch_start = watch.resume_at();
                    self.state = State::OnThread(self.threads.spawn(|| read_batch(watch))?);
                    // The new thread may finish first, again and again. Other tasks must run even then.
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                State::OnThread(mut read) => {
                    let Poll::Ready((watch, events)) = read.poll_unpin(context)? else {
                        self.state = State::OnThread(read);
                        return Poll::Pending;
                    };
                    self.state = State::InTask(watch);
                    self.events = events;
                }
                State::Failed => return Poll::Ready(None),
            }
        }
    }
}

impl Watch for CatchUpWatch {
    fn resume_at(&self) -> u64 {
        match (self.events.front(), &self.state) {
            (Some((position, _)), _) => *position,
            (None, State::InTask(watch)) => watch.resume_at(),
            (None, State::OnThread(_) | State::Failed) => self.batch_start,
        }
    }
}

/// Reads until the batch is full, or the watch yields or ends.
fn read_batch(mut watch: Box<dyn Watch>) -> (Box<dyn Watch>, Events) {
    let mut events = Events::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES {
        let position = watch.resume_at();
        let Some(Some(event)) = watch.next().now_or_never() else { break };
        bytes += OVERHEAD_BYTES;
        match &event {
            Ok(Event::Commit(commit)) => bytes += commit.changes.iter().map(size_of_change).sum::<usize>(),
            Ok(Event::Expired { key, .. }) => bytes += key.len(),
            _ => {}
        }
        events.push_back((position, event));
    }
    (watch, events)
}

fn size_of_change(change: &Change) -> usize {
    let values = change.value.iter().chain(&change.previous);
    OVERHEAD_BYTES + change.key.len() + values.map(|value| value.len()).sum::<usize>()
}
