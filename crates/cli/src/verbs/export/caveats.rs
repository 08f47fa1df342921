//! Finds the entries of an export that an import or a spreadsheet would change, and warns of them.
//!
//! An export writes exact bytes. An import by default reads its input as text: it guesses encoding, separator
//! and header, and removes carriage returns and the quotes of spreadsheets. Some exports therefore come back
//! unchanged only with options such as `--exact`. [`Caveats`] finds these options in three steps:
//!
//! 1. [`Caveats::record`] keeps the beginning of the output, from which an import makes its guesses.
//! 2. [`Caveats::see`] examines each entry, and counts the entries that need each option.
//! 3. [`Caveats::warnings`] tries an import on the recorded beginning, and names the options.
//!
//! Invariant: `import` restores the keys and values of an export, given the options that the warnings name.

use std::io::{self, Write};

use crate::formats::{Dialect, Format, Formulas, is_enclosed, shown};
use crate::text::escape::escape;
use crate::text::human::counted;
use crate::verbs::import::{START_BYTES, reads_as_written};

/// Examines the rows of an export.
#[derive(Debug)]
pub(super) struct Caveats {
    format: Format,
    dialect: Dialect,
    /// The beginning of the output, from which an import detects encoding, separator and header.
    start: Vec<u8>,
    /// The length of the complete rows in `start`.
    rows_bytes: usize,
    /// The number of entries that need `import --exact`.
    exact_entries: u64,
    /// The number of entries that need `import --escaped`.
    escaped_entries: u64,
    /// The number of entries that need `import --formulas-as-text`, because the export has *marked* their
    /// formulas as text with an apostrophe.
    marked_entries: u64,
    /// The number of entries with formulas that are not marked as text.
    formula_entries: u64,
    /// The key of the first entry with an unmarked formula.
    first_formula: Option<String>,
}

impl Caveats {
    pub(super) fn new(format: Format, dialect: Dialect) -> Self {
        Self {
            format,
            dialect,
            start: Vec::new(),
            rows_bytes: 0,
            exact_entries: 0,
            escaped_entries: 0,
            marked_entries: 0,
            formula_entries: 0,
            first_formula: None,
        }
    }

    /// A stream that writes to `out` and records the beginning.
    pub(super) fn record<'w>(&'w mut self, out: &'w mut dyn Write) -> impl Write + 'w {
        Recorder { start: &mut self.start, out }
    }

    /// Examines the key and value that were just written. `is_marked` says that they got apostrophes. They come
    /// without those, because an import removes the apostrophes before it looks for quotes.
    pub(super) fn see(&mut self, key: &[u8], value: &[u8], is_marked: bool) {
        // As long as `start` is not full, it ends with the row that was just written.
        if self.start.len() < START_BYTES {
            self.rows_bytes = self.start.len();
        }
        self.escaped_entries += u64::from(self.needs_escaped(key, value));
        self.exact_entries += u64::from(self.needs_exact(key, value));
        self.marked_entries += u64::from(is_marked);
        let formulas = Formulas::of(self.format, self.dialect.escaped);
        let has_formula = formulas.is_some_and(|formulas| formulas.are_in(key) || formulas.are_in(value));
        if has_formula && !is_marked {
            self.formula_entries += 1;
            self.first_formula.get_or_insert_with(|| shown(key));
        }
    }

    /// Whether this entry of an escaped export would change in an import without `--escaped`.
    fn needs_escaped(&self, key: &[u8], value: &[u8]) -> bool {
        if !self.dialect.escaped {
            return false;
        }
        let has_escapes = |field: &[u8]| escape(field).len() != field.len();
        if has_escapes(key) || has_escapes(value) {
            return true;
        }
        // Without `--escaped`, an import also removes quotes that look like those of a spreadsheet.
        self.format == Format::Tsv && is_enclosed(key, value)
    }

