//! `CallStream`: a bidirectional gRPC stream to one node, which carries many calls and replies at a time.
//!
//! The link to a node opens such a stream, and sends its calls on it. A call takes this way:
//!
//! 1. `CallStream::send` puts it into a queue, and gives the caller a channel for the answer.
//! 2. The transport polls `Outgoing`, which takes calls from the queue, numbers them, records them in
//!    `InFlight`, and packs them into one message.
//! 3. The task `read_replies` finds the call of each reply by its number, and passes the reply to the caller.
//!
//! A call can also end without a reply. Its caller may *abandon* it, and then learns whether it was sent.
//! `Outgoing` refuses it as *late* if it has spent three quarters of its time in the queue. And the end of
//! the stream fails all calls in flight.
//!
//! A call in flight takes one of the `IN_FLIGHT_MAX` *slots* of the stream. It also keeps the *permit* that
//! it came with: its share of the client's limit on the bytes in flight.
//!
//! A node holds back the writes to the keys of a turn. If such writes filled all slots of the stream, the holder
//! of the turn could not send its commit. So they may fill only half of the slots, and further ones are *parked*
//! in the client.
//!
//! Invariants:
//! - When the transport has capacity, all queued calls go out in one message of up to 1 MiB, without waiting
//!   for more.
//! - Every accepted call gets one reply, or a `Lost` that says why not. If the transport drops `Outgoing`,
//!   the calls that still wait there see their channels close instead.
//! - The permits that calls bring with them bound the bytes in flight.
//! - At most [`IN_FLIGHT_MAX`] calls are in flight. The others wait here, where they can fail with a known
//!   outcome.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use pentad_protocol::wire::keys_client::KeysClient;
use pentad_protocol::wire::{Call, Calls, Failure, FailureKind, Replies, call, operation, reply};
use pentad_protocol::{MESSAGE_BYTES_MAX, failure_of_request};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::Stream;
use tonic::{Status, Streaming};

use super::address::Route;
use super::hold::is_release;

/// Maximum bytes of calls in one message, if it has more than one call.
const SEND_BYTES_MAX: usize = 1 << 20;

/// A node runs this many calls of a stream at once. Further ones would age in its buffers.
const IN_FLIGHT_MAX: usize = 4_096;
/// The most writes without a turn that are in flight at once.
const WRITES_IN_FLIGHT_MAX: usize = IN_FLIGHT_MAX / 2;

/// A call waiting to be sent.
#[derive(Debug)]
pub(super) struct Outbound {
    pub(super) kind: call::Kind,
    /// When the node has to answer.
    pub(super) due: Instant,
    /// The encoded length.
    pub(super) bytes: usize,
    /// The share of this call in the client's limit on the bytes in flight.
    pub(super) permit: OwnedSemaphorePermit,
}

/// The result of a call. The reply is `None` if its kind is unknown to this version of the client.
pub(super) type Answer = Result<Option<reply::Kind>, Lost>;

/// The reason why a call gets no reply.
#[derive(Clone, Debug)]
pub(super) enum Lost {
    /// The node refused the stream and executed none of its calls.
    Refused(Failure),
    /// The stream has ended for this reason. Each call may or may not have arrived.
    Broken(String),
    /// The call was not sent, because it had spent most of its time in the queue.
    Late,
}

impl Lost {
    /// Classifies the error that has ended the stream of replies.
    fn of(status: Status) -> Self {
        // `of_change` marks the outcome as unknown if the connection was lost, and the node has said nothing.
        let failure = Failure::of_change(status);
        // A node that belongs to another cluster, or to none yet, refuses the first message with one of these
        // kinds, before it reads any call.
        let is_refused = matches!(failure.kind(), FailureKind::Mismatch | FailureKind::Unavailable);
        if is_refused && !failure.outcome_unknown {
            return Self::Refused(failure);
        }
        Self::Broken(failure.message)
    }
}

/// An open stream.
#[derive(Debug)]
pub(super) struct CallStream {
    queue: mpsc::UnboundedSender<Queued>,
    in_flight: Arc<InFlight>,
}

/// The stream's side of a queued call.
#[derive(Debug)]
struct Queued {
    call: Outbound,
    answer: oneshot::Sender<Answer>,
    /// After this time, the node would have too little time for the call.
    send_by: Instant,
    /// The stream sets this flag to send the call, and the caller sets it to withdraw the call. The side that
    /// sets it first wins, so the caller always knows whether the call was sent.
    is_taken: Arc<AtomicBool>,
}

impl Queued {
    /// Claims the call for the stream. Returns false if the call is late, or if its caller has given up.
    ///
    /// A *release* tells the node to drop a snapshot that it keeps for this client. Nobody waits for its
    /// reply, and it is due at once, so it would fail both tests. It is always sent.
    fn claim_for_sending(&self, now: Instant) -> bool {
        if is_release(&self.call.kind) {
            return true;
        }
        if self.answer.is_closed() || now > self.send_by {
            return false;
        }
        let was_withdrawn = self.is_taken.swap(true, Ordering::AcqRel);
        !was_withdrawn
    }
}

