//! Decides how to read the rows of an import, before anything is stored.
//!
//! The user's `RowOptions` leave some questions open: the encoding, the separator, whether there is a
//! header, and what quotes mean. A `Plan` answers them, and is found in up to three steps:
//!
//! 1. The first `START_BYTES` of the input suggest a first plan.
//! 2. A dry run reads all rows by that plan, and stores nothing.
//! 3. If the dry run shows that the plan does not fit, other plans get a dry run: one with another meaning of
//!    quotes, one without the guessed header, and one for binary data.
//!
//! A pipe cannot be read twice, so it keeps the first plan, unless step 1 has seen all of it.
//!
//! Tsv has two readings. With *raw tabs*, the first tab of a line ends the key, and the rest is the value.
//! With a header or with chosen columns, tsv is a table of any width, and is read like csv.
//!
//! `Dialect::header` has three states. `Some` says that there is a header, or that there is none. `None` lets
//! the reader of csv or of a table accept a header if it finds one. A *guessed* header is a `Some(true)` that
//! step 1 has put in place of the user's `None`; only tsv with raw tabs gets one.
//!
//! Invariant: a file is first read to its end, so a refused row leaves the store unchanged. If a later row of
//! a pipe is refused, the rows before it are in the store, and the message says so.

use std::io::{self, BufRead, Read as _};
use std::path::Path;

use encoding_rs::Encoding;

use crate::error::{Failure, Result};
use crate::formats::Extent;
use crate::formats::decode::{Coding, Decoded};
use crate::formats::input;
use crate::formats::{
    Choice, Dialect, Format, Quoting, ReadRows, RowError, begins_with_header, is_enclosed,
    is_object_of_entries, reader, separator,
};
use crate::terminal::interrupt;
use crate::text::human::count;
use crate::verbs::import::feed::{check_row_lengths, row_failure};
use crate::verbs::import::file::RowFile;
use crate::verbs::import::remarks::Remarks;

/// How many bytes at the beginning are examined.
pub(crate) const START_BYTES: usize = 256 << 10;

/// The user's options for the rows.
#[derive(Debug)]
pub(crate) struct RowOptions {
    pub(crate) format: Format,
    /// The variations of the format, such as escapes and a header. `dialect.text` is off with `--exact`,
    /// which takes all bytes unchanged.
    pub(crate) dialect: Dialect,
    /// The columns that the user has chosen for the key and the value, if any.
    pub(crate) choice: Choice,
    /// `None` if the separator of csv is to be guessed.
    pub(crate) separator: Option<u8>,
    /// `None` if the user has not named the encoding.
    pub(crate) encoding: Option<&'static Encoding>,
}

/// How to read the rows: the user's options, completed by guesses.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    format: Format,
    dialect: Dialect,
    choice: Choice,
    /// The encoding and the line ends of the input. `Coding::EXACT` converts nothing.
    coding: Coding,
    /// Whether the user has said that there is a header, or that there is none.
    is_header_settled: bool,
    /// A note on a guess of this plan, to print after the import.
    pub(crate) note: Option<String>,
}

/// The findings of a dry run that has read all rows.
#[derive(Default)]
struct Survey {
    rows: u64,
    /// Whether a row has quotes around a field, as a spreadsheet writes them.
    has_spreadsheet_quotes: bool,
}

impl RowOptions {
    /// Reads `file` to its end, and decides how to read it again. `name` names the input in messages.
    pub(super) fn plan_file(&self, name: &Path, file: &RowFile<'_>) -> Result<Plan> {
        let reopen = || file.contents();
        let mut start = Vec::new();
        let read = reopen().take(START_BYTES as u64).read_to_end(&mut start);
        read.map_err(|error| input::failure(name, error))?;
        let extent = Extent::of(&start, START_BYTES);
        let first_plan = self.first_plan(name, &start, extent)?;
        self.check_or_replace(first_plan, name, &reopen)
    }

