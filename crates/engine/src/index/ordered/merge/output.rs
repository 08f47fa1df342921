//! Merges adjacent runs into two new runs. The current run gets the versions that new readers need. The
//! history run gets those that only views before its cutoff view need. Versions that no view needs are
//! dropped. A [`MergeFilter`] tells the merge which views see a version: `Nobody`, only the `Older` views
//! before the cutoff, or also the `Current` views from the cutoff on.
//!
//! The merge handles one key at a time:
//!
//! 1. It goes through the versions from the newest on, and drops those that a newer version or a range delete
//!    hides from all views.
//! 2. It goes through the remaining versions from the oldest on, and drops or moves the *ended* ones:
//!    tombstones, expired values, and versions whose segment is gone.
//! 3. It appends each remaining version to one of the two runs.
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
use super::iterator::{Direction, MergingIterator, Slice, UnreadableKey};
use crate::index::ordered::run::{KeyChange, Keys, Missing, Run, RunBuilder, Sources, shared};
use crate::index::version::VersionKind;

/// A value without a deadline.
const PERMANENT: VersionKind = VersionKind::Value { deadline: None };

/// A merge pauses after this many keys, so that smaller merges can go first. Tests reach a small limit.
const PAUSE_KEYS: usize = if cfg!(test) { 128 } else { 16 << 10 };

/// The part of the list that a merge covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The merge includes the oldest current run, so it may move versions to a history run.
    pub(crate) moves_history: bool,
    /// The merge includes the oldest run of the whole list, so it may drop tombstones.
    pub(crate) has_oldest: bool,
}

/// The two output runs of a merge.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) current: Run,
    pub(crate) history: Run,
}

/// Why a merge ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    /// The order depends on a damaged long key in the run at this position.
    Damaged(usize),
    /// The store is being closed, or an input has failed its checksum. Such damage also stops the store.
    Stopped,
}

/// Merges runs, newest first. Now and then it calls `pause` with the number of records that are left.
pub(crate) fn merge(
    runs: &[Arc<Run>],
    keys: &dyn Keys,
    filter: &impl MergeFilter,
    scope: Scope,
    pause: &mut dyn FnMut(usize),
) -> Result<Merged, Abort> {
    // The merge relies on sorted inputs, and damage may also arrive while it runs.
    verify(runs, keys)?;
    let sources = Sources { buffer: None, runs: Arc::new(runs.to_vec()) };
    let slices = sources.numbered_runs().map(|(source, run)| Slice { source, records: 0..run.len() });
    // The common prefix of the first and last keys of all runs is the common prefix of all keys.
    let outer_keys = runs.iter().flat_map(|run| run.outer_keys());
    let prefix = outer_keys.reduce(|prefix, key| &prefix[..shared(prefix, key)]).unwrap_or_default();
    let mut iterator = MergingIterator::new(slices, prefix.len(), Direction::Forward);
    let mut output = Output::new(runs, keys, filter, scope);
    let mut older = Vec::new();
    for step in 1_usize.. {
        if step.is_multiple_of(PAUSE_KEYS) {
            pause(iterator.rests().map(|rest| rest.records.len()).sum());
        }
        let next = iterator.next(&sources, keys, &mut older);
        if filter.is_stopped() {
            return Err(Abort::Stopped);
        }
        match next {
            Ok(None) => break,
            Ok(Some(newest)) => output.add(iterator.key(), newest, &mut older),
            // Compaction has removed all entries of a long key, so the key is dead.
            Err(UnreadableKey { cause: Missing::Gone, .. }) => {}
            Err(UnreadableKey { cause: Missing::Damaged, versions }) => {
                return Err(Abort::Damaged(run_position(versions.source)));
            }
        }
    }
    verify(runs, keys)?;
    Ok(Merged { current: output.current.finish(), history: output.history.finish() })
}

/// The position of a source among the merged runs. The iterator numbers runs from 1, because 0 is the write
/// buffer.
#[cfg_attr(optimized, inline(always))]
fn run_position(source: usize) -> usize {
    source - 1
}

/// Checks the checksums of the runs, and stops the store if a run is damaged.
fn verify(runs: &[Arc<Run>], keys: &dyn Keys) -> Result<(), Abort> {
    if runs.iter().all(|run| run.is_intact()) {
        return Ok(());
    }
    keys.scratch().report_damage();
    Err(Abort::Stopped)
}

/// A version that the merge keeps so far.
struct KeptVersion<'a> {
    run: &'a Run,
    record: usize,
    kind: VersionKind,
    /// Whether the version goes into the history run.
    is_history: bool,
    /// Whether a newer version hides this version from some views.
    is_replaced: bool,
}

/// The two runs that a merge builds.
struct Output<'a, F> {
    runs: &'a [Arc<Run>],
    filter: &'a F,
    scope: Scope,
    current: RunBuilder,
    history: RunBuilder,
    /// The versions of one key, newest first.
    kept: Vec<KeptVersion<'a>>,
    /// A direct-mapped cache of the segments that still exist, by segment slot. `usize::MAX` marks an empty
    /// entry.
    live_slots: [usize; 256],
}

impl<'a, F: MergeFilter> Output<'a, F> {
    fn new(runs: &'a [Arc<Run>], keys: &dyn Keys, filter: &'a F, scope: Scope) -> Self {
        // Each output reserves space for the inputs of its own kind.
        let builder = |is_input: fn(&Run) -> bool| {
            let inputs = runs.iter().filter(|run| is_input(run));
            let key_bytes: usize = inputs.clone().map(|run| run.key_bytes()).sum();
            // The blocks of the output begin at other keys, so its front coding may take a little more space.
            RunBuilder::new(inputs.map(|run| run.len()).sum(), key_bytes + key_bytes / 16, keys.scratch())
        };
        Self {
            runs,
            filter,
            scope,
            current: builder(|run| !run.is_history()),
            history: builder(Run::is_history),
            kept: Vec::new(),
            live_slots: [usize::MAX; _],
        }
    }

