//! Lends the rows of a range, without a copy or an allocation for each row.
//!
//! Each method here tries the fast path of the range, which yields the location of a row in a mapped segment.
//! If that has no row, the method takes one from the general path.
//!
//! A lent row points into its segment, so the range must hold the table of segments. It can do so in two
//! ways:
//!
//! - [`Range::lend`], `into_pairs` and `visit` keep a *loan*: the range holds the table between two rows, and
//!   renews it when a compaction has changed it. Cursors use this, and so does Python for the rows of a store
//!   or a snapshot.
//! - `next_with` and `next_with_value` hold the table only during the call, like the iterator, and pay with
//!   atomic operations for each row. Typed tables use this.
//!
//! Servers and transactions use the iterator, because they keep a row beyond the next step. A scan of keys
//! alone, such as Redis's `SCAN`, takes them from the index.

use std::ops::ControlFlow;

use bytes::Bytes;
use pentad_core::draft::End;

use super::block::RowLocation;
use super::{Range, shared_key};
use crate::error::Result;
use crate::index::Direction;
use crate::likely::likely_some;

/// [`Range::into_pairs`] reserves memory for at most this many rows, because a limit may be far above their
/// number.
const RESERVED_ROWS_MAX: usize = 16;

impl Range {
    /// For `pentad-any`: the next row of one end. An error that ends the range comes again at each call.
    ///
    /// The range then holds the maps of all segments. So a file that compaction removes stays until the next
    /// row.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn lend(&mut self, end: End) -> Result<Option<(&[u8], &[u8])>> {
        let direction = Direction::from(end);
        let Some(location) = self.next_to_lend(direction) else {
            std::hint::cold_path();
            return self.lend_general_row(direction);
        };
        let row = self.rest.lend(location, direction);
        Ok(Some((self.pinned.keyspace.strip(row.full_key()), row.value())))
    }

    /// The next row of the fast path, in the segments of the loan. After `None`, the general path continues.
    #[cfg_attr(optimized, inline(always))]
    fn next_to_lend(&mut self, direction: Direction) -> Option<RowLocation> {
        if !self.prepare_fast_path(direction) {
            std::hint::cold_path();
            return None;
        }
        let loan = self.rest.loan(&self.pinned.state.log.segments);
        let blocks = likely_some!(self.fast.as_mut());
        let location = likely_some!(blocks.next(&self.pinned, &loan.table));
        self.rest.can_lend(location).then_some(location)
    }

    /// Lends the next row of the general path. That row owns its key and value, so the loan keeps it until
    /// the next such row.
    #[inline(never)]
    fn lend_general_row(&mut self, direction: Direction) -> Result<Option<(&[u8], &[u8])>> {
        let row = self.general_row(direction).transpose();
        let loan = self.rest.loan(&self.pinned.state.log.segments);
        loan.general_row = row?;
        // After the error that ended the range, the general path finds no row. That must not look like a
        // normal end.
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        Ok(loan.general_row.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }

    /// For `pentad-local-backend`: at most `limit` rows of one end, owned. It holds the segments throughout,
    /// and reads no row after the limit.
    #[doc(hidden)]
    pub fn into_pairs(mut self, end: End, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let direction = Direction::from(end);
        let mut pairs = Vec::with_capacity(limit.min(RESERVED_ROWS_MAX));
        while pairs.len() < limit {
            // If the fast path starts now, it prepares no row beyond the limit.
            self.expected_rows = limit - pairs.len();
            if let Some(location) = self.next_to_lend(direction) {
                let row = self.rest.lend(location, direction);
                let key = shared_key(&mut self.keys, self.pinned.keyspace.strip(row.full_key()));
                pairs.push((key, row.owned_value()));
            } else {
                let Some((key, value)) = self.general_row(direction).transpose()? else { break };
                pairs.push((key, value.into()));
            }
        }
        Ok(pairs)
    }

    /// For typed tables: converts the next row of one end, and holds no map afterwards.
    #[doc(hidden)]
    pub fn next_with<T>(&mut self, end: End, convert: impl FnOnce(&[u8], &[u8]) -> T) -> Option<Result<T>> {
        let direction = Direction::from(end);
        if self.prepare_fast_path(direction) {
            let table = self.table();
            if let Some((key, row)) = self.fast_row(direction, &table) {
                return Some(Ok(convert(key, row.value())));
            }
        }
        Some(self.general_row(direction)?.map(|(key, value)| convert(&key, &value)))
    }

    /// For typed tables: converts the next row of one end, with a value that stays in place.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn next_with_value<T>(
        &mut self,
        end: End,
        convert: impl FnOnce(&[u8], Bytes) -> T,
    ) -> Option<Result<T>> {
        let direction = Direction::from(end);
        if self.prepare_fast_path(direction) {
            let table = self.table();
            if let Some((key, row)) = self.fast_row(direction, &table) {
                return Some(Ok(convert(key, row.owned_value())));
            }
        }
        Some(self.general_row(direction)?.map(|(key, value)| convert(&key, value.into())))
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
        self.visit_from(End::Front, visit)
    }

    /// [`Range::visit`] in descending order.
    ///
    /// # Errors
    ///
    /// As [`Range::visit`].
    pub fn visit_back<B>(self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>) -> Result<Option<B>> {
        self.visit_from(End::Back, visit)
    }

    fn visit_from<B>(
        mut self,
        end: End,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        while let Some((key, value)) = self.lend(end)? {
            if let ControlFlow::Break(break_value) = visit(key, value) {
                return Ok(Some(break_value));
            }
        }
        Ok(None)
    }
}
