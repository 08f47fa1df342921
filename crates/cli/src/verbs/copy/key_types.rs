//! Keeps the recorded key types of tables right, when rows arrive from another store.
//!
//! Invariant: the records change before the first row arrives, so an interrupted command leaves no wrong one.

use pentad_any::{TableInfo, tables_in};
use pentad_keyspace::tables::{CATALOG, catalog_key, split_catalog_key};
use pentad_keyspace::{At, Batch, Blocking, ErrorKind, KeyRange, Scan, View, wait};

use crate::error::{Failure, Result};
use crate::place::Place;

/// A limited token or an older server keeps the command from the records. The rows then move without them.
pub(super) fn if_allowed<T: Default>(result: pentad_keyspace::Result<T>) -> Result<T> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => {
            Ok(T::default())
        }
        result => Ok(result?),
    }
}

fn tables_of(view: &dyn View, namespace: &str) -> Result<Vec<TableInfo>> {
    if_allowed(wait(async {
        let Some(view) = view.namespace(namespace).await? else { return Ok(Vec::new()) };
        tables_in(&*view, namespace).await
    }))
}

/// The puts that record the tables of `from` and of its namespaces `names`. Refuses a table that has rows of another
/// key type in `into`.
pub(super) fn records(from: &Place, into: &Place, names: &[String]) -> Result<Batch> {
    let mut batch = Batch::new();
    batch.in_namespace(CATALOG);
    for (source, target) in names.iter().map(|name| (&**name, &**name)).chain([(from.name(), into.name())]) {
        let tables = tables_of(from.held()?, source)?;
        if tables.is_empty() {
            continue;
        }
        let present = tables_of(&*wait(into.view(At::NOW))?, target)?;
        for TableInfo { name, key_type, .. } in tables {
            if let Ok(at) = present.binary_search_by_key(&&name, |table| &table.name)
                && present[at].key_type != key_type
            {
                return Err(Failure::Refused(format!(
                    "cannot copy to {}: its table {name:?} has keys of the type {:?}, and the source has {key_type:?}",
                    into.shown, present[at].key_type
                )));
            }
            batch.put(catalog_key(target, format!("{name}\0").as_bytes()), key_type);
        }
    }
    Ok(batch)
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
    if_allowed(wait(into.namespace(CATALOG, true)).and_then(|_| into.commit_blocking(batch)).map(drop))
}

/// Deletes the records of tables without rows, because new rows may have another key type.
pub(crate) fn forget_empty_tables(into: &Place) -> Result<()> {
    commit(into, if_allowed(deletes_of_unused_records(into))?)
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
