//! The stream `Exchange`: carries many calls and replies at a time, with the replies in any order.
//!
//! Invariants:
//! - A stream has at most [`CALLS_MAX`] calls in progress, and their bytes fit into the
//!   [budget](super::call_budget). HTTP/2 flow control holds back the sender of further calls.
//! - Replies that are ready at the same time share a message of up to 1 MiB. No message is built before the
//!   transport asks for it, so a client that does not read occupies the memory of one message at most.
//! - A call that has reached its deadline is dropped, even if nobody reads the replies.
//! - A reply that is too long for a message becomes a failure of its own call only.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt as _};
use pentad_client::wire::complete::{Call, Calls, Replies, Reply, call, reply};
use pentad_client::{Failure, FailureKind, MESSAGE_BYTES_MAX};
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::call_budget::{Reservation, StreamBudget};
use crate::host::spawn;

/// Maximum number of calls in progress on one stream.
const CALLS_MAX: usize = 4_096;

/// Maximum bytes of replies in one message, if it has more than one reply.
const SEND_BYTES_MAX: usize = 1 << 20;

/// Longest reply. Its field header needs the rest of the message.
const REPLY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 16;

/// How long replies may stay unread before the calls of a stream are dropped. Every call finishes in less
/// time.
const UNREAD_MAX: Duration = Duration::from_secs(15);

/// Answers the calls of one stream.
pub(super) trait Handler: Send {
    /// Refuses a stream whose first message is for another cluster.
    fn check(&self, first: &Calls) -> Result<(), Failure>;

    fn call(&self, call: Call) -> BoxFuture<'static, Reply>;
}

/// The stream of replies.
pub(super) struct Exchange {
    work: Arc<Mutex<Work>>,
}

/// The state of a stream.
struct Work {
    handler: Box<dyn Handler>,
    incoming: Incoming,
    budget: StreamBudget,
    /// The last message, while it waits for budget.
    entering: Option<Entering>,
    /// The remaining calls of the present message in reverse order, and the reservation that all of its calls
    /// share.
    waiting: Vec<Call>,
    held: Option<Arc<Reservation>>,
    running: FuturesUnordered<Pin<Box<dyn Future<Output = Reply> + Send>>>,
    /// A reply that did not fit into the previous message.
    kept: Option<Reply>,
    is_first: bool,
    /// The final status of the stream, sent after all replies.
    end: Option<Status>,
    /// When the transport last asked for replies.
    asked: Instant,
}

enum Incoming {
    Open(Box<Streaming<Calls>>),
    Ended,
}

struct Entering {
    calls: Vec<Call>,
    budget: Pin<Box<dyn Future<Output = Reservation> + Send>>,
}

impl Exchange {
    /// Creates the exchange for a stream. Call this within a Tokio runtime.
    pub(super) fn new(handler: Box<dyn Handler>, incoming: Streaming<Calls>, budget: StreamBudget) -> Self {
        let work = Arc::new(Mutex::new(Work {
            handler,
            incoming: Incoming::Open(Box::new(incoming)),
            budget,
            entering: None,
            waiting: Vec::new(),
            held: None,
            running: FuturesUnordered::new(),
            kept: None,
            is_first: true,
            end: None,
            asked: Instant::now(),
        }));
        spawn(watch_for_unread(Arc::downgrade(&work), UNREAD_MAX));
        Self { work }
    }
}

