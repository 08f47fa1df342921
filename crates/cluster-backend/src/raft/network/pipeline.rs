//! Guards a stream of appends against two mistakes that openraft makes with empty requests.
//!
//! openraft takes an acknowledgement for the answer to every request that ends at the same entry, also to a later
//! empty one. A leader that was paused would so renew its lease with an answer from before the pause.
//!
//! Invariant: openraft gets no acknowledgement while the next request is empty, and creates no request while it
//! processes an acknowledgement.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use futures_util::{Stream, StreamExt as _, stream};

use crate::planted::{Bug, planted};

/// A sound stream has a few empty requests in a row, which report commits.
const EMPTY_IN_A_ROW_MAX: usize = 32;

/// The requests of one stream that have no answer yet. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Pipeline(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Whether each unanswered request is empty, oldest first.
    unanswered: VecDeque<bool>,
    is_held: bool,
    sender: Option<Waker>,
}

/// Holds back new requests until it is dropped.
pub(super) struct Hold(Pipeline);

impl Pipeline {
    /// Passes the requests on, and records them.
    pub(in crate::raft) fn send<T>(
        self,
        requests: impl Stream<Item = T> + Unpin,
        is_empty: fn(&T) -> bool,
    ) -> impl Stream<Item = T> {
        let mut requests = Box::pin(until_stuck(requests, is_empty));
        stream::poll_fn(move |context| {
            // openraft stamps a request during the poll, so the lock has to cover the poll.
            let mut state = self.state();
            if state.is_held {
                state.sender = Some(context.waker().clone());
                return Poll::Pending;
            }
            let request = std::task::ready!(requests.poll_next_unpin(context));
            state.unanswered.extend(request.as_ref().map(is_empty));
            Poll::Ready(request)
        })
    }

    /// Records an acknowledgement. `None` if openraft must not get it; the next one names the same entry.
    pub(super) fn acknowledge(&self) -> Option<Hold> {
        let mut state = self.state();
        state.unanswered.pop_front();
        state.is_held = state.unanswered.front() != Some(&true) || planted(Bug::OldAnswerRenewsLease);
        state.is_held.then(|| Hold(self.clone()))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state().unanswered.is_empty()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_held = false;
        if let Some(sender) = state.sender.take() {
            sender.wake();
        }
    }
}

/// Ends a stream of requests after [`EMPTY_IN_A_ROW_MAX`] empty ones.
///
/// If the next entries of a stream were purged, openraft sends empty requests for ever, even after the follower
/// has installed a snapshot. It takes up the new position only in a new stream.
fn until_stuck<T>(
    requests: impl Stream<Item = T> + Unpin,
    is_empty: fn(&T) -> bool,
) -> impl Stream<Item = T> {
    stream::unfold((requests, 0), move |(mut requests, empty)| async move {
        let request = if empty < EMPTY_IN_A_ROW_MAX { requests.next().await? } else { return None };
        let empty = if is_empty(&request) { empty + 1 } else { 0 };
        Some((request, (requests, empty)))
    })
    .fuse()
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};

    use super::{EMPTY_IN_A_ROW_MAX, Pipeline, until_stuck};

    #[tokio::test]
    async fn f21_an_acknowledgement_never_counts_for_a_later_empty_request() {
        let pipeline = Pipeline::default();
        let mut requests =
            pipeline.clone().send(stream::iter(["a", "", "b", ""]), |entries| entries.is_empty());
        assert_eq!(requests.by_ref().take(3).count().await, 3);
        assert!(pipeline.acknowledge().is_none());
        assert!(pipeline.acknowledge().is_some());
        let hold = pipeline.acknowledge();
        assert_eq!((requests.next().now_or_never(), pipeline.is_idle()), (None, true));
        drop(hold);
        assert_eq!((requests.next().await, pipeline.is_idle()), (Some(""), false));
    }

    /// A follower got no entry any more after a snapshot, and the log of its leader grew without end.
    #[tokio::test]
    async fn f22_a_stream_ends_when_it_carries_only_empty_requests() {
        let sent = |is_empty| until_stuck(stream::iter(0..1_000), is_empty).count();
        assert_eq!(sent(|number| *number >= 5).await, 5 + EMPTY_IN_A_ROW_MAX);
        assert_eq!(sent(|number| number % EMPTY_IN_A_ROW_MAX != 0).await, 1_000);
    }
}
