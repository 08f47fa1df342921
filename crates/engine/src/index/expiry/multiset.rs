//! A sorted multiset that may be larger than memory. The index keeps its deadlines in such sets. An item is
//! an array of words, and a deadline comes first in it.
//!
//! The set works like a small LSM tree:
//!
//! 1. New items go into a small B-tree.
//! 2. A full tree or a large commit becomes a *run*: a sorted array that [`Scratch`] may put into a file.
//! 3. The array of a run never changes. A removal only sets a bit for the item. So a checkpoint shares the
//!    arrays and copies only the bits.
//! 4. A merge replaces some runs by one, without the removed items. An insertion merges short runs at once.
//!
//! A background task merges the long runs, without the lock that guards the set. It calls
//! [`Multiset::plan_merge`], [`Snapshot::merge`], [`Merge::follow`] and [`Multiset::finish_merge`]. The last
//! two steps repeat in the output the removals that happened in the inputs meanwhile.
//!
//! Invariant: among equal items of a run, the removed ones come first. So a binary search finds the first of
//! them that remains.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use crate::env::{Scratch, Slab, SpillVec, prefetch, will_read_now};
use crate::index::memory::{bytes_of, tree_bytes};

/// The tree holds this many different items. Tests use a small number, so that a few items make several runs.
const TREE_ITEMS: usize = if cfg!(test) { 4 } else { 1 << 14 };
/// This many items of one commit become a run at once, which costs less than inserting them into the tree.
const RUN_ITEMS_MIN: usize = if cfg!(test) { 3 } else { 512 };
/// [`Multiset::insert`] merges runs up to this length. Longer runs wait for [`Multiset::plan_merge`]. The
/// length includes the removed items, so it never changes, and the two kinds of merge never share an input.
const SHORT_ITEMS: usize = 2 * TREE_ITEMS;
/// A merge needs at least this many runs of similar length.
const RUNS_PER_MERGE: usize = 4;
/// A reader of a whole run asks the disk for this many items at a time.
const STEP_ITEMS: usize = 1 << 13;

/// Items of `N` words.
#[derive(Debug)]
pub(crate) struct Multiset<const N: usize> {
    /// Each item with its count, the greatest first. A new deadline is usually the greatest, and a B-tree
    /// searches each node from its front, so this order makes insertions fast.
    tree: BTreeMap<Reverse<[u64; N]>, usize>,
    /// The runs, longest first. No run is empty.
    runs: Vec<Run<N>>,
    /// Whether a merge of long runs is in progress.
    is_merging: bool,
    scratch: Scratch,
}

/// A sorted array of items. Clones share the array, but each has its own bits for the removed items.
#[derive(Clone, Debug)]
struct Run<const N: usize> {
    /// The items, `N` words each.
    words: Arc<Slab<u64>>,
    /// One bit for each item, which marks it as removed.
    removed: Vec<u64>,
    /// The position of the first item that was not removed.
    front: usize,
    /// The number of items that were not removed.
    remaining: usize,
}

/// The items of a set at one moment.
#[derive(Debug)]
pub(crate) struct Snapshot<const N: usize> {
    runs: Vec<Run<N>>,
}

/// Some runs, and the run that replaces them.
#[derive(Debug)]
pub(crate) struct Merge<const N: usize> {
    inputs: Snapshot<N>,
    output: Run<N>,
}

impl<const N: usize> Multiset<N> {
    /// A set of the items in `words`, which are in ascending order. Reads none of them.
    pub(crate) fn new(words: Slab<u64>, scratch: &Scratch) -> Self {
        let mut set =
            Self { tree: BTreeMap::new(), runs: Vec::new(), is_merging: false, scratch: scratch.clone() };
        set.add_run(Run::new(words));
        set
    }

    pub(crate) fn insert(&mut self, item: [u64; N]) {
        *self.tree.entry(Reverse(item)).or_insert(0) += 1;
        if self.tree.len() < TREE_ITEMS {
            return;
        }
        self.add_run(self.tree_as_run());
        self.tree.clear();
        self.merge_short_runs();
    }

