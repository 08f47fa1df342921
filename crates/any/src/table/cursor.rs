//! `TableCursor` and `AsyncTableCursor`: a position among the rows of a table.
//!
//! Each wraps a plain cursor over stored keys, and a `Layout`, which encodes the key of a seek and decodes each
//! row. No row is returned before the check of the key type. The blocking cursor runs that check when it is
//! created, and the asynchronous cursor at its first move.
//!
//! Invariant: the bounds of the plain cursor lie within the table, so no seek leads out of the table.

use std::ops::RangeBounds;

use pentad_core::tables::TableKey;
use pentad_keyspace::{Result, wait};

use super::checks::PendingCheck;
use super::layout::Layout;
use super::{Table, TableValue};
use crate::{
    AsyncCursor, AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Cursor, Snapshot,
    Store, Transaction, TransactionReader,
};

/// A position among the rows of a table. It moves like a [`Cursor`], and never leaves its bounds, its table
/// or its view.
///
/// ```
/// use pentad_any::{Store, TableDefinition};
///
/// const PRICES: TableDefinition<(&str, u32), u64> = TableDefinition::new("prices");
///
/// let store = Store::in_memory()?;
/// store.table(PRICES).put(("salt", 2025), 90)?;
/// store.table(PRICES).put(("tea", 2024), 240)?;
/// store.table(PRICES).put(("tea", 2026), 260)?;
///
/// let mut tea = store.table(PRICES).within("tea").cursor(..);
/// tea.seek(2025);
/// assert_eq!(tea.next()?, Some((2026, 260)));
/// assert_eq!(tea.prev()?, Some((2024, 240)));
/// assert_eq!(tea.prev()?, None);
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// A row that does not decode is a [`WrongType`](crate::ErrorKind::WrongType) error. The cursor then stands
/// on that row, and can move on. If the table has another key type, or its check fails, each move returns
/// that error.
///
/// The rows are owned, so a raw value is copied.
#[derive(Debug)]
#[must_use = "a cursor reads nothing until it moves"]
pub struct TableCursor<K, V> {
    rows: Cursor,
    layout: Layout<K, V>,
    /// The result of the check of the key type.
    verdict: Result<()>,
}

/// [`TableCursor`] for asynchronous code. Dropping the future of a row does not move it.
///
/// A cursor of a store takes its view at the first `next` or `prev`.
#[derive(Debug)]
#[must_use = "a cursor reads nothing until it moves"]
pub struct AsyncTableCursor<K, V> {
    rows: AsyncCursor,
    layout: Layout<K, V>,
    check: PendingCheck,
}

impl<K: TableKey, V: TableValue> TableCursor<K, V> {
    /// Moves to the next row, and returns it. A new cursor moves to the first row.
    #[expect(clippy::should_implement_trait, reason = "a cursor can go on after its end, like `Cursor`")]
    pub fn next(&mut self) -> Result<Option<(K::Read, V)>> {
        self.verdict.clone()?;
        self.layout.read_lent_row(self.rows.next()?)
    }

    /// Moves to the previous row, and returns it. A new cursor moves to the last row.
    pub fn prev(&mut self) -> Result<Option<(K::Read, V)>> {
        self.verdict.clone()?;
        self.layout.read_lent_row(self.rows.prev()?)
    }

    /// Moves to just before `key`, which need not exist. `next` then returns the first row from `key` on, and
    /// `prev` the last row before it. A key outside the bounds leads to that end of the bounds.
    ///
    /// To find the last row at or before a key, call `prev` on a new `cursor(..=key)`.
    pub fn seek(&mut self, key: K::Given<'_>) {
        self.rows.seek(self.layout.lower_bound(&key));
    }
}

impl<K: TableKey, V: TableValue> AsyncTableCursor<K, V> {
    /// Moves to the next row, and returns it. A new cursor moves to the first row.
    pub async fn next(&mut self) -> Result<Option<(K::Read, V)>> {
        self.check.verdict().await?;
        let row = self.rows.next().await?;
        self.layout.read_lent_row(row)
    }

    /// Moves to the previous row, and returns it. A new cursor moves to the last row.
    pub async fn prev(&mut self) -> Result<Option<(K::Read, V)>> {
        self.check.verdict().await?;
        let row = self.rows.prev().await?;
        self.layout.read_lent_row(row)
    }

    /// Moves to just before `key`, which need not exist. It reads nothing; see [`TableCursor::seek`].
    pub fn seek(&mut self, key: K::Given<'_>) {
        self.rows.seek(self.layout.lower_bound(&key));
    }
}

/// Implements `Table::cursor` for a handle and its blocking form. With `mut`, the method takes `&mut self`.
macro_rules! cursors {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        impl<K: TableKey, V: TableValue> Table<$asynchronous, K, V> {
            /// A cursor over the rows with keys in `bounds`. `cursor(..)` covers the table.
            pub fn cursor<'k>(
                &$($mut)? self,
                bounds: impl RangeBounds<K::Given<'k>>,
            ) -> AsyncTableCursor<K, V> {
                let check = PendingCheck::new(self.place.check_range(&self.layout.table));
                let rows = self.place.rows(self.layout.range(&bounds));
                AsyncTableCursor { rows: rows.cursor(), layout: self.layout.clone(), check }
            }
        }

        impl<K: TableKey, V: TableValue> Table<$blocking, K, V> {
            /// A cursor over the rows with keys in `bounds`. `cursor(..)` covers the table.
            pub fn cursor<'k>(
                &$($mut)? self,
                bounds: impl RangeBounds<K::Given<'k>>,
            ) -> TableCursor<K, V> {
                let Table { place, layout } = self.inner();
                let verdict = match place.check_read(&layout.table) {
                    Some(check) => wait(check),
                    // A recent check has accepted the key type.
                    None => Ok(()),
                };
                let rows = place.rows(layout.range(&bounds)).into_blocking();
                TableCursor { rows: rows.cursor(), layout, verdict }
            }
        }
    };
}

cursors!(&AsyncStore, &Store);
cursors!(&AsyncSnapshot, &Snapshot);
cursors!(&mut AsyncTransaction, &mut Transaction, mut);
cursors!(AsyncTransactionReader<'_>, TransactionReader<'_>);
