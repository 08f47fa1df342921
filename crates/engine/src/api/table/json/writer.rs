//! Writes JSON that is not too deep for the reader, and in which the reader can tell the types of keys apart.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use super::reader::is_scalar;

/// The limit of `serde_json`'s parser.
const DEPTH_MAX: u32 = 127;
/// Inside a tagged enum, serde reads an `f32` by way of `f64`. The shortest text of this number then rounds to its neighbour.
const ROUNDS_TWICE: f32 = 7.038531e-26;

/// Writes compact JSON. JSON quotes every key, so if a value has keys such
/// as `7` beside keys such as `"7"`, the texts get an escape: `"\u0037"`.
pub(crate) fn write<V: Serialize>(value: &V) -> serde_json::Result<Vec<u8>> {
    let mut format = Format::default();
    let mut bytes = Vec::with_capacity(128);
    value.serialize(&mut Serializer::with_formatter(&mut bytes, &mut format))?;
    if format.has_scalar_key && format.has_ambiguous_key {
        format.escapes_ambiguous_keys = true;
        bytes.clear();
        value.serialize(&mut Serializer::with_formatter(&mut bytes, &mut format))?;
    }
    Ok(bytes)
}

#[derive(Default)]
struct Format {
    depth: u32,
    /// Whether a key has begun, and has no text yet.
    is_at_key: bool,
    /// Whether a key had no text, like a number or a boolean.
    has_scalar_key: bool,
    /// Whether a key was a text that looks like a number or a boolean.
    has_ambiguous_key: bool,
    escapes_ambiguous_keys: bool,
}

impl Format {
    fn open(&mut self, out: &mut (impl Write + ?Sized), bracket: u8) -> io::Result<()> {
        if self.depth == DEPTH_MAX {
            return Err(io::Error::other(format!("it has more than {DEPTH_MAX} levels of nesting")));
        }
        self.depth += 1;
        out.write_all(&[bracket])
    }

    fn close(&mut self, out: &mut (impl Write + ?Sized), bracket: u8) -> io::Result<()> {
        self.depth -= 1;
        out.write_all(&[bracket])
    }
}

impl Formatter for &mut Format {
    fn write_f32<W: Write + ?Sized>(&mut self, out: &mut W, number: f32) -> io::Result<()> {
        if number.abs() == ROUNDS_TWICE {
            return CompactFormatter.write_f64(out, number.into());
        }
        CompactFormatter.write_f32(out, number)
    }

    fn begin_array<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.open(out, b'[')
    }

    fn end_array<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.close(out, b']')
    }

    fn begin_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.open(out, b'{')
    }

    fn end_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.close(out, b'}')
    }

    fn begin_object_key<W: Write + ?Sized>(&mut self, out: &mut W, is_first: bool) -> io::Result<()> {
        self.is_at_key = true;
        if is_first { Ok(()) } else { out.write_all(b",") }
    }

    fn end_object_key<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.has_scalar_key |= self.is_at_key;
        self.is_at_key = false;
        Ok(())
    }

    fn write_string_fragment<W: Write + ?Sized>(&mut self, out: &mut W, text: &str) -> io::Result<()> {
        let is_ambiguous = self.is_at_key && is_scalar(text);
        self.is_at_key = false;
        self.has_ambiguous_key |= is_ambiguous;
        if is_ambiguous && self.escapes_ambiguous_keys {
            return write!(out, "\\u{:04x}{}", text.as_bytes()[0], &text[1..]);
        }
        out.write_all(text.as_bytes())
    }
}