    /// Decides how to read an input that begins with `start`.
    pub(crate) fn plan_stream(&self, name: &Path, start: &[u8], extent: Extent) -> Result<Plan> {
        let first_plan = self.first_plan(name, start, extent)?;
        if extent == Extent::Whole {
            self.check_or_replace(first_plan, name, &|| start)
        } else {
            Ok(first_plan)
        }
    }

    /// Guesses a plan from `start`, the beginning of the input.
    fn first_plan(&self, name: &Path, start: &[u8], extent: Extent) -> Result<Plan> {
        let Self { format, mut dialect, .. } = *self;
        let choice = self.choice.clone();
        let refused = |what: String| Failure::Input(format!("cannot import {}: {what}", name.display()));

        let coding = if dialect.text {
            Coding::find(start, extent, self.encoding).map_err(refused)?
        } else {
            Coding::EXACT
        };
        if let Some(separator) = self.separator {
            dialect.separator = separator;
        } else if dialect.text && format == Format::Csv {
            dialect.separator =
                separator(&decode(start, coding), extent, choice.is_made()).map_err(refused)?;
        }

        // A JSON input may be one object, whose members are the entries.
        let may_be_one_object = format == Format::Json && !choice.is_made();
        dialect.members = may_be_one_object && is_object_of_entries(&decode(start, coding));
        let note =
            dialect.members.then(|| "the input is one object, so each member became an entry".to_owned());
        let mut plan =
            Plan { format, dialect, choice, coding, is_header_settled: dialect.header.is_some(), note };

        // A guessed header turns tsv with raw tabs into a table.
        let may_guess_header = plan.has_raw_tabs() && plan.is_plain_text_tsv() && !plan.is_header_settled;
        if may_guess_header && begins_with_header(&decode(start, coding), extent) {
            plan.dialect.header = Some(true);
            plan.note =
                Some("left out the column names in the first row; --no-header imports them".to_owned());
        }
        Ok(plan)
    }

    /// Gives the first `plan` a dry run. Returns that plan, or another plan that fits the input better.
    /// `reopen` returns the input from its first byte.
    ///
    /// The other plans are tried in this order. If none fits, the failure is that of the first dry run, or
    /// that of the binary plan if it was tried.
    ///
    /// | the dry run has found | the other plan |
    /// | --- | --- |
    /// | a malformed row in a tsv table | gives quotes another meaning |
    /// | a malformed row or a quoted field, with raw tabs | removes the quotes of a spreadsheet |
    /// | a malformed row after a guessed header | has raw tabs and no header |
    /// | bytes that are not UTF-8, and control bytes | takes all bytes unchanged |
    fn check_or_replace<R: BufRead>(&self, plan: Plan, name: &Path, reopen: &dyn Fn() -> R) -> Result<Plan> {
        let dry_run = plan.dry_run(reopen());
        if let Some(requoted_plan) = plan.with_other_quoting(&dry_run, reopen) {
            return Ok(requoted_plan);
        }
        let Err(error) = dry_run else { return Ok(plan) };

        // If the header was only guessed, the input may have raw tabs after all.
        let is_header_guessed = plan.dialect.header != self.dialect.header;
        if is_header_guessed && let RowError::Malformed { line, what } = &error {
            let note = format!(
                "line {} does not fit a table ({what}), so the first tab ended each key",
                count(*line)
            );
            let raw_tabs_plan = Plan { dialect: self.dialect, note: Some(note), ..plan.clone() };
            if raw_tabs_plan.dry_run(reopen()).is_ok() {
                return Ok(raw_tabs_plan);
            }
        }

        // Bytes that are not UTF-8 may be text in another encoding. Control bytes show that they are binary.
        if let RowError::NotText { line, .. } = &error
            && self.may_be_binary()
            && has_control_bytes(reopen(), name)?
        {
            let without_guessed_header = Dialect { header: self.dialect.header, ..plan.dialect };
            let binary_plan = Plan { dialect: without_guessed_header, ..plan }.for_binary_data(*line);
            binary_plan.dry_run(reopen()).map_err(|error| row_failure(name, error))?;
            return Ok(binary_plan);
        }
        Err(row_failure(name, error))
    }

