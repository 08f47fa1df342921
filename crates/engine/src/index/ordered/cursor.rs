//! The cursor: yields the versions of all keys between two bounds, merged over all runs, in either direction.
//!
//! The caller reads each entry from the log, and decides which version its view sees.
//!
//! Invariant: a cursor reads the list of runs as of its creation. It yields each key once, with its versions
//! adjacent and newest first. It does not see later pushes. It sees relocations while its runs are in the
//! list. After a merge it keeps its old addresses, and reports that it is stale if one leads to no entry. A
//! version with an unreadable key appears under every key that it could have.

use std::ops::{Bound, Range};
use std::sync::Arc;

use arc_swap::Guard;

use super::list::{List, RunList, contains};
use super::merge::{Direction, MergingIterator, RunVersions, UnreadableHead};
use super::run::{BLOCK, Certainty, EntryPointer, Keys, Missing, RecordKind, SeekReader, partition};
use crate::env::prefetch_all;
use crate::format::address::Address;
use crate::index::version::View;

/// The number of entry pointers that are prefetched for the next call of [`Cursor::fill`].
const POINTERS_AHEAD: usize = 40;

/// The runs of the cursor were merged, and a needed entry has moved. Open a new cursor after the last key
/// read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stale;

/// One version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) address: Address,
    pub(crate) record_kind: RecordKind,
    /// Whether the previous row is a newer version of the same key.
    pub(crate) same_key_as_before: bool,
    /// The key of the row is unreadable, and may or may not be this key. The record kind is then meaningless.
    pub(crate) is_uncertain: bool,
    run: u32,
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
    More,
    End,
    /// The cursor is stale, or has met an unreadable key.
    Unsure,
}

/// A position in a range of a list of runs.
#[derive(Debug)]
pub(crate) struct Cursor {
    list: Guard<Arc<List>>,
    direction: Direction,
    streak: Streak,
    /// Yields the records after the streak, if the range lies in several runs.
    iterator: Option<MergingIterator>,
    /// The length of the largest run in the merging iterator.
    largest: usize,
    /// The versions of the current key that were not returned yet.
    versions: Vec<RunVersions>,
    /// The number of items of `versions` that were returned completely.
    given: usize,
    is_new_key: bool,
}

/// Records of one run that come next, without a key of another run between them.
#[derive(Debug, Default)]
struct Streak {
    run: usize,
    left: Range<usize>,
    /// Backwards: the versions of the current key that were not returned yet.
    key: Range<usize>,
    is_first: bool,
}

impl RunList {
    /// Opens a cursor over all runs.
    #[cfg(test)]
    pub(crate) fn cursor<K: Keys>(
        &self,
        keys: &K,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        direction: Direction,
    ) -> Cursor {
        self.cursor_at(None, keys, (lower, upper), direction)
    }

