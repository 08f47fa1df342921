//! The merging iterator: yields the keys of several sources in order, each with all its versions. Scans and
//! merges both use this iterator.
//!
//! The algorithm is a k-way merge. Each source has a *head*, which stands at its next key. The heads lie in a
//! short sorted array. Each call of `next` takes three steps:
//!
//! 1. It advances the heads that the previous call has *taken*, and sorts each of them in again, with one
//!    pass of insertion sort.
//! 2. It takes the first head, and all other heads with the same key.
//! 3. It yields the versions of that key from the taken heads.
//!
//! The array is sorted by integers and not by keys, by offset-value coding. A key is cut into *columns* of
//! twelve bytes. The *rank* of a head has the first column in which its key differs from the last key that
//! was yielded, and the bytes of that column. A key that differs in a later column is nearer to the last key,
//! so it comes first. Heads with equal ranks *tie*, and go on to their next columns. Front coding gives the
//! column of a new key without a comparison, so long common prefixes cost nothing.
//!
//! For example, with columns of two bytes, after the key `aa bb cc`:
//!
//! ```text
//! key of the head   rank           order
//! aa bb dd          column 2, dd   first, because it differs latest
//! aa cc aa          column 1, cc   second
//! aa dd aa          column 1, dd   third, because dd > cc
//! ```
//!
//! If heads tie in the whole stored part of their long keys, the iterator reads their whole keys from the
//! log. If that fails, `next` reports the key alone as an `UnreadableKey`.
//!
//! Before each `next`, a scan may ask for a *streak*: many keys of one source that precede those of all other
//! sources. The scan then reads these records itself, and the iterator continues after them.
//!
//! Invariants:
//! - The heads that are not taken are sorted by their ranks.
//! - The ranks of these heads are valid relative to the last key. A head that loses to a key in some column
//!   has that column in its rank, so it needs no new rank when that key is yielded.

use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::ops::Range;

use pentad_core::draft::End;

use crate::index::ordered::run::{KeyDecoder, Keys, Missing, Source, Sources, Target, is_long, shared};

/// If a run has this many times the records of all other sources, its keys come in long streaks. One seek for
/// the next key of the other sources then saves many comparisons.
const STREAK_RATIO: usize = 8;
/// The bytes of a key that a rank holds.
const COLUMN_BYTES: usize = 12;

/// The order of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Ascending.
    Forward,
    /// Descending. The versions of a key still come newest first.
    Backward,
}

impl From<End> for Direction {
    #[inline]
    fn from(end: End) -> Self {
        match end {
            End::Front => Self::Forward,
            End::Back => Self::Backward,
        }
    }
}

impl Direction {
    pub(crate) fn reversed(self) -> Self {
        match self {
            Self::Forward => Self::Backward,
            Self::Backward => Self::Forward,
        }
    }

    /// Turns an ascending comparison of two keys into their order in this direction.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn order(self, ascending: Ordering) -> Ordering {
        if self == Self::Forward { ascending } else { ascending.reverse() }
    }
}

/// Adjacent records of one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) source: usize,
    pub(crate) records: Range<usize>,
}

impl Slice {
    /// The record that comes next. The slice must not be empty.
    #[cfg_attr(optimized, inline(always))]
    fn front(&self, direction: Direction) -> usize {
        if direction == Direction::Forward { self.records.start } else { self.records.end - 1 }
    }

    /// Removes and returns the records that come before a position.
    #[cfg_attr(optimized, inline(always))]
    fn take_until(&mut self, position: usize, direction: Direction) -> Self {
        let records = match direction {
            Direction::Forward => {
                let old_start = std::mem::replace(&mut self.records.start, position);
                old_start..position
            }
            Direction::Backward => {
                let old_end = std::mem::replace(&mut self.records.end, position);
                position..old_end
            }
        };
        Self { source: self.source, records }
    }

    /// Removes the records up to the far end of `skipped`.
    pub(crate) fn skip(&mut self, skipped: &Range<usize>, direction: Direction) {
        let end = if direction == Direction::Forward { skipped.end } else { skipped.start };
        self.take_until(end.max(self.records.start).min(self.records.end), direction);
    }

    /// Removes and returns the versions of the next key. The slice must not be empty.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn take_key(&mut self, sources: &Sources, direction: Direction) -> Self {
        let versions = sources.get(self.source).versions(self.front(direction), &self.records);
        let end = if direction == Direction::Forward { versions.end } else { versions.start };
        self.take_until(end, direction)
    }
}

/// The versions of a long key that the iterator cannot order, because it cannot read the whole key.
#[derive(Debug)]
pub(crate) struct UnreadableKey {
    pub(crate) cause: Missing,
    pub(crate) versions: Slice,
}

