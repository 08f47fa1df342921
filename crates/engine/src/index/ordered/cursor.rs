//! The cursor: yields the versions of all keys between two bounds, in either direction. Scans use it, and
//! decide themselves which version their view sees.
//!
//! A cursor reads a snapshot of the sources. It works in these steps:
//!
//! 1. Opening seeks both bounds in each source. That gives one *slice* of records for each source.
//! 2. If only one slice has records, the cursor reads it directly. Otherwise a merging iterator orders the
//!    keys. Where many keys in a row come from one source, the iterator hands them over as a streak, which
//!    the cursor reads without comparisons.
//! 3. [`Cursor::next`] yields each version as a [`Row`]. [`Cursor::fill`] is the fast path, and yields only
//!    the newest version of each key.
//!
//! If the runs of a checkpoint are not loaded, the cursor divides its range into [`windows`], and takes these steps for each.
//!
//! A relocation changes the address in a record in place, but only in the runs that are still in the list. So
//! a cursor whose runs were merged keeps old addresses. It reports that it is *stale* if such an address
//! leads to no entry. To tell, its methods take `runs`: the list as it is now, in contrast to the snapshot
//! `sources`.
//!
//! The end of a long key must be read from the log. If that entry is damaged, the version appears under every
//! key that it could have. If compaction has removed all entries of the key, the key is gone, and the cursor
//! skips it when it cannot order it.
//!
//! Invariant: a cursor reads the records as of its creation. It yields each key once, with its versions
//! adjacent and newest first.

mod skip;
mod windows;

use std::ops::{Bound, Range};

use self::windows::{Reads, Windows};
use super::list::{RunList, contains};
use super::merge::{Direction, MergingIterator, Slice, UnreadableKey};
use super::run::{
    Approach, Bounds, KeyDecoder, Keys, Missing, Run, Source, Sources, Target, is_long, shared,
};
use crate::env::prefetch_all;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};

/// The number of entry pointers that are prefetched for the next call of [`Cursor::fill`].
const POINTERS_AHEAD: usize = 40;
/// The seeks in this many runs advance together, so that their cache misses overlap.
const SEEKS_TOGETHER: usize = 16;

/// The runs of the cursor were merged, and a needed entry has moved. Open a new cursor after the last key
/// read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stale;

/// One version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) address: Address,
    /// Whether the version certainly deletes this key.
    pub(crate) is_tombstone: bool,
    /// Whether the previous row is a newer version of the same key.
    pub(crate) is_same_key: bool,
    /// The key of the row is unreadable, and may or may not be this key.
    pub(crate) is_uncertain: bool,
    /// The number of the source, and the position of the record in that source.
    source: usize,
    record: usize,
}

/// The state of a row whose address led to no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recheck {
    /// Compaction moved the entry, and the row now has its new address.
    Moved,
    /// The entry was removed because no view needs it. Skip the row.
    Dead,
    /// The cursor is stale. Open another one at the key of this row, or after the last key read.
    Stale,
}

/// The state of a cursor after [`Cursor::fill`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filled {
    /// All requested keys were appended, and more may follow.
    More,
    /// The range has ended.
    End,
    /// The fast path cannot continue, for example because the cursor is stale or has met an unreadable key.
    Unsure,
}

/// A position in a range.
#[derive(Debug)]
pub(crate) struct Cursor {
    sources: Sources,
    direction: Direction,
    /// The remaining versions of the current key in one source. `Merge::older` has those in other sources.
    versions: Slice,
    /// The records of the next keys, as far as they all come from one source.
    streak: Slice,
    /// The keys after the streak, if the range lies in several sources.
    merge: Option<Box<Merge>>,
    /// The rest of the range, after the streak and the merge. Only a cursor over unverified runs has one.
    windows: Option<Box<Windows>>,
    /// The number of runs in which the cursor has sought its bounds. It is only a statistic, from which the
    /// ordered index decides whether a merge pays.
    pub(super) seeks: usize,
}

