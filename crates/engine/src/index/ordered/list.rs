//! The runs of one space: a list that readers take whole, and the three that change it.
//!
//! Invariants:
//! - the list is newest first, and every record of a run is newer than those of the runs behind it with the same key;
//! - the runs of the past come last. Readers whose view sees nothing of one pass over it, and it goes when no older view is left;
//! - readers take the list as it is, and never wait; a run in the current list has every relocation in its cells;
//! - no relocation is lost to a merge. One that hits a run that is being merged is noted as well, and made again in
//!   the new run before that is published. When too many are noted, relocating waits for the merge;
//! - a run in which a damaged entry stood in the way of a merge is merged no more. The list is longer for each of these, and
//!   what lies on both sides of them is merged for itself.
//!
//! **Locks**, in the order in which they are taken: `merger` for the whole of a background merge, then `writer` for a
//! push with its small merges, for a relocation, and for the start and the end of a background merge.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::{ArcSwap, Guard};

use super::merge::{Halt, Keep, Merged, Scope, merge, schedule};
use super::run::{Keys, Mark, Run, build};
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::address::Address;
use crate::index::version::View;

const WHOLE: &str = "the list is whole: no thread panicked while changing it";

/// Records that a push merges by itself, at most, unless the list grows too long.
const INLINE_MAX: usize = 2048;

/// Runs in the list, but for some that come while a merge of all of these is under way.
const RUNS_MAX: usize = 48;

/// Noted relocations that are made with the writer shut out.
const NOTED_AT_END_MAX: usize = 64;

/// The runs of a list, newest first.
pub(crate) type List = Vec<Arc<Run>>;

/// How far [`Runs::maintain`] goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Merges what is due by size.
    Due,
    /// Also merges young runs with at most this many records together, because ranges pay for each run.
    Within(usize),
    /// Also merges until one run of the present is left.
    Settle,
    /// Merges all of the present, were it a single run, so that what only older views see parts from it.
    Part,
    /// Rewrites everything, those of the past included, for the sake of what may be left out. One call, one rewrite.
    Rewrite,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    list: ArcSwap<List>,
    writer: Mutex<Writer>,
    merger: Mutex<()>,
    /// Versions that have left the present in merges for the sake of that.
    left_out: AtomicUsize,
}

#[derive(Debug, Default)]
struct Writer {
    merging: Option<Merging>,
    /// Runs that could not be merged: only the log tells the order, and there it is damaged.
    rotten: List,
}

/// A merge in the background.
#[derive(Debug)]
struct Merging {
    runs: List,
    moved: VecDeque<Moved>,
    /// How many were ever noted; they are not without end, or the merge would never catch up.
    noted: usize,
    noted_max: usize,
}

/// A relocation that the new run has yet to learn of.
#[derive(Debug)]
struct Moved {
    key: Box<[u8]>,
    from: Address,
    to: Address,
}

impl Runs {
    /// The runs that a rebuild or a checkpoint gives, newest first.
    pub(crate) fn of(runs: impl IntoIterator<Item = Run>) -> Self {
        let list: List = runs.into_iter().filter(|run| run.len() > 0).map(Arc::new).collect();
        Self { list: ArcSwap::from_pointee(list), ..Self::default() }
    }

    /// Drops all runs.
    pub(crate) fn clear(&self) {
        let _merger = self.merger();
        let mut writer = self.writer();
        writer.rotten.clear();
        self.list.store(Arc::default());
    }

    /// All runs as they are now, newest first.
    pub(crate) fn all(&self) -> Arc<List> {
        self.list.load_full()
    }

