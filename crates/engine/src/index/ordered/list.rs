//! The list of the sorted runs of one ordered index. Readers take a snapshot of the list without a lock. Each
//! change stores a new list, except for a relocation, which changes an address in the run.
//!
//! A flush puts a new run at the front of the list. The same call merges small runs. A background merge of
//! larger runs takes four steps:
//!
//! 1. Under the lock `writer`, it picks adjacent runs and reserves them.
//! 2. It merges them without that lock, so commits and relocations continue. A relocation in a reserved run
//!    is also logged. In its pauses, the merge may run smaller merges of newer runs.
//! 3. It replays the logged relocations in its output.
//! 4. Under the lock, it replaces its inputs by its output.
//!
//! The current runs come before the history runs. Only in `is_current` and `are_current` does "current" mean
//! something else: that a run is still in the list.
//!
//! After an open, the runs of the checkpoint are *deferred*: they enter the list only when a call needs all of them.
//! Until then, the list has only newer runs.
//!
//! In the arguments, `keys` reads long keys from the log, of which a run stores only the beginning. `filter`
//! tells a merge which views still see a version.
//!
//! Invariants:
//! - The list is newest first. A record is newer than all records of its key in later runs.
//! - A history run is dropped when no view before its cutoff is left.
//! - Readers never wait for a background merge. They may wait for a flush.
//! - A run in the list has all relocations, and a merge loses none. If the log of a merge is full,
//!   relocations wait for the merge.
//! - A run whose damaged long key stopped a merge is never merged again. The runs on each side of it are
//!   merged separately.
//!
//! **Locks**, in order:
//! 1. `merger`, for a whole background merge, with the smaller merges that interrupt it.
//! 2. `writer`, for a flush with its small merges, for a relocation, and for the start and the end of a
//!    background merge. The loading of a checkpoint's runs takes `deferred` before `writer`.
//! 3. `backlog`, for the write buffer.

mod backlog;
mod deferred;
mod picker;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;

use self::backlog::Backlog;
use self::deferred::Deferred;
pub(crate) use self::deferred::Runs;
use super::merge::{Abort, MergeFilter, Merged, Scope, merge};
use super::run::{Keys, List, Run, Source, WriteBuffer};
use crate::env::lock::{Mutex, MutexGuard, RwLock};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::index::version::View;

const POISONED: &str = "no thread panicked while changing the list of runs";

/// At most this many logged relocations are replayed under the `writer` lock.
const REPLAYED_UNDER_LOCK_MAX: usize = 64;

/// The number of relocations that a merge logs. Further relocations wait for the merge. Tests reach a small
/// limit.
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
    /// The records that no run has yet.
    backlog: Mutex<Backlog>,
    /// The length of `backlog`, readable without its lock. A flush lowers it after it has stored the list.
    buffered: AtomicUsize,
    /// The number of records that left the current runs in merges of [`Effort::MoveHistory`].
    // Relaxed: it only decides when the next merge begins.
    removed: AtomicUsize,
    /// The checkpoint whose runs are not loaded yet. These deferred runs are older than all runs in the list.
    deferred: RwLock<Option<Deferred>>,
    /// Whether `deferred` has a source, readable without its lock.
    has_deferred: AtomicBool,
}

