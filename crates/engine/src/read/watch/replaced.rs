//! Finds the previous values of a watch in the garbage queue, which spares a seek in each run of the ordered index.
//!
//! The queue has the replaced versions in the order of the entries that have replaced them. So a change finds its
//! version by its *position*, the number of overwrites and deletes before it in its frame. A watch copies a few hundred
//! addresses at a time, because commits wait meanwhile.
//!
//! The queue may also have a version of a deleted range whose tombstone has left the index, so that it looks live. A
//! caller must therefore know that its key was live before the commit.
//!
//! Invariant: a value that is found for such a key is the one that a lookup would return. A miss says nothing: an expired
//! or a repeated key shifts the positions.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use crate::format::address::Address;
use crate::index::{UserKey, View};
use crate::log::segment_table::Table;
use crate::numbers::Sequence;
use crate::state::log_entries::{plain_parts, reach_entry};
use crate::state::store_state::StoreState;
use crate::value::Value;

/// A copy includes this many versions of later commits.
const VERSIONS_AHEAD: usize = 512;
/// A seek takes as long as copying about this many addresses.
const VERSIONS_PER_SEEK: usize = 256;
/// The most versions of one commit that are copied while commits wait.
const VERSIONS_MAX: usize = 1 << 16;
/// A series of short commits prefetches this many versions ahead.
const PREFETCH_DISTANCE: usize = 4;

/// A copy of a part of the garbage queue.
#[derive(Debug, Default)]
pub(super) struct ReplacedVersions {
    /// Each address comes with the commit that has replaced its version. The last commit may lack some.
    versions: VecDeque<(Sequence, Address)>,
    /// The segments to which the addresses refer.
    table: Weak<Table>,
}

impl ReplacedVersions {
    /// Moves on to the commit after the pinned `view`, and prefetches its versions at these ascending positions.
    pub(super) fn prepare(
        &mut self,
        (state, table): (&StoreState, &Arc<Table>),
        view: View,
        positions: impl Iterator<Item = usize> + Clone,
    ) {
        let Some(last) = positions.clone().last() else { return };
        let commit = view.sequence.next();
        self.forget_before(commit);
        let has_whole_commit = self.versions.back().is_some_and(|(later, _)| *later > commit);
        if !has_whole_commit || self.table.as_ptr() != Arc::as_ptr(table) {
            let worthwhile = (VERSIONS_PER_SEEK * positions.clone().count()).min(VERSIONS_MAX);
            self.versions = state.index.replaced_since(commit, last.min(worthwhile) + VERSIONS_AHEAD).into();
            self.table = Arc::downgrade(table);
        }
        for position in positions.chain([last + PREFETCH_DISTANCE]) {
            if let Some((_, address)) = self.versions.get(position)
                && let Some(segment) = table.in_slot(address.segment_slot())
            {
                reach_entry(segment, address.offset());
            }
        }
    }

    /// The value that `key` had in `view`, if its version is at `position`. [`Self::prepare`] must have had that position.
    pub(super) fn value(
        &self,
        (state, table): (&StoreState, &Table),
        view: View,
        key: UserKey<'_>,
        position: usize,
    ) -> Option<Value> {
        let (_, address) =
            self.versions.get(position).filter(|(commit, _)| *commit == view.sequence.next())?;
        let alignment = state.log.identity.alignment.bytes();
        let (_, entry) = plain_parts(table.in_slot(address.segment_slot())?, address.offset(), alignment)?;
        if !key.matches(&entry) || !entry.kind.is_live_at(view.time) {
            return None;
        }
        entry.value?.to_value(state.options.verify_reads.get(), alignment)
    }

    /// Drops the versions that earlier commits have replaced.
    pub(super) fn forget_before(&mut self, commit: Sequence) {
        while self.versions.pop_front_if(|(earlier, _)| *earlier < commit).is_some() {}
        // An idle watch keeps little memory.
        self.versions.shrink_to(2 * VERSIONS_AHEAD);
    }
}