    /// Inserts all `items`, and leaves that list empty.
    pub(crate) fn insert_all(&mut self, items: &mut Vec<[u64; N]>) {
        if items.len() < RUN_ITEMS_MIN {
            for item in items.drain(..) {
                self.insert(item);
            }
            return;
        }
        // The items of a commit usually have one deadline. A sort by the second word alone is then faster,
        // and nearly always enough.
        let have_same_first_word = items.iter().all(|item| item[0] == items[0][0]);
        if have_same_first_word {
            items.sort_unstable_by_key(|item| item.get(1).copied());
        }
        if !items.is_sorted() {
            items.sort_unstable();
        }
        let mut words = SpillVec::with_capacity(items.len() * N, &self.scratch);
        words.extend_from_slice(items.as_flattened());
        items.clear();
        words.advise_random();
        self.add_run(Run::new(words.into_words()));
        self.merge_short_runs();
    }

    fn merge_short_runs(&mut self) {
        if let Some(inputs) = self.choose_merge_inputs(|run| run.items().len() <= SHORT_ITEMS) {
            self.install_merge(inputs.merge(&self.scratch));
        }
    }

    /// Removes one occurrence of an item. Returns `false` if there is none.
    pub(crate) fn remove(&mut self, item: [u64; N]) -> bool {
        // Most removed deadlines are less than all items of the tree, which saves the search there.
        let may_be_in_tree = self.first_in_tree().is_some_and(|first| first <= item);
        if may_be_in_tree {
            let was_in_tree = self.remove_from_tree(item);
            if was_in_tree {
                return true;
            }
        }
        let mut is_found = false;
        for run in &mut self.runs {
            is_found = run.remove(item);
            if is_found {
                break;
            }
        }
        self.drop_empty_runs();
        is_found
    }

    /// The least item.
    pub(crate) fn first(&self) -> Option<[u64; N]> {
        self.runs.iter().filter_map(Run::first).chain(self.first_in_tree()).min()
    }

    /// Removes and returns the least item, if its first word is at most `bound`.
    pub(super) fn pop_until(&mut self, bound: u64) -> Option<[u64; N]> {
        let first = self.first().filter(|first| first[0] <= bound)?;
        if let Some(run) = self.runs.iter_mut().find(|run| run.first() == Some(first)) {
            run.mark_removed(run.front);
            self.drop_empty_runs();
        } else {
            self.remove_from_tree(first);
        }
        Some(first)
    }

    /// The current items. Shares the arrays of the runs, and copies only their bits and the tree.
    pub(crate) fn snapshot(&self) -> Snapshot<N> {
        Snapshot { runs: self.runs.iter().cloned().chain([self.tree_as_run()]).collect() }
    }

    /// Chooses long runs that are worth a merge. The caller merges them without a lock, and then calls
    /// [`Self::finish_merge`]. Until then, this returns `None`.
    pub(crate) fn plan_merge(&mut self) -> Option<Snapshot<N>> {
        if self.is_merging {
            return None;
        }
        let inputs = self.choose_merge_inputs(|run| run.items().len() > SHORT_ITEMS)?;
        self.is_merging = true;
        Some(inputs)
    }

    /// Replaces the inputs of a merge by its output. Takes time in proportion to the removals since the last
    /// [`Merge::follow`].
    pub(crate) fn finish_merge(&mut self, merge: Merge<N>) {
        self.is_merging = false;
        self.install_merge(merge);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let run_bytes = self.runs.iter().map(|run| run.words.heap_bytes() + size_of_val(&*run.removed)).sum();
        bytes_of(run_bytes, 1) + tree_bytes(self.tree.len(), size_of::<([u64; N], usize)>())
    }

    /// Drops the runs whose items are all removed. Their items have changed the count of live keys, so damage
    /// in such a run must not go unnoticed. This is the last chance to verify it.
    fn drop_empty_runs(&mut self) {
        if self.runs.iter().any(|run| run.remaining == 0 && !run.words.is_intact()) {
            self.scratch.report_damage();
        }
        self.runs.retain(|run| run.remaining > 0);
    }

    fn first_in_tree(&self) -> Option<[u64; N]> {
        self.tree.last_key_value().map(|(Reverse(first), _)| *first)
    }

    fn remove_from_tree(&mut self, item: [u64; N]) -> bool {
        let Entry::Occupied(mut count) = self.tree.entry(Reverse(item)) else { return false };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
        true
    }

