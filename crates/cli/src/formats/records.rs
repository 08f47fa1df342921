//! Splits an input into records of separated fields, some of them quoted. This is the syntax of RFC 4180, as
//! spreadsheets write it. The reader of tables builds on it, and so does the search for a separator.
//!
//! A caller calls [`Records::advance`], and then looks at the fields of the current record. A record spans
//! several lines if a quoted field contains line breaks.
//!
//! The parser is a state machine over single bytes. In `a, "b ""c"""`, the second field is `b "c"`: spaces
//! around the quotes are dropped, and two quotes within quotes stand for one. A quote in the middle of an
//! unquoted field, as in `5" pipe`, is text. Blank lines are skipped.
//!
//! For tsv, `without_quoting` makes all quotes text, so that a record is always one line. A line ends with
//! `\n`, `\r\n` or `\r`. With `keeps_returns`, only `\n` ends it.
//!
//! Invariant: a quote at the start of a field must close at the end of that field. Otherwise the record is
//! refused with the line of that quote, because everything up to the next quote would become one value.

use std::io::BufRead;

use crate::formats::rows::{reserve, row_bytes_max, shown, too_long, undecodable};
use crate::formats::{Dialect, RowError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'r> {
    /// The text, without the enclosing quotes.
    pub(crate) bytes: &'r [u8],
    pub(crate) quoted: bool,
}

impl Field<'_> {
    /// Whether the field is empty or has only white space, without quotes.
    pub(crate) fn is_blank(&self) -> bool {
        !self.quoted && self.bytes.iter().all(u8::is_ascii_whitespace)
    }
}

/// Reads records, one at a time.
#[derive(Debug)]
pub(crate) struct Records<R> {
    input: R,
    /// The limit for the text of a record, and also for the memory of its list of fields.
    bytes_max: u64,
    parser: Parser,
}

/// Builds the current record from chunks of the input.
#[derive(Debug)]
struct Parser {
    separator: u8,
    /// The line of the next byte, counted from 1.
    current_line: u64,
    record_line: u64,
    /// The texts of all fields of the record, with nothing between them.
    bytes: Vec<u8>,
    /// Where each complete field ends in `bytes`.
    fields: Vec<FieldEnd>,
    /// The last line ended with a carriage return, so a newline that follows belongs to it.
    follows_return: bool,
    /// Quotes are ordinary bytes.
    keeps_quotes: bool,
    /// Carriage returns are ordinary bytes.
    keeps_returns: bool,
    /// A text that is appended to the errors about quotes.
    quote_advice: String,
}

/// The end of a field in the bytes of its record.
#[derive(Clone, Copy, Debug)]
struct FieldEnd {
    offset: usize,
    quoted: bool,
}

/// The position of the parser in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// In front of the field. The `spaces` so far join the text only if no opening quote follows them.
    Start { spaces: usize },
    /// In a field without quotes.
    Plain,
    /// In quotes that opened on `quote_line`.
    Quoted { quote_line: u64 },
    /// After a quote inside quotes: either the end of the field, or the first half of an escaped quote.
    Closing { quote_line: u64 },
    /// In spaces after the closing quote.
    Closed { quote_line: u64 },
}

impl State {
    const NEW_FIELD: Self = Self::Start { spaces: 0 };

    /// The leading spaces that the parser has counted, and not yet added to the text.
    fn pending_spaces(self) -> usize {
        if let Self::Start { spaces } = self { spaces } else { 0 }
    }
}

impl<R: BufRead> Records<R> {
    pub(crate) fn new(input: R, separator: u8) -> Self {
        let parser = Parser {
            separator,
            current_line: 1,
            record_line: 1,
            bytes: Vec::new(),
            fields: Vec::new(),
            follows_return: false,
            keeps_quotes: false,
            keeps_returns: false,
            quote_advice: String::new(),
        };
        Self { input, bytes_max: row_bytes_max(&Dialect::default()), parser }
    }

    /// Uses the limit of `dialect` for the length of a record.
    pub(crate) fn with_limit_of(self, dialect: &Dialect) -> Self {
        Self { bytes_max: row_bytes_max(dialect), ..self }
    }

    /// Makes quotes ordinary bytes. With `keeps_returns`, carriage returns are ordinary bytes too.
    pub(crate) fn without_quoting(mut self, keeps_returns: bool) -> Self {
        self.parser.keeps_quotes = true;
        self.parser.keeps_returns = keeps_returns;
        self
    }

    /// Adds `advice` to the errors about quotes.
    pub(crate) fn with_quote_advice(mut self, advice: &str) -> Self {
        self.parser.quote_advice = format!("; {advice}");
        self
    }

