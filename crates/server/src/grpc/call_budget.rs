//! Limits the bytes of unanswered calls, for each stream and for the whole node.
//!
//! Invariant: calls take at most the budget of the node, plus one message in transfer for each stream. Calls
//! wait in order while the budget is used up, and HTTP/2 flow control holds back the sender.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum bytes of unanswered calls on one stream: the length of the longest message.
const STREAM_BYTES_MAX: u32 = 64 << 20;

/// The budget of a node. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct CallBudget {
    node: Arc<Semaphore>,
    bytes_max: u32,
}

/// The budget of a stream, which is part of the budget of the node.
#[derive(Clone, Debug)]
pub(super) struct StreamBudget {
    stream: Arc<Semaphore>,
    budget: CallBudget,
}

/// A reserved part of the budget, released when this guard is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    _stream: Option<OwnedSemaphorePermit>,
    _node: OwnedSemaphorePermit,
}

impl CallBudget {
    /// A budget for `bytes_max` bytes of calls, and at least for one message of maximum length.
    pub(super) fn new(bytes_max: u32) -> Self {
        let bytes_max = bytes_max.max(STREAM_BYTES_MAX);
        Self { node: semaphore(bytes_max), bytes_max }
    }

    /// The budget of a new stream.
    pub(super) fn of_stream(&self) -> StreamBudget {
        StreamBudget { stream: semaphore(STREAM_BYTES_MAX), budget: self.clone() }
    }

    /// Waits for the budget of a single call.
    pub(super) async fn take(&self, bytes: usize) -> Reservation {
        Reservation { _stream: None, _node: permits(&self.node, bytes, self.bytes_max).await }
    }
}

impl StreamBudget {
    /// Reserves the budget of a message, if it is available immediately.
    pub(super) fn try_take(&self, bytes: usize) -> Option<Reservation> {
        let stream =
            Arc::clone(&self.stream).try_acquire_many_owned(bounded(bytes, STREAM_BYTES_MAX)).ok()?;
        let node = Arc::clone(&self.budget.node)
            .try_acquire_many_owned(bounded(bytes, self.budget.bytes_max))
            .ok()?;
        Some(Reservation { _stream: Some(stream), _node: node })
    }

    /// Waits for the budget of a message.
    pub(super) async fn take(self, bytes: usize) -> Reservation {
        let stream = permits(&self.stream, bytes, STREAM_BYTES_MAX).await;
        let held = self.budget.take(bytes).await;
        Reservation { _stream: Some(stream), ..held }
    }
}

fn semaphore(bytes: u32) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(usize::try_from(bytes).unwrap_or(Semaphore::MAX_PERMITS)))
}

fn bounded(bytes: usize, max: u32) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, max)
}

async fn permits(semaphore: &Arc<Semaphore>, bytes: usize, max: u32) -> OwnedSemaphorePermit {
    let acquired = Arc::clone(semaphore).acquire_many_owned(bounded(bytes, max)).await;
    acquired.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: usize = STREAM_BYTES_MAX as usize;

    #[tokio::test]
    async fn f24_a_stream_and_a_node_hold_so_much_and_no_more() {
        let budget = CallBudget::new(4 * STREAM_BYTES_MAX);
        let streams: Vec<StreamBudget> = (0..5).map(|_| budget.of_stream()).collect();
        let held = streams[0].try_take(STREAM).expect("a message of the greatest length fits");
        assert!(streams[0].try_take(1).is_none(), "the stream is full");
        let others: Vec<_> = streams[1..4].iter().map(|stream| stream.try_take(STREAM).unwrap()).collect();
        assert!(streams[4].try_take(1).is_none(), "the node is full");
        let waiting = tokio::spawn(streams[4].clone().take(1));
        let alone = tokio::spawn({
            let budget = budget.clone();
            async move { budget.take(STREAM).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop((held, others));
        waiting.await.unwrap();
        alone.await.unwrap();
    }
}
