//! `Table::keys`: the keys of a table, without their values.
//!
//! `TableKeys` wraps a plain range over stored keys, and decodes each key with the table's `Layout`. It first
//! awaits the check of the key type. The blocking form builds the same stream, and converts it to an iterator.

use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{Stream, StreamExt as _};
use pentad_core::tables::TableKey;
use pentad_keyspace::{Result, wait};

use super::Table;
use super::checks::PendingCheck;
use super::layout::Layout;
use crate::{
    AsyncRange, AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Snapshot, Store,
    Transaction, TransactionReader,
};

/// The keys of a table as a [`Stream`]. A key that does not decode is an error, and the next keys still
/// follow. If the table has another key type, that error is the only item.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct TableKeys<K, V> {
    rows: AsyncRange,
    layout: Layout<K, V>,
    check: PendingCheck,
    /// Whether the stream has returned the error of its check.
    is_refused: bool,
}

impl<K: TableKey, V> TableKeys<K, V> {
    /// The remaining keys in the opposite order.
    pub fn rev(self) -> Self {
        Self { rows: self.rows.rev(), ..self }
    }

    /// Runs the check now. The iterator then yields the keys, or only the error of the check.
    fn into_blocking(self) -> impl DoubleEndedIterator<Item = Result<K::Read>> {
        let Self { rows, layout, mut check, .. } = self;
        let refusal = wait(check.verdict()).err();
        let accepted_rows = if refusal.is_none() { Some(rows.into_blocking()) } else { None };
        // Both outcomes need the same type of iterator. So it chains two parts, of which one is empty.
        let keys = accepted_rows.into_iter().flatten().map(move |row| {
            let (key, _) = row?;
            layout.read_key(&key)
        });
        keys.chain(refusal.map(Err))
    }
}

impl<K: TableKey, V> Stream for TableKeys<K, V> {
    type Item = Result<K::Read>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.is_refused {
            return Poll::Ready(None);
        }
        if let Err(refusal) = ready!(this.check.poll_verdict(context)) {
            this.is_refused = true;
            return Poll::Ready(Some(Err(refusal)));
        }
        let Some(row) = ready!(this.rows.poll_next_unpin(context)) else { return Poll::Ready(None) };
        let key = row.and_then(|(key, _)| this.layout.read_key(&key));
        Poll::Ready(Some(key))
    }
}

/// Implements `Table::keys` for a handle and its blocking form. With `mut`, the method takes `&mut self`.
macro_rules! keys {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        impl<K: TableKey, V> Table<$asynchronous, K, V> {
            /// The keys in `bounds`, in their order. `keys(..)` lists the table. No value is decoded, and
            /// only a transaction reads the values.
            pub fn keys<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> TableKeys<K, V> {
                let check = PendingCheck::new(self.place.check_range(&self.layout.table));
                let rows = self.place.rows(self.layout.range(&bounds)).without_values();
                TableKeys { rows, layout: self.layout.clone(), check, is_refused: false }
            }
        }

        impl<K: TableKey, V> Table<$blocking, K, V> {
            /// The keys in `bounds`, from both ends. `keys(..)` lists the table. No value is decoded, and
            /// only a transaction reads the values.
            pub fn keys<'k, B: RangeBounds<K::Given<'k>>>(
                &$($mut)? self,
                bounds: B,
            ) -> impl DoubleEndedIterator<Item = Result<K::Read>> + use<K, V, B> {
                self.inner().keys(bounds).into_blocking()
            }
        }
    };
}

keys!(&AsyncStore, &Store);
keys!(&AsyncSnapshot, &Snapshot);
keys!(&mut AsyncTransaction, &mut Transaction, mut);
keys!(AsyncTransactionReader<'_>, TransactionReader<'_>);
