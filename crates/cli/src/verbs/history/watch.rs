//! `watch`: prints changes, commit by commit.
//!
//! Invariant: a commit is printed once, and only with changes to watched keys. The stream continues until the
//! limit, or forever. Only in a directory without a writer does it end with the last commit.

use std::io::{self, Write};

use futures_util::{FutureExt, StreamExt};
use pentad_engine::Timestamp;
use pentad_keyspace::{Blocking, Change, Commit, Event, WatchFilter, WatchRequest, wait};

use crate::args::{Global, WatchArgs};
use crate::error::Result;
use crate::output::Output;
use crate::session::{self, Access};
use crate::text::escape::write_escaped;
use crate::text::json::write_field;
use crate::text::time::rfc3339;

/// Prints the commits.
pub(crate) fn run(global: &Global, arguments: &WatchArgs) -> Result<()> {
    let key = global.key("--key", arguments.key.as_deref())?.map(WatchFilter::Key);
    let prefix = global.key("--prefix", arguments.prefix.as_deref())?.map(WatchFilter::Prefix);
    let filter = key.or(prefix).unwrap_or_default();
    let previous = arguments.previous;
    session::open(global, if previous { Access::History } else { Access::Read }, |place| {
        place.needs(!previous || place.capabilities().history, "--previous")?;
        let from = arguments.from.or(place.extent()?.oldest_commit);
        let mut events =
            Blocking(wait(place.watch(WatchRequest { filter, from, previous, skip_lost: false }))?);
        let mut left = arguments.limit.unwrap_or(u64::MAX);
        let mut output = Output::new();
        while left > 0 {
            let event = match events.0.next().now_or_never() {
                Some(event) => event,
                // The next commit may take long to arrive.
                None => {
                    output.flush()?;
                    events.next()
                }
            };
            let Some(event) = event else { break };
            let commit = match event? {
                Event::Commit(commit) => commit,
                // An expiry is not a commit, and lost commits are an error.
                Event::Expired { .. } | Event::Lost(_) | Event::Progress(_) => continue,
            };
            if global.json {
                output.with(|out| write_object(out, &commit, previous))?;
            } else {
                for change in &commit.changes {
                    output.with(|out| write_line(out, commit.sequence, change, previous))?;
                }
            }
            left -= 1;
        }
        output.finish()
    })
}

/// `sequence, put, key, value` or `sequence, delete, key`, and `was` with the previous value, separated by
/// tabs.
fn write_line(out: &mut dyn Write, sequence: u64, change: &Change, with_previous: bool) -> io::Result<()> {
    write!(out, "{sequence}\t{}", operation(change))?;
    let previous = if with_previous { change.previous.as_ref() } else { None };
    for (label, bytes) in [("\t", Some(&change.key)), ("\t", change.value.as_ref()), ("\twas\t", previous)] {
        if let Some(bytes) = bytes {
            out.write_all(label.as_bytes())?;
            write_escaped(out, bytes)?;
        }
    }
    writeln!(out)
}

fn operation(change: &Change) -> &'static str {
    if change.value.is_some() { "put" } else { "delete" }
}

/// Writes the fields one by one, so that no value is copied.
fn write_object(out: &mut dyn Write, commit: &Commit, with_previous: bool) -> io::Result<()> {
    let Commit { sequence, time, changes } = commit;
    out.write_all(br#"{"changes":["#)?;
    for (at, change) in changes.iter().enumerate() {
        out.write_all(if at == 0 { b"{" } else { b",{" })?;
        if let Some(deadline) = change.deadline {
            write!(out, r#""expires_ns":{deadline},"#)?;
        }
        write_field(out, "key", &change.key)?;
        write!(out, r#","op":"{}""#, operation(change))?;
        if with_previous {
            out.write_all(b",")?;
            match &change.previous {
                Some(previous) => write_field(out, "previous", previous)?,
                None => out.write_all(br#""previous":null"#)?,
            }
        }
        if let Some(value) = &change.value {
            out.write_all(b",")?;
            write_field(out, "value", value)?;
        }
        out.write_all(b"}")?;
    }
    writeln!(out, r#"],"sequence":{sequence},"time":"{}","time_ns":{time}}}"#, rfc3339(Timestamp(*time)))
}