    /// Adds the records of a commit, or of several: sorted by key, versions of one key newest first, all newer than
    /// what was pushed before. Merges small runs, which asks `keys` and `keep`.
    pub(crate) fn push<K: AsRef<[u8]>>(
        &self,
        records: &[(K, Address, Mark)],
        keys: &impl Keys,
        keep: &impl Keep,
    ) {
        if records.is_empty() {
            return;
        }
        let run = Arc::new(build(records, keys.scratch()));
        let mut writer = self.writer();
        let old = self.list.load();
        let mut list = Vec::with_capacity(old.len() + 1);
        list.push(run);
        list.extend(old.iter().cloned());
        writer.let_go(&mut list, keep);
        while let Some(range) = writer.range_to_merge_at_once(&list) {
            let scope = scope(&list, &range);
            match merge(&list[range.clone()], keys, keep, scope) {
                Ok(merged) => replace(&mut list, range, merged, keep),
                Err(Halt::Rotten(number)) => writer.rotten.push(Arc::clone(&list[range.start + number])),
                Err(_) => break,
            }
        }
        drop(old);
        self.list.store(Arc::new(list));
    }

    /// Moves the version of `key` at `from` to `to`, where it can be read already. False when no record says `from`.
    /// Reads nothing in the log.
    pub(crate) fn relocate(&self, key: &[u8], from: Address, to: Address) -> bool {
        let mut writer = self.writer();
        // Held to the end: no merge can begin, and the notes cannot fill up again.
        let mut _pause = None;
        if writer.merging.as_ref().is_some_and(|merging| merging.noted >= merging.noted_max) {
            drop(writer);
            _pause = Some(self.merger());
            writer = self.writer();
        }
        let list = self.list.load();
        // Most moved entries are old, so search the oldest run first.
        let Some(run) = list.iter().rev().find(|run| run.relocate(key, from, to)) else {
            return false;
        };
        if writer.is_merging(run)
            && let Some(merging) = &mut writer.merging
        {
            merging.noted += 1;
            merging.moved.push_back(Moved { key: key.into(), from, to });
        }
        true
    }

    /// Merges in the calling thread, while pushes, relocations and reads go on. True if it did, or learned what it cannot
    /// merge, so that another call may find more to do.
    pub(crate) fn maintain(&self, keys: &impl Keys, keep: &impl Keep, effort: Effort) -> bool {
        let _merger = self.merger();
        let (runs, scope) = {
            let mut writer = self.writer();
            let mut list = List::clone(&self.list.load());
            if writer.let_go(&mut list, keep) {
                self.list.store(Arc::new(list.clone()));
            }
            let Some(range) = writer.range_to_merge(&list, effort) else { return false };
            let runs = list[range.clone()].to_vec();
            writer.merging = Some(Merging {
                runs: runs.clone(),
                moved: VecDeque::new(),
                noted: 0,
                noted_max: keys.tuning().relocations_max,
            });
            (runs, scope(&list, &range))
        };
        let merged = match merge(&runs, keys, keep, scope) {
            Ok(merged) => merged,
            Err(halt) => {
                let mut writer = self.writer();
                writer.merging = None;
                let Halt::Rotten(number) = halt else { return false };
                writer.rotten.push(Arc::clone(&runs[number]));
                return true;
            }
        };
        loop {
            let mut writer = self.writer();
            let merging = writer.merging.as_mut().expect("it ends below, under the same lock");
            let moved = std::mem::take(&mut merging.moved);
            if moved.len() > NOTED_AT_END_MAX {
                drop(writer);
                make_again(&merged, moved);
                continue;
            }
            make_again(&merged, moved);
            let mut list = List::clone(&self.list.load());
            let start = list.iter().position(|run| Arc::ptr_eq(run, &runs[0]));
            let start = start.expect("runs that are being merged stay in the list");
            if effort == Effort::Part {
                let before = runs.iter().map(|run| run.len()).sum::<usize>();
                self.left_out.fetch_add(before - merged.present.len(), Ordering::Relaxed);
            }
            replace(&mut list, start..start + runs.len(), merged, keep);
            self.list.store(Arc::new(list));
            writer.merging = None;
            return true;
        }
    }

