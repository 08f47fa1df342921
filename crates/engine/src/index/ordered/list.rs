//! The list of the runs of one space. Readers take a snapshot of the list; push, merge and relocate change
//! it.
//!
//! Invariants:
//! - The list is newest first. A record is newer than all records of its key in later runs.
//! - History runs come last. A reader skips those that its view does not need. A history run is dropped when
//!   no view before its cutoff is left.
//! - Readers never wait for a background merge. [`backlog`] says when they wait for a sort.
//! - A run in the current list has all relocations in its entry pointers.
//! - A merge loses no relocation. A relocation in one of its inputs is logged, and replayed in the output
//!   before the output is published. If the log is full, relocations wait for the merge.
//! - A run whose damaged long key stopped a merge is never merged again. The runs on each side of it are merged
//!   separately.
//!
//! **Locks**, in order: `merger` for a whole background merge, with the smaller merges that interrupt it; then `writer`
//! for a flush, for a push with its small merges, for a relocation, and for the start and the end of a background
//! merge; then `backlog`. A load takes `deferred` before `writer`.

mod backlog;
mod deferred;
mod picker;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;

use self::backlog::Backlog;
pub(crate) use self::deferred::Runs;
use super::merge::{Abort, MergeFilter, Merged, Scope, merge};
use super::run::{Keys, List, Run, Source, WriteBuffer};
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::format::space::Space;
use crate::index::version::View;

const POISONED: &str = "no thread panicked while changing the list of runs";

/// At most this many logged relocations are replayed under the `writer` lock.
const REPLAYED_UNDER_LOCK_MAX: usize = 64;

/// The number of relocations that a merge logs. Further relocations wait for the merge. Tests reach a small limit.
const LOGGED_MAX: usize = if cfg!(test) { 256 } else { 65_536 };

/// How much [`RunList::maintain`] merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Merges the runs that are due by size.
    Due,
    /// Also merges new runs with at most this many records in total, because scans pay for each run.
    Budget(usize),
    /// Also merges until one current run is left.
    Full,
    /// Merges all current runs, even a single one, to move the versions that only older views see to a
    /// history run.
    MoveHistory,
    /// Rewrites all runs once, including the history runs, to drop the versions that no view sees.
    Rewrite,
}

/// The runs of one space, and the state of their merges.
#[derive(Debug, Default)]
pub(crate) struct RunList {
    list: ArcSwap<List>,
    writer: Mutex<Writer>,
    merger: Mutex<()>,
    backlog: Mutex<Backlog>,
    /// The length of `backlog`, readable without its lock. A flush lowers it after it has stored the list.
    buffered: AtomicUsize,
    /// The number of records that left the current runs in merges of [`Effort::MoveHistory`].
    // Relaxed: it only decides when the next merge begins.
    removed: AtomicUsize,
    /// The source of the runs that are not loaded yet.
    deferred: Mutex<Option<(Arc<dyn Runs>, Space)>>,
    /// Whether `deferred` has a source, readable without its lock.
    has_deferred: AtomicBool,
}

#[derive(Debug, Default)]
struct Writer {
    /// The background merges. Each merge has interrupted the previous merge, so only the last merge runs.
    merging: Vec<Merging>,
    /// The runs that cannot be merged, because their order depends on a damaged entry.
    damaged: List,
    /// The number of records in each deferred run.
    deferred_lengths: Vec<usize>,
    /// The memory of the last flushed buffer, for the next one.
    spare_buffer: Arc<WriteBuffer>,
}

/// A merge in the background.
#[derive(Debug)]
struct Merging {
    runs: List,
    moved: VecDeque<Relocation>,
    /// The number of relocations logged so far. It is limited, or the merge might never catch up.
    logged: usize,
}

/// A relocation that must be replayed in the output of a merge.
#[derive(Debug)]
struct Relocation {
    key: Box<[u8]>,
    from: Address,
    to: Address,
}

impl RunList {
    /// A list of the runs from a rebuild or a checkpoint, newest first.
    pub(crate) fn of(runs: impl IntoIterator<Item = Run>) -> Self {
        let list: List = runs.into_iter().filter(|run| run.len() > 0).map(Arc::new).collect();
        Self { list: ArcSwap::from_pointee(list), ..Self::default() }
    }

