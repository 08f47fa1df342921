//! The stream `Keys.Exchange`: carries many calls and replies at a time, with the replies in any order.
//!
//! The client sends messages with numbered calls, and each reply repeats the number of its call. One task
//! serves a stream, and polls the futures of all its calls itself. The task repeats three steps:
//!
//! 1. Wait until the transport has room for a message.
//! 2. Start the calls that have arrived.
//! 3. Poll the running calls, and send the replies that are ready as one message.
//!
//! The task keeps its running calls in three sets, `turns`, `writes` and `reads`, and polls them in this
//! order.
//!
//! Invariants:
//! - A stream has at most [`CALLS_MAX`] calls in progress, and their bytes fit into the
//!   [budget](crate::accounts). HTTP/2 flow control holds back the sender of further calls.
//! - Replies that are ready at the same time share a message of up to 1 MiB. At most one message waits for
//!   the transport. During step 1 no call starts and no read continues, so unread replies do not pile up.
//! - Writes and turns continue during step 1, because other clients may wait for them.
//! - All calls are dropped when the stream ends, or when a message stays unread for [`UNREAD_MAX`].
//! - A reply that is too long for a message becomes a failure of its own call only.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use pentad_protocol::wire::{Call, Calls, Replies, Reply, call, reply};
use pentad_protocol::{Failure, FailureKind, MESSAGE_BYTES_MAX};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::accounts::{Arrival, Reservation};
use crate::host::spawn;

/// Maximum number of calls in progress on one stream.
const CALLS_MAX: usize = 4_096;

/// After starting this many calls, a stream lets the other streams run.
const STARTS_PER_YIELD: usize = 64;

/// A message ends after this many failures, and its stream then lets the other streams run. A lock may turn
/// thousands of writes away at once, and its holder's pings and renewals must get through meanwhile.
const FAILURES_PER_YIELD: usize = 32;

/// Maximum bytes of replies in one message, if it has more than one reply.
const SEND_BYTES_MAX: usize = 1 << 20;

/// The longest reply. The remaining 16 bytes of a message are for the tag and the length of the reply.
const REPLY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 16;

/// How long replies may stay unread before the calls of a stream are dropped.
const UNREAD_MAX: Duration = Duration::from_secs(15);

/// Answers the calls of one stream.
pub(super) trait Handler: Send {
    /// Refuses a stream whose first message is for another cluster.
    fn check(&self, first: &Calls) -> Result<(), Failure>;

    /// The future that executes `call`. The stream drops it if the stream ends first.
    fn call(&self, call: Call) -> BoxFuture<'static, Reply>;
}

pub(super) type Exchange = ReceiverStream<Result<Replies, Status>>;

type Incoming = BoxStream<'static, Result<Arrival, Status>>;
type Outgoing = mpsc::Sender<Result<Replies, Status>>;
type Running = FuturesUnordered<BoxFuture<'static, Reply>>;

struct StreamState {
    handler: Box<dyn Handler>,
    /// The messages of the client; `None` after the last one, or after an error.
    incoming: Option<Incoming>,
    /// The calls of the current message that have not started. They are in reverse order, so `pop` takes the
    /// next one.
    unstarted: Vec<Call>,
    /// The memory of the current message. Each of its calls keeps a reference until it has its reply.
    reservation: Option<Arc<Reservation>>,
    reads: Running,
    writes: Running,
    /// Requests for turns, and the commits that end turns. They are polled before the other calls, because
    /// the queue of turns skips a turn that is polled late.
    turns: Running,
    /// The replies that are complete, but are not in a message yet.
    finished: VecDeque<Reply>,
    is_first_message: bool,
    /// The error that ends the stream. It is sent after the replies that are ready.
    final_status: Option<Status>,
}