    /// Whether an import without `--exact` would change or refuse this entry, on whichever line it stands.
    fn needs_exact(&self, key: &[u8], value: &[u8]) -> bool {
        let is_utf8 = |bytes: &[u8]| str::from_utf8(bytes).is_ok();
        // The value ends its line, where a reader of text removes carriage returns.
        let is_value_changed = || value.ends_with(b"\r") || !is_utf8(value);
        match self.format {
            // A reader of text takes a key of white space for a missing key. Of all white space, only spaces
            // have no escape.
            Format::Tsv if self.dialect.escaped => !key.is_empty() && key.iter().all(|byte| *byte == b' '),
            Format::Tsv => {
                let is_key_blank = !key.is_empty() && key.trim_ascii().is_empty();
                let is_key_changed = is_key_blank || !is_utf8(key);
                is_key_changed || is_value_changed() || is_enclosed(key, value)
            }
            Format::Lines if !self.dialect.escaped => is_value_changed(),
            _ => false,
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.import_warning().into_iter().chain(self.formula_warning()).collect()
    }

    /// Names the options that an import needs; `None` if it needs none.
    fn import_warning(&self) -> Option<String> {
        // If an import would misread the beginning of the output, that counts as one entry.
        let exact_entries = self.exact_entries.max(u64::from(self.is_start_misread(self.dialect.header)));
        let has_no_header = self.dialect.header == Some(false);
        let needs_no_header = has_no_header && self.is_start_misread(None);

        let mut options = Vec::new();
        let mut entries_max = 0;
        for (option, entries) in [
            ("--exact", exact_entries),
            ("--no-header", u64::from(needs_no_header)),
            ("--escaped", self.escaped_entries),
            ("--formulas-as-text", self.marked_entries),
        ] {
            if entries > 0 {
                options.push(option);
                entries_max = entries.max(entries_max);
            }
        }
        if options.is_empty() {
            return None;
        }
        // One entry may need several options, so the largest count is only a lower bound then.
        let at_least = if options.len() > 1 { "at least " } else { "" };
        let entries = counted(entries_max, "entry is", "entries are");
        Some(format!("{at_least}{entries} imported unchanged only with `import {}`", options.join(" ")))
    }

    /// Whether an import of text would find other entries in the recorded beginning than the export wrote.
    /// `header` tells that import whether there is a header; with `None` it guesses.
    fn is_start_misread(&self, header: Option<bool>) -> bool {
        // The formats that can be escaped are `lines`, `tsv` and `csv`. JSON needs no such trial.
        if !self.format.can_be_escaped() {
            return false;
        }
        let is_misread = |escaped| {
            let import_dialect = Dialect { header, escaped, ..self.dialect };
            !reads_as_written(self.format, self.dialect, import_dialect, &self.start, self.rows_bytes)
        };
        // If no entry needs `--escaped`, the import may run without it, and then makes other guesses.
        let may_omit_escaped = self.dialect.escaped && self.escaped_entries == 0;
        is_misread(self.dialect.escaped) || (may_omit_escaped && is_misread(false))
    }

    fn formula_warning(&self) -> Option<String> {
        let key = self.first_formula.as_ref()?;
        Some(format!(
            "{} a cell that a spreadsheet would run as a formula, the first under the key {key}; \
             --formulas-as-text puts an apostrophe before such cells",
            counted(self.formula_entries, "entry has", "entries have")
        ))
    }
}

/// Writes to `out`, and copies the first `START_BYTES` of the output to `start`.
struct Recorder<'w> {
    start: &'w mut Vec<u8>,
    out: &'w mut dyn Write,
}

