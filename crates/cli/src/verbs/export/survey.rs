//! Refuses an export whose import would not give the same entries, before anything is written.
//!
//! The survey reads the same view as the export. It collects one example for each option that the export needs, so that
//! a single message names them all. JSON holds nearly everything, so its rows are not read.

use std::collections::BTreeMap;

use pentad_client::security::TOKENS;
use pentad_keyspace::{Blocking, Bytes, KeyRange, Lookup, Row, Values, escape_key, wait};

use super::contents::{Contents, Part};
use super::rows::with_entry;
use crate::error::{Failure, Result};
use crate::formats::dir::Ignores;
use crate::formats::{Format, Writer, key_of_line};
use crate::terminal::interrupt;
use crate::text::human::first_names;
use crate::verbs::keys::tables::TableRows;

/// For each option that the export needs: what it would lose otherwise, and what the option does.
#[derive(Default)]
struct Needs(BTreeMap<&'static str, String>);

impl Needs {
    fn add(&mut self, option: &'static str, reason: impl FnOnce() -> String) {
        self.0.entry(option).or_insert_with(reason);
    }
}

/// `writer` is `None` for a directory.
pub(super) fn survey(
    contents: &Contents<'_>,
    format: Format,
    writer: Option<&Writer>,
    table: Option<&TableRows>,
) -> Result<()> {
    let mut needs = Needs::default();
    // Other formats write only the first part, once the user has left out the others.
    let (first, namespaces) = (&contents.parts[0], &contents.parts[1..]);
    let written = if format.is_json() { &contents.parts[..] } else { &contents.parts[..1] };
    for part in written.iter().filter(|_| !contents.arguments.skip_hashed) {
        if has_prehashed(part)? {
            needs.add("--skip-hashed", || {
                "leaves out the entries that have only a hash, and no key to write".to_owned()
            });
        }
    }
    if !format.is_json() {
        let names = Vec::from_iter(
            namespaces.iter().filter_map(|part| part.name.clone()).filter(|name| name != TOKENS),
        );
        if !names.is_empty() {
            needs.add("--no-namespaces", || format!("leaves out the namespaces {}", first_names(&names)));
        }
        if !first.tables.is_empty() {
            let names = Vec::from_iter(first.tables.iter().map(|table| table.name.clone()));
            needs.add("--skip-tables", || format!("leaves out the tables {}", first_names(&names)));
        }
        survey_rows(contents, format, writer, table, &mut needs)?;
    }
    if needs.0.is_empty() {
        return Ok(());
    }
    let options = Vec::from_iter(needs.0.keys().copied()).join(" ");
    let reasons = String::from_iter(needs.0.iter().map(|(option, reason)| format!("\n  {option} {reason}")));
    let other_way =
        if needs.0.contains_key("--skip-hashed") { "use `pentad copy`" } else { "export to jsonl" };
    Err(Failure::Refused(format!(
        "{} cannot hold these entries as they are, so nothing was written; {other_way}, or add {options}{reasons}",
        format.name()
    )))
}

fn survey_rows(
    contents: &Contents<'_>,
    format: Format,
    writer: Option<&Writer>,
    table: Option<&TableRows>,
    needs: &mut Needs,
) -> Result<()> {
    let (part, arguments) = (&contents.parts[0], contents.arguments);
    let is_row_of_table = |row: &Row| {
        let name = row.key.split(|byte| *byte == 0).next().filter(|name| name.len() < row.key.len());
        name.is_some_and(|name| part.tables.binary_search_by(|table| table.name.as_bytes().cmp(name)).is_ok())
    };
    let mut ignores = Ignores::default();
    let mut line = 0;
    for row in contents.rows(part, if writer.is_some() { Values::Short } else { Values::None })? {
        let row = match row {
            Ok(row) if is_row_of_table(&row) => continue,
            Ok(row) => row,
            // The export reports the damage when it gets there.
            Err(failure) if failure.is_damage() => continue,
            Err(failure) => return Err(failure),
        };
        let key = || table.map_or_else(|| escape_key(&row.key), |table| table.describe(&row.key));
        if row.deadline.is_some() {
            needs.add("--skip-expiring", || {
                format!("leaves out the entries with a deadline, such as {}", key())
            });
            continue;
        }
        let Some(writer) = writer else {
            if !arguments.all && ignores.hides(&row.key, &|key| ignore_file(part, key))? {
                needs.add("--all", || {
                    format!("writes the files that only `import --all` reads, such as {}", key())
                });
            }
            continue;
        };
        line += 1;
        with_entry(&row, None, table, |entry| {
            let key = || escape_key(entry.key);
            if format == Format::Lines && !arguments.drop_keys && entry.key != key_of_line(line).as_bytes() {
                needs.add("--drop-keys", || {
                    format!("writes only the values; {} is not the number of line {line}", key())
                });
            }
            if let Some(what) = writer.needs_escapes(entry) {
                needs.add("--escaped", || format!("writes \\xNN for {what}, as under the key {}", key()));
            }
            if writer.has_formula(entry) {
                let reason = "keeps a spreadsheet from running a cell as a formula";
                needs.add("--formulas-as-text", || {
                    format!("{reason}, as under the key {}; --exact writes it as it is", key())
                });
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// The value of the key of a `.gitignore`. A damaged one is not written, so it hides nothing.
fn ignore_file(part: &Part, key: &[u8]) -> Result<Option<Bytes>> {
    match wait(part.place.held()?.get(Lookup::Key(key))).map_err(Failure::from) {
        Err(failure) if failure.is_damage() => Ok(None),
        value => Ok(value?.filter(|_| part.place.range.holds(key))),
    }
}

/// Whether the part has an entry without a key. No range of keys covers those.
fn has_prehashed(part: &Part) -> Result<bool> {
    let view = part.place.held()?;
    if part.place.range != KeyRange::ALL || !view.may_have_prehashed() {
        return Ok(false);
    }
    for entry in Blocking(view.newest_first(Values::None, usize::MAX)) {
        interrupt::check()?;
        match entry.map_err(Failure::from) {
            Ok(entry) if entry.key.is_none() => return Ok(true),
            Err(failure) if !failure.is_damage() => return Err(failure),
            _ => {}
        }
    }
    Ok(false)
}
