//! `del`: deletes keys in one commit and reports missing ones.

use std::collections::HashSet;
use std::ffi::OsStr;

use pentad_keyspace::{At, Batch, Bytes, ErrorKind, KeyRange, Lookup, Outcome, escape_key, wait};
use serde_json::{Map, Value, json};

use super::range_delete::{Undo, confirm, holds_all};
use super::tables::Table;
use crate::args::{DelArgs, Global, key_range};
use crate::error::{Failure, Result};
use crate::output::Output;
use crate::place::Place;
use crate::session::{self, Access};
use crate::text::human;
use crate::text::json::insert_bytes;

/// Deletes the existing keys. Fails if some were missing.
pub(crate) fn run(global: &Global, arguments: &DelArgs) -> Result<()> {
    if arguments.keys.is_empty() {
        return delete_range(global, arguments);
    }
    let mut keys = arguments.keys.iter().map(|key| global.bytes("key", key)).collect::<Result<Vec<_>>>()?;
    session::open(global, Access::Write, |place| {
        let table = open_table(place, arguments)?;
        if let Some(table) = &table {
            keys = arguments
                .keys
                .iter()
                .map(|key| table.key("key", key, true).map(Vec::from))
                .collect::<Result<_>>()?;
        }
        let name =
            |key: &Vec<u8>| table.as_ref().map_or_else(|| key.clone(), |table| table.show(key).into_bytes());
        let mut seen = HashSet::new();
        keys.retain(|key| seen.insert(key.clone()));
        let looked_up = find_absent(place, &keys)?;
        let mut batch = Batch::new();
        for key in keys.iter().filter(|key| looked_up.as_ref().is_none_or(|absent| !absent.contains(key))) {
            batch.delete(key);
        }
        let Outcome { deleted, sequence, .. } =
            if batch.is_empty() { Outcome::default() } else { place.commit_blocking(batch)? };
        let absent_count = (keys.len() as u64).saturating_sub(deleted);
        // Without a lookup, the count of the commit names the absent keys only if it is all or none of them.
        let absent = looked_up.or_else(|| match (absent_count, deleted) {
            (0, _) => Some(HashSet::new()),
            (_, 0) => Some(keys.iter().collect()),
            _ => None,
        });
        let absent: Option<Vec<_>> =
            absent.map(|absent| keys.iter().filter(|key| absent.contains(key)).map(name).collect());
        if global.json {
            print_json(deleted, absent.as_deref(), sequence)?;
        }
        let Some(absent) = absent else {
            return Err(Failure::Absent(format!(
                "{} lacked {absent_count} of these keys; listing them needs the scope read",
                place.shown
            )));
        };
        if absent.is_empty() {
            return Ok(());
        }
        let shown: Vec<_> = absent.iter().map(|key| escape_key(key)).collect();
        let what = if shown.len() == 1 { "is no key" } else { "are no keys" };
        Err(Failure::Absent(format!("there {what} {} in {}", shown.join(", "), place.shown)))
    })
}

fn print_json(deleted: u64, absent: Option<&[Vec<u8>]>, sequence: Option<u64>) -> Result<()> {
    let row = |key: &Vec<u8>| {
        let mut row = Map::new();
        insert_bytes(&mut row, "key", key);
        Value::from(row)
    };
    let rows: Option<Vec<_>> = absent.map(|absent| absent.iter().map(row).collect());
    let mut output = Output::new();
    output.json(&json!({ "deleted": deleted, "absent": rows, "sequence": sequence }))?;
    output.finish()
}

/// The keys that do not exist. `None` if only the commit can count them, because the token may not read or
/// because there is just one.
fn find_absent<'k>(place: &Place, keys: &'k [Vec<u8>]) -> Result<Option<HashSet<&'k Vec<u8>>>> {
    if keys.len() == 1 {
        return Ok(None);
    }
    // Nobody else writes to an open store, so a key that is missing now is missing at the commit. In a
    // cluster it was missing a moment before.
    let absent = wait(async {
        let view = place.view(At::NOW).await?;
        let mut absent = HashSet::new();
        for key in keys {
            if view.info(Lookup::Key(key)).await?.is_none() {
                absent.insert(key);
            }
        }
        Ok::<_, pentad_keyspace::Error>(absent)
    });
    match absent {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        absent => Ok(Some(absent?)),
    }
}

/// Deletes all keys that match the options, and prints how many they were.
fn delete_range(global: &Global, arguments: &DelArgs) -> Result<()> {
    let prefix = arguments.prefix.as_deref();
    let from = arguments.from.as_deref();
    let to = arguments.to.as_deref();
    let plain =
        key_range(global.key("--prefix", prefix)?, global.key("--from", from)?, global.key("--to", to)?);
    // The range, and the beginning of all keys that the options could have selected.
    let select = |place: &Place| -> Result<(KeyRange, Bytes)> {
        let Some(table) = open_table(place, arguments)? else { return Ok((plain.clone(), Bytes::new())) };
        Ok((table.range(prefix, from, to)?, table.start))
    };
    // A prefix that is not empty says what it deletes, even if the store has no other keys.
    if !arguments.yes && prefix.is_none_or(OsStr::is_empty) {
        confirm(global, arguments.table.as_deref(), |place| {
            let (range, start) = select(place)?;
            holds_all(place, &range, &start)
        })?;
    }
    let (done, undo) = session::open(global, Access::Write, |place| {
        let (range, _) = select(place)?;
        let mut batch = Batch::new();
        batch.delete_range(range.clone());
        let done = place.commit_blocking(batch)?;
        let undo = Undo::of(place, &done, &[range]);
        Ok((done, undo))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "deleted": done.deleted, "absent": [], "sequence": done.sequence }))?;
    } else {
        output.line(&format!("deleted {}", human::counted(done.deleted, "key", "keys")))?;
    }
    let printed = output.finish();
    if let Some(undo) = undo {
        undo.report(global, global.namespace())?;
    }
    printed
}

fn open_table(place: &Place, arguments: &DelArgs) -> Result<Option<Table>> {
    arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()
}
