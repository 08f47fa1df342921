//! The system entries in the state machine's store: their names and values.
//!
//! They are part of the commit that they describe, and of every snapshot. Names and encodings are part of the
//! storage format.

use bytes::Bytes;
use pentad_protocol::wire::complete as wire;
use prost::Message;

use crate::raft::types::LogId;

/// The last applied entry, as a `wire::LogId`.
pub(super) const APPLIED: &[u8] = b"raft/applied";
/// The present membership and its log entry, as a `wire::SnapshotMeta` without `last_log_id`.
pub(super) const MEMBERSHIP: &[u8] = b"raft/membership";
/// The highest id that any member ever had, u64 big-endian. Ids are never reused.
pub(super) const HIGHEST_ID: &[u8] = b"raft/highest-id";
/// The first sequence that the batch log has to retain, u64 big-endian.
pub(super) const RETENTION_WATERMARK: &[u8] = b"raft/batch-floor";
/// The prefix for requests, followed by the client (16 bytes) and the number (u64 big-endian). The value has
/// the index of the entry, the number below which the client had settled its requests (both u64 big-endian),
/// the `wire::CommandResult`, and the [`EarlierResults`].
pub(super) const REQUESTS: &[u8] = b"raft/requests/";
/// The prefix for clients with forgotten requests, followed by the client (16 bytes). The value has the index
/// of the entry of the last forgotten request, and the number below which no request is applied any more
/// (both u64 big-endian).
pub(super) const WATERMARKS: &[u8] = b"raft/forgotten/";
/// The level that the members know, as a `wire::KnownLevel`.
pub(super) const KNOWN_LEVEL: &[u8] = b"raft/known-level";
/// The prefix for results within a bundle, followed by the position (u64 big-endian). The value is that of a request,
/// with the last sequence in place of the settled number.
const PROGRESS: &[u8] = b"raft/progress/";
/// Present and empty after the first bundle.
pub(super) const BUNDLES: &[u8] = b"raft/bundles";
/// The highest level of any applied write, u64 big-endian; absent for 0.
pub(super) const USED_LEVEL: &[u8] = b"raft/used-level";
/// The prefix for the offsets of recent commits, followed by the sequence modulo 1,024 (u64 big-endian). The value
/// is an [`OffsetRecord`].
pub(super) const OFFSETS: &[u8] = b"raft/offsets/";
/// The prefix for unfinished uploads, followed by the id (16 bytes). The value is an [`UploadRecord`].
pub(super) const UPLOADS: &[u8] = b"raft/uploads/";
/// The prefix for the pieces of uploads, followed by the id and the number of the piece (u64 big-endian).
const PIECES: &[u8] = b"raft/pieces/";

/// The length of a client id in bytes.
pub(super) const CLIENT_BYTES: usize = 16;

/// The name of an entry, and its new value or `None` for a delete.
pub(super) type SystemEntry = (Vec<u8>, Option<Vec<u8>>);

/// Identifies a request. Keys sort by their client, and then by their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestKey {
    pub(super) client: [u8; CLIENT_BYTES],
    pub(super) number: u64,
}

/// The name of the entry for a request.
pub(super) fn request_entry(key: &RequestKey) -> Vec<u8> {
    [REQUESTS, &key.client, &key.number.to_be_bytes()].concat()
}

/// The request of an entry; `None` if the name has another form.
pub(super) fn request_of(name: &[u8]) -> Option<RequestKey> {
    let (client, number) = name.strip_prefix(REQUESTS)?.split_first_chunk::<CLIENT_BYTES>()?;
    Some(RequestKey { client: *client, number: u64::from_be_bytes(number.try_into().ok()?) })
}

/// The name of the entry for a watermark.
pub(super) fn watermark_entry(client: &[u8; CLIENT_BYTES]) -> Vec<u8> {
    [WATERMARKS, client].concat()
}

/// The client of a watermark entry; `None` if the name has another form.
pub(super) fn watermark_of(name: &[u8]) -> Option<[u8; CLIENT_BYTES]> {
    name.strip_prefix(WATERMARKS)?.try_into().ok()
}

/// The value of [`APPLIED`].
pub(super) fn applied_bytes(log_id: &LogId) -> Vec<u8> {
    use crate::raft::convert::Wire;
    log_id.to_wire().encode_to_vec()
}

/// The value of a request entry.
pub(super) struct RequestRecord {
    pub(super) index: u64,
    pub(super) settled_below: u64,
    /// An encoded `wire::CommandResult`.
    pub(super) result: Bytes,
}

