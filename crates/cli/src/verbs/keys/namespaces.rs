//! `namespaces`: lists the namespaces of a store, or drops one.

use pentad_keyspace::tables::DroppedDefinitions;
use pentad_keyspace::{Batch, KeyRange, Namespaces, escape_key, wait};
use serde_json::json;

use super::range_delete::Undo;
use crate::args::{Global, NamespacesArgs};
use crate::error::{Failure, Result};
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::escape::escape;

/// Lists the names, or drops one.
pub(crate) fn run(global: &Global, arguments: &NamespacesArgs) -> Result<()> {
    match &arguments.drop {
        None => list(global),
        Some(name) => drop(global, name),
    }
}

fn list(global: &Global) -> Result<()> {
    let Namespaces { names, fault } = session::open(global, Access::Read, |place| {
        Ok(wait(place.namespaces(place.consistency()))?.of_users())
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "namespaces": names }))?;
    } else {
        for name in names {
            let shown = if global.raw { name } else { escape(name.as_bytes()) };
            output.line(&shown)?;
        }
    }
    output.finish()?;
    fault.map_or(Ok(()), |fault| Err(Failure::Damage(fault)))
}

fn drop(global: &Global, name: &str) -> Result<()> {
    if global.namespace().is_some() {
        return Err(Failure::Usage("namespaces do not nest, so drop one without --namespace".to_owned()));
    }
    let (done, undo) = session::open(global, Access::Write, |place| {
        let mut batch = Batch::new();
        batch.drop_namespace(name);
        let definitions = wait(DroppedDefinitions::delete_in(&mut batch, &**place))?;
        let done = definitions.hide_in(place.commit_blocking(batch)?);
        let undo = Undo::of(place, &done, &[KeyRange::ALL]);
        if done.deleted > 0 { Ok((done, undo)) } else { Err(place.not_found("namespace", name.as_bytes())) }
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "dropped": name, "sequence": done.sequence }))?;
    } else {
        output.line(&format!("dropped the namespace {}", escape_key(name.as_bytes())))?;
    }
    let printed = output.finish();
    if let Some(undo) = undo {
        undo.report(global, Some(name))?;
    }
    printed
}
