//! `verify` and `compact` for a store on object storage. Their JSON has the fields of a directory, with tables as
//! segments. Ctrl-C ends the process at once, which cannot damage the store.

use std::time::Instant;

use pentad_keyspace::files::all_entries;
use pentad_keyspace::wait;
use pentad_object_backend::{ErrorKind, Verified};
use serde_json::{Value, json};

use super::open::options;
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::output::Output;
use crate::text::human::{bytes, counted, duration};

/// Reads the whole store, up to the first damage.
pub(crate) fn verify(global: &Global, url: &str) -> Result<()> {
    let begun = Instant::now();
    let object = |read: Verified, damage: &[Value]| {
        json!({
            "segments": read.tables,
            "frames": 0,
            "entries": read.entries,
            "bytes": read.bytes,
            "torn_tail": null,
            "damage": damage,
        })
    };
    match options(url, global.encryption_key()?)?.verify(url) {
        Ok(read) => {
            let line = format!(
                "sound: {} in {} and the log, up to commit {}, {} in {}",
                counted(read.entries, "entry", "entries"),
                counted(read.tables, "table", "tables"),
                read.sequence,
                bytes(read.bytes),
                duration(begun.elapsed()),
            );
            print(global, &object(read, &[]), &line)
        }
        Err(error) if error.kind() == ErrorKind::Damaged => {
            let what = error.to_string();
            let damage = json!({"file": url, "offset": 0, "sequence": null, "key": null, "what": what});
            // The exit code reports the damage, also if the output is closed.
            let _printed =
                print(global, &object(Verified::default(), &[damage]), &format!("damaged: {what}"));
            let text = format!("{url} is damaged; nothing was changed; the check ends at the first damage");
            Err(Failure::Damage(text))
        }
        Err(error) => Err(error.into()),
    }
}

/// Becomes the writer, and frees all unused space.
pub(crate) fn compact(global: &Global, url: &str, prune: bool) -> Result<()> {
    let backend = options(url, global.encryption_key()?)?.create(false).open(url)?;
    let pruned = if prune { backend.store().prune(u64::MAX)? } else { 0 };
    let done = backend.store().compact()?;
    let entries = wait(all_entries(&*backend.keyspace()))?;
    backend.close()?;
    let object = json!({
        "segments_before": done.tables_before,
        "segments_after": done.tables_after,
        "bytes_before": done.bytes_before,
        "bytes_after": done.bytes_after,
        "entries": entries,
        "damaged_segments": 0,
        "held_back_segments": 0,
        "pruned_commits": pruned,
    });
    let line = format!(
        "compacted {} into {}: {} instead of {}, {} kept",
        counted(done.tables_before, "table", "tables"),
        done.tables_after,
        bytes(done.bytes_after),
        bytes(done.bytes_before),
        counted(entries, "entry", "entries"),
    );
    print(global, &object, &line)
}

pub(super) fn print(global: &Global, object: &Value, line: &str) -> Result<()> {
    let mut output = Output::new();
    if global.json { output.json(object) } else { output.line(line) }?;
    output.finish()
}