    /// Adds the versions of a key, and empties `older`. `newest` has the versions in the newest run with this
    /// key, and `older` those in the other runs.
    #[cfg_attr(optimized, inline(always))]
    fn add(&mut self, key: &[u8], newest: Slice, older: &mut Vec<Slice>) {
        let run = &*self.runs[run_position(newest.source)];
        let record = newest.records.start;
        let address = run.pointer(record).address();
        let is_only_version = older.is_empty() && newest.records.len() == 1;
        // The fast path: most keys have one permanent value, which stays in the current run.
        if is_only_version && self.stays_current(run, record) && !self.filter.is_deleted(key, address) {
            self.current.push_stored((key, address, PERMANENT), KeyChange::New);
        } else {
            self.add_any(key, [newest].into_iter().chain(older.drain(..)));
        }
    }

    /// Whether a record is a permanent value in a current run, which this merge will not remove as ended.
    #[cfg_attr(optimized, inline(always))]
    fn stays_current(&mut self, run: &Run, record: usize) -> bool {
        if run.kind(record) != PERMANENT || run.is_history() {
            return false;
        }
        !self.may_remove_ended() || self.is_in_live_segment(run, record)
    }

    /// The general case of [`Self::add`]: filters the versions of a key, and adds the rest to the two runs.
    #[inline(never)]
    fn add_any(&mut self, key: &[u8], versions: impl Iterator<Item = Slice>) {
        self.keep_visible(key, versions);
        if self.may_remove_ended() {
            self.remove_ended();
        }
        // A builder must be told whether its previous record has the same key.
        let mut current_change = KeyChange::New;
        let mut history_change = KeyChange::New;
        for KeptVersion { run, record, kind, is_history, .. } in self.kept.drain(..) {
            let builder = if is_history { &mut self.history } else { &mut self.current };
            let change = if is_history { &mut history_change } else { &mut current_change };
            builder.push_stored((key, run.pointer(record).address(), kind), *change);
            *change = KeyChange::Same;
        }
    }

    /// Whether the merge may remove tombstones and expired values from its runs.
    #[cfg_attr(optimized, inline(always))]
    fn may_remove_ended(&self) -> bool {
        self.scope.moves_history || self.scope.has_oldest
    }

    /// Whether the segment of a record still exists. The keys of a dropped namespace leave the runs only
    /// through this test.
    #[cfg_attr(optimized, inline(always))]
    fn is_in_live_segment(&mut self, run: &Run, record: usize) -> bool {
        let address = run.pointer(record).address();
        let slot = address.segment_slot();
        let cached = &mut self.live_slots[slot % self.live_slots.len()];
        // `ended` returns `None` only if the segment is gone.
        if *cached != slot && self.filter.ended(address, PERMANENT).is_some() {
            *cached = slot;
        }
        *cached == slot
    }

    /// Collects in `kept` the versions that no newer version or range delete hides from all views.
    fn keep_visible(&mut self, key: &[u8], versions: impl Iterator<Item = Slice>) {
        let mut newer = None;
        let mut is_replaced = false;
        for Slice { source, records } in versions {
            let run = &*self.runs[run_position(source)];
            for record in records {
                let address = run.pointer(record).address();
                // A range delete that hides this version also hides all older versions.
                if self.filter.is_deleted(key, address) {
                    return;
                }
                let seen_by = match newer {
                    Some(newer) => self.filter.superseded(newer, address),
                    None => SeenBy::Current,
                };
                newer = Some(address);
                // Once a version counts as replaced, so do all older versions, even if that version is
                // dropped. Otherwise an older version could stay in the current run while a newer one moves
                // to the history run.
                is_replaced |= seen_by != SeenBy::Current;
                if seen_by != SeenBy::Nobody {
                    let is_history = run.is_history() || (is_replaced && self.scope.moves_history);
                    self.kept.push(KeptVersion {
                        run,
                        record,
                        kind: run.kind(record),
                        is_history,
                        is_replaced,
                    });
                }
            }
        }
    }

    /// Drops the ended versions in `kept`, or moves them to the history run. It starts with the oldest
    /// version, and stops at the first version that must stay where it is.
    ///
    /// For example, a tombstone that every view includes is alone in `kept`. A merge with the oldest run of
    /// all drops it. A merge with only the oldest current run moves it to the history run, because an older
    /// history run may have a value that the tombstone must still hide.
    fn remove_ended(&mut self) {
        for position in (0..self.kept.len()).rev() {
            let KeptVersion { run, record, kind, is_history, is_replaced } = self.kept[position];
            // A replaced version in the history run is already out of the way of new readers.
            if is_history && is_replaced {
                continue;
            }
            // A permanent value ends only with its segment.
            if kind == PERMANENT && self.is_in_live_segment(run, record) {
                return;
            }
            // No view sees a version whose segment is gone.
            let seen_by =
                run.follow(record, |address| self.filter.ended(address, kind)).unwrap_or(SeenBy::Nobody);
            // Without this version, an older version of the key would reappear. So only the oldest may be
            // dropped.
            let is_oldest_version = self.scope.has_oldest && position + 1 == self.kept.len();
            match seen_by {
                SeenBy::Nobody if is_oldest_version => self.kept.truncate(position),
                SeenBy::Nobody | SeenBy::Older if self.scope.moves_history => {
                    self.kept[position].is_history = true;
                }
                _ => return,
            }
        }
    }
}
