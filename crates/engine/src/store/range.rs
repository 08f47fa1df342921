//! Ranges: the rows of one consistent view in key order, from both ends.

use std::ops::{Bound, ControlFlow, RangeBounds};

use bytes::{Buf, Bytes};

use super::fetched::{Fetched, Row};
use super::handle::Store;
use super::read::{Hit, Target};
use super::snapshot::{PinnedView, Snapshot};
use crate::error::Result;
use crate::hash::key_hash;
use crate::index::Direction;
use crate::value::{Value, ValueReader};

/// Rows to fetch from the index at a time: few at first, because most ranges are short, then more and more.
const PAGE_FIRST: usize = 16;
const PAGE_MAX: usize = 256;

/// The bounds of a range, owned.
type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(crate) fn bounds_of<K: AsRef<[u8]>>(bounds: &impl RangeBounds<K>) -> Bounds {
    let owned = |bound: Bound<&K>| bound.map(|key| key.as_ref().to_vec());
    (owned(bounds.start_bound()), owned(bounds.end_bound()))
}

/// The bounds of all keys that start with `prefix`: from `prefix` to the least key that is greater than all
/// of them.
pub(crate) fn prefix_bounds(prefix: &[u8]) -> Bounds {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return (Bound::Included(prefix.to_vec()), Bound::Excluded(end));
        }
    }
    (Bound::Included(prefix.to_vec()), Bound::Unbounded)
}

/// Rows in key order: ascending with `next`, descending with `next_back` or `rev()`.
///
/// All rows come from one consistent view, taken when the range was created, so later writes do not appear.
/// The cost is in proportion to the rows taken. A row whose value fails its checksum is an error, and the
/// rows after it still follow. A row whose key is damaged is an error too; if several rows could be the
/// damaged one, each of them is an error.
///
/// Neighbouring keys share an allocation of 512 bytes. To keep a few of many keys for long, copy them.
#[derive(Debug)]
pub struct Range {
    pinned: PinnedView,
    /// Bounds of full keys.
    lower: Bound<Vec<u8>>,
    upper: Bound<Vec<u8>>,
    front: Fetched,
    back: Fetched,
    page: usize,
    /// Whether the index has no rows left between those fetched from both ends.
    exhausted: bool,
    /// Whether the caller will read the values.
    has_values: bool,
}

impl Range {
    pub(crate) fn new(pinned: PinnedView, bounds: Bounds) -> Self {
        let (front, back) = (Fetched::default(), Fetched::default());
        let (lower, upper) = pinned.keyspace.bounds(bounds);
        let exhausted = !pinned.core.namespaces.shows(pinned.keyspace, pinned.view);
        Self { pinned, lower, upper, front, back, page: PAGE_FIRST, exhausted, has_values: true }
    }

    /// Only the keys. Values are not read, so damaged values cause no errors; damaged keys do.
    pub fn keys(self) -> impl DoubleEndedIterator<Item = Result<Bytes>> {
        Rows {
            range: Self { has_values: false, ..self },
            read: |range: &Range, row: Row| {
                if row.version.is_readable() {
                    range.checked(range.own_key(row.key))
                } else {
                    range.row(row).map(|(key, _)| key)
                }
            },
        }
    }

    /// Keys with readers for their values. The readers verify piece by piece, for values of any length.
    pub fn readers(self) -> impl DoubleEndedIterator<Item = Result<(Bytes, ValueReader)>> {
        Rows {
            range: Self { has_values: false, ..self },
            read: |range: &Range, row: Row| {
                range.read(row, |hit| Ok(ValueReader::new(range.pinned.core.payload_of(hit)?)))
            },
        }
    }

    /// Calls `visit` with each remaining row, in place and in ascending order, until it breaks; returns the
    /// break value.
    ///
    /// This is the fastest way to read many rows: it copies and allocates nothing per row. Keep `visit`
    /// short, because the files that compaction removes are not freed while it runs.
    ///
    /// ```
    /// # use std::ops::ControlFlow;
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("a", "1")?;
    /// store.put("b", "22")?;
    /// let mut bytes = 0;
    /// store.range::<&str>(..).visit(|key, value| {
    ///     bytes += key.len() + value.len();
    ///     ControlFlow::<()>::Continue(())
    /// })?;
    /// assert_eq!(bytes, 5);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// At the first row whose value fails its checksum, and after the store was closed.
    pub fn visit<B>(self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>) -> Result<Option<B>> {
        self.visit_from(Direction::Forward, visit)
    }

