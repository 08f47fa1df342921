//! `put`: stores one value under one key. The value is durable when the command ends.
//!
//! The value comes from the arguments or from standard input. `--if-absent`, `--if-value` or `--if-sequence`
//! makes the put conditional. With `--table`, the entry is a row of that typed table, so the key and the
//! value are first converted to their stored form.

use std::io::Read;
use std::path::Path;

use pentad_keyspace::{Batch, Content, Expect, Expiry, escape_key};
use serde_json::json;

use super::tables::TableRows;
use crate::args::{Global, PutArgs, TableArgs};
use crate::error::{Failure, Result};
use crate::formats::ROW_VALUE_BYTES_MAX;
use crate::formats::gzip::Gzip;
use crate::formats::input::{self, Input, Origin};
use crate::place::Place;
use crate::place::payload::stage;
use crate::place::session::{self, Access};
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;

/// Stores the value. Fails if the condition does not hold.
pub(crate) fn run(global: &Global, arguments: &PutArgs) -> Result<()> {
    let plain_key = global.bytes_in(arguments.table.name.as_deref(), "key", &arguments.key)?;
    let given_value = match &arguments.value {
        Some(value) if value != "-" => Some(global.value("the value", value)?),
        // The value comes from standard input. That may take long, so Ctrl-C must end the read cleanly.
        _ => {
            interrupt::watch()?;
            None
        }
    };
    let if_value = match &arguments.if_value {
        Some(value) => Some(global.value("the value of --if-value", value)?),
        None => None,
    };
    let result = session::open(global, Access::for_table(&arguments.table), |place| {
        let table = TableRows::target(place, &arguments.table)?;
        let key = match &table {
            Some(table) => table.stored_key(arguments.key.as_encoded_bytes()).map_err(Failure::Usage)?,
            None => plain_key.clone(),
        };
        let condition = condition_of(arguments, if_value, table.as_ref())?;
        let value: Content = match given_value {
            Some(value) => stored_value(value, table.as_ref())?.into(),
            None => from_standard_input(place, table.as_ref()).map_err(explain_interruption)?,
        };
        // A new table needs its definition before its first row.
        if let Some(table) = &table {
            table.record(place)?;
        }

        let mut batch = Batch::new();
        if let Some(expect) = condition {
            batch.when(&key, expect);
        }
        let expiry = match arguments.ttl {
            Some(time) => Expiry::After(time),
            None if arguments.keep_ttl => Expiry::Keep,
            None => Expiry::Never,
        };
        batch.put_content(&key, value, expiry);
        let outcome = place.commit_blocking(batch)?;
        if !outcome.applied {
            let text =
                format!("the condition on {} does not hold; nothing was stored", escape_key(&plain_key));
            return Err(Failure::Unmet(text));
        }
        if global.json {
            let mut output = Output::new();
            output.json(&json!({ "sequence": outcome.sequence }))?;
            output.finish()?;
        }
        Ok(())
    });
    result.map_err(TableArgs::explain)
}

/// The condition of the put, if it has one. `if_value` is the decoded argument of `--if-value`.
fn condition_of(
    arguments: &PutArgs,
    if_value: Option<Vec<u8>>,
    table: Option<&TableRows>,
) -> Result<Option<Expect>> {
    if arguments.if_absent {
        return Ok(Some(Expect::Absent));
    }
    if let Some(value) = if_value {
        return Ok(Some(Expect::Value(stored_value(value, table)?.into())));
    }
    Ok(arguments.if_sequence.map(Expect::Unmodified))
}

/// Converts a value from the arguments to the stored form of the `table`, if there is one.
fn stored_value(value: Vec<u8>, table: Option<&TableRows>) -> Result<Vec<u8>> {
    match table {
        Some(table) => table.stored_value(value).map_err(Failure::Usage),
        None => Ok(value),
    }
}

fn explain_interruption(failure: Failure) -> Failure {
    match failure {
        Failure::Interrupted => failure.after("nothing was stored".to_owned()),
        failure => failure,
    }
}

/// Reads the value from standard input, in its stored form.
fn from_standard_input(place: &Place, table: Option<&TableRows>) -> Result<Content> {
    let unreadable = |error| input::failure(Path::new("standard input"), error);
    let mut input = Input::start(Origin::Standard, Gzip::Keep, Progress::hidden())?;
    // `stage` keeps a short value in memory, and uploads a long value to the store in pieces.
    let content_of =
        |source: &mut dyn Read| stage(&**place, source, &Progress::hidden())?.or_fail(unreadable);
    let Some(table) = table else { return content_of(&mut input) };
    // In a table of raw bytes, a marker precedes the value, and the value needs no check.
    if let Some(marker) = table.raw_marker() {
        return content_of(&mut marker.chain(input));
    }

    // JSON is checked as a whole, so it must fit into memory. One byte more than the limit reveals an excess.
    let mut json = Vec::new();
    input.take(ROW_VALUE_BYTES_MAX + 1).read_to_end(&mut json).map_err(unreadable)?;
    if json.len() as u64 > ROW_VALUE_BYTES_MAX {
        return Err(Failure::Input(format!("the limit for JSON in a table is {ROW_VALUE_BYTES_MAX} bytes")));
    }
    let stored = table.stored_value(json).map_err(Failure::Input)?;
    content_of(&mut stored.as_slice())
}
