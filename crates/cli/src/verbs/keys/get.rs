//! `get`: writes the value of a key to standard output, byte for byte and with bounded memory.

use pentad_keyspace::{Blocking, Bytes, Lookup, escape_key, wait};

use super::tables::{Table, marker_length};
use crate::args::{GetArgs, Global};
use crate::error::{Failure, Result};
use crate::place::session;
use crate::terminal;
use crate::terminal::output::Output;
use crate::text::json::write_row;
use crate::text::table_keys::KeyParts;

pub(crate) fn run(global: &Global, arguments: &GetArgs) -> Result<()> {
    let name = global.bytes("key", &arguments.key)?;
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        let (key, name) = match &table {
            Some(table) => {
                let key = table.key("key", &arguments.key, KeyParts::All)?;
                (key.to_vec(), table.show(&key).into_bytes())
            }
            None => (name.clone(), name),
        };
        let mut may_have_marker = table.is_some();
        let mut contents = move |piece: Bytes| {
            if std::mem::take(&mut may_have_marker) { piece.slice(marker_length(&piece)..) } else { piece }
        };
        let absent = || place.not_found("key", &name);
        let mut output = Output::new();
        if global.json {
            let value = contents(wait(place.held()?.get(Lookup::Key(&key)))?.ok_or_else(absent)?);
            output.with(|out| write_row(out, &name, Some(&value), None))?;
            return output.finish();
        }
        let value = place.pieces(Lookup::Key(&key))?.ok_or_else(absent)?;
        let mut ends_line = false;
        for piece in Blocking(value) {
            let piece = contents(piece.map_err(|error| Failure::value(&escape_key(&name), error.into()))?);
            ends_line = piece.last().map_or(ends_line, |byte| *byte == b'\n');
            output.with(|out| out.write_all(&piece))?;
        }
        if !ends_line && !global.raw && terminal::columns().is_some() {
            output.line("")?;
        }
        output.finish()
    })
}
