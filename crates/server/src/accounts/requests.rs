//! Receives the messages of gRPC within the budget.
//!
//! Invariants:
//! - The server reserves a message before it reads it. Meanwhile the flow control of HTTP/2 holds the client back.
//! - Waiting messages never fill the window of their connection, or they would block the admitted ones.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use futures_util::{TryStreamExt as _, stream};
use http::Request;
use http_body_util::{BodyDataStream, StreamBody};
use hyper::body::Frame;
use pentad_client::MESSAGE_BYTES_MAX;
use tonic::Status;
use tonic::body::Body;

use super::budget::ALLOWANCE_BYTES;
use super::{Account, Reservation, off_workers};

/// The largest window that a port may give a stream, and the smallest for a connection.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
pub(super) const WAITING_BYTES_MAX: u32 = CONNECTION_WINDOW_BYTES / 4 * 3;
/// A flag for compression and a length precede each message.
pub(super) const PREFIX_BYTES: usize = 5;
/// The work on a longer message leaves the workers of the runtime.
pub(super) const LONG_BYTES_MIN: usize = 2 << 20;

/// Checks the token of a request.
type Admission = BoxFuture<'static, Result<(), Status>>;

/// The messages of a request. Unlike tonic's reader, it keeps no buffer between them.
pub(crate) struct Messages {
    account: Arc<Account>,
    frames: BodyDataStream<Body>,
    /// The unread part of the last frame.
    rest: Bytes,
    /// Runs before the first large message, so that strangers get no share of the budget.
    admission: Option<Admission>,
}

impl Messages {
    /// The messages of a client that has been admitted.
    pub(crate) fn new(account: Arc<Account>, body: Body) -> Self {
        Self { account, frames: BodyDataStream::new(body), rest: Bytes::new(), admission: None }
    }

    /// The decoded messages, each with its reservation.
    pub(crate) fn decoded<T: prost::Message + Default>(
        self,
    ) -> impl futures_util::Stream<Item = Result<(T, Reservation), Status>> {
        stream::try_unfold(self, |mut messages| async move {
            let Some((bytes, reservation)) = messages.next().await? else { return Ok(None) };
            if is_compressed(&bytes) {
                return Err(Status::unimplemented("this stream takes no compressed messages"));
            }
            let decoding = async { T::decode(bytes.slice(PREFIX_BYTES..)) };
            let message = off_workers(|| bytes.len() > LONG_BYTES_MIN, decoding).await;
            let message = message.map_err(|error| Status::internal(error.to_string()))?;
            Ok(Some(((message, reservation), messages)))
        })
    }

    /// The next message with its prefix.
    async fn next(&mut self) -> Result<Option<(Bytes, Reservation)>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut message = Vec::new();
        self.fill(&mut message, PREFIX_BYTES).await?;
        let length = (&message[1..]).get_u32() as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(Status::out_of_range(format!(
                "a message has {length} bytes, and the limit is {MESSAGE_BYTES_MAX}"
            )));
        }
        let mut reservation = self.account.reservation();
        self.reserve(&mut reservation, length).await?;
        reservation.set_awaits_client(true);
        self.fill(&mut message, PREFIX_BYTES + length).await?;
        reservation.set_awaits_client(false);
        if is_compressed(&message) {
            // Gzip ends with the original length.
            let original = (&message[message.len() - 4..]).get_u32_le() as usize;
            self.reserve(&mut reservation, length + original.min(MESSAGE_BYTES_MAX)).await?;
        }
        Ok(Some((message.into(), reservation)))
    }

    async fn reserve(&mut self, reservation: &mut Reservation, bytes: usize) -> Result<(), Status> {
        if let Some(admission) =
            self.admission.take_if(|_| self.account.held_bytes() + bytes > ALLOWANCE_BYTES)
        {
            admission.await?;
        }
        if reservation.try_resize(bytes) {
            return Ok(());
        }
        let unread = u32::try_from(bytes).unwrap_or(u32::MAX).min(STREAM_WINDOW_BYTES);
        let _window =
            self.account.window.try_acquire_many(unread).map_err(|_| self.account.refuse_for_memory())?;
        Ok(reservation.resize(bytes).await?)
    }

    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() {
            let Some(frame) = self.frames.try_next().await? else { return Ok(false) };
            self.rest = frame;
        }
        Ok(true)
    }

    async fn fill(&mut self, message: &mut Vec<u8>, length: usize) -> Result<(), Status> {
        message.reserve_exact(length - message.len());
        while message.len() < length {
            if !self.has_more().await? {
                return Err(Status::internal("the request ends inside a message"));
            }
            message.extend_from_slice(&self.rest.split_to(self.rest.len().min(length - message.len())));
        }
        Ok(())
    }
}

fn is_compressed(message: &[u8]) -> bool {
    message[0] != 0
}

impl Account {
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
        let messages = Messages { admission, ..Messages::new(Arc::clone(self), body) };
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
