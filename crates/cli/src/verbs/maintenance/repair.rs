//! `repair`: copies the intact entries of a damaged store into a new one.
//!
//! The engine does the copy, and only reads the damaged store. This file prints its report, which locates two
//! kinds of loss:
//!
//! - A *skipped region* is a part of a file that could not be read. Its changes are missing, so the new store
//!   may have older values. If the engine has found another copy of the region (`made_up_for`), nothing is
//!   missing.
//! - An entry is *left out* if its value is damaged or gone.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_engine::{ErrorKind, RepairReport, Skipped};
use serde_json::{Map, Value, json};

use super::verify::{damage_line, damage_object};
use crate::args::{Global, RepairArgs};
use crate::error::{Failure, Result, with_creation_hint};
use crate::place::node_directory::store_to_read;
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::text::json::insert_bytes;

/// Makes the new store. Fails if something is missing from it.
pub(crate) fn run(global: &Global, arguments: &RepairArgs) -> Result<()> {
    // If `--store` names the directory of a node, this finds the store inside it.
    let path = &*store_to_read(global.store()?)?;
    let begun = Instant::now();
    interrupt::watch()?;
    let progress = Progress::new("repairing", Some(0));
    let result = pentad_engine::repair(path, &arguments.new, &global.options(), &mut |done| {
        progress.set(done.done_bytes, done.total_bytes);
        interrupt::flow()
    });
    progress.clear();
    let report = result.map_err(|error| match error.kind() {
        ErrorKind::Cancelled => {
            Failure::Interrupted.after(format!("{} was not created", arguments.new.display()))
        }
        ErrorKind::InvalidInput => Failure::Refused(error.to_string()),
        _ => with_creation_hint(error),
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&object(&report, begun.elapsed(), &arguments.new))?;
    } else {
        for skipped in &report.skipped {
            output.line(&skipped_line(skipped))?;
        }
        for damage in &report.left_out {
            output.line(&damage_line("left out", damage))?;
        }
        output.line(&summary(&report, begun.elapsed(), &arguments.new))?;
    }
    output.finish()?;
    if report.is_complete() { Ok(()) } else { Err(incomplete(&report, path)) }
}

/// Formats a skipped region: its file and offset, its frames and its first commit if known, and the damage.
fn skipped_line(skipped: &Skipped) -> String {
    let label = if skipped.made_up_for { "recovered from a copy" } else { "skipped" };
    let mut line = format!("{label}: {} offset {}", skipped.file.display(), skipped.offset);
    if let Some(frames) = &skipped.frames {
        if frames.start() == frames.end() {
            line.push_str(&format!(" frame {}", frames.start()));
        } else {
            line.push_str(&format!(" frames {} to {}", frames.start(), frames.end()));
        }
    }
    if let Some(sequence) = skipped.sequence {
        line.push_str(&format!(" sequence {sequence}"));
    }
    format!("{line}: {}", skipped.what)
}

fn summary(report: &RepairReport, time: Duration, new_store: &Path) -> String {
    format!(
        "repaired: {} ({}) in {}, {}; sequences restart at 1",
        human::counted(report.entries, "entry", "entries"),
        human::bytes(report.bytes),
        new_store.display(),
        human::duration(time),
    )
}

/// The failure for a repair that has lost a part of the store at `path`.
fn incomplete(report: &RepairReport, path: &Path) -> Failure {
    let lost_regions = report.skipped.iter().filter(|skipped| !skipped.made_up_for).count() as u64;
    let entries = human::counted(report.left_out.len() as u64, "entry", "entries");
    let path = path.display();
    Failure::Damage(match lost_regions {
        0 => format!("{entries} of {path} left out; everything else is in the new store"),
        _ => format!(
            "{} of {path} skipped and {entries} left out; values in the new store may be older than the \
             acknowledged ones, and deleted keys may be back",
            human::counted(lost_regions, "region", "regions")
        ),
    })
}

fn object(report: &RepairReport, time: Duration, new_store: &Path) -> Value {
    let mut object = Map::new();
    object.insert("entries".to_owned(), report.entries.into());
    object.insert("bytes".to_owned(), report.bytes.into());
    object.insert("streams".to_owned(), report.streams.into());
    object.insert("seconds".to_owned(), json!(time.as_secs_f64()));
    object.insert("complete".to_owned(), report.is_complete().into());
    insert_bytes(&mut object, "store", new_store.as_os_str().as_encoded_bytes());
    object.insert("skipped".to_owned(), report.skipped.iter().map(skipped_object).collect());
    let left_out = report.left_out.iter().map(|damage| Value::from(damage_object(damage)));
    object.insert("left_out".to_owned(), left_out.collect());
    object.into()
}

fn skipped_object(skipped: &Skipped) -> Value {
    let frames = skipped.frames.as_ref();
    let mut object = Map::new();
    insert_bytes(&mut object, "file", skipped.file.as_os_str().as_encoded_bytes());
    object.insert("offset".to_owned(), skipped.offset.into());
    object.insert("first_frame".to_owned(), frames.map(|frames| frames.start().0).into());
    object.insert("last_frame".to_owned(), frames.map(|frames| frames.end().0).into());
    object.insert("sequence".to_owned(), skipped.sequence.map(u64::from).into());
    object.insert("made_up_for".to_owned(), skipped.made_up_for.into());
    object.insert("what".to_owned(), skipped.what.clone().into());
    object.into()
}
