//! Decides how to read the rows of an input, before anything is stored.
//!
//! Invariant: a file is first read to its end, so a refused row leaves the store unchanged. Of a pipe, only
//! the beginning is examined. If a later row is refused, the rows before it are in the store, and the message
//! says so.

use std::io::{self, BufRead, Read as _};
use std::path::Path;

use encoding_rs::Encoding;

use crate::decode::{Coding, Decoded};
use crate::error::{Failure, Result};
use crate::formats::{
    Choice, Dialect, Format, Quoting, ReadRows, RowError, begins_with_header, is_enclosed,
    is_object_of_entries, reader, separator,
};
use crate::input;
use crate::interrupt;
use crate::text::human::count;
use crate::verbs::import::feed::{check_lengths, malformed};
use crate::verbs::import::file::RowFile;
use crate::verbs::import::remarks::Remarks;

/// How many bytes at the beginning are examined.
pub(crate) const START_BYTES: usize = 256 << 10;

/// The user's options for the rows.
#[derive(Debug)]
pub(crate) struct RowOptions {
    pub(crate) format: Format,
    pub(crate) dialect: Dialect,
    pub(crate) choice: Choice,
    pub(crate) separator: Option<u8>,
    pub(crate) encoding: Option<&'static Encoding>,
}

/// How to read the rows.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    format: Format,
    dialect: Dialect,
    choice: Choice,
    coding: Coding,
    /// The user said whether there is a header.
    is_header_settled: bool,
    /// A note to print after the import.
    pub(crate) note: Option<String>,
}

/// The result of reading all rows by one plan.
#[derive(Default)]
struct Survey {
    rows: u64,
    /// Some rows have the quotes of a spreadsheet.
    has_enclosed: bool,
}

impl RowOptions {
    /// Reads `file` to its end, and decides how to read it again.
    pub(super) fn plan_file(&self, name: &Path, file: &RowFile<'_>) -> Result<Plan> {
        let reopen = || file.contents();
        let mut start = Vec::new();
        let read = reopen().take(START_BYTES as u64).read_to_end(&mut start);
        read.map_err(|error| input::failure(name, error))?;
        self.checked_plan(name, &start, start.len() < START_BYTES, &reopen)
    }

    /// Decides how to read an input that begins with `start`. `is_whole` says whether `start` is the whole
    /// input.
    pub(crate) fn plan_stream(&self, name: &Path, start: &[u8], is_whole: bool) -> Result<Plan> {
        if is_whole {
            self.checked_plan(name, start, true, &|| start)
        } else {
            self.first_plan(name, start, false)
        }
    }

    /// The plan that the beginning suggests.
    fn first_plan(&self, name: &Path, start: &[u8], is_whole: bool) -> Result<Plan> {
        let Self { format, mut dialect, .. } = *self;
        let refused = |what: String| Failure::Input(format!("cannot import {}: {what}", name.display()));
        let mut coding = Coding::EXACT;
        if dialect.text {
            coding = Coding::find(start, is_whole, self.encoding).map_err(refused)?;
        }
        let text = || {
            let mut text = Vec::new();
            // An error here means a character cut at the end, or a wrong encoding. It shows again when the
            // rows are read.
            let _cut = Decoded::new(start, coding).read_to_end(&mut text);
            text
        };
        let choice = self.choice.clone();
        if let Some(separator) = self.separator {
            dialect.separator = separator;
        } else if dialect.text && format == Format::Csv {
            dialect.separator = separator(&text(), is_whole, choice.is_made()).map_err(refused)?;
        }
        dialect.members = format == Format::Json && !choice.is_made() && is_object_of_entries(&text());
        let note =
            dialect.members.then(|| "the input is one object, so each member became an entry".to_owned());
        let mut plan =
            Plan { format, dialect, choice, coding, is_header_settled: dialect.header.is_some(), note };
        if plan.has_raw_tabs()
            && plan.guesses_quotes()
            && !plan.is_header_settled
            && begins_with_header(&text(), is_whole)
        {
            plan.dialect.header = Some(true);
            plan.note =
                Some("left out the column names in the first row; --no-header imports them".to_owned());
        }
        Ok(plan)
    }

    /// Finds a plan that can read all rows. `reopen` returns the input from its first byte.
    ///
    /// It tries the first plan, and then the plans that its errors suggest: another meaning of quotes, no header, and binary
    /// data.
    fn checked_plan<R: BufRead>(
        &self,
        name: &Path,
        start: &[u8],
        is_whole: bool,
        reopen: &dyn Fn() -> R,
    ) -> Result<Plan> {
        let plan = self.first_plan(name, start, is_whole)?;
        let checked = plan.check(reopen());
        if let Some(better) = plan.with_other_quoting(&checked, reopen) {
            return Ok(better);
        }
        // Below a header that was only guessed, the rows may still be keys and values with tabs.
        if plan.dialect.header != self.dialect.header
            && let Err(RowError::Malformed { line, what }) = &checked
        {
            let note = format!(
                "line {} does not fit a table ({what}), so the first tab ended each key",
                count(*line)
            );
            let raw = Plan { dialect: self.dialect, note: Some(note), ..plan.clone() };
            if raw.check(reopen()).is_ok() {
                return Ok(raw);
            }
        }
        match checked.err() {
            None => Ok(plan),
            Some(RowError::NotText { line, .. })
                if self.may_be_bytes() && has_control_bytes(reopen(), name)? =>
            {
                let dialect = Dialect { header: self.dialect.header, ..plan.dialect };
                let exact = Plan { dialect, ..plan }.exact(line);
                exact.check(reopen()).map_err(|error| failure(name, error))?;
                Ok(exact)
            }
            Some(error) => Err(failure(name, error)),
        }
    }