    fn tree_as_run(&self) -> Run<N> {
        let mut words = Vec::with_capacity(self.tree.len() * N);
        for (Reverse(item), count) in self.tree.iter().rev() {
            for _ in 0..*count {
                words.extend_from_slice(item);
            }
        }
        Run::new(words.into())
    }

    /// Inserts a run at its place in the order of lengths, unless it is empty.
    fn add_run(&mut self, run: Run<N>) {
        if run.remaining > 0 {
            let at = self.runs.partition_point(|other| other.items().len() >= run.items().len());
            self.runs.insert(at, run);
        }
    }

    /// Chooses the runs for a merge, among those that `is_allowed` accepts. There are two cases:
    ///
    /// - Several runs of which none is larger than the others together. Each item then lands in a run of at
    ///   least twice the size, so it is copied only a few times.
    /// - One run that is mostly removed. The merge then halves its space.
    fn choose_merge_inputs(&self, is_allowed: impl Fn(&Run<N>) -> bool) -> Option<Snapshot<N>> {
        let mut runs: Vec<&Run<N>> = self.runs.iter().filter(|run| is_allowed(run)).collect();
        runs.sort_by_key(|run| run.remaining);

        // Find the longest prefix of the list in which the last run has at most half of the items.
        // For runs of 3, 4, 5, 6 and 40 items that is the first four: 6 is at most half of 18, but 40 is more
        // than half of 58.
        let mut items_so_far = 0;
        let mut prefix_length = 0;
        for (at, run) in runs.iter().enumerate() {
            items_so_far += run.remaining;
            if 2 * run.remaining <= items_so_far {
                prefix_length = at + 1;
            }
        }
        if prefix_length >= RUNS_PER_MERGE {
            return Some(Snapshot { runs: runs[..prefix_length].iter().copied().cloned().collect() });
        }

        let sparse = runs.into_iter().find(|run| run.remaining < run.items().len() / 2)?;
        Some(Snapshot { runs: vec![sparse.clone()] })
    }

    /// Repeats the latest removals in the output of a merge, and puts that output in place of the inputs.
    fn install_merge(&mut self, mut merge: Merge<N>) {
        merge.follow_runs(&self.runs);
        self.runs.retain(|run| !merge.inputs.runs.iter().any(|input| input.shares_array_with(run)));
        self.add_run(merge.output);
    }
}

impl<const N: usize> Snapshot<N> {
    pub(crate) fn len(&self) -> usize {
        self.runs.iter().map(|run| run.remaining).sum()
    }

    /// The items in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        ascending(self.runs.iter().map(Run::iter).collect())
    }

    /// Whether the arrays are free of damage. Reads those that are in files.
    pub(crate) fn is_intact(&self) -> bool {
        self.runs.iter().all(|run| run.words.is_intact())
    }

    /// Writes the items into one run.
    pub(crate) fn merge(self, scratch: &Scratch) -> Merge<N> {
        let mut words = SpillVec::with_capacity(self.len() * N, scratch);
        if let Some(parts) = self.consecutive_items() {
            for items in parts {
                words.extend_from_slice(items.as_flattened());
            }
        } else {
            for item in self.iter() {
                words.extend_from_slice(&item);
            }
        }
        // The output must not hide damage in an input.
        if !self.is_intact() {
            scratch.report_damage();
        }
        words.advise_random();
        Merge { inputs: self, output: Run::new(words.into_words()) }
    }

    /// The remaining items of each run, ordered so that a merge only has to concatenate them; `None` if it
    /// must do more. Deadlines usually allow this, because later commits have later deadlines.
    fn consecutive_items(&self) -> Option<Vec<&[[u64; N]]>> {
        let mut parts = self.runs.iter().map(Run::items_without_holes).collect::<Option<Vec<_>>>()?;
        parts.retain(|items| !items.is_empty());
        parts.sort_unstable_by_key(|items| items.first());
        parts.windows(2).all(|pair| pair[0].last() <= pair[1].first()).then_some(parts)
    }
}

impl<const N: usize> Merge<N> {
    /// Removes from the output the items that have left the inputs by the time of `later`, a snapshot of the
    /// same set.
    pub(crate) fn follow(&mut self, later: &Snapshot<N>) {
        self.follow_runs(&later.runs);
    }

