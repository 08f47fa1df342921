//! Receives the messages of the stream `Exchange` within the memory budget.
//!
//! Pentad's own client sends its calls on that gRPC stream. Each message holds several numbered calls.
//! `Arrivals` takes these steps for each message:
//!
//! 1. It reserves the announced length, and reads the message.
//! 2. It estimates the memory of the decoded message, reserves that too, and decodes the message.
//! 3. It subtracts the time that it has waited for memory from the timeout of each call.
//!
//! If a reservation fails, it keeps only the *outline* of the message: the number of each call, without its
//! contents. That suffices to refuse each call. Short calls for views and turns keep their contents and still
//! run.
//!
//! Invariant: a lack of memory refuses single calls, with a known outcome. Their stream goes on.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, stream};
use pentad_protocol::wire::Calls;
use prost::Message as _;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;

use super::cost::CALLS;
use super::reader::Reader;
use super::requests::{LONG_BYTES_MIN, is_compressed};
use super::{Account, Reservation, off_workers};
use crate::error::Failure;

/// How long one message may wait for memory in all. That is long enough to disconnect stalled clients, and
/// short enough for a second attempt within the default deadline.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// After a message has waited in vain, the next messages get no wait during this time. They have already aged
/// behind the refused message.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// The protobuf field number of `Calls.calls`.
const CALLS_FIELD: u64 = 1;
/// The field numbers of `Call.view` and `Call.turn`. Such a call may release a view or a turn, and a client
/// does not repeat a release. So these calls always run if they are short.
const RELEASING_FIELDS: [u64; 2] = [13, 14];

/// A message of a stream.
pub(crate) struct Arrival {
    pub(crate) message: Calls,
    /// The memory of the message. With a failure, `message` is only an outline. Its refused calls then have
    /// no `kind`, and the failure is their answer.
    pub(crate) memory: Result<Reservation, Failure>,
}

/// The messages of a client that has been admitted.
pub(crate) struct Arrivals {
    account: Arc<Account>,
    reader: Reader,
    /// Until this time, a message that lacks memory is refused without a wait.
    drains_until: Instant,
    /// How long the current message has waited for memory.
    waited: Duration,
}

impl Arrivals {
    pub(crate) fn new(account: Arc<Account>, body: Body) -> Self {
        Self { account, reader: Reader::new(body), drains_until: Instant::now(), waited: Duration::ZERO }
    }

    /// The messages, until the body of the request ends.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Arrival, Status>> {
        stream::try_unfold(Box::new(self), |mut arrivals| async move {
            match arrivals.reader.begin().await? {
                None => Ok(None),
                Some(prefix) if is_compressed(&prefix) => {
                    Err(Status::unimplemented("this stream takes no compressed messages"))
                }
                Some(_) => {
                    let arrival = arrivals.receive().await?;
                    Ok(Some((arrival, arrivals)))
                }
            }
        })
    }

    /// Reads and decodes the message whose prefix the reader has just read.
    async fn receive(&mut self) -> Result<Arrival, Status> {
        self.waited = Duration::ZERO;
        let length = self.reader.unread;
        let mut reservation = self.account.reservation();
        if let Err(failure) = self.reserve(&mut reservation, length).await {
            return refuse(&mut self.reader, failure).await;
        }
        let mut bytes = Vec::new();
        reservation.fill(&mut self.reader, &mut bytes).await?;
        let bytes = Bytes::from(bytes);

        // `off_workers` keeps the work on a long message from blocking the other tasks of this thread.
        let is_long = length > LONG_BYTES_MIN;
        let decoded_bytes = off_workers(|| is_long, async { CALLS.estimate(&bytes) }).await;
        if let Err(failure) = self.reserve(&mut reservation, length + decoded_bytes).await {
            return refuse(&mut Reader::of_message(bytes), failure).await;
        }
        let mut message = off_workers(|| is_long, async { decode(bytes) }).await?;

        // A timeout of 0 means that the call has set none, so a shortened timeout stays at least 1.
        let waited_ms = u32::try_from(self.waited.as_millis()).unwrap_or(u32::MAX);
        for call in message.calls.iter_mut().filter(|call| call.timeout_ms > 0) {
            call.timeout_ms = call.timeout_ms.saturating_sub(waited_ms).max(1);
        }
        Ok(Arrival { message, memory: Ok(reservation) })
    }

    /// Grows `reservation` to `bytes`. It waits for at most the part of `WAIT_MAX` that this message has
    /// left.
    async fn reserve(&mut self, reservation: &mut Reservation, bytes: usize) -> Result<(), Failure> {
        if reservation.try_resize(bytes) {
            return Ok(());
        }
        let begun = Instant::now();
        if begun >= self.drains_until {
            let deadline = begun + WAIT_MAX.saturating_sub(self.waited);
            if let Ok(result) = timeout_at(deadline, self.account.reserve_message(reservation, bytes)).await {
                self.waited += begun.elapsed();
                return result;
            }
            self.drains_until = Instant::now() + DRAIN_TIME;
        }
        Err(self.account.refuse_for_memory())
    }
}

/// Discards a message, and returns its outline with `failure`. If even the outline is too long, the failure
/// ends the stream.
async fn refuse(reader: &mut Reader, failure: Failure) -> Result<Arrival, Status> {
    match reader.outline(CALLS_FIELD, &RELEASING_FIELDS).await? {
        Some(outline) => Ok(Arrival { message: decode(outline.into())?, memory: Err(failure) }),
        None => Err(failure.into()),
    }
}

fn decode(bytes: Bytes) -> Result<Calls, Status> {
    Calls::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}
