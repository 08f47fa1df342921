//! `log`: lists the commits that the store still retains, oldest first.
//!
//! Each commit becomes one line of text, or one JSON object with `--json`. The list includes the commits that
//! changed no key of the selected keyspace, and marks them. With `--table`, it has only the changes of that table.

use pentad_engine::Timestamp;
use pentad_keyspace::{Blocking, Change, Commit, Error, ErrorKind, wait};
use serde_json::{Map, Value, json};

use crate::args::{Global, LogArgs};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::escape::escape;
use crate::text::human::counted;
use crate::text::json::insert_bytes;
use crate::text::time::rfc3339;
use crate::verbs::keys::tables::Table;

/// How many keys a line shows; further ones are only counted.
const KEYS_SHOWN: usize = 3;

/// Lists the commits from `--from` on, or all retained commits.
pub(crate) fn run(global: &Global, arguments: &LogArgs) -> Result<()> {
    session::open(global, Access::Read, |place| {
        let table =
            arguments.table.as_deref().map(|name| Table::open_without_view(place, name)).transpose()?;
        let extent = place.extent()?;
        let oldest = extent.oldest_commit.unwrap_or(extent.sequence + 1);
        let from = arguments.from.unwrap_or(oldest);
        // No commit has the sequence 0, so `--from 0` asks for whatever is retained.
        if from < oldest && from > 0 {
            let text =
                format!("commits before {oldest} are no longer retained; omit --from to list the rest");
            return Err(Error::new(ErrorKind::NotRetained, text).into());
        }
        if extent.oldest_commit.is_none() {
            return Ok(());
        }
        let mut output = Output::new();
        for commit in Blocking(wait(place.commits(from.max(oldest)))?) {
            let mut commit = commit?;
            if let Some(table) = &table {
                commit.changes.retain(|change| change.key.starts_with(&table.start));
                if commit.changes.is_empty() {
                    continue;
                }
            }
            if global.json {
                output.json(&commit_object(&commit, table.as_ref()))?;
            } else {
                output.line(&commit_line(&commit, table.as_ref()))?;
            }
        }
        output.finish()
    })
}

/// Formats the sequence, the time, the number of changes and the first keys, with tabs between these four.
/// A `+` before a key marks a put, and a `-` marks a delete.
fn commit_line(commit: &Commit, table: Option<&Table>) -> String {
    let changes = match commit.changes.len() {
        // Entries that were stored by their hash alone have no keys, and are not listed.
        0 => "in another namespace, or without keys".to_owned(),
        number => counted(number as u64, "change", "changes"),
    };
    let mut line = format!("{}\t{}\t{changes}", commit.sequence, rfc3339(Timestamp(commit.time)));
    for (index, change) in commit.changes.iter().take(KEYS_SHOWN).enumerate() {
        line.push(if index == 0 { '\t' } else { ' ' });
        line.push(if change.value.is_some() { '+' } else { '-' });
        line.push_str(&table.map_or_else(|| escape(&change.key), |table| table.show(&change.key)));
    }
    if commit.changes.len() > KEYS_SHOWN {
        line.push_str(" …");
    }
    line
}

/// Formats a commit as JSON, with all its changes.
fn commit_object(commit: &Commit, table: Option<&Table>) -> Value {
    let changes: Vec<_> = commit.changes.iter().map(|change| change_object(change, table)).collect();
    let mut object = json!({
        "sequence": commit.sequence,
        "time": rfc3339(Timestamp(commit.time)),
        "time_ns": commit.time,
        "changes": changes,
    });
    if commit.changes.is_empty() {
        object["elsewhere"] = true.into();
    }
    object
}

/// Formats a change as JSON. A put shows the length of its value, not the value itself.
fn change_object(change: &Change, table: Option<&Table>) -> Value {
    let mut object = Map::new();
    let key = table.map_or_else(|| change.key.clone(), |table| table.show(&change.key).into());
    insert_bytes(&mut object, "key", &key);
    match &change.value {
        Some(value) => {
            object.insert("op".to_owned(), "put".into());
            object.insert("bytes".to_owned(), value.len().into());
        }
        None => {
            object.insert("op".to_owned(), "delete".into());
        }
    }
    Value::from(object)
}
