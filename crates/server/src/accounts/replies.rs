//! Sends the replies of gRPC and HTTP within the memory budget.
//!
//! A port passes each response through `Account::send`. The memory of the response is reserved in one of
//! three ways:
//!
//! - A unary handler reserves its reply itself, for example with `Account::read`. The reservation travels to
//!   `send` in the extensions of the response.
//! - `Account::stream` encodes the messages of a stream itself, and waits for the memory of each frame. The
//!   finished body travels to `send` in the extensions too.
//! - Any other frame is counted once it exists, by `CountedBody`.
//!
//! In each case, `Reservation::attach` ties the reservation to the outgoing bytes.
//!
//! Invariant: the bytes of a reply stay reserved until the transport has written or dropped them.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use prost::Message;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use super::budget::{ALLOWANCE_BYTES, RECHECK_INTERVAL};
use super::reader::PREFIX_BYTES;
use super::requests::LONG_BYTES_MIN;
use super::{Account, Priority, Reservation, off_workers};

/// Short messages that are ready together share a frame of about this size.
const FRAME_BYTES: usize = 32 << 10;
/// The first byte of the prefix of a gRPC message that is not compressed.
const UNCOMPRESSED: u8 = 0;

/// Carries any value through the extensions of a request or a response. Extensions have to be `Clone` and
/// `Sync`, so the value sits behind an `Arc` and a `Mutex`.
pub(crate) struct Extension<T>(Arc<Mutex<Option<T>>>);

impl<T> Clone for Extension<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Send + 'static> Extension<T> {
    pub(crate) fn put(extensions: &mut http::Extensions, value: T) {
        extensions.insert(Self(Arc::new(Mutex::new(Some(value)))));
    }

    pub(crate) fn take(extensions: &mut http::Extensions) -> Option<T> {
        let Self(slot) = extensions.remove::<Self>()?;
        slot.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The owner of outgoing bytes. Dropping it releases their reservation.
struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Reservation {
    /// Keeps the reservation until the last clone of these outgoing bytes is dropped.
    pub fn attach(mut self, bytes: Bytes) -> Bytes {
        self.begin_awaiting_client();
        Bytes::from_owner(ReservedBytes { bytes, _reservation: self })
    }

    /// Stores this reservation in `response`, where [`Account::send`] finds it and uses it for the encoded
    /// message.
    pub fn cover<T>(self, mut response: tonic::Response<T>) -> tonic::Response<T> {
        Extension::put(response.extensions_mut(), self);
        response
    }
}

impl Account {
    /// Runs a read, and reserves its reply. If the budget has no room, it drops the reply, waits, and reads
    /// again.
    pub async fn read<T: Message, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        self: &Arc<Self>,
        read: impl Fn() -> F,
    ) -> F::Output {
        let mut reservation = self.reservation();
        let mut response = read().await?;
        let bytes = response.get_ref().encoded_len();
        if !reservation.try_resize(bytes) {
            drop(response);
            reservation.resize(bytes).await?;
            response = read().await?;
        }
        Ok(reservation.cover(response))
    }

    /// Makes the body of a response count against the budget.
    pub fn send(self: &Arc<Self>, mut response: http::Response<Body>) -> http::Response<Body> {
        // A response from `stream` brings its real body, which counts its own frames.
        if let Some(stream_body) = Extension::<Body>::take(response.extensions_mut()) {
            return response.map(|_| stream_body);
        }
        let reserved = Extension::take(response.extensions_mut());
        response.map(|body| Body::new(CountedBody { body, account: Arc::clone(self), reserved, pause: None }))
    }

    /// A response whose messages bypass tonic's encoder, which would keep a buffer as large as the longest
    /// message. Tonic gets an empty stream, and `send` replaces it with the real body.
    pub(crate) fn stream<T: Message + 'static>(
        self: &Arc<Self>,
        priority: Priority,
        messages: BoxStream<'static, Result<T, Status>>,
    ) -> tonic::Response<BoxStream<'static, Result<T, Status>>> {
        // The status `Ok` follows the last message, and becomes the trailers like any error.
        let messages = messages.chain(stream::iter([Err(Status::ok(""))])).boxed().peekable();
        let frames =
            stream::unfold((Arc::clone(self), messages), move |(account, mut messages)| async move {
                let encoded = match messages.next().await? {
                    Ok(first) => account.encode_frame(priority, first, Pin::new(&mut messages)).await,
                    Err(status) => Err(status),
                };
                let frame = match encoded {
                    Ok(bytes) => Ok(Frame::data(bytes)),
                    Err(status) => trailers_of(&status),
                };
                Some((frame, (account, messages)))
            });
        let mut response = tonic::Response::new(stream::empty().boxed());
        Extension::put(response.extensions_mut(), Body::new(StreamBody::new(frames)));
        response
    }

    /// Reserves and encodes one frame: the message `first`, and the short messages that are ready after it.
    async fn encode_frame<T: Message>(
        self: &Arc<Self>,
        priority: Priority,
        first: T,
        mut later_messages: Pin<&mut stream::Peekable<BoxStream<'static, Result<T, Status>>>>,
    ) -> Result<Bytes, Status> {
        let length = PREFIX_BYTES + first.encoded_len();
        let mut reservation = self.reservation();
        reservation.priority = priority;
        reservation.resize(length).await?;
        let mut frame = Vec::with_capacity(length);
        off_workers(|| length > LONG_BYTES_MIN, async { append_message(&mut frame, first) }).await;
        let is_short =
            |next: &Result<T, Status>| next.as_ref().is_ok_and(|next| next.encoded_len() < FRAME_BYTES);
        while frame.len() < FRAME_BYTES {
            // Poll only once, so that the frame never waits for a further message.
            let mut next_short = later_messages.as_mut().next_if(is_short);
            let polled = std::future::poll_fn(|context| Poll::Ready(next_short.poll_unpin(context))).await;
            let Poll::Ready(Some(Ok(message))) = polled else { break };
            append_message(&mut frame, message);
        }
        // The short messages are in memory already, so they are counted without a wait.
        reservation.set(frame.len());
        Ok(reservation.attach(frame.into()))
    }
}