impl Work {
    /// Starts calls as long as there are any and the limits allow it.
    fn begin(&mut self, context: &mut Context<'_>) {
        while self.running.len() < CALLS_MAX {
            if let Some(call) = self.waiting.pop() {
                self.run(call);
                continue;
            }
            self.held = None;
            if self.enter(context).is_pending() {
                return;
            }
            if !self.waiting.is_empty() {
                continue;
            }
            let Incoming::Open(incoming) = &mut self.incoming else { return };
            match incoming.poll_next_unpin(context) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(calls))) => self.take(calls),
                Poll::Ready(Some(Err(status))) => self.end(Some(status)),
                Poll::Ready(None) => self.end(None),
            }
        }
    }

    fn run(&mut self, call: Call) {
        let is_write = call.kind.as_ref().is_some_and(call::Kind::is_write);
        let (answer, held) = (self.handler.call(call), self.held.clone());
        self.running.push(Box::pin(async move {
            let reply = fit_into_message(answer.await, is_write);
            drop(held);
            reply
        }));
    }

    /// Admits the waiting message if the budget allows it now.
    fn enter(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(entering) = &mut self.entering {
            let held = ready!(entering.budget.as_mut().poll(context));
            let calls = std::mem::take(&mut entering.calls);
            self.entering = None;
            self.admit(calls, held);
        }
        Poll::Ready(())
    }

    fn take(&mut self, message: Calls) {
        if std::mem::take(&mut self.is_first)
            && let Err(failure) = self.handler.check(&message)
        {
            return self.end(Some(failure.into()));
        }
        let bytes = message.encoded_len();
        match self.budget.try_take(bytes) {
            Some(held) => self.admit(message.calls, held),
            None => {
                let budget = Box::pin(self.budget.clone().take(bytes));
                self.entering = Some(Entering { calls: message.calls, budget });
            }
        }
    }

    fn admit(&mut self, calls: Vec<Call>, held: Reservation) {
        self.waiting = calls;
        self.waiting.reverse();
        self.held = Some(Arc::new(held));
    }

    fn end(&mut self, status: Option<Status>) {
        self.incoming = Incoming::Ended;
        self.end = status;
    }

    /// The replies that are ready now.
    fn ready(&mut self, context: &mut Context<'_>) -> Vec<Reply> {
        let (mut replies, mut bytes) = (Vec::new(), 0);
        while bytes < SEND_BYTES_MAX {
            let next = match self.kept.take() {
                Some(kept) => Poll::Ready(Some(kept)),
                None => self.running.poll_next_unpin(context),
            };
            let Poll::Ready(Some(reply)) = next else { break };
            let length = reply.encoded_len();
            if !replies.is_empty() && bytes + length > SEND_BYTES_MAX {
                self.kept = Some(reply);
                break;
            }
            bytes += length;
            replies.push(reply);
        }
        replies
    }

    fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty() && self.entering.is_none() && self.kept.is_none()
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Replies, Status>>> {
        self.asked = Instant::now();
        self.begin(context);
        let replies = self.ready(context);
        if !replies.is_empty() {
            return Poll::Ready(Some(Ok(Replies { replies })));
        }
        if matches!(self.incoming, Incoming::Ended) && self.is_idle() {
            return Poll::Ready(self.end.take().map(Err));
        }
        Poll::Pending
    }

    /// Drops all calls if no reply was read for longer than any call lasts.
    fn abort_if_unread(&mut self, unread_max: Duration) {
        if self.is_idle() || self.asked.elapsed() <= unread_max {
            return;
        }
        (self.waiting, self.held, self.entering, self.kept) = (Vec::new(), None, None, None);
        self.running = FuturesUnordered::new();
        let text = format!(
            "the stream made no progress for {} seconds: its answers were not read, or the node was at its \
             limit of calls",
            unread_max.as_secs()
        );
        self.end(Some(Failure::new(FailureKind::Overloaded, text).into()));
    }
}

impl Stream for Exchange {
    type Item = Result<Replies, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        locked(&self.work).poll_next(context)
    }
}

/// Checks regularly whether the replies of a stream are read, as long as the stream exists.
async fn watch_for_unread(work: Weak<Mutex<Work>>, unread_max: Duration) {
    loop {
        tokio::time::sleep(unread_max / 3).await;
        let Some(work) = work.upgrade() else { return };
        locked(&work).abort_if_unread(unread_max);
    }
}

/// After a panic in a call the state is still consistent: only that call is lost.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The reply, or a failure if it is too long for a message.
fn fit_into_message(answer: Reply, is_write: bool) -> Reply {
    let bytes = answer.encoded_len();
    if bytes <= REPLY_BYTES_MAX {
        return answer;
    }
    let text =
        format!("an answer of {bytes} bytes does not fit into a message: the limit is {REPLY_BYTES_MAX}");
    let failure = Failure { outcome_unknown: is_write, ..Failure::invalid(text) };
    Reply { kind: Some(reply::Kind::Failure(failure)), ..answer }
}

#[cfg(test)]
mod tests;