    /// Puts a copy in the place of a run of the present, unless a merge has taken the run or it is rotten.
    pub(crate) fn exchange(&self, run: &Arc<Run>, copy: Run) {
        let writer = self.writer();
        let mut list = List::clone(&self.list.load());
        if let Some(place) = list.iter_mut().find(|held| Arc::ptr_eq(held, run) && !writer.is_fixed(held)) {
            *place = Arc::new(Run { lasts: run.lasts, ..copy });
            self.list.store(Arc::new(list));
        }
    }

    /// How many versions have left the present in merges of [`Effort::Part`] since the last call.
    pub(crate) fn take_left_out(&self) -> usize {
        self.left_out.swap(0, Ordering::Relaxed)
    }

    /// Whether there are runs that are merged no more.
    pub(crate) fn are_rotten(&self) -> bool {
        !self.writer().rotten.is_empty()
    }

    /// The list as it is.
    pub(super) fn list(&self) -> Guard<Arc<List>> {
        self.list.load()
    }

    /// Whether these runs are all in the list still.
    pub(super) fn are_current(&self, runs: &List) -> bool {
        let list = self.list.load();
        runs.iter().all(|run| contains(&list, run))
    }

    /// Whether this run is in the list still, so that its cells are up to date.
    pub(super) fn is_current(&self, run: &Arc<Run>) -> bool {
        contains(&self.list.load(), run)
    }

    /// The memory that relocations can take in the runs of a checkpoint.
    pub(crate) fn copy_on_write_bytes(&self) -> u64 {
        let list = self.list.load();
        list.iter().filter(|run| run.cells.is_copy_on_write()).map(|run| 8 * run.shape().records).sum()
    }

    /// The size of the runs that current views read.
    pub(crate) fn present(&self) -> Present {
        let list = self.list.load();
        let runs = || list.iter().filter(|run| !run.is_past()).map(|run| run.len());
        Present { records: runs().sum(), runs: runs().count(), largest: runs().max().unwrap_or(0) }
    }

    /// Records, runs, and bytes of memory.
    pub(crate) fn size(&self) -> Size {
        let list = self.list.load();
        Size {
            records: list.iter().map(|run| run.len()).sum(),
            runs: list.len(),
            bytes: list.iter().map(|run| run.bytes()).sum(),
        }
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect(WHOLE)
    }

    fn merger(&self) -> MutexGuard<'_, ()> {
        self.merger.lock().expect(WHOLE)
    }
}

/// The size of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    /// Versions, those of one key counted one by one.
    pub(crate) records: usize,
    pub(crate) runs: usize,
    /// Bytes of memory.
    pub(crate) bytes: usize,
}

/// The runs of the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Present {
    /// Versions, those of one key counted one by one.
    pub(crate) records: usize,
    pub(crate) runs: usize,
    /// Versions in the largest run.
    pub(crate) largest: usize,
}

impl Writer {
    fn is_merging(&self, run: &Arc<Run>) -> bool {
        self.merging.as_ref().is_some_and(|merging| contains(&merging.runs, run))
    }

    /// Whether a run is to stay as it is.
    fn is_fixed(&self, run: &Arc<Run>) -> bool {
        self.is_merging(run) || contains(&self.rotten, run)
    }

    /// Takes the runs of the past out that no view in use sees anything of; `true` if there was one.
    fn let_go(&self, list: &mut List, keep: &impl Keep) -> bool {
        let before = list.len();
        while let Some(oldest) = list.last()
            && oldest.hidden_from.is_some_and(|from| !keep.is_read_below(from))
            && !self.is_merging(oldest)
        {
            list.pop();
        }
        list.len() < before
    }

