//! `scan`: lists entries in key order, one per line.

mod measure;
mod pages;

use std::ops::Bound;

use pentad_keyspace::{Aged, Blocking, Bytes, KeyRange, Scan, Values};

use super::tables::{Table, marker_length};
use crate::args::{Global, ScanArgs};
use crate::error::Result;
use crate::output::Output;
use crate::session;
use crate::text::escape::write_escaped;
use crate::text::json::write_row;

/// Lists the entries within the bounds.
pub(crate) fn run(global: &Global, arguments: &ScanArgs) -> Result<()> {
    let prefix = global.key("prefix", arguments.prefix.as_deref())?;
    let from = global.key("--from", arguments.from.as_deref())?;
    let range = range(prefix, from, global.key("--to", arguments.to.as_deref())?);
    let values = if arguments.keys { Values::None } else { Values::All };
    let limit = arguments.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let view = place.held()?;
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        let range = table.as_ref().map_or(Ok(range), |table| range_in(table, arguments))?;
        let mut printer = Printer { output: Output::new(), raw: global.raw, json: global.json, table };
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

fn range_in(table: &Table, arguments: &ScanArgs) -> Result<KeyRange> {
    let key = |what, text: Option<_>, is_whole| text.map(|text| table.key(what, text, is_whole)).transpose();
    let prefix = key("prefix", arguments.prefix.as_deref(), false)?.unwrap_or_else(|| table.start.clone());
    let from = key("--from", arguments.from.as_deref(), false)?;
    Ok(range(Some(prefix), from, key("--to", arguments.to.as_deref(), true)?))
}

/// The keys that begin with `prefix` and lie between `from` and `to`, both included.
fn range(prefix: Option<Bytes>, from: Option<Bytes>, to: Option<Bytes>) -> KeyRange {
    let prefix = prefix.unwrap_or_default();
    let end = match (to, KeyRange::prefix(&prefix).end) {
        (Some(to), Bound::Excluded(past)) if to >= past => Bound::Excluded(past),
        (Some(to), _) => Bound::Included(to),
        (None, end) => end,
    };
    KeyRange { start: Bound::Included(from.unwrap_or_default().max(prefix)), end }
}

struct Printer {
    output: Output,
    raw: bool,
    json: bool,
    table: Option<Table>,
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(&[0, b'a', 0xfe, 0xff][..]), 0..4).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn f16_bounds_hold_exactly_the_keys_that_every_option_allows(
            prefix in prop::option::of(key()),
            from in prop::option::of(key()),
            to in prop::option::of(key()),
            key in key(),
        ) {
            let expected = prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
                && from.as_ref().is_none_or(|from| *from <= key)
                && to.as_ref().is_none_or(|to| key <= *to);
            let held = range(prefix, from, to).holds(&key);
            prop_assert_eq!(held, expected);
        }
    }

    #[test]
    fn f16_bounds_that_cross_hold_nothing() {
        let (a, b) = (Some(Bytes::from("a")), Some(Bytes::from("b")));
        for range in [range(None, b.clone(), a.clone()), range(a, b, None)] {
            assert!(!["", "a", "ab", "b", "c"].iter().any(|key| range.holds(key.as_bytes())));
        }
    }
}