    /// Whether the rows may contain bytes that are not text. JSON is text, and so is an input whose encoding
    /// the user has named.
    fn may_be_binary(&self) -> bool {
        self.encoding.is_none() && !matches!(self.format, Format::Jsonl | Format::Json)
    }
}

impl Plan {
    /// Reads the rows of `input` from its first byte.
    pub(crate) fn reader<'r, R: BufRead + 'r>(&self, input: R) -> Result<Box<dyn ReadRows + 'r>> {
        reader(self.format, self.dialect, &self.choice, Decoded::new(input, self.coding))
            .ok_or_else(|| Failure::Usage(format!("{} has no rows", self.format.name())))
    }

    /// Creates the collector of notes on the rows that this plan reads.
    pub(crate) fn remarks(&self) -> Remarks {
        let is_read_like_csv = self.format == Format::Tsv && !self.has_raw_tabs();
        let format = if is_read_like_csv { Format::Csv } else { self.format };
        Remarks::new(format, self.dialect, &self.choice, self.is_header_settled)
    }

    /// Whether the rows are tsv whose first tab ends the key, and not a table of any width.
    fn has_raw_tabs(&self) -> bool {
        self.format == Format::Tsv && !self.choice.is_made() && self.dialect.header != Some(true)
    }

    /// Whether the rows are tsv, without `--exact` and `--escaped`. Quotes may then either enclose fields or
    /// be text.
    fn is_plain_text_tsv(&self) -> bool {
        self.format == Format::Tsv && self.dialect.text && !self.dialect.escaped
    }

    /// Looks for a plan whose meaning of quotes fits the input better. `dry_run` is the result of this plan.
    /// `None` means that there is no better plan, whether or not this one fits.
    fn with_other_quoting<R: BufRead>(
        &self,
        dry_run: &Result<Survey, RowError>,
        reopen: &dyn Fn() -> R,
    ) -> Option<Self> {
        if !self.is_plain_text_tsv() {
            return None;
        }
        match dry_run {
            Err(RowError::Malformed { .. }) if !self.has_raw_tabs() => self.table_with_other_quoting(reopen),
            // The remaining arms concern raw tabs. A line without a tab is malformed there, but it may
            // continue a quoted field, so any number of rows will do.
            Err(RowError::Malformed { .. }) => self.with_spreadsheet_quotes(0, reopen),
            // Every line is a valid row, so quotes must not join lines: the number of rows must not fall.
            Ok(survey) if self.has_raw_tabs() && survey.has_spreadsheet_quotes => {
                self.with_spreadsheet_quotes(survey.rows, reopen)
            }
            _ => None,
        }
    }

    /// For a table that has failed its dry run: tries quotes as plain text, and then quotes that may enclose
    /// tabs. Returns the first plan that reads all rows.
    fn table_with_other_quoting<R: BufRead>(&self, reopen: &dyn Fn() -> R) -> Option<Self> {
        for quoting in [Quoting::Literal, Quoting::WithTabs] {
            let plan = Self { dialect: Dialect { quoting, ..self.dialect }, ..self.clone() };
            if plan.dry_run(reopen()).is_ok() {
                return Some(plan);
            }
        }
        None
    }

    /// For raw tabs: tries the input as csv with tabs as separators, which removes a spreadsheet's quotes.
    /// Returns that plan if it reads the whole input, and finds at least `rows_min` rows.
    fn with_spreadsheet_quotes<R: BufRead>(&self, rows_min: u64, reopen: &dyn Fn() -> R) -> Option<Self> {
        let dialect = Dialect { separator: b'\t', header: Some(false), ..self.dialect };
        let note = "quotes around fields were removed, because spreadsheets add them; --exact keeps them";
        let plan = Self { format: Format::Csv, dialect, note: Some(note.to_owned()), ..self.clone() };
        let fits = plan.dry_run(reopen()).is_ok_and(|survey| survey.rows >= rows_min);
        fits.then_some(plan)
    }

    /// The plan that takes all bytes unchanged, for an input whose first binary row is on `line`.
    fn for_binary_data(&self, line: u64) -> Self {
        let dialect = Dialect { text: false, ..self.dialect };
        let note = format!(
            "the input contains binary data, first on line {}, so all of it was read as with --exact",
            count(line)
        );
        Self { dialect, coding: Coding::EXACT, note: Some(note), ..self.clone() }
    }

    /// Reads and checks all rows without storing them.
    fn dry_run<R: BufRead>(&self, input: R) -> Result<Survey, RowError> {
        let mut rows =
            self.reader(input).map_err(|failure| RowError::Io(io::Error::other(failure.to_string())))?;
        let mut survey = Survey::default();
        while let Some(row) = rows.next_row()? {
            if interrupt::requested() {
                return Err(RowError::Io(io::Error::other("interrupted")));
            }
            check_row_lengths(&row).map_err(|what| RowError::Malformed { line: row.line, what })?;
            survey.rows += 1;
            survey.has_spreadsheet_quotes |= is_enclosed(&row.key, &row.value);
        }
        Ok(survey)
    }
}

