//! `verify` and `compact` for a store on object storage. The verbs call these functions if `--store` names a
//! bucket.
//!
//! Such a store is an LSM tree, whose sorted files are called tables. The JSON output has the same fields as
//! for a directory, so that one script can read both. It reports tables as segments, and 0 or null for the
//! fields that a bucket lacks.
//!
//! Ctrl-C ends the process at once, which cannot damage the store.

use std::time::Instant;

use pentad_keyspace::files::all_entries;
use pentad_keyspace::wait;
use pentad_object_backend::{ErrorKind, Verified};
use serde_json::{Value, json};

use super::open::{options, writer_options};
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::terminal::output::Output;
use crate::text::human::{bytes, counted, duration};

/// Reads the whole store, up to the first damage.
pub(crate) fn verify(global: &Global, url: &str) -> Result<()> {
    let begun = Instant::now();
    match options(url, global.encryption_key()?)?.verify(url) {
        Ok(verified) => {
            let line = format!(
                "sound: {} in {} and the log, up to commit {}, {} in {}",
                counted(verified.entries, "entry", "entries"),
                counted(verified.tables, "table", "tables"),
                verified.sequence,
                bytes(verified.bytes),
                duration(begun.elapsed()),
            );
            print(global, &verify_json(verified, &[]), &line)
        }
        Err(error) if error.kind() == ErrorKind::Damaged => {
            let what = error.to_string();
            let damage = json!({"file": url, "offset": 0, "sequence": null, "key": null, "what": what});
            // A failed check returns no counts, so they are all 0.
            let object = verify_json(Verified::default(), &[damage]);
            // A failure to print is ignored, so that the exit code reports the damage even if the output is
            // closed.
            let _printed = print(global, &object, &format!("damaged: {what}"));
            let text = format!("{url} is damaged; nothing was changed; the check ends at the first damage");
            Err(Failure::Damage(text))
        }
        Err(error) => Err(error.into()),
    }
}

/// The output of `verify --json`.
fn verify_json(verified: Verified, damage: &[Value]) -> Value {
    json!({
        "segments": verified.tables,
        "frames": 0,
        "entries": verified.entries,
        "bytes": verified.bytes,
        "torn_tail": null,
        "damage": damage,
    })
}

/// Opens the store as its writer, and frees all unused space. With `prune`, it first discards all retained
/// commits.
pub(crate) fn compact(global: &Global, url: &str, prune: bool) -> Result<()> {
    let backend = writer_options(global, url, global.encryption_key()?)?.create(false).open(url)?;
    let pruned = if prune { backend.store().prune(u64::MAX)? } else { 0 };
    let compacted = backend.store().compact()?;
    let entries = wait(all_entries(&*backend.keyspace()))?;
    backend.close()?;

    let object = json!({
        "segments_before": compacted.tables_before,
        "segments_after": compacted.tables_after,
        "bytes_before": compacted.bytes_before,
        "bytes_after": compacted.bytes_after,
        "entries": entries,
        "damaged_segments": 0,
        "held_back_segments": 0,
        "pruned_commits": pruned,
    });
    let line = format!(
        "compacted {} into {}: {} instead of {}, {} kept",
        counted(compacted.tables_before, "table", "tables"),
        compacted.tables_after,
        bytes(compacted.bytes_after),
        bytes(compacted.bytes_before),
        counted(entries, "entry", "entries"),
    );
    print(global, &object, &line)
}

/// Prints `object` with `--json`, and `line` otherwise.
pub(super) fn print(global: &Global, object: &Value, line: &str) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        output.json(object)?;
    } else {
        output.line(line)?;
    }
    output.finish()
}
