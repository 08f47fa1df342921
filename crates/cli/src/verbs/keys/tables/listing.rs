//! `tables`: lists the typed tables of a namespace, or drops one.

use pentad_any::{TableInfo, recorded_key_type, tables_in};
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

/// Deletes the rows. The definition stays, as after `Store::drop_table`, so an undo restores the whole table.
fn drop(global: &Global, name: &str) -> Result<()> {
    let range = KeyRange::prefix(key_prefix_of(name));
    let (done, undo) = session::open(global, Access::Write, |place| {
        // This refuses the tables of an unfinished migration, one of which may have the only copy of some rows.
        let key_type =
            wait(place.view(At::NOW)).and_then(|view| wait(recorded_key_type(&*view, place.name(), name)));
        if let Err(error) = key_type
            && !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Damaged)
        {
            return Err(error.into());
        }
        let mut batch = Batch::new();
        batch.delete_range(range.clone());
        let done = place.commit_blocking(batch)?;
        let undo = Undo::of(place, &done, &[range]);
        if done.deleted > 0 { Ok((done, undo)) } else { Err(place.not_found("table", name.as_bytes())) }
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
