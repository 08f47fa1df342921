//! `txn`: commits conditions and changes together, as one batch.
//!
//! The input is a file or standard input, with one JSON object on each line. Each object is a condition or a
//! change. The verb parses all lines before it opens the store, so a bad line changes nothing.
//!
//! A batch that deletes ranges has the safeguards of `del`: a question before it deletes every key, and
//! afterwards the command that undoes the delete.

mod parse;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use pentad_keyspace::{Batch, KeyRange, Outcome, Step};
use serde_json::json;

use self::parse::batch_of;
use super::range_delete::{Undo, confirm, holds_all};
use crate::args::{Global, TxnArgs};
use crate::decode::{Coding, Decoded};
use crate::error::{Failure, Result};
use crate::output::Output;
use crate::session::{self, Access};
use crate::text::human;

/// Commits the batch in the input. Fails if a condition does not hold.
pub(crate) fn run(global: &Global, arguments: &TxnArgs) -> Result<()> {
    let batch = read_batch(&arguments.path)?;
    let deleted_ranges = deleted_ranges_of(&batch);
    let all_keys = KeyRange::prefix("");
    if !arguments.yes && deleted_ranges.contains(&all_keys) {
        // `holds_all` is false for an empty keyspace, which needs no question.
        let table = None;
        confirm(global, table, |place| holds_all(place, &all_keys, b""))?;
    }

    let (outcome, undo) = session::open(global, Access::Create, |place| {
        let outcome = place.commit_blocking(batch)?;
        let undo = Undo::of(place, &outcome, &deleted_ranges);
        Ok((outcome, undo))
    })?;

    let mut output = Output::new();
    write_outcome(global, &outcome, &mut output)?;
    // The undo command goes to standard error, so the user gets it even if standard output has failed.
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

fn deleted_ranges_of(batch: &Batch) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    for step in &batch.steps {
        if let Step::DeleteRange { range } = step {
            ranges.push(range.clone());
        }
    }
    ranges
}

/// Writes the outcome of the commit. Without `--json`, a failed condition writes nothing here.
fn write_outcome(global: &Global, outcome: &Outcome, output: &mut Output) -> Result<()> {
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
    Ok(())
}

/// Reads and parses the whole input. The path `-` means standard input.
fn read_batch(path: &Path) -> Result<Batch> {
    let name = input_name(path);
    let text = to_utf8(&read_bytes(path)?)
        .map_err(|what| Failure::Input(format!("{name}: {what}; nothing was changed")))?;
    batch_of(&text)
        .map_err(|(line, what)| Failure::Input(format!("{name} line {line}: {what}; nothing was changed")))
}

fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let result = if path == Path::new("-") {
        io::stdin().lock().read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| BufReader::new(file).read_to_end(&mut bytes))
    };
    result.map_err(|error| Failure::io("read", Path::new(&input_name(path)), error))?;
    Ok(bytes)
}

/// Detects the encoding of the input, and converts the input to UTF-8.
fn to_utf8(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let is_whole_input = true;
    let named_encoding = None;
    let coding = Coding::find(bytes, is_whole_input, named_encoding)?;
    let mut text = Vec::new();
    Decoded::new(bytes, coding).read_to_end(&mut text).map_err(|error| error.to_string())?;
    Ok(text)
}

/// The name of the input in messages.
fn input_name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}
