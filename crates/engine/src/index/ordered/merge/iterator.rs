//! The merging iterator: yields the keys of several sources in order, each with all its versions.
//!
//! Invariant: the heads that are not taken are sorted by their stored keys, and equal ones newest first.

use std::cmp::Ordering;
use std::ops::Range;

use crate::index::ordered::run::{KeyDecoder, Keys, Missing, Source, Sources, Target, is_long};

/// If a run has this many times the records of the next source, a seek for that source's key saves comparisons.
const STREAK_RATIO: usize = 16;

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

    #[inline(always)]
    fn order(self, ascending: Ordering) -> Ordering {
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
    #[inline(always)]
    fn front(&self, direction: Direction) -> usize {
        if direction == Direction::Forward { self.records.start } else { self.records.end - 1 }
    }

    /// Removes and returns the records that come before a position.
    #[inline(always)]
    fn take_until(&mut self, position: usize, direction: Direction) -> Self {
        let records = match direction {
            Direction::Forward => std::mem::replace(&mut self.records.start, position)..position,
            Direction::Backward => position..std::mem::replace(&mut self.records.end, position),
        };
        Self { source: self.source, records }
    }

    /// Removes and returns the versions of the next key. The slice must not be empty.
    #[inline(always)]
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
    /// The key after the common prefix, as a number that ascends in the direction of the iterator.
    rank: u128,
    /// The whole key of a record, once a tie has needed it.
    long_key: Option<(usize, Vec<u8>)>,
}

#[derive(Debug)]
pub(crate) struct MergingIterator {
    direction: Direction,
    prefix_len: usize,
    heads: Vec<Head>,
    /// The numbers of the heads that have not ended.
    order: Vec<usize>,
    /// This many heads at the front have given records, and need their next keys.
    taken: usize,
}

impl MergingIterator {
    /// Merges slices, newest first, whose keys have a common prefix of at least this length.
    pub(crate) fn new(slices: impl Iterator<Item = Slice>, prefix_len: usize, direction: Direction) -> Self {
        let head = |rest| Head { rest, decoder: KeyDecoder::default(), rank: 0, long_key: None };
        let heads = Vec::from_iter(slices.map(head));
        Self { direction, prefix_len, order: (0..heads.len()).collect(), taken: heads.len(), heads }
    }

    /// The remaining records of each source. The source that has given the last records comes first.
    pub(crate) fn rests(&self) -> impl Iterator<Item = &Slice> {
        self.order.iter().map(|head| &self.heads[*head].rest)
    }

    /// The stored part of the key of the last [`Self::next`].
    #[inline(always)]
    pub(crate) fn key(&self) -> &[u8] {
        self.heads[self.order[0]].decoder.key()
    }

    /// Replaces `versions` by those of the next key, newest first. They are empty at the end.
    ///
    /// # Errors
    ///
    /// If the order depends on an unavailable long key. `versions` then has its records, and the iterator can continue.
    #[inline(always)]
    pub(crate) fn next(
        &mut self,
        sources: &Sources,
        keys: &dyn Keys,
        versions: &mut Vec<Slice>,
    ) -> Result<(), Missing> {
        versions.clear();
        self.advance(sources);
        let Some((&first, others)) = self.order.split_first() else { return Ok(()) };
        self.taken = 1 + others.iter().take_while(|other| self.compare(first, **other).is_eq()).count();
        let ordered =
            if self.taken > 1 && is_long(self.key()) { self.break_tie(sources, keys) } else { Ok(()) };
        for head in &self.order[..self.taken] {
            versions.push(self.heads[*head].rest.take_key(sources, self.direction));
        }
        ordered
    }

    /// Takes the next records at once, if one source probably has many of them.
    #[inline]
    pub(crate) fn streak(&mut self, sources: &Sources) -> Option<Slice> {
        self.advance(sources);
        let first = *self.order.first()?;
        let Some(&second) = self.order.get(1) else {
            self.order.clear();
            return Some(self.heads[first].rest.clone());
        };
        let Slice { source, records } = &self.heads[first].rest;
        let Source::Run(run) = sources.get(*source) else { return None };
        let next = &self.heads[second];
        if records.len() < STREAK_RATIO * next.rest.records.len() || self.compare(first, second).is_eq() {
            return None;
        }
        let key = next.decoder.key();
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
        Some(self.heads[first].rest.take_until(position, self.direction))
    }

    /// Sorts the taken heads in again, by their next keys.
    #[inline(always)]
    fn advance(&mut self, sources: &Sources) {
        while self.taken > 0 {
            self.taken -= 1;
            let mut place = self.taken;
            let number = self.order[place];
            let Head { rest, decoder, rank, .. } = &mut self.heads[number];
            if rest.records.is_empty() {
                self.order.remove(place);
                continue;
            }
            sources.get(rest.source).decode(rest.front(self.direction), decoder);
            let word = decoder.double_word(self.prefix_len);
            *rank = if self.direction == Direction::Forward { word } else { !word };
            while let Some(&other) = self.order.get(place + 1)
                && self.compare(other, number).then(other.cmp(&number)).is_lt()
            {
                self.order[place] = other;
                place += 1;
            }
            self.order[place] = number;
        }
    }

    /// Orders two heads by their stored keys.
    #[inline(always)]
    fn compare(&self, one: usize, other: usize) -> Ordering {
        let one = &self.heads[one];
        let other = &self.heads[other];
        one.rank
            .cmp(&other.rank)
            .then_with(|| self.direction.order(one.decoder.key().cmp(other.decoder.key())))
    }

    /// Reduces the taken heads, whose stored keys are equal, to those with the first whole key.
    #[cold]
    fn break_tie(&mut self, sources: &Sources, keys: &dyn Keys) -> Result<(), Missing> {
        for place in 0..self.taken {
            let Head { rest, long_key, .. } = &mut self.heads[self.order[place]];
            let record = rest.front(self.direction);
            if long_key.as_ref().is_some_and(|(known, _)| *known == record) {
                continue;
            }
            match sources.get(rest.source).long_key(record, keys) {
                Ok(key) => *long_key = Some((record, key)),
                Err(missing) => {
                    self.order[..=place].rotate_right(1);
                    self.taken = 1;
                    return Err(missing);
                }
            }
        }
        let key = |head: &usize| self.heads[*head].long_key.as_ref().map(|(_, key)| key);
        let tied = &mut self.order[..self.taken];
        let first = tied.iter().filter_map(key).min_by(|one, other| self.direction.order(one.cmp(other)));
        tied.sort_by_key(|head| key(head) != first);
        self.taken = tied.partition_point(|head| key(head) == first);
        Ok(())
    }
}
