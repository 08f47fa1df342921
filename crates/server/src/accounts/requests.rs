//! Receives the requests of gRPC within the memory budget that all clients share.
//!
//! Each port that speaks gRPC passes its requests through [`Account::serve_grpc`]. An `Account` stands for
//! one connection, and a `Reservation` is a part of the budget that the connection holds. Each message of a
//! request takes these steps before tonic sees it:
//!
//! 1. Read the prefix of the message, which announces its length.
//! 2. Reserve that length, and read the message.
//! 3. Estimate the memory that the decoded message needs (its [`Cost`]), and reserve that memory too.
//!
//! Invariants:
//! - The server reserves memory before it reads or decodes a message. While a message waits for memory, the
//!   flow control of HTTP/2 holds the client back.
//! - Waiting messages never fill the HTTP/2 window of their connection. Otherwise they would block the
//!   messages that already have their memory.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::Request;
use http_body_util::StreamBody;
use hyper::body::Frame;
use pentad_protocol::MESSAGE_BYTES_MAX;
use tonic::Status;
use tonic::body::Body;

use super::budget::ALLOWANCE_BYTES;
use super::cost::Cost;
use super::reader::{PREFIX_BYTES, Reader};
use super::{Account, Reservation, off_workers};
use crate::error::Failure;

/// The largest HTTP/2 window that a port may give a stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The smallest HTTP/2 window that a port may give a connection.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// The part of a connection's window that messages may fill while they wait for memory.
pub(super) const WAITING_BYTES_MAX: u32 = CONNECTION_WINDOW_BYTES / 4 * 3;
/// A message above this length is *long*. While a thread works on a long message, `off_workers` hands the
/// other tasks of that thread to another one.
pub(super) const LONG_BYTES_MIN: usize = 2 << 20;

/// A pending check of the token of a request. It fails with the refusal for the client.
type Admission = BoxFuture<'static, Result<(), Status>>;

/// Reads the messages of one request, and reserves their memory before tonic decodes them.
struct Messages {
    account: Arc<Account>,
    reader: Reader,
    /// Estimates the memory of a decoded message of the request's method.
    cost: Cost,
    /// The check of the token; `None` if it has run, or if the connection is authenticated. It runs before
    /// the connection exceeds the small allowance that every connection has. So an unauthenticated client
    /// gets no share of the budget.
    admission: Option<Admission>,
    /// Receives the reservation of each message that goes to tonic. `serve_grpc` owns the mutex.
    latest_reservation: Weak<Mutex<Reservation>>,
}

impl Messages {
    /// One step of the body that tonic reads: the next message as a frame, and the state for the next step.
    async fn next_frame(mut self) -> Result<Option<(Frame<Bytes>, Self)>, Status> {
        let Some((message, reservation)) = self.next_message().await? else { return Ok(None) };
        let is_long = reservation.bytes() > LONG_BYTES_MIN;
        if let Some(latest) = self.latest_reservation.upgrade() {
            *latest.lock().unwrap_or_else(PoisonError::into_inner) = reservation;
        }
        if is_long {
            // `serve_grpc` looks at the latest reservation before each poll. After this yield, the poll that
            // decodes the message therefore runs off the workers.
            tokio::task::yield_now().await;
        }
        Ok(Some((Frame::data(message), self)))
    }

    /// The next message with its prefix, and the reservation for both its encoded and its decoded form.
    async fn next_message(&mut self) -> Result<Option<(Bytes, Reservation)>, Status> {
        // So far, `message` holds only the prefix.
        let Some(mut message) = self.reader.begin().await? else { return Ok(None) };
        let length = self.reader.unread;
        let mut reservation = self.account.reservation();
        self.reserve(&mut reservation, length).await?;
        reservation.fill(&mut self.reader, &mut message).await?;

        let decoded_bytes = if is_compressed(&message) {
            uncompressed_length(&message).min(MESSAGE_BYTES_MAX)
        } else {
            off_workers(|| length > LONG_BYTES_MIN, async { self.cost.estimate(&message[PREFIX_BYTES..]) })
                .await
        };
        self.reserve(&mut reservation, length + decoded_bytes).await?;
        Ok(Some((message.into(), reservation)))
    }

    /// Grows `reservation` to `bytes`. Beyond the allowance of the connection, the token is checked first.
    async fn reserve(&mut self, reservation: &mut Reservation, bytes: usize) -> Result<(), Status> {
        let exceeds_allowance = || self.account.held_bytes() + bytes > ALLOWANCE_BYTES;
        if let Some(admission) = self.admission.take_if(|_| exceeds_allowance()) {
            admission.await?;
        }
        Ok(self.account.reserve_message(reservation, bytes).await?)
    }
}

/// Whether the prefix of a message has the flag for compression, which is its first byte.
pub(super) fn is_compressed(message: &[u8]) -> bool {
    message[0] != 0
}

/// The original length of a compressed message, which gzip stores in the last four bytes.
fn uncompressed_length(message: &[u8]) -> usize {
    let mut trailer = &message[message.len() - 4..];
    trailer.get_u32_le() as usize
}

impl Reservation {
    /// Appends the message for which this memory is reserved to `message`. Meanwhile the memory is marked as
    /// waiting for the client, so that the server can notice a client that stalls.
    pub(super) async fn fill(&mut self, reader: &mut Reader, message: &mut Vec<u8>) -> Result<(), Status> {
        self.begin_awaiting_client();
        reader.finish(message).await?;
        self.end_awaiting_client();
        Ok(())
    }
}

impl Account {
    /// Grows `reservation` to `bytes`, and waits for the memory if necessary. Fails at once if the waiting
    /// messages of this connection would fill too much of its window.
    pub(super) async fn reserve_message(
        &self,
        reservation: &mut Reservation,
        bytes: usize,
    ) -> Result<(), Failure> {
        if reservation.try_resize(bytes) {
            return Ok(());
        }
        // While the message waits, its client can send at most the window of one stream.
        let window_bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(STREAM_WINDOW_BYTES);
        let _window = self.window.try_acquire_many(window_bytes).map_err(|_| self.refuse_for_memory())?;
        reservation.resize(bytes).await
    }

    /// Passes a request of gRPC to `service`, and counts it as a call. The latest message of the request
    /// stays reserved until the service responds.
    ///
    /// `admission` builds the check of the token. It is called only if the connection is not authenticated
    /// yet.
    pub async fn serve_grpc<F: Future>(
        self: &Arc<Self>,
        request: Request<Body>,
        admission: impl FnOnce(&http::HeaderMap) -> Admission,
        service: impl FnOnce(Request<Body>) -> F,
    ) -> F::Output {
        let (parts, body) = request.into_parts();
        let uri = parts.uri.clone();
        let admission = (!self.is_authenticated()).then(|| admission(&parts.headers));
        let cost = Cost::of_method(uri.path());
        // The body stores the reservation of each message here. It is released when this function returns.
        let latest_reservation = Arc::new(Mutex::new(self.reservation()));
        let messages = Messages {
            account: Arc::clone(self),
            reader: Reader::new(body),
            cost,
            admission,
            latest_reservation: Arc::downgrade(&latest_reservation),
        };
        let frames = stream::try_unfold(messages, Messages::next_frame);
        let request = Request::from_parts(parts, Body::new(StreamBody::new(frames)));

        let is_long =
            || latest_reservation.lock().unwrap_or_else(PoisonError::into_inner).bytes() > LONG_BYTES_MIN;
        let method = uri.path().rsplit('/').next().unwrap_or_default();
        let call_count = 1;
        let _call = self.begin_call(method, call_count);
        off_workers(is_long, service(request)).await
    }
}
