//! `Reader`: reads the body of a request. Unlike tonic's reader, it keeps no buffer between messages.

use bytes::{Buf as _, Bytes};
use futures_util::TryStreamExt as _;
use http_body_util::BodyDataStream;
use pentad_protocol::MESSAGE_BYTES_MAX;
use prost::encoding::{WireType, decode_varint, encode_varint};
use tonic::Status;
use tonic::body::Body;

/// A flag for compression and a length precede each message.
pub(super) const PREFIX_BYTES: usize = 5;
const VARINT_BYTES_MAX: usize = 10;
/// An outline omits longer fields. The release of a view or of a turn is shorter.
const OUTLINE_FIELD_BYTES_MAX: usize = 320;
const OUTLINE_BYTES_MAX: usize = 256 << 10;

pub(super) struct Reader {
    frames: BodyDataStream<Body>,
    /// The unread part of the last frame.
    rest: Bytes,
    /// The unread bytes of the current message.
    pub(super) unread: usize,
}

impl Reader {
    pub(super) fn new(body: Body) -> Self {
        Self { frames: BodyDataStream::new(body), rest: Bytes::new(), unread: 0 }
    }

    /// Reads a message without a prefix once more.
    pub(super) fn of_message(message: Bytes) -> Self {
        Self { unread: message.len(), rest: message, ..Self::new(Body::empty()) }
    }

    /// Begins the next message, and returns its prefix.
    pub(super) async fn begin(&mut self) -> Result<Option<Vec<u8>>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut prefix = Vec::new();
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

    /// Appends the rest of the current message.
    pub(super) async fn finish(&mut self, message: &mut Vec<u8>) -> Result<(), Status> {
        message.reserve_exact(self.unread);
        self.read(self.unread, |bytes| message.extend_from_slice(bytes)).await
    }

    /// Discards the current message, and returns its *outline*, or `None` if the outline is too long.
    ///
    /// The outline is a copy of the message without its bulk. Each item of the repeated field with the number `list`
    /// keeps only its varints, and those short fields whose numbers are in `kept`. For example, the outline of
    /// `Calls` has the number of each call, but not its keys and values.
    pub(super) async fn outline(&mut self, list: u64, kept: &[u64]) -> Result<Option<Vec<u8>>, Status> {
        let mut outline = Vec::new();
        while self.unread > 0 {
            let key = self.varint().await?;
            if key == list << 3 | WireType::LengthDelimited as u64 {
                let length = self.length().await?;
                let end = self.unread - length;
                let mut item = Vec::new();
                while self.unread > end && item.len() <= OUTLINE_BYTES_MAX {
                    let key = self.varint().await?;
                    self.copy_field(key, kept.contains(&(key >> 3)), &mut item).await?;
                }
                encode_varint(key, &mut outline);
                encode_varint(item.len() as u64, &mut outline);
                outline.append(&mut item);
            } else {
                self.copy_field(key, true, &mut outline).await?;
            }
            if outline.len() > OUTLINE_BYTES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(outline))
    }

    /// Copies a varint, or a short field if it `is_kept`. Skips any other field.
    async fn copy_field(&mut self, key: u64, is_kept: bool, copy: &mut Vec<u8>) -> Result<(), Status> {
        tokio::task::coop::consume_budget().await;
        let skipped = match WireType::try_from(key & 7).map_err(|_| malformed())? {
            WireType::Varint => {
                encode_varint(key, copy);
                encode_varint(self.varint().await?, copy);
                return Ok(());
            }
            WireType::LengthDelimited => {
                let length = self.length().await?;
                if is_kept && length <= OUTLINE_FIELD_BYTES_MAX {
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
        self.read(skipped, |_| {}).await
    }

    /// Reads the length of a field, which must not exceed the rest of the message.
    async fn length(&mut self) -> Result<usize, Status> {
        match usize::try_from(self.varint().await?) {
            Ok(length) if length <= self.unread => Ok(length),
            _ => Err(malformed()),
        }
    }

    async fn varint(&mut self) -> Result<u64, Status> {
        let mut encoded = [0; VARINT_BYTES_MAX];
        for byte in &mut encoded {
            self.read(1, |bytes| *byte = bytes[0]).await?;
            if *byte < 0x80 {
                break;
            }
        }
        decode_varint(&mut &encoded[..]).map_err(|_| malformed())
    }

    /// Passes the next `length` bytes of the message to `take`, in pieces.
    async fn read(&mut self, length: usize, mut take: impl FnMut(&[u8])) -> Result<(), Status> {
        let end = self.unread.checked_sub(length).ok_or_else(malformed)?;
        while self.unread > end {
            if !self.has_more().await? {
                return Err(Status::internal("the request ends inside a message"));
            }
            let piece = self.rest.split_to(self.rest.len().min(self.unread - end));
            self.unread -= piece.len();
            take(&piece);
        }
        Ok(())
    }

    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() {
            let Some(frame) = self.frames.try_next().await? else { return Ok(false) };
            self.rest = frame;
        }
        Ok(true)
    }
}

fn malformed() -> Status {
    Status::internal("a message is malformed")
}
