//! `del`: deletes keys in one commit and reports missing ones.

use std::collections::HashSet;
use std::ffi::OsString;
use std::ops::Bound;

use pentad_client::ErrorCode;
use pentad_engine::escape_key;
use serde_json::{Map, Value, json};

use crate::args::{DelArgs, Global};
use crate::error::{Failure, Result};
use crate::human;
use crate::json::insert_bytes;
use crate::output::Output;
use crate::place::{Alter, Change};
use crate::session;

/// Deletes the existing keys. Fails if some were missing.
pub(crate) fn run(global: &Global, arguments: &DelArgs) -> Result<()> {
    if arguments.keys.is_empty() {
        return delete_range(global, arguments);
    }
    let mut keys = arguments.keys.iter().map(|key| global.bytes("key", key)).collect::<Result<Vec<_>>>()?;
    let mut seen = HashSet::new();
    keys.retain(|key| seen.insert(key.clone()));
    session::alter(global, |place| {
        let found = find_absent(place, &keys)?;
        let mut changes = place.changes();
        for key in keys.iter().filter(|key| found.as_ref().is_none_or(|absent| !absent.contains(key))) {
            changes.add(Change::Delete { key: key.into() });
        }
        let done = if changes.len() == 0 { None } else { Some(changes.commit()?) };
        let (deleted, sequence) = done.map_or((0, None), |done| (done.deleted, done.sequence));
        let absent_count = (keys.len() as u64).saturating_sub(deleted);
        let absent = found.or_else(|| match (absent_count, deleted) {
            (0, _) => Some(HashSet::new()),
            (_, 0) => Some(keys.iter().collect()),
            _ => None,
        });
        let absent: Option<Vec<_>> =
            absent.map(|absent| keys.iter().filter(|key| absent.contains(key)).collect());
        if global.json {
            let row = |key: &&Vec<u8>| {
                let mut row = Map::new();
                insert_bytes(&mut row, "key", key);
                Value::from(row)
            };
            let rows: Option<Vec<_>> = absent.as_ref().map(|absent| absent.iter().map(row).collect());
            let mut output = Output::new();
            output.json(&json!({ "deleted": deleted, "absent": rows, "sequence": sequence }))?;
            output.finish()?;
        }
        let Some(absent) = absent else {
            return Err(Failure::Absent(format!(
                "{} lacked {absent_count} of these keys; naming them needs the scope read",
                place.name()
            )));
        };
        if absent.is_empty() {
            return Ok(());
        }
        let shown: Vec<_> = absent.iter().map(|key| escape_key(key)).collect();
        let what = if shown.len() == 1 { "is no key" } else { "are no keys" };
        Err(Failure::Absent(format!("there {what} {} in {}", shown.join(", "), place.name())))
    })
}

/// The keys that do not exist. `None` if only the commit can count them, because the token may not read or
/// because there is just one.
fn find_absent<'k>(place: &dyn Alter, keys: &'k [Vec<u8>]) -> Result<Option<HashSet<&'k Vec<u8>>>> {
    if keys.len() == 1 {
        return Ok(None);
    }
    // Nobody else writes to an open store, so a key that is missing now is missing at the commit. In a
    // cluster it was missing a moment before.
    let mut absent = HashSet::new();
    for key in keys {
        match place.contains(key) {
            Ok(true) => {}
            Ok(false) => drop(absent.insert(key)),
            Err(Failure::Remote(failure))
                if failure.code == i32::from(ErrorCode::StoragePermissionDenied) =>
            {
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(Some(absent))
}

/// Deletes all keys that match the options, and prints how many they were.
fn delete_range(global: &Global, arguments: &DelArgs) -> Result<()> {
    let bytes = |what: &str, argument: &Option<OsString>| -> Result<Option<Vec<u8>>> {
        argument.as_deref().map(|argument| global.bytes(what, argument)).transpose()
    };
    let change = match bytes("--prefix", &arguments.prefix)? {
        Some(prefix) => Change::DeletePrefix { prefix: prefix.into() },
        None => {
            let from = bytes("--from", &arguments.from)?.map_or(Bound::Unbounded, Bound::Included);
            let to = bytes("--to", &arguments.to)?.map_or(Bound::Unbounded, Bound::Included);
            Change::DeleteRange { bounds: (from, to) }
        }
    };
    let done = session::alter(global, |place| {
        let mut changes = place.changes();
        changes.add(change);
        changes.commit()
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "deleted": done.deleted, "absent": [], "sequence": done.sequence }))?;
    } else {
        output.line(&format!("deleted {}", human::counted(done.deleted, "key", "keys")))?;
    }
    output.finish()
}
