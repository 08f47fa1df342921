//! `scan`: lists entries in key order, one per line.
//!
//! The verb turns its bounds into a range of keys, and reads that range from one view. Options select another
//! kind of output: `--estimate` and `--count` print only the size of the range, `--paged` and `--resume` list
//! one page of it, and `--newest-first` lists the entries by age.

mod measure;
mod pages;

use std::io::{self, Write};

use pentad_keyspace::{Aged, Blocking, Scan, Values};

use super::tables::{Table, marker_length};
use crate::args::{Global, ScanArgs};
use crate::error::Result;
use crate::place::session;
use crate::terminal;
use crate::terminal::output::Output;
use crate::text::escape::{escape, write_escaped};
use crate::text::json::{show_row, write_row};

pub(crate) fn run(global: &Global, arguments: &ScanArgs) -> Result<()> {
    let bounds @ [prefix, from, to] =
        [&arguments.prefix, &arguments.from, &arguments.to].map(Option::as_deref);
    let plain_range = global.range_in(arguments.table.as_deref(), bounds)?;
    let values = if arguments.keys { Values::None } else { Values::All };
    let limit = arguments.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        // With `--table`, the bounds are keys of that typed table, and the table converts them itself.
        let range = match &table {
            Some(table) => table.range(prefix, from, to)?,
            None => plain_range,
        };
        let view = &*place.plain_view(&range)?;
        let width = if global.raw { None } else { terminal::columns() };
        let is_for_person = width.is_some();
        let columns = if arguments.full { None } else { width };
        let mut printer = Printer {
            output: Output::new(),
            raw: global.raw,
            json: global.json,
            is_for_person,
            table,
            columns,
        };

        if arguments.estimate {
            place.needs(place.capabilities().estimates, "--estimate")?;
            return measure::estimate(view, range, global.json);
        }
        if arguments.count {
            return measure::count(view, range, global.json);
        }
        let scan = Scan { reverse: arguments.reverse, values, limit, ..Scan::new(range) };
        if arguments.paged || arguments.resume.is_some() {
            return pages::list(view, scan, arguments, printer);
        }
        if arguments.newest_first {
            for entry in Blocking(view.newest_first(values, limit)) {
                let Aged { key, hash, value, .. } = entry?;
                // An entry that was stored by hash only has no key, and is shown as `#HASH`.
                let key = key.unwrap_or_else(|| format!("#{hash:016x}").into());
                printer.print(&key, value.as_deref())?;
            }
        } else {
            for row in Blocking(view.scan(scan)) {
                let row = row?;
                printer.print(&row.key, row.value.as_deref())?;
            }
        }
        printer.output.finish()
    })
}

/// Prints one line for each entry.
struct Printer {
    output: Output,
    /// Whether keys and values are printed without escapes.
    raw: bool,
    json: bool,
    /// Whether the output is a terminal, and may not get control characters.
    is_for_person: bool,
    /// The table of `--table`, which turns its stored keys into text.
    table: Option<Table>,
    /// The width of the terminal, to which values are shortened. `None` prints them in full.
    columns: Option<usize>,
}

impl Printer {
    /// Prints an entry. `value` is `None` if only the keys are listed.
    fn print(&mut self, stored_key: &[u8], stored_value: Option<&[u8]>) -> Result<()> {
        // A row of a table shows the text of its key, and its value without the marker of raw bytes.
        let table_key = self.table.as_ref().map(|table| table.show(stored_key));
        let (key, value) = match &table_key {
            Some(text) => (text.as_bytes(), stored_value.map(|value| &value[marker_length(value)..])),
            None => (stored_key, stored_value),
        };
        if self.json {
            let write = if self.is_for_person { show_row } else { write_row };
            return self.output.with(|out| write(out, key, value, None));
        }
        if let (Some(columns), Some(value)) = (self.columns, value) {
            let key_text = table_key.clone().unwrap_or_else(|| escape(key));
            return self.output.line(&terminal::row(&key_text, value, columns));
        }
        let escapes_value = !self.raw;
        // The text of a table's key is printable already.
        let escapes_key = !self.raw && table_key.is_none();
        self.output.with(|out| {
            write_bytes(out, key, escapes_key)?;
            if let Some(value) = value {
                out.write_all(b"\t")?;
                write_bytes(out, value, escapes_value)?;
            }
            out.write_all(b"\n")
        })
    }
}

fn write_bytes(out: &mut dyn Write, bytes: &[u8], with_escapes: bool) -> io::Result<()> {
    if with_escapes { write_escaped(out, bytes) } else { out.write_all(bytes) }
}
