//! Takes a bulk load out of the batch log if its rows need a sort, because retained commits cannot move.
//!
//! [`StoreState::retained_load`](crate::state::store_state::StoreState::retained_load) decides which commits the
//! retention may give up. A requested compaction takes them at once. The idle sort waits for [`LOAD_AGE_MIN`].
//!
//! Invariant: a load stays in the batch log if its rows are in order or long, or if sorting is turned off.

use std::time::Duration;

use super::sort::SortState;
use crate::error::Result;
use crate::maintenance::tasks::Maintenance;
use crate::state::retention::load::Load;

/// The idle sort leaves a load in the batch log for this long, so that a program which polls the commits, or a
/// watch which has lost its connection, can read the end of the load.
const LOAD_AGE_MIN: Duration = Duration::from_secs(30);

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
        if !state.options.auto_compact || !state.options.auto_sort {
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
        self.state.give_up_load(load)?;
        // The end of the load lies in the active segment, and only a sealed segment can be sorted.
        self.roll_if_compactable()
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
