//! Keeps the recorded key types of tables right, when `copy`, `import` or `undo` writes rows.
//!
//! A table is the keys that begin with its name and a NUL. The table catalog has its *definition*, the name
//! of its key type. A copy does not take the catalog as a whole. Instead, [`copy_key_types`]:
//!
//! 1. prepares a definition for each table of the source that has rows to copy, and refuses the copy if the
//!    target has rows of another key type in that table, or other migrations of it,
//! 2. deletes the target's definitions of tables without rows, and
//! 3. commits the prepared definitions.
//!
//! If the command may not use the catalog, it warns, and copies the rows without their key types.
//!
//! Invariant: the definitions change before the first row arrives, so an interrupted command leaves no wrong
//! definition.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use pentad_any::{TableInfo, tables_in};
use pentad_keyspace::tables::{CATALOG, MIGRATED, MIGRATING, catalog_key, split_catalog_key};
use pentad_keyspace::{At, Batch, Blocking, Error, ErrorKind, KeyRange, Scan, View, wait};

use super::migrations::{add_records, check_migrations, records_of};
use crate::error::{Failure, Result};
use crate::place::{Place, TablesInRange};
use crate::terminal::output::warn;

/// The warning if the catalog is out of reach.
const WITHOUT_TYPES: &str = "the key types of any tables are left out";

/// The key type of one table.
#[derive(Debug, Hash, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) key_type: String,
}

impl Definition {
    fn of(namespace: &str, table: &TableInfo) -> Self {
        Self { namespace: namespace.to_owned(), name: table.name.clone(), key_type: table.key_type.clone() }
    }
}

/// Whether a limited token keeps the command from an internal namespace.
fn is_withheld(error: &Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
}

/// Passes on the result of an access to an internal namespace. If that namespace is withheld, warns of `loss`
/// and returns the default value, so that the command can go on. The process warns of each `loss` only once.
pub(super) fn or_warn<T: Default>(result: pentad_keyspace::Result<T>, loss: &'static str) -> Result<T> {
    static REPORTED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    match result {
        Err(error) if is_withheld(&error) => {
            let is_first = REPORTED.lock().unwrap_or_else(PoisonError::into_inner).insert(loss);
            if is_first {
                warn(&format!("{loss}, because their definitions are out of reach: {error}"));
            }
            Ok(T::default())
        }
        result => Ok(result?),
    }
}

/// The tables of `namespace` that have rows in `range`, by name.
pub(crate) fn tables_of(view: &dyn View, namespace: &str, range: &KeyRange) -> Result<Vec<TableInfo>> {
    or_warn(list_tables(view, namespace, range), WITHOUT_TYPES)
}

/// The tables of `namespace` that a copy or an export of `from` takes, with the records of their migrations, by name.
pub(crate) fn selected_tables(from: &Place, namespace: &str) -> Result<Vec<TableInfo>> {
    if from.tables_in_range == TablesInRange::Skip {
        return Ok(Vec::new());
    }
    let mut tables = tables_of(from.held()?, namespace, &from.range)?;
    if let Some(TableInfo { name, .. }) = tables.first()
        && from.tables_in_range == TablesInRange::Refuse
    {
        return Err(Failure::Refused(format!(
            "the range also covers typed tables, such as {name:?}; add --with-tables or --skip-tables"
        )));
    }
    if from.range != KeyRange::ALL {
        add_records(from.held()?, namespace, &mut tables)?;
    }
    Ok(tables)
}

fn list_tables(
    view: &dyn View,
    namespace: &str,
    range: &KeyRange,
) -> pentad_keyspace::Result<Vec<TableInfo>> {
    let Some(namespace_view) = wait(view.namespace(namespace))? else { return Ok(Vec::new()) };
    wait(tables_in(&*namespace_view, namespace, range))
}

/// A batch that defines in `into` the tables of `from` and of its namespaces `names`. The caller commits it.
pub(super) fn definitions(from: &Place, into: &Place, names: &[String]) -> Result<Batch> {
    // The namespaces keep their names. Only `from` itself may have another name in the target.
    let renamed = names.iter().map(|name| (&name[..], &name[..])).chain([(from.name(), into.name())]);
    let mut tables = Vec::new();
    for (source_namespace, target_namespace) in renamed {
        let selected = selected_tables(from, source_namespace)?;
        tables.extend(selected.iter().map(|table| Definition::of(target_namespace, table)));
    }
    batch_of(into, &tables)
}

