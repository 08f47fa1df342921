//! The merging iterator: yields the keys of several sources in order, each with all its versions.
//!
//! Invariant: the heads that are not taken are sorted by their ranks.

use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::ops::Range;

use crate::index::ordered::run::{KeyDecoder, Keys, Missing, Source, Sources, Target, is_long, shared};

/// If a run has this many times the records of all other sources, a seek for their next key saves comparisons.
const STREAK_RATIO: usize = 8;
/// A local prefix leaves this many common bytes to the ranks, so that it serves more keys.
const PREFIX_SLACK: usize = 6;

/// The order of the keys.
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
            Direction::Forward => std::mem::replace(&mut self.records.start, position)..position,
            Direction::Backward => position..std::mem::replace(&mut self.records.end, position),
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
        self.take_until(
            if direction == Direction::Forward { versions.end } else { versions.start },
            direction,
        )
    }
}

/// The remaining records of one source, and the key of the next one.
#[derive(Debug)]
struct Head {
    rest: Slice,
    decoder: KeyDecoder,
    /// The whole key of a record, once a tie has needed it.
    long_key: Option<(usize, Vec<u8>)>,
}

/// Fourteen bytes of a head's key after the common prefix, and the number of the head. Ranks ascend in the
/// direction of the iterator, and sorting them needs no branch.
#[derive(Clone, Copy, Debug)]
struct Rank(u128);

impl Rank {
    const HEAD: u128 = 0xffff;

    #[cfg_attr(optimized, inline(always))]
    fn new(word: u128, head: usize) -> Self {
        Self(word & !Self::HEAD | head as u128)
    }

    #[cfg_attr(optimized, inline(always))]
    fn head(self) -> usize {
        (self.0 & Self::HEAD) as usize
    }

    #[cfg_attr(optimized, inline(always))]
    fn ties(self, other: Self) -> bool {
        self.0 ^ other.0 <= Self::HEAD
    }
}

/// The bytes that ranks leave out.
#[derive(Debug)]
struct Prefix {
    /// All keys have this many bytes in common.
    common_len: usize,
    /// A longer prefix of the next keys, or nothing. Without it, all keys below `tenant/007/user/` would tie.
    local: Vec<u8>,
}

impl Prefix {
    /// Keys without the local prefix follow those with it, so they share the last rank.
    #[cfg_attr(optimized, inline(always))]
    fn rank(&self, decoder: &KeyDecoder, head: usize, direction: Direction) -> Rank {
        if !self.begins(decoder.key()) {
            return Rank::new(u128::MAX, head);
        }
        let word = decoder.double_word(self.common_len.max(self.local.len()));
        Rank::new(if direction == Direction::Forward { word } else { !word }, head)
    }

    #[cfg_attr(optimized, inline(always))]
    fn begins(&self, key: &[u8]) -> bool {
        self.local.is_empty() || key.starts_with(&self.local)
    }
}

#[derive(Debug)]
pub(crate) struct MergingIterator {
    direction: Direction,
    prefix: Prefix,
    heads: Vec<Head>,
    /// The heads that have not ended.
    order: Vec<Rank>,
    /// This many heads at the front have given records, and need their next keys.
    taken: usize,
}

impl MergingIterator {
    /// Merges slices, newest first, whose keys have a common prefix of at least this length.
    pub(crate) fn new(slices: impl Iterator<Item = Slice>, prefix_len: usize, direction: Direction) -> Self {
        let heads =
            Vec::from_iter(slices.map(|rest| Head { rest, decoder: KeyDecoder::default(), long_key: None }));
        assert!(heads.len() as u128 <= Rank::HEAD, "a list has a few dozen runs");
        let order = (0..heads.len()).map(|head| Rank::new(0, head)).collect();
        let prefix = Prefix { common_len: prefix_len, local: Vec::new() };
        Self { direction, prefix, order, taken: heads.len(), heads }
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

    /// The versions of the next key in its newest source. Appends those in other sources to `older`, newest first.
    ///
    /// # Errors
    ///
    /// If the order depends on an unavailable long key. The error has its records, and the iterator can continue.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next(
        &mut self,
        sources: &Sources,
        keys: &dyn Keys,
        older: &mut Vec<Slice>,
    ) -> Result<Option<Slice>, (Missing, Slice)> {
        self.advance(sources);
        match self.order[..] {
            [] => return Ok(None),
            [first, second, ..] if first.ties(second) => self.break_tie(sources, keys, older)?,
            _ => self.taken = 1,
        }
        Ok(Some(self.take_key(0, sources)))
    }

    #[cfg_attr(optimized, inline(always))]
    fn take_key(&mut self, place: usize, sources: &Sources) -> Slice {
        self.heads[self.order[place].head()].rest.take_key(sources, self.direction)
    }

    /// See [`Slice::skip`]. Affects only a source that has given the last records.
    pub(crate) fn skip(&mut self, source: usize, skipped: &Range<usize>) {
        for rank in &self.order[..self.taken] {
            let rest = &mut self.heads[rank.head()].rest;
            if rest.source == source {
                rest.skip(skipped, self.direction);
            }
        }
    }