impl RequestRecord {
    pub(super) fn encode(index: u64, settled_below: u64, result: &wire::command_result::Result) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16 + result.encoded_len());
        bytes.extend_from_slice(&index.to_be_bytes());
        bytes.extend_from_slice(&settled_below.to_be_bytes());
        result.encode(&mut bytes);
        bytes
    }

    pub(super) fn decode(bytes: &Bytes) -> Option<Self> {
        let (index, rest) = bytes.split_first_chunk::<8>()?;
        let (settled_below, _) = rest.split_first_chunk::<8>()?;
        Some(Self {
            index: u64::from_be_bytes(*index),
            settled_below: u64::from_be_bytes(*settled_below),
            result: bytes.slice(16..),
        })
    }
}

/// The other requests of a client in the same bundle, in ascending order.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EarlierResults {
    #[prost(uint64, repeated, tag = "14")]
    pub(super) numbers: Vec<u64>,
    #[prost(message, repeated, tag = "15")]
    pub(super) results: Vec<wire::CommandResult>,
}

/// The name of the entry for a result within a bundle.
pub(super) fn progress_entry(position: usize) -> Vec<u8> {
    [PROGRESS, &(position as u64).to_be_bytes()].concat()
}

/// The value of a watermark entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WatermarkRecord {
    pub(super) index: u64,
    /// Requests with lower numbers may have been applied.
    pub(super) below: u64,
}

impl WatermarkRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.index.to_be_bytes(), self.below.to_be_bytes()].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (index, below) = bytes.split_first_chunk::<8>()?;
        Some(Self { index: u64::from_be_bytes(*index), below: number_of(below)? })
    }
}

/// The name of the entry for the offset of a commit.
pub(super) fn offset_entry(sequence: u64) -> Vec<u8> {
    [OFFSETS, &(sequence % 1_024).to_be_bytes()].concat()
}

/// The counted bytes of keys and values before and after a commit. Each field is a u64 big-endian.
pub(super) struct OffsetRecord {
    pub(super) sequence: u64,
    pub(super) before: u64,
    pub(super) after: u64,
}

impl OffsetRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.sequence, self.before, self.after].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        numbers_of(bytes).map(|[sequence, before, after]| Self { sequence, before, after })
    }
}

/// The name of the entry for an upload.
pub(super) fn upload_entry(id: &[u8]) -> Vec<u8> {
    [UPLOADS, id].concat()
}

/// The name of the entry for a piece of an upload.
pub(super) fn piece_entry(id: &[u8], number: u64) -> Vec<u8> {
    [PIECES, id, &number.to_be_bytes()].concat()
}

/// The value of an upload entry. Each field is a u64 big-endian.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadRecord {
    pub(super) length: u64,
    pub(super) pieces: u64,
    /// The time of the last step.
    pub(super) time_ns: u64,
    pub(super) kind: UploadKind,
}

/// What the pieces of an upload make up. Stored as 1 for a write, and as 0 for a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadKind {
    Value,
    Write,
}

impl UploadRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        let kind = u64::from(self.kind == UploadKind::Write);
        [self.length, self.pieces, self.time_ns, kind].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [length, pieces, time_ns, kind] = numbers_of(bytes)?;
        let kind = if kind == 1 { UploadKind::Write } else { UploadKind::Value };
        Some(Self { length, pieces, time_ns, kind })
    }
}

fn numbers_of<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (numbers, []) = bytes.as_chunks() else { return None };
    Some(<[[u8; 8]; N]>::try_from(numbers).ok()?.map(u64::from_be_bytes))
}

/// Decodes a value that is a single number.
pub(super) fn number_of(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_request_comes_back() {
        let key = RequestKey { client: [7; CLIENT_BYTES], number: 258 };
        assert_eq!(request_of(&request_entry(&key)), Some(key));
        assert_eq!(request_of(b"raft/requests/short"), None);
        assert_eq!(request_of(APPLIED), None);
    }

    #[test]
    fn a_watermark_survives_encoding() {
        let watermark = WatermarkRecord { index: 7, below: 258 };
        assert_eq!(WatermarkRecord::decode(&watermark.encode()), Some(watermark));
        assert_eq!(WatermarkRecord::decode(b"short"), None);
        assert_eq!(watermark_of(&watermark_entry(&[7; CLIENT_BYTES])), Some([7; CLIENT_BYTES]));
        assert_eq!((watermark_of(REQUESTS), request_of(WATERMARKS)), (None, None));
    }
}