    /// Drops all runs.
    pub(crate) fn clear(&self) {
        self.end_deferral(|_, _| Vec::new());
        let _merger = self.merger();
        let mut writer = self.writer();
        *self.backlog() = Backlog::default();
        self.buffered.store(0, Ordering::Release);
        writer.spare_buffer = Arc::default();
        writer.damaged.clear();
        self.list.store(Arc::default());
    }

    /// A snapshot of all runs, newest first. Flushes the buffer.
    pub(crate) fn all(&self) -> Arc<List> {
        self.load_deferred();
        self.flush();
        self.list.load_full()
    }

    /// Flushes the buffer, adds a run if there is one, and merges the small runs that are due.
    fn add_run(&self, new: Option<Run>, keys: &dyn Keys, filter: &impl MergeFilter) {
        let writer = &mut *self.writer();
        self.flush_with(writer);
        let mut list = prepended(new, &self.list.load());
        writer.drop_history(&mut list, filter);
        while let Some(range) = writer.range_to_merge_at_once(&list) {
            let scope = scope(writer, &list, &range);
            match merge(&list[range.clone()], keys, filter, scope, &mut |_| {}) {
                Ok(merged) => replace(&mut list, range, merged, filter),
                Err(Abort::Damaged(number)) => writer.damaged.push(Arc::clone(&list[range.start + number])),
                Err(Abort::Stopped) => break,
            }
        }
        self.list.store(Arc::new(list));
    }

    /// Changes the addresses of a few versions. Each move has a key, the old address, and the new address, which
    /// must already be readable. Returns the number of records that it found.
    pub(crate) fn relocate<'k>(
        &self,
        moves: impl IntoIterator<Item = (&'k [u8], Address, Address)>,
        keys: &dyn Keys,
    ) -> usize {
        let mut writer = self.writer();
        // This guard is held to the end, so that no new merge can begin and fill its log.
        let mut _pause = None;
        if writer.merging.iter().any(|merging| merging.logged >= LOGGED_MAX) {
            drop(writer);
            _pause = Some(self.merger());
            writer = self.writer();
        }
        self.flush_with(&mut writer);
        let list = self.list.load();
        // Moves in key order find their record right after the last one of its run, without a seek.
        let mut next = vec![0; list.len()];
        let mut found = 0;
        for (key, from, to) in moves {
            let Some((at, record)) = locate_version(&list, &next, key, from, keys) else { continue };
            list[at].relocate(record, to);
            next[at] = record + 1;
            found += 1;
            let merging = writer.merging.iter_mut().find(|merging| contains(&merging.runs, &list[at]));
            if let Some(merging) = merging {
                merging.logged += 1;
                merging.moved.push_back(Relocation { key: key.into(), from, to });
            }
        }
        found
    }

    /// Runs one merge in the calling thread, concurrently with pushes, relocations and reads. Returns `true`
    /// if it merged runs or found a damaged one, so that another call may find more work.
    pub(crate) fn maintain(&self, keys: &dyn Keys, filter: &impl MergeFilter, effort: Effort) -> bool {
        self.maintain_for_scans(keys, filter, effort, &|| None)
    }

    /// Runs one merge, as [`Self::maintain`] does. In each pause of the merge, `budget` gives the [`Effort::Budget`]
    /// that scans have earned since its last call.
    pub(crate) fn maintain_for_scans(
        &self,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
        effort: Effort,
        budget: &dyn Fn() -> Option<usize>,
    ) -> bool {
        if effort != Effort::Due {
            self.load_deferred();
        }
        if !matches!(effort, Effort::Due | Effort::Budget(_)) {
            self.flush();
        }
        let _merger = self.merger();
        let mut writer = self.writer();
        let mut list = List::clone(&self.list.load());
        if writer.drop_history(&mut list, filter) {
            self.list.store(Arc::new(list.clone()));
        }
        let Some(range) = writer.range_to_merge(&list, effort) else { return false };
        let (runs, scope) = writer.begin_merge(&list, range);
        drop(writer);
        // The copy would keep the runs that other merges replace.
        drop(list);
        self.run_merge(&runs, scope, keys, filter, effort, budget)
    }

    /// In a pause of a merge, merges newer runs if that is due and takes much less time than the rest of that merge.
    fn merge_newer_runs(
        &self,
        records_left: usize,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
        budget: &dyn Fn() -> Option<usize>,
    ) {
        let mut writer = self.writer();
        let list = self.list.load_full();
        let Some(range) = writer.range_to_merge_first(&list, records_left, budget()) else { return };
        let (runs, scope) = writer.begin_merge(&list, range);
        drop(writer);
        drop(list);
        self.run_merge(&runs, scope, keys, filter, Effort::Due, budget);
    }

