//! Lends the rows of a range, without a copy or an allocation for each row.
//!
//! Cursors, `visit`, tables and iterators take the same step through a range. A cursor holds the table of
//! segments between two rows, and renews it when a compaction has changed it. An iterator holds none, and
//! pays with atomic operations for each row. Python borrows the rows of a store or a snapshot. Servers and
//! transactions use the iterator, because they keep a row beyond the next step. A scan of keys alone, such as
//! Redis's `SCAN`, takes them from the index.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::Range;
use super::fast_path::MappedRow;
use crate::env::Proven;
use crate::error::Result;
use crate::index::Direction;
use crate::log::segment_table::Table;
use crate::value::Value;

/// For `pentad-any`: keeps the last lent row of one range in memory.
///
/// It holds the maps of all segments. So a file that compaction removes stays until the next row.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct RowHolder {
    table: Option<Proven<Arc<Table>>>,
    /// The number of changes to the segments before `table` was taken.
    changes: u64,
    /// A row of the general path.
    row: Option<(Bytes, Value)>,
}

#[inline]
fn direction_of(is_back: bool) -> Direction {
    if is_back { Direction::Backward } else { Direction::Forward }
}

impl Range {
    /// For `pentad-any`: the next row of one end. An error that ends the range comes again at each call.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn lend<'h>(
        &mut self,
        is_back: bool,
        holder: &'h mut RowHolder,
    ) -> Result<Option<(&'h [u8], &'h [u8])>> {
        let direction = direction_of(is_back);
        let changes = self.pinned.state.log.segments.changes();
        if holder.changes != changes {
            std::hint::cold_path();
            *holder = RowHolder { changes, ..RowHolder::default() };
        }
        if self.prepare_fast_path(direction) {
            let table =
                holder.table.get_or_insert_with(|| Proven::new(self.pinned.state.log.segments.held()));
            if let Some(row) = self.fast_row(direction, table) {
                return Ok(Some((row.key, row.value)));
            }
        }
        self.hold_general_row(direction, &mut holder.row)?;
        Ok(holder.row.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }

    #[inline(never)]
    fn hold_general_row(&mut self, direction: Direction, row: &mut Option<(Bytes, Value)>) -> Result<()> {
        *row = self.general_row(direction).transpose()?;
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// For typed tables: converts the next row of one end, and holds no map afterwards.
    #[doc(hidden)]
    pub fn next_with<T>(
        &mut self,
        is_back: bool,
        convert: impl FnOnce(&[u8], &[u8]) -> T,
    ) -> Option<Result<T>> {
        let direction = direction_of(is_back);
        if self.prepare_fast_path(direction) {
            let table = self.table();
            if let Some(row) = self.fast_row(direction, &table) {
                return Some(Ok(convert(row.key, row.value)));
            }
        }
        Some(self.general_row(direction)?.map(|(key, value)| convert(&key, &value)))
    }

    /// For typed tables: the same with a value that stays in place.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn next_with_value<T>(
        &mut self,
        is_back: bool,
        convert: impl FnOnce(&[u8], Value) -> T,
    ) -> Option<Result<T>> {
        let direction = direction_of(is_back);
        if self.prepare_fast_path(direction) {
            let table = self.table();
            if let Some(MappedRow { key, place, .. }) = self.fast_row(direction, &table) {
                return Some(Ok(convert(key, Value::new(place.map, place.start, place.length))));
            }
        }
        Some(self.general_row(direction)?.map(|(key, value)| convert(&key, value)))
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
        self.visit_from(false, visit)
    }

    /// [`Range::visit`] in descending order.
    ///
    /// # Errors
    ///
    /// As [`Range::visit`].
    pub fn visit_back<B>(self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>) -> Result<Option<B>> {
        self.visit_from(true, visit)
    }

    fn visit_from<B>(
        mut self,
        is_back: bool,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
    ) -> Result<Option<B>> {
        let mut holder = RowHolder::default();
        while let Some((key, value)) = self.lend(is_back, &mut holder)? {
            if let ControlFlow::Break(end) = visit(key, value) {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }
}
