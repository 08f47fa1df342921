//! `tables`: lists the typed tables of a namespace, or drops one.

use pentad_any::{TableInfo, recorded_key_type, tables_in};
use pentad_keyspace::tables::{CATALOG, MIGRATED, catalog_key};
use pentad_keyspace::{At, Batch, ErrorKind, KeyRange, escape_key, wait};
use serde_json::json;

use super::key_prefix_of;
use crate::args::{Global, TablesArgs};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::escape::escape;
use crate::text::human::counted;
use crate::verbs::keys::range_delete::Undo;

/// Lists the tables, or drops one.
pub(crate) fn run(global: &Global, arguments: &TablesArgs) -> Result<()> {
    match &arguments.drop {
        None => list(global),
        Some(name) => drop(global, name),
    }
}

fn list(global: &Global) -> Result<()> {
    session::open(global, Access::Read, |place| {
        let view = place.held()?;
        let mut output = Output::new();
        for TableInfo { name, key_type, .. } in wait(tables_in(view, place.name(), &KeyRange::ALL))? {
            let range = KeyRange::prefix(key_prefix_of(&name));
            let rows = wait(view.count(range.clone()))?;
            let estimate = place.capabilities().estimates.then(|| wait(view.estimate(range))).transpose()?;
            let bytes = estimate.map(|estimate| estimate.bytes);
            if global.json {
                output.json(&json!({ "table": name, "key_type": key_type, "rows": rows, "bytes": bytes }))?;
            } else {
                let name = escape(name.as_bytes());
                let key_type = escape(key_type.as_bytes());
                let bytes = bytes.map_or_else(|| "-".to_owned(), |bytes| bytes.to_string());
                output.line(&format!("{name}\t{key_type}\t{rows}\t{bytes}"))?;
            }
        }
        output.finish()
    })
}

/// Deletes the rows. The definition stays, as after `Store::drop_table`, so an undo restores the whole table. Only
/// the record of a migration loses its definition, which would keep it in force.
fn drop(global: &Global, name: &str) -> Result<()> {
    let range = KeyRange::prefix(key_prefix_of(name));
    let (done, undo) = session::open(global, Access::Write, |place| {
        // This refuses the tables of an unfinished migration, one of which may have the only copy of some rows.
        let key_type =
            wait(place.view(At::NOW)).and_then(|view| wait(recorded_key_type(&*view, place.name(), name)));
        let is_record = match key_type {
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Damaged) => false,
            key_type => key_type?.is_some_and(|key_type| key_type == MIGRATED),
        };
        let mut batch = Batch::new();
        batch.delete_range(range.clone());
        if is_record {
            batch.in_namespace(CATALOG).delete(catalog_key(place.name(), key_prefix_of(name).as_ref()));
        }
        let mut done = place.commit_blocking(batch)?;
        if done.deleted == 0 {
            return Err(place.not_found("table", name.as_bytes()));
        }
        done.deleted -= u64::from(is_record);
        let undo = Undo::of(place, &done, &[range]);
        Ok((done, undo))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "dropped": name, "deleted": done.deleted, "sequence": done.sequence }))?;
    } else {
        let rows = counted(done.deleted, "row", "rows");
        output.line(&format!("dropped the table {} with {rows}", escape_key(name.as_bytes())))?;
    }
    let printed = output.finish();
    if let Some(undo) = undo {
        undo.report(global, global.namespace())?;
    }
    printed
}