    /// The runs that a push merges inline: a few records, or more if the list has grown too long.
    fn range_to_merge_at_once(&self, list: &List) -> Option<Range<usize>> {
        let present = count_of_present(list);
        [0..present, present..list.len()].into_iter().find_map(|part| {
            let (first, runs) = (part.start, &list[part]);
            if runs.len() <= RUNS_MAX
                && schedule::due(runs.iter().map(|run| run.len()).take_while(|length| *length <= INLINE_MAX))
                    .is_none()
            {
                return None;
            }
            let free = runs.iter().take_while(|run| !self.is_fixed(run)).count();
            let lengths = runs[..free].iter().map(|run| run.len()).collect::<Vec<_>>();
            let small = schedule::due(lengths.iter().copied())
                .filter(|range| lengths[range.clone()].iter().sum::<usize>() <= INLINE_MAX);
            let range = small.or_else(|| {
                let is_too_long = runs.len() > RUNS_MAX && (free == runs.len() || free >= RUNS_MAX / 4);
                if is_too_long { schedule::forced(&lengths) } else { None }
            })?;
            Some(first + range.start..first + range.end)
        })
    }

    /// The runs to merge next: adjacent runs, none of them fixed.
    fn range_to_merge(&self, list: &List, effort: Effort) -> Option<Range<usize>> {
        let present = count_of_present(list);
        let lengths =
            |part: &Range<usize>| list[part.clone()].iter().map(|run| run.len()).collect::<Vec<_>>();
        let due = |part: Range<usize>| {
            let range = schedule::due(lengths(&part))?;
            Some(part.start + range.start..part.start + range.end)
        };
        match effort {
            Effort::Rewrite => self.free(list, 0..list.len()).find(|part| !part.is_empty()),
            Effort::Part => self.free(list, 0..present).last().filter(|part| !part.is_empty()),
            Effort::Within(budget) => self
                .range_to_merge(list, Effort::Due)
                .or_else(|| schedule::within(&lengths(&self.free(list, 0..present).next()?), budget)),
            Effort::Settle | Effort::Due => {
                let is_settled = |part: &Range<usize>| effort == Effort::Due || part.len() < 2;
                let merged =
                    |part: Range<usize>| due(part.clone()).or_else(|| (!is_settled(&part)).then_some(part));
                let past = || self.free(list, present..list.len()).find_map(due);
                self.free(list, 0..present).find_map(merged).or_else(past)
            }
        }
    }

    /// The stretches of a part of the list that fixed runs leave between them.
    fn free(&self, list: &List, part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let mut start = part.start;
        list[part].split(|run| self.is_fixed(run)).map(move |runs| {
            let first = start;
            start += runs.len() + 1;
            first..first + runs.len()
        })
    }
}

/// How many runs of the present there are; they come first.
fn count_of_present(list: &List) -> usize {
    list.iter().take_while(|run| !run.is_past()).count()
}

/// The scope of a merge of these runs.
fn scope(list: &List, range: &Range<usize>) -> Scope {
    let present = count_of_present(list);
    Scope { parts: range.start < present && range.end >= present, has_oldest: range.end == list.len() }
}

/// Puts what came of a merge in the place of the runs that it took in.
fn replace(list: &mut List, range: Range<usize>, merged: Merged, keep: &impl Keep) {
    let Merged { present, mut past } = merged;
    // While this merge waited for its turn, another one may have parted versions at a later view.
    let parting = (!list[range.start].is_past()).then(|| keep.parting());
    past.hidden_from =
        list[range.start..].iter().filter_map(|run| run.hidden_from).chain(parting).reduce(View::max);
    let runs = [present, past].into_iter().filter(|run| run.len() > 0).map(Arc::new);
    list.splice(range, runs);
}

pub(super) fn contains(list: &List, run: &Arc<Run>) -> bool {
    list.iter().any(|other| Arc::ptr_eq(other, run))
}

/// Makes relocations in runs that are not in the list yet. One may find its record left out, or moved already.
fn make_again(merged: &Merged, moved: VecDeque<Moved>) {
    for Moved { key, from, to } in moved {
        let _ = merged.present.relocate(&key, from, to) || merged.past.relocate(&key, from, to);
    }
}