/// The frame that ends a body with `status`.
fn trailers_of(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = http::HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

/// Appends a message with its gRPC prefix: the flag for compression, and the length.
fn append_message(frame: &mut Vec<u8>, message: impl Message) {
    frame.put_u8(UNCOMPRESSED);
    frame.put_u32(u32::try_from(message.encoded_len()).expect("the streams split long messages"));
    message.encode(frame).expect("a vector grows");
}

/// A body whose frames are counted once they exist. While the budget is full, it makes a frame only after the
/// client has read the earlier ones.
struct CountedBody {
    body: Body,
    account: Arc<Account>,
    /// The reservation for the first frame, if the service has made one.
    reserved: Option<Reservation>,
    /// The timer of the current pause, after which the body checks the budget again.
    pause: Option<Pin<Box<Sleep>>>,
}

impl CountedBody {
    /// Whether the next frame has to wait: the budget is full, and the connection holds more than its
    /// allowance.
    fn must_pause(&self) -> bool {
        // A reply that is reserved, or whose length is known, exists already. A pause would save no memory.
        let exists_already = self.reserved.is_some() || self.body.size_hint().exact().is_some();
        !exists_already && self.account.held_bytes() > ALLOWANCE_BYTES && self.account.lacks_memory()
    }
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        while self.must_pause() {
            let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(RECHECK_INTERVAL)));
            ready!(pause.poll_unpin(context));
            self.pause = None;
        }
        // Tonic encodes the message during the poll, and a long message must not block the runtime's worker.
        let is_long = self.reserved.as_ref().is_some_and(|reserved| reserved.bytes() > LONG_BYTES_MIN);
        let mut poll = || Pin::new(&mut self.body).poll_frame(context);
        let polled = if is_long { tokio::task::block_in_place(poll) } else { poll() };
        polled.map_ok(|frame| {
            frame.map_data(|bytes| {
                let mut reservation = self.reserved.take().unwrap_or_else(|| self.account.reservation());
                reservation.set(bytes.len());
                reservation.attach(bytes)
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
