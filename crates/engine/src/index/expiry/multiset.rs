//! A sorted multiset that may be larger than memory. The index keeps its deadlines in such sets.
//!
//! New items go into a small B-tree. A full tree or a large commit becomes a run: a sorted array that [`Scratch`] may put into
//! a file. The array of a run never changes; a bit marks each removed item until a merge drops it. So a
//! checkpoint shares the arrays and copies only the bits.
//!
//! Invariant: among equal items of a run, the removed ones come first. So a binary search finds the next one.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use crate::env::{Scratch, Slab, SpillVec, prefetch, will_read_now};
use crate::index::memory::{bytes_of, tree_bytes};

/// The tree holds this many different items. Tests choose a small one, so that a few items make several runs.
const TREE_ITEMS: usize = if cfg!(test) { 4 } else { 1 << 14 };
/// This many items of one commit become a run at once, which costs less than their way through the tree.
const RUN_ITEMS_MIN: usize = if cfg!(test) { 3 } else { 512 };
/// [`Multiset::insert`] merges runs up to this length. Longer runs wait for [`Multiset::plan_merge`].
const SHORT_ITEMS: usize = 2 * TREE_ITEMS;
/// A merge needs at least this many runs of similar length.
const RUNS_PER_MERGE: usize = 4;
/// A reader of a whole run asks the disk for this many items at a time.
const STEP_ITEMS: usize = 1 << 13;

/// Items of `N` words.
#[derive(Debug)]
pub(crate) struct Multiset<const N: usize> {
    /// Each item with its count. A new deadline is usually the greatest, and a node is searched from its front.
    tree: BTreeMap<Reverse<[u64; N]>, usize>,
    /// The runs, longest first. No run is empty.
    runs: Vec<Run<N>>,
    /// Whether a merge of long runs is in progress.
    is_merging: bool,
    scratch: Scratch,
}

/// A sorted array of items. Clones share the array, and have their own marks.
#[derive(Clone, Debug)]
struct Run<const N: usize> {
    words: Arc<Slab<u64>>,
    /// One bit for each item, which marks it as removed.
    removed: Vec<u64>,
    /// The position of the first item that was not removed.
    front: usize,
    /// The number of items that were not removed.
    left: usize,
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
        set.add(Run::new(words));
        set
    }

    pub(crate) fn insert(&mut self, item: [u64; N]) {
        *self.tree.entry(Reverse(item)).or_insert(0) += 1;
        if self.tree.len() < TREE_ITEMS {
            return;
        }
        self.add(self.tree_as_run());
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
        // The items of a commit usually have one deadline, and then differ in their second word.
        if items.iter().all(|item| item[0] == items[0][0]) {
            items.sort_unstable_by_key(|item| item.get(1).copied());
        }
        if !items.is_sorted() {
            items.sort_unstable();
        }
        let mut words = SpillVec::with_capacity(items.len() * N, &self.scratch);
        words.extend_from_slice(items.as_flattened());
        items.clear();
        words.advise_random();
        self.add(Run::new(words.into_words()));
        self.merge_short_runs();
    }

    fn merge_short_runs(&mut self) {
        if let Some(inputs) = self.choose(|run| run.items().len() <= SHORT_ITEMS) {
            self.replace(inputs.merge(&self.scratch));
        }
    }

    /// Removes one occurrence of an item. Returns `false` if there is none.
    pub(crate) fn remove(&mut self, item: [u64; N]) -> bool {
        // Most removed deadlines are older than those in the tree.
        let may_be_in_tree = self.first_in_tree().is_some_and(|first| first <= item);
        if may_be_in_tree && self.remove_from_tree(item) {
            return true;
        }
        let is_found = self.runs.iter_mut().any(|run| run.remove(item));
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
            run.mark(run.front);
            self.drop_empty_runs();
        } else {
            self.remove_from_tree(first);
        }
        Some(first)
    }

    /// Copies the tree, and a bit for each other item.
    pub(crate) fn snapshot(&self) -> Snapshot<N> {
        Snapshot { runs: self.runs.iter().cloned().chain([self.tree_as_run()]).collect() }
    }

    /// Long runs that are worth a merge. The caller merges them without a lock, and calls
    /// [`Self::finish_merge`]. Until then there is no other plan.
    pub(crate) fn plan_merge(&mut self) -> Option<Snapshot<N>> {
        if self.is_merging {
            return None;
        }
        let inputs = self.choose(|run| run.items().len() > SHORT_ITEMS)?;
        self.is_merging = true;
        Some(inputs)
    }

    /// Replaces the inputs of a merge by its output. Takes time in proportion to the removals since the last
    /// [`Merge::follow`].
    pub(crate) fn finish_merge(&mut self, merge: Merge<N>) {
        self.is_merging = false;
        self.replace(merge);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let runs = self.runs.iter().map(|run| run.words.heap_bytes() + size_of_val(&*run.removed)).sum();
        bytes_of(runs, 1) + tree_bytes(self.tree.len(), size_of::<([u64; N], usize)>())
    }

    /// Drops the runs without items. Verifies these runs first, because their items have changed the count of live keys.
    fn drop_empty_runs(&mut self) {
        if self.runs.iter().any(|run| run.left == 0 && !run.words.is_intact()) {
            self.scratch.report_damage();
        }
        self.runs.retain(|run| run.left > 0);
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

    fn add(&mut self, run: Run<N>) {
        if run.left > 0 {
            let at = self.runs.partition_point(|other| other.items().len() >= run.items().len());
            self.runs.insert(at, run);
        }
    }

    /// Chooses runs of which none is larger than the smaller ones together, or one run that is mostly
    /// removed. So a merge at least doubles the run of an item, or halves the space of a run.
    fn choose(&self, is_allowed: impl Fn(&Run<N>) -> bool) -> Option<Snapshot<N>> {
        let mut runs: Vec<&Run<N>> = self.runs.iter().filter(|run| is_allowed(run)).collect();
        runs.sort_by_key(|run| run.left);
        // Find the longest prefix of the list in which the last run has at most half of the items.
        let mut items = 0;
        let mut count = 0;
        for (at, run) in runs.iter().enumerate() {
            items += run.left;
            if 2 * run.left <= items {
                count = at + 1;
            }
        }
        if count >= RUNS_PER_MERGE {
            return Some(Snapshot { runs: runs[..count].iter().copied().cloned().collect() });
        }
        let sparse = runs.into_iter().find(|run| run.left < run.items().len() / 2)?;
        Some(Snapshot { runs: vec![sparse.clone()] })
    }

    fn replace(&mut self, mut merge: Merge<N>) {
        merge.follow_runs(&self.runs);
        self.runs.retain(|run| !merge.inputs.runs.iter().any(|input| input.is(run)));
        self.add(merge.output);
    }
}

