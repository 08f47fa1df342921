//! Receipts: system entries that record the result of a commit, so that a repeated request changes nothing.
//!
//! A caller that loses its connection does not know whether its commit took place, so it sends the request
//! again. The first commit has written a [`Receipt`] in its own frame. The repeat finds that receipt with
//! [`Receipt::find`], and gets the recorded result.
//!
//! Maintenance may evict the receipts of request ids early, if they take too much space. An id can consist of
//! a client's id and a request number. The store then keeps a *watermark* for the client: the highest number
//! whose receipt was evicted. A request up to that number without a receipt fails, because its outcome is
//! unknown.
//!
//! Invariant: a receipt is the last entry in the frame of its commit, so both survive a crash or neither
//! does.

use bytes::Bytes;

use super::batch::{Batch, Outcome};
use super::job::JobResult;
use super::wire::{Decode, Encode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::space::Space;
use crate::index::{CommitPosition, Version};
use crate::numbers::{LogOffset, Timestamp};
use crate::read::system_entries::RECEIPTS;
use crate::state::store_state::StoreState;

/// The prefix of the key of a request's receipt. The request id follows.
pub(crate) const REQUESTS: &[u8] = b"pentad/receipts/r";
/// The prefix of the key of a client's watermark. The client's id follows.
pub(crate) const WATERMARKS: &[u8] = b"pentad/receipts/w";
pub(super) const REQUEST_ID_BYTES_MAX: usize = 1024;
/// The length of a client's id at the start of a request id.
const CLIENT_ID_BYTES: usize = 16;
/// The length of the store time at the start of the receipt of a request id.
const TIME_BYTES: usize = size_of::<u64>();
/// The initial capacity for the value of a receipt. Previous values or the text of an error may need more.
const USUAL_VALUE_BYTES: usize = 48;

/// The name under which a commit records its result.
#[derive(Clone, Debug)]
pub(crate) enum Receipt {
    /// A job from a member of a shared store. Each member holds a numbered slot, and the next request in that
    /// slot replaces the receipts.
    Slot {
        slot: u64,
        /// The id of the request. It tells this request's receipt from the receipt of an earlier one in the
        /// slot.
        request: u128,
        /// The index of the job in its request.
        position: u64,
        /// Whether this is the last job of its request. The last job needs no receipt if it changes nothing.
        /// An earlier job does, because a repeat would run it after its successors.
        is_last: bool,
    },
    /// A request id that the caller has chosen. `maintenance/receipts.rs` removes the receipt later.
    Request(Bytes),
}

impl Batch {
    /// For `pentad-local-backend`: a later batch with this id gets the result of this one, and changes
    /// nothing.
    #[doc(hidden)]
    pub fn as_request(&mut self, id: Option<Bytes>) -> &mut Self {
        self.receipt = id.map(|id| Box::new(Receipt::Request(id)));
        self
    }

    /// The request id that the caller has given to the batch, if any.
    pub(crate) fn request(&self) -> Option<&[u8]> {
        if let Receipt::Request(id) = self.receipt.as_deref()? { Some(id) } else { None }
    }
}

impl Receipt {
    /// The key of the system entry.
    pub(super) fn key(&self) -> Vec<u8> {
        match self {
            Self::Slot { slot, position, .. } => [RECEIPTS, format!("{slot}/{position}").as_bytes()].concat(),
            Self::Request(id) => [REQUESTS, id].concat(),
        }
    }

    /// The value of the system entry: a prefix, then the result in the wire format. The prefix of a slot is
    /// the id of its request. The prefix of a request id is the store time of the commit.
    pub(super) fn value(&self, time: Timestamp, result: &JobResult) -> Vec<u8> {
        let mut value = Vec::with_capacity(USUAL_VALUE_BYTES);
        match self {
            Self::Slot { request, .. } => value.extend(request.to_le_bytes()),
            Self::Request(_) => value.extend(time.0.to_le_bytes()),
        }
        value.result(result, Encode::outcome).expect("writing to memory");
        value
    }

    /// The recorded result; `None` if the commit has not taken place. If the receipt is unreadable or may
    /// have been evicted, the result is an error which says that the outcome is unknown.
    pub(crate) fn find(&self, state: &StoreState) -> Option<JobResult> {
        match self.read(state) {
            Ok(recorded) => recorded,
            Err(cause) => {
                Some(Err(Error::new(ErrorKind::Poisoned, format!("the outcome is unknown: {cause}"))))
            }
        }
    }

    /// Reads the receipt. The outer error is a failure of this read. The inner result is the recorded one.
    fn read(&self, state: &StoreState) -> Result<Option<JobResult>> {
        let key = self.key();
        let Some(value) = state.verified_system_value(&key)? else {
            check_not_evicted(state, &key)?;
            return Ok(None);
        };
        let after_prefix = match self {
            // With another prefix, the receipt belongs to another request in this slot.
            Self::Slot { request, .. } => value.strip_prefix(&request.to_le_bytes()),
            Self::Request(_) => Some(value.get(TIME_BYTES..).unwrap_or_default()),
        };
        let Some(mut encoded) = after_prefix else { return Ok(None) };
        let result =
            encoded.result(Decode::outcome).map_err(|e| Error::io("read a receipt of", &state.dir, &e))?;
        let tail = tail_after_receipt(state, &key);
        Ok(Some(result.map(|outcome| Outcome { tail, ..outcome })))
    }
}

/// The end of the log after the commit that wrote the receipt at `key`.
///
/// The receipt cannot record this offset, because it is encoded before its frame is. But the receipt is the
/// last entry, so it ends where the frame ends. After compaction has moved the receipt, the current tail
/// stands in.
fn tail_after_receipt(state: &StoreState, key: &[u8]) -> LogOffset {
    match state.index.get_system(key, Space::System.hash(key)) {
        Some(Version { commit_position: CommitPosition::Offset(start), bytes, .. }) => {
            LogOffset(start.0 + bytes)
        }
        _ => state.published.tail(),
    }
}

/// Fails if the request at `key` may have had a receipt that was evicted.
fn check_not_evicted(state: &StoreState, key: &[u8]) -> Result<()> {
    let Some((watermark_key, number)) = watermark_of(key) else { return Ok(()) };
    let watermark = read_watermark(state, &watermark_key)?;
    if watermark.is_some_and(|highest_evicted| number <= highest_evicted) {
        let text = "the request is older than the receipts that the store keeps";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    Ok(())
}

/// For the receipt at `key`, returns the key of its client's watermark and the number of its request. `None`
/// unless the request id consists of a client's id and a big-endian `u64`.
pub(crate) fn watermark_of(key: &[u8]) -> Option<(Vec<u8>, u64)> {
    let request_id = key.strip_prefix(REQUESTS)?;
    let (client_id, number_bytes) = request_id.split_at_checked(CLIENT_ID_BYTES)?;
    let watermark_key = [WATERMARKS, client_id].concat();
    Some((watermark_key, u64::from_be_bytes(number_bytes.try_into().ok()?)))
}

/// Reads the watermark at `key`: the highest request number of its client whose receipt was evicted. The
/// number is in the last 8 bytes of the value.
pub(crate) fn read_watermark(state: &StoreState, key: &[u8]) -> Result<Option<u64>> {
    let Some(value) = state.verified_system_value(key)? else { return Ok(None) };
    Ok(value.last_chunk().copied().map(u64::from_le_bytes))
}