/// Starts the task of a stream. Call this within a Tokio runtime.
pub(super) fn exchange(handler: Box<dyn Handler>, incoming: Incoming) -> Exchange {
    let (outgoing, replies) = mpsc::channel(1);
    let state = StreamState {
        handler,
        incoming: Some(incoming),
        unstarted: Vec::new(),
        reservation: None,
        reads: Running::new(),
        writes: Running::new(),
        turns: Running::new(),
        finished: VecDeque::new(),
        is_first_message: true,
        final_status: None,
    };
    spawn(async move {
        let final_status = tokio::select! {
            biased;
            () = outgoing.closed() => None,
            final_status = state.serve(&outgoing) => final_status,
        };
        if let Some(status) = final_status {
            // This fails only if the client has left.
            drop(outgoing.send(Err(status)).await);
        }
    });
    ReceiverStream::new(replies)
}

impl StreamState {
    /// Answers all calls. Returns the error with which the stream ends, or `None` for a normal end.
    async fn serve(mut self, outgoing: &Outgoing) -> Option<Status> {
        loop {
            // `slot` is the room for one message in the channel to the transport.
            let slot = tokio::select! {
                biased;
                slot = outgoing.reserve() => slot.ok()?,
                () = self.continue_writes() => return Some(unread_status()),
            };
            let Some(message) = poll_fn(|context| self.poll_message(context)).await else {
                return self.final_status;
            };
            let has_failures = message.replies.iter().any(is_failure);
            slot.send(Ok(message));
            if has_failures {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Polls the turns and the writes during step 1, and collects their replies. The caller drops this future
    /// once the transport has room. So it returns only if the client has read nothing for [`UNREAD_MAX`].
    async fn continue_writes(&mut self) {
        let mut overdue = std::pin::pin!(tokio::time::sleep(UNREAD_MAX));
        loop {
            tokio::select! {
                biased;
                Some(reply) = self.turns.next() => self.finished.push_back(reply),
                Some(reply) = self.writes.next() => self.finished.push_back(reply),
                () = &mut overdue => return,
            }
        }
    }

    /// Receives messages and starts their calls, as long as there are any and the limits allow it. A started
    /// call only joins its set; `next_reply` polls it first.
    fn start_calls(&mut self, context: &mut Context<'_>) {
        for _ in 0..STARTS_PER_YIELD {
            if self.calls_in_progress() >= CALLS_MAX {
                return;
            }
            if let Some(call) = self.unstarted.pop() {
                self.start_call(call);
                continue;
            }
            // All calls of the current message have started, so only they need to keep its memory.
            self.reservation = None;
            let Some(incoming) = &mut self.incoming else { return };
            match incoming.poll_next_unpin(context) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(arrival))) => self.receive(arrival),
                Poll::Ready(Some(Err(status))) => self.stop_receiving(Some(status)),
                Poll::Ready(None) => self.stop_receiving(None),
            }
        }
        // More calls may be ready to start. One poll of `yield_now` schedules this task again. Unlike a plain
        // wake, it lets the runtime poll its sockets and timers first.
        let _pending = std::pin::pin!(tokio::task::yield_now()).poll(context);
    }

    fn start_call(&mut self, call: Call) {
        let is_write = call.kind.as_ref().is_some_and(call::Kind::is_write);
        let running = match &call.kind {
            Some(call::Kind::Turn(_)) => &self.turns,
            Some(call::Kind::Write(write)) if write.turn.is_some() => &self.turns,
            _ if is_write => &self.writes,
            _ => &self.reads,
        };
        let answer = within_task_budget(self.handler.call(call));
        let reservation = self.reservation.clone();
        running.push(Box::pin(async move {
            let reply = fit_into_message(answer.await, is_write);
            drop(reservation);
            reply
        }));
    }