    /// Opens a cursor over the runs that a view needs, or over all runs without a view. Reads the log where a
    /// bound ties with the partial key of a record.
    pub(crate) fn cursor_at<K: Keys>(
        &self,
        view: Option<&View>,
        keys: &K,
        (lower, upper): (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
    ) -> Cursor {
        loop {
            let list = self.list();
            let reader = SeekReader::new(keys);
            // Most ranges lie in one run, and then this allocates nothing.
            let (mut first, mut ranges) = (None, Vec::new());
            for (number, run) in list.iter().enumerate().filter(|(_, run)| run.is_seen_at(view)) {
                let range = run.range(lower, upper, &reader);
                match (&first, range.is_empty()) {
                    (_, true) => {}
                    (None, false) => first = Some((number, range)),
                    (Some(_), false) => ranges.push((number, range)),
                }
            }
            if reader.take_gone() && !self.are_current(&list) {
                continue;
            }
            let (streak, iterator) = match first {
                None => (Streak::default(), None),
                Some(only) if ranges.is_empty() => (Streak::of(only), None),
                Some(first) => (
                    Streak::default(),
                    Some(MergingIterator::new(direction, std::iter::once(first).chain(ranges))),
                ),
            };
            let lengths = iterator.iter().flat_map(MergingIterator::rests).map(|(run, _)| list[run].len());
            let (largest, versions) = (lengths.max().unwrap_or(0), Vec::new());
            return Cursor {
                list,
                direction,
                streak,
                iterator,
                largest,
                versions,
                given: 0,
                is_new_key: true,
            };
        }
    }

    /// The newest version of a key that is not too new, or else its oldest one, by binary search. `None` if it has no
    /// version, or if the search meets an unreadable entry. `is_too_new` returns `None` for such an entry.
    pub(crate) fn search_version<K: Keys>(
        &self,
        key: &[u8],
        keys: &K,
        is_too_new: impl Fn(Address) -> Option<bool>,
    ) -> Option<Address> {
        let reader = SeekReader::new(keys);
        let mut is_readable = true;
        let mut found = None;
        for run in self.list().iter() {
            let first = run.seek(key, &reader);
            if !first.is_found {
                continue;
            }
            let mut versions =
                run.versions(first.record, &(first.record..run.len().min(first.record + BLOCK)));
            if versions.len() == BLOCK {
                let successor = [key, b"\0"].concat();
                versions.end = versions.end.max(run.seek(&successor, &reader).record);
            }
            let record = partition(versions.clone(), |record| {
                let answer = is_too_new(run.pointer(record).address());
                is_readable &= answer.is_some();
                answer == Some(true)
            });
            found = Some(run.pointer(record.min(versions.end - 1)).address());
            if record < versions.end {
                break;
            }
        }
        found.filter(|_| is_readable && reader.has_read_all())
    }

    /// All versions of a key, newest first, including unreadable versions that may belong to it.
    pub(crate) fn find<K: Keys>(&self, key: &[u8], keys: &K) -> Vec<(Address, RecordKind)> {
        loop {
            let list = self.list();
            let reader = SeekReader::new(keys);
            let mut found = Vec::new();
            for run in list.iter() {
                let (records, sure) = run.of_key(key, &reader);
                let records =
                    records.filter(|record| sure == Certainty::Surely || run.is_damaged(*record, keys));
                let pointers = records.map(|record| run.pointer(record));
                found.extend(pointers.map(|pointer| (pointer.address(), pointer.record_kind())));
            }
            if !reader.take_gone() || self.are_current(&list) {
                return found;
            }
        }
    }
}

impl Streak {
    fn of((run, left): (usize, Range<usize>)) -> Self {
        Self { run, left, key: 0..0, is_first: true }
    }

    /// Takes up to `count` records, and stops before the first one that is not the newest of its key.
    #[inline]
    fn take_newest(&mut self, list: &List, direction: Direction, count: usize, out: &mut Vec<Address>) {
        if self.left.is_empty() || !self.key.is_empty() {
            return;
        }
        let (run, before) = (&*list[self.run], out.len());
        let newest = |record| {
            Some(run.pointer(record)).filter(|pointer| !pointer.same_as_before()).map(EntryPointer::address)
        };
        if direction == Direction::Forward {
            out.extend(self.left.clone().take(count).map_while(newest));
            self.left.start += out.len() - before;
            prefetch_all(&run.pointers[self.left.start..self.left.end.min(self.left.start + POINTERS_AHEAD)]);
        } else {
            out.extend(self.left.clone().rev().take(count).map_while(newest));
            self.left.end -= out.len() - before;
            prefetch_all(
                &run.pointers
                    [self.left.start.max(self.left.end.saturating_sub(POINTERS_AHEAD))..self.left.end],
            );
        }
        #[cfg(any(test, feature = "sim"))]
        (before..out.len()).for_each(|_| crate::env::sim::steps::count());
        self.is_first &= out.len() == before;
    }