    /// Reads the next record and skips blank lines. Returns false at the end.
    pub(crate) fn advance(&mut self) -> Result<bool, RowError> {
        let parser = &mut self.parser;
        parser.bytes.clear();
        parser.fields.clear();
        parser.record_line = parser.current_line;
        let mut state = State::NEW_FIELD;
        loop {
            let line = parser.current_line;
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, line))?;
            if chunk.is_empty() {
                return parser.end_of_input(state);
            }
            // Each byte of the chunk adds at most one byte of text or one field, and the pending spaces may
            // join the text. With this room, a lack of memory refuses the row here, and does not abort the
            // process later.
            let spaces = state.pending_spaces();
            reserve(&mut parser.bytes, spaces + chunk.len(), parser.record_line)?;
            reserve(&mut parser.fields, chunk.len(), parser.record_line)?;

            let record_end = parser.parse_chunk(chunk, &mut state)?;
            let used = record_end.unwrap_or(chunk.len());
            self.input.consume(used);
            if record_end.is_some() {
                return Ok(true);
            }

            let text_bytes = parser.bytes.len() + spaces;
            let field_list_bytes = size_of_val(&parser.fields[..]);
            if text_bytes.max(field_list_bytes) as u64 > self.bytes_max {
                let is_in_quotes = matches!(state, State::Quoted { .. });
                let hint = if is_in_quotes { "; is a quote not closed?" } else { "" };
                let what = format!("{}{hint}", too_long());
                return Err(RowError::Malformed { line: parser.record_line, what });
            }
        }
    }

    pub(crate) fn line(&self) -> u64 {
        self.parser.record_line
    }

    /// The number of fields in the record.
    pub(crate) fn width(&self) -> usize {
        self.parser.fields.len()
    }

    /// A field of the record, counted from 0. Fields after the last one are blank.
    pub(crate) fn field(&self, index: usize) -> Field<'_> {
        let Parser { bytes, fields, .. } = &self.parser;
        let Some(&FieldEnd { offset: end, quoted }) = fields.get(index) else {
            return Field { bytes: b"", quoted: false };
        };
        let start = if index == 0 { 0 } else { fields[index - 1].offset };
        Field { bytes: &bytes[start..end], quoted }
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> + Clone {
        (0..self.width()).map(|index| self.field(index))
    }
}

impl Parser {
    /// Adds the bytes of `chunk` to the record. If the record ends within `chunk`, returns the number of
    /// bytes that it has used. `None` means that the record continues after `chunk`.
    fn parse_chunk(&mut self, chunk: &[u8], state: &mut State) -> Result<Option<usize>, RowError> {
        for (index, &byte) in chunk.iter().enumerate() {
            let follows_return = std::mem::take(&mut self.follows_return);
            if follows_return && byte == b'\n' {
                continue;
            }
            let is_line_break = byte == b'\n' || (byte == b'\r' && !self.keeps_returns);
            // Within quotes only newlines count as lines, so that `\r\n` does not count twice.
            let is_in_quotes = matches!(*state, State::Quoted { .. });
            if byte == b'\n' || (is_line_break && !is_in_quotes) {
                self.current_line += 1;
            }
            *state = match (*state, byte) {
                // Within quotes, line breaks and separators are text.
                (State::Quoted { quote_line }, b'"') => State::Closing { quote_line },
                (State::Quoted { quote_line }, _) => {
                    self.bytes.push(byte);
                    State::Quoted { quote_line }
                }
                (State::Closing { quote_line }, b'"') => {
                    self.bytes.push(byte);
                    State::Quoted { quote_line }
                }

                // Outside quotes, a line break ends the record, and a separator ends the field.
                _ if is_line_break => {
                    self.follows_return = byte == b'\r';
                    if !self.is_blank_line(*state) {
                        self.close_field(*state);
                        return Ok(Some(index + 1));
                    }
                    // Skip the blank line: the record begins on the next one.
                    self.record_line = self.current_line;
                    State::NEW_FIELD
                }
                _ if byte == self.separator => {
                    self.close_field(*state);
                    State::NEW_FIELD
                }

                // The first byte after any spaces decides whether the field is quoted.
                (State::Start { .. }, b'"') if !self.keeps_quotes => {
                    State::Quoted { quote_line: self.current_line }
                }
                (State::Start { spaces }, b' ') => State::Start { spaces: spaces + 1 },
                (State::Start { spaces }, _) => {
                    self.push_spaces(spaces);
                    self.bytes.push(byte);
                    State::Plain
                }
                (State::Plain, _) => {
                    self.bytes.push(byte);
                    State::Plain
                }

                // Only spaces may stand between the closing quote and the end of the field.
                (State::Closing { quote_line } | State::Closed { quote_line }, b' ') => {
                    State::Closed { quote_line }
                }
                (State::Closing { quote_line } | State::Closed { quote_line }, _) => {
                    return Err(self.early_closing_quote_error(quote_line));
                }
            };
        }
        Ok(None)
    }

    /// Ends a last record that has no line break. Returns false if there is no such record.
    fn end_of_input(&mut self, state: State) -> Result<bool, RowError> {
        if self.is_blank_line(state) {
            return Ok(false);
        }
        if let State::Quoted { quote_line } = state {
            return Err(self.unclosed_quote_error(quote_line));
        }
        self.close_field(state);
        Ok(true)
    }