/// The state under the lock `writer`.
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
    /// The inputs of the merge.
    runs: List,
    /// The relocations in the inputs that are not replayed yet.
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
        Self { list: ArcSwap::from_pointee(list_of(runs)), ..Self::default() }
    }

    pub(crate) fn clear(&self) {
        // Discard the deferred runs without loading them.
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
            let scope = scope_of(writer, &list, &range);
            let mut never_pause = |_records_left: usize| {};
            match merge(&list[range.clone()], keys, filter, scope, &mut never_pause) {
                Ok(merged) => replace(&mut list, range, merged, filter),
                Err(Abort::Damaged(input)) => writer.damaged.push(Arc::clone(&list[range.start + input])),
                Err(Abort::Stopped) => break,
            }
        }
        self.list.store(Arc::new(list));
    }

    /// Changes the addresses of a few versions. Each move has a key, the old address, and the new address,
    /// which must already be readable. Returns the number of records that it found.
    pub(crate) fn relocate<'k>(
        &self,
        moves: impl IntoIterator<Item = (&'k [u8], Address, Address)>,
        keys: &dyn Keys,
    ) -> usize {
        let mut writer = self.writer();
        // If the log of a merge is full, wait for that merge. The guard is then held to the end, so that no
        // new merge can begin and fill its log.
        let mut _merger = None;
        if writer.merging.iter().any(|merging| merging.logged >= LOGGED_MAX) {
            drop(writer);
            _merger = Some(self.merger());
            writer = self.writer();
        }
        // Only the records in runs can be relocated.
        self.flush_with(&mut writer);
        let list = self.list.load();
        // For each run, the record after its last relocation. Moves in key order find their record there,
        // without a seek.
        let mut hints = vec![0; list.len()];
        let mut found = 0;
        for (key, from, to) in moves {
            let Some((position, record)) = locate_version(&list, &hints, key, from, keys) else { continue };
            let run = &list[position];
            run.relocate(record, to);
            hints[position] = record + 1;
            found += 1;
            // A running merge may already have copied the old address.
            let merging = writer.merging.iter_mut().find(|merging| contains(&merging.runs, run));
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

    /// Runs one merge, as [`Self::maintain`] does. In each pause of the merge, `budget` gives the
    /// [`Effort::Budget`] that scans have earned since its last call.
    pub(crate) fn maintain_for_scans(
        &self,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
        effort: Effort,
        budget: &dyn Fn() -> Option<usize>,
    ) -> bool {
        if !matches!(effort, Effort::Due | Effort::Budget(_)) {
            self.load_deferred();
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
        // During the merge, this copy would keep the memory of the runs that other merges replace.
        drop(list);
        self.run_merge(&runs, scope, keys, filter, effort, budget)
    }

    /// Runs in a pause of a large merge, which has `records_left`. Merges newer runs, if that is due and
    /// takes much less time than the rest of the large merge.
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
    /// Returns `false` if the merge was stopped.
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
            // A compaction is waiting for a rewrite, so nothing may delay a rewrite.
            if effort != Effort::Rewrite {
                self.merge_newer_runs(records_left, keys, filter, budget);
            }
        };
        let merged = match merge(runs, keys, filter, scope, &mut pause) {
            Ok(merged) => merged,
            Err(abort) => {
                let mut writer = self.writer();
                writer.merging.pop();
                let Abort::Damaged(input) = abort else { return false };
                writer.damaged.push(Arc::clone(&runs[input]));
                return true;
            }
        };
        let mut writer = self.replay_and_lock(&merged, keys);

        // Flushes and other merges may have shifted the inputs in the list.
        let mut list = List::clone(&self.list.load());
        let start = list.iter().position(|run| Arc::ptr_eq(run, &runs[0]));
        let start = start.expect("runs that are being merged stay in the list");
        if effort == Effort::MoveHistory {
            let input_records = runs.iter().map(|run| run.len()).sum::<usize>();
            self.removed.fetch_add(input_records - merged.current.len(), Ordering::Relaxed);
        }
        replace(&mut list, start..start + runs.len(), merged, filter);
        self.list.store(Arc::new(list));
        writer.merging.pop();
        true
    }

    /// Replays the logged relocations of the last merge in its output. Returns the lock `writer`, so that no
    /// further relocation arrives before the output is published.
    fn replay_and_lock(&self, merged: &Merged, keys: &dyn Keys) -> MutexGuard<'_, Writer> {
        loop {
            let mut writer = self.writer();
            // The merge is still the last in `merging`, because `run_merge` removes it only after this
            // replay.
            let merging = writer.merging.last_mut().expect("only this function ends the merge");
            let moved = std::mem::take(&mut merging.moved);
            if moved.len() <= REPLAYED_UNDER_LOCK_MAX {
                replay(merged, moved, keys);
                return writer;
            }
            // Replay a long log without the lock. More relocations may arrive meanwhile.
            drop(writer);
            replay(merged, moved, keys);
        }
    }

    /// Replaces a current run by its copy in a checkpoint. Does nothing if the run is damaged, is being
    /// merged, or has left the list.
    pub(crate) fn exchange(&self, run: &Arc<Run>, copy: Run) {
        let writer = self.writer();
        let mut list = List::clone(&self.list.load());
        let slot = list.iter_mut().find(|listed| Arc::ptr_eq(listed, run) && !writer.is_reserved(listed));
        if let Some(slot) = slot {
            *slot = Arc::new(copy);
            self.list.store(Arc::new(list));
        }
    }

    /// The number of records that left the current runs in merges of [`Effort::MoveHistory`] since the last
    /// call.
    pub(crate) fn take_removed(&self) -> usize {
        self.removed.swap(0, Ordering::Relaxed)
    }

    /// Whether a damaged entry prevents the merge of some run.
    pub(crate) fn has_damaged_runs(&self) -> bool {
        !self.writer().damaged.is_empty()
    }

    /// Whether all these runs are still in the list, as current runs or as history runs, or are still deferred.
    pub(super) fn are_current(&self, runs: &List) -> bool {
        runs.iter().all(|run| self.is_current(Source::Run(run)))
    }

    /// Whether relocations still reach a source of a reader, that is, whether it is a run in the list. They
    /// never reach the write buffer, so this flushes the buffer for the reader's next attempt.
    pub(super) fn is_current(&self, source: Source<'_>) -> bool {
        let Source::Run(run) = source else {
            self.flush();
            return false;
        };
        // Nothing is relocated before the deferred runs are loaded.
        contains(&self.list.load(), run) || (run.saved_in.is_some() && self.has_deferred())
    }

    /// The memory that relocations can take in the runs of a checkpoint. Their pointers are mapped
    /// copy-on-write, so each changed page takes memory.
    pub(crate) fn copy_on_write_bytes(&self) -> u64 {
        const POINTER_BYTES: u64 = 8;
        let list = self.list.load();
        let mapped_runs = list.iter().filter(|run| run.pointers.is_copy_on_write());
        mapped_runs.map(|run| POINTER_BYTES * length_u64(run.len())).sum()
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

    /// The number of records in the runs, and the length of their front-coded keys. Flushes a buffer that has
    /// most of the records.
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
    pub(crate) bytes: usize,
}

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
        (runs, scope_of(self, list, &range))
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
        let Some(oldest) = list.last() else { return false };
        let Some(cutoff) = oldest.cutoff_view else { return false };
        !filter.is_read_below(cutoff) && !self.is_merging(oldest)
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

