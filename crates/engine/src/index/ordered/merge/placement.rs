//! Decides where a merge puts each version of a key: into the current run, into the history run, or nowhere.
//!
//! Invariants, for every view in use:
//! - The newest version that the view includes stays in a run that the view reads: a current run, or a
//!   history run with a later cutoff.
//! - If that version is a tombstone or has expired, it is dropped only when no run has an older version of
//!   its key.
//!
//! Versions move to a history run only in merges that include the oldest current run. So history runs hold
//! older versions than current runs, and the whole list stays in version order.

use std::sync::Arc;

use super::filter::{MergeFilter, SeenBy};
use crate::index::ordered::run::{RecordKind, Run};

/// The part of the list that a merge covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The merge includes the oldest current run.
    pub(crate) moves_history: bool,
    /// The merge includes the oldest run of the whole list.
    pub(crate) has_oldest: bool,
}

/// Where a version goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Current,
    History,
    Nowhere,
}

/// The decision for one version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placement {
    pub(crate) run: usize,
    pub(crate) record: usize,
    pub(crate) destination: Destination,
    /// It is a value without a deadline.
    pub(crate) is_permanent: bool,
    /// A newer version hides it from some views.
    is_replaced: bool,
}

/// The two output runs of a merge.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub(crate) current: Run,
    pub(crate) history: Run,
}

/// Places the versions of one key at a time.
#[derive(Debug)]
pub(crate) struct Placer<'a> {
    runs: &'a [Arc<Run>],
    scope: Scope,
    placements: Vec<Placement>,
}

impl<'a> Placer<'a> {
    pub(crate) fn new(runs: &'a [Arc<Run>], scope: Scope) -> Self {
        Self { runs, scope, placements: Vec::new() }
    }

    /// The placement of the only version of a key, if it does not depend on the entry in the log.
    #[inline]
    pub(super) fn place_without_read(&self, run: usize, record: usize) -> Option<Placement> {
        let source = &self.runs[run];
        let is_permanent = source.record_kind(record) == RecordKind::Value;
        let destination = if source.is_history() { Destination::History } else { Destination::Current };
        let is_sure = is_permanent || !self.reads_entries();
        is_sure.then_some(Placement { run, record, destination, is_permanent, is_replaced: false })
    }

    /// Whether the merge reads the entries of tombstones and of values that may have expired.
    #[inline]
    pub(super) fn reads_entries(&self) -> bool {
        self.scope.moves_history || self.scope.has_oldest
    }

    /// Places the versions of a key, given as pairs of a run and a record, newest first.
    pub(crate) fn place_versions(
        &mut self,
        versions: impl Iterator<Item = (usize, usize)>,
        filter: &impl MergeFilter,
    ) -> &[Placement] {
        self.placements.clear();
        let (mut newer, mut is_replaced) = (None, false);
        for (run, record) in versions {
            let source = &self.runs[run];
            let address = source.pointer(record).address();
            let seen_by = newer.map_or(SeenBy::Current, |newer| filter.superseded(newer, address));
            // A version that hides another also hides all older ones, even if the version between them is
            // dropped.
            is_replaced |= seen_by != SeenBy::Current;
            let destination = match seen_by {
                SeenBy::Nobody => Destination::Nowhere,
                _ if is_replaced && self.scope.moves_history => Destination::History,
                _ if source.is_history() => Destination::History,
                SeenBy::Older | SeenBy::Current => Destination::Current,
            };
            let is_permanent = source.record_kind(record) == RecordKind::Value;
            self.placements.push(Placement { run, record, destination, is_permanent, is_replaced });
            newer = Some(address);
        }
        if self.reads_entries() {
            self.place_ends(filter);
        }
        &self.placements
    }

    /// Drops or moves the tombstones and expired values that hide nothing, starting with the oldest version.
    fn place_ends(&mut self, filter: &impl MergeFilter) {
        // Runs outside the merge may have older versions, which these must continue to hide.
        let mut hides = !self.scope.has_oldest;
        for placement in
            self.placements.iter_mut().rev().filter(|placement| placement.destination != Destination::Nowhere)
        {
            if placement.destination == Destination::History && placement.is_replaced {
                hides = true;
                continue;
            }
            if placement.is_permanent {
                break;
            }
            let (seen_by, is_permanent) = read_end(&self.runs[placement.run], placement.record, filter);
            placement.is_permanent = is_permanent;
            placement.destination = match seen_by {
                SeenBy::Nobody if !hides => Destination::Nowhere,
                SeenBy::Nobody | SeenBy::Older if self.scope.moves_history => Destination::History,
                _ => break,
            };
            hides |= placement.destination == Destination::History;
        }
    }
}

/// The views that can distinguish a version from absence, and whether it is a value without a deadline. No
/// view needs a version whose segment is gone, unless compaction has moved the version.
fn read_end(run: &Run, record: usize, filter: &impl MergeFilter) -> (SeenBy, bool) {
    let mut address = run.pointer(record).address();
    loop {
        if let Some(answer) = filter.ended(address) {
            return answer;
        }
        let again = run.pointer(record).address();
        if again == address {
            return (SeenBy::Nobody, false);
        }
        address = again;
    }
}