impl Write for Recorder<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        let room = START_BYTES - self.start.len();
        self.start.extend_from_slice(&bytes[..written.min(room)]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;

    use super::*;
    use crate::formats::{Choice, WriteError, writer};
    use crate::verbs::export::rows::write_entry;
    use crate::verbs::import::RowOptions;

    type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

    /// Fields built from pieces that are special to some reader.
    fn field() -> impl Strategy<Value = Vec<u8>> {
        const PIECES: [&[u8]; 30] = [
            b"key",
            b"value",
            b"Key",
            b"Value",
            b"a",
            b"1",
            b"1,5",
            b" ",
            b"\t",
            b"\r",
            b"\n",
            b"\x0c",
            b"\"",
            b"\"\"",
            b"\"a\"\"b\"",
            b",",
            b";",
            b"|",
            b"sep=",
            b"\\",
            b"\\x41",
            b"=1",
            b"'",
            b"\xef\xbb\xbf",
            b"\xff\xfe",
            b"\xe9",
            b"\0",
            b"a\0b\0c\0d\0e\0f\0g\0h\0i\0",
            b"%PDF-",
            b"key;value",
        ];
        prop::collection::vec(prop::sample::select(&PIECES[..]), 0..3).prop_map(|pieces| pieces.concat())
    }

    /// The output, and the warning that names options of `import`; `None` if the format refuses an entry.
    fn export(format: Format, dialect: Dialect, pairs: &Pairs) -> Option<(Vec<u8>, String)> {
        let mut rows = writer(format, dialect).unwrap();
        let mut out = Vec::new();
        let mut caveats = Caveats::new(format, dialect);
        rows.begin(&mut caveats.record(&mut out)).unwrap();
        for (key, value) in pairs {
            let entry = crate::formats::Entry { key, value, deadline: None, namespace: None };
            match write_entry(&mut *rows, dialect, entry, &mut caveats, &mut out) {
                Ok(()) => {}
                Err(WriteError::Refused(_)) => return None,
                Err(WriteError::Io(error)) => panic!("{error}"),
            }
        }
        rows.end(&mut out).unwrap();
        let advice = caveats.warnings().into_iter().filter(|warning| warning.contains("`import"));
        Some((out, advice.collect()))
    }

    /// The warning that names options of `import`, for an export with default options; empty if there is
    /// none.
    fn advice_for(format: Format, pairs: &Pairs) -> String {
        let (_, advice) = export(format, Dialect::EXACT, pairs).unwrap();
        advice
    }

    /// Reads `bytes` as `import` does with the options in `advice`.
    fn import(format: Format, bytes: &[u8], advice: &str) -> Result<Pairs, String> {
        let escaped = advice.contains("--escaped");
        let dialect = Dialect {
            escaped,
            text: !advice.contains("--exact"),
            header: advice.contains("--no-header").then_some(false),
            marked_formulas: if advice.contains("--formulas-as-text") {
                Formulas::of(format, escaped)
            } else {
                None
            },
            ..Dialect::EXACT
        };
        let options =
            RowOptions { format, dialect, choice: Choice::default(), separator: None, encoding: None };
        let plan = options
            .plan_stream(Path::new("export"), bytes, crate::formats::Extent::Whole)
            .map_err(|failure| failure.to_string())?;
        let mut rows = plan.reader(bytes).unwrap();
        Ok(std::iter::from_fn(|| rows.next_row().unwrap()).map(|row| (row.key, row.value)).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(400))]

        /// The hard cases include tsv with a quoted value, a blank key, or `Key` as the first entry.
        #[test]
        fn every_export_comes_back_with_the_options_that_it_names(
            entries in prop::collection::btree_map(field(), field(), 0..4),
            [escaped, no_header, marks] in any::<[bool; 3]>(),
        ) {
            for format in [Format::Lines, Format::Tsv, Format::Csv, Format::Jsonl, Format::Json] {
                let mut pairs: Pairs = entries.clone().into_iter().collect();
                if format == Format::Lines {
                    // This format holds only line numbers as keys.
                    for ((key, _), line) in pairs.iter_mut().zip(1..) {
                        *key = format!("{line:012}").into();
                    }
                }
                let escaped = escaped && format.can_be_escaped();
                let dialect = Dialect {
                    escaped,
                    header: (no_header && format == Format::Csv).then_some(false),
                    marked_formulas: if marks { Formulas::of(format, escaped) } else { None },
                    ..Dialect::EXACT
                };
                let Some((bytes, advice)) = export(format, dialect, &pairs) else { continue };
                let shown = bytes.escape_ascii().to_string();
                let imported = import(format, &bytes, &advice);
                prop_assert_eq!(imported, Ok(pairs), "{:?}, {}: {}", format, advice, shown);
            }
        }
    }

    #[test]
    fn ordinary_entries_need_no_option() {
        let pairs: Pairs = [("", "empty"), ("a", "x, \"y\""), ("key", "value"), ("é", "-5")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        for format in [Format::Tsv, Format::Csv, Format::Jsonl, Format::Json] {
            assert_eq!(advice_for(format, &pairs), "", "{format:?}");
        }
    }

    /// An import removes the apostrophe before it looks for the quotes of a spreadsheet.
    #[test]
    fn a_quote_behind_the_mark_of_a_formula_needs_exact() {
        let pairs: Pairs =
            [("\rkey", ""), ("\"=1", "")].map(|(key, value)| (key.into(), value.into())).into();
        let dialect = Dialect { marked_formulas: Formulas::of(Format::Tsv, false), ..Dialect::EXACT };
        let (bytes, advice) = export(Format::Tsv, dialect, &pairs).unwrap();
        assert_eq!(import(Format::Tsv, &bytes, &advice), Ok(pairs), "{advice}");
    }

    /// Only an import without `--escaped` takes the first of these rows for a header.
    #[test]
    fn an_escaped_export_without_escapes_is_judged_for_a_plain_import() {
        let pairs: Pairs =
            [("key", "value"), ("tea", "3")].map(|(key, value)| (key.into(), value.into())).into();
        let dialect = Dialect { escaped: true, ..Dialect::EXACT };
        let (bytes, advice) = export(Format::Tsv, dialect, &pairs).unwrap();
        assert_eq!(import(Format::Tsv, &bytes, &advice), Ok(pairs), "{advice}");
    }

    #[test]
    fn a_first_row_longer_than_the_examined_start_is_judged_too() {
        let long = |piece: &str| vec![(b"k".to_vec(), piece.repeat(START_BYTES).into_bytes())];
        for format in [Format::Tsv, Format::Csv] {
            assert_eq!(advice_for(format, &long("é")), "", "{format:?}");
        }
        assert!(advice_for(Format::Tsv, &long("\ra")).contains("--exact"));
    }
}
