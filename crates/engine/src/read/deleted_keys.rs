//! Reads the keys that a commit deleted with range tombstones, for the batch log and for watches.
//!
//! Invariant: the deletes appear among the other changes of the commit in the caller's order.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::format::entry::{EntryHead, Layout, Subject};
use crate::format::keyspace::Keyspace;
use crate::format::range::{DELETED_KEYS, DeletedKeys};
use crate::log::frame_entry::OwnedSubject;
use crate::log::payload::PayloadRef;
use crate::log::segment::Segment;
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// The lists of deleted keys among the entries of a frame.
#[derive(Debug, Default)]
pub(crate) struct DeletedKeyLists {
    /// The number of entries so far.
    entries: u32,
    /// The offsets of the lists.
    pub(super) offsets: Vec<u64>,
}

impl StoreState {
    /// The verified bytes of the list at `offset`.
    pub(super) fn deleted_key_list(&self, segment: &Arc<Segment>, offset: u64) -> Result<Value> {
        let subject = OwnedSubject::System(Bytes::from_static(DELETED_KEYS));
        PayloadRef { policy: VerifyReads::Always, ..self.payload_in(segment, offset, &subject)? }.value()
    }
}

impl DeletedKeyLists {
    /// Processes the next entry of the frame. Returns its number in the frame.
    pub(crate) fn note(&mut self, head: &EntryHead<'_>, layout: &Layout) -> u32 {
        if head.subject == Subject::System(DELETED_KEYS) && !head.is_tombstone() {
            self.offsets.push(layout.start);
        }
        self.entries += 1;
        self.entries - 1
    }

    /// Merges the deleted keys into `changes`, which holds the other changes of the frame. `numbers` has the entry
    /// number of each other change.
    ///
    /// Takes only the keys of `keyspace` that `is_wanted` accepts, and converts them with `to_change`. Keeps only the
    /// changes whose positions lie in `window`, and returns whether there are more after it.
    pub(crate) fn add_to<T>(
        &self,
        (state, segment, keyspace): (&StoreState, &Arc<Segment>, Keyspace),
        changes: &mut Vec<T>,
        numbers: &[u32],
        window: &Range<usize>,
        is_wanted: impl Fn(&[u8]) -> bool,
        to_change: impl Fn(Bytes) -> T,
    ) -> Result<bool> {
        if self.offsets.is_empty() {
            return Ok(false);
        }
        let mut others = std::mem::take(changes).into_iter().zip(numbers).peekable();
        let mut at = 0;
        // Counts a change, and returns whether it lies in the window. Changes outside the window are not converted.
        let mut count_change = || {
            at += 1;
            window.contains(&(at - 1))
        };
        for &offset in &self.offsets {
            let value = state.deleted_key_list(segment, offset)?;
            let corrupt = || {
                let text = "the list of the keys that a commit deleted is corrupt";
                Error::damaged(&segment.path, offset, text)
            };
            let list = DeletedKeys::new(&value).ok_or_else(corrupt)?;
            while let Some((change, _)) = others.next_if(|(_, number)| **number < list.position) {
                if count_change() {
                    changes.push(change);
                }
            }
            if list.namespace != keyspace.number() {
                continue;
            }
            let visit = |key: &[u8]| {
                if is_wanted(key) {
                    let is_in_window = count_change();
                    if is_in_window {
                        changes.push(to_change(Bytes::copy_from_slice(key)));
                    }
                }
                ControlFlow::Continue(())
            };
            list.each(visit).ok_or_else(corrupt)?;
        }
        for (change, _) in others {
            if count_change() {
                changes.push(change);
            }
        }
        Ok(at > window.end)
    }
}
