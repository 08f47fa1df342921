//! The merging iterator: yields the keys of several runs in order, in either direction. Scans and merges
//! share it.
//!
//! Each run is an *input*, and its next record is its *head*. Heads are compared in three steps, each only on
//! a tie: by their partial keys at a common depth, by everything that their two blocks store, and by their
//! keys in the log.
//!
//! Invariant: `queue` has the inputs sorted by their heads, with the next key last. Among equal keys, the
//! newest run is last. An input that has advanced is reinserted by a linear search, which takes a step or two
//! if the runs differ in size.
//!
//! If only the log could order a head and its entry is damaged, the caller may *defer* it. The iterator then
//! returns it with every key that it could have, and finally alone, because its key may have no other
//! version.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Range;

use crate::env::BURST;
use crate::index::ordered::run::{BLOCK, Keys, Missing, PartialKey, Realigner, Run, partition};

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Ascending.
    Forward,
    /// Descending. The versions of a key still come newest first.
    Backward,
}

impl Direction {
    pub(crate) fn reversed(self) -> Self {
        match self {
            Self::Forward => Self::Backward,
            Self::Backward => Self::Forward,
        }
    }
}

/// After this many ties at one depth, the next new block triggers a search for a better depth.
const TIES_MAX: usize = 16;

/// When keys are read from the log in a row, this many records are prefetched.
const AHEAD: usize = 12;

/// The head of this input can only be ordered by its key in the log, and that key is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnreadableHead {
    input: usize,
    pub(crate) missing: Missing,
}

/// The versions of one key in one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunVersions {
    pub(crate) run: usize,
    pub(crate) records: Range<usize>,
    /// Their key is unreadable, and may or may not be this key.
    pub(crate) is_uncertain: bool,
}

/// The versions of a damaged key that only the log could order.
#[derive(Debug)]
struct Deferred {
    input: usize,
    records: Range<usize>,
}

/// One run of the merge.
#[derive(Debug)]
struct Input {
    /// The number of the run among those that the caller passes.
    run: usize,
    /// Records not yet taken.
    left: Range<usize>,
    /// The block of the head, and the realigner that moves its partial keys to the common depth.
    block: usize,
    realigner: Realigner,
    /// The partial key of the head at the common depth.
    partial_key: PartialKey,
    /// The key of the record `key_of`, once read.
    key: Vec<u8>,
    key_of: Option<usize>,
    /// The records that were prefetched with the last key read.
    prefetched: Range<usize>,
}

/// The state of a merge. Every call must pass the same runs.
#[derive(Debug)]
pub(crate) struct MergingIterator {
    direction: Direction,
    /// In the order of their runs, including the exhausted ones.
    inputs: Vec<Input>,
    queue: Vec<usize>,
    /// The inputs that have records left but are not in the queue.
    waiting: Vec<usize>,
    deferred: Vec<Deferred>,
    /// The input that supplied the last record.
    last: usize,
    /// The offset in the keys at which all partial keys are compared.
    depth: usize,
    /// Whether the common depth must be recomputed for the current blocks.
    is_depth_stale: bool,
    /// The number of ties since the depth was computed.
    ties: usize,
}

impl MergingIterator {
    /// Merges a range of records of each run, given newest run first.
    pub(crate) fn new(direction: Direction, ranges: impl IntoIterator<Item = (usize, Range<usize>)>) -> Self {
        let inputs = ranges.into_iter().filter(|(_, left)| !left.is_empty()).map(|(run, left)| Input {
            run,
            left,
            block: usize::MAX,
            realigner: Realigner::default(),
            partial_key: PartialKey::of(&[]),
            key: Vec::new(),
            key_of: None,
            prefetched: 0..0,
        });
        let inputs = inputs.collect::<Vec<_>>();
        Self {
            direction,
            queue: Vec::with_capacity(inputs.len()),
            waiting: (0..inputs.len()).collect(),
            inputs,
            deferred: Vec::new(),
            last: 0,
            depth: 0,
            is_depth_stale: true,
            ties: 0,
        }
    }

