//! Typed tables for every place. `pentad-core` defines their bytes, so the engine reads the same rows.
//!
//! A table is not an object in the store. Its rows are ordinary keys that begin with the table's name and a zero
//! byte. So a `Table` is only a pair of the handle through which it reads and writes, and a `Layout`, which
//! converts keys and values to bytes.
//!
//! Plain ranges spare the rows; `pentad_keyspace::tables` has that rule.
//!
//! The first put to a table also writes its *definition* into the table catalog. This entry has only the name of
//! the key type, and not the rest of the program's `TableDefinition`. Later calls *check* their key type against
//! it. Two key types *agree* if each can read the keys of the other.
//!
//! This file has the type, and the methods `table` that create it. The modules add its calls for each handle.
//!
//! | file | contents |
//! | --- | --- |
//! | `reads`, `keys`, `cursor`, `page`, `writes`, `counter`, `watch` | the calls of a table |
//! | `listing` | the list of tables, and their drop |
//! | `migration` | the change of a table's types or name |
//! | `layout`, `value` | the bytes of the rows of an open table, and the types of its values |
//! | `catalog`, `key_types` | the recorded key types, and which other types can read them |
//! | `checks`, `definitions` | how stores, snapshots, transactions and batches consult and change the catalog |

mod catalog;
mod checks;
mod counter;
mod cursor;
mod definitions;
mod feed;
mod key_types;
mod keys;
mod late_deletes;
mod layout;
mod listing;
mod migration;
mod page;
mod reads;
mod stream_check;
mod watch;
mod writes;

pub use pentad_core::tables::{OwnedValueSuchAsString, TableValue};
use pentad_core::tables::{TableDefinition, TableKey};
use pentad_keyspace::{Batch, Result};

pub(crate) use self::catalog::{Catalog, Moment};
pub(crate) use self::checks::UsedTables;
pub(crate) use self::counter::Counters;
pub use self::counter::TableCounter;
pub use self::cursor::{AsyncTableCursor, TableCursor};
pub use self::feed::{FeedChange, TableFeed};
pub use self::keys::TableKeys;
use self::layout::Layout;
pub use self::listing::{TableInfo, migration_records, recorded_key_type, tables_in};
pub use self::migration::{MigratedRow, MigrationTarget, table_of_record};
pub use self::page::{PageRequest, TablePage};
pub use self::reads::TableRange;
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
/// The type of the values must be `DeserializeOwned`. So use `String` for a `&str`, and write it with
/// `put_ref`.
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
///
/// # Calls
///
/// - Pass text and bytes in a key by reference, as in `get((&name, 7))` and `get_many(&[&first, &second])`.
///   Rows return owned keys. Pass a value as `V` or `&V`. `put_ref` takes a `&str` for a `String`, and a
///   slice for a `Vec` or `Bytes`.
/// - A table borrows its transaction, so use one at a time. `transaction.table(..)` costs nothing. A range
///   borrows nothing, so a loop over it can write to any table.
/// - `transaction.read().table(..)` needs only `&self`, so you can read several tables at once. A table has
///   `read` too: `stock.put("tea", stock.read().get("tea")?.unwrap_or(0) + 1)`.
/// - In a transaction or a batch, `put` refuses a bad row at once, and the other writes stay. A key and its
///   table's name together must have less than 65,535 bytes. The deletes return no `Result`.
/// - `count(..)` counts the table. It passes every key, but reads no value. For plain keys, write
///   `count(KeyRange::ALL)`.
/// - A prefix is the first part of a tuple, or the beginning of a text. `within(first)` is a table of the
///   remaining parts, so `within("ada").prefix(2026)` is a prefix of two parts. Its keys lack the first part.
/// - `rev` reverses a range or a `PageRequest`. A page's `next` is text for a URL, and works in any process.
/// - `watch(None)` begins now, and `watch(snapshot.sequence() + 1)` continues an open snapshot
///   (`docs/guide/service.md`).
/// - An event of a watch has a `sequence`, and `changes` with a `key` and a `value`. The value is `None`
///   after a delete or an expiry, and the event's field `is_expiry` tells them apart.
/// - A `put` clears the deadline of its row, and an `increment` keeps it. `increment` needs [integer
///   values](TableCounter).
/// - A row that does not decode is a `WrongType` error. Ranges and watches go on after it, and a page fails.
/// - `batch.table` needs the trait `BatchTables`.
///
/// # The check of the key type
///
/// The store keeps a *definition* of each table, which names its key type, and a call checks its own type against
/// it. A handle remembers the checks of 16,384 tables. The check has these limits:
///
/// - A definition restricts the key type only while its table has rows. The definition stays after `drop_table`, and
///   the next put may replace it.
/// - A handle trusts a check for 1 s. So it notices another program's new type that late, and
///   [`Store::migrate_table`] waits for it. If another handle has dropped a namespace, open it again: puts may otherwise go without a
///   definition for that time.
/// - A table from before 0.1.1 or from `pentad-engine` is unlisted and unchecked until its next put through
///   `pentad-any`.
/// - Of two simultaneous first writers with different types, the second fails, unless its batch has a
///   `request` id. An optimistic transaction with over 1 MiB of values misses a rival whose commit overlaps
///   its own.
/// - A client skips the check if its token does not cover the whole table. `tables` needs a token for the whole
///   namespace, and `--table` one for the whole table.
/// - `pentad copy` takes the definitions along, and refuses a table of another type. An export has them only with
///   `--all-namespaces`, and its import then replaces the definitions of the target. If a token cannot reach the
///   definitions, a copy moves the rows without them. Both verbs say when they leave types out.
///
/// If a definition is wrong, delete its key (`docs/format.md`) in the namespace `pentad-tables`. Then put a row
/// with the right type. This example does so for a table of the main keyspace:
///
/// ```
/// use pentad_any::{ErrorKind, Store, TableDefinition};
/// const WRONG: TableDefinition<i64, bool> = TableDefinition::new("users");
/// const USERS: TableDefinition<u64, bool> = TableDefinition::new("users");
/// let store = Store::in_memory()?;
/// store.table(WRONG).put(1, true)?;
/// assert_eq!(store.table(USERS).get(1).unwrap_err().kind(), ErrorKind::WrongType);
///
/// store.open_namespace("pentad-tables")?.delete(b"\xffusers\0")?;
/// store.table(USERS).put(1, true)?; // the row of the wrong type stays until you delete it
/// assert_eq!(store.tables()?[0].key_type, "u64");
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// # Values that a codec refuses
///
/// A put refuses with `InvalidInput` a value that would not come back as it is, and the old row stays. For example:
///
/// - JSON has no NaN, no infinity, no `Some(None)` or `Some(())`, and at most 127 levels of nesting. Postcard
///   has all of these.
/// - Postcard has no `untagged`, `tag` or `flatten`, no field that `skip_serializing_if` skips, and no variant after
///   one with `skip`.
/// - With either codec, a skipped field may come back with another value, two fields may have one name, or an
///   `untagged` enum may read as an earlier variant.
///
/// The check decodes the value, and compares what `Serialize` shows of the two. So it does not see a field that is never
/// written, nor which of two `untagged` variants with equal contents a field has. A type of only derived and standard parts
/// is decoded once for each variant and field. Any other is decoded at each put: one with `tag`, `untagged`, `flatten`,
/// `with`, `alias`, several unnamed fields, a `Box`, or a `Deserialize` by hand.
#[derive(Debug)]
pub struct Table<P, K, V> {
    /// A reference to a store, a snapshot, a transaction or a batch, or the reader of a transaction.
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
fn unnamed<K, V: TableValue>() -> TableDefinition<K, V> {
    TableDefinition::new("unnamed")
}

/// Implements `Table::within` for keys that are tuples of one length. `$part` names the types after the first
/// part `A`, and `$rest` is the key type that remains without `A`.
macro_rules! within {
    ($($part:ident),+ => $rest:ty) => {
        impl<P, A: TableKey, $($part,)+ V> Table<P, (A, $($part),+), V> {
            /// The rows whose keys begin with the part `first`, as a table of the remaining parts. Repeat the
            /// call for a prefix of several parts.
            pub fn within(self, first: A::Given<'_>) -> Table<P, $rest, V> {
                Table { place: self.place, layout: self.layout.within::<A, _>(&first) }
            }
        }
    };
}

within!(B => B);
within!(B, C => (B, C));
within!(B, C, D => (B, C, D));

/// Gives a handle and its blocking form the methods `table` and `table_named`. With `mut`, the table borrows
/// the handle mutably: `&$($mut)? self` expands to `&mut self` or `&self`.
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