/// The caller's side of a queued call.
pub(super) struct Pending {
    pub(super) answer: oneshot::Receiver<Answer>,
    /// The flag that this side shares with `Queued`.
    is_taken: Arc<AtomicBool>,
}

impl CallStream {
    /// Opens a stream to a node. Unless `cluster_id` is empty, the node refuses the stream if it belongs to
    /// another cluster.
    pub(super) async fn open(route: Route, cluster_id: Bytes) -> Result<Self, Failure> {
        let (queue, queued) = mpsc::unbounded_channel();
        let in_flight = Arc::new(InFlight::default());
        let outgoing = Outgoing {
            queued,
            overflow: None,
            parked: VecDeque::new(),
            write_counter: Arc::default(),
            in_flight: Arc::clone(&in_flight),
            last_number: 0,
            first_message: Some(Calls { cluster_id, ..Calls::default() }),
        };
        let mut client = KeysClient::new(route)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let replies = client.exchange(outgoing).await.map_err(failure_of_request)?.into_inner();
        tokio::spawn(read_replies(replies, Arc::clone(&in_flight)));
        Ok(Self { queue, in_flight })
    }

    /// Whether calls can still be sent.
    pub(super) fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Queues a call. If the stream is closed, the error returns the call, so that it can go to a new stream.
    pub(super) fn send(&self, call: Outbound) -> Result<Pending, Box<Outbound>> {
        let (answer_sender, answer_receiver) = oneshot::channel();
        let is_taken = Arc::default();
        // A call that is still queued after three quarters of its time is not sent.
        let time_left = call.due - Instant::now();
        let send_by = call.due - time_left / 4;
        let queued = Queued { call, answer: answer_sender, send_by, is_taken: Arc::clone(&is_taken) };
        match self.queue.send(queued) {
            Ok(()) => Ok(Pending { answer: answer_receiver, is_taken }),
            Err(mpsc::error::SendError(unsent)) => Err(Box::new(unsent.call)),
        }
    }

    /// Stops waiting for a call, and withdraws it if it is still queued. Returns whether it was sent.
    pub(super) fn abandon(&self, pending: Pending) -> bool {
        let Pending { answer, is_taken } = pending;
        drop(answer);
        let was_sent = is_taken.swap(true, Ordering::AcqRel);
        if was_sent {
            // The caller does not know the number of its call. But its receiver is gone, so removing all
            // calls without a receiver removes this one. That frees its slot, and also its permit, which the
            // next attempt needs.
            let mut state = self.in_flight.state();
            state.calls.retain(|_, sent| !sent.answer.is_closed());
            state.wake_sender();
        }
        was_sent
    }
}

/// The calls that were sent and wait for a reply. The callers, `Outgoing` and `read_replies` share it.
#[derive(Debug, Default)]
struct InFlight {
    state: Mutex<InFlightState>,
}

/// A call in flight. Dropping it frees its share of the limits.
#[derive(Debug)]
struct Sent {
    answer: oneshot::Sender<Answer>,
    _permit: OwnedSemaphorePermit,
    /// For a write without a turn, a clone of `Outgoing::write_counter`.
    _write: Option<Arc<()>>,
}

#[derive(Debug, Default)]
struct InFlightState {
    /// The calls by their numbers.
    calls: HashMap<u64, Sent>,
    /// Set once the stream of replies has ended. No call is sent after that.
    lost: Option<Lost>,
    /// Wakes the task that polls `Outgoing`. Set while a call waits for a free slot.
    sender: Option<Waker>,
}