    fn follow_runs(&mut self, later: &[Run<N>]) {
        for input in &mut self.inputs.runs {
            let later_run = later.iter().find(|run| run.shares_array_with(input));
            // Compare the bits 64 at a time. All items before `front` were removed already.
            for word in input.front / 64..input.removed.len() {
                // If the run has left its set, all its items were removed.
                let removed_later = later_run.map_or(u64::MAX, |run| run.removed[word]);
                let mut newly_removed = removed_later & !input.removed[word];
                while newly_removed != 0 {
                    // Take the lowest bit that is set, and clear it.
                    let at = word * 64 + newly_removed.trailing_zeros() as usize;
                    newly_removed &= newly_removed - 1;
                    // The last word may have bits beyond the items.
                    if let Some(&item) = input.items().get(at) {
                        input.mark_removed(at);
                        self.output.remove(item);
                    }
                }
            }
        }
    }
}

impl<const N: usize> Run<N> {
    fn new(words: Slab<u64>) -> Self {
        let remaining = words.len() / N;
        Self { words: Arc::new(words), removed: vec![0; remaining.div_ceil(64)], front: 0, remaining }
    }

    fn shares_array_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.words, &other.words)
    }

    /// All items, including the removed ones.
    fn items(&self) -> &[[u64; N]] {
        self.words.as_chunks().0
    }

    /// The remaining items, if they are in memory and no removed item lies between them.
    fn items_without_holes(&self) -> Option<&[[u64; N]]> {
        let items = &self.items()[self.front..];
        let has_no_holes = items.len() == self.remaining;
        (has_no_holes && !self.is_in_file()).then_some(items)
    }

    /// Whether the array is in a file. An empty array counts as such too.
    fn is_in_file(&self) -> bool {
        self.words.heap_bytes() == 0
    }

    fn is_removed(&self, at: usize) -> bool {
        (self.removed[at / 64] >> (at % 64)) & 1 == 1
    }

    fn first(&self) -> Option<[u64; N]> {
        self.items().get(self.front).copied()
    }

    fn mark_removed(&mut self, at: usize) {
        self.removed[at / 64] |= 1 << (at % 64);
        self.remaining -= 1;
        while self.front < self.items().len() && self.is_removed(self.front) {
            self.front += 1;
        }
    }

    /// Marks one occurrence of an item as removed. Returns `false` if none remains.
    fn remove(&mut self, item: [u64; N]) -> bool {
        let items = self.items();
        if self.first().is_none_or(|first| item < first) || items.last().is_none_or(|last| *last < item) {
            return false;
        }

        // A binary search for the first item that is greater, or equal and not removed.
        let mut start = self.front;
        let mut end = items.len();
        while start < end {
            let middle = start.midpoint(end);
            // The next step reads one of these two items, and a long run does not fit into the caches.
            prefetch(&items[start.midpoint(middle)]);
            prefetch(&items[middle.midpoint(end)]);
            if items[middle] < item || (items[middle] == item && self.is_removed(middle)) {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        let is_found = items.get(start) == Some(&item);
        if is_found {
            self.mark_removed(start);
        }
        is_found
    }

    /// The remaining items in ascending order. If the run is in a file, this asks the disk for them in steps.
    fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        let items = self.items();
        (self.front..items.len()).step_by(STEP_ITEMS).flat_map(move |start| {
            let end = items.len().min(start + STEP_ITEMS);
            if self.is_in_file() {
                will_read_now(bytemuck::cast_slice(items[start..end].as_flattened()));
            }
            (start..end).filter(|at| !self.is_removed(*at)).map(|at| items[at])
        })
    }
}

/// Merges ascending sequences, with a heap of their next items.
pub(super) fn ascending<T: Ord, I: Iterator<Item = T>>(mut sequences: Vec<I>) -> impl Iterator<Item = T> {
    // The least item is on top. Each item comes with the number of its sequence.
    let head_of = |(number, sequence): (usize, &mut I)| Some(Reverse((sequence.next()?, number)));
    let mut heads: BinaryHeap<_> = sequences.iter_mut().enumerate().filter_map(head_of).collect();
    std::iter::from_fn(move || {
        let mut top = heads.peek_mut()?;
        let Reverse((item, number)) = &mut *top;
        if let Some(next) = sequences[*number].next() {
            // The heap restores its order when `top` is dropped.
            return Some(std::mem::replace(item, next));
        }
        // The sequence has ended, so it leaves the heap.
        let Reverse((last, _)) = PeekMut::pop(top);
        Some(last)
    })
}