    /// Queues the calls of a message. If the message got no memory, its calls are refused, and get their
    /// failure at once. Short calls for views and turns still run, because they may release something.
    fn receive(&mut self, Arrival { message, memory }: Arrival) {
        let is_first = std::mem::take(&mut self.is_first_message);
        if is_first && let Err(failure) = self.handler.check(&message) {
            return self.stop_receiving(Some(failure.into()));
        }
        self.unstarted = message.calls;
        match memory {
            Ok(reservation) => self.reservation = Some(Arc::new(reservation)),
            Err(failure) => {
                // `accounts/calls.rs` has marked each refused call by removing its kind.
                for Call { number, .. } in self.unstarted.extract_if(.., |call| call.kind.is_none()) {
                    self.finished
                        .push_back(Reply { number, kind: Some(reply::Kind::Failure(failure.clone())) });
                }
            }
        }
        self.unstarted.reverse();
    }

    /// Reads no further messages. `status` is the error that ends the stream, if there is one.
    fn stop_receiving(&mut self, status: Option<Status>) {
        self.incoming = None;
        self.final_status = status;
    }

    /// The replies that are ready now, as many as one message takes.
    fn ready_replies(&mut self, context: &mut Context<'_>) -> Vec<Reply> {
        let mut replies = Vec::new();
        let mut bytes = 0;
        let mut failures = 0;
        while bytes < SEND_BYTES_MAX && failures < FAILURES_PER_YIELD {
            let Some(reply) = self.next_reply(context) else { break };
            let length = reply.encoded_len();
            if !replies.is_empty() && bytes + length > SEND_BYTES_MAX {
                self.finished.push_front(reply);
                break;
            }
            bytes += length;
            failures += usize::from(is_failure(&reply));
            replies.push(reply);
        }
        replies
    }

    /// One reply that is ready now. Earlier replies come first, then those of turns, of writes and of reads.
    fn next_reply(&mut self, context: &mut Context<'_>) -> Option<Reply> {
        let mut next_of = |running: &mut Running| match running.poll_next_unpin(context) {
            Poll::Ready(reply) => reply,
            Poll::Pending => None,
        };
        self.finished
            .pop_front()
            .or_else(|| next_of(&mut self.turns))
            .or_else(|| next_of(&mut self.writes))
            .or_else(|| next_of(&mut self.reads))
    }

    /// The number of started calls whose reply has not left.
    fn calls_in_progress(&self) -> usize {
        self.reads.len() + self.writes.len() + self.turns.len() + self.finished.len()
    }

    /// Starts new calls, and returns the next message of replies; `None` after the last one.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Replies>> {
        self.start_calls(context);
        let replies = self.ready_replies(context);
        if !replies.is_empty() {
            return Poll::Ready(Some(Replies { replies }));
        }
        // After an error the stream does not wait for its running calls, because the client must learn at
        // once that its further calls are not read.
        let has_failed = self.final_status.is_some();
        let has_answered_all = self.incoming.is_none() && self.calls_in_progress() == 0;
        if has_failed || has_answered_all { Poll::Ready(None) } else { Poll::Pending }
    }
}

/// Polls `call` only while the task has some of Tokio's cooperative budget left.
///
/// Without budget, Tokio's own futures return `Pending` and defer their wake. `FuturesUnordered` would not
/// notice that they want to yield, and would poll all other ready calls in vain, again and again. An
/// immediate wake makes it yield.
fn within_task_budget(mut call: BoxFuture<'static, Reply>) -> impl Future<Output = Reply> {
    poll_fn(move |context| {
        if tokio::task::coop::has_budget_remaining() {
            return call.as_mut().poll(context);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

fn is_failure(reply: &Reply) -> bool {
    matches!(reply.kind, Some(reply::Kind::Failure(_)))
}

/// The status that ends a stream whose client does not read.
fn unread_status() -> Status {
    let text = format!("the answers of the stream were not read for {} seconds", UNREAD_MAX.as_secs());
    Failure::new(FailureKind::Overloaded, text).into()
}

/// Returns `answer`, or a failure if it is too long for a message. A write has run by then, so its failure
/// has an unknown outcome.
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