    /// Fills the empty `versions` with the versions of the next key, newest first. Leaves it empty at the
    /// end.
    pub(crate) fn next<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        versions: &mut Vec<RunVersions>,
    ) -> Result<(), UnreadableHead> {
        if self.is_depth_stale {
            self.realign(runs);
        }
        while let Some(input) = self.waiting.last().copied() {
            let at = self.queue_position(runs, keys, input)?;
            self.queue.insert(at, input);
            self.waiting.pop();
        }
        let Some(best) = self.queue.last().copied() else {
            self.release_deferred(versions, |_| true);
            return Ok(());
        };
        let mut count = 1;
        while let Some(next) = self.queue.len().checked_sub(count + 1) {
            if self.compare(runs, keys, self.queue[next], best)? != Ordering::Equal {
                break;
            }
            count += 1;
        }
        if !self.deferred.is_empty() && self.add_uncertain(runs, count, versions) {
            return Ok(());
        }
        for _ in 0..count {
            let input = self.queue.pop().expect("it was counted");
            self.take(runs, input, versions);
        }
        // The uncertain versions were added first. All others are already in the order of their runs.
        if versions.len() > count {
            versions.sort_by_key(|taken| taken.run);
        }
        Ok(())
    }

    /// Takes more records from the run that supplied the last key: all of its block that the partial keys
    /// place before the heads of the other runs. Most keys of a range come from its largest run in this way.
    pub(crate) fn streak(&mut self, runs: &[impl Borrow<Run>]) -> Option<(usize, Range<usize>)> {
        if self.is_depth_stale || !self.deferred.is_empty() || self.waiting != [self.last] {
            return None;
        }
        let rival = self.queue.last().map(|rival| self.inputs[*rival].partial_key);
        let input = &mut self.inputs[self.last];
        let (number, records) =
            (input.run, input.take_before(rival, runs[input.run].borrow(), self.direction));
        if records.is_empty() {
            return None;
        }
        self.waiting.clear();
        self.requeue(runs, self.last);
        Some((number, records))
    }

    /// Adds to `versions` the deferred records that may have the key of the next `count` inputs. A record
    /// that can have neither this key nor a later one comes before the key; the function then returns true.
    fn add_uncertain(
        &mut self,
        runs: &[impl Borrow<Run>],
        count: usize,
        versions: &mut Vec<RunVersions>,
    ) -> bool {
        let next = &self.queue[self.queue.len() - count..];
        let best = next[count - 1];
        let order = |deferred: &Deferred| {
            // In its own run, a deferred record precedes all remaining records.
            if next.contains(&deferred.input) {
                return Some(Ordering::Less);
            }
            let (ours, theirs) = (&self.inputs[deferred.input], &self.inputs[best]);
            let (our_run, their_run) = (runs[ours.run].borrow(), runs[theirs.run].borrow());
            let order =
                known_order((our_run, deferred.records.start), (their_run, theirs.head(self.direction)));
            order.map(|order| if self.direction == Direction::Backward { order.reverse() } else { order })
        };
        let orders: Vec<_> = self.deferred.iter().map(order).collect();
        let mut passed = orders.iter().map(|order| *order == Some(Ordering::Less));
        if self.release_deferred(versions, |_| passed.next().unwrap_or(false)) {
            return true;
        }
        for (deferred, _) in self.deferred.iter().zip(orders).filter(|(_, order)| order.is_none()) {
            let (run, records) = (self.inputs[deferred.input].run, deferred.records.clone());
            versions.push(RunVersions { run, records, is_uncertain: true });
        }
        false
    }

    /// Moves the first deferred versions that the iterator has passed to `versions`. Returns whether there
    /// were any.
    fn release_deferred(
        &mut self,
        versions: &mut Vec<RunVersions>,
        is_passed: impl FnMut(&Deferred) -> bool,
    ) -> bool {
        let Some(passed) = self.deferred.iter().position(is_passed) else { return false };
        let Deferred { input, records } = self.deferred.remove(passed);
        versions.push(RunVersions { run: self.inputs[input].run, records, is_uncertain: false });
        true
    }

    /// Defers the versions of the damaged key at the head of an input.
    pub(crate) fn defer(&mut self, runs: &[impl Borrow<Run>], unreadable: UnreadableHead) {
        let input = &mut self.inputs[unreadable.input];
        let records = input.take_head(runs[input.run].borrow(), self.direction);
        self.deferred.push(Deferred { input: unreadable.input, records });
        self.queue.retain(|input| *input != unreadable.input);
        self.waiting.retain(|input| *input != unreadable.input);
        self.requeue(runs, unreadable.input);
    }

    /// The run whose record could not be compared.
    pub(crate) fn run_of(&self, unreadable: UnreadableHead) -> usize {
        self.inputs[unreadable.input].run
    }

    /// Skips the record that could not be compared.
    pub(crate) fn skip(&mut self, runs: &[impl Borrow<Run>], unreadable: UnreadableHead) {
        let input = &mut self.inputs[unreadable.input];
        match self.direction {
            Direction::Forward => input.left.start += 1,
            Direction::Backward => input.left.end -= 1,
        }
        self.queue.retain(|input| *input != unreadable.input);
        self.waiting.retain(|input| *input != unreadable.input);
        self.requeue(runs, unreadable.input);
    }

    /// The remaining records of the run that supplied the last record.
    #[inline]
    pub(crate) fn leading(&self) -> Option<(usize, Range<usize>)> {
        self.inputs.get(self.last).map(|input| (input.run, input.left.clone()))
    }

    /// The remaining records of each run.
    pub(crate) fn rests(&self) -> impl Iterator<Item = (usize, Range<usize>)> {
        self.inputs.iter().map(|input| (input.run, input.left.clone()))
    }

    /// Takes the versions of the key at the head of an input, and advances the input.
    fn take(&mut self, runs: &[impl Borrow<Run>], number: usize, versions: &mut Vec<RunVersions>) {
        let input = &mut self.inputs[number];
        let records = input.take_head(runs[input.run].borrow(), self.direction);
        versions.push(RunVersions { run: input.run, records, is_uncertain: false });
        self.last = number;
        self.requeue(runs, number);
    }

    /// Updates the partial key of an input that has advanced, and adds it to `waiting` unless it is
    /// exhausted.
    fn requeue(&mut self, runs: &[impl Borrow<Run>], number: usize) {
        if self.inputs[number].left.is_empty() {
            return;
        }
        self.waiting.push(number);
        let other = self.queue.last().map(|other| (self.inputs[*other].run, self.inputs[*other].block));
        let input = &mut self.inputs[number];
        let run = runs[input.run].borrow();
        let head = input.head(self.direction);
        if head / BLOCK != input.block {
            input.block = head / BLOCK;
            let block_prefix = run.block_prefix(input.block);
            // If the depth is valid for the new block, the other inputs stay unchanged. After many ties, a
            // greater depth may be worth finding.
            let shared =
                other.map_or(0, |(run, block)| block_prefix.shared(runs[run].borrow().block_prefix(block)));
            if shared < self.depth || other.is_none() || self.ties >= TIES_MAX {
                self.is_depth_stale = true;
                return;
            }
            input.realigner = Realigner::new(block_prefix, self.depth);
        }
        input.partial_key = input.realigner.apply(run.partial_key(head));
    }

    /// Sets the depth to the longest prefix that all current blocks share, and realigns all heads.
    fn realign(&mut self, runs: &[impl Borrow<Run>]) {
        self.is_depth_stale = false;
        self.ties = 0;
        let direction = self.direction;
        let mut live = self.inputs.iter_mut().filter(|input| input.left.start < input.left.end);
        let Some(first) = live.next() else { return };
        first.block = first.head(direction) / BLOCK;
        let block_prefix = runs[first.run].borrow().block_prefix(first.block);
        let mut depth = block_prefix.len();
        for input in live {
            input.block = input.head(direction) / BLOCK;
            depth = depth.min(block_prefix.shared(runs[input.run].borrow().block_prefix(input.block)));
        }
        self.depth = depth;
        for input in self.inputs.iter_mut().filter(|input| input.left.start < input.left.end) {
            let run = runs[input.run].borrow();
            input.realigner = Realigner::new(run.block_prefix(input.block), depth);
            input.partial_key = input.realigner.apply(run.partial_key(input.head(direction)));
        }
    }

    /// The position in the queue at which an input belongs.
    fn queue_position<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        input: usize,
    ) -> Result<usize, UnreadableHead> {
        let mut at = self.queue.len();
        while let Some(next) = at.checked_sub(1) {
            let other = self.queue[next];
            let order = self.compare(runs, keys, input, other)?;
            if order.then(input.cmp(&other)) == Ordering::Less {
                break;
            }
            at = next;
        }
        Ok(at)
    }

    /// Compares the heads of two inputs in the direction of the scan.
    #[inline]
    fn compare<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        left: usize,
        right: usize,
    ) -> Result<Ordering, UnreadableHead> {
        let (ours, theirs) = (self.inputs[left].partial_key, self.inputs[right].partial_key);
        let order = match ours.cmp(&theirs) {
            Ordering::Equal if !ours.is_whole() => self.compare_further(runs, keys, left, right)?,
            order => order,
        };
        Ok(match self.direction {
            Direction::Forward => order,
            Direction::Backward => order.reverse(),
        })
    }

    /// Compares two heads whose partial keys tie: by everything that their blocks store, then by the log.
    fn compare_further<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        left: usize,
        right: usize,
    ) -> Result<Ordering, UnreadableHead> {
        self.ties += 1;
        let (ours, theirs) = (&self.inputs[left], &self.inputs[right]);
        if [ours, theirs].iter().all(|input| input.key_of == Some(input.head(self.direction))) {
            return Ok(ours.key.cmp(&theirs.key));
        }
        let (our_run, their_run) = (runs[ours.run].borrow(), runs[theirs.run].borrow());
        if let Some(order) =
            known_order((our_run, ours.head(self.direction)), (their_run, theirs.head(self.direction)))
        {
            return Ok(order);
        }
        self.read(runs, keys, left)?;
        self.read(runs, keys, right)?;
        Ok(self.inputs[left].key.cmp(&self.inputs[right].key))
    }

    /// Reads the key at the head of an input, unless it is cached.
    fn read<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        input: usize,
    ) -> Result<(), UnreadableHead> {
        let number = input;
        let input = &mut self.inputs[input];
        let head = input.head(self.direction);
        if input.key_of == Some(head) {
            return Ok(());
        }
        input.key_of = None;
        input.prefetch_ahead(runs[input.run].borrow(), keys, self.direction);
        let key = &mut input.key;
        let copy = |bytes: &[u8]| {
            key.clear();
            key.extend_from_slice(bytes);
        };
        runs[input.run]
            .borrow()
            .key(head, keys, copy)
            .map_err(|missing| UnreadableHead { input: number, missing })?;
        input.key_of = Some(head);
        Ok(())
    }
}