    /// [`Range::visit`] in descending order.
    ///
    /// # Errors
    ///
    /// As [`Range::visit`].
    pub fn visit_back<B>(self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>) -> Result<Option<B>> {
        self.visit_from(Direction::Backward, visit)
    }

    fn visit_from<B>(
        mut self,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        // Rows that were fetched from this end come first, those from the other end last.
        let (first, last) = match direction {
            Direction::Forward => (&mut self.front, &mut self.back),
            Direction::Backward => (&mut self.back, &mut self.front),
        };
        let (first, last) = (std::mem::take(first).rows, std::mem::take(last).rows);
        if let Some(end) = self.visit_fetched(first, &mut visit)? {
            return Ok(Some(end));
        }
        if !self.exhausted
            && let Some(end) = self.visit_unfetched(direction, &mut visit)?
        {
            return Ok(Some(end));
        }
        self.visit_fetched(last.into_iter().rev(), &mut visit)
    }

    fn visit_fetched<B>(
        &self,
        rows: impl IntoIterator<Item = Row>,
        visit: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        for row in rows {
            let (key, value) = self.row(row)?;
            if let ControlFlow::Break(end) = visit(&key, &value) {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn visit_unfetched<B>(
        &self,
        direction: Direction,
        visit: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        let core = &self.pinned.core;
        core.check_open()?;
        let bounds = (self.lower.as_ref().map(Vec::as_slice), self.upper.as_ref().map(Vec::as_slice));
        let mut outcome = Ok(None);
        let keyspace = self.pinned.keyspace;
        core.index.scan(keyspace.keys(), bounds, self.pinned.view, direction, |address, entry| {
            let key = keyspace.strip(entry.key);
            let in_place = entry.value.and_then(|value| value.verified(core.options.verify_reads));
            let visited = match in_place {
                Some(value) => Ok(visit(key, value)),
                None if entry.is_damaged => {
                    self.row(Row::of(address, entry)).map(|(key, value)| visit(&key, &value))
                }
                None => self.value_of(key).map(|value| visit(key, &value)),
            };
            match visited {
                Ok(ControlFlow::Continue(())) => return ControlFlow::Continue(()),
                Ok(ControlFlow::Break(end)) => outcome = Ok(Some(end)),
                Err(error) => outcome = Err(error),
            }
            ControlFlow::Break(())
        });
        outcome
    }

    /// The value of a key that the view sees, the long way: for a large value, a stream, or a value that
    /// fails its checksum.
    fn value_of(&self, key: &[u8]) -> Result<Value> {
        let core = &self.pinned.core;
        match core.read_at(Target::Key(key), &self.pinned, |hit| core.value_of(hit))? {
            Some(value) => Ok(value),
            None => unreachable!("a pinned view keeps the rows that it sees"),
        }
    }

    /// Fetches the next page for an end that has no rows left.
    fn fetch(&mut self, direction: Direction) {
        if self.exhausted {
            return;
        }
        let fetched = if direction == Direction::Forward { &mut self.front } else { &mut self.back };
        let policy = self.has_values.then_some(self.pinned.core.options.verify_reads);
        fetched.rows.reserve(self.page);
        self.pinned.core.index.page_in(
            self.pinned.keyspace.keys(),
            (self.lower.as_ref().map(Vec::as_slice), self.upper.as_ref().map(Vec::as_slice)),
            self.pinned.view,
            self.page,
            direction,
            |address, entry| fetched.push(address, entry, policy),
        );
        let last = fetched.rows.back();
        self.exhausted =
            last.is_none_or(|last| !last.version.is_readable()) || fetched.rows.len() < self.page;
        self.page = (self.page * 2).min(PAGE_MAX);
        if let Some(last) = last {
            let bound = Bound::Excluded(last.key.to_vec());
            match direction {
                Direction::Forward => self.lower = bound,
                Direction::Backward => self.upper = bound,
            }
        }
    }

    #[inline(always)]
    fn take_front(&mut self) -> Option<Row> {
        if self.front.rows.is_empty() {
            self.fetch(Direction::Forward);
        }
        // If this end has no rows left, the last row that the other end fetched is next.
        self.front.rows.pop_front().or_else(|| self.back.rows.pop_back())
    }

    #[inline(always)]
    fn take_back(&mut self) -> Option<Row> {
        if self.back.rows.is_empty() {
            self.fetch(Direction::Backward);
        }
        self.back.rows.pop_front().or_else(|| self.front.rows.pop_back())
    }

    fn checked<T>(&self, item: T) -> Result<T> {
        self.pinned.core.check_open().map(|()| item)
    }

    fn read<T>(&self, Row { key, version, .. }: Row, read: impl Fn(&Hit) -> Result<T>) -> Result<(Bytes, T)> {
        let core = &self.pinned.core;
        core.check_open()?;
        let keyspace = self.pinned.keyspace;
        let own = keyspace.strip(&key);
        let hit = Hit { version, subject: keyspace.keys().draft_subject(&key), hash: key_hash(own) };
        let item = match core.try_read(&hit, &read) {
            ControlFlow::Break(result) => result?,
            // Compaction has moved the entry since the page was fetched. The view still sees it.
            ControlFlow::Continue(()) => match core.read_at(Target::Key(own), &self.pinned, &read)? {
                Some(item) => item,
                None => unreachable!("a pinned view keeps the rows that it sees"),
            },
        };
        Ok((self.own_key(key), item))
    }

    /// The key without the number of its namespace.
    #[inline]
    fn own_key(&self, mut full: Bytes) -> Bytes {
        let start = full.len() - self.pinned.keyspace.strip(&full).len();
        full.advance(start);
        full
    }

    #[inline(always)]
    fn row(&self, row: Row) -> Result<(Bytes, Value)> {
        self.pinned.core.check_open()?;
        match row.verified_value(&self.pinned.core) {
            Some(value) => Ok((self.own_key(row.key), value)),
            None => self.unverified_row(row),
        }
    }

    fn unverified_row(&self, row: Row) -> Result<(Bytes, Value)> {
        let core = &self.pinned.core;
        let in_place = core.index.show(row.version.address, |entry| {
            let place = entry.value.filter(|_| *entry.key == *row.key)?;
            place.verified(core.options.verify_reads)?;
            Some(Value::new(place.map.clone(), place.start, place.length))
        });
        match in_place.flatten() {
            Some(value) => Ok((self.own_key(row.key), value)),
            // The value is large, damaged, or has moved.
            None => self.read(row, |hit| core.value_of(hit)),
        }
    }
}

impl Store {
    /// All rows in key order, from either end, in one consistent view; see [`Store::range`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("a", "1")?;
    /// store.put("b", "2")?;
    /// let (last, _) = store.iter().next_back().transpose()?.expect("there are two");
    /// assert_eq!(last, "b");
    /// for row in &store {
    ///     let (key, value) = row?;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn iter(&self) -> Range {
        Range::new(self.pinned(), (Bound::Unbounded, Bound::Unbounded))
    }
}

impl IntoIterator for &Store {
    type Item = Result<(Bytes, Value)>;
    type IntoIter = Range;

    fn into_iter(self) -> Range {
        self.iter()
    }
}

impl Snapshot {
    /// All rows in key order; see [`Store::iter`].
    pub fn iter(&self) -> Range {
        Range::new(self.pinned.clone(), (Bound::Unbounded, Bound::Unbounded))
    }
}

impl IntoIterator for &Snapshot {
    type Item = Result<(Bytes, Value)>;
    type IntoIter = Range;

    fn into_iter(self) -> Range {
        self.iter()
    }
}

impl Iterator for Range {
    type Item = Result<(Bytes, Value)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let row = self.take_front()?;
        Some(self.row(row))
    }
}

impl DoubleEndedIterator for Range {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let row = self.take_back()?;
        Some(self.row(row))
    }
}

/// The rows of a range, converted by `read`.
struct Rows<F> {
    range: Range,
    read: F,
}

impl<T, F: Fn(&Range, Row) -> Result<T>> Iterator for Rows<F> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.range.take_front()?;
        Some((self.read)(&self.range, row))
    }
}

impl<T, F: Fn(&Range, Row) -> Result<T>> DoubleEndedIterator for Rows<F> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let row = self.range.take_back()?;
        Some((self.read)(&self.range, row))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use super::prefix_bounds;

    #[test]
    fn f16_prefixes_of_the_greatest_bytes_have_no_upper_bound() {
        assert_eq!(prefix_bounds(b"ab").1, Bound::Excluded(b"ac".to_vec()));
        assert_eq!(prefix_bounds(b"a\xff\xff").1, Bound::Excluded(b"b".to_vec()));
        assert_eq!(prefix_bounds(b"\xff\xff").1, Bound::Unbounded);
        assert_eq!(prefix_bounds(b"").1, Bound::Unbounded);
    }
}
