//! A bidirectional stream to one node, which carries many calls and replies at a time.
//!
//! Invariants:
//! - When the transport has capacity, all queued calls go out in one message of up to 1 MiB, without waiting
//!   for more.
//! - Every accepted call gets one reply, or the error that the stream was lost.
//! - The permits that calls bring with them bound the bytes in flight.
//! - At most [`IN_FLIGHT_MAX`] calls are in flight. The others wait here, where they can fail with a known outcome.
//! - Writes without a turn leave some of these slots free. They may wait for a turn, whose holder needs a slot.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use pentad_protocol::wire::complete::keys_client::KeysClient;
use pentad_protocol::wire::complete::{Call, Calls, Failure, FailureKind, Replies, call, operation, reply};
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
    pub(super) permit: OwnedSemaphorePermit,
}

/// The result of a call. The reply is `None` if its kind is unknown to this version of the client.
pub(super) type Answer = Result<Option<reply::Kind>, Lost>;

/// The reason why a call gets no reply.
#[derive(Clone, Debug)]
pub(super) enum Lost {
    /// The node refused the stream and executed none of its calls.
    Refused(Failure),
    /// Each call may or may not have arrived.
    Broken(String),
    /// The call was not sent, because it had spent most of its time in the queue.
    Late,
}

impl Lost {
    fn of(status: Status) -> Self {
        let failure = Failure::of_change(status);
        // A node refuses the first message like this before it reads any call: it belongs to another cluster,
        // or to none yet.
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

#[derive(Debug)]
struct Queued {
    call: Outbound,
    answer: oneshot::Sender<Answer>,
    /// After this time, the node would have too little time for the call.
    send_by: Instant,
    /// The stream sets this flag to send the call, and the caller sets it to withdraw the call. The first one wins.
    is_taken: Arc<AtomicBool>,
}

impl Queued {
    /// Claims the call for the stream. Returns false if the call is late, or if its caller has given up.
    /// The release of a view is always sent.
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
    is_taken: Arc<AtomicBool>,
}

impl CallStream {
    /// Opens a stream to a node. With a `cluster_id`, the node refuses the stream if it belongs to another
    /// cluster.
    pub(super) async fn open(route: Route, cluster_id: Bytes) -> Result<Self, Failure> {
        let (queue, queued) = mpsc::unbounded_channel();
        let in_flight = Arc::new(InFlight::default());
        let first = Some(Calls { cluster_id, ..Calls::default() });
        let outgoing = Outgoing {
            queued,
            overflow: None,
            parked: VecDeque::new(),
            writes: Arc::default(),
            in_flight: Arc::clone(&in_flight),
            number: 0,
            first,
        };
        let mut client = KeysClient::new(route)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let replies = client.exchange(outgoing).await.map_err(failure_of_request)?.into_inner();
        tokio::spawn(read(replies, Arc::clone(&in_flight)));
        Ok(Self { queue, in_flight })
    }

    /// Whether calls can still be sent.
    pub(super) fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Queues a call. If the stream is closed, returns the call.
    pub(super) fn send(&self, call: Outbound) -> Result<Pending, Box<Outbound>> {
        let (answer, answered) = oneshot::channel();
        let is_taken = Arc::default();
        // A call that is still queued after three quarters of its time is not sent.
        let send_by = call.due - (call.due - Instant::now()) / 4;
        match self.queue.send(Queued { call, answer, send_by, is_taken: Arc::clone(&is_taken) }) {
            Ok(()) => Ok(Pending { answer: answered, is_taken }),
            Err(refused) => Err(Box::new(refused.0.call)),
        }
    }

    /// Stops waiting for a call. Returns whether it was sent.
    pub(super) fn abandon(&self, Pending { answer, is_taken }: Pending) -> bool {
        drop(answer);
        let was_sent = is_taken.swap(true, Ordering::AcqRel);
        if was_sent {
            // The next attempt needs the permit.
            let mut state = self.in_flight.state();
            state.calls.retain(|_, sent| !sent.answer.is_closed());
            state.wake_sender();
        }
        was_sent
    }
}

/// The calls that wait for a reply, by number.
#[derive(Debug, Default)]
struct InFlight {
    state: Mutex<InFlightState>,
}

#[derive(Debug)]
struct Sent {
    answer: oneshot::Sender<Answer>,
    _permit: OwnedSemaphorePermit,
    /// Counts a write without a turn against [`WRITES_IN_FLIGHT_MAX`].
    _write: Option<Arc<()>>,
}

#[derive(Debug, Default)]
struct InFlightState {
    calls: HashMap<u64, Sent>,
    lost: Option<Lost>,
    /// Set while the stream waits because too many calls are in flight.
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

    /// Delivers a batch of replies. A caller that gave up has dropped its receiver.
    fn answer(&self, replies: Replies) {
        let mut state = self.state();
        for reply in replies.replies {
            let Some(Sent { answer, .. }) = state.calls.remove(&reply.number) else { continue };
            let _not_waited_for = answer.send(Ok(reply.kind));
        }
        state.wake_sender();
    }

    /// Fails all waiting calls, because no more replies will come.
    fn lose(&self, lost: Lost) {
        let mut state = self.state();
        for (_, Sent { answer, .. }) in state.calls.drain() {
            let _not_waited_for = answer.send(Err(lost.clone()));
        }
        state.lost = Some(lost);
        state.wake_sender();
    }
}

/// The stream of messages for the transport.
struct Outgoing {
    queued: mpsc::UnboundedReceiver<Queued>,
    /// A call that did not fit into the previous message.
    overflow: Option<Queued>,
    /// The writes beyond [`WRITES_IN_FLIGHT_MAX`], which later calls pass.
    parked: VecDeque<Queued>,
    /// Each write without a turn holds a clone while it is in flight.
    writes: Arc<()>,
    in_flight: Arc<InFlight>,
    /// The number of the last call.
    number: u64,
    /// Sent with the first message: the id of the cluster.
    first: Option<Calls>,
}

/// Whether a call is a write that a node may hold back until a turn ends. The step of an upload is not held back:
/// it changes no key, and the holder of a turn may need it.
pub(super) fn may_wait_for_turn(kind: &call::Kind) -> bool {
    let call::Kind::Write(request) = kind else { return false };
    let first = request.write.as_ref().and_then(|write| write.operations.first()?.kind.as_ref());
    request.turn.is_none() && !matches!(first, Some(operation::Kind::Stage(_)))
}

impl Outgoing {
    /// The next call that may leave. Writes keep their order.
    fn poll_call(&mut self, context: &mut Context<'_>) -> Poll<Option<Queued>> {
        let takes_writes = Arc::strong_count(&self.writes) <= WRITES_IN_FLIGHT_MAX;
        if let Some(next) = self.overflow.take() {
            return Poll::Ready(Some(next));
        }
        if takes_writes && let Some(next) = self.parked.pop_front() {
            return Poll::Ready(Some(next));
        }
        loop {
            match ready!(self.queued.poll_recv(context)) {
                Some(next) if !takes_writes && may_wait_for_turn(&next.call.kind) => {
                    self.parked.push_back(next)
                }
                None if !self.parked.is_empty() => return Poll::Pending,
                next => return Poll::Ready(next),
            }
        }
    }
}

impl Stream for Outgoing {
    type Item = Calls;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Calls>> {
        let this = &mut *self;
        let mut calls = this.first.clone().unwrap_or_default();
        let mut bytes = 0;
        let in_flight = Arc::clone(&this.in_flight);
        let now = Instant::now();
        loop {
            let mut state = in_flight.state();
            if state.calls.len() >= IN_FLIGHT_MAX {
                state.sender = Some(context.waker().clone());
                break;
            }
            match this.poll_call(context) {
                Poll::Ready(Some(next)) if bytes > 0 && bytes + next.call.bytes > SEND_BYTES_MAX => {
                    this.overflow = Some(next);
                    break;
                }
                Poll::Ready(Some(next)) => {
                    let may_send = next.claim_for_sending(now);
                    let Queued { call, answer, .. } = next;
                    if !may_send {
                        let _not_waited_for = answer.send(Err(Lost::Late));
                        continue;
                    }
                    this.number += 1;
                    if let Some(lost) = &state.lost {
                        let _not_waited_for = answer.send(Err(lost.clone()));
                        return Poll::Ready(None);
                    }
                    let _write = may_wait_for_turn(&call.kind).then(|| Arc::clone(&this.writes));
                    state.calls.insert(this.number, Sent { answer, _permit: call.permit, _write });
                    bytes += call.bytes;
                    let timeout_ms = u32::try_from((call.due - now).as_millis().max(1)).unwrap_or(u32::MAX);
                    calls.calls.push(Call { number: this.number, timeout_ms, kind: Some(call.kind) });
                }
                Poll::Ready(None) if calls.calls.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => {
                    state.sender = (!this.parked.is_empty()).then(|| context.waker().clone());
                    break;
                }
            }
        }
        if calls.calls.is_empty() {
            return Poll::Pending;
        }
        this.first = None;
        Poll::Ready(Some(calls))
    }
}

/// Delivers replies until the stream ends.
async fn read(mut replies: Streaming<Replies>, in_flight: Arc<InFlight>) {
    let lost = loop {
        match replies.message().await {
            Ok(Some(message)) => in_flight.answer(message),
            Ok(None) => break Lost::Broken("the node closed the stream".to_owned()),
            Err(status) => break Lost::of(status),
        }
    };
    in_flight.lose(lost);
}