            /// A table whose name is known only at run time, with JSON values; [`Table::named`] allows other
            /// codecs. Fails if the name is empty or has a NUL.
            pub fn table_named<K: TableKey, V: TableValue>(
                &$($mut)? self,
                name: &str,
            ) -> Result<Table<&$($mut)? Self, K, V>> {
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

            /// A table whose name is known only at run time, with JSON values; [`Table::named`] allows other
            /// codecs. Fails if the name is empty or has a NUL.
            pub fn table_named<K: TableKey, V: TableValue>(
                &$($mut)? self,
                name: &str,
            ) -> Result<Table<&$($mut)? Self, K, V>> {
                self.table(unnamed()).named(name)
            }
        }

        impl<K: TableKey, V> Table<&$($mut)? $blocking, K, V> {
            /// The same table on the asynchronous handle, which the blocking methods call.
            fn inner(&$($mut)? self) -> Table<&$($mut)? $asynchronous, K, V> {
                Table { place: self.place.inner(), layout: self.layout.clone() }
            }
        }
    };
}

tables_of!(AsyncStore, Store);
tables_of!(AsyncSnapshot, Snapshot);
tables_of!(AsyncTransaction, Transaction, mut);

/// Gives the reader of a transaction the methods `table` and `table_named`, and gives the tables of that
/// transaction the method `read`.
macro_rules! tables_of_reader {
    ($reader:ident, $transaction:ty) => {
        impl $reader<'_> {
            /// A typed table, for reading. Several tables can be open at once.
            pub fn table<K: TableKey, V>(self, definition: TableDefinition<K, V>) -> Table<Self, K, V> {
                Table { place: self, layout: Layout::new(definition) }
            }

            /// A table whose name is known only at run time; see [`Store::table_named`].
            pub fn table_named<K: TableKey, V: TableValue>(self, name: &str) -> Result<Table<Self, K, V>> {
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
    /// The same table on the asynchronous reader, which the blocking methods call.
    fn inner(&self) -> Table<AsyncTransactionReader<'_>, K, V> {
        Table { place: self.place.inner(), layout: self.layout.clone() }
    }
}

/// Gives a [`Batch`] the method `table`.
pub trait BatchTables {
    /// A table whose writes go into the batch.
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Batch, K, V>;

    /// A table whose name is known only at run time; see [`Store::table_named`].
    fn table_named<K: TableKey, V: TableValue>(&mut self, name: &str) -> Result<Table<&mut Batch, K, V>> {
        self.table(unnamed()).named(name)
    }
}

impl BatchTables for Batch {
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Self, K, V> {
        Table { place: self, layout: Layout::new(definition) }
    }
}
