//! Decides how to read the rows of an import, from the user's options and the first bytes of the input.
//!
//! The options may leave four things open: the encoding, the separator of csv, whether a table has a header, and
//! whether a JSON text is one object of entries.

use std::io::{BufRead, Read as _};
use std::path::Path;

use encoding_rs::Encoding;

use crate::error::{Failure, Result};
use crate::formats::decode::{Coding, Decoded};
use crate::formats::{
    self, Dialect, Extent, Format, Item, RowError, input, is_numbered, is_object_of_entries, separator,
};
use crate::terminal::interrupt;
use crate::text::human::count;

/// How many bytes at the beginning are examined.
pub(super) const START_BYTES: usize = 256 << 10;

/// The user's options for the rows.
#[derive(Debug)]
pub(crate) struct RowOptions {
    pub(super) format: Format,
    pub(super) dialect: Dialect,
    pub(super) encoding: Option<&'static Encoding>,
}

/// How to read the rows.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) format: Format,
    dialect: Dialect,
    coding: Coding,
}

impl RowOptions {
    /// The plan for the input `name`, which begins with `start`.
    pub(super) fn plan(&self, name: &Path, start: &[u8], extent: Extent) -> Result<Plan> {
        let refused = |what: String| Failure::Input(format!("cannot import {}: {what}", name.display()));
        let (format, mut dialect) = (self.format, self.dialect.clone());
        let coding =
            if dialect.exact { Ok(Coding::EXACT) } else { Coding::find(start, extent, self.encoding) };
        let advice = "name an encoding as in --encoding utf-16le, or import the raw bytes with --exact";
        let coding = coding.map_err(|what| refused(format!("{what}; {advice}")))?;
        let mut text = Vec::new();
        // An error here means a character cut at the end, or a wrong encoding. That fails again with its line.
        let _cut = Decoded::new(start, coding).read_to_end(&mut text);

        if format == Format::Csv && dialect.separator.is_none() {
            dialect.separator = Some(separator(&text, extent).map_err(refused)?);
        }
        dialect.is_numbered = matches!(format, Format::Csv | Format::Tsv)
            && is_numbered(&text, dialect.separator.unwrap_or(b'\t'));
        dialect.members = format == Format::Json && !dialect.choice.is_made() && is_object_of_entries(&text);
        Ok(Plan { format, dialect, coding })
    }
}

impl Plan {
    /// Passes all items of `input` to `visit`. A failure names the input, and the line of a bad row.
    pub(super) fn read(
        &self,
        name: &Path,
        input: impl BufRead,
        mut visit: impl FnMut(Item) -> Result<()>,
    ) -> Result<()> {
        let mut visit = |item| interrupt::check().and_then(|()| visit(item)).map_err(RowError::Failed);
        let mut text = Decoded::new(input, self.coding);
        formats::read(self.format, &self.dialect, &mut text, &mut visit).map_err(|error| match error {
            RowError::Io(error) => input::failure(name, error),
            RowError::Malformed { line, what } => malformed(name, line, &what),
            RowError::Failed(failure) => failure,
        })
    }
}

pub(super) fn malformed(name: &Path, line: u64, what: &str) -> Failure {
    Failure::Input(format!("{} line {}: {what}", name.display(), count(line)))
}