impl<const N: usize> Snapshot<N> {
    pub(crate) fn len(&self) -> usize {
        self.runs.iter().map(|run| run.left).sum()
    }

    /// The items in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        ascending(self.runs.iter().map(Run::iter).collect())
    }

    /// See [`Slab::is_intact`].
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
        if !self.is_intact() {
            scratch.report_damage();
        }
        words.advise_random();
        Merge { inputs: self, output: Run::new(words.into_words()) }
    }

    /// The items of each run in ascending order, if a merge only has to join them. That is usual for deadlines,
    /// because later commits have later deadlines.
    fn consecutive_items(&self) -> Option<Vec<&[[u64; N]]>> {
        let mut parts = self.runs.iter().map(Run::items_without_gaps).collect::<Option<Vec<_>>>()?;
        parts.retain(|items| !items.is_empty());
        parts.sort_unstable_by_key(|items| items.first());
        parts.windows(2).all(|pair| pair[0].last() <= pair[1].first()).then_some(parts)
    }
}

impl<const N: usize> Merge<N> {
    /// Applies to the output the removals that happened in the inputs up to a later snapshot of their set.
    pub(crate) fn follow(&mut self, later: &Snapshot<N>) {
        self.follow_runs(&later.runs);
    }

    fn follow_runs(&mut self, later: &[Run<N>]) {
        for input in &mut self.inputs.runs {
            // A run leaves its set when all its items are removed.
            let marks = later.iter().find(|run| run.is(input)).map(|run| &run.removed);
            for word in input.front / 64..input.removed.len() {
                let mut new = marks.map_or(u64::MAX, |marks| marks[word]) & !input.removed[word];
                while new != 0 {
                    let at = word * 64 + new.trailing_zeros() as usize;
                    new &= new - 1;
                    if let Some(&item) = input.items().get(at) {
                        input.mark(at);
                        self.output.remove(item);
                    }
                }
            }
        }
    }
}