/// The state of a cursor over several sources.
#[derive(Debug)]
struct Merge {
    iterator: MergingIterator,
    /// The further versions of the current key. The oldest source comes first, so `pop` gives the next slice.
    older: Vec<Slice>,
    /// The damaged versions that may belong to the next keys.
    damaged: Vec<Slice>,
    /// The stored part of their long keys. Only a key with the same stored part can be their key.
    damaged_key: Vec<u8>,
}

impl RunList {
    /// Opens a cursor over the runs that a view needs, or over all runs without a view.
    pub(crate) fn cursor(
        &self,
        view: Option<&View>,
        keys: &dyn Keys,
        bounds: Bounds<'_>,
        direction: Direction,
    ) -> Cursor {
        let [lower, upper] = Target::of(bounds);
        let has_long_bound = [lower, upper].iter().flatten().any(|target| is_long(target.key));
        if self.has_deferred()
            && !has_long_bound
            && let Some(cursor) = self.cursor_in_windows(keys, bounds, direction)
        {
            return cursor;
        }
        loop {
            let (sources, buffered) = self.sources(bounds);
            let needed_runs = || sources.numbered_runs().filter(|(_, run)| run.is_seen_at(view));

            // Start to seek the lower bound in the first runs. An `Approach` is a seek in progress.
            let mut approaches = [None; SEEKS_TOGETHER];
            for (approach, (_, run)) in approaches.iter_mut().zip(needed_runs()) {
                *approach = Some((&**run, run.approach_range(bounds)));
            }
            let has_several_runs = approaches[1].is_some();
            if has_several_runs && let Some(target) = lower {
                descend_together(&mut approaches, target);
            }

            // Finish the seeks.
            let mut slices = Slices::new(buffered);
            let mut seeks = 0;
            for (source, run) in needed_runs() {
                // `seeks` counts the runs that are finished, so it is also the position of this run in
                // `approaches`. A run beyond that array begins its seek only now.
                let approach = match approaches.get(seeks) {
                    Some(Some((_, approach))) => *approach,
                    _ => run.approach_range(bounds),
                };
                seeks += 1;
                slices.push(Slice { source, records: run.finish_range(approach, bounds, keys) });
            }

            // A seek for a long bound reads keys from the log. In a run that has left the list, the seek may
            // have mistaken a moved entry for a dead one, so start again.
            if has_long_bound && !self.are_current(&sources.runs) {
                continue;
            }

            let (streak, merge) = slices.start_reading(bounds, direction);
            return Cursor {
                sources,
                direction,
                versions: Slice::default(),
                streak,
                merge,
                windows: None,
                seeks,
            };
        }
    }
}

/// The slices that have records. Most ranges lie in one source, and then `older` allocates nothing.
struct Slices {
    newest: Slice,
    older: Vec<Slice>,
}

impl Slices {
    /// Begins with the records in the buffer.
    #[cfg_attr(optimized, inline(always))]
    fn new(buffered: Range<usize>) -> Self {
        Self { newest: Slice { source: 0, records: buffered }, older: Vec::new() }
    }

    /// Adds the slice of the next older source.
    #[cfg_attr(optimized, inline(always))]
    fn push(&mut self, slice: Slice) {
        if slice.records.is_empty() {
            return;
        }
        if self.newest.records.is_empty() {
            self.newest = slice;
        } else {
            self.older.push(slice);
        }
    }

    /// The streak and the merge of a cursor that reads these slices, which lie between `bounds`.
    #[cfg_attr(optimized, inline(always))]
    fn start_reading(self, bounds: Bounds<'_>, direction: Direction) -> (Slice, Option<Box<Merge>>) {
        if self.older.is_empty() {
            return (self.newest, None);
        }
        // All keys of the range have the common prefix of its bounds.
        let [lower, upper] = Target::of(bounds);
        let prefix_len = lower.zip(upper).map_or(0, |(from, to)| shared(from.key, to.key));
        let iterator =
            MergingIterator::new([self.newest].into_iter().chain(self.older), prefix_len, direction);
        let merge = Merge { iterator, older: Vec::new(), damaged: Vec::new(), damaged_key: Vec::new() };
        (Slice::default(), Some(Box::new(merge)))
    }
}

