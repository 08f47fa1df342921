//! Reads the keys that a commit deleted with range tombstones, for the batch log and for watches.
//!
//! A range tombstone has no entry for each key that it deletes. So the frame of its commit also holds *lists
//! of deleted keys*, as system entries. Each list records its namespace, and its position among the entries
//! of the frame. A reader of a commit uses [`DeletedKeyLists`] in two steps:
//!
//! 1. It walks over the frame, collects the ordinary changes, and passes every entry to `note`.
//! 2. It calls `merge_into`, which inserts the keys of each list at the position of that list.
//!
//! Invariant: the deletes appear among the other changes of the commit in the order of the committed batch.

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

/// A window that includes every change of a commit.
pub(super) const ALL_CHANGES: Range<usize> = 0..usize::MAX;

/// Numbers the merged changes of a commit from 0, and picks those in a window.
struct WindowCounter<'a> {
    window: &'a Range<usize>,
    count: usize,
}

impl WindowCounter<'_> {
    /// Counts a change, and returns whether it lies in the window.
    fn count_change(&mut self) -> bool {
        let position = self.count;
        self.count += 1;
        self.window.contains(&position)
    }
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
    pub(crate) fn note(&mut self, head: &EntryHead<'_>, layout: &Layout) -> u32 {
        if head.subject == Subject::System(DELETED_KEYS) && !head.is_tombstone() {
            self.offsets.push(layout.start);
        }
        self.entries += 1;
        self.entries - 1
    }

    /// Merges the deleted keys into `changes`, which holds the ordinary changes of the frame. `entry_numbers`
    /// has the result of [`Self::note`] for each ordinary change.
    ///
    /// Takes only the keys of the source's keyspace that `is_wanted` accepts, and converts them with
    /// `to_change`. Keeps only the merged changes whose positions lie in `window`, and returns whether more
    /// changes follow the window. If the frame has no lists, `changes` stays whole and the result is `false`.
    pub(super) fn merge_into<T>(
        &self,
        source: ListSource<'_>,
        changes: &mut Vec<T>,
        entry_numbers: &[u32],
        window: &Range<usize>,
        is_wanted: impl Fn(&[u8]) -> bool,
        to_change: impl Fn(Bytes) -> T,
    ) -> Result<bool> {
        if self.offsets.is_empty() {
            return Ok(false);
        }
        let ListSource { state, segment, keyspace } = source;
        let mut ordinary = std::mem::take(changes).into_iter().zip(entry_numbers).peekable();
        let mut counter = WindowCounter { window, count: 0 };
        for &offset in &self.offsets {
            let encoded = state.deleted_key_list(segment, offset)?;
            let corrupt = || {
                let text = "the list of the keys that a commit deleted is corrupt";
                Error::damaged(&segment.path, offset, text)
            };
            let list = DeletedKeys::new(&encoded).ok_or_else(corrupt)?;
            // The ordinary changes before the position of the list come first.
            while let Some((change, _)) = ordinary.next_if(|(_, number)| **number < list.position) {
                if counter.count_change() {
                    changes.push(change);
                }
            }
            if list.namespace != keyspace.number() {
                continue;
            }
            let add_key = |key: &[u8]| {
                if is_wanted(key) {
                    let is_in_window = counter.count_change();
                    if is_in_window {
                        changes.push(to_change(Bytes::copy_from_slice(key)));
                    }
                }
                ControlFlow::Continue(())
            };
            list.each(add_key).ok_or_else(corrupt)?;
        }
        // The ordinary changes after the last list.
        for (change, _) in ordinary {
            if counter.count_change() {
                changes.push(change);
            }
        }
        Ok(counter.count > window.end)
    }
}