    /// Runs the merge that was begun last, and publishes its result. The caller holds the lock `merger`.
    fn run_merge(
        &self,
        runs: &[Arc<Run>],
        scope: Scope,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
        effort: Effort,
        budget: &dyn Fn() -> Option<usize>,
    ) -> bool {
        let mut pause = |records_left| {
            // A compaction waits for a rewrite.
            if effort != Effort::Rewrite {
                self.merge_newer_runs(records_left, keys, filter, budget);
            }
        };
        let merged = match merge(runs, keys, filter, scope, &mut pause) {
            Ok(merged) => merged,
            Err(abort) => {
                let mut writer = self.writer();
                writer.merging.pop();
                let Abort::Damaged(number) = abort else { return false };
                writer.damaged.push(Arc::clone(&runs[number]));
                return true;
            }
        };
        loop {
            let mut writer = self.writer();
            let merging = writer.merging.last_mut().expect("only this function ends the merge");
            let moved = std::mem::take(&mut merging.moved);
            if moved.len() > REPLAYED_UNDER_LOCK_MAX {
                drop(writer);
                replay(&merged, moved, keys);
                continue;
            }
            replay(&merged, moved, keys);
            let mut list = List::clone(&self.list.load());
            let start = list.iter().position(|run| Arc::ptr_eq(run, &runs[0]));
            let start = start.expect("runs that are being merged stay in the list");
            if effort == Effort::MoveHistory {
                let before = runs.iter().map(|run| run.len()).sum::<usize>();
                self.removed.fetch_add(before - merged.current.len(), Ordering::Relaxed);
            }
            replace(&mut list, start..start + runs.len(), merged, filter);
            self.list.store(Arc::new(list));
            writer.merging.pop();
            return true;
        }
    }

    /// Replaces a current run by a copy, unless the run is damaged, is being merged, or has left the list.
    pub(crate) fn exchange(&self, run: &Arc<Run>, copy: Run) {
        let writer = self.writer();
        let mut list = List::clone(&self.list.load());
        let slot = list.iter_mut().find(|listed| Arc::ptr_eq(listed, run) && !writer.is_reserved(listed));
        if let Some(slot) = slot {
            *slot = Arc::new(copy);
            self.list.store(Arc::new(list));
        }
    }

    /// The number of records that left the current runs in merges of [`Effort::MoveHistory`] since the last call.
    pub(crate) fn take_removed(&self) -> usize {
        self.removed.swap(0, Ordering::Relaxed)
    }

    /// Whether a damaged entry prevents the merge of some run.
    pub(crate) fn has_damaged_runs(&self) -> bool {
        !self.writer().damaged.is_empty()
    }

    /// Whether all these runs are still in the list.
    pub(super) fn are_current(&self, runs: &List) -> bool {
        let list = self.list.load();
        runs.iter().all(|run| contains(&list, run))
    }

    /// Whether relocations still reach a source. They reach no buffer, so this flushes it for the caller's next attempt.
    pub(super) fn is_current(&self, source: Source<'_>) -> bool {
        let Source::Run(run) = source else {
            self.flush();
            return false;
        };
        contains(&self.list.load(), run)
    }

    /// The memory that relocations can take in the runs of a checkpoint.
    pub(crate) fn copy_on_write_bytes(&self) -> u64 {
        let list = self.list.load();
        list.iter().filter(|run| run.pointers.is_copy_on_write()).map(|run| 8 * length_u64(run.len())).sum()
    }

    /// Records, runs, and bytes of memory, without the buffer and the deferred runs.
    pub(crate) fn size(&self) -> Size {
        let list = self.list.load();
        Size {
            records: list.iter().map(|run| run.len()).sum(),
            runs: list.len(),
            bytes: list.iter().map(|run| run.bytes()).sum(),
        }
    }

    /// The number of records in the runs, and the length of their front-coded keys. Flushes a buffer that has most
    /// of the records.
    pub(crate) fn coded_keys(&self) -> (usize, usize) {
        if self.buffered.load(Ordering::Acquire) > self.size().records {
            self.flush();
        }
        let list = self.list.load();
        (list.iter().map(|run| run.len()).sum(), list.iter().map(|run| run.key_bytes()).sum())
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect(POISONED)
    }

    fn merger(&self) -> MutexGuard<'_, ()> {
        self.merger.lock().expect(POISONED)
    }
}