/// Advances the seeks in several runs through their search trees, one level at a time, so that their cache
/// misses overlap.
#[cfg_attr(optimized, inline(always))]
fn descend_together(approaches: &mut [Option<(&Run, Approach)>; SEEKS_TOGETHER], target: Target<'_>) {
    let mut is_descending = true;
    while is_descending {
        is_descending = false;
        for (run, approach) in approaches.iter_mut().map_while(Option::as_mut) {
            is_descending |= run.descend(approach, target);
        }
    }
}

/// Whether the whole key of some versions could be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    Readable,
    Damaged,
}

impl Merge {
    /// Returns the versions of the next key in its newest source, and puts the others into `older`. The
    /// result is empty at the end of the range.
    ///
    /// For a key in the sources 1, 2 and 4, the iterator returns the slice of 1, and sets `older` to
    /// `[2, 4]`. The last step reverses that to `[4, 2]`, so that the cursor pops 2 first.
    #[inline]
    fn next_key(&mut self, sources: &Sources, runs: &RunList, keys: &dyn Keys) -> Result<Slice, Stale> {
        self.older.clear();
        let newest = loop {
            match self.iterator.next(sources, keys, &mut self.older) {
                Ok(Some(newest)) if !self.damaged.is_empty() => {
                    break self.add_damaged(newest, KeyState::Readable);
                }
                Ok(newest) => break newest.unwrap_or_default(),
                Err(UnreadableKey { cause: Missing::Damaged, versions }) => {
                    break self.add_damaged(versions, KeyState::Damaged);
                }
                // The entries of a long key are gone. If its run is still in the list, the key is dead, and
                // the loop skips it. Otherwise the entries may only have moved.
                Err(UnreadableKey { cause: Missing::Gone, versions }) => {
                    if !runs.is_current(sources.get(versions.source)) {
                        return Err(Stale);
                    }
                }
            }
        };
        self.older.reverse();
        Ok(newest)
    }

    /// Adds the damaged versions to the versions of the current key, and returns the slice of the newest
    /// source. `older` is newest first before and after the call, because `next_key` reverses it later.
    ///
    /// A damaged version is first yielded alone. It then joins each key up to the next readable key of its
    /// run, so that no older version shows through. Here all keys have the same stored part, and `?` is
    /// damaged. It may be a newer version of `a` or `b`, but not of `e`, because it lies before `c`:
    ///
    /// ```text
    /// source 1:  ?  c
    /// source 2:  a  b  e
    /// yielded:   (?)  (? a)  (? b)  (c)  (e)      one pair of parentheses for each key
    /// ```
    #[cold]
    fn add_damaged(&mut self, newest: Slice, key_state: KeyState) -> Slice {
        self.older.push(newest);
        // The earlier damaged versions cannot belong to a key with another stored part.
        if self.damaged_key != self.iterator.key() {
            self.iterator.key().clone_into(&mut self.damaged_key);
            self.damaged.clear();
        }
        // The iterator reports a damaged key alone, so `older` then holds only `newest`.
        if key_state == KeyState::Damaged {
            self.damaged.extend_from_slice(&self.older);
        } else {
            // If the run of a damaged version has this key, the damaged version lies before the key in that
            // run, and needs no further repeats.
            self.damaged.retain(|damaged| self.older.iter().all(|slice| slice.source != damaged.source));
            self.older.extend_from_slice(&self.damaged);
            // A lower source is newer, so this brings the newest slice to the front.
            self.older.sort_by_key(|slice| slice.source);
        }
        self.older.remove(0)
    }
}

