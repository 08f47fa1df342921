//! Merges runs, and puts each version into the current run, into the history run, or nowhere.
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
use crate::index::ordered::run::{Keys, Missing, Run, RunBuilder, Sources, shared};
use crate::index::version::VersionKind;

const PERMANENT: VersionKind = VersionKind::Value { deadline: None };

/// A merge pauses after this many keys, so that smaller merges can go first. Tests reach a small limit.
const PAUSE_KEYS: usize = if cfg!(test) { 128 } else { 16 << 10 };

/// The part of the list that a merge covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The merge includes the oldest current run.
    pub(crate) moves_history: bool,
    /// The merge includes the oldest run of the whole list.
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
    /// See [`MergeFilter::is_stopped`]. A damaged run stops the merge too, and the store with it.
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
            Err(UnreadableKey { cause: Missing::Gone, .. }) => {}
            Err(UnreadableKey { cause: Missing::Damaged, versions }) => {
                return Err(Abort::Damaged(versions.source - 1));
            }
        }
    }
    verify(runs, keys)?;
    Ok(Merged { current: output.current.finish(), history: output.history.finish() })
}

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
    /// A cache of the segment slots that the merge has found in use.
    live_slots: [usize; 256],
}

impl<'a, F: MergeFilter> Output<'a, F> {
    fn new(runs: &'a [Arc<Run>], keys: &dyn Keys, filter: &'a F, scope: Scope) -> Self {
        let builder = |is_history| {
            let runs = runs.iter().filter(|run| run.is_history() == is_history);
            let key_bytes: usize = runs.clone().map(|run| run.key_bytes()).sum();
            // The blocks begin at other keys, which may take a little more space.
            RunBuilder::new(runs.map(|run| run.len()).sum(), key_bytes + key_bytes / 16, keys.scratch())
        };
        Self {
            runs,
            filter,
            scope,
            current: builder(false),
            history: builder(true),
            kept: Vec::new(),
            live_slots: [usize::MAX; _],
        }
    }

    /// Adds the versions of a key, and empties `older`. A key with one permanent value takes a fast path.
    #[cfg_attr(optimized, inline(always))]
    fn add(&mut self, key: &[u8], newest: Slice, older: &mut Vec<Slice>) {
        let Slice { source, records } = &newest;
        let run = &*self.runs[source - 1];
        let address = run.pointer(records.start).address();
        if older.is_empty()
            && records.len() == 1
            && run.kind(records.start) == PERMANENT
            && !run.is_history()
            && (!self.may_remove_ended() || self.is_in_live_segment(run, records.start))
            && !self.filter.is_deleted(key, address)
        {
            self.current.push_stored((key, address, PERMANENT), false);
        } else {
            self.add_any(key, [newest].into_iter().chain(older.drain(..)));
        }
    }

    /// The general case of [`Self::add`]: filters the versions of a key, and adds the rest to the two runs.
    #[inline(never)]
    fn add_any(&mut self, key: &[u8], versions: impl Iterator<Item = Slice>) {
        self.keep_visible(key, versions);
        if self.may_remove_ended() {
            self.remove_ended();
        }
        let mut current_has_key = false;
        let mut history_has_key = false;
        for KeptVersion { run, record, kind, is_history, .. } in self.kept.drain(..) {
            let builder = if is_history { &mut self.history } else { &mut self.current };
            let has_key = if is_history { &mut history_has_key } else { &mut current_has_key };
            builder.push_stored((key, run.pointer(record).address(), kind), *has_key);
            *has_key = true;
        }
    }

    /// Whether the merge may remove tombstones and expired values from its runs.
    #[cfg_attr(optimized, inline(always))]
    fn may_remove_ended(&self) -> bool {
        self.scope.moves_history || self.scope.has_oldest
    }

    /// Whether the segment of a record still exists. The keys of a dropped namespace leave the runs only through this
    /// test.
    #[cfg_attr(optimized, inline(always))]
    fn is_in_live_segment(&mut self, run: &Run, record: usize) -> bool {
        let address = run.pointer(record).address();
        let slot = address.segment_slot();
        let cached = &mut self.live_slots[slot % self.live_slots.len()];
        if *cached != slot && self.filter.ended(address, PERMANENT).is_some() {
            *cached = slot;
        }
        *cached == slot
    }

    /// Collects the versions that no newer version or range delete hides from all views.
    fn keep_visible(&mut self, key: &[u8], versions: impl Iterator<Item = Slice>) {
        let mut newer = None;
        let mut is_replaced = false;
        for Slice { source, records } in versions {
            let run = &*self.runs[source - 1];
            for record in records {
                let address = run.pointer(record).address();
                if self.filter.is_deleted(key, address) {
                    return;
                }
                let seen_by = match newer {
                    Some(newer) => self.filter.superseded(newer, address),
                    None => SeenBy::Current,
                };
                newer = Some(address);
                // A version that hides another also hides all older ones, even if the version between them is
                // dropped.
                is_replaced |= seen_by != SeenBy::Current;
                if seen_by != SeenBy::Nobody {
                    let is_history = run.is_history() || is_replaced && self.scope.moves_history;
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

    /// Drops or moves the tombstones and expired values that hide nothing, starting with the oldest version.
    fn remove_ended(&mut self) {
        for position in (0..self.kept.len()).rev() {
            let KeptVersion { run, record, kind, is_history, is_replaced } = self.kept[position];
            if is_history && is_replaced {
                continue;
            }
            if kind == PERMANENT && self.is_in_live_segment(run, record) {
                return;
            }
            let hides_nothing = self.scope.has_oldest && position + 1 == self.kept.len();
            match run.follow(record, |address| self.filter.ended(address, kind)).unwrap_or(SeenBy::Nobody) {
                SeenBy::Nobody if hides_nothing => self.kept.truncate(position),
                SeenBy::Nobody | SeenBy::Older if self.scope.moves_history => {
                    self.kept[position].is_history = true;
                }
                _ => return,
            }
        }
    }
}
