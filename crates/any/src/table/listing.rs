//! Lists and drops typed tables, for `Store::tables`, `Store::drop_table` and the `pentad` command.
//!
//! `pentad_keyspace::tables` has the form of the keys in the table catalog.
//!
//! A definition stays after its table has lost all rows. So a listing walks through the definitions in order, and
//! reports a table only if a seek finds a row with that start. A table under migration and the record of a
//! finished one are always reported, because their definitions count without rows, and a copy must take those along.

use std::ops::{Bound, RangeBounds as _};

use futures_util::TryStreamExt as _;
use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::tables::{CATALOG, MIGRATED, MIGRATING, catalog_key};
use pentad_keyspace::{At, Batch, Bytes, Expect, KeyRange, Result, Scan, View};

use super::catalog::{read_definition, wrong_type};
use super::checks::passed;
use super::layout::table_named;
use super::migration::{start_of_records, table_of_record};
use crate::blocking::with_blocking;
use crate::{AsyncStore, Store};

/// A table in the list of [`Store::tables`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableInfo {
    /// The name.
    pub name: String,
    /// The parts of its keys, such as `str,u64`. During a migration, the last part is `migrating`.
    pub key_type: String,
}

with_blocking!(
    #[blocking(Store, dropped = "no effect")]
    impl AsyncStore {
        /// The tables of this namespace that have rows, in the order of their names. A table of an earlier
        /// version or of `pentad-engine` appears after its next put through this crate.
        pub async fn tables(&self) -> Result<Vec<TableInfo>> {
            let view = self.keyspace().view(At::NOW).await?;
            let mut tables = tables_in(&*view, self.keyspace().name(), &KeyRange::ALL).await?;
            tables.retain(|table| table.key_type != MIGRATED);
            Ok(tables)
        }
    }
);

with_blocking!(
    #[blocking(Store, dropped = "may apply")]
    impl AsyncStore {
        /// Deletes all rows of the table `name`, and returns their number. The next put may have any key
        /// type. Fails with [`WrongType`](crate::ErrorKind::WrongType) while the table is being migrated.
        pub async fn drop_table(&self, name: &str) -> Result<u64> {
            let table = table_named(name)?;
            passed(self.check_read(&table)).await?;
            let table_start = table.start();
            let deleted = self.delete_prefix(&table_start).await;
            // This handle has cached its checks of the key type. It forgets them even after an error, because
            // the delete may have been applied nevertheless.
            let keyspace = self.keyspace();
            let definition_key = catalog_key(keyspace.name(), &table_start);
            self.shared.catalog.forget(&definition_key, keyspace.sequence_seen());
            let deleted = deleted?;
            // The definition alone would keep the record of a migration in force.
            if table_of_record(name).is_some()
                && keyspace.find_namespace(CATALOG, Linearizable).await?.is_some()
            {
                let mut batch = Batch::new();
                batch.in_namespace(CATALOG).when(&definition_key, Expect::Value(MIGRATED.into()));
                batch.delete(&definition_key);
                self.commit_as_it_is(batch).await?;
            }
            Ok(deleted)
        }
    }
);

/// For the `pentad` command: the tables that have rows in `range`, with the records of migrations. `view` must be a view of `namespace`. A
/// client needs a token only for that range, if the range covers whole tables.
#[doc(hidden)]
pub async fn tables_in(view: &dyn View, namespace: &str, range: &KeyRange) -> Result<Vec<TableInfo>> {
    let mut tables = Vec::new();
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(tables) };

    // Scan only the definitions of the tables that can have keys in `range`. The key of a definition ends with the
    // NUL after the table's name, so the prefix is cut after its first NUL.
    let name_prefix = range.common_prefix().split_inclusive(|byte| *byte == 0).next().unwrap_or_default();
    let definition_range = KeyRange::prefix(catalog_key(namespace, name_prefix));
    let mut definitions = catalog.scan(Scan::new(definition_range));

    let name_offset = catalog_key(namespace, b"").len();
    // The key of the row that the last seek has found. Tables that sort before this row are empty, so they
    // need no seek of their own.
    // `None` once there is no further row.
    let mut found_key = Some(Bytes::new());
    while let Some(definition) = definitions.try_next().await? {
        let (definition_key, key_type) = definition.into_pair();
        let table_start = definition_key.slice(name_offset..);
        if found_key.as_ref().is_some_and(|key| *key < table_start) {
            found_key = first_key_from(view, range, &table_start).await?;
        }
        let has_rows = found_key.as_ref().is_some_and(|key| key.starts_with(&table_start));
        let is_mark = (key_type == MIGRATING || key_type == MIGRATED) && range.holds(&table_start);
        if (has_rows || is_mark)
            && let Some(name) = table_start.strip_suffix(&[0])
        {
            tables.push(TableInfo {
                name: String::from_utf8_lossy(name).into_owned(),
                key_type: String::from_utf8_lossy(&key_type).into_owned(),
            });
        }
    }
    Ok(tables)
}

/// The records of the finished migrations of the table `name`.
#[doc(hidden)]
pub async fn migration_records(view: &dyn View, namespace: &str, name: &str) -> Result<Vec<TableInfo>> {
    let Some(view) = view.namespace(namespace).await? else { return Ok(Vec::new()) };
    let mut records = tables_in(&*view, namespace, &KeyRange::prefix(start_of_records(name))).await?;
    records.retain(|record| record.key_type == MIGRATED);
    Ok(records)
}

/// The first stored key in `range` that is not less than `from`.
async fn first_key_from(view: &dyn View, range: &KeyRange, from: &Bytes) -> Result<Option<Bytes>> {
    let mut remaining = range.clone();
    // The start of the range may move forward, but not backward.
    let from_range_start_on = (range.start.clone(), Bound::<Bytes>::Unbounded);
    if from_range_start_on.contains(from) {
        remaining.start = Bound::Included(from.clone());
    }
    let mut rows = view.scan(Scan { limit: 1, ..Scan::keys(remaining) });
    let first_row = rows.try_next().await?;
    Ok(first_row.map(|row| row.key))
}

/// For the `pentad` command: the key type in the definition of the table `name`, if the table has a definition.
/// Fails while the table is being migrated.
#[doc(hidden)]
pub async fn recorded_key_type(view: &dyn View, namespace: &str, name: &str) -> Result<Option<String>> {
    let table = table_named(name)?;
    match read_definition(view, &catalog_key(namespace, &table.start())).await? {
        Some((key_type, _sequence)) if key_type == MIGRATING => Err(wrong_type(&table, &key_type)),
        definition => Ok(definition.map(|(key_type, _sequence)| key_type)),
    }
}
