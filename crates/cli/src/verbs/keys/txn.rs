//! `txn`: commits conditions and changes together.

mod parse;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use pentad_keyspace::{KeyRange, Step};
use serde_json::json;

use self::parse::batch_of;
use super::range_delete::{Undo, confirm, holds_all};
use crate::args::{Global, TxnArgs};
use crate::decode::{Coding, Decoded};
use crate::error::{Failure, Result};
use crate::output::Output;
use crate::session::{self, Access};
use crate::text::human;

/// Commits the steps in the file. Fails if a condition does not hold.
pub(crate) fn run(global: &Global, arguments: &TxnArgs) -> Result<()> {
    let text = text_of(&read(&arguments.path)?)
        .map_err(|what| Failure::Input(format!("{}: {what}; nothing was changed", shown(&arguments.path))))?;
    let batch = batch_of(&text).map_err(|(line, what)| {
        Failure::Input(format!("{} line {line}: {what}; nothing was changed", shown(&arguments.path)))
    })?;
    let ranges = Vec::from_iter(batch.steps.iter().filter_map(|step| match step {
        Step::DeleteRange { range } => Some(range.clone()),
        _ => None,
    }));
    let all = KeyRange::prefix("");
    if !arguments.yes && ranges.contains(&all) {
        confirm(global, None, |place| holds_all(place, &all, b""))?;
    }
    let (outcome, undo) = session::open(global, Access::Create, |place| {
        let outcome = place.commit_blocking(batch)?;
        let undo = Undo::of(place, &outcome, &ranges);
        Ok((outcome, undo))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({
            "applied": outcome.applied,
            "sequence": outcome.sequence,
            "deleted": outcome.deleted,
            "renewed": outcome.renewed,
            "counter": outcome.counter,
        }))?;
    } else if let Some(sequence) = outcome.sequence {
        let deleted = match outcome.deleted {
            0 => String::new(),
            deleted => format!(", {} deleted", human::counted(deleted, "key", "keys")),
        };
        output.line(&format!("applied as commit {sequence}{deleted}"))?;
    } else if outcome.applied {
        output.line("applied; there was nothing to change")?;
    }
    let printed = output.finish();
    if let Some(undo) = undo {
        undo.report(global, global.namespace())?;
    }
    printed?;
    if outcome.applied {
        Ok(())
    } else {
        Err(Failure::Unmet("a condition does not hold; nothing was changed".to_owned()))
    }
}

/// Converts the lines to UTF-8, whatever their encoding.
fn text_of(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let coding = Coding::find(bytes, true, None)?;
    Decoded::new(bytes, coding).read_to_end(&mut text).map_err(|error| error.to_string())?;
    Ok(text)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().lock().read_to_end(&mut text)
    } else {
        File::open(path).and_then(|file| BufReader::new(file).read_to_end(&mut text))
    };
    match read {
        Ok(_) => Ok(text),
        Err(error) => Err(Failure::io("read", Path::new(&shown(path)), error)),
    }
}

fn shown(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}