    /// Whether the rows may contain bytes that are not text.
    fn may_be_bytes(&self) -> bool {
        self.encoding.is_none() && !matches!(self.format, Format::Jsonl | Format::Json)
    }
}

impl Plan {
    /// Reads the rows of `input` from its first byte.
    pub(crate) fn reader<'r, R: BufRead + 'r>(&self, input: R) -> Result<Box<dyn ReadRows + 'r>> {
        reader(self.format, self.dialect, &self.choice, Decoded::new(input, self.coding))
            .ok_or_else(|| Failure::Usage(format!("{} has no rows", self.format.name())))
    }

    /// Collects remarks on the rows.
    pub(crate) fn remarks(&self) -> Remarks {
        let format =
            if self.format == Format::Tsv && !self.has_raw_tabs() { Format::Csv } else { self.format };
        Remarks::new(format, self.dialect, &self.choice, self.is_header_settled)
    }

    /// Whether the rows are tsv whose first tab ends the key, and not a table of any width.
    fn has_raw_tabs(&self) -> bool {
        self.format == Format::Tsv && !self.choice.is_made() && self.dialect.header != Some(true)
    }

    /// Whether quotes may either enclose fields or be text.
    fn guesses_quotes(&self) -> bool {
        self.format == Format::Tsv && self.dialect.text && !self.dialect.escaped
    }

    /// A plan whose meaning of quotes fits the input better. `checked` is the result of this plan.
    fn with_other_quoting<R: BufRead>(
        &self,
        checked: &Result<Survey, RowError>,
        reopen: &dyn Fn() -> R,
    ) -> Option<Self> {
        if !self.guesses_quotes() {
            return None;
        }
        let rows_min = match (checked, self.has_raw_tabs()) {
            (Err(RowError::Malformed { .. }), false) => {
                let with = |quoting| Self { dialect: Dialect { quoting, ..self.dialect }, ..self.clone() };
                let mut candidates = [Quoting::Literal, Quoting::WithTabs].into_iter().map(with);
                return candidates.find(|plan| plan.check(reopen()).is_ok());
            }
            (Err(RowError::Malformed { .. }), true) => 0,
            // Every line is a valid row, so quotes must not join lines.
            (Ok(Survey { rows, has_enclosed: true }), true) => *rows,
            _ => return None,
        };
        let enclosed = self.enclosed();
        let fits = enclosed.check(reopen()).is_ok_and(|survey| survey.rows >= rows_min);
        fits.then_some(enclosed)
    }

    /// Reads all rows without storing them.
    fn check<R: BufRead>(&self, input: R) -> Result<Survey, RowError> {
        let mut rows =
            self.reader(input).map_err(|failure| RowError::Io(io::Error::other(failure.to_string())))?;
        let mut survey = Survey::default();
        while let Some(row) = rows.next_row()? {
            if interrupt::requested() {
                return Err(RowError::Io(io::Error::other("interrupted")));
            }
            check_lengths(row.key.len(), row.value.len())
                .map_err(|what| RowError::Malformed { line: row.line, what })?;
            survey.rows += 1;
            survey.has_enclosed |= is_enclosed(&row.key, &row.value);
        }
        Ok(survey)
    }

    /// The plan for tab-separated fields that a spreadsheet has quoted.
    fn enclosed(&self) -> Self {
        let dialect = Dialect { separator: b'\t', header: Some(false), ..self.dialect };
        let note = "quotes around fields were removed, because spreadsheets add them; --exact keeps them";
        Self { format: Format::Csv, dialect, note: Some(note.to_owned()), ..self.clone() }
    }

    /// The plan for binary rows, the first of which is on `line`.
    fn exact(&self, line: u64) -> Self {
        let dialect = Dialect { text: false, ..self.dialect };
        let note = format!(
            "the input contains binary data, first on line {}, so all of it was read as with --exact",
            count(line)
        );
        Self { dialect, coding: Coding::EXACT, note: Some(note), ..self.clone() }
    }
}

/// Whether an import of text with the options `read` finds the rows that were written with `written`. `start`
/// is the beginning of the output, and its first `rows_bytes` bytes are complete rows.
pub(crate) fn reads_as_written(
    format: Format,
    written: Dialect,
    read: Dialect,
    start: &[u8],
    rows_bytes: usize,
) -> bool {
    let choice = Choice::default();
    let entries = |dialect| {
        let mut rows = reader(format, dialect, &choice, &start[..rows_bytes])?;
        let entries = std::iter::from_fn(|| rows.next_row().transpose());
        entries.map(|row| row.ok().map(|row| (row.key, row.value))).collect::<Option<Vec<_>>>()
    };
    let dialect = Dialect { text: true, ..read };
    let options = RowOptions { format, dialect, choice: Choice::default(), separator: None, encoding: None };
    options
        .first_plan(Path::new(""), start, start.len() < START_BYTES)
        .is_ok_and(|plan| plan.coding == Coding::EXACT && entries(plan.dialect) == entries(written))
}

pub(super) fn failure(name: &Path, error: RowError) -> Failure {
    match error {
        RowError::Io(error) => input::failure(name, error),
        RowError::Malformed { line, what } | RowError::NotText { line, what } => malformed(name, line, &what),
    }
}

/// Whether the input has control characters that do not occur in text.
fn has_control_bytes(mut input: impl BufRead, name: &Path) -> Result<bool> {
    loop {
        let chunk = input.fill_buf().map_err(|error| input::failure(name, error))?;
        if chunk.is_empty() {
            return Ok(false);
        }
        if chunk.iter().any(|byte| matches!(byte, 0..=8 | 0x0e..=0x1a | 0x1c..=0x1f)) {
            return Ok(true);
        }
        let length = chunk.len();
        input.consume(length);
    }
}
