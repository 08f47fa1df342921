//! `put`: one value under one key, durable when the command ends.

use std::io::Read;
use std::path::Path;

use pentad_keyspace::{Batch, Content, Expect, Expiry, escape_key};
use serde_json::json;

use super::tables::TableRows;
use crate::args::{Global, PutArgs, TableArgs};
use crate::error::{Failure, Result};
use crate::formats::ROW_VALUE_BYTES_MAX;
use crate::gzip::Gzip;
use crate::input::{self, Input, Origin};
use crate::interrupt;
use crate::output::Output;
use crate::payload::stage;
use crate::place::Place;
use crate::progress::Progress;
use crate::session;

/// Stores the value given, or standard input.
pub(crate) fn run(global: &Global, arguments: &PutArgs) -> Result<()> {
    let name = global.bytes("key", &arguments.key)?;
    let given = match &arguments.value {
        Some(value) if value != "-" => Some(global.value("the value", value, arguments.escaped)?),
        _ => {
            interrupt::watch()?;
            None
        }
    };
    let if_value = arguments.if_value.as_ref();
    let if_value = if_value
        .map(|value| global.value("the value of --if-value", value, arguments.escaped))
        .transpose()?;
    session::open(global, arguments.table.access(), |place| {
        let table = TableRows::target(place, &arguments.table)?;
        let key = match &table {
            Some(table) => table.stored_key(arguments.key.as_encoded_bytes()).map_err(Failure::Usage)?,
            None => name.clone(),
        };
        let stored = |value| match &table {
            Some(table) => table.stored_value(value).map_err(Failure::Usage),
            None => Ok(value),
        };
        let expect = match (arguments.if_absent, if_value, arguments.if_sequence) {
            (true, ..) => Some(Expect::Absent),
            (_, Some(value), _) => Some(Expect::Value(stored(value)?.into())),
            (.., Some(sequence)) => Some(Expect::Unmodified(sequence)),
            (false, None, None) => None,
        };
        let value = match given {
            Some(value) => stored(value)?.into(),
            None => from_standard_input(place, table.as_ref()).map_err(|failure| match failure {
                Failure::Interrupted => failure.after("nothing was stored".to_owned()),
                failure => failure,
            })?,
        };
        if let Some(table) = &table {
            table.record(place)?;
        }
        let mut batch = Batch::new();
        if let Some(expect) = expect {
            batch.when(&key, expect);
        }
        batch.put_content(&key, value, arguments.ttl.map_or(Expiry::Never, Expiry::After));
        let done = place.commit_blocking(batch)?;
        if !done.applied {
            let text = format!("the condition on {} does not hold; nothing was stored", escape_key(&name));
            return Err(Failure::Unmet(text));
        }
        if global.json {
            let mut output = Output::new();
            output.json(&json!({ "sequence": done.sequence }))?;
            output.finish()?;
        }
        Ok(())
    })
    .map_err(TableArgs::explain)
}

fn from_standard_input(place: &Place, table: Option<&TableRows>) -> Result<Content> {
    let unreadable = |error| input::failure(Path::new("standard input"), error);
    let mut input = Input::start(Origin::Standard, Gzip::Keep, Progress::hidden())?;
    let staged = |source: &mut dyn Read| stage(&**place, source, &Progress::hidden())?.or_fail(unreadable);
    let Some(table) = table else { return staged(&mut input) };
    if let Some(marker) = table.raw_marker() {
        return staged(&mut marker.chain(input));
    }
    let mut value = Vec::new();
    input.take(ROW_VALUE_BYTES_MAX + 1).read_to_end(&mut value).map_err(unreadable)?;
    if value.len() as u64 > ROW_VALUE_BYTES_MAX {
        return Err(Failure::Input(format!("the limit for JSON in a table is {ROW_VALUE_BYTES_MAX} bytes")));
    }
    staged(&mut table.stored_value(value).map_err(Failure::Input)?.as_slice())
}
