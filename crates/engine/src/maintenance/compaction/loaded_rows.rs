//! Takes a bulk load out of the batch log if its rows need a sort, because retained commits cannot move.
//!
//! [`StoreState::retained_load`](crate::state::store_state::StoreState::retained_load) decides which commits the
//! retention may give up. A requested compaction takes them at once. The idle sort waits for [`LOAD_AGE_MIN`].
//!
//! Sorted copies beside the retained commits would need a new format: an entry would have two addresses, and `verify`,
//! the rebuild of an index and every older version would have to prefer the same one.
//!
//! Invariant: a load stays in the batch log if its rows are in order or long, or if sorting is turned off. It ends
//! before the first commit that replaces or deletes a row, so such a mistake can still be taken back.

use std::time::Duration;

use super::sort::SortState;
use super::source::{frames_of, verified_header};
use crate::error::{Error, Result};
use crate::format::entry::{EntryHeader, Place, Subject};
use crate::format::frame::FrameKind;
use crate::format::range::RangeKey;
use crate::format::segment_header;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::Sequence;
use crate::state::retention::load::{END_KEY, LOAD_NS_PER_BYTE, Load};

/// The idle sort leaves a load in the batch log for this long, so that a program which polls the commits, or a
/// watch which has lost its connection, can read the end of the load.
const LOAD_AGE_MIN: Duration = Duration::from_secs(30);
/// A commit that is later than its length explains, by more than this, is no part of the load before it.
const PAUSE_NS_MAX: u64 = 5_000_000_000;

impl Maintenance {
    /// For a requested compaction: releases an unsorted load of any age.
    pub(super) fn release_load_now(&self) -> Result<()> {
        match self.sortable_load() {
            Some(load) => self.release_if_unsorted(&load),
            None => Ok(()),
        }
    }

    /// For the idle sort: releases an unsorted load that is old enough.
    pub(super) fn release_old_load(&self, sorts: &mut SortState) -> Result<()> {
        let Some(load) = self.sortable_load() else { return Ok(()) };
        // A load in key order stays for ever, and is sampled only once.
        if load.age < LOAD_AGE_MIN || sorts.last_sampled_load == Some(load.last_commit) {
            return Ok(());
        }
        sorts.last_sampled_load = Some(load.last_commit);
        self.release_if_unsorted(&load)
    }

    /// The time until the idle sort may release a load; `None` if no load has to wait.
    pub(crate) fn time_until_load_release(&self) -> Option<Duration> {
        LOAD_AGE_MIN.checked_sub(self.sortable_load()?.age)
    }

    /// The load in the batch log, if the store sorts. The statistics report an unreadable frame.
    fn sortable_load(&self) -> Option<Load> {
        let state = &self.state;
        if !state.options.auto_compact || !state.options.auto_sort || self.may_writes_wait_for_compaction() {
            return None;
        }
        let mut load = None;
        let searched = state.retained_load().map(|found| load = found);
        state.background_errors.record("looking for a load to sort", searched);
        load
    }

    fn release_if_unsorted(&self, load: &Load) -> Result<()> {
        if !self.are_mostly_unsorted(&load.segments) {
            return Ok(());
        }
        let mut last_commit = None;
        let examined = self.end_of_additions(load).map(|found| last_commit = found);
        self.state.background_errors.record("examining a load to sort", examined);
        let Some(last_commit) = last_commit else { return Ok(()) };
        if !self.record_for_sort(END_KEY, &last_commit.0.to_le_bytes())? {
            return Ok(());
        }
        self.state.give_up_load(last_commit)?;
        // The end of the load lies in the active segment, and only a sealed segment can be sorted.
        self.roll_if_compactable()
    }

    /// The last commit that may go: up to there, a load has only added keys, without a pause.
    fn end_of_additions(&self, load: &Load) -> Result<Option<Sequence>> {
        let mut last_commit = None;
        let mut last_time = load.first.header.time;
        for segment in &load.segments {
            let map = segment.map()?;
            let mut frames = frames_of(&self.state, segment, &map);
            let is_first = segment.id == load.first.segment;
            let mut offset = if is_first { load.first.offset } else { segment_header::LENGTH };
            // The active segment may grow, so the loop ends with the last commit of the load.
            while offset < segment.end() && last_commit != Some(load.last_commit) {
                let header = verified_header(&mut frames, segment, offset, |_start| {})?;
                if header.kind == FrameKind::Commit {
                    let mut only_adds = header.records_revisions;
                    frames
                        .entries(offset, &header, &mut |entry, _| only_adds &= is_addition(entry))
                        .map_err(|e| Error::io("read", &segment.path, &e))?;
                    let allowed_ns = PAUSE_NS_MAX + header.frame_length() * LOAD_NS_PER_BYTE;
                    if !only_adds || header.time.0.saturating_sub(last_time.0) > allowed_ns {
                        return Ok(last_commit);
                    }
                    last_commit = Some(header.sequence);
                    last_time = header.time;
                }
                offset += header.frame_length();
            }
        }
        Ok(last_commit)
    }
}

/// Whether an entry hides no row. Its frame must record key revisions, which only a replaced key has.
fn is_addition(entry: &EntryHeader<'_>) -> bool {
    match entry.subject {
        _ if entry.place == Place::None => false,
        Subject::System(key) => RangeKey::decode(key).is_none(),
        _ => entry.revision.is_none(),
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
