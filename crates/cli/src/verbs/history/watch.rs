//! `watch`: prints the changes to one key, to a prefix, to a table or to all keys, commit by commit.
//!
//! The watch begins at `--from`, or else at the oldest retained commit, and then waits for new commits. It
//! prints one line for each change, or one JSON object for each commit with `--json`.
//!
//! Invariant: a commit is printed once, and only with its changes to watched keys. The watch continues until
//! it has printed `--limit` commits, or forever. Only in a directory without a writer does it end with the
//! last commit.

use std::io::{self, Write};

use futures_util::{FutureExt, StreamExt};
use pentad_engine::Timestamp;
use pentad_keyspace::tables::plain_watch;
use pentad_keyspace::{Change, Commit, Consistency, Event, KeyRange, WatchFilter, WatchRequest, wait};

use crate::args::{Global, WatchArgs};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::escape::write_escaped;
use crate::text::json::write_field;
use crate::text::time::rfc3339;
use crate::verbs::keys::tables::{Table, marker_length};

/// Opens the watch, and prints its commits.
pub(crate) fn run(global: &Global, arguments: &WatchArgs) -> Result<()> {
    let table = arguments.table.as_deref();
    let key = arguments.key.as_deref();
    let prefix = arguments.prefix.as_deref();
    let plain_filter = match (key, prefix) {
        (Some(key), _) => WatchFilter::Key(global.bytes_in(table, "--key", key)?.into()),
        (None, Some(prefix)) => WatchFilter::Prefix(global.bytes_in(table, "--prefix", prefix)?.into()),
        (None, None) => WatchFilter::All,
    };
    // `--previous` also prints the value that each key had before the commit. That needs the older versions.
    let with_previous = arguments.previous;
    let access = if with_previous { Access::History } else { Access::Read };
    session::open(global, access, |place| {
        if with_previous {
            place.needs(place.capabilities().history, "--previous")?;
        }
        let table = table.map(|name| Table::open_without_view(place, name)).transpose()?;
        let filter = match &table {
            Some(table) => table.filter(key, prefix)?,
            None => plain_filter,
        };
        let from = match (arguments.from, place.extent()?.oldest_commit) {
            (None, Some(oldest)) => Some(place.first_watchable(&filter, oldest)?),
            (from, _) => from,
        };
        let request = WatchRequest { filter, from, previous: with_previous, skip_lost: false };
        let mut events = wait(place.watch(request.clone()))?;
        if let WatchFilter::Prefix(prefix) = request.filter {
            events =
                plain_watch(events, place.keyspace(), KeyRange::prefix(prefix), Consistency::Linearizable);
        }
        let mut commits_left = arguments.limit.unwrap_or(u64::MAX);
        let mut output = Output::new();
        while commits_left > 0 {
            let event = match events.next().now_or_never() {
                Some(ready_event) => ready_event,
                // The next commit may take long to arrive, so the buffered lines go out before the wait.
                None => {
                    output.flush()?;
                    wait(events.next())
                }
            };
            let Some(event) = event else { break };
            let mut commit = match event? {
                Event::Commit(commit) => commit,
                // Only commits are printed. Without `skip_lost`, lost commits arrive as an error instead.
                Event::Expired { .. } | Event::Lost(_) | Event::Progress(_) => continue,
            };
            if let Some(table) = &table {
                commit.changes.iter_mut().for_each(|change| show_as_row(change, table));
            }
            if global.json {
                output.with(|out| write_object(out, &commit, with_previous))?;
            } else {
                for change in &commit.changes {
                    output.with(|out| {
                        write_line(out, commit.sequence, change, with_previous, table.is_some())
                    })?;
                }
            }
            commits_left -= 1;
        }
        output.finish()
    })
}

/// Gives a change the text of its key, and its values without the marker of raw bytes.
fn show_as_row(change: &mut Change, table: &Table) {
    change.key = table.show(&change.key).into();
    for value in [&mut change.value, &mut change.previous].into_iter().flatten() {
        *value = value.slice(marker_length(value)..);
    }
}

/// Writes a change as `SEQUENCE put KEY VALUE` or `SEQUENCE delete KEY`, with tabs between the fields. With
/// `with_previous`, `was PREVIOUS` follows if the key had a value. The key of a row is printable already.
fn write_line(
    out: &mut dyn Write,
    sequence: u64,
    change: &Change,
    with_previous: bool,
    is_row: bool,
) -> io::Result<()> {
    write!(out, "{sequence}\t{}\t", operation(change))?;
    if is_row {
        out.write_all(&change.key)?
    } else {
        write_escaped(out, &change.key)?
    }
    if let Some(value) = &change.value {
        out.write_all(b"\t")?;
        write_escaped(out, value)?;
    }
    if with_previous && let Some(previous) = &change.previous {
        out.write_all(b"\twas\t")?;
        write_escaped(out, previous)?;
    }
    writeln!(out)
}

fn operation(change: &Change) -> &'static str {
    if change.value.is_some() { "put" } else { "delete" }
}

/// Writes a commit as one line of JSON. It writes the fields one by one, so that no value is copied:
///
/// ```text
/// {"changes":[{"key":"a","op":"put","value":"1"}],"sequence":7,"time":"…","time_ns":…}
/// ```
fn write_object(out: &mut dyn Write, commit: &Commit, with_previous: bool) -> io::Result<()> {
    let Commit { sequence, time, changes } = commit;
    out.write_all(br#"{"changes":["#)?;
    for (index, change) in changes.iter().enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        write_change_object(out, change, with_previous)?;
    }
    writeln!(out, r#"],"sequence":{sequence},"time":"{}","time_ns":{time}}}"#, rfc3339(Timestamp(*time)))
}

fn write_change_object(out: &mut dyn Write, change: &Change, with_previous: bool) -> io::Result<()> {
    out.write_all(b"{")?;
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
    out.write_all(b"}")
}
