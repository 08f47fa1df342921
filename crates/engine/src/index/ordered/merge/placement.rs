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

use super::filter::{Keep, Sight};
use crate::index::ordered::run::{Mark, Run};

/// The part of the list that a merge covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The merge includes the oldest current run.
    pub(crate) parts: bool,
    /// The merge includes the oldest run of the whole list.
    pub(crate) has_oldest: bool,
}

/// Where a version goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goes {
    Present,
    Past,
    Nowhere,
}

/// The decision for one version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fate {
    pub(crate) run: usize,
    pub(crate) record: usize,
    pub(crate) goes: Goes,
    /// It is a value without a deadline.
    pub(crate) lasts: bool,
    /// A newer version hides it from some views.
    is_replaced: bool,
}

/// The two output runs of a merge.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    pub(crate) present: Run,
    pub(crate) past: Run,
}

/// Places the versions of one key at a time.
#[derive(Debug)]
pub(crate) struct Parting<'a> {
    runs: &'a [Arc<Run>],
    scope: Scope,
    fates: Vec<Fate>,
}

impl<'a> Parting<'a> {
    pub(crate) fn new(runs: &'a [Arc<Run>], scope: Scope) -> Self {
        Self { runs, scope, fates: Vec::new() }
    }

    /// The placement of the only version of a key, if it does not depend on the entry in the log.
    #[inline]
    pub(super) fn at_once(&self, run: usize, record: usize) -> Option<Fate> {
        let source = &self.runs[run];
        let lasts = source.mark(record) == Mark::Value;
        let goes = if source.is_past() { Goes::Past } else { Goes::Present };
        let is_sure = lasts || !self.looks();
        is_sure.then_some(Fate { run, record, goes, lasts, is_replaced: false })
    }

    /// Whether the merge reads the entries of tombstones and of values that may have expired.
    #[inline]
    pub(super) fn looks(&self) -> bool {
        self.scope.parts || self.scope.has_oldest
    }

    /// Places the versions of a key, given as pairs of a run and a record, newest first.
    pub(crate) fn judge(
        &mut self,
        versions: impl Iterator<Item = (usize, usize)>,
        keep: &impl Keep,
    ) -> &[Fate] {
        self.fates.clear();
        let (mut newer, mut is_replaced) = (None, false);
        for (run, record) in versions {
            let source = &self.runs[run];
            let address = source.cell(record).address();
            let sight = newer.map_or(Sight::Present, |newer| keep.superseded(newer, address));
            // A version that hides another also hides all older ones, even if the version between them is
            // dropped.
            is_replaced |= sight != Sight::Present;
            let goes = match sight {
                Sight::Nobody => Goes::Nowhere,
                _ if is_replaced && self.scope.parts => Goes::Past,
                _ if source.is_past() => Goes::Past,
                Sight::Older | Sight::Present => Goes::Present,
            };
            let lasts = source.mark(record) == Mark::Value;
            self.fates.push(Fate { run, record, goes, lasts, is_replaced });
            newer = Some(address);
        }
        if self.looks() {
            self.judge_ends(keep);
        }
        &self.fates
    }

    /// Drops or moves the tombstones and expired values that hide nothing, starting with the oldest version.
    fn judge_ends(&mut self, keep: &impl Keep) {
        // Runs outside the merge may have older versions, which these must continue to hide.
        let mut hides = !self.scope.has_oldest;
        for fate in self.fates.iter_mut().rev().filter(|fate| fate.goes != Goes::Nowhere) {
            if fate.goes == Goes::Past && fate.is_replaced {
                hides = true;
                continue;
            }
            if fate.lasts {
                break;
            }
            let (sight, lasts) = look(&self.runs[fate.run], fate.record, keep);
            fate.lasts = lasts;
            fate.goes = match sight {
                Sight::Nobody if !hides => Goes::Nowhere,
                Sight::Nobody | Sight::Older if self.scope.parts => Goes::Past,
                _ => break,
            };
            hides |= fate.goes == Goes::Past;
        }
    }
}

/// The views that can distinguish a version from absence, and whether it is a value without a deadline. No
/// view needs a version whose segment is gone, unless compaction has moved the version.
fn look(run: &Run, record: usize, keep: &impl Keep) -> (Sight, bool) {
    let mut address = run.cell(record).address();
    loop {
        if let Some(answer) = keep.ended(address) {
            return answer;
        }
        let again = run.cell(record).address();
        if again == address {
            return (Sight::Nobody, false);
        }
        address = again;
    }
}