impl Cursor {
    /// The next version, or `None` at the end. After [`Stale`] the cursor is useless.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next(&mut self, runs: &RunList, keys: &dyn Keys) -> Result<Option<Row>, Stale> {
        let mut is_same_key = true;
        if self.versions.records.is_empty() {
            match self.merge.as_mut().and_then(|merge| merge.older.pop()) {
                Some(older) => self.versions = older,
                None => {
                    self.next_key(runs, keys, Reads::Records)?;
                    is_same_key = false;
                }
            }
        }
        let Some(record) = self.versions.records.next() else { return Ok(None) };
        let source = self.versions.source;
        let pointer = self.sources.get(source).pointer(record);
        let is_uncertain = self.damaged().iter().any(|damaged| damaged.source == source);
        let is_tombstone = pointer.is_tombstone() && !is_uncertain;
        Ok(Some(Row { address: pointer.address(), is_tombstone, is_same_key, is_uncertain, source, record }))
    }

    #[cfg_attr(optimized, inline(always))]
    fn damaged(&self) -> &[Slice] {
        self.merge.as_ref().map_or(&[], |merge| &merge.damaged)
    }

    /// Goes to the newest versions of the next key. They are empty at the end.
    #[inline]
    fn next_key(&mut self, runs: &RunList, keys: &dyn Keys, reads: Reads) -> Result<(), Stale> {
        loop {
            self.next_key_in_slices(runs, keys)?;
            if !self.versions.records.is_empty() || self.windows.is_none() {
                return Ok(());
            }
            self.open_window(runs, keys, reads)?;
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn next_key_in_slices(&mut self, runs: &RunList, keys: &dyn Keys) -> Result<(), Stale> {
        if self.streak.records.is_empty() {
            self.versions = Slice::default();
            let Some(merge) = &mut self.merge else { return Ok(()) };
            // A streak would bypass `add_damaged`, so take none while damaged versions may belong to the next
            // keys.
            let streak = if merge.damaged.is_empty() { merge.iterator.streak(&self.sources) } else { None };
            let Some(streak) = streak else {
                self.versions = merge.next_key(&self.sources, runs, keys)?;
                return Ok(());
            };
            self.streak = streak;
        }
        self.versions = self.streak.take_key(&self.sources, self.direction);
        Ok(())
    }

    /// Appends the newest version of each of the next `count` keys. Do not mix it with [`Self::next`].
    pub(crate) fn fill(
        &mut self,
        runs: &RunList,
        keys: &dyn Keys,
        count: usize,
        out: &mut Vec<Address>,
    ) -> Filled {
        let end = out.len() + count;
        loop {
            self.fill_from_streak(end, out);
            if out.len() == end {
                return Filled::More;
            }
            // The streak has ended or lies in the buffer, so take one key on the general path.
            let is_stale = self.next_key(runs, keys, Reads::Pointers).is_err();
            if is_stale || !self.damaged().is_empty() {
                return Filled::Unsure;
            }
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            let Some(record) = self.versions.records.next() else { return Filled::End };
            out.push(self.sources.get(self.versions.source).pointer(record).address());
        }
    }

    /// Appends the newest version of each key in the streak, until `out` has the length `end`. Does nothing
    /// if the streak lies in the buffer.
    #[inline]
    fn fill_from_streak(&mut self, end: usize, out: &mut Vec<Address>) {
        let Slice { source, records } = &mut self.streak;
        if records.start == records.end {
            return;
        }
        let Source::Run(run) = self.sources.get(*source) else { return };
        let is_forward = self.direction == Direction::Forward;
        while out.len() < end
            && let Some(record) = if is_forward { records.next() } else { records.next_back() }
        {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            let pointer = run.pointer(record);
            // Every version of a key but the newest has the same-key flag.
            if !pointer.is_same_key() {
                out.push(pointer.address());
            } else if is_forward {
                // This is an older version of the key that was just appended. Skip all its older versions.
                records.start = run.versions(record, &(record..records.end)).end;
            } else {
                // Backward, the oldest version of a key comes first. If the key has the records 4 to 6, then
                // `record` is 6 and `newest` is 4. The end becomes 5, so the next round takes 4 and appends
                // it. The `min` keeps the loop from taking `record` again if the streak has no newer version.
                let newest = run.versions(record, &(records.start..record + 1)).start;
                records.end = record.min(newest + 1);
            }
        }
        let remaining = &run.pointers[records.clone()];
        let ahead = remaining.len().min(POINTERS_AHEAD);
        prefetch_all(if is_forward { &remaining[..ahead] } else { &remaining[remaining.len() - ahead..] });
    }

    /// The key and the kind of a row, without a read of the log. Returns `None` if the key is long.
    /// `decoders` keeps one decoder for each source between the calls, and must serve only this cursor.
    #[inline]
    pub(crate) fn record<'d>(
        &self,
        row: &Row,
        decoders: &'d mut Vec<KeyDecoder>,
    ) -> Option<(&'d [u8], VersionKind)> {
        if decoders.len() <= row.source {
            decoders.resize_with(row.source + 1, KeyDecoder::default);
        }
        let decoder = &mut decoders[row.source];
        let source = self.sources.get(row.source);
        source.decode(row.record, decoder);
        if is_long(decoder.key()) { None } else { Some((decoder.key(), source.kind(row.record))) }
    }

    /// The remaining records of each source. The source that the cursor is reading comes first.
    fn remaining_slices(&self) -> impl Iterator<Item = &Slice> {
        let merged = self.merge.iter().flat_map(|merge| merge.iterator.rests());
        [&self.streak].into_iter().chain(merged).filter(|slice| !slice.records.is_empty())
    }

    /// The address of the record that comes `distance` records after the next record of a slice.
    #[inline]
    fn address_at(&self, slice: &Slice, distance: usize) -> Option<Address> {
        let record = match self.direction {
            Direction::Forward => slice.records.clone().nth(distance)?,
            Direction::Backward => slice.records.clone().nth_back(distance)?,
        };
        Some(self.sources.get(slice.source).pointer(record).address())
    }

    /// The addresses of the next versions, for prefetching. The longest slice supplies `count` of them, and
    /// each other slice a share in proportion to its length.
    pub(crate) fn ahead(&self, count: usize) -> impl Iterator<Item = Address> {
        let longest = self.remaining_slices().map(|slice| slice.records.len()).max().unwrap_or(1);
        self.remaining_slices().flat_map(move |slice| {
            let share = (count * slice.records.len()).div_ceil(longest);
            (0..share).map_while(|distance| self.address_at(slice, distance))
        })
    }

    /// The address `distance` versions ahead in the source that the cursor is reading, for prefetching. 0 is
    /// the next version.
    #[inline]
    pub(crate) fn at_distance(&self, distance: usize) -> Option<Address> {
        self.address_at(&self.streak, distance).or_else(|| {
            let after_streak = self.merge.as_ref()?.iterator.rests().next()?;
            self.address_at(after_streak, distance - self.streak.records.len())
        })
    }

    /// Whether some runs of the cursor have left the list.
    pub(crate) fn has_merged_runs(&self, runs: &RunList) -> bool {
        !runs.are_current(&self.sources.runs)
    }

    /// Whether the range lies in several sources.
    #[inline]
    pub(crate) fn is_merging(&self) -> bool {
        self.merge.is_some()
    }

    /// Whether the cursor has all records in `start..end` that `view` needs, even after the writes since its
    /// creation. A scan asks before it records that range as free of live keys.
    pub(crate) fn has_all_records_between(
        &self,
        runs: &RunList,
        view: &View,
        keys: &dyn Keys,
        start: &[u8],
        end: &[u8],
    ) -> bool {
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        // Runs that are still deferred have not changed, so the cursor has their records.
        let (latest, buffered_now) = runs.listed_sources(bounds);

        // The buffer must have the same records in the range as the cursor's snapshot of it.
        let buffered_before = self.sources.buffer.as_ref().map_or(0..0, |buffer| buffer.range(bounds));
        let pointers_now = buffered_now.map(|record| latest.get(0).pointer(record));
        let pointers_before = buffered_before.map(|record| self.sources.get(0).pointer(record));
        if !pointers_now.eq(pointers_before) {
            return false;
        }

        // No new run that the view needs may have a record in the range.
        let mut new_runs = latest.runs.iter().filter(|run| !contains(&self.sources.runs, run));
        new_runs.all(|run| !run.is_seen_at(Some(view)) || run.range(bounds, keys).is_empty())
    }

    /// Finds out why the address of a row leads to no entry. If the record was relocated, `row` gets the new
    /// address, so that the caller's retry loop ends.
    pub(crate) fn recheck(&self, runs: &RunList, row: &mut Row) -> Recheck {
        let source = self.sources.get(row.source);
        let address = source.pointer(row.record).address();
        if row.address != address {
            row.address = address;
            Recheck::Moved
        } else if runs.is_current(source) {
            Recheck::Dead
        } else {
            Recheck::Stale
        }
    }
}
