//! Finds the entries of an export that an import or a spreadsheet would change.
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
    exact: u64,
    /// The number of entries that need `import --escaped`.
    escaped: u64,
    /// The number of entries that need `import --formulas-as-text`.
    marked: u64,
    /// The number of entries with formulas that are not marked as text.
    formulas: u64,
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
            exact: 0,
            escaped: 0,
            marked: 0,
            formulas: 0,
            first_formula: None,
        }
    }

    /// A stream that writes to `out` and records the beginning.
    pub(super) fn record<'w>(&'w mut self, out: &'w mut dyn Write) -> impl Write + 'w {
        Recorder { start: &mut self.start, out }
    }

    /// Examines the key and value that were just written. `is_marked` says that they got apostrophes.
    pub(super) fn see(&mut self, key: &[u8], value: &[u8], is_marked: bool) {
        if self.start.len() < START_BYTES {
            self.rows_bytes = self.start.len();
        }
        let is_changed = |field: &[u8]| escape(field).len() != field.len();
        // Without --escaped, an import would also remove these quotes.
        let is_quoted = || self.format == Format::Tsv && is_enclosed(key, value);
        self.escaped +=
            u64::from(self.dialect.escaped && (is_changed(key) || is_changed(value) || is_quoted()));
        self.exact += u64::from(self.needs_exact(key, value));
        self.marked += u64::from(is_marked);
        let formulas = Formulas::of(self.format, self.dialect.escaped);
        if formulas.is_some_and(|formulas| formulas.are_in(key) || formulas.are_in(value)) {
            self.formulas += 1;
            self.first_formula.get_or_insert_with(|| shown(key));
        }
    }

    /// Whether a reader of text would change this entry, at any position.
    fn needs_exact(&self, key: &[u8], value: &[u8]) -> bool {
        let is_text = |bytes| str::from_utf8(bytes).is_ok();
        let is_changed = |value: &[u8]| value.ends_with(b"\r") || str::from_utf8(value).is_err();
        match (self.format, self.dialect.escaped) {
            (Format::Tsv, true) => !key.is_empty() && key.iter().all(|byte| *byte == b' '),
            (Format::Tsv, false) => {
                let is_blank = !key.is_empty() && key.trim_ascii().is_empty();
                is_blank || !is_text(key) || is_changed(value) || is_enclosed(key, value)
            }
            (Format::Lines, false) => is_changed(value),
            _ => false,
        }
    }

    /// The warnings for the complete export.
    pub(super) fn warnings(&self) -> Vec<String> {
        let is_misread = |header| {
            let dialect = Dialect { header, ..self.dialect };
            self.format.can_be_escaped()
                && !reads_as_written(self.format, self.dialect, dialect, &self.start, self.rows_bytes)
        };
        let has_no_header = self.dialect.header == Some(false);
        // If an import would misread the beginning of the output, that counts as one entry.
        let needs_exact = self.exact.max(u64::from(is_misread(self.dialect.header)));
        let needs_no_header = u64::from(has_no_header && is_misread(None));
        let needed = [
            (needs_exact, "--exact"),
            (needs_no_header, "--no-header"),
            (self.escaped, "--escaped"),
            (self.marked, "--formulas-as-text"),
        ];
        let options: Vec<_> =
            needed.iter().filter(|(entries, _)| *entries > 0).map(|(_, option)| *option).collect();
        let mut warnings = Vec::new();
        if let Some(entries @ 1..) = needed.iter().map(|(entries, _)| *entries).max() {
            let entries = counted(entries, "entry is", "entries are");
            let at_least = if options.len() > 1 { "at least " } else { "" };
            warnings.push(format!(
                "{at_least}{entries} imported unchanged only with `import {}`",
                options.join(" ")
            ));
        }
        if let Some(key) = &self.first_formula {
            warnings.push(format!(
                "{} a cell that a spreadsheet would run as a formula, the first under the key {key}; --formulas-as-text \
                 puts an apostrophe before such cells",
                counted(self.formulas, "entry has", "entries have")
            ));
        }
        warnings
    }
}

struct Recorder<'w> {
    start: &'w mut Vec<u8>,
    out: &'w mut dyn Write,
}

impl Write for Recorder<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.start.extend_from_slice(&bytes[..written.min(START_BYTES - self.start.len())]);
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

    /// The output and its warnings; `None` if the format refuses an entry.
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
        let plan =
            options.plan_stream(Path::new("export"), bytes, true).map_err(|failure| failure.to_string())?;
        let mut rows = plan.reader(bytes).unwrap();
        Ok(std::iter::from_fn(|| rows.next_row().unwrap()).map(|row| (row.key, row.value)).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(400))]

        /// A tsv export with a quoted value, a blank key or the first entry `Key` came back changed, without a
        /// warning.
        #[test]
        fn every_export_comes_back_with_the_options_that_it_names(
            entries in prop::collection::btree_map(field(), field(), 0..4),
            [escaped, no_header, marks] in any::<[bool; 3]>(),
        ) {
            for format in [Format::Lines, Format::Tsv, Format::Csv, Format::Jsonl, Format::Json] {
                let mut pairs: Pairs = entries.clone().into_iter().collect();
                if format == Format::Lines {
                    for ((key, _), line) in pairs.iter_mut().zip(1..) { *key = format!("{line:012}").into(); }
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
                prop_assert_eq!(import(format, &bytes, &advice), Ok(pairs), "{:?}, {}: {}", format, advice, shown);
            }
        }
    }

    #[test]
    fn ordinary_entries_need_no_option() {
        let pairs: Pairs = [("", "empty"), ("a", "x, \"y\""), ("key", "value"), ("é", "-5")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        for format in [Format::Tsv, Format::Csv, Format::Jsonl, Format::Json] {
            assert_eq!(export(format, Dialect::EXACT, &pairs).unwrap().1, "", "{format:?}");
        }
    }

    #[test]
    fn a_first_row_longer_than_the_examined_start_is_judged_too() {
        let long = |piece: &str| vec![(b"k".to_vec(), piece.repeat(START_BYTES).into_bytes())];
        for format in [Format::Tsv, Format::Csv] {
            assert_eq!(export(format, Dialect::EXACT, &long("é")).unwrap().1, "", "{format:?}");
        }
        assert!(export(Format::Tsv, Dialect::EXACT, &long("\ra")).unwrap().1.contains("--exact"));
    }
}
