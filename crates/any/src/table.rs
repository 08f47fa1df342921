//! Typed tables for every place. The engine defines their bytes, so both crates read the same rows.
//!
//! | file | contents |
//! | --- | --- |
//! | `reads`, `writes`, `page`, `watch` | the calls of a table |
//! | `listing` | the list of tables, and their drop |
//! | `layout`, `value` | the bytes of the rows of an open table, and the types of its values |
//! | `catalog`, `key_types` | the recorded key types, and which other types can read them |
//! | `checks` | how stores, snapshots, transactions and batches consult the catalog |

mod catalog;
mod checks;
mod key_types;
mod layout;
mod listing;
mod page;
mod reads;
mod value;
mod watch;
mod writes;

use pentad_engine::{TableDefinition, TableKey};
use pentad_keyspace::{Batch, Result};

pub(crate) use self::catalog::Catalog;
pub(crate) use self::checks::UsedTables;
use self::layout::Layout;
pub use self::listing::{TableInfo, recorded_key_type, tables_in};
pub use self::page::{PageRequest, TablePage};
pub use self::reads::TableRange;
pub use self::value::{OwnedValueSuchAsString, TableValue};
pub use self::watch::{TableChange, TableEvent, TableWatch};
use crate::{
    AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Snapshot, Store, Transaction,
    TransactionReader,
};

/// A table in a store, a snapshot, a transaction or a batch.
///
/// The first put records the type of its keys. While the table has rows, calls with another type fail with
/// [`WrongType`](crate::ErrorKind::WrongType). For the writes of a transaction or a batch, the commit fails.
///
/// Reads need a value type that is `DeserializeOwned`. So use `String` for a `&str`, and write it with `put_ref`.
///
/// ```
/// use pentad_any::{Store, TableDefinition};
///
/// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
///
/// let store = Store::in_memory()?;
/// store.table(STOCK).put("tea", 3)?;
/// store.transact(|transaction| {
///     let mut stock = transaction.table(STOCK);
///     let left = stock.get("tea")?.unwrap_or(0) - 1;
///     stock.put("tea", left).map(drop)
/// })?;
/// assert_eq!(store.table(STOCK).get("tea")?, Some(2));
/// # Ok::<(), pentad_any::Error>(())
/// ```
#[derive(Debug)]
pub struct Table<P, K, V> {
    place: P,
    layout: Layout<K, V>,
}

impl<P, K, V> Table<P, K, V> {
    /// The table `name`, with the types and the codec of this one. Fails if the name is empty or has a NUL.
    pub fn named(mut self, name: &str) -> Result<Self> {
        self.layout.rename(name)?;
        Ok(self)
    }
}

/// A definition whose name [`Table::named`] replaces.
fn unnamed<K, V>() -> TableDefinition<K, V> {
    TableDefinition::new("unnamed")
}

macro_rules! within {
    ($($part:ident),+ => $rest:ty) => {
        impl<P, A: TableKey, $($part,)+ V> Table<P, (A, $($part),+), V> {
            /// The rows whose keys begin with the part `first`, as a table of the remaining parts. Repeat the call for a
            /// prefix of several parts.
            pub fn within(self, first: A::Given<'_>) -> Table<P, $rest, V> {
                Table { place: self.place, layout: self.layout.within::<A, _>(&first) }
            }
        }
    };
}

within!(B => B);
within!(B, C => (B, C));
within!(B, C, D => (B, C, D));

macro_rules! tables_of {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        impl $asynchronous {
            /// A typed table. It needs no creation.
            pub fn table<K: TableKey, V>(
                &$($mut)? self,
                definition: TableDefinition<K, V>,
            ) -> Table<&$($mut)? Self, K, V> {
                Table { place: self, layout: Layout::new(definition) }
            }

            /// A table whose name is known only at run time, with JSON values; [`Table::named`] allows other codecs.
            /// Fails if the name is empty or has a NUL.
            pub fn table_named<K: TableKey, V>(&$($mut)? self, name: &str) -> Result<Table<&$($mut)? Self, K, V>> {
                self.table(unnamed()).named(name)
            }
        }

        impl $blocking {
            /// A typed table. It needs no creation.
            ///
            /// ```
            /// # let directory = tempfile::tempdir()?;
            /// # let store = pentad_any::Store::open(directory.path())?;
            /// use pentad_any::TableDefinition;
            ///
            /// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
            ///
            /// let stock = store.table(STOCK);
            /// stock.put("tea", 3)?;
            /// assert_eq!(stock.get("tea")?, Some(3));
            /// assert_eq!(stock.get("coffee")?, None);
            /// # Ok::<(), Box<dyn std::error::Error>>(())
            /// ```
            pub fn table<K: TableKey, V>(
                &$($mut)? self,
                definition: TableDefinition<K, V>,
            ) -> Table<&$($mut)? Self, K, V> {
                Table { place: self, layout: Layout::new(definition) }
            }

            /// A table whose name is known only at run time, with JSON values; [`Table::named`] allows other codecs.
            /// Fails if the name is empty or has a NUL.
            pub fn table_named<K: TableKey, V>(&$($mut)? self, name: &str) -> Result<Table<&$($mut)? Self, K, V>> {
                self.table(unnamed()).named(name)
            }
        }

        impl<K: TableKey, V> Table<&$($mut)? $blocking, K, V> {
            fn inner(&$($mut)? self) -> Table<&$($mut)? $asynchronous, K, V> {
                Table { place: self.place.inner(), layout: self.layout.clone() }
            }
        }
    };
}

tables_of!(AsyncStore, Store);
tables_of!(AsyncSnapshot, Snapshot);
tables_of!(AsyncTransaction, Transaction, mut);

macro_rules! tables_of_reader {
    ($reader:ident, $transaction:ty) => {
        impl $reader<'_> {
            /// A typed table, for reading. Several tables can be open at once.
            pub fn table<K: TableKey, V>(self, definition: TableDefinition<K, V>) -> Table<Self, K, V> {
                Table { place: self, layout: Layout::new(definition) }
            }

            /// A table whose name is known only at run time; see [`Store::table_named`].
            pub fn table_named<K: TableKey, V>(self, name: &str) -> Result<Table<Self, K, V>> {
                self.table(unnamed()).named(name)
            }
        }

        impl<K, V> Table<&mut $transaction, K, V> {
            /// Reads through a shared reference; see [`Transaction::read`].
            pub fn read(&self) -> Table<$reader<'_>, K, V> {
                Table { place: self.place.read(), layout: self.layout.clone() }
            }
        }
    };
}

tables_of_reader!(AsyncTransactionReader, AsyncTransaction);
tables_of_reader!(TransactionReader, Transaction);

impl<K, V> Table<TransactionReader<'_>, K, V> {
    fn inner(&self) -> Table<AsyncTransactionReader<'_>, K, V> {
        Table { place: self.place.inner(), layout: self.layout.clone() }
    }
}

/// Gives a [`Batch`] the method `table`.
pub trait BatchTables {
    /// A table whose writes go into the batch.
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Batch, K, V>;

    /// A table whose name is known only at run time; see [`Store::table_named`].
    fn table_named<K: TableKey, V>(&mut self, name: &str) -> Result<Table<&mut Batch, K, V>> {
        self.table(unnamed()).named(name)
    }
}

impl BatchTables for Batch {
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Self, K, V> {
        Table { place: self, layout: Layout::new(definition) }
    }
}
