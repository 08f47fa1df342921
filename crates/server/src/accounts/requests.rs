//! Receives the messages of gRPC within the budget.
//!
//! Invariants:
//! - The server reserves a message before it reads it, and its [`Cost`] before it decodes it. Meanwhile the
//!   flow control of HTTP/2 holds the client back.
//! - Waiting messages never fill the window of their connection, or they would block the admitted ones.

use std::sync::{Arc, Mutex, PoisonError};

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

/// The largest window that a port may give a stream, and the smallest for a connection.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
pub(super) const WAITING_BYTES_MAX: u32 = CONNECTION_WINDOW_BYTES / 4 * 3;
/// The work on a longer message leaves the workers of the runtime.
pub(super) const LONG_BYTES_MIN: usize = 2 << 20;

/// Checks the token of a request.
type Admission = BoxFuture<'static, Result<(), Status>>;

/// The messages of a request that tonic decodes.
struct Messages {
    account: Arc<Account>,
    reader: Reader,
    cost: Cost,
    /// Runs before the first large message, so that strangers get no share of the budget.
    admission: Option<Admission>,
}

impl Messages {
    /// The next message with its prefix.
    async fn next(&mut self) -> Result<Option<(Bytes, Reservation)>, Status> {
        let Some(mut message) = self.reader.begin().await? else { return Ok(None) };
        let length = self.reader.unread;
        let mut reservation = self.account.reservation();
        self.reserve(&mut reservation, length).await?;
        reservation.fill(&mut self.reader, &mut message).await?;
        let decoded = if is_compressed(&message) {
            // Gzip ends with the original length.
            ((&message[message.len() - 4..]).get_u32_le() as usize).min(MESSAGE_BYTES_MAX)
        } else {
            off_workers(|| length > LONG_BYTES_MIN, async { self.cost.estimate(&message[PREFIX_BYTES..]) })
                .await
        };
        self.reserve(&mut reservation, length + decoded).await?;
        Ok(Some((message.into(), reservation)))
    }

    async fn reserve(&mut self, reservation: &mut Reservation, bytes: usize) -> Result<(), Status> {
        if let Some(admission) =
            self.admission.take_if(|_| self.account.held_bytes() + bytes > ALLOWANCE_BYTES)
        {
            admission.await?;
        }
        Ok(self.account.reserve_message(reservation, bytes).await?)
    }
}

pub(super) fn is_compressed(message: &[u8]) -> bool {
    message[0] != 0
}

impl Reservation {
    /// Reads the message for which this memory is reserved.
    pub(super) async fn fill(&mut self, reader: &mut Reader, message: &mut Vec<u8>) -> Result<(), Status> {
        self.set_awaits_client(true);
        reader.finish(message).await?;
        self.set_awaits_client(false);
        Ok(())
    }
}

impl Account {
    /// Waits for the memory of a message, unless too many messages of this connection wait.
    pub(super) async fn reserve_message(
        &self,
        reservation: &mut Reservation,
        bytes: usize,
    ) -> Result<(), Failure> {
        if reservation.try_resize(bytes) {
            return Ok(());
        }
        let unread = u32::try_from(bytes).unwrap_or(u32::MAX).min(STREAM_WINDOW_BYTES);
        let _window = self.window.try_acquire_many(unread).map_err(|_| self.refuse_for_memory())?;
        reservation.resize(bytes).await
    }

    /// Passes a request of gRPC to `service`, and counts it as a call. Its message stays reserved until the service
    /// responds. `admission` makes the check of the token, for a connection that has shown none yet.
    pub async fn serve_grpc<F: Future>(
        self: &Arc<Self>,
        request: Request<Body>,
        admission: impl FnOnce(&http::HeaderMap) -> Admission,
        service: impl FnOnce(Request<Body>) -> F,
    ) -> F::Output {
        let (head, body) = request.into_parts();
        let uri = head.uri.clone();
        let admission = (!self.is_authenticated()).then(|| admission(&head.headers));
        let cost = Cost::of_method(uri.path());
        let messages = Messages { account: Arc::clone(self), reader: Reader::new(body), cost, admission };
        // The reservation of the latest message. The body fills it in, and it is released when this function returns.
        let held = Arc::new(Mutex::new(self.reservation()));
        let frames =
            stream::try_unfold((messages, Arc::downgrade(&held)), |(mut messages, held)| async move {
                let Some((message, reservation)) = messages.next().await? else {
                    return Ok::<_, Status>(None);
                };
                let is_long = reservation.bytes() > LONG_BYTES_MIN;
                if let Some(held) = held.upgrade() {
                    *held.lock().unwrap_or_else(PoisonError::into_inner) = reservation;
                }
                if is_long {
                    // The next poll runs off the workers, and decodes the message.
                    tokio::task::yield_now().await;
                }
                Ok(Some((Frame::data(message), (messages, held))))
            });
        let request = Request::from_parts(head, Body::new(StreamBody::new(frames)));
        let is_long = || held.lock().unwrap_or_else(PoisonError::into_inner).bytes() > LONG_BYTES_MIN;
        let _call = self.begin_call(uri.path().rsplit('/').next().unwrap_or_default(), 1);
        off_workers(is_long, service(request)).await
    }
}
