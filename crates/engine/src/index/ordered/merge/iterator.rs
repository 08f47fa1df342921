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
use crate::index::ordered::run::{BLOCK, Keys, Lens, Missing, Run, Window, partition};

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
pub(crate) struct Lost {
    lane: usize,
    pub(crate) missing: Missing,
}

/// The versions of one key in one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taken {
    pub(crate) run: usize,
    pub(crate) records: Range<usize>,
    /// Their key is unreadable, and may or may not be this key.
    pub(crate) is_guess: bool,
}

/// The versions of a damaged key that only the log could order.
#[derive(Debug)]
struct Aside {
    lane: usize,
    records: Range<usize>,
}

/// One run of the merge.
#[derive(Debug)]
struct Lane {
    /// The number of the run among those that the caller passes.
    run: usize,
    /// Records not yet taken.
    left: Range<usize>,
    /// The block of the head, and the realigner that moves its partial keys to the common depth.
    block: usize,
    lens: Lens,
    /// The partial key of the head at the common depth.
    window: Window,
    /// The key of the record `key_of`, once read.
    key: Vec<u8>,
    key_of: Option<usize>,
    /// The records that were prefetched with the last key read.
    touched: Range<usize>,
}

/// The state of a merge. Every call must pass the same runs.
#[derive(Debug)]
pub(crate) struct Contest {
    direction: Direction,
    /// In the order of their runs, including the exhausted ones.
    lanes: Vec<Lane>,
    queue: Vec<usize>,
    /// The inputs that have records left but are not in the queue.
    waiting: Vec<usize>,
    aside: Vec<Aside>,
    /// The input that supplied the last record.
    last: usize,
    /// The offset in the keys at which all partial keys are compared.
    place: usize,
    /// Whether the common depth must be recomputed for the current blocks.
    is_dislocated: bool,
    /// The number of ties since the depth was computed.
    ties: usize,
}

impl Contest {
    /// Merges a range of records of each run, given newest run first.
    pub(crate) fn new(direction: Direction, ranges: impl IntoIterator<Item = (usize, Range<usize>)>) -> Self {
        let lanes = ranges.into_iter().filter(|(_, left)| !left.is_empty()).map(|(run, left)| Lane {
            run,
            left,
            block: usize::MAX,
            lens: Lens::default(),
            window: Window::of(&[]),
            key: Vec::new(),
            key_of: None,
            touched: 0..0,
        });
        let lanes = lanes.collect::<Vec<_>>();
        Self {
            direction,
            queue: Vec::with_capacity(lanes.len()),
            waiting: (0..lanes.len()).collect(),
            lanes,
            aside: Vec::new(),
            last: 0,
            place: 0,
            is_dislocated: true,
            ties: 0,
        }
    }

