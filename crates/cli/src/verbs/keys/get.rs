//! `get`: writes the value of a key to standard output, byte for byte and with bounded memory.
//!
//! Invariant: without `--raw`, a terminal gets no control character but newlines and tabs.

use pentad_keyspace::{Blocking, Bytes, Lookup, escape_key, wait};

use super::tables::{NamedKey, marker_length};
use crate::args::{GetArgs, Global};
use crate::error::{Failure, Result};
use crate::place::session;
use crate::terminal;
use crate::terminal::output::{Output, warn};
use crate::text::escape::readable;
use crate::text::json::{show_row, write_row};

pub(crate) fn run(global: &Global, arguments: &GetArgs) -> Result<()> {
    let table = arguments.table.as_deref();
    let plain_key = global.bytes_in(table, "key", &arguments.key)?;
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let NamedKey { stored: key, name } = NamedKey::new(place, table, &arguments.key, plain_key)?;
        let mut may_have_marker = table.is_some();
        let mut contents = move |piece: Bytes| {
            if std::mem::take(&mut may_have_marker) { piece.slice(marker_length(&piece)..) } else { piece }
        };
        let absent = || place.not_found("key", &name);
        let is_for_person = !global.raw && terminal::columns().is_some();
        let mut output = Output::new();
        if global.json {
            let value = contents(wait(place.held()?.get(Lookup::Key(&key)))?.ok_or_else(absent)?);
            let write = if is_for_person { show_row } else { write_row };
            output.with(|out| write(out, &name, Some(&value), None))?;
            return output.finish();
        }
        let pieces = Blocking(place.pieces(Lookup::Key(&key))?.ok_or_else(absent)?).map(|piece| {
            piece.map(&mut contents).map_err(|error| Failure::value(&escape_key(&name), error.into()))
        });
        if is_for_person {
            return show(pieces, output);
        }
        for piece in pieces {
            let piece = piece?;
            output.with(|out| out.write_all(&piece))?;
        }
        output.finish()
    })
}

/// Shows a value on a terminal: in readable form, and with a newline at its end.
fn show(pieces: impl Iterator<Item = Result<Bytes>>, mut output: Output) -> Result<()> {
    let mut unwritten = Vec::new();
    let mut ends_line = false;
    let mut has_escapes = false;
    for piece in pieces {
        unwritten.extend_from_slice(&piece?);
        ends_line = unwritten.last().map_or(ends_line, |byte| *byte == b'\n');
        // Invalid bytes at the end may begin a character that the next piece completes.
        let held = unwritten.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        let ready = unwritten.len() - held;
        let text = readable(&unwritten[..ready]);
        has_escapes |= text.len() != ready;
        output.with(|out| out.write_all(text.as_bytes()))?;
        unwritten.drain(..ready);
    }
    if !ends_line {
        output.line(&readable(&unwritten))?;
    }
    output.finish()?;
    if has_escapes || !unwritten.is_empty() {
        warn(r"unprintable bytes are shown as \xNN; a pipe, a file and --raw get the exact bytes");
    }
    Ok(())
}