/// The remaining records of one source, and the key of the next one.
#[derive(Debug)]
struct Head {
    rest: Slice,
    /// Holds the stored part of the key at which the head stands.
    decoder: KeyDecoder,
    /// The number of a record and its whole key, once a tie has needed that key.
    long_key: Option<(usize, Vec<u8>)>,
}

/// The sort key of a head. Comparing ranks needs no branch.
///
/// | bytes, from the highest | contents |
/// | --- | --- |
/// | 1 | the number of the column, inverted |
/// | 12 | the column, padded with zeros; inverted in a backward iterator |
/// | 1 | its length without the padding; inverted likewise |
/// | 2 | the number of the head |
///
/// The inversions make the smallest rank come first in both directions. Among equal keys, the number of the
/// head puts the newest source first.
#[derive(Clone, Copy, Debug)]
struct Rank(u128);

impl Rank {
    const HEAD_MASK: u128 = 0xffff;
    const COLUMN_SHIFT: u32 = 120;
    const LENGTH_SHIFT: u32 = 16;
    /// The bits of the column and its length.
    const VALUE_MASK: u128 = (1 << Self::COLUMN_SHIFT) - 1 - Self::HEAD_MASK;

    /// The rank of a key in a column. The first column begins after `prefix_len` bytes.
    #[cfg_attr(optimized, inline(always))]
    fn new(key: &KeyDecoder, prefix_len: usize, column: usize, head: usize, direction: Direction) -> Self {
        let depth = prefix_len + column * COLUMN_BYTES;
        let length = key.key().len().saturating_sub(depth).min(COLUMN_BYTES);
        // Keep the first twelve of sixteen bytes, and put them above the length.
        let bytes = key.double_word(depth) >> 32 << (Self::LENGTH_SHIFT + 8);
        let mut value = bytes | (length as u128) << Self::LENGTH_SHIFT;
        if direction == Direction::Backward {
            value ^= Self::VALUE_MASK;
        }
        let inverted_column = (!column as u128) << Self::COLUMN_SHIFT;
        Self(inverted_column | value | head as u128)
    }

    #[cfg_attr(optimized, inline(always))]
    fn head(self) -> usize {
        (self.0 & Self::HEAD_MASK) as usize
    }

    #[cfg_attr(optimized, inline(always))]
    fn column(self) -> usize {
        (!self.0 >> Self::COLUMN_SHIFT) as usize
    }

    /// Whether both ranks are equal apart from the numbers of their heads.
    #[cfg_attr(optimized, inline(always))]
    fn ties(self, other: Self) -> bool {
        self.0 ^ other.0 <= Self::HEAD_MASK
    }
}

/// One pass of insertion sort: moves the first rank to its position among the others, which are sorted. The
/// pass always runs to the end, so it has no branch to mispredict.
#[cfg_attr(optimized, inline(always))]
fn insert_first(order: &mut [Rank]) {
    // Each step writes the smaller of two ranks, and carries the greater one forward.
    let mut greatest = order[0].0;
    for place in 1..order.len() {
        let other = order[place].0;
        order[place - 1].0 = select_unpredictable(other < greatest, other, greatest);
        greatest = select_unpredictable(other < greatest, greatest, other);
    }
    order[order.len() - 1].0 = greatest;
}

/// The number of sorted ranks that tie with the first one.
#[cfg_attr(optimized, inline(always))]
fn count_tied(order: &[Rank]) -> usize {
    order.iter().take_while(|rank| rank.ties(order[0])).count()
}

/// Merges slices of several sources into one sequence of keys.
#[derive(Debug)]
pub(crate) struct MergingIterator {
    direction: Direction,
    /// All keys have this many bytes in common.
    prefix_len: usize,
    /// The heads by number, newest source first. They never move.
    heads: Vec<Head>,
    /// The sorted array: the ranks of the heads that have not ended. A *place* is a position in this array.
    order: Vec<Rank>,
    /// This many heads at the front of `order` have yielded records, and need their next keys.
    taken: usize,
}

impl MergingIterator {
    /// Merges slices, newest first, whose keys have a common prefix of at least this length.
    pub(crate) fn new(slices: impl Iterator<Item = Slice>, prefix_len: usize, direction: Direction) -> Self {
        let heads =
            Vec::from_iter(slices.map(|rest| Head { rest, decoder: KeyDecoder::default(), long_key: None }));
        assert!(heads.len() as u128 <= Rank::HEAD_MASK, "a list has a few dozen runs");
        // All heads begin as taken, so that the first call reads their keys and gives them real ranks.
        let order = (0..heads.len()).map(|head| Rank(head as u128)).collect();
        Self { direction, prefix_len, order, taken: heads.len(), heads }
    }

