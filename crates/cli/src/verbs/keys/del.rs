//! `del`: deletes some keys, or a range of keys, in one commit.
//!
//! With keys as arguments, it deletes those that exist, and then fails with a list of the absent ones. With
//! `--prefix`, `--from` or `--to`, it deletes a range. It then asks first if the range holds every key, and
//! afterwards prints the command that undoes the delete.
//!
//! With `--table`, the arguments are keys of that typed table, and are converted to their stored form.

use std::collections::HashSet;
use std::ffi::OsStr;

use pentad_keyspace::tables::commit_plain_blocking;
use pentad_keyspace::{At, Batch, Bytes, ErrorKind, KeyRange, Lookup, Outcome, escape_key, wait};
use serde_json::{Map, Value, json};

use super::range_delete::{Undo, confirm, holds_all, refuse_in_script};
use super::tables::Table;
use crate::args::{DelArgs, Global};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::text::table_keys::KeyParts;

/// Deletes the keys or the range in the arguments.
pub(crate) fn run(global: &Global, arguments: &DelArgs) -> Result<()> {
    if arguments.keys.is_empty() {
        return delete_range(global, arguments);
    }
    let plain_keys = arguments
        .keys
        .iter()
        .map(|key| global.bytes_in(arguments.table.as_deref(), "key", key))
        .collect::<Result<Vec<_>>>()?;
    session::open(global, Access::Write, |place| {
        let table = open_table(place, arguments)?;
        let mut keys = match &table {
            Some(table) => stored_keys(table, arguments)?,
            None => plain_keys,
        };
        // A key that is named twice is deleted once, and would count as absent the second time.
        let mut seen = HashSet::new();
        keys.retain(|key| seen.insert(key.clone()));
        delete_keys(global, place, table.as_ref(), &keys)
    })
}

/// Converts the keys in the arguments to the stored keys of `table`.
fn stored_keys(table: &Table, arguments: &DelArgs) -> Result<Vec<Vec<u8>>> {
    arguments.keys.iter().map(|key| table.key("key", key, KeyParts::All).map(Vec::from)).collect()
}

/// Deletes the `keys` that exist. Fails afterwards if some keys were absent.
fn delete_keys(global: &Global, place: &Place, table: Option<&Table>, keys: &[Vec<u8>]) -> Result<()> {
    let absent_at_lookup = find_absent(place, keys)?;
    let mut batch = Batch::new();
    for key in keys {
        let is_known_absent = absent_at_lookup.as_ref().is_some_and(|absent| absent.contains(&key));
        if !is_known_absent {
            batch.delete(key);
        }
    }
    let Outcome { deleted, sequence, .. } =
        if batch.is_empty() { Outcome::default() } else { place.commit_blocking(batch)? };

    let absent_count = (keys.len() as u64).saturating_sub(deleted);
    let absent_keys: Option<Vec<&Vec<u8>>> = match &absent_at_lookup {
        Some(absent) => Some(keys.iter().filter(|key| absent.contains(key)).collect()),
        // Without a lookup, the count shows which keys were absent only if none or all of them were.
        None if absent_count == 0 => Some(Vec::new()),
        None if deleted == 0 => Some(keys.iter().collect()),
        None => None,
    };
    let absent_names: Option<Vec<Vec<u8>>> =
        absent_keys.map(|absent| absent.into_iter().map(|key| name_of(key, table)).collect());
    if global.json {
        print_json(deleted, absent_names.as_deref(), sequence)?;
    }

    match absent_names {
        Some(names) if names.is_empty() => Ok(()),
        Some(names) => {
            let shown: Vec<_> = names.iter().map(|name| escape_key(name)).collect();
            let what = if shown.len() == 1 { "is no key" } else { "are no keys" };
            Err(Failure::Absent(format!("there {what} {} in {}", shown.join(", "), place.shown)))
        }
        None => Err(Failure::Absent(format!(
            "{} lacked {absent_count} of these keys; listing them needs the scope read",
            place.shown
        ))),
    }
}

/// A stored key in the form that the user knows: the text of a table's key, or else the key itself.
fn name_of(key: &[u8], table: Option<&Table>) -> Vec<u8> {
    match table {
        Some(table) => table.show(key).into_bytes(),
        None => key.to_vec(),
    }
}

/// Prints the result as JSON. `absent` is `None` if it is unknown which keys were absent.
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

/// Looks up which of the `keys` do not exist, because a commit only counts the keys that it has deleted.
///
/// Returns `None` if the token may not read, and for a single key, where that count is enough.
fn find_absent<'k>(place: &Place, keys: &'k [Vec<u8>]) -> Result<Option<HashSet<&'k Vec<u8>>>> {
    if keys.len() == 1 {
        return Ok(None);
    }
    // Unless the store has other writers, a key that is absent now is also absent at the commit. With other
    // writers, as in a cluster, the key was absent a moment before the commit.
    let lookup = wait(async {
        let view = place.view(At::NOW).await?;
        let mut absent = HashSet::new();
        for key in keys {
            if view.info(Lookup::Key(key)).await?.is_none() {
                absent.insert(key);
            }
        }
        Ok::<_, pentad_keyspace::Error>(absent)
    });
    match lookup {
        Ok(absent) => Ok(Some(absent)),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The keys that `--prefix`, `--from` and `--to` select.
struct Selection {
    range: KeyRange,
    /// The prefix of all keys of the table. It is empty without `--table`.
    table_prefix: Bytes,
}

/// Deletes all keys that match the options, and prints how many they were.
fn delete_range(global: &Global, arguments: &DelArgs) -> Result<()> {
    let bounds @ [prefix, from, to] =
        [&arguments.prefix, &arguments.from, &arguments.to].map(Option::as_deref);
    let plain_range = global.range_in(arguments.table.as_deref(), bounds)?;
    // The range within a table depends on its key type, which only the open store knows.
    let select = |place: &Place| -> Result<Selection> {
        Ok(match open_table(place, arguments)? {
            Some(table) => Selection { range: table.range(prefix, from, to)?, table_prefix: table.start },
            None => Selection { range: plain_range.clone(), table_prefix: Bytes::new() },
        })
    };

    for (option, bound) in [("--prefix", prefix), ("--from", from)] {
        if !arguments.yes && bound.is_some_and(OsStr::is_empty) {
            refuse_in_script(option)?;
        }
    }
    // A user who names a prefix knows what goes, and is not asked even if the store has no other keys.
    if !arguments.yes && prefix.is_none_or(OsStr::is_empty) {
        confirm(global, arguments.table.as_deref(), |place| {
            let Selection { range, table_prefix } = select(place)?;
            holds_all(place, &range, &table_prefix)
        })?;
    }

    let (outcome, undo) = session::open(global, Access::Write, |place| {
        let range = select(place)?.range;
        let mut batch = Batch::new();
        batch.delete_range(range.clone());
        let outcome = commit_plain_blocking(&**place, batch)?;
        let undo = Undo::of(place, &outcome, &[range]);
        Ok((outcome, undo))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "deleted": outcome.deleted, "absent": [], "sequence": outcome.sequence }))?;
    } else {
        output.line(&format!("deleted {}", human::counted(outcome.deleted, "key", "keys")))?;
    }
    // The undo command goes to standard error, so the user gets it even if standard output has failed.
    let printed = output.finish();
    if let Some(undo) = undo {
        undo.report(global, global.namespace())?;
    }
    printed
}

/// Opens the table of `--table`, if that option is given.
fn open_table(place: &Place, arguments: &DelArgs) -> Result<Option<Table>> {
    arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()
}
