//! Lists and drops tables.

use std::ops::{Bound, RangeBounds as _};

use futures_util::TryStreamExt as _;
use pentad_keyspace::tables::{CATALOG, catalog_key};
use pentad_keyspace::{At, Bytes, KeyRange, Result, Scan, View};

use super::catalog::read_record;
use super::layout::table_named;
use crate::blocking::with_blocking;
use crate::{AsyncStore, Store};

/// A table in the list of [`Store::tables`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableInfo {
    /// The name.
    pub name: String,
    /// The parts of its keys, such as `str,u64`.
    pub key_type: String,
}

with_blocking!(
    #[blocking(Store, dropped = "no effect")]
    impl AsyncStore {
        /// The tables of this namespace that have rows, in the order of their names. A table of an earlier version or
        /// of `pentad-engine` appears after its next put through this crate.
        pub async fn tables(&self) -> Result<Vec<TableInfo>> {
            tables_in(&*self.keyspace().view(At::NOW).await?, self.keyspace().name(), &KeyRange::ALL).await
        }
    }
);

with_blocking!(
    #[blocking(Store, dropped = "may apply")]
    impl AsyncStore {
        /// Deletes all rows of the table `name`, and returns their number. The next put may have any key type.
        pub async fn drop_table(&self, name: &str) -> Result<u64> {
            let start = table_named(name)?.start();
            let deleted = self.delete_prefix(&start).await;
            let keyspace = self.keyspace();
            self.shared.catalog.forget(&catalog_key(keyspace.name(), &start), keyspace.sequence_seen());
            deleted
        }
    }
);

/// For the command: the tables that have rows in `range`, in a view of `namespace`. A token for that range will do,
/// if it covers whole tables.
#[doc(hidden)]
pub async fn tables_in(view: &dyn View, namespace: &str, range: &KeyRange) -> Result<Vec<TableInfo>> {
    let mut tables = Vec::new();
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(tables) };
    let name_offset = catalog_key(namespace, b"").len();
    // The name of a table ends with the first NUL.
    let name_prefix = range.common_prefix().split_inclusive(|byte| *byte == 0).next().unwrap_or_default();
    let mut records = catalog.scan(Scan::new(KeyRange::prefix(catalog_key(namespace, name_prefix))));
    // The key that the last seek has found. One seek passes any number of dropped tables.
    let mut next_key = Bytes::new();
    while let Some(record) = records.try_next().await? {
        let (key, key_type) = record.into_pair();
        let start = &key[name_offset..];
        if next_key < start {
            // Seeks the first key of `range` from the start of this table on.
            let mut rest = range.clone();
            if (range.start.clone(), Bound::<Bytes>::Unbounded).contains(&key.slice(name_offset..)) {
                rest.start = Bound::Included(key.slice(name_offset..));
            }
            let mut rows = view.scan(Scan { limit: 1, ..Scan::keys(rest) });
            let Some(row) = rows.try_next().await? else { break };
            next_key = row.key;
        }
        if let Some(name) = start.strip_suffix(&[0])
            && next_key.starts_with(start)
        {
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            tables.push(TableInfo { name: text(name), key_type: text(&key_type) });
        }
    }
    Ok(tables)
}

/// For the command: the recorded key type of the table `name`.
#[doc(hidden)]
pub async fn recorded_key_type(view: &dyn View, namespace: &str, name: &str) -> Result<Option<String>> {
    let record = read_record(view, &catalog_key(namespace, &table_named(name)?.start())).await?;
    Ok(record.map(|(key_type, _)| key_type))
}
