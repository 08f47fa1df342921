//! Receipts: system entries that record the result of a commit which another process has sent.
//!
//! Invariant: a receipt is in the frame of its commit, so both survive a crash or neither does. The next
//! request of the same slot replaces it, so the receipts need no cleanup.

use super::batch::Outcome;
use super::job::JobResult;
use super::wire::{Decode, Encode};
use crate::error::{Error, ErrorKind};
use crate::read::system_entries::RECEIPTS;
use crate::state::store_state::StoreState;

/// The place of a commit in the requests of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    pub(crate) slot: u64,
    pub(crate) request: u128,
    pub(crate) position: u64,
    /// The last job of a request needs no receipt if it changes nothing. An earlier one does, because a repeat
    /// would run it after its successors.
    pub(crate) is_last: bool,
}

impl Receipt {
    pub(super) fn key(&self) -> Vec<u8> {
        [RECEIPTS, format!("{}/{}", self.slot, self.position).as_bytes()].concat()
    }

    pub(super) fn value(&self, result: &JobResult) -> Vec<u8> {
        let mut value = Vec::with_capacity(48);
        value.extend(self.request.to_le_bytes());
        value.result(result, Encode::outcome).expect("writing to memory");
        value
    }

    /// The recorded result; `None` if the commit has not taken place.
    pub(crate) fn find(&self, state: &StoreState) -> Option<JobResult> {
        let unknown = |cause: &dyn std::fmt::Display| {
            Err(Error::new(
                ErrorKind::Poisoned,
                format!("the outcome is unknown, because its receipt is unreadable: {cause}"),
            ))
        };
        let value = match state.verified_system_value(&self.key()) {
            Ok(value) => value?,
            Err(error) => return Some(unknown(&error)),
        };
        let mut recorded = value.strip_prefix(&self.request.to_le_bytes())?;
        let result = recorded.result(Decode::outcome).unwrap_or_else(|e| unknown(&e));
        // A frame cannot contain its own end.
        Some(result.map(|outcome| Outcome { tail: state.published.tail(), ..outcome }))
    }
}
