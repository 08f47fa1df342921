//! Typed tables for every place. The engine defines their bytes, so both crates read the same rows.

mod page;
mod reads;
mod watch;
mod writes;

use pentad_engine::{TableDefinition, TableKey};
use pentad_keyspace::{Batch, Error, ErrorKind};

pub use self::page::{PageRequest, TablePage};
pub use self::reads::TableRange;
pub use self::watch::{TableChange, TableEvent, TableWatch};
use crate::{AsyncSnapshot, AsyncStore, AsyncTransaction, Snapshot, Store, Transaction};

/// A table in a store, a snapshot, a transaction or a batch.
///
/// ```
/// use pentad_any::TableDefinition;
///
/// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
///
/// # let dir = tempfile::tempdir()?;
/// # let store = pentad_any::Store::open(dir.path())?;
/// store.table(STOCK).put("tea", 3)?;
/// store.transact(|transaction| {
///     let mut stock = transaction.table(STOCK);
///     let left = stock.get("tea")?.unwrap_or(0) - 1;
///     stock.put("tea", left).map(drop)
/// })?;
/// assert_eq!(store.table(STOCK).get("tea")?, Some(2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Table<P, K, V> {
    place: P,
    definition: TableDefinition<K, V>,
}

macro_rules! tables_of {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        impl $asynchronous {
            /// A typed table. It needs no creation.
            pub fn table<K: TableKey, V>(
                &$($mut)? self,
                definition: TableDefinition<K, V>,
            ) -> Table<&$($mut)? Self, K, V> {
                Table { place: self, definition }
            }
        }

        impl $blocking {
            /// A typed table. It needs no creation.
            pub fn table<K: TableKey, V>(
                &$($mut)? self,
                definition: TableDefinition<K, V>,
            ) -> Table<&$($mut)? Self, K, V> {
                Table { place: self, definition }
            }
        }

        impl<K: TableKey, V> Table<&$($mut)? $blocking, K, V> {
            fn inner(&$($mut)? self) -> Table<&$($mut)? $asynchronous, K, V> {
                self.place.inner().table(self.definition)
            }
        }
    };
}

tables_of!(AsyncStore, Store);
tables_of!(AsyncSnapshot, Snapshot);
tables_of!(AsyncTransaction, Transaction, mut);

/// Gives a [`Batch`] the method `table`.
pub trait BatchTables {
    /// A table whose writes go into the batch.
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Batch, K, V>;
}

impl BatchTables for Batch {
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Self, K, V> {
        Table { place: self, definition }
    }
}

/// A row cannot be encoded or decoded.
fn unfit(error: pentad_engine::Error) -> Error {
    let is_stored = error.kind() == pentad_engine::ErrorKind::WrongType;
    Error::wrap(if is_stored { ErrorKind::WrongType } else { ErrorKind::InvalidInput }, error)
}
