//! The system entries in the state machine's store: their names and values.
//!
//! The state machine keeps its own state in system entries, and writes them in the commit that they describe.
//! So they are also part of every snapshot. Names and encodings are part of the storage format.
//!
//! The constants give the names, or the prefix for a family of names. Below them, each family has a function
//! `…_entry` that builds a name, and most have a struct `Stored…` for the value.
//!
//! Two unrelated things are called a watermark. `RETENTION_WATERMARK` is a sequence, and bounds the commits
//! that the store keeps readable. The `WATERMARKS` are numbers of requests, one for each client.
//! `requests.rs` explains those.

use bytes::Bytes;
use pentad_protocol::wire;
use prost::Message;

use crate::raft::types::LogId;

/// The last applied Raft entry, as a `wire::LogId`.
pub(super) const APPLIED: &[u8] = b"raft/applied";
/// The present membership and its log entry, as a `wire::SnapshotMeta` without `last_log_id`.
pub(super) const MEMBERSHIP: &[u8] = b"raft/membership";
/// The highest id that any member ever had, u64 big-endian. Ids are never reused.
pub(super) const HIGHEST_ID: &[u8] = b"raft/highest-id";
/// The first sequence that the batch log has to retain, u64 big-endian.
pub(super) const RETENTION_WATERMARK: &[u8] = b"raft/batch-floor";
/// The prefix for the results of requests, followed by the client (16 bytes) and the number of the request
/// (u64 big-endian). The value is a [`StoredRequest`].
pub(super) const REQUESTS: &[u8] = b"raft/requests/";
/// The prefix for clients whose old results were evicted, followed by the client (16 bytes). The value is a
/// [`StoredWatermark`].
pub(super) const WATERMARKS: &[u8] = b"raft/forgotten/";
/// The level that the members understand, as a `wire::KnownLevel`. The leader records it, so that a later
/// leader knows the level of a member that is down. `USED_LEVEL` says instead what a new member must
/// understand.
pub(super) const KNOWN_LEVEL: &[u8] = b"raft/known-level";
/// The prefix for the results within a bundle. They let a replay continue a bundle after a crash. The prefix
/// is followed by the position among the bundle's new requests (u64 big-endian). The value is a
/// [`StoredRequest`] whose `settled_below` holds the last sequence instead.
const PROGRESS: &[u8] = b"raft/progress/";
/// Present and empty after the first bundle.
pub(super) const BUNDLES: &[u8] = b"raft/bundles";
/// The highest level of any applied write, u64 big-endian; absent for 0.
pub(super) const USED_LEVEL: &[u8] = b"raft/used-level";
/// The prefix for the counts of written bytes at recent commits, followed by the sequence modulo
/// [`OFFSET_SLOTS`] (u64 big-endian). The value is a [`StoredOffset`].
pub(super) const OFFSETS: &[u8] = b"raft/offsets/";
/// The prefix for unfinished uploads. It is followed by the id (16 bytes). The value is a [`StoredUpload`].
pub(super) const UPLOADS: &[u8] = b"raft/uploads/";
/// The prefix for the pieces of uploads, followed by the id and the number of the piece (u64 big-endian).
const PIECES: &[u8] = b"raft/pieces/";

/// The number of system entries for offsets. Commits use them in turn, so an entry also holds the sequence to
/// which it belongs.
const OFFSET_SLOTS: u64 = 1_024;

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

pub(super) fn request_entry(key: &RequestKey) -> Vec<u8> {
    [REQUESTS, &key.client, &key.number.to_be_bytes()].concat()
}

/// The request that the system entry `name` belongs to; `None` if the name has another form.
pub(super) fn parse_request_entry(name: &[u8]) -> Option<RequestKey> {
    let (client, number) = name.strip_prefix(REQUESTS)?.split_first_chunk::<CLIENT_BYTES>()?;
    Some(RequestKey { client: *client, number: u64::from_be_bytes(number.try_into().ok()?) })
}

pub(super) fn watermark_entry(client: &[u8; CLIENT_BYTES]) -> Vec<u8> {
    [WATERMARKS, client].concat()
}

/// The client of a watermark entry; `None` if the name has another form.
pub(super) fn parse_watermark_entry(name: &[u8]) -> Option<[u8; CLIENT_BYTES]> {
    name.strip_prefix(WATERMARKS)?.try_into().ok()
}