    /// Takes the next records at once, if one source probably has many of them.
    #[inline]
    pub(crate) fn streak(&mut self, sources: &Sources) -> Option<Slice> {
        self.advance(sources);
        let first = *self.order.first()?;
        let rest = &self.heads[first.head()].rest;
        let Some(&second) = self.order.get(1) else {
            self.order.clear();
            return Some(rest.clone());
        };
        let records = &rest.records;
        if first.ties(second)
            || records.len() < STREAK_RATIO * self.heads[second.head()].rest.records.len()
            || records.len()
                < STREAK_RATIO * self.rests().skip(1).map(|rest| rest.records.len()).sum::<usize>()
            || self.order.get(2).is_some_and(|third| second.ties(*third))
        {
            return None;
        }
        let Source::Run(run) = sources.get(rest.source) else { return None };
        let key = self.heads[second.head()].decoder.key();
        // With damaged keys the seek may return any position, and the streak must still advance.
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

    /// Sorts the taken heads in again, by their next keys.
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
            sources.get(rest.source).decode(rest.front(self.direction), decoder);
            let mut greatest = self.prefix.rank(decoder, head, self.direction).0;
            for place in 1..order.len() {
                let other = order[place].0;
                order[place - 1].0 = select_unpredictable(other < greatest, other, greatest);
                greatest = select_unpredictable(other < greatest, greatest, other);
            }
            order[order.len() - 1].0 = greatest;
        }
    }

    /// Among the heads with the first rank, takes those with the first key.
    fn break_tie(
        &mut self,
        sources: &Sources,
        keys: &dyn Keys,
        older: &mut Vec<Slice>,
    ) -> Result<(), (Missing, Slice)> {
        // Most ties are two versions of one key.
        let key = self.key();
        if self.tied() == 2 && !is_long(key) && key == self.heads[self.order[1].head()].decoder.key() {
            self.taken = 2;
            older.push(self.take_key(1, sources));
            return Ok(());
        }
        self.renew_prefix();
        self.taken = self.tied();
        self.keep_first_by(|head| head.decoder.key());
        if self.taken > 1 && is_long(self.key()) {
            self.read_long_keys(sources, keys)?;
            self.keep_first_by(|head| head.long_key.as_ref().map_or(&[], |(_, key)| key));
        }
        older.extend((1..self.taken).map(|place| self.take_key(place, sources)));
        Ok(())
    }

    /// The number of heads with the first rank.
    fn tied(&self) -> usize {
        self.order.iter().take_while(|rank| rank.ties(self.order[0])).count()
    }

    /// Ranks all heads anew if they have passed the local prefix, or if most of them tie with different keys.
    fn renew_prefix(&mut self) {
        let tied = self.tied();
        let key = |rank: &Rank| self.heads[rank.head()].decoder.key();
        let first = key(&self.order[0]);
        let is_passed = !self.prefix.begins(first);
        if !is_passed && (tied < 3 || 2 * tied <= self.order.len()) {
            return;
        }
        let common =
            self.order[1..tied].iter().fold(first.len(), |len, rank| shared(&first[..len], key(rank)));
        if !is_passed && common == first.len() {
            return;
        }
        self.prefix.local.clear();
        // Two heads compare their keys faster than they renew a prefix.
        if tied >= 3 && common > self.prefix.common_len + PREFIX_SLACK && common < first.len() {
            self.prefix.local.extend_from_slice(&first[..common - PREFIX_SLACK]);
        }
        for rank in &mut self.order {
            *rank = self.prefix.rank(&self.heads[rank.head()].decoder, rank.head(), self.direction);
        }
        self.order.sort_unstable_by_key(|rank| rank.0);
    }

    /// Reduces the taken heads to those with the first key. Both groups stay in the order of their ranks.
    #[inline]
    fn keep_first_by(&mut self, key: impl Fn(&Head) -> &[u8]) {
        let key = |rank: Rank| key(&self.heads[rank.head()]);
        let tied = &mut self.order[..self.taken];
        self.taken = 1;
        for place in 1..tied.len() {
            match self.direction.order(key(tied[place]).cmp(key(tied[0]))) {
                Ordering::Less => self.taken = 1,
                Ordering::Equal => self.taken += 1,
                Ordering::Greater => continue,
            }
            tied.swap(self.taken - 1, place);
        }
        self.order[self.taken..].sort_unstable_by_key(|rank| rank.0);
    }

    #[cold]
    fn read_long_keys(&mut self, sources: &Sources, keys: &dyn Keys) -> Result<(), (Missing, Slice)> {
        for place in 0..self.taken {
            let Head { rest, long_key, .. } = &mut self.heads[self.order[place].head()];
            let record = rest.front(self.direction);
            if long_key.as_ref().is_some_and(|(known, _)| *known == record) {
                continue;
            }
            match sources.get(rest.source).long_key(record, keys) {
                Ok(key) => *long_key = Some((record, key)),
                Err(missing) => {
                    self.order.swap(0, place);
                    self.order[1..].sort_unstable_by_key(|rank| rank.0);
                    self.taken = 1;
                    let versions = self.take_key(0, sources);
                    if missing == Missing::Gone
                        && let Some(gone) = sources.get(versions.source).gone_around(record, keys)
                    {
                        self.skip(versions.source, &gone);
                    }
                    return Err((missing, versions));
                }
            }
        }
        Ok(())
    }
}
