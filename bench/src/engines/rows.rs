//! Adds the rows of a store's iterator to a sum.

use std::error::Error;

use super::{Direction, StoreResult};
use crate::data::Sum;

/// Adds all rows, and returns their number.
pub(super) fn add_rows<K: AsRef<[u8]>, V: AsRef<[u8]>, E: Error + Send + Sync + 'static>(
    rows: impl Iterator<Item = Result<(K, V), E>>,
    sum: &mut Sum,
) -> StoreResult<u64> {
    let mut count = 0;
    for row in rows {
        let (key, value) = row?;
        sum.add_row(key.as_ref(), value.as_ref());
        count += 1;
    }
    Ok(count)
}

/// Adds at most `rows_max` rows from one end of a range, and returns their number.
pub(super) fn add_range<K: AsRef<[u8]>, V: AsRef<[u8]>, E: Error + Send + Sync + 'static>(
    range: impl DoubleEndedIterator<Item = Result<(K, V), E>>,
    direction: Direction,
    rows_max: usize,
    sum: &mut Sum,
) -> StoreResult<u64> {
    match direction {
        Direction::Forward => add_rows(range.take(rows_max), sum),
        Direction::Backward => add_rows(range.rev().take(rows_max), sum),
    }
}
