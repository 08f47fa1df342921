//! Lends the rows of a range to a closure, without a copy or an allocation for each row.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::fast_path::{Stop, next_row};
use super::{Range, Row};
use crate::error::Result;
use crate::index::{Direction, Version};
use crate::read::get::PointReader;
use crate::read::lookup::Target;
use crate::value::Value;

impl Range {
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
        self.failure.take().map_or(Ok(()), Err)?;
        // Rows that were fetched from this end come first, those from the other end last.
        let (first, last) = match direction {
            Direction::Forward => (&mut self.front, &mut self.back),
            Direction::Backward => (&mut self.back, &mut self.front),
        };
        let (first, last) = (std::mem::take(first), std::mem::take(last));
        if let Some(end) = self.visit_fetched(first, &mut visit)? {
            return Ok(Some(end));
        }
        if let Some(end) = self.visit_fast_path(direction, &mut visit)? {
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

    fn visit_fast_path<B>(
        &mut self,
        direction: Direction,
        visit: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        let Some(mut versions) = self.newest_versions(direction) else { return Ok(None) };
        self.pinned.state.lifecycle.check_open()?;
        let (table, mut last) = (self.pinned.state.log.segments.now(), None);
        self.exhausted = loop {
            let (key, _, value) = match next_row(&mut versions, &self.pinned, &table) {
                Ok(row) => row,
                Err(stop) => break stop == Stop::End,
            };
            if let ControlFlow::Break(end) = visit(self.pinned.keyspace.strip(key), value) {
                return Ok(Some(end));
            }
            last = Some(key);
        };
        if let Some(key) = last {
            self.advance_past(key, direction);
        }
        Ok(None)
    }

    fn visit_unfetched<B>(
        &self,
        direction: Direction,
        visit: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        let state = &self.pinned.state;
        state.prepare_scan(self.pinned.keyspace)?;
        let bounds = (self.lower.as_ref().map(Vec::as_slice), self.upper.as_ref().map(Vec::as_slice));
        let mut outcome = Ok(None);
        let keyspace = self.pinned.keyspace;
        state.index.scan(keyspace.keys(), bounds, self.pinned.view, direction, |address, entry| {
            let key = keyspace.strip(entry.key);
            let in_place = entry.value.and_then(|value| value.verified(state.options.verify_reads));
            let visited = match in_place {
                Some(value) => Ok(visit(key, value)),
                None if entry.is_damaged => self
                    .row(Row {
                        key: Bytes::copy_from_slice(entry.key),
                        version: Some(Version::of(address, entry)),
                    })
                    .map(|(key, value)| visit(&key, &value)),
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

    /// The value of a key that the view sees, by the general path: for a large value, a stream, or a value
    /// that fails its checksum.
    fn value_of(&self, key: &[u8]) -> Result<Value> {
        match PointReader::at(&self.pinned).value(Target::Key(key))? {
            Some(value) => Ok(value),
            None => unreachable!("a pinned view keeps the rows that it sees"),
        }
    }
}
