//! Keeps the rows of a table together with the records of its migrations.
//!
//! The store does not know the type of a table's values. A program only asks whether its migration is recorded. So rows
//! without their record would be converted twice, and older rows beside a record would never be converted.
//!
//! A record is a table with the key type `MIGRATED`. Its definition alone suffices, so a copy of a range adds only that.

use std::collections::HashSet;

use pentad_any::{TableInfo, migration_records, table_of_record};
use pentad_keyspace::tables::{MIGRATED, MIGRATING};
use pentad_keyspace::{At, KeyRange, View, wait};

use super::key_types::{Definition, or_warn, tables_of};
use crate::error::{Failure, Result};
use crate::place::Place;

/// The records of the finished migrations of the table `name`.
pub(super) fn records_of(view: &dyn View, namespace: &str, name: &str) -> Result<Vec<TableInfo>> {
    or_warn(wait(migration_records(view, namespace, name)), "the records of any migrations are left out")
}

/// Adds their records to the `tables` of a range. Refuses an unfinished migration, whose other tables may lie outside.
pub(super) fn add_records(view: &dyn View, namespace: &str, tables: &mut Vec<TableInfo>) -> Result<()> {
    let mut records = Vec::new();
    for TableInfo { name, key_type, .. } in &*tables {
        if key_type == MIGRATING {
            let text = format!("the table {name:?} is being migrated; finish that first, or take all keys");
            return Err(Failure::Refused(text));
        }
        records.extend(records_of(view, namespace, name)?);
    }
    tables.extend(records);
    tables.sort_by(|one, other| one.name.cmp(&other.name));
    tables.dedup();
    Ok(())
}

/// Refuses the arriving `tables` if `into` would then have a record beside rows that its migration has not converted.
pub(super) fn check_migrations(into: &Place, tables: &[Definition]) -> Result<()> {
    let arriving = HashSet::<_>::from_iter(tables.iter().map(|table| (&table.namespace, &table.name)));
    let refused = |name: &str, why: String| {
        Err(Failure::Refused(format!("cannot copy to {}: its table {name:?} {why}", into.shown)))
    };
    for Definition { namespace, name, key_type } in tables {
        let view = wait(into.view(At::NOW))?;
        if let Some(table) = table_of_record(name).filter(|_| key_type == MIGRATED) {
            let is_listed = |name| -> Result<bool> {
                Ok(!tables_of(&*view, namespace, &KeyRange::prefix(format!("{name}\0")))?.is_empty())
            };
            if is_listed(table)? && !is_listed(name)? {
                return refused(table, format!("lacks the record {name:?}; run that migration there first"));
            }
            continue;
        }
        let present = records_of(&*view, namespace, name)?;
        if let Some(record) = present.iter().find(|record| !arriving.contains(&(namespace, &record.name))) {
            let why = format!(
                "was migrated, and the new rows were not; to take the migration back, first remove the migrated table and \
                 {:?} with `pentad tables --drop`",
                record.name
            );
            return refused(name, why);
        }
    }
    Ok(())
}