#[cfg(test)]
mod tests {
    use super::{Multiset, Scratch, Slab};

    /// Applies random operations to a set and to a sorted list, and compares them after each step. There are
    /// few distinct items, so that each occurs several times. A merge lasts for several steps.
    #[test]
    fn the_set_follows_a_sorted_list_while_it_is_merged() {
        let mut random = pentad_testkit::Random::new(7);
        let mut roll = |end| random.below(end);
        let scratch = Scratch::unbounded();
        let mut merges = 0;
        for _ in 0..40 {
            let mut model: Vec<[u64; 2]> = (0..roll(200)).map(|_| [roll(20), roll(3)]).collect();
            model.sort_unstable();
            let mut set = Multiset::new(model.as_flattened().to_vec().into(), scratch);
            let mut now = 0;
            let mut merge = None;
            for step in 0..1000 {
                let item = [now + roll(20), roll(3)];
                // Phases of 200 steps with many insertions alternate with phases of many removals.
                let insertions = if step % 400 < 200 { 20 } else { 5 };
                match roll(30) {
                    // Begin a merge of long runs, or finish it.
                    0 if merge.is_none() => merge = set.plan_merge().map(|inputs| inputs.merge(scratch)),
                    0 => {
                        assert!(set.plan_merge().is_none());
                        set.finish_merge(merge.take().unwrap());
                        merges += 1;
                    }
                    1 => {
                        if let Some(merge) = &mut merge {
                            merge.follow(&set.snapshot());
                        }
                    }
                    // Perhaps advance the time, and take the first item if it is due.
                    2..6 => {
                        now += u64::from(roll(4) == 0);
                        let due = model.first().copied().filter(|first| first[0] <= now);
                        assert_eq!(set.pop_until(now), due);
                        if due.is_some() {
                            model.remove(0);
                        }
                    }
                    6 => {
                        // Half of these lists come after all other items.
                        let start = now + roll(2) * (20 + step);
                        let mut items = Vec::from_iter((0..roll(6)).map(|_| [start + roll(2), roll(3)]));
                        model.extend(&items);
                        model.sort_unstable();
                        set.insert_all(&mut items);
                        assert!(items.is_empty());
                    }
                    dice if dice < 6 + insertions => {
                        set.insert(item);
                        model.insert(model.partition_point(|other| *other < item), item);
                    }
                    _ => {
                        let position = model.binary_search(&item);
                        if let Ok(at) = position {
                            model.remove(at);
                        }
                        assert_eq!(set.remove(item), position.is_ok());
                    }
                }
                assert_eq!(set.snapshot().iter().collect::<Vec<_>>(), model);
                assert_eq!((set.snapshot().len(), set.first()), (model.len(), model.first().copied()));
            }
        }
        assert!(merges > 50, "{merges} merges");
    }

    #[test]
    fn replacing_items_for_ever_keeps_few_runs_and_copies_each_item_a_few_times() {
        const ITEMS: u64 = 4000;
        // The multiplication scatters the items, so that the runs overlap.
        let item = |number: u64| [number.wrapping_mul(0x9e37_79b9_7f4a_7c15)];
        let mut set = Multiset::new(Slab::default(), Scratch::unbounded());
        let mut copied = 0;
        for number in 0..10 * ITEMS {
            set.insert(item(number));
            if number >= ITEMS {
                assert!(set.remove(item(number - ITEMS)));
            }
            while let Some(inputs) = set.plan_merge() {
                copied += inputs.len() as u64;
                set.finish_merge(inputs.merge(Scratch::unbounded()));
            }
            // The runs, with their removed items, take at most about twice the space of the set.
            let stored: usize = set.runs.iter().map(|run| run.items().len()).sum();
            assert!(
                set.runs.len() <= 16 && stored as u64 <= 2 * ITEMS + 50,
                "{} runs, {stored}",
                set.runs.len()
            );
        }
        // Each of the `10 * ITEMS` items was copied less than ten times on average.
        assert!(copied < 10 * ITEMS * 10, "{copied} copies");
    }
}