    /// Fills the empty `versions` with the versions of the next key, newest first. Leaves it empty at the
    /// end.
    pub(crate) fn next<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        versions: &mut Vec<Taken>,
    ) -> Result<(), Lost> {
        if self.is_dislocated {
            self.relocate(runs);
        }
        while let Some(lane) = self.waiting.last().copied() {
            let at = self.find_place(runs, keys, lane)?;
            self.queue.insert(at, lane);
            self.waiting.pop();
        }
        let Some(best) = self.queue.last().copied() else {
            self.leave_aside(versions, |_| true);
            return Ok(());
        };
        let mut count = 1;
        while let Some(next) = self.queue.len().checked_sub(count + 1) {
            if self.compare(runs, keys, self.queue[next], best)? != Ordering::Equal {
                break;
            }
            count += 1;
        }
        if !self.aside.is_empty() && self.guess(runs, count, versions) {
            return Ok(());
        }
        for _ in 0..count {
            let lane = self.queue.pop().expect("it was counted");
            self.take(runs, lane, versions);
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
        if self.is_dislocated || !self.aside.is_empty() || self.waiting != [self.last] {
            return None;
        }
        let rival = self.queue.last().map(|rival| self.lanes[*rival].window);
        let lane = &mut self.lanes[self.last];
        let (number, records) = (lane.run, lane.take_before(rival, runs[lane.run].borrow(), self.direction));
        if records.is_empty() {
            return None;
        }
        self.waiting.clear();
        self.arrive(runs, self.last);
        Some((number, records))
    }

    /// Adds to `versions` the deferred records that may have the key of the next `count` inputs. A record
    /// that can have neither this key nor a later one comes before the key; the function then returns true.
    fn guess(&mut self, runs: &[impl Borrow<Run>], count: usize, versions: &mut Vec<Taken>) -> bool {
        let next = &self.queue[self.queue.len() - count..];
        let best = next[count - 1];
        let order = |aside: &Aside| {
            // In its own run, a deferred record precedes all remaining records.
            if next.contains(&aside.lane) {
                return Some(Ordering::Less);
            }
            let (ours, theirs) = (&self.lanes[aside.lane], &self.lanes[best]);
            let (our_run, their_run) = (runs[ours.run].borrow(), runs[theirs.run].borrow());
            let order = known_order((our_run, aside.records.start), (their_run, theirs.head(self.direction)));
            order.map(|order| if self.direction == Direction::Backward { order.reverse() } else { order })
        };
        let orders: Vec<_> = self.aside.iter().map(order).collect();
        let mut passed = orders.iter().map(|order| *order == Some(Ordering::Less));
        if self.leave_aside(versions, |_| passed.next().unwrap_or(false)) {
            return true;
        }
        for (aside, _) in self.aside.iter().zip(orders).filter(|(_, order)| order.is_none()) {
            let (run, records) = (self.lanes[aside.lane].run, aside.records.clone());
            versions.push(Taken { run, records, is_guess: true });
        }
        false
    }

    /// Moves the first deferred versions that the iterator has passed to `versions`. Returns whether there
    /// were any.
    fn leave_aside(&mut self, versions: &mut Vec<Taken>, is_passed: impl FnMut(&Aside) -> bool) -> bool {
        let Some(passed) = self.aside.iter().position(is_passed) else { return false };
        let Aside { lane, records } = self.aside.remove(passed);
        versions.push(Taken { run: self.lanes[lane].run, records, is_guess: false });
        true
    }

    /// Defers the versions of the damaged key at the head of an input.
    pub(crate) fn set_aside(&mut self, runs: &[impl Borrow<Run>], lost: Lost) {
        let lane = &mut self.lanes[lost.lane];
        let records = lane.take_head(runs[lane.run].borrow(), self.direction);
        self.aside.push(Aside { lane: lost.lane, records });
        self.queue.retain(|lane| *lane != lost.lane);
        self.waiting.retain(|lane| *lane != lost.lane);
        self.arrive(runs, lost.lane);
    }

    /// The run whose record could not be compared.
    pub(crate) fn run_of(&self, lost: Lost) -> usize {
        self.lanes[lost.lane].run
    }

    /// Skips the record that could not be compared.
    pub(crate) fn skip(&mut self, runs: &[impl Borrow<Run>], lost: Lost) {
        let lane = &mut self.lanes[lost.lane];
        match self.direction {
            Direction::Forward => lane.left.start += 1,
            Direction::Backward => lane.left.end -= 1,
        }
        self.queue.retain(|lane| *lane != lost.lane);
        self.waiting.retain(|lane| *lane != lost.lane);
        self.arrive(runs, lost.lane);
    }

    /// The remaining records of the run that supplied the last record.
    #[inline]
    pub(crate) fn leading(&self) -> Option<(usize, Range<usize>)> {
        self.lanes.get(self.last).map(|lane| (lane.run, lane.left.clone()))
    }

    /// The remaining records of each run.
    pub(crate) fn rests(&self) -> impl Iterator<Item = (usize, Range<usize>)> {
        self.lanes.iter().map(|lane| (lane.run, lane.left.clone()))
    }

    /// Takes the versions of the key at the head of an input, and advances the input.
    fn take(&mut self, runs: &[impl Borrow<Run>], number: usize, versions: &mut Vec<Taken>) {
        let lane = &mut self.lanes[number];
        let records = lane.take_head(runs[lane.run].borrow(), self.direction);
        versions.push(Taken { run: lane.run, records, is_guess: false });
        self.last = number;
        self.arrive(runs, number);
    }

    /// Updates the partial key of an input that has advanced, and adds it to `waiting` unless it is
    /// exhausted.
    fn arrive(&mut self, runs: &[impl Borrow<Run>], number: usize) {
        if self.lanes[number].left.is_empty() {
            return;
        }
        self.waiting.push(number);
        let other = self.queue.last().map(|other| (self.lanes[*other].run, self.lanes[*other].block));
        let lane = &mut self.lanes[number];
        let run = runs[lane.run].borrow();
        let head = lane.head(self.direction);
        if head / BLOCK != lane.block {
            lane.block = head / BLOCK;
            let stem = run.stem(lane.block);
            // If the depth is valid for the new block, the other inputs stay unchanged. After many ties, a
            // greater depth may be worth finding.
            let shared = other.map_or(0, |(run, block)| stem.shared(runs[run].borrow().stem(block)));
            if shared < self.place || other.is_none() || self.ties >= TIES_MAX {
                self.is_dislocated = true;
                return;
            }
            lane.lens = Lens::new(stem, self.place);
        }
        lane.window = lane.lens.apply(run.window(head));
    }

    /// Sets the depth to the longest prefix that all current blocks share, and realigns all heads.
    fn relocate(&mut self, runs: &[impl Borrow<Run>]) {
        self.is_dislocated = false;
        self.ties = 0;
        let direction = self.direction;
        let mut live = self.lanes.iter_mut().filter(|lane| lane.left.start < lane.left.end);
        let Some(first) = live.next() else { return };
        first.block = first.head(direction) / BLOCK;
        let stem = runs[first.run].borrow().stem(first.block);
        let mut place = stem.len();
        for lane in live {
            lane.block = lane.head(direction) / BLOCK;
            place = place.min(stem.shared(runs[lane.run].borrow().stem(lane.block)));
        }
        self.place = place;
        for lane in self.lanes.iter_mut().filter(|lane| lane.left.start < lane.left.end) {
            let run = runs[lane.run].borrow();
            lane.lens = Lens::new(run.stem(lane.block), place);
            lane.window = lane.lens.apply(run.window(lane.head(direction)));
        }
    }

    /// The position in the queue at which an input belongs.
    fn find_place<K: Keys>(
        &mut self,
        runs: &[impl Borrow<Run>],
        keys: &K,
        lane: usize,
    ) -> Result<usize, Lost> {
        let mut at = self.queue.len();
        while let Some(next) = at.checked_sub(1) {
            let other = self.queue[next];
            let order = self.compare(runs, keys, lane, other)?;
            if order.then(lane.cmp(&other)) == Ordering::Less {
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
    ) -> Result<Ordering, Lost> {
        let (ours, theirs) = (self.lanes[left].window, self.lanes[right].window);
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
    ) -> Result<Ordering, Lost> {
        self.ties += 1;
        let (ours, theirs) = (&self.lanes[left], &self.lanes[right]);
        if [ours, theirs].iter().all(|lane| lane.key_of == Some(lane.head(self.direction))) {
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
        Ok(self.lanes[left].key.cmp(&self.lanes[right].key))
    }

    /// Reads the key at the head of an input, unless it is cached.
    fn read<K: Keys>(&mut self, runs: &[impl Borrow<Run>], keys: &K, lane: usize) -> Result<(), Lost> {
        let number = lane;
        let lane = &mut self.lanes[lane];
        let head = lane.head(self.direction);
        if lane.key_of == Some(head) {
            return Ok(());
        }
        lane.key_of = None;
        lane.touch_ahead(runs[lane.run].borrow(), keys, self.direction);
        let key = &mut lane.key;
        let copy = |bytes: &[u8]| {
            key.clear();
            key.extend_from_slice(bytes);
        };
        runs[lane.run].borrow().key(head, keys, copy).map_err(|missing| Lost { lane: number, missing })?;
        lane.key_of = Some(head);
        Ok(())
    }
}

/// Compares two records without reading the log. Returns `None` if their blocks store too little.
fn known_order((run, record): (&Run, usize), (other_run, other): (&Run, usize)) -> Option<Ordering> {
    let (stem, other_stem) = (run.stem(record / BLOCK), other_run.stem(other / BLOCK));
    let place = stem.shared(other_stem);
    if place < stem.len().min(other_stem.len()) {
        return Some(stem.byte(place).cmp(&other_stem.byte(place)));
    }
    let window = Lens::new(stem, place).apply(run.window(record));
    let other_window = Lens::new(other_stem, place).apply(other_run.window(other));
    match window.cmp(&other_window) {
        Ordering::Equal if !window.is_whole() => None,
        order => Some(order),
    }
}

impl Lane {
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
    fn take_before(&mut self, rival: Option<Window>, run: &Run, direction: Direction) -> Range<usize> {
        let (Range { start, end }, block) = (self.left.clone(), run.records(self.block));
        let block = block.start.max(start)..block.end.min(end);
        let is_before = |record: usize| {
            let window = self.lens.apply(run.window(record));
            rival.is_none_or(
                |rival| if direction == Direction::Forward { window < rival } else { window > rival },
            )
        };
        if block.is_empty() || !is_before(self.head(direction)) {
            return start..start;
        }
        let splits_key = |cut: usize| start < cut && cut < end && run.cell(cut).same_as_before();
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
    fn touch_ahead(&mut self, run: &Run, keys: &impl Keys, direction: Direction) {
        let window = match direction {
            Direction::Forward => self.left.start..self.left.end.min(self.left.start + AHEAD),
            Direction::Backward => self.left.start.max(self.left.end.saturating_sub(AHEAD))..self.left.end,
        };
        let is_near = self.touched.contains(&self.head(direction));
        if is_near && window.start.abs_diff(self.touched.start) < BURST {
            return;
        }
        let touched = std::mem::replace(&mut self.touched, window.clone());
        if is_near {
            let ahead = window.filter(|record| !touched.contains(record));
            ahead.map(|record| run.cell(record).address()).for_each(keys.toucher());
        }
    }
}