    #[inline(always)]
    fn next(&mut self, list: &List, direction: Direction) -> Option<Row> {
        let (record, is_new) = next_of_one(list, self.run, &mut self.left, &mut self.key, direction)?;
        let is_first = std::mem::take(&mut self.is_first);
        Some(row(list, self.run, record, !is_new && !is_first, false))
    }
}

impl Cursor {
    /// The next version, or `None` at the end.
    ///
    /// # Errors
    ///
    /// [`Stale`], now and on all later calls, if the next key is unknown because the runs were merged and
    /// their entries have moved since.
    #[inline(always)]
    pub(crate) fn next<K: Keys>(&mut self, runs: &RunList, keys: &K) -> Result<Option<Row>, Stale> {
        match self.streak.next(&self.list, self.direction) {
            Some(row) => Ok(Some(row)),
            None => self.next_of_many(runs, keys),
        }
    }

    /// The same cursor for a long use. A guard would occupy one of the few fast slots of its thread.
    pub(crate) fn detached(self) -> Self {
        Self { list: Guard::from_inner(Guard::into_inner(self.list)), ..self }
    }

    /// Appends the newest version of each of the next `count` keys.
    pub(crate) fn fill<K: Keys>(
        &mut self,
        runs: &RunList,
        keys: &K,
        count: usize,
        out: &mut Vec<Address>,
    ) -> Filled {
        let end = out.len() + count;
        loop {
            self.streak.take_newest(&self.list, self.direction, end - out.len(), out);
            if out.len() == end {
                return Filled::More;
            }
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            match self.next(runs, keys) {
                Ok(None) => return Filled::End,
                Ok(Some(row)) if !row.is_uncertain => {
                    out.extend((!row.same_key_as_before).then_some(row.address))
                }
                Ok(Some(_)) | Err(Stale) => return Filled::Unsure,
            }
        }
    }

    #[inline(never)]
    fn next_of_many<K: Keys>(&mut self, runs: &RunList, keys: &K) -> Result<Option<Row>, Stale> {
        if self.given == self.versions.len() {
            self.versions.clear();
            self.given = 0;
            let Some(iterator) = &mut self.iterator else { return Ok(None) };
            if let Some(streak) = iterator.streak(&self.list) {
                self.streak = Streak::of(streak);
                return Ok(self.streak.next(&self.list, self.direction));
            }
            while let Err(unreadable) = iterator.next(&self.list, keys, &mut self.versions) {
                pass(iterator, unreadable, &self.list, runs)?;
            }
            self.is_new_key = true;
        }
        let Some(RunVersions { run, records, is_uncertain }) = self.versions.get_mut(self.given) else {
            return Ok(None);
        };
        let row = row(&self.list, *run, records.start, !self.is_new_key, *is_uncertain);
        records.start += 1;
        if records.start == records.end {
            self.given += 1;
        }
        self.is_new_key = false;
        Ok(Some(row))
    }

    /// The addresses of about the next `count` versions, for prefetching. Does not advance the cursor.
    pub(crate) fn ahead(&self, count: usize) -> impl Iterator<Item = Address> {
        let only = Some((self.streak.run, self.streak.left.clone())).filter(|(_, left)| !left.is_empty());
        only.into_iter().chain(self.iterator.iter().flat_map(MergingIterator::rests)).flat_map(
            move |(run, left)| {
                (0..self.share(run, count).min(left.len())).map(move |step| {
                    let record = if self.direction == Direction::Forward {
                        left.start + step
                    } else {
                        left.end - 1 - step
                    };
                    self.list[run].pointer(record).address()
                })
            },
        )
    }

    /// The prefetch distance for a run, if it is `count` for the largest run. A small run supplies few keys.
    #[inline]
    fn share(&self, run: usize, count: usize) -> usize {
        match self.list[run].len() {
            length if length >= self.largest / 4 => count,
            length if length >= self.largest / 64 => count / 4,
            _ => 0,
        }
    }