    /// Whether the record has nothing but spaces so far.
    fn is_blank_line(&self, state: State) -> bool {
        self.fields.is_empty() && matches!(state, State::Start { .. })
    }

    /// Ends the current field. A field of nothing but spaces keeps them.
    fn close_field(&mut self, state: State) {
        if let State::Start { spaces } = state {
            self.push_spaces(spaces);
        }
        let quoted = matches!(state, State::Closing { .. } | State::Closed { .. });
        self.fields.push(FieldEnd { offset: self.bytes.len(), quoted });
    }

    fn push_spaces(&mut self, count: usize) {
        self.bytes.resize(self.bytes.len() + count, b' ');
    }

    fn unclosed_quote_error(&self, line: u64) -> RowError {
        let what = format!(
            "the quote before {} is never closed, so the rest of the input would be one value; close it, \
             or, if it is part of the text, quote the field and double this quote{}",
            self.field_excerpt(),
            self.quote_advice
        );
        RowError::Malformed { line, what }
    }

    fn early_closing_quote_error(&self, line: u64) -> RowError {
        let what = format!(
            "the quotes around {} close before the field ends; a quote within quotes is written twice{}",
            self.field_excerpt(),
            self.quote_advice
        );
        RowError::Malformed { line, what }
    }

    /// The beginning of the current field, for a message.
    fn field_excerpt(&self) -> String {
        let start = self.fields.last().map_or(0, |field| field.offset);
        shown(&self.bytes[start..])
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Cursor};

    use proptest::prelude::*;

    use super::*;

    /// The line of a record, and its fields: the text of each, and whether it was quoted.
    type Record = (u64, Vec<(String, bool)>);

    /// All records of `text`, or the line and the message of the error.
    fn read(text: &str, separator: u8) -> Result<Vec<Record>, (u64, String)> {
        // The tiny buffer splits records into several chunks.
        let mut records = Records::new(BufReader::with_capacity(3, text.as_bytes()), separator);
        let mut all = Vec::new();
        loop {
            match records.advance() {
                Ok(true) => {
                    let owned =
                        |field: Field<'_>| (String::from_utf8(field.bytes.to_vec()).unwrap(), field.quoted);
                    all.push((records.line(), records.fields().map(owned).collect()));
                }
                Ok(false) => return Ok(all),
                Err(RowError::Malformed { line, what }) => return Err((line, what)),
                Err(other) => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn quotes_enclose_whole_fields_and_lines_are_counted_through_them() {
        let plain = |text: &str| (text.to_owned(), false);
        let quoted = |text: &str| (text.to_owned(), true);
        // The first record spans lines 1 and 2. Lines 3 and 4 are blank.
        assert_eq!(
            read("a;\"1\r\n2\"\r\n\n  \n5\" pipe; \"x;y\" \r", b';').unwrap(),
            [(1, vec![plain("a"), quoted("1\r\n2")]), (5, vec![plain("5\" pipe"), quoted("x;y")])]
        );

        let records = read(",\n\"\",\"\"", b',').unwrap();
        let (_, fields) = &records[1];
        assert_eq!(*fields, [quoted(""), quoted("")]);
    }

    /// The rest of the file must not become the value of `tv`.
    #[test]
    fn a_quote_that_is_never_closed_is_refused_where_it_begins() {
        let (line, what) = read("key,value\ntv,\"55 inch\nradio,small\n", b',').unwrap_err();
        assert_eq!(line, 2);
        assert!(what.contains("\"55 inch") && what.contains("never closed"), "{what}");

        // The opening quote of a later field seems to close the quote on line 2.
        let (line, what) = read("a,b\ntv,\"55 inch\nradio,\"small\"\n", b',').unwrap_err();
        assert_eq!(line, 2);
        assert!(what.contains("close before"), "{what}");
    }

    proptest! {
        /// For every text that the crate `csv` and this reader both accept, their results are equal.
        #[test]
        fn records_are_what_another_reader_finds(text in "([ab ]|\"\"|\"[ab,\r\n]{0,3}\"|,|\r?\n|\r){0,12}") {
            let Ok(records) = read(&text, b',') else { return Ok(()) };
            let mut csv_reader =
                csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(Cursor::new(&text));
            let expected: Vec<Vec<String>> = csv_reader
                .records()
                .map(|record| record.unwrap().iter().map(str::to_owned).collect())
                .collect();
            // The crate `csv` treats spaces around quotes as part of the field, and lines of spaces as
            // records.
            prop_assume!(!text.contains(' '));
            let found: Vec<Vec<String>> = records
                .into_iter()
                .map(|(_, fields)| fields.into_iter().map(|(text, _)| text).collect())
                .collect();
            prop_assert_eq!(found, expected);
        }
    }
}
