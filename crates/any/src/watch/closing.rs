//! Ends the watches of a store: at its close, or when its only writer is dropped.
//!
//! Invariants: after that drop, a watch still reports every commit. It releases the store as soon as it has read them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt as _};
use pentad_keyspace::{Error, ErrorKind, Event, Keyspace, Result, Watch};

/// The drop of the writer polls each watch this often. A watch that is further behind keeps the store open until it
/// has caught up.
const POLLS_AHEAD_MAX: usize = 1_024;

/// The open watches of a store and of its namespaces.
#[derive(Debug, Default)]
pub(crate) struct OpenWatches {
    states: Mutex<Vec<Weak<SharedState>>>,
    /// Whether no commit can follow the drop of this list.
    is_only_writer: bool,
}

/// The state of one watch, which its stream shares with the list of open watches.
#[derive(Default)]
struct SharedState {
    state: Mutex<State>,
    waker: AtomicWaker,
}

#[derive(Default)]
struct State {
    /// `None` during the opening, and after the end.
    source: Option<Source>,
    /// The commit at which another watch can resume, once `source` is released.
    end_position: u64,
    /// Items that come before those of the source, each with the position before it.
    buffered: VecDeque<(u64, Result<Event>)>,
    /// The last commit, once the writer is gone.
    last_sequence: Option<u64>,
    closed: Option<Closed>,
}

/// What `close` has closed.
#[derive(Clone, Copy)]
enum Closed {
    Store,
    /// Only the handle of a namespace.
    Handle,
}

struct Source {
    events: Box<dyn Watch>,
    keyspace: Arc<dyn Keyspace>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenWatches {
    #[cfg(any(feature = "directory", feature = "object"))]
    pub(crate) fn new(is_only_writer: bool) -> Self {
        Self { states: Mutex::default(), is_only_writer }
    }

    /// The watch of `opening`. A close during the opening ends it too. It also joins `of_handle`, the list of a
    /// handle that can be closed alone.
    pub(crate) async fn add(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        of_handle: Option<&Self>,
        opening: impl Future<Output = Result<Box<dyn Watch>>>,
    ) -> Result<Box<dyn Watch>> {
        let shared = Arc::default();
        self.insert(&shared);
        if let Some(of_handle) = of_handle {
            of_handle.insert(&shared);
        }
        let source = Source { events: opening.await?, keyspace: Arc::clone(keyspace) };
        lock(&shared.state).source = Some(source);
        Ok(Box::new(ClosingWatch(shared)))
    }

    fn insert(&self, state: &Arc<SharedState>) {
        let mut states = lock(&self.states);
        if states.len() == states.capacity() {
            states.retain(|state| state.strong_count() > 0);
            // As many calls as there are open watches share the cost of the next sweep.
            let open = states.len();
            states.reserve(open);
        }
        states.push(Arc::downgrade(state));
    }

    /// Ends the watches because their store closes.
    pub(crate) fn close(&self) {
        self.end_each(|state| {
            state.closed.get_or_insert(Closed::Store);
        });
    }

    /// Ends the watches of a handle whose store stays open.
    pub(crate) fn close_alone(&self) {
        self.end_each(|state| state.closed = Some(Closed::Handle));
    }

    fn end_each(&self, end: impl Fn(&mut State)) {
        let states = std::mem::take(&mut *lock(&self.states));
        for shared in states.iter().filter_map(Weak::upgrade) {
            end(&mut lock(&shared.state));
            shared.waker.wake();
        }
    }
}

impl Drop for OpenWatches {
    fn drop(&mut self) {
        if self.is_only_writer {
            self.end_each(State::read_ahead);
        }
    }
}

impl State {
    /// Reads the last events, so that a watch that nobody polls releases the store.
    fn read_ahead(&mut self) {
        self.last_sequence = self.source.as_ref().map(|source| source.keyspace.sequence_seen());
        for _ in 0..POLLS_AHEAD_MAX {
            let position = self.source_position();
            match self.poll_source(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(item)) => self.buffered.push_back((position, item)),
                Poll::Ready(None) => return,
                Poll::Pending => {}
            }
        }
    }

    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        let Some(Source { events, keyspace }) = &mut self.source else { return Poll::Ready(None) };
        let goes_on = match self.closed {
            None => true,
            // A directory reports its own close.
            Some(Closed::Store) => keyspace.files().is_some(),
            Some(Closed::Handle) => false,
        };
        if goes_on {
            match (events.poll_next_unpin(context), self.last_sequence) {
                // The writer is gone, and the watch has reported its last commit.
                (Poll::Pending, Some(last)) if events.resume_at() > last => {}
                (Poll::Ready(None), _) => {
                    self.release_source();
                    return Poll::Ready(None);
                }
                (item, _) => return item,
            }
        }
        self.release_source();
        Poll::Ready(Some(Err(Error::new(ErrorKind::Closed, "the store of this watch was closed"))))
    }

    fn release_source(&mut self) {
        self.end_position = self.source_position();
        self.source = None;
    }

    fn source_position(&self) -> u64 {
        self.source.as_ref().map_or(self.end_position, |source| source.events.resume_at())
    }
}

struct ClosingWatch(Arc<SharedState>);

impl Stream for ClosingWatch {
    type Item = Result<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.waker.register(context.waker());
        let mut state = lock(&self.0.state);
        match state.buffered.pop_front() {
            Some((_, item)) => Poll::Ready(Some(item)),
            None => state.poll_source(context),
        }
    }
}

impl Watch for ClosingWatch {
    fn resume_at(&self) -> u64 {
        let state = lock(&self.0.state);
        state.buffered.front().map_or_else(|| state.source_position(), |(position, _)| *position)
    }

    fn is_far_behind(&mut self) -> bool {
        lock(&self.0.state).source.as_mut().is_some_and(|source| source.events.is_far_behind())
    }
}
