//! `watch`: prints changes, commit by commit.
//!
//! Invariant: a commit is printed once, and only with changes to watched keys. The stream continues until the
//! limit, or forever. Only in a directory without a writer does it end with the last commit.

use futures_util::{FutureExt, StreamExt};
use pentad_engine::Timestamp;
use pentad_keyspace::{Blocking, Change, Commit, Event, WatchFilter, WatchRequest, wait};
use serde_json::{Map, Value, json};

use crate::args::{Global, WatchArgs};
use crate::error::Result;
use crate::output::Output;
use crate::session::{self, Access};
use crate::text::escape::escape_into;
use crate::text::json::insert_bytes;
use crate::text::time::rfc3339;

/// Prints the commits.
pub(crate) fn run(global: &Global, arguments: &WatchArgs) -> Result<()> {
    let key = global.key("--key", arguments.key.as_deref())?.map(WatchFilter::Key);
    let prefix = global.key("--prefix", arguments.prefix.as_deref())?.map(WatchFilter::Prefix);
    let (filter, previous) = (key.or(prefix).unwrap_or_default(), arguments.previous);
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
                None => output.flush().map(|()| events.next())?,
            };
            let Some(event) = event else { break };
            let commit = match event? {
                Event::Commit(commit) => commit,
                // An expiry is not a commit, and lost commits are an error.
                Event::Expired { .. } | Event::Lost(_) | Event::Progress(_) => continue,
            };
            if global.json {
                output.json(&object(&commit, previous))?;
            } else {
                for change in &commit.changes {
                    output.line(&line(commit.sequence, change, previous))?;
                }
            }
            left -= 1;
        }
        output.finish()
    })
}

/// `sequence, put, key, value` or `sequence, delete, key`, and `was` with the previous value, separated by
/// tabs.
fn line(sequence: u64, change: &Change, with_previous: bool) -> String {
    let mut line = format!("{sequence}\t{}\t", if change.value.is_some() { "put" } else { "delete" });
    escape_into(&change.key, &mut line);
    if let Some(value) = &change.value {
        line.push('\t');
        escape_into(value, &mut line);
    }
    if let Some(previous) = change.previous.as_ref().filter(|_| with_previous) {
        line.push_str("\twas\t");
        escape_into(previous, &mut line);
    }
    line
}

fn object(commit: &Commit, with_previous: bool) -> Value {
    let changes: Vec<Value> = commit
        .changes
        .iter()
        .map(|change| {
            let mut object = Map::new();
            object.insert("op".to_owned(), if change.value.is_some() { "put" } else { "delete" }.into());
            insert_bytes(&mut object, "key", &change.key);
            if let Some(value) = &change.value {
                insert_bytes(&mut object, "value", value);
            }
            if let Some(deadline) = change.deadline {
                object.insert("expires_ns".to_owned(), deadline.into());
            }
            match &change.previous {
                _ if !with_previous => {}
                Some(previous) => insert_bytes(&mut object, "previous", previous),
                None => drop(object.insert("previous".to_owned(), Value::Null)),
            }
            object.into()
        })
        .collect();
    json!({
        "sequence": commit.sequence,
        "time": rfc3339(Timestamp(commit.time)),
        "time_ns": commit.time,
        "changes": changes,
    })
}
