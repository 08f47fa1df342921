//! `get`: writes the value of a key to standard output, byte for byte and with bounded memory.

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_keyspace::{Bytes, Lookup, wait};

use super::tables::{Table, marker_length};
use crate::args::{GetArgs, Global};
use crate::error::Result;
use crate::output::{Output, failure};
use crate::payload::copy_out;
use crate::session;
use crate::text::json::write_row;

/// Writes the value to standard output.
pub(crate) fn run(global: &Global, arguments: &GetArgs) -> Result<()> {
    let name = global.bytes("key", &arguments.key)?;
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        let (key, name) = match &table {
            Some(table) => {
                let key = table.key("key", &arguments.key, true)?;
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
        copy_out(&name, value.map_ok(contents).boxed(), output.stream(), &failure)?;
        output.finish()
    })
}