impl<const N: usize> Run<N> {
    fn new(words: Slab<u64>) -> Self {
        let left = words.len() / N;
        Self { words: Arc::new(words), removed: vec![0; left.div_ceil(64)], front: 0, left }
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.words, &other.words)
    }

    fn items(&self) -> &[[u64; N]] {
        self.words.as_chunks().0
    }

    /// The remaining items, if they are in memory and no removed item lies between them.
    fn items_without_gaps(&self) -> Option<&[[u64; N]]> {
        let items = &self.items()[self.front..];
        (items.len() == self.left && self.words.heap_bytes() > 0).then_some(items)
    }

    fn is_removed(&self, at: usize) -> bool {
        self.removed[at / 64] >> (at % 64) & 1 == 1
    }

    fn first(&self) -> Option<[u64; N]> {
        self.items().get(self.front).copied()
    }

    fn mark(&mut self, at: usize) {
        self.removed[at / 64] |= 1 << (at % 64);
        self.left -= 1;
        while self.front < self.items().len() && self.is_removed(self.front) {
            self.front += 1;
        }
    }

    fn remove(&mut self, item: [u64; N]) -> bool {
        let items = self.items();
        if self.first().is_none_or(|first| item < first) || items.last().is_none_or(|last| *last < item) {
            return false;
        }
        let mut start = self.front;
        let mut end = items.len();
        while start < end {
            let middle = start.midpoint(end);
            // One of these comes next, and a long run does not fit into the caches.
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
            self.mark(start);
        }
        is_found
    }

    fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        let items = self.items();
        (self.front..items.len()).step_by(STEP_ITEMS).flat_map(move |start| {
            let end = items.len().min(start + STEP_ITEMS);
            if self.words.heap_bytes() == 0 {
                will_read_now(bytemuck::cast_slice(items[start..end].as_flattened()));
            }
            (start..end).filter(|at| !self.is_removed(*at)).map(|at| items[at])
        })
    }
}

/// Merges ascending sequences, with a heap of their next items.
pub(super) fn ascending<T: Ord, I: Iterator<Item = T>>(mut sequences: Vec<I>) -> impl Iterator<Item = T> {
    let head = |(number, sequence): (usize, &mut I)| Some(Reverse((sequence.next()?, number)));
    let mut heads: BinaryHeap<_> = sequences.iter_mut().enumerate().filter_map(head).collect();
    std::iter::from_fn(move || {
        let mut head = heads.peek_mut()?;
        let Reverse((item, number)) = &mut *head;
        if let Some(next) = sequences[*number].next() {
            return Some(std::mem::replace(item, next));
        }
        let Reverse((last, _)) = PeekMut::pop(head);
        Some(last)
    })
}

#[cfg(test)]
mod tests {
    use super::{Multiset, Scratch, Slab};

    /// Few distinct items, so that each occurs several times. A merge lasts for several steps.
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
                let insertions = if step % 400 < 200 { 20 } else { 5 };
                match roll(30) {
                    0 if merge.is_none() => merge = set.plan_merge().map(|inputs| inputs.merge(scratch)),
                    0 => {
                        assert!(set.plan_merge().is_none());
                        set.finish_merge(merge.take().unwrap());
                        merges += 1;
                    }
                    1 => merge.iter_mut().for_each(|merge| merge.follow(&set.snapshot())),
                    2..6 => {
                        now += u64::from(roll(4) == 0);
                        let due = model.first().copied().filter(|first| first[0] <= now);
                        assert_eq!(set.pop_until(now), due);
                        due.map(|_| model.remove(0));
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
                        let there = model.binary_search(&item).map(|at| model.remove(at));
                        assert_eq!(set.remove(item), there.is_ok());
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
        let item = |number: u64| [number.wrapping_mul(0x9e37_79b9_7f4a_7c15)];
        let mut set = Multiset::new(Slab::default(), Scratch::unbounded());
        let mut copied = 0;
        for number in 0..10 * ITEMS {
            set.insert(item(number));
            assert!(number < ITEMS || set.remove(item(number - ITEMS)));
            while let Some(inputs) = set.plan_merge() {
                copied += inputs.len() as u64;
                set.finish_merge(inputs.merge(Scratch::unbounded()));
            }
            let room: usize = set.runs.iter().map(|run| run.items().len()).sum();
            assert!(set.runs.len() <= 16 && room as u64 <= 2 * ITEMS + 50, "{} runs, {room}", set.runs.len());
        }
        assert!(copied < 10 * ITEMS * 10, "{copied} copies");
    }
}