    /// The remaining records of each source. The source that has given the last records comes first.
    pub(crate) fn rests(&self) -> impl Iterator<Item = &Slice> {
        self.order.iter().map(|rank| &self.heads[rank.head()].rest)
    }

    /// The stored part of the key of the last [`Self::next`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn key(&self) -> &[u8] {
        self.heads[self.order[0].head()].decoder.key()
    }

    /// The versions of the next key in its newest source. Appends those in other sources to `older`, newest
    /// first.
    ///
    /// # Errors
    ///
    /// If the order depends on an unavailable long key. The error has its records in one source, `older` is
    /// unchanged, and the iterator can continue.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next(
        &mut self,
        sources: &Sources,
        keys: &dyn Keys,
        older: &mut Vec<Slice>,
    ) -> Result<Option<Slice>, UnreadableKey> {
        self.advance(sources);
        match self.order[..] {
            [] => return Ok(None),
            [first, second, ..] if first.ties(second) => self.break_tie(sources, keys, older)?,
            _ => self.taken = 1,
        }
        Ok(Some(self.take_key(0, sources)))
    }

    /// Removes and returns the versions of the next key of the head at `place`.
    #[cfg_attr(optimized, inline(always))]
    fn take_key(&mut self, place: usize, sources: &Sources) -> Slice {
        self.heads[self.order[place].head()].rest.take_key(sources, self.direction)
    }

    /// Skips the records of `source` up to the far end of `skipped`, if that source has yielded the last
    /// records.
    pub(crate) fn skip(&mut self, source: usize, skipped: &Range<usize>) {
        for rank in &self.order[..self.taken] {
            let rest = &mut self.heads[rank.head()].rest;
            if rest.source == source {
                rest.skip(skipped, self.direction);
            }
        }
    }

    /// Takes a streak from one run. Returns `None` unless that streak is probably long enough to pay for a
    /// seek.
    #[inline]
    pub(crate) fn streak(&mut self, sources: &Sources) -> Option<Slice> {
        self.advance(sources);
        let first = *self.order.first()?;
        let rest = &self.heads[first.head()].rest;
        let Some(&second) = self.order.get(1) else {
            // Only one source is left, so all its records form the streak.
            self.order.clear();
            return Some(rest.clone());
        };
        if first.ties(second) {
            return None;
        }
        let records = &rest.records;
        let outweighs = |other_records: usize| records.len() >= STREAK_RATIO * other_records;
        // The comparison with the second head alone usually saves the sum over all heads.
        if !outweighs(self.heads[second.head()].rest.records.len()) {
            return None;
        }
        if !outweighs(self.rests().skip(1).map(|rest| rest.records.len()).sum()) {
            return None;
        }
        let Source::Run(run) = sources.get(rest.source) else { return None };

        // The streak ends at the next key of the other sources. Ranks do not order the heads that tie for the
        // second place, so compare their keys.
        let tied = self.order[1..].iter().take_while(|rank| rank.ties(second));
        let tied_keys = tied.map(|rank| self.heads[rank.head()].decoder.key());
        let key = tied_keys.min_by(|one, other| self.direction.order(one.cmp(other)))?;
        // In a damaged run the seek may return any position. The limits ensure that the streak has a record.
        let position = match self.direction {
            Direction::Forward => {
                run.seek_from(records.start + 1, Target { key, is_after: false }).min(records.end)
            }
            Direction::Backward => {
                run.seek(Target { key, is_after: true }).clamp(records.start, records.end - 1)
            }
        };
        self.taken = 1;
        Some(self.heads[first.head()].rest.take_until(position, self.direction))
    }

    /// Moves each taken head to its next key, and inserts it among the sorted heads again.
    #[cfg_attr(optimized, inline(always))]
    fn advance(&mut self, sources: &Sources) {
        while self.taken > 0 {
            self.taken -= 1;
            let order = &mut self.order[self.taken..];
            let head = order[0].head();
            let Head { rest, decoder, .. } = &mut self.heads[head];
            if rest.records.is_empty() {
                self.order.remove(self.taken);
                continue;
            }
            // The decoder of a taken head holds the last key that was yielded, or the empty key at the start.
            // So the bytes that the new key shares with that key give its column.
            let shared_bytes =
                sources.get(rest.source).decode_and_compare(rest.front(self.direction), decoder);
            let column = shared_bytes.saturating_sub(self.prefix_len) / COLUMN_BYTES;
            order[0] = Rank::new(decoder, self.prefix_len, column, head, self.direction);
            insert_first(order);
        }
    }

    /// Among the heads that tie for the first place, takes those with the first key. Appends the versions in
    /// all but the first of them to `older`.
    fn break_tie(
        &mut self,
        sources: &Sources,
        keys: &dyn Keys,
        older: &mut Vec<Slice>,
    ) -> Result<(), UnreadableKey> {
        let mut tied = count_tied(&self.order);
        let mut column = self.order[0].column();
        if tied == 2 {
            // One comparison of two keys costs less than a rank for each of their equal columns.
            let key = self.key();
            let other = self.heads[self.order[1].head()].decoder.key();
            let equal_bytes = shared(key, other);
            let are_stored_parts_equal = equal_bytes == key.len().max(other.len());
            if are_stored_parts_equal && !is_long(key) {
                self.taken = 2;
                older.push(self.take_key(1, sources));
                return Ok(());
            }
            // Skip the columns in which both keys are equal. Stop at the last of them, because the loop below
            // advances `column` before it compares.
            let equal_columns = equal_bytes.saturating_sub(self.prefix_len) / COLUMN_BYTES;
            column = column.max(equal_columns.saturating_sub(1));
        }
        // Tied keys that end within their column are equal. Otherwise the next column decides.
        while tied > 1 && self.key().len() >= self.prefix_len + (column + 1) * COLUMN_BYTES {
            column += 1;
            tied = self.sort_tied_by_column(tied, column);
        }
        self.taken = tied;
        if tied == 1 {
            return Ok(());
        }
        // The stored parts are equal, but long keys may differ after them.
        if is_long(self.key()) {
            self.read_long_keys(sources, keys)?;
            self.keep_first_long_key();
        }
        older.extend((1..self.taken).map(|place| self.take_key(place, sources)));
        Ok(())
    }

    /// Ranks the first `tied` heads by `column`, and sorts them. Returns how many still tie for the first
    /// place.
    #[inline]
    fn sort_tied_by_column(&mut self, tied: usize, column: usize) -> usize {
        let order = &mut self.order[..tied];
        for place in (0..tied).rev() {
            let head = order[place].head();
            order[place] =
                Rank::new(&self.heads[head].decoder, self.prefix_len, column, head, self.direction);
            insert_first(&mut order[place..]);
        }
        count_tied(order)
    }

    /// Reduces the taken heads to those with the first whole key. These heads and the other heads each stay
    /// in the order of their ranks.
    fn keep_first_long_key(&mut self) {
        let key = |rank: Rank| self.heads[rank.head()].long_key.as_ref().map(|(_, key)| key);
        let tied = &mut self.order[..self.taken];
        // The first `self.taken` places collect the heads with the first key so far.
        self.taken = 1;
        for place in 1..tied.len() {
            match self.direction.order(key(tied[place]).cmp(&key(tied[0]))) {
                Ordering::Less => self.taken = 1,
                Ordering::Equal => self.taken += 1,
                Ordering::Greater => continue,
            }
            tied.swap(self.taken - 1, place);
        }
        // The swaps have disordered the other heads.
        self.order[self.taken..].sort_unstable_by_key(|rank| rank.0);
    }

    /// Reads the whole keys of the taken heads from the log. If a key is unreadable, takes only that key.
    #[cold]
    fn read_long_keys(&mut self, sources: &Sources, keys: &dyn Keys) -> Result<(), UnreadableKey> {
        for place in 0..self.taken {
            let Head { rest, long_key, .. } = &mut self.heads[self.order[place].head()];
            let record = rest.front(self.direction);
            let is_cached = long_key.as_ref().is_some_and(|(cached_record, _)| *cached_record == record);
            if is_cached {
                continue;
            }
            match sources.get(rest.source).long_key(record, keys) {
                Ok(key) => *long_key = Some((record, key)),
                Err(cause) => return Err(self.take_unreadable(place, cause, sources, keys)),
            }
        }
        Ok(())
    }

    /// Takes the unreadable key of the head at `place`. If its entries are gone, also skips the adjacent keys
    /// whose entries are gone.
    fn take_unreadable(
        &mut self,
        place: usize,
        cause: Missing,
        sources: &Sources,
        keys: &dyn Keys,
    ) -> UnreadableKey {
        let record = self.heads[self.order[place].head()].rest.front(self.direction);
        // Make this head the only taken head, and sort the others again.
        self.order.swap(0, place);
        self.order[1..].sort_unstable_by_key(|rank| rank.0);
        self.taken = 1;
        let versions = self.take_key(0, sources);
        if cause == Missing::Gone
            && let Some(gone) = sources.get(versions.source).gone_around(record, keys)
        {
            self.skip(versions.source, &gone);
        }
        UnreadableKey { cause, versions }
    }
}