/// The size of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    /// The number of records. Each version counts.
    pub(crate) records: usize,
    pub(crate) runs: usize,
    /// Bytes of memory.
    pub(crate) bytes: usize,
}

/// The size of the current runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CurrentSize {
    /// The number of records. Each version counts.
    pub(crate) records: usize,
    pub(crate) runs: usize,
    /// The number of records in the largest run.
    pub(crate) largest: usize,
}

impl Writer {
    /// Reserves runs for a background merge. Returns them with the scope of that merge.
    fn begin_merge(&mut self, list: &List, range: Range<usize>) -> (List, Scope) {
        let runs = list[range.clone()].to_vec();
        self.merging.push(Merging { runs: runs.clone(), moved: VecDeque::new(), logged: 0 });
        (runs, scope(self, list, &range))
    }

    fn is_merging(&self, run: &Arc<Run>) -> bool {
        self.merging.iter().any(|merging| contains(&merging.runs, run))
    }

    /// Whether a run is unavailable for a new merge.
    fn is_reserved(&self, run: &Arc<Run>) -> bool {
        self.is_merging(run) || contains(&self.damaged, run)
    }

    /// Whether the oldest run is a history run that no view needs.
    fn can_drop_history(&self, list: &List, filter: &impl MergeFilter) -> bool {
        list.last().is_some_and(|oldest| {
            oldest.cutoff_view.is_some_and(|from| !filter.is_read_below(from)) && !self.is_merging(oldest)
        })
    }

    /// Drops the history runs that no view needs. Returns whether there were any.
    fn drop_history(&self, list: &mut List, filter: &impl MergeFilter) -> bool {
        let before = list.len();
        while self.can_drop_history(list, filter) {
            list.pop();
        }
        list.len() < before
    }
}

/// Finds the version of `key` at `address`. Returns the position of its run in the list, and its record in that run.
/// `hints` has a likely record for each run.
#[inline]
fn locate_version(
    list: &List,
    hints: &[usize],
    key: &[u8],
    address: Address,
    keys: &dyn Keys,
) -> Option<(usize, usize)> {
    // Most moved entries are old, so search the oldest run first.
    for (at, run) in list.iter().enumerate().rev() {
        if let Some(record) = run.locate_near(hints[at], address) {
            return Some((at, record));
        }
    }
    for (at, run) in list.iter().enumerate().rev() {
        if let Some(record) = run.locate(key, address, keys) {
            return Some((at, record));
        }
    }
    None
}

/// A copy of the list, with a new run in front if there is one.
fn prepended(new: Option<Run>, list: &List) -> List {
    new.map(Arc::new).into_iter().chain(list.iter().cloned()).collect()
}

/// The number of current runs. They come first in the list.
fn count_of_current(list: &List) -> usize {
    list.iter().take_while(|run| !run.is_history()).count()
}

/// The scope of a merge of these runs.
fn scope(writer: &Writer, list: &List, range: &Range<usize>) -> Scope {
    let current = count_of_current(list);
    let is_whole = writer.deferred_lengths.is_empty();
    Scope {
        moves_history: is_whole && range.start < current && range.end >= current,
        has_oldest: is_whole && range.end == list.len(),
    }
}

/// Replaces the inputs of a merge by its outputs.
fn replace(list: &mut List, range: Range<usize>, merged: Merged, filter: &impl MergeFilter) {
    let Merged { current, mut history } = merged;
    // While this merge waited for its turn, another merge may have used a later cutoff view.
    let cutoff = (!list[range.start].is_history()).then(|| filter.cutoff());
    history.cutoff_view =
        list[range.start..].iter().filter_map(|run| run.cutoff_view).chain(cutoff).reduce(View::max);
    let runs = [current, history].into_iter().filter(|run| run.len() > 0).map(Arc::new);
    list.splice(range, runs);
}

pub(super) fn contains(list: &List, run: &Run) -> bool {
    list.iter().any(|other| std::ptr::eq(&**other, run))
}

/// Replays relocations in the outputs of a merge. A record may have been dropped, or have its new address
/// already.
fn replay(merged: &Merged, moved: VecDeque<Relocation>, keys: &dyn Keys) {
    for Relocation { key, from, to } in moved {
        for run in [&merged.current, &merged.history] {
            if let Some(record) = run.locate(&key, from, keys) {
                run.relocate(record, to);
                // The search may have taken the moved entry for a dead one.
                run.gone_keys.clear();
                break;
            }
        }
    }
}