/// The value of [`APPLIED`].
pub(super) fn applied_bytes(log_id: &LogId) -> Vec<u8> {
    use crate::raft::convert::Wire;
    log_id.to_wire().encode_to_vec()
}

/// The value of a request entry: two numbers (u64 big-endian), and then `result`.
pub(super) struct StoredRequest {
    /// The index of the Raft entry that has applied the request.
    pub(super) index: u64,
    /// The number below which the client had settled its requests.
    pub(super) settled_below: u64,
    /// An encoded `wire::CommandResult`. For a request in a bundle, the encoded [`EarlierResults`] follow.
    pub(super) result: Bytes,
}

impl StoredRequest {
    /// The length of the two numbers before the result.
    const HEADER_BYTES: usize = 16;

    pub(super) fn encode(index: u64, settled_below: u64, result: &wire::command_result::Result) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::HEADER_BYTES + result.encoded_len());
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
            result: bytes.slice(Self::HEADER_BYTES..),
        })
    }
}

/// The numbers and results of a client's lower requests in the same bundle, in ascending order. They share
/// the row of the client's highest request.
///
/// The tags differ from those of `wire::CommandResult`. So the two messages can be stored one after the
/// other, and each decoder skips the fields of the other message.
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

/// The value of a watermark entry. Each field is a u64 big-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredWatermark {
    /// The index of the Raft entry that had applied the last evicted request.
    pub(super) index: u64,
    /// Requests with lower numbers may have been applied, so none of them is applied any more.
    pub(super) below: u64,
}

impl StoredWatermark {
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
    [OFFSETS, &(sequence % OFFSET_SLOTS).to_be_bytes()].concat()
}

/// The counted bytes of keys and values before and after a commit. Each field is a u64 big-endian.
pub(super) struct StoredOffset {
    pub(super) sequence: u64,
    pub(super) before: u64,
    pub(super) after: u64,
}

impl StoredOffset {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.sequence, self.before, self.after].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        numbers_of(bytes).map(|[sequence, before, after]| Self { sequence, before, after })
    }
}

pub(super) fn upload_entry(id: &[u8]) -> Vec<u8> {
    [UPLOADS, id].concat()
}

/// The name of the entry for a piece of an upload.
pub(super) fn piece_entry(id: &[u8], number: u64) -> Vec<u8> {
    [PIECES, id, &number.to_be_bytes()].concat()
}

/// The value of an upload entry. Each field is a u64 big-endian.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredUpload {
    /// The bytes of all pieces so far.
    pub(super) length: u64,
    /// The number of pieces so far.
    pub(super) pieces: u64,
    /// The time of the last step.
    pub(super) time_ns: u64,
    pub(super) kind: UploadKind,
}

/// What the pieces of an upload make up. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadKind {
    Value = 0,
    Write = 1,
    Pack = 2,
}

impl StoredUpload {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.length, self.pieces, self.time_ns, self.kind as u64].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [length, pieces, time_ns, kind] = numbers_of(bytes)?;
        let kind = match kind {
            1 => UploadKind::Write,
            2 => UploadKind::Pack,
            _ => UploadKind::Value,
        };
        Some(Self { length, pieces, time_ns, kind })
    }
}

/// Decodes a value that is exactly `N` numbers, each a u64 big-endian.
fn numbers_of<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (chunks, remainder) = bytes.as_chunks::<8>();
    if !remainder.is_empty() {
        return None;
    }
    let chunks = <[[u8; 8]; N]>::try_from(chunks).ok()?;
    Some(chunks.map(u64::from_be_bytes))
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
        assert_eq!(parse_request_entry(&request_entry(&key)), Some(key));
        assert_eq!(parse_request_entry(b"raft/requests/short"), None);
        assert_eq!(parse_request_entry(APPLIED), None);
    }

    #[test]
    fn a_watermark_survives_encoding() {
        let watermark = StoredWatermark { index: 7, below: 258 };
        assert_eq!(StoredWatermark::decode(&watermark.encode()), Some(watermark));
        assert_eq!(StoredWatermark::decode(b"short"), None);
        assert_eq!(parse_watermark_entry(&watermark_entry(&[7; CLIENT_BYTES])), Some([7; CLIENT_BYTES]));
        assert_eq!((parse_watermark_entry(REQUESTS), parse_request_entry(WATERMARKS)), (None, None));
    }
}
