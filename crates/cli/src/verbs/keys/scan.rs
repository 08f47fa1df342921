//! `scan`: lists entries in key order, one per line.

mod measure;
mod pages;

use pentad_keyspace::{Aged, Blocking, Scan, Values};

use super::tables::{Table, marker_length};
use crate::args::{Global, ScanArgs, key_range};
use crate::error::Result;
use crate::output::Output;
use crate::session;
use crate::terminal;
use crate::text::escape::{escape, write_escaped};
use crate::text::json::write_row;

/// Lists the entries within the bounds.
pub(crate) fn run(global: &Global, arguments: &ScanArgs) -> Result<()> {
    let prefix = global.key("prefix", arguments.prefix.as_deref())?;
    let from = global.key("--from", arguments.from.as_deref())?;
    let range = key_range(prefix, from, global.key("--to", arguments.to.as_deref())?);
    let values = if arguments.keys { Values::None } else { Values::All };
    let limit = arguments.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let view = place.held()?;
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        let range = match &table {
            Some(table) => table.range(
                arguments.prefix.as_deref(),
                arguments.from.as_deref(),
                arguments.to.as_deref(),
            )?,
            None => range,
        };
        let columns = if arguments.full || global.raw { None } else { terminal::columns() };
        let mut printer =
            Printer { output: Output::new(), raw: global.raw, json: global.json, table, columns };
        if arguments.estimate {
            place.needs(place.capabilities().estimates, "--estimate")?;
            return measure::estimate(view, range, global.json);
        }
        if arguments.count {
            return measure::count(view, range, global.json);
        }
        let scan = Scan { reverse: arguments.reverse, values, limit, ..Scan::new(range) };
        if arguments.paged || arguments.resume.is_some() {
            return pages::list(place, scan, arguments, printer);
        }
        if arguments.newest_first {
            for entry in Blocking(view.newest_first(values, limit)) {
                let Aged { key, hash, value, .. } = entry?;
                printer.print(&key.unwrap_or_else(|| format!("#{hash:016x}").into()), value.as_deref())?;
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

struct Printer {
    output: Output,
    raw: bool,
    json: bool,
    table: Option<Table>,
    /// The width to which rows are shortened.
    columns: Option<usize>,
}

impl Printer {
    fn print(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let shown = self.table.as_ref().map(|table| table.show(key));
        let (key, value) = match &shown {
            Some(key) => (key.as_bytes(), value.map(|value| &value[marker_length(value)..])),
            None => (key, value),
        };
        if self.json {
            return self.output.with(|out| write_row(out, key, value, None));
        }
        if let (Some(columns), Some(value)) = (self.columns, value) {
            let key = shown.clone().unwrap_or_else(|| escape(key));
            return self.output.line(&terminal::row(&key, value, columns));
        }
        let write = |out: &mut dyn std::io::Write, bytes| {
            if self.raw { out.write_all(bytes) } else { write_escaped(out, bytes) }
        };
        self.output.with(|out| {
            if shown.is_some() { out.write_all(key) } else { write(out, key) }?;
            if let Some(value) = value {
                out.write_all(b"\t")?;
                write(out, value)?;
            }
            out.write_all(b"\n")
        })
    }
}