/// Finds the version of `key` at `address`. Returns the position of its run in the list, and its record in
/// that run. `hints` has a likely record for each run.
#[inline]
fn locate_version(
    list: &List,
    hints: &[usize],
    key: &[u8],
    address: Address,
    keys: &dyn Keys,
) -> Option<(usize, usize)> {
    // Most moved entries are old, so both passes begin with the oldest run. The first pass looks only near
    // the hints.
    for (position, run) in list.iter().enumerate().rev() {
        if let Some(record) = run.locate_near(hints[position], address) {
            return Some((position, record));
        }
    }
    for (position, run) in list.iter().enumerate().rev() {
        if let Some(record) = run.locate(key, address, keys) {
            return Some((position, record));
        }
    }
    None
}

/// A list of those runs that have records.
fn list_of(runs: impl IntoIterator<Item = Run>) -> List {
    runs.into_iter().filter(|run| run.len() > 0).map(Arc::new).collect()
}

/// A copy of the list, with a new run in front if there is one.
fn prepended(new: Option<Run>, list: &List) -> List {
    new.map(Arc::new).into_iter().chain(list.iter().cloned()).collect()
}

/// The number of current runs. They come first in the list.
fn count_of_current(list: &List) -> usize {
    list.iter().take_while(|run| !run.is_history()).count()
}

/// Whether a merge of `range` includes the oldest current run, and the oldest run of all. That decides which
/// versions it may move to a history run, and whether it may drop tombstones.
fn scope_of(writer: &Writer, list: &List, range: &Range<usize>) -> Scope {
    let current_runs = count_of_current(list);
    let has_oldest_current = range.start < current_runs && range.end >= current_runs;
    // Deferred runs are older than the whole list, so no merge includes the oldest run before they are
    // loaded.
    let is_loaded = writer.deferred_lengths.is_empty();
    Scope { moves_history: is_loaded && has_oldest_current, has_oldest: is_loaded && range.end == list.len() }
}

/// Replaces the inputs of a merge by its outputs.
fn replace(list: &mut List, range: Range<usize>, merged: Merged, filter: &impl MergeFilter) {
    let Merged { current, mut history } = merged;
    // The history output gets the latest of several cutoff views. The filter's cutoff counts if the merge has
    // read current runs. The cutoffs of the inputs and of all older runs count too: while this merge waited
    // for its turn, another merge may have used a later cutoff.
    let own_cutoff = if list[range.start].is_history() { None } else { Some(filter.cutoff()) };
    let other_cutoffs = list[range.start..].iter().filter_map(|run| run.cutoff_view);
    history.cutoff_view = other_cutoffs.chain(own_cutoff).reduce(View::max);
    list.splice(range, list_of([current, history]));
}

/// Whether the list has this very run. It compares addresses, not contents.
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
                // A search for a long key may have found no entry at the old address, and cached the key as
                // dead.
                run.gone_keys.clear();
                break;
            }
        }
    }
}