/// Compares two records without reading the log. Returns `None` if their blocks store too little.
fn known_order((run, record): (&Run, usize), (other_run, other): (&Run, usize)) -> Option<Ordering> {
    let (block_prefix, other_prefix) =
        (run.block_prefix(record / BLOCK), other_run.block_prefix(other / BLOCK));
    let depth = block_prefix.shared(other_prefix);
    if depth < block_prefix.len().min(other_prefix.len()) {
        return Some(block_prefix.byte(depth).cmp(&other_prefix.byte(depth)));
    }
    let partial_key = Realigner::new(block_prefix, depth).apply(run.partial_key(record));
    let other_partial_key = Realigner::new(other_prefix, depth).apply(other_run.partial_key(other));
    match partial_key.cmp(&other_partial_key) {
        Ordering::Equal if !partial_key.is_whole() => None,
        order => Some(order),
    }
}

impl Input {
    /// Takes the head and the other versions of its key.
    fn take_head(&mut self, run: &Run, direction: Direction) -> Range<usize> {
        let taken = run.versions(self.head(direction), &self.left);
        match direction {
            Direction::Forward => self.left.start = taken.end,
            Direction::Backward => self.left.end = taken.start,
        }
        taken
    }

    /// Takes the next records of the block whose partial keys come before `rival`. The versions of a key stay
    /// together.
    fn take_before(&mut self, rival: Option<PartialKey>, run: &Run, direction: Direction) -> Range<usize> {
        let (Range { start, end }, block) = (self.left.clone(), run.records(self.block));
        let block = block.start.max(start)..block.end.min(end);
        let is_before = |record: usize| {
            let partial_key = self.realigner.apply(run.partial_key(record));
            rival.is_none_or(|rival| {
                if direction == Direction::Forward { partial_key < rival } else { partial_key > rival }
            })
        };
        if block.is_empty() || !is_before(self.head(direction)) {
            return start..start;
        }
        let splits_key = |cut: usize| start < cut && cut < end && run.pointer(cut).same_as_before();
        match direction {
            Direction::Forward => {
                let mut cut = partition(block, is_before);
                while splits_key(cut) {
                    cut -= 1;
                }
                self.left.start = cut;
                start..cut
            }
            Direction::Backward => {
                let mut cut = partition(block, |record| !is_before(record));
                while splits_key(cut) {
                    cut += 1;
                }
                self.left.end = cut;
                cut..end
            }
        }
    }

    /// The next record. Backwards it is the oldest version of the next key, which compares equally well.
    #[inline]
    fn head(&self, direction: Direction) -> usize {
        match direction {
            Direction::Forward => self.left.start,
            Direction::Backward => self.left.end - 1,
        }
    }

    /// Prefetches the next entries if keys are being read from the log in a row.
    fn prefetch_ahead(&mut self, run: &Run, keys: &impl Keys, direction: Direction) {
        let partial_key = match direction {
            Direction::Forward => self.left.start..self.left.end.min(self.left.start + AHEAD),
            Direction::Backward => self.left.start.max(self.left.end.saturating_sub(AHEAD))..self.left.end,
        };
        let is_near = self.prefetched.contains(&self.head(direction));
        if is_near && partial_key.start.abs_diff(self.prefetched.start) < BURST {
            return;
        }
        let prefetched = std::mem::replace(&mut self.prefetched, partial_key.clone());
        if is_near {
            let ahead = partial_key.filter(|record| !prefetched.contains(record));
            ahead.map(|record| run.pointer(record).address()).for_each(keys.prefetcher());
        }
    }
}
