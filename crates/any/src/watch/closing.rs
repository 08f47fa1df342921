//! Ends the watches of a store: at its close, or when its only writer is dropped.
//!
//! `Store::watch` passes the watch of the backend, the *source*, to `OpenWatches::add`, and the user gets a
//! `ClosingWatch` around it. The list of open watches shares the state of each watch, so it can end them in
//! two ways:
//!
//! - **A close** marks each watch as closed, and wakes it. The watch then ends with the error `Closed`.
//! - **The drop of the only writer** means that no commit can follow. The drop reads the remaining events of
//!   each source into a buffer, and releases the source, which would keep the store open. The user gets the
//!   buffered events, and then `Closed`.
//!
//! Invariants: after that drop, a watch still reports every commit. It releases the store as soon as it has
//! read them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt as _};
use pentad_keyspace::{Error, ErrorKind, Event, Keyspace, Result, Watch};

/// The drop of the writer polls each watch at most this many times. A watch that is further behind keeps the
/// store open until it has caught up.
const POLLS_AHEAD_MAX: usize = 1_024;

/// The possible writers of the store of a handle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Writers {
    /// No commit can follow the drop of the last clone of the handle, so that drop ends the watches.
    OnlyThisHandle,
    #[default]
    OthersToo,
}

/// The open watches of a store and of its namespaces.
#[derive(Debug, Default)]
pub(crate) struct OpenWatches {
    /// The entries of dropped watches stay until `insert` sweeps them out.
    states: Mutex<Vec<Weak<SharedState>>>,
    writers: Writers,
}

/// The state of one watch, which its stream shares with the list of open watches.
#[derive(Default)]
struct SharedState {
    state: Mutex<State>,
    /// Wakes the task that has polled the stream last.
    waker: AtomicWaker,
}

#[derive(Default)]
struct State {
    /// `None` while the watch is being opened, and after its end.
    source: Option<Source>,
    /// The commit at which another watch can resume, once `source` is released.
    final_resume_at: u64,
    /// The items that `read_ahead` has taken from the source. The stream returns them first.
    buffered: VecDeque<BufferedItem>,
    /// The last commit of the store. It is set when the only writer is dropped.
    last_sequence: Option<u64>,
    /// Set by a close.
    closed: Option<Closed>,
}

struct BufferedItem {
    /// The commit at which another watch can resume while the user has not taken this item.
    resume_at: u64,
    item: Result<Event>,
}

/// The extent of a close.
#[derive(Clone, Copy)]
enum Closed {
    Store,
    /// Only the handle of a namespace.
    Handle,
}

/// The watch of the backend, and the keyspace that it watches.
struct Source {
    events: Box<dyn Watch>,
    keyspace: Arc<dyn Keyspace>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenWatches {
    #[cfg(any(feature = "directory", feature = "object"))]
    pub(crate) fn new(writers: Writers) -> Self {
        Self { states: Mutex::default(), writers }
    }

    /// Awaits `opening`, which opens a watch of `keyspace`, and wraps that watch so that this list can end
    /// it.
    ///
    /// The handle of a namespace can be closed without its store. Such a handle passes its own list as
    /// `handle_watches`, and the watch joins both lists.
    pub(crate) async fn add(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        handle_watches: Option<&Self>,
        opening: impl Future<Output = Result<Box<dyn Watch>>>,
    ) -> Result<Box<dyn Watch>> {
        // The watch joins the lists before it is open, so that a close during the opening ends it too.
        let shared = Arc::default();
        self.insert(&shared);
        if let Some(handle_watches) = handle_watches {
            handle_watches.insert(&shared);
        }
        let source = Source { events: opening.await?, keyspace: Arc::clone(keyspace) };
        lock(&shared.state).source = Some(source);
        Ok(Box::new(ClosingWatch { shared }))
    }

    fn insert(&self, state: &Arc<SharedState>) {
        let mut states = lock(&self.states);
        if states.len() == states.capacity() {
            // Sweep out the dropped watches before the list grows.
            states.retain(|state| state.strong_count() > 0);
            // Leave room for as many watches again, so that this many inserts share the cost of the next
            // sweep.
            let open_count = states.len();
            states.reserve(open_count);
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

    /// Empties the list, applies `end` to the state of each watch, and wakes the watch.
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
        if self.writers == Writers::OnlyThisHandle {
            self.end_each(State::read_ahead);
        }
    }
}

impl State {
    /// Moves the remaining events from the source into the buffer. Then even a watch that nobody polls
    /// releases the store.
    fn read_ahead(&mut self) {
        self.last_sequence = self.source.as_ref().map(|source| source.keyspace.sequence_seen());
        for _ in 0..POLLS_AHEAD_MAX {
            let resume_at = self.source_resume_at();
            match self.poll_source(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(item)) => self.buffered.push_back(BufferedItem { resume_at, item }),
                Poll::Ready(None) => return,
                // The source has not reached the last commit yet. A drop must not wait, so poll again at
                // once.
                Poll::Pending => {}
            }
        }
    }

    /// The next item of the source, or `Closed` if the watch must end. Releases the source at the end.
    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        let Some(Source { events, keyspace }) = &mut self.source else { return Poll::Ready(None) };
        let must_end = match self.closed {
            None => false,
            // Only a store with files, a directory, reports its close through the source.
            Some(Closed::Store) => keyspace.files().is_none(),
            Some(Closed::Handle) => true,
        };
        if must_end {
            return self.end_as_closed();
        }
        match events.poll_next_unpin(context) {
            Poll::Ready(Some(item)) => Poll::Ready(Some(item)),
            Poll::Ready(None) => {
                self.release_source();
                Poll::Ready(None)
            }
            Poll::Pending => {
                let is_past_last_commit = self.last_sequence.is_some_and(|last| events.resume_at() > last);
                if is_past_last_commit { self.end_as_closed() } else { Poll::Pending }
            }
        }
    }

    /// Releases the source, and returns the last item of the watch.
    fn end_as_closed(&mut self) -> Poll<Option<Result<Event>>> {
        self.release_source();
        Poll::Ready(Some(Err(Error::new(ErrorKind::Closed, "the store of this watch was closed"))))
    }

    fn release_source(&mut self) {
        self.final_resume_at = self.source_resume_at();
        self.source = None;
    }

    /// The commit at which another watch can resume, once the user has taken all buffered items.
    fn source_resume_at(&self) -> u64 {
        match &self.source {
            Some(source) => source.events.resume_at(),
            None => self.final_resume_at,
        }
    }
}

/// The watch that the user gets. It returns the buffered items, and then those of the source.
struct ClosingWatch {
    shared: Arc<SharedState>,
}

impl Stream for ClosingWatch {
    type Item = Result<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Register before looking at the state, so that a close after this poll wakes the task.
        self.shared.waker.register(context.waker());
        let mut state = lock(&self.shared.state);
        match state.buffered.pop_front() {
            Some(buffered) => Poll::Ready(Some(buffered.item)),
            None => state.poll_source(context),
        }
    }
}

impl Watch for ClosingWatch {
    fn resume_at(&self) -> u64 {
        let state = lock(&self.shared.state);
        match state.buffered.front() {
            Some(buffered) => buffered.resume_at,
            None => state.source_resume_at(),
        }
    }

    fn is_far_behind(&mut self) -> bool {
        lock(&self.shared.state).source.as_mut().is_some_and(|source| source.events.is_far_behind())
    }
}