/// A batch with the definitions of `tables`, which include the records of their migrations.
fn batch_of(into: &Place, tables: &[Definition]) -> Result<Batch> {
    let mut batch = Batch::new();
    for table in tables {
        add_definition(&mut batch, into, table)?;
    }
    check_migrations(into, tables)?;
    Ok(batch)
}

/// Adds the definition of `table` to `batch`, unless `into` has that table with rows already.
///
/// # Errors
///
/// [`Failure::Refused`] if those rows have another key type.
fn add_definition(batch: &mut Batch, into: &Place, table: &Definition) -> Result<()> {
    let Definition { namespace, name, key_type } = table;
    let key_prefix = format!("{name}\0");
    let found = wait(into.view(At::NOW))
        .and_then(|view| list_tables(&*view, namespace, &KeyRange::prefix(&key_prefix)));
    let target_tables =
        found.map_err(|error| error.context(format!("cannot check the key type of the table {name:?}")))?;
    match target_tables.first() {
        None => {
            batch.in_namespace(CATALOG).put(catalog_key(namespace, key_prefix.as_bytes()), key_type);
        }
        Some(existing) if existing.key_type == *key_type => {}
        Some(existing) => {
            return Err(Failure::Refused(format!(
                "cannot copy to {}: its table {name:?} has keys of the type {:?}, and the source has \
                 {key_type:?}",
                into.shown, existing.key_type
            )));
        }
    }
    Ok(())
}

/// Gives `into` the definition that one of its tables had in the view `before`. Returns `false` if the table has rows of
/// another type now, or was migrated since.
pub(crate) fn record_table(into: &Place, before: &dyn View, table: &TableInfo) -> Result<bool> {
    // A record that was dropped returns to the rows that it belongs to.
    if table.key_type == MIGRATED {
        let mut batch = Batch::new();
        add_definition(&mut batch, into, &Definition::of(into.name(), table))?;
        return commit(into, batch).map(|()| true);
    }
    let records = records_of(before, into.name(), &table.name)?;
    let tables = records.iter().chain([table]).map(|table| Definition::of(into.name(), table));
    match record_definitions(into, &Vec::from_iter(tables)) {
        Err(Failure::Refused(_)) => Ok(false),
        recorded => recorded.map(|()| true),
    }
}

/// Gives `into` the definitions of `tables`, which include the records of their migrations.
pub(crate) fn record_definitions(into: &Place, tables: &[Definition]) -> Result<()> {
    commit(into, batch_of(into, tables)?)
}

/// Gives `into` the key types of `from` and of its namespaces `names`.
pub(crate) fn copy_key_types(from: &Place, into: &Place, names: &[String]) -> Result<()> {
    let definitions = definitions(from, into, names)?;
    forget_empty_tables(into)?;
    commit(into, definitions)
}

/// Commits a batch for the catalog, and creates the catalog if it is missing.
fn commit(into: &Place, batch: Batch) -> Result<()> {
    if batch.is_empty() {
        return Ok(());
    }
    let committed = wait(into.open_namespace(CATALOG)).and_then(|_| into.commit_blocking(batch));
    or_warn(committed.map(drop), WITHOUT_TYPES)
}

/// Deletes the definitions of tables without rows, because new rows may have another key type.
pub(crate) fn forget_empty_tables(into: &Place) -> Result<()> {
    match deletes_of_unused_definitions(into) {
        Err(error) if is_withheld(&error) => Ok(()),
        deletes => commit(into, deletes?),
    }
}

/// A batch that deletes the definition of each table that has no rows.
fn deletes_of_unused_definitions(place: &Place) -> pentad_keyspace::Result<Batch> {
    let mut batch = Batch::new();
    let view = wait(place.view(At::NOW))?;
    let Some(catalog) = wait(view.namespace(CATALOG))? else { return Ok(batch) };
    batch.in_namespace(CATALOG);
    for definition in Blocking(catalog.scan(Scan::new(KeyRange::ALL))) {
        let (definition_key, key_type) = definition?.into_pair();
        // The marks of a migration count also while their tables are empty.
        if key_type == MIGRATING || key_type == MIGRATED {
            continue;
        }
        let Some((namespace, key_prefix)) = split_catalog_key(&definition_key) else { continue };
        let scan = Scan { limit: 1, ..Scan::keys(KeyRange::prefix(key_prefix)) };
        let first_row = match wait(view.namespace(namespace))? {
            Some(namespace_view) => Blocking(namespace_view.scan(scan)).next().transpose()?,
            None => None,
        };
        if first_row.is_none() {
            batch.delete(&definition_key);
        }
    }
    Ok(batch)
}
