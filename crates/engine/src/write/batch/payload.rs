//! [`Payload`]: the value of a put, in any of the forms that callers have.
//!
//! The put methods accept `impl Into<Payload>`, and this file has those conversions. Most of them only record
//! where the bytes are. The batch later copies borrowed bytes, and shares all others.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::record_log::share::{SharedRecord, SharedValue};
use crate::value::Value;
use crate::write::stream::StagedStream;

/// The bytes of a value to be written. Borrowed bytes are copied into the batch; owned ones are moved into
/// it.
#[derive(Clone, Debug)]
pub struct Payload<'a>(pub(crate) PayloadSource<'a>);

/// Where the bytes of a payload are.
#[derive(Clone, Debug)]
pub(crate) enum PayloadSource<'a> {
    Borrowed(&'a [u8]),
    Bytes(Bytes),
    /// A value that was read from a store.
    Value(Value),
    /// A value that was written in pieces, and waits for its commit.
    Stream(StagedStream),
    /// A part of a record in a record log. The store may refer to the file of that record instead of copying
    /// the bytes.
    Shared(Box<SharedValue>),
}

impl Payload<'_> {
    /// The length to which the limit on values applies: 0 for a stream.
    #[inline]
    pub(crate) fn limited_bytes(&self) -> u64 {
        let length = match &self.0 {
            PayloadSource::Borrowed(bytes) => bytes.len(),
            PayloadSource::Bytes(bytes) => bytes.len(),
            PayloadSource::Value(value) => value.len(),
            PayloadSource::Shared(value) => value.bytes.len(),
            PayloadSource::Stream(_) => 0,
        };
        length as u64
    }

    /// A payload that borrows nothing. Only borrowed bytes are copied for that.
    pub(crate) fn into_owned(self) -> Payload<'static> {
        Payload(match self.0 {
            PayloadSource::Borrowed(bytes) => PayloadSource::Bytes(Bytes::copy_from_slice(bytes)),
            PayloadSource::Bytes(bytes) => PayloadSource::Bytes(bytes),
            PayloadSource::Value(value) => PayloadSource::Value(value),
            PayloadSource::Stream(stream) => PayloadSource::Stream(stream),
            PayloadSource::Shared(value) => PayloadSource::Shared(value),
        })
    }
}

// Lets a transaction buffer payloads as its values. A stream has no bytes to return.
#[doc(hidden)]
impl pentad_core::draft::HeldValue for Payload<'static> {
    fn to_bytes(&self) -> Option<Bytes> {
        match &self.0 {
            PayloadSource::Borrowed(bytes) => Some(Bytes::copy_from_slice(bytes)),
            PayloadSource::Bytes(bytes) => Some(bytes.clone()),
            PayloadSource::Value(value) => Some(value.clone().into()),
            PayloadSource::Shared(value) => Some(value.bytes.clone()),
            PayloadSource::Stream(_) => None,
        }
    }
}

impl<'a> From<&'a [u8]> for Payload<'a> {
    /// Copies the bytes once, into the batch.
    fn from(bytes: &'a [u8]) -> Self {
        Self(PayloadSource::Borrowed(bytes))
    }
}

impl<'a, const N: usize> From<&'a [u8; N]> for Payload<'a> {
    /// Copies the bytes once, into the batch.
    fn from(bytes: &'a [u8; N]) -> Self {
        Self(PayloadSource::Borrowed(bytes))
    }
}

impl<'a> From<&'a str> for Payload<'a> {
    /// Copies the bytes once, into the batch.
    fn from(text: &'a str) -> Self {
        text.as_bytes().into()
    }
}

impl<'a> From<&'a String> for Payload<'a> {
    /// Copies the bytes once, into the batch.
    fn from(text: &'a String) -> Self {
        text.as_bytes().into()
    }
}

impl<'a> From<&'a Vec<u8>> for Payload<'a> {
    /// Copies the bytes once, into the batch.
    fn from(bytes: &'a Vec<u8>) -> Self {
        bytes.as_slice().into()
    }
}

impl From<Box<[u8]>> for Payload<'_> {
    fn from(bytes: Box<[u8]>) -> Self {
        Self(PayloadSource::Bytes(bytes.into()))
    }
}

impl From<BytesMut> for Payload<'_> {
    fn from(bytes: BytesMut) -> Self {
        bytes.freeze().into()
    }
}

impl From<&Bytes> for Payload<'_> {
    /// Clones the handle.
    fn from(bytes: &Bytes) -> Self {
        bytes.clone().into()
    }
}

impl From<&Value> for Payload<'_> {
    /// Clones the handle.
    fn from(value: &Value) -> Self {
        value.clone().into()
    }
}

impl From<Vec<u8>> for Payload<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Self(PayloadSource::Bytes(bytes.into()))
    }
}

impl From<String> for Payload<'_> {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<Bytes> for Payload<'_> {
    /// The batch shares the bytes until the commit has finished.
    fn from(bytes: Bytes) -> Self {
        Self(PayloadSource::Bytes(bytes))
    }
}

impl From<Value> for Payload<'_> {
    /// The bytes are read from the memory map when they are written.
    fn from(value: Value) -> Self {
        Self(PayloadSource::Value(value))
    }
}

impl From<StagedStream> for Payload<'_> {
    /// The stream must belong to the store to which the batch is committed.
    fn from(stream: StagedStream) -> Self {
        Self(PayloadSource::Stream(stream))
    }
}

impl SharedRecord {
    /// A value to put, which the store can refer to in the segment of this record instead of copying it. For
    /// that, `part` must be a slice of [`SharedRecord::bytes`] that begins at a multiple of 8 bytes.
    ///
    /// The store copies any other value. It also copies if it cannot link the segment, if it compresses, or
    /// if it aligns values to 64 bytes. Readers see no difference.
    pub fn part(&self, part: &Bytes) -> Payload<'static> {
        let Some(start) = self.start_of(part) else { return part.into() };
        let value = SharedValue { segment: Arc::clone(&self.segment), start, bytes: part.clone() };
        Payload(PayloadSource::Shared(Box::new(value)))
    }
}
