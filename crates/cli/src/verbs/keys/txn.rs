//! `txn`: commits conditions and changes together, as one batch.
//!
//! The input is a file or standard input, with one JSON object on each line. Each object is a condition or a
//! change. The verb parses all lines before it opens the store, so a bad line changes nothing.
//!
//! A batch that deletes ranges has the safeguards of `del`: a question before it deletes every key, and
//! afterwards the command that undoes the delete.

mod parse;
mod read;

use std::fs::File;
use std::io;
use std::path::Path;

use pentad_keyspace::tables::commit_plain_blocking;
use pentad_keyspace::{Batch, KeyRange, Outcome, Step};
use serde_json::json;

use self::read::{Limits, batch_of};
use super::range_delete::{Undo, confirm, holds_all, refuse_in_script};
use crate::args::{Global, TxnArgs};
use crate::error::{Failure, Result};
use crate::formats::RowError;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::human;

/// Commits the batch in the input. Fails if a condition does not hold.
pub(crate) fn run(global: &Global, arguments: &TxnArgs) -> Result<()> {
    let batch = read_batch(&arguments.path)?;
    let deleted_ranges = deleted_ranges_of(&batch);
    let all_keys = KeyRange::prefix("");
    if !arguments.yes && deleted_ranges.contains(&all_keys) {
        refuse_in_script("delete_prefix")?;
        // `holds_all` is false for an empty keyspace, which needs no question.
        let table = None;
        confirm(global, table, |place| holds_all(place, &all_keys, b""))?;
    }

    let (outcome, undo) = session::open(global, Access::Create, |place| {
        let outcome = commit_plain_blocking(&**place, batch)?;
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
    let batch = if path == Path::new("-") {
        batch_of(io::stdin().lock(), Limits::COMMIT)
    } else {
        File::open(path).map_err(RowError::Io).and_then(|file| batch_of(file, Limits::COMMIT))
    };
    batch.map_err(|error| match error {
        RowError::Io(error) => Failure::io("read", Path::new(&name), error),
        RowError::Failed(failure) => failure,
        RowError::Malformed { line, what } => {
            Failure::Input(format!("{name} line {line}: {what}; nothing was changed"))
        }
    })
}

fn input_name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}
