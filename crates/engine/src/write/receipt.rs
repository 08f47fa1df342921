//! Receipts: system entries that record the result of a commit, so that a repeat gets it and changes nothing.
//!
//! Invariant: a receipt is the last entry in the frame of its commit, so both survive a crash or neither does.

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

/// The key of a request's receipt, before the id.
pub(crate) const REQUESTS: &[u8] = b"pentad/receipts/r";
/// The key of a client's watermark, before the client's id.
pub(crate) const WATERMARKS: &[u8] = b"pentad/receipts/w";
pub(super) const REQUEST_ID_BYTES_MAX: usize = 1024;

/// The name under which a commit records its result.
#[derive(Clone, Debug)]
pub(crate) enum Receipt {
    /// A place in the requests of a member. The next request of the slot replaces the receipt.
    Slot {
        slot: u64,
        request: u128,
        position: u64,
        /// The last job of a request needs no receipt if it changes nothing. An earlier one does, because a
        /// repeat would run it after its successors.
        is_last: bool,
    },
    /// The caller's own id. `maintenance/receipts.rs` removes the receipt.
    Request(Bytes),
}

impl Batch {
    /// For `pentad-local-backend`: a later batch with this id gets the result of this one, and changes nothing.
    #[doc(hidden)]
    pub fn as_request(&mut self, id: Option<Bytes>) -> &mut Self {
        self.receipt = id.map(|id| Box::new(Receipt::Request(id)));
        self
    }

    pub(crate) fn request(&self) -> Option<&[u8]> {
        if let Receipt::Request(id) = self.receipt.as_deref()? { Some(id) } else { None }
    }
}

impl Receipt {
    pub(super) fn key(&self) -> Vec<u8> {
        match self {
            Self::Slot { slot, position, .. } => [RECEIPTS, format!("{slot}/{position}").as_bytes()].concat(),
            Self::Request(id) => [REQUESTS, id].concat(),
        }
    }

    pub(super) fn value(&self, time: Timestamp, result: &JobResult) -> Vec<u8> {
        let mut value = Vec::with_capacity(48);
        match self {
            Self::Slot { request, .. } => value.extend(request.to_le_bytes()),
            Self::Request(_) => value.extend(time.0.to_le_bytes()),
        }
        value.result(result, Encode::outcome).expect("writing to memory");
        value
    }

    /// The recorded result; `None` if the commit has not taken place.
    pub(crate) fn find(&self, state: &StoreState) -> Option<JobResult> {
        let unknown = |cause| Error::new(ErrorKind::Poisoned, format!("the outcome is unknown: {cause}"));
        self.read(state).unwrap_or_else(|cause| Some(Err(unknown(cause))))
    }

    fn read(&self, state: &StoreState) -> Result<Option<JobResult>> {
        let key = self.key();
        let Some(value) = state.verified_system_value(&key)? else {
            return check_not_evicted(state, &key).map(|()| None);
        };
        let recorded = match self {
            Self::Slot { request, .. } => value.strip_prefix(&request.to_le_bytes()),
            Self::Request(_) => Some(value.get(8..).unwrap_or_default()),
        };
        let Some(mut recorded) = recorded else { return Ok(None) };
        let result =
            recorded.result(Decode::outcome).map_err(|e| Error::io("read a receipt of", &state.dir, &e))?;
        // A frame cannot contain its own end. But the receipt ends there, until compaction moves it.
        let tail = match state.index.get_system(&key, Space::System.hash(&key)) {
            Some(Version { commit_position: CommitPosition::Offset(start), bytes, .. }) => {
                LogOffset(start.0 + bytes)
            }
            _ => state.published.tail(),
        };
        Ok(Some(result.map(|outcome| Outcome { tail, ..outcome })))
    }
}

/// Fails if the request at `key` may have had a receipt that was evicted.
fn check_not_evicted(state: &StoreState, key: &[u8]) -> Result<()> {
    let Some((watermark_key, number)) = watermark_of(key) else { return Ok(()) };
    if Some(number) <= read_watermark(state, &watermark_key)? {
        let text = "the request is older than the receipts that the store keeps";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    Ok(())
}

/// The key of the watermark for the receipt at `key`, and the number of its request. `None` unless the id
/// consists of a client's 16 bytes and a number.
pub(crate) fn watermark_of(key: &[u8]) -> Option<(Vec<u8>, u64)> {
    let (client, number) = key.strip_prefix(REQUESTS)?.split_at_checked(16)?;
    Some(([WATERMARKS, client].concat(), u64::from_be_bytes(number.try_into().ok()?)))
}

/// The highest number of a client whose receipt was evicted.
pub(crate) fn read_watermark(state: &StoreState, key: &[u8]) -> Result<Option<u64>> {
    let Some(value) = state.verified_system_value(key)? else { return Ok(None) };
    Ok(value.last_chunk().copied().map(u64::from_le_bytes))
}
