//! `incr`: adds to a number.

use pentad_keyspace::{Batch, Error, ErrorKind, Expiry, Outcome, escape_key};
use serde_json::json;

use super::tables::{Table, TableRows};
use crate::args::{Global, IncrArgs};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;

/// Adds and prints the sum.
pub(crate) fn run(global: &Global, arguments: &IncrArgs) -> Result<()> {
    let table = arguments.table.as_deref();
    let plain_key = global.bytes_in(table, "key", &arguments.key)?;
    let done = match table {
        Some(table) => session::open(global, Access::Write, |place| add_to_row(place, table, arguments))
            .map_err(explain_missing_store)?,
        None => session::open(global, Access::Create, |place| Ok(add(place, &plain_key, arguments)?))?,
    };
    let sum = done.counter.unwrap_or_default();
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "value": sum, "sequence": done.sequence }))?;
    } else {
        output.line(&sum.to_string())?;
    }
    output.finish()
}

fn explain_missing_store(failure: Failure) -> Failure {
    match failure {
        Failure::NoStore(_) => failure.after("with --table, `incr` needs a table that exists".to_owned()),
        failure => failure,
    }
}

fn add(place: &Place, key: &[u8], arguments: &IncrArgs) -> Result<Outcome, Error> {
    let mut batch = Batch::new();
    batch.increment_expiring(key, arguments.by, arguments.ttl.map_or(Expiry::Never, Expiry::After));
    place.commit_blocking(batch)
}

/// Adds to a row of the table `name`. An integer in JSON is decimal text, like a plain counter.
fn add_to_row(place: &Place, name: &str, arguments: &IncrArgs) -> Result<Outcome> {
    let rows = TableRows::of(place, Table::open(place, name)?)?;
    if rows.raw_marker().is_some() {
        return Err(Failure::Usage(format!(
            "the table {name:?} has raw bytes, and `incr` needs numbers in JSON"
        )));
    }
    let key = rows.stored_key(arguments.key.as_encoded_bytes()).map_err(Failure::Usage)?;
    add(place, &key, arguments).map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::WrongType => {
                "; `incr` needs a number in JSON, so change this row with a program or with `put`"
            }
            ErrorKind::InvalidInput => "",
            _ => return error.into(),
        };
        // The store knows only the stored key.
        let text = error.to_string().replace(&escape_key(&key), &rows.describe(&key));
        Error::new(error.kind(), text + remedy).into()
    })
}