impl InFlightState {
    fn wake_sender(&mut self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

impl InFlight {
    fn state(&self) -> MutexGuard<'_, InFlightState> {
        // No change of the state can panic halfway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers a batch of replies. A reply is dropped if its caller has given up.
    fn deliver(&self, replies: Replies) {
        let mut state = self.state();
        for reply in replies.replies {
            let Some(Sent { answer, .. }) = state.calls.remove(&reply.number) else { continue };
            let _not_waited_for = answer.send(Ok(reply.kind));
        }
        state.wake_sender();
    }

    /// Fails all waiting calls, because no more replies will come.
    fn fail_all(&self, lost: Lost) {
        let mut state = self.state();
        for (_, Sent { answer, .. }) in state.calls.drain() {
            let _not_waited_for = answer.send(Err(lost.clone()));
        }
        state.lost = Some(lost);
        state.wake_sender();
    }
}

/// The stream of messages that the transport sends to the node.
struct Outgoing {
    queued: mpsc::UnboundedReceiver<Queued>,
    /// A call that did not fit into the previous message.
    overflow: Option<Queued>,
    /// The writes that wait because [`WRITES_IN_FLIGHT_MAX`] is reached. Other calls overtake them.
    parked: VecDeque<Queued>,
    /// Its reference count counts the writes without a turn: each holds a clone while it is in flight.
    write_counter: Arc<()>,
    in_flight: Arc<InFlight>,
    /// The number of the last call.
    last_number: u64,
    /// Only the first message of a stream names the cluster. This is that message, still without its calls.
    /// `None` once it is sent.
    first_message: Option<Calls>,
}

/// Whether a call is a write that a node may hold back until the turn of another transaction ends.
///
/// A write that names its own turn is not held back. Neither is the step of an upload (`Stage`): it changes
/// no key, and the holder of a turn may need it.
pub(super) fn may_wait_for_turn(kind: &call::Kind) -> bool {
    let call::Kind::Write(request) = kind else { return false };
    let first_operation = request.write.as_ref().and_then(|write| write.operations.first()?.kind.as_ref());
    let is_upload_step = matches!(first_operation, Some(operation::Kind::Stage(_)));
    request.turn.is_none() && !is_upload_step
}

impl Outgoing {
    /// The next call that may be sent: the overflow, then a parked write, then a call from the queue. The
    /// writes without a turn keep their order. `None` means that the queue is closed and no call is left.
    fn poll_call(&mut self, context: &mut Context<'_>) -> Poll<Option<Queued>> {
        // One reference to the counter is this field itself.
        let writes_in_flight = Arc::strong_count(&self.write_counter) - 1;
        let has_slot_for_write = writes_in_flight < WRITES_IN_FLIGHT_MAX;
        if let Some(next) = self.overflow.take() {
            return Poll::Ready(Some(next));
        }
        if has_slot_for_write && let Some(next) = self.parked.pop_front() {
            return Poll::Ready(Some(next));
        }
        loop {
            match ready!(self.queued.poll_recv(context)) {
                Some(next) if !has_slot_for_write && may_wait_for_turn(&next.call.kind) => {
                    self.parked.push_back(next)
                }
                Some(next) => return Poll::Ready(Some(next)),
                // The queue is closed, but the parked writes still have to go out.
                None if !self.parked.is_empty() => return Poll::Pending,
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Stream for Outgoing {
    type Item = Calls;

    /// Fills one message, until no call is ready, no slot is free, or the message is full.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Calls>> {
        let this = &mut *self;
        let mut message = this.first_message.clone().unwrap_or_default();
        let mut message_bytes = 0;
        let in_flight = Arc::clone(&this.in_flight);
        let now = Instant::now();
        loop {
            let mut state = in_flight.state();
            if state.calls.len() >= IN_FLIGHT_MAX {
                state.sender = Some(context.waker().clone());
                break;
            }
            let next = match this.poll_call(context) {
                Poll::Ready(Some(next)) => next,
                Poll::Ready(None) if message.calls.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => {
                    // The queue wakes this task for a new call. A parked write needs a reply to wake it.
                    state.sender = if this.parked.is_empty() { None } else { Some(context.waker().clone()) };
                    break;
                }
            };
            // The first call of a message always fits, however long it is.
            if message_bytes > 0 && message_bytes + next.call.bytes > SEND_BYTES_MAX {
                this.overflow = Some(next);
                break;
            }

            let may_send = next.claim_for_sending(now);
            let Queued { call, answer, .. } = next;
            if !may_send {
                let _not_waited_for = answer.send(Err(Lost::Late));
                continue;
            }
            this.last_number += 1;
            let number = this.last_number;
            if let Some(lost) = &state.lost {
                // No reply can come any more, so the stream of calls ends too.
                let _not_waited_for = answer.send(Err(lost.clone()));
                return Poll::Ready(None);
            }

            let _write = may_wait_for_turn(&call.kind).then(|| Arc::clone(&this.write_counter));
            state.calls.insert(number, Sent { answer, _permit: call.permit, _write });
            message_bytes += call.bytes;
            let timeout_ms = u32::try_from((call.due - now).as_millis().max(1)).unwrap_or(u32::MAX);
            message.calls.push(Call { number, timeout_ms, kind: Some(call.kind) });
        }
        if message.calls.is_empty() {
            return Poll::Pending;
        }
        this.first_message = None;
        Poll::Ready(Some(message))
    }
}

/// Delivers replies until the stream ends, and then fails the calls that are still in flight.
async fn read_replies(mut replies: Streaming<Replies>, in_flight: Arc<InFlight>) {
    let lost = loop {
        match replies.message().await {
            Ok(Some(message)) => in_flight.deliver(message),
            Ok(None) => break Lost::Broken("the node closed the stream".to_owned()),
            Err(status) => break Lost::of(status),
        }
    };
    in_flight.fail_all(lost);
}
