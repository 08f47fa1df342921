//! Writes the value of a table row as JSON that reads back unchanged.
//!
//! `Format` is the compact format of `serde_json` with three changes:
//!
//! 1. It refuses a value that is nested too deeply for the parser.
//! 2. It writes one particular `f32` with more digits; see `ROUNDS_TWICE`.
//! 3. It keeps text keys apart from scalar keys.
//!
//! JSON quotes every key, so the scalar key `7` and the text key `"7"` look alike. A text key that looks like
//! a scalar is *ambiguous*: where serde has forgotten the types, our reader takes it for a scalar. If a value
//! has both scalar and ambiguous keys, `write` makes a second pass, which escapes the first character of each
//! ambiguous key. `"\u0037"` is still the text `7`, but the reader no longer takes it for a number.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use super::reader::is_scalar;
use crate::tables::output::Output;

/// The deepest nesting that the parser of `serde_json` accepts.
const DEPTH_MAX: u32 = 127;
/// Inside a tagged enum, serde parses an `f32` as an `f64` and then narrows it. The shortest text of this
/// number comes back from these two roundings as a neighbouring `f32`. So it is written as an `f64`.
const ROUNDS_TWICE: f32 = 7.038531e-26;

/// Writes `value` as compact JSON into the empty `output`.
pub(in crate::tables) fn write<V: Serialize>(value: &V, output: &mut Output) -> serde_json::Result<()> {
    let mut format = Format::default();
    value.serialize(&mut Serializer::with_formatter(&mut *output, &mut format))?;
    if format.has_scalar_key && format.has_ambiguous_key {
        format.escapes_ambiguous_keys = true;
        output.clear();
        value.serialize(&mut Serializer::with_formatter(&mut *output, &mut format))?;
    }
    Ok(())
}

/// The formatter. It also notes which kinds of keys pass through it.
#[derive(Default)]
struct Format {
    /// The number of arrays and objects that are open.
    depth: u32,
    /// Whether a key has begun, and `write_string_fragment` has not been called for it yet.
    is_at_key: bool,
    /// Whether a key has ended without any text, as a number or a boolean does.
    has_scalar_key: bool,
    /// Whether a key was a text that looks like a number or a boolean.
    has_ambiguous_key: bool,
    /// Set for the second pass.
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
        // `serde_json` writes numbers and booleans through other methods, which leave `is_at_key` set.
        self.has_scalar_key |= self.is_at_key;
        self.is_at_key = false;
        Ok(())
    }

    fn write_string_fragment<W: Write + ?Sized>(&mut self, out: &mut W, text: &str) -> io::Result<()> {
        let is_ambiguous = self.is_at_key && is_scalar(text);
        self.is_at_key = false;
        self.has_ambiguous_key |= is_ambiguous;
        if is_ambiguous && self.escapes_ambiguous_keys {
            // The text of a scalar is ASCII, so its first byte is a whole character.
            return write!(out, "\\u{:04x}{}", text.as_bytes()[0], &text[1..]);
        }
        out.write_all(text.as_bytes())
    }
}
