//! `log`: lists the retained commits, oldest first, including those that changed nothing in the selected
//! keyspace.

use pentad_engine::Timestamp;
use pentad_keyspace::{Blocking, Commit, wait};
use serde_json::{Map, Value, json};

use crate::args::{Global, LogArgs};
use crate::error::Result;
use crate::output::{Output, warn};
use crate::session::{self, Access};
use crate::text::escape::escape;
use crate::text::human::counted;
use crate::text::json::insert_bytes;
use crate::text::time::rfc3339;

/// How many keys a line shows; further ones are only counted.
const KEYS_SHOWN: usize = 3;

/// Lists commits.
pub(crate) fn run(global: &Global, arguments: &LogArgs) -> Result<()> {
    session::open(global, Access::Read, |place| {
        let Some(oldest) = place.extent()?.oldest_commit else {
            return Ok(());
        };
        let from = arguments.from.unwrap_or(oldest);
        if from < oldest && from > 0 {
            warn(&format!("commits before {oldest} are no longer retained"));
        }
        let mut output = Output::new();
        for commit in Blocking(wait(place.commits(from.max(oldest)))?) {
            if global.json { output.json(&object(&commit?)) } else { output.line(&line(&commit?)) }?;
        }
        output.finish()
    })
}

fn line(commit: &Commit) -> String {
    let changes = counted(commit.changes.len() as u64, "change", "changes");
    let mut line = format!("{}\t{}\t{changes}", commit.sequence, rfc3339(Timestamp(commit.time)));
    for (index, change) in commit.changes.iter().take(KEYS_SHOWN).enumerate() {
        line.push(if index == 0 { '\t' } else { ' ' });
        line.push(if change.value.is_some() { '+' } else { '-' });
        line.push_str(&escape(&change.key));
    }
    if commit.changes.len() > KEYS_SHOWN {
        line.push_str(" …");
    }
    line
}

fn object(commit: &Commit) -> Value {
    let changes: Vec<_> = commit
        .changes
        .iter()
        .map(|change| {
            let mut object = Map::new();
            insert_bytes(&mut object, "key", &change.key);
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
        })
        .collect();
    json!({
        "sequence": commit.sequence,
        "time": rfc3339(Timestamp(commit.time)),
        "time_ns": commit.time,
        "changes": changes,
    })
}
