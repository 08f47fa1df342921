//! Reads the keys that a commit deleted with range tombstones, for the batch log and for watches.
//!
//! A range tombstone has no entry for each key that it deletes. So the frame of its commit also holds *lists
//! of deleted keys*, as system entries. Each list records its namespace, and its position among the entries
//! of the frame. A reader of a commit uses [`DeletedKeyLists`] in two steps:
//!
//! 1. It walks over the frame, collects the ordinary changes, and passes every entry to `note`.
//! 2. It calls `merge`, which visits these changes, and the keys of each list at the position of that list.
//!
//! Invariant: the deletes appear among the other changes of the commit in the order of the committed batch.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::format::entry::{EntryHeader, Layout, Subject};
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
    /// The number of entries of the frame that were noted so far.
    entries: u32,
    /// The offsets of the lists in their segment.
    pub(super) offsets: Vec<u64>,
}

/// Where the lists of a frame are read, and the keyspace whose keys the reader wants.
pub(super) struct ListSource<'a> {
    pub(super) state: &'a StoreState,
    pub(super) segment: &'a Arc<Segment>,
    pub(super) keyspace: Keyspace,
}

/// A change of a commit, as [`DeletedKeyLists::merge`] visits it.
pub(super) enum MergedChange<'a, T> {
    /// A change with an entry of its own.
    Ordinary(T),
    /// A key that a range tombstone deleted.
    Deleted(&'a [u8]),
}

impl StoreState {
    /// The verified bytes of the list at `offset`.
    pub(super) fn deleted_key_list(&self, segment: &Arc<Segment>, offset: u64) -> Result<Value> {
        let subject = OwnedSubject::System(Bytes::from_static(DELETED_KEYS));
        PayloadRef { policy: VerifyReads::Always, ..self.payload_in(segment, offset, &subject)? }.value()
    }
}

impl DeletedKeyLists {
    /// Counts the next entry of the frame, and remembers it if it is a list. Returns its number in the frame,
    /// from 0.
    pub(crate) fn note(&mut self, header: &EntryHeader<'_>, layout: &Layout) -> u32 {
        if header.subject == Subject::System(DELETED_KEYS) && !header.is_tombstone() {
            self.offsets.push(layout.start);
        }
        self.entries += 1;
        self.entries - 1
    }

    /// Visits the `ordinary` changes of the frame and the deleted keys of the source's keyspace, in the order
    /// of the batch. `entry_numbers` has the result of [`Self::note`] for each ordinary change.
    pub(super) fn merge<T>(
        &self,
        source: ListSource<'_>,
        ordinary: Vec<T>,
        entry_numbers: &[u32],
        mut visit: impl FnMut(MergedChange<'_, T>),
    ) -> Result<()> {
        let ListSource { state, segment, keyspace } = source;
        let mut ordinary = ordinary.into_iter().zip(entry_numbers).peekable();
        for &offset in &self.offsets {
            let encoded = state.deleted_key_list(segment, offset)?;
            let corrupt = || {
                let text = "the list of the keys that a commit deleted is corrupt";
                Error::damaged(&segment.path, offset, text)
            };
            let list = DeletedKeys::new(&encoded).ok_or_else(corrupt)?;
            // The ordinary changes before the position of the list come first.
            while let Some((change, _)) = ordinary.next_if(|(_, number)| **number < list.position) {
                visit(MergedChange::Ordinary(change));
            }
            if list.namespace != keyspace.number() {
                continue;
            }
            let visit_key = |key: &[u8]| {
                visit(MergedChange::Deleted(key));
                ControlFlow::Continue(())
            };
            list.each(visit_key).ok_or_else(corrupt)?;
        }
        // The ordinary changes after the last list.
        for (change, _) in ordinary {
            visit(MergedChange::Ordinary(change));
        }
        Ok(())
    }
}