/// For the warnings of `export`: whether an import without `--exact` would find the exported entries.
///
/// The export has used the dialect `written`, and the import would begin its guesses with the dialect `read`.
/// `start` is the beginning of the export, and its first `rows_bytes` bytes are complete rows.
pub(crate) fn reads_as_written(
    format: Format,
    written: Dialect,
    read: Dialect,
    start: &[u8],
    rows_bytes: usize,
) -> bool {
    let dialect = Dialect { text: true, ..read };
    let options = RowOptions { format, dialect, choice: Choice::default(), separator: None, encoding: None };
    let extent = Extent::of(start, START_BYTES);
    let Ok(plan) = options.first_plan(Path::new(""), start, extent) else { return false };
    // A conversion of the encoding or of the line ends would change the bytes.
    if plan.coding != Coding::EXACT {
        return false;
    }
    let complete_rows = &start[..rows_bytes];
    entries_in(complete_rows, format, plan.dialect) == entries_in(complete_rows, format, written)
}

/// Reads the key and the value of each row in `input`. `None` if a row cannot be read.
fn entries_in(input: &[u8], format: Format, dialect: Dialect) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut rows = reader(format, dialect, &Choice::default(), input)?;
    let mut entries = Vec::new();
    while let Some(row) = rows.next_row().ok()? {
        entries.push((row.key, row.value));
    }
    Some(entries)
}

/// Converts the beginning of an input to UTF-8, as far as that is possible.
fn decode(start: &[u8], coding: Coding) -> Vec<u8> {
    let mut text = Vec::new();
    // An error here means a character cut at the end, or a wrong encoding. A wrong encoding fails again when
    // the rows are read.
    let _cut = Decoded::new(start, coding).read_to_end(&mut text);
    text
}

/// Whether the input has control characters that do not occur in text.
fn has_control_bytes(mut input: impl BufRead, name: &Path) -> Result<bool> {
    loop {
        let chunk = input.fill_buf().map_err(|error| input::failure(name, error))?;
        if chunk.is_empty() {
            return Ok(false);
        }
        // These are all bytes below the space, except white space (0x09 to 0x0d) and escape (0x1b).
        if chunk.iter().any(|byte| matches!(byte, 0..=8 | 0x0e..=0x1a | 0x1c..=0x1f)) {
            return Ok(true);
        }
        let length = chunk.len();
        input.consume(length);
    }
}
