//! Keeps the recorded key types of tables right, when rows arrive from another store.
//!
//! Invariant: the records change before the first row arrives, so an interrupted command leaves no wrong record.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use pentad_any::{TableInfo, tables_in};
use pentad_keyspace::tables::{CATALOG, catalog_key, split_catalog_key};
use pentad_keyspace::{At, Batch, Blocking, Error, ErrorKind, KeyRange, Scan, View, wait};

use crate::error::{Failure, Result};
use crate::output::warn;
use crate::place::Place;

const WITHOUT_TYPES: &str = "the key types of any tables are left out";

/// Whether a limited token or an older server keeps the command from an internal namespace.
fn is_withheld(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported)
}

/// Turns the error for withheld records into a default value, so that the rows move without those records. Warns of
/// each kind of `loss` once.
pub(super) fn or_warn<T: Default>(result: pentad_keyspace::Result<T>, loss: &'static str) -> Result<T> {
    static REPORTED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    match result {
        Err(error) if is_withheld(&error) => {
            if REPORTED.lock().unwrap_or_else(PoisonError::into_inner).insert(loss) {
                warn(&format!("{loss}, because their records are out of reach: {error}"));
            }
            Ok(T::default())
        }
        result => Ok(result?),
    }
}

/// The tables of `namespace` that have rows in `range`, by name.
pub(crate) fn tables_of(view: &dyn View, namespace: &str, range: &KeyRange) -> Result<Vec<TableInfo>> {
    let tables = wait(async {
        let Some(view) = view.namespace(namespace).await? else { return Ok(Vec::new()) };
        tables_in(&*view, namespace, range).await
    });
    or_warn(tables, WITHOUT_TYPES)
}

/// The puts that record the tables of `from` and of its namespaces `names`.
pub(super) fn records(from: &Place, into: &Place, names: &[String]) -> Result<Batch> {
    let mut batch = Batch::new();
    for (source, target) in names.iter().map(|name| (&**name, &**name)).chain([(from.name(), into.name())]) {
        for table in tables_of(from.held()?, source, &from.range)? {
            add_record(&mut batch, into, target, &table)?;
        }
    }
    Ok(batch)
}

/// Refuses a table that has rows of another key type in `into`.
fn add_record(batch: &mut Batch, into: &Place, namespace: &str, table: &TableInfo) -> Result<()> {
    let TableInfo { name, key_type, .. } = table;
    let start = format!("{name}\0");
    let present = tables_of(&*wait(into.view(At::NOW))?, namespace, &KeyRange::prefix(&start))?;
    match present.first() {
        None => {
            batch.in_namespace(CATALOG).put(catalog_key(namespace, start.as_bytes()), key_type);
        }
        Some(present) if present == table => {}
        Some(present) => {
            return Err(Failure::Refused(format!(
                "cannot copy to {}: its table {name:?} has keys of the type {:?}, and the source has {key_type:?}",
                into.shown, present.key_type
            )));
        }
    }
    Ok(())
}

/// Gives `into` the key type of one table. Returns `false` if the table has rows of another type there.
pub(crate) fn record_table(into: &Place, table: &TableInfo) -> Result<bool> {
    let mut batch = Batch::new();
    match add_record(&mut batch, into, into.name(), table) {
        Err(Failure::Refused(_)) => Ok(false),
        Err(failure) => Err(failure),
        Ok(()) => {
            commit(into, batch)?;
            Ok(true)
        }
    }
}

/// Gives `into` the key types of `from` and of its namespaces `names`.
pub(crate) fn copy_key_types(from: &Place, into: &Place, names: &[String]) -> Result<()> {
    let records = records(from, into, names)?;
    forget_empty_tables(into)?;
    commit(into, records)
}

/// Commits a batch for the catalog.
fn commit(into: &Place, batch: Batch) -> Result<()> {
    if batch.is_empty() {
        return Ok(());
    }
    let committed = wait(into.namespace(CATALOG, true)).and_then(|_| into.commit_blocking(batch));
    or_warn(committed.map(drop), WITHOUT_TYPES)
}

/// Deletes the records of tables without rows, because new rows may have another key type.
pub(crate) fn forget_empty_tables(into: &Place) -> Result<()> {
    match deletes_of_unused_records(into) {
        Err(error) if is_withheld(&error) => Ok(()),
        deletes => commit(into, deletes?),
    }
}

fn deletes_of_unused_records(place: &Place) -> pentad_keyspace::Result<Batch> {
    let mut batch = Batch::new();
    let view = wait(place.view(At::NOW))?;
    let Some(catalog) = wait(view.namespace(CATALOG))? else { return Ok(batch) };
    batch.in_namespace(CATALOG);
    for record in Blocking(catalog.scan(Scan::keys(KeyRange::ALL))) {
        let key = record?.key;
        let Some((namespace, start)) = split_catalog_key(&key) else { continue };
        let scan = Scan { limit: 1, ..Scan::keys(KeyRange::prefix(start)) };
        let row = wait(view.namespace(namespace))?.and_then(|view| Blocking(view.scan(scan)).next());
        if row.transpose()?.is_none() {
            batch.delete(&key);
        }
    }
    Ok(batch)
}
