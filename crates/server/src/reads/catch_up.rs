//! `CatchUpWatch`: wraps a watch of a local store, and reads the log on another thread while that watch is
//! far behind. Otherwise a watch from an old commit would hold up a thread that answers calls.
//!
//! Each poll does the first of these that applies:
//!
//! 1. It returns the next event of the last batch.
//! 2. If the inner watch is more than 64 KiB of the log behind, it moves that watch to a thread. The thread
//!    reads a *batch* of about 64 KiB of events, or one longer event, and then hands the watch back.
//! 3. It polls the inner watch directly.
//!
//! Invariant: the watch reads one batch at a time, and only when its caller has taken the last batch. A
//! paused client therefore keeps no thread and no queue. A pending poll does not mean that the watch has
//! caught up; only [`Watch::resume_at`] shows that.
//!
//! The inner watch decides how large one event is. Its values stay in the files, unless they are compressed.
//! For every protocol it reads a large commit in parts: 4,096 changes, or a quarter of those already sent if
//! that is more, up to 1,048,576. For the program that runs the server, an event holds a whole commit.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_keyspace::{Change, Event, Result, Watch};

use super::threads::{LongRead, ReadThreads};

/// A batch ends when its events have reached this size.
const BATCH_BYTES: usize = 64 << 10;
/// Each event and each change counts this much in a batch, beside its key and its values.
const OVERHEAD_BYTES: usize = 256;

/// An event that a thread has read, and that the caller has not taken yet.
struct BufferedEvent {
    /// The `resume_at` of the inner watch before this event.
    position: u64,
    event: Result<Event>,
}

type Events = VecDeque<BufferedEvent>;

pub(crate) struct CatchUpWatch {
    threads: Arc<ReadThreads>,
    state: State,
    /// The remaining events of the last batch.
    events: Events,
    /// The position at which the last batch began. It stands in for the inner watch while a thread has that.
    batch_start: u64,
}

/// Who has the inner watch.
enum State {
    /// The caller's task has it.
    InTask(Box<dyn Watch>),
    /// A thread reads a batch with it, and will return both.
    OnThread(LongRead<(Box<dyn Watch>, Events)>),
    /// It is lost, because the read on a thread could not start or has failed. The stream has ended.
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
            if let Some(buffered) = self.events.pop_front() {
                return Poll::Ready(Some(buffered.event));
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
                    // Yield before looking at the result. If the thread finished first each time, this stream
                    // would always be ready, and would keep other tasks from running.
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
            (Some(next), _) => next.position,
            (None, State::InTask(watch)) => watch.resume_at(),
            (None, State::OnThread(_) | State::Failed) => self.batch_start,
        }
    }
}

/// Runs on a thread. Reads until the batch is full, or until the watch is pending or has ended.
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
        events.push_back(BufferedEvent { position, event });
    }
    (watch, events)
}

fn size_of_change(change: &Change) -> usize {
    let values = change.value.iter().chain(&change.previous);
    OVERHEAD_BYTES + change.key.len() + values.map(|value| value.len()).sum::<usize>()
}
