//! `Reader`: reads the messages in the body of a gRPC request. Unlike tonic's reader, it keeps no buffer
//! between messages, and lets its caller reserve memory before each message.
//!
//! The body arrives in HTTP/2 frames, whose borders have nothing to do with those of the messages. For each
//! message, the caller first calls `Reader::begin`, and finds the length in `unread`. It then either reads
//! the message with `Reader::finish`, or discards most of it with `Reader::outline` if memory is short.
//!
//! `outline` parses protobuf as it streams by. There, each field begins with a *key*: a varint with the
//! number of the field, and with the wire type in its lowest three bits.

use bytes::{Buf as _, Bytes};
use futures_util::TryStreamExt as _;
use http_body_util::BodyDataStream;
use pentad_protocol::MESSAGE_BYTES_MAX;
use prost::encoding::{WireType, decode_varint, encode_varint};
use tonic::Status;
use tonic::body::Body;

/// The prefix of a message: one byte that says whether it is compressed, and its length as a big-endian
/// `u32`.
pub(super) const PREFIX_BYTES: usize = 5;
const VARINT_BYTES_MAX: usize = 10;
/// This bit is set in every byte of a varint but the last.
const VARINT_CONTINUATION_BIT: u8 = 0x80;
const WIRE_TYPE_BITS: u32 = 3;
const WIRE_TYPE_MASK: u64 = (1 << WIRE_TYPE_BITS) - 1;
/// An outline omits longer fields. The release of a view or of a turn is shorter.
const OUTLINE_FIELD_BYTES_MAX: usize = 320;
/// The longest outline. It takes memory that the budget has just refused.
const OUTLINE_BYTES_MAX: usize = 256 << 10;

/// Whether an outline gets a short field that is no number.
#[derive(PartialEq, Eq)]
enum ShortField {
    Keep,
    Skip,
}

pub(super) struct Reader {
    frames: BodyDataStream<Body>,
    /// The unread part of the last frame.
    current_frame: Bytes,
    /// The unread bytes of the current message.
    pub(super) unread: usize,
}

impl Reader {
    pub(super) fn new(body: Body) -> Self {
        Self { frames: BodyDataStream::new(body), current_frame: Bytes::new(), unread: 0 }
    }

    /// A reader for a message that is in memory already, without its prefix. The message counts as begun.
    pub(super) fn of_message(message: Bytes) -> Self {
        Self { unread: message.len(), current_frame: message, ..Self::new(Body::empty()) }
    }