    /// The address `distance` versions ahead in the leading run; 0 is the next version. A caller that
    /// prefetches it once for each row has prefetched every row before it reads it.
    #[inline]
    pub(crate) fn at_distance(&self, distance: usize) -> Option<Address> {
        let (run, left) = self.leading();
        let distance = if self.iterator.is_some() { self.share(run, distance) } else { distance };
        if distance >= left.len() {
            return None;
        }
        let record = match self.direction {
            Direction::Forward => left.start + distance,
            Direction::Backward => left.end - 1 - distance,
        };
        Some(self.list[run].pointer(record).address())
    }

    /// How many runs it merges; 0 if the range lies in one run.
    pub(crate) fn merged_runs(&self) -> usize {
        self.iterator.iter().flat_map(MergingIterator::rests).count()
    }

    /// Whether no new run that `view` needs has a record in `start..end`. A run is new if the cursor does not
    /// have it.
    pub(crate) fn is_all_between<K: Keys>(
        &self,
        runs: &RunList,
        view: &View,
        keys: &K,
        (start, end): (&[u8], &[u8]),
    ) -> bool {
        let reader = SeekReader::new(keys);
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        let list = runs.list();
        let mut new_runs = list.iter().filter(|run| run.is_seen_at(Some(view)) && !contains(&self.list, run));
        new_runs.all(|run| run.range(bounds.0, bounds.1, &reader).is_empty()) && !reader.take_gone()
    }

    /// Rechecks a row of this cursor whose segment is gone. Updates its address, so that the caller's retry
    /// loop ends.
    pub(crate) fn recheck(&self, runs: &RunList, row: &mut Row) -> Recheck {
        let Some(run) = usize::try_from(row.run).ok().and_then(|run| self.list.get(run)) else {
            return Recheck::Stale;
        };
        let address = run.pointer(row.record).address();
        if address != row.address {
            row.address = address;
            return Recheck::Moved;
        }
        if runs.is_current(run) { Recheck::Dead } else { Recheck::Stale }
    }

    #[inline]
    fn leading(&self) -> (usize, Range<usize>) {
        let Streak { run, left, .. } = &self.streak;
        match self.iterator.as_ref().and_then(MergingIterator::leading) {
            None => (*run, left.clone()),
            Some(rest) if left.is_empty() => rest,
            Some((_, rest)) => (*run, left.start.min(rest.start)..left.end.max(rest.end)),
        }
    }
}

/// The next record of a single run, and whether it is the first version of its key.
#[inline(always)]
fn next_of_one(
    list: &List,
    run: usize,
    left: &mut Range<usize>,
    key: &mut Range<usize>,
    direction: Direction,
) -> Option<(usize, bool)> {
    if direction == Direction::Forward {
        let record = left.next()?;
        return Some((record, !list[run].pointer(record).same_as_before()));
    }
    if let Some(record) = key.next() {
        return Some((record, false));
    }
    if left.start == left.end {
        return None;
    }
    *key = list[run].versions(left.end - 1, left);
    left.end = key.start;
    key.next().map(|record| (record, true))
}

#[inline]
fn row(list: &List, run: usize, record: usize, same_key_as_before: bool, is_uncertain: bool) -> Row {
    let pointer = list[run].pointer(record);
    Row {
        address: pointer.address(),
        // A tombstone with an uncertain key must not delete this key.
        record_kind: if is_uncertain { RecordKind::Value } else { pointer.record_kind() },
        same_key_as_before,
        is_uncertain,
        run: u32::try_from(run).expect("a list is short"),
        record,
    }
}

/// Handles a record that cannot be compared: skips it if it is known to be dead, and defers it if it is
/// damaged.
fn pass(
    iterator: &mut MergingIterator,
    unreadable: UnreadableHead,
    list: &List,
    runs: &RunList,
) -> Result<(), Stale> {
    match unreadable.missing {
        Missing::Damaged => iterator.defer(list, unreadable),
        Missing::Gone if !runs.is_current(&list[iterator.run_of(unreadable)]) => return Err(Stale),
        Missing::Gone => iterator.skip(list, unreadable),
    }
    Ok(())
}