    /// Reads the prefix of the next message and returns it, or `None` at the end of the body. `unread` is
    /// then the length of the message.
    pub(super) async fn begin(&mut self) -> Result<Option<Vec<u8>>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut prefix = Vec::new();
        // The prefix is read like a short message of its own.
        self.unread = PREFIX_BYTES;
        self.finish(&mut prefix).await?;
        let length = (&prefix[1..]).get_u32() as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(Status::out_of_range(format!(
                "a message has {length} bytes, and the limit is {MESSAGE_BYTES_MAX}"
            )));
        }
        self.unread = length;
        Ok(Some(prefix))
    }

    /// Appends the unread bytes of the current message to `message`.
    pub(super) async fn finish(&mut self, message: &mut Vec<u8>) -> Result<(), Status> {
        message.reserve_exact(self.unread);
        self.read(self.unread, |bytes| message.extend_from_slice(bytes)).await
    }

    /// Discards the current message, and returns its outline, or `None` if the outline is too long.
    ///
    /// The outline is a copy of the message without its bulk. `list_field` is the number of a repeated field.
    /// Each of its items keeps only its varints, and those short fields whose numbers are in `kept_fields`.
    /// For example, the outline of `Calls` has the number of each call, but not its keys and values.
    pub(super) async fn outline(
        &mut self,
        list_field: u64,
        kept_fields: &[u64],
    ) -> Result<Option<Vec<u8>>, Status> {
        let item_key = (list_field << WIRE_TYPE_BITS) | WireType::LengthDelimited as u64;
        let mut outline = Vec::new();
        while self.unread > 0 {
            let key = self.varint().await?;
            if key == item_key {
                let mut item = self.outline_item(kept_fields).await?;
                encode_varint(key, &mut outline);
                encode_varint(item.len() as u64, &mut outline);
                outline.append(&mut item);
            } else {
                // Outside of the list, every short field is kept.
                self.copy_field(key, ShortField::Keep, &mut outline).await?;
            }
            if outline.len() > OUTLINE_BYTES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(outline))
    }

    /// Reads one item of the list from its length on, and returns the fields that the outline keeps. Stops
    /// early once these exceed `OUTLINE_BYTES_MAX`, because the caller then gives up.
    async fn outline_item(&mut self, kept_fields: &[u64]) -> Result<Vec<u8>, Status> {
        let length = self.field_length().await?;
        let unread_after_item = self.unread - length;
        let mut item = Vec::new();
        while self.unread > unread_after_item && item.len() <= OUTLINE_BYTES_MAX {
            let key = self.varint().await?;
            let is_kept = kept_fields.contains(&(key >> WIRE_TYPE_BITS));
            let short_field = if is_kept { ShortField::Keep } else { ShortField::Skip };
            self.copy_field(key, short_field, &mut item).await?;
        }
        Ok(item)
    }

    /// Reads the value of the field whose `key` was just read. Appends the field to `copy` if it is a varint,
    /// or if it is short and is to be kept. Skips any other field.
    async fn copy_field(
        &mut self,
        key: u64,
        short_field: ShortField,
        copy: &mut Vec<u8>,
    ) -> Result<(), Status> {
        // A message can have millions of fields, so the loop over them has to yield to other tasks.
        tokio::task::coop::consume_budget().await;
        let skipped_bytes = match WireType::try_from(key & WIRE_TYPE_MASK).map_err(|_| malformed())? {
            WireType::Varint => {
                encode_varint(key, copy);
                encode_varint(self.varint().await?, copy);
                return Ok(());
            }
            WireType::LengthDelimited => {
                let length = self.field_length().await?;
                if short_field == ShortField::Keep && length <= OUTLINE_FIELD_BYTES_MAX {
                    encode_varint(key, copy);
                    encode_varint(length as u64, copy);
                    return self.read(length, |bytes| copy.extend_from_slice(bytes)).await;
                }
                length
            }
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::StartGroup | WireType::EndGroup => return Err(malformed()),
        };
        self.read(skipped_bytes, |_| {}).await
    }

    /// Reads the length of a field, which must not exceed the rest of the message.
    async fn field_length(&mut self) -> Result<usize, Status> {
        match usize::try_from(self.varint().await?) {
            Ok(length) if length <= self.unread => Ok(length),
            _ => Err(malformed()),
        }
    }

    async fn varint(&mut self) -> Result<u64, Status> {
        let mut encoded = [0; VARINT_BYTES_MAX];
        for byte in &mut encoded {
            self.read(1, |bytes| *byte = bytes[0]).await?;
            if *byte & VARINT_CONTINUATION_BIT == 0 {
                break;
            }
        }
        decode_varint(&mut &encoded[..]).map_err(|_| malformed())
    }

    /// Passes the next `length` bytes of the message to `consume`, in pieces.
    async fn read(&mut self, length: usize, mut consume: impl FnMut(&[u8])) -> Result<(), Status> {
        let unread_after = self.unread.checked_sub(length).ok_or_else(malformed)?;
        while self.unread > unread_after {
            if !self.has_more().await? {
                return Err(Status::internal("the request ends inside a message"));
            }
            let piece = self.current_frame.split_to(self.current_frame.len().min(self.unread - unread_after));
            self.unread -= piece.len();
            consume(&piece);
        }
        Ok(())
    }

    /// Waits until `current_frame` has unread bytes. Returns false at the end of the body.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.current_frame.is_empty() {
            let Some(frame) = self.frames.try_next().await? else { return Ok(false) };
            self.current_frame = frame;
        }
        Ok(true)
    }
}

fn malformed() -> Status {
    Status::internal("a message is malformed")
}
