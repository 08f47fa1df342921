//! Records of separated fields, some of them quoted: the syntax of RFC 4180, as spreadsheets write it.
//!
//! The reader is a state machine over single bytes. In `a, "b ""c"""`, the second field is `b "c"`: spaces before an
//! opening quote are dropped, and two quotes within quotes stand for one.
//!
//! Invariant: quotes either enclose a whole field or are part of its text. Any other quote is refused with
//! its line, because everything up to the next quote would become one value. Blank lines are skipped.

use std::io::BufRead;

use crate::formats::RowError;
use crate::formats::rows::{reserve, row_bytes_max, shown, too_long, undecodable};

/// A field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'r> {
    pub(crate) bytes: &'r [u8],
    /// Whether the field was quoted.
    pub(crate) quoted: bool,
}

impl Field<'_> {
    /// Whether the field is empty or has only white space, without quotes.
    pub(crate) fn is_blank(&self) -> bool {
        !self.quoted && self.bytes.iter().all(u8::is_ascii_whitespace)
    }
}

/// Reads records.
#[derive(Debug)]
pub(crate) struct Records<R> {
    input: R,
    separator: u8,
    bytes_max: u64,
    /// The current line, counted from 1.
    current_line: u64,
    /// The line on which the record began.
    line: u64,
    bytes: Vec<u8>,
    fields: Vec<FieldEnd>,
    /// The last record ended with a carriage return, so a newline that follows belongs to it.
    follows_return: bool,
    /// Quotes are ordinary bytes.
    keeps_quotes: bool,
    /// Carriage returns are ordinary bytes.
    keeps_returns: bool,
    /// The end of an error about quotes.
    quote_advice: String,
}

/// The end of a field in the bytes of its record.
#[derive(Clone, Copy, Debug)]
struct FieldEnd {
    offset: usize,
    /// Whether the field was quoted.
    quoted: bool,
}

/// The position of the reader in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// In front of the field, after this many spaces.
    Start(usize),
    Plain,
    /// In quotes that began on this line.
    Quoted(u64),
    /// After a quote inside quotes: either the end of the field, or the first half of an escaped quote.
    Closing(u64),
}

impl<R: BufRead> Records<R> {
    /// Reads the records of `input`.
    pub(crate) fn new(input: R, separator: u8, escaped: bool) -> Self {
        Self {
            input,
            separator,
            bytes_max: row_bytes_max(escaped),
            current_line: 1,
            line: 1,
            bytes: Vec::new(),
            fields: Vec::new(),
            follows_return: false,
            keeps_quotes: false,
            keeps_returns: false,
            quote_advice: String::new(),
        }
    }

    /// Makes quotes ordinary bytes, and optionally carriage returns.
    pub(crate) fn without_quoting(self, keeps_returns: bool) -> Self {
        Self { keeps_quotes: true, keeps_returns, ..self }
    }

    /// Adds `advice` to the errors about quotes.
    pub(crate) fn with_quote_advice(self, advice: &str) -> Self {
        Self { quote_advice: format!("; {advice}"), ..self }
    }

    /// Reads the next record and skips blank lines. Returns false at the end.
    pub(crate) fn advance(&mut self) -> Result<bool, RowError> {
        self.bytes.clear();
        self.fields.clear();
        self.line = self.current_line;
        let mut state = State::Start(0);
        loop {
            let line = self.current_line;
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, line))?;
            if chunk.is_empty() {
                return self.end(state);
            }
            let spaces = if let State::Start(spaces) = state { spaces } else { 0 };
            reserve(&mut self.bytes, spaces + chunk.len(), self.line)?;
            reserve(&mut self.fields, chunk.len(), self.line)?;
            let mut used = 0;
            let mut ended = false;
            for &byte in chunk {
                used += 1;
                if std::mem::take(&mut self.follows_return) && byte == b'\n' {
                    continue;
                }
                let ends_line = byte == b'\n' || byte == b'\r' && !self.keeps_returns;
                if byte == b'\n' || ends_line && !matches!(state, State::Quoted(_)) {
                    self.current_line += 1;
                }
                state = match (state, byte) {
                    (State::Quoted(from), b'"') => State::Closing(from),
                    (State::Quoted(_), _) => {
                        self.bytes.push(byte);
                        state
                    }
                    (State::Closing(from), b'"') => {
                        self.bytes.push(byte);
                        State::Quoted(from)
                    }
                    _ if ends_line => {
                        self.follows_return = byte == b'\r';
                        if self.fields.is_empty() && matches!(state, State::Start(_)) {
                            // A blank line.
                            self.line = self.current_line;
                            State::Start(0)
                        } else {
                            close(&mut self.bytes, &mut self.fields, state);
                            ended = true;
                            break;
                        }
                    }
                    (_, byte) if byte == self.separator => {
                        close(&mut self.bytes, &mut self.fields, state);
                        State::Start(0)
                    }
                    (State::Start(_), b'"') if !self.keeps_quotes => State::Quoted(self.current_line),
                    (State::Start(spaces), b' ') => State::Start(spaces + 1),
                    (State::Start(spaces), _) => {
                        self.bytes.resize(self.bytes.len() + spaces, b' ');
                        self.bytes.push(byte);
                        State::Plain
                    }
                    (State::Plain, _) => {
                        self.bytes.push(byte);
                        state
                    }
                    (State::Closing(_), b' ') => state,
                    (State::Closing(from), _) => return Err(self.stray(from)),
                };
            }
            self.input.consume(used);
            if ended {
                return Ok(true);
            }
            if (self.bytes.len() + spaces).max(size_of_val(&self.fields[..])) as u64 > self.bytes_max {
                let hint = if matches!(state, State::Quoted(_)) { "; is a quote not closed?" } else { "" };
                return Err(RowError::Malformed { line: self.line, what: format!("{}{hint}", too_long()) });
            }
        }
    }

    /// The line on which the record begins.
    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// The number of fields in the record.
    pub(crate) fn width(&self) -> usize {
        self.fields.len()
    }

    /// A field of the record, counted from 0. Fields after the last one are blank.
    pub(crate) fn field(&self, index: usize) -> Field<'_> {
        let Some(&FieldEnd { offset: end, quoted }) = self.fields.get(index) else {
            return Field { bytes: b"", quoted: false };
        };
        let start = index.checked_sub(1).map_or(0, |before| self.fields[before].offset);
        Field { bytes: &self.bytes[start..end], quoted }
    }

    /// All fields of the record.
    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        (0..self.width()).map(|index| self.field(index))
    }

    fn end(&mut self, state: State) -> Result<bool, RowError> {
        match state {
            State::Start(_) if self.fields.is_empty() => return Ok(false),
            State::Quoted(from) => return Err(self.unclosed(from)),
            _ => close(&mut self.bytes, &mut self.fields, state),
        }
        Ok(true)
    }

    fn unclosed(&self, line: u64) -> RowError {
        let what = format!(
            "the quote before {} is never closed, so the rest of the input would be one value; close it, \
             or, if it is part of the text, quote the field and double this quote{}",
            self.shown(),
            self.quote_advice
        );
        RowError::Malformed { line, what }
    }

    fn stray(&self, line: u64) -> RowError {
        let what = format!(
            "the quotes around {} close before the field ends; a quote within quotes is written twice{}",
            self.shown(),
            self.quote_advice
        );
        RowError::Malformed { line, what }
    }

    /// The beginning of the current field, for a message.
    fn shown(&self) -> String {
        let start = self.fields.last().map_or(0, |field| field.offset);
        shown(&self.bytes[start..])
    }
}

/// Ends a field.
fn close(bytes: &mut Vec<u8>, fields: &mut Vec<FieldEnd>, state: State) {
    if let State::Start(spaces) = state {
        bytes.resize(bytes.len() + spaces, b' ');
    }
    fields.push(FieldEnd { offset: bytes.len(), quoted: matches!(state, State::Closing(_)) });
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Cursor};

    use proptest::prelude::*;

    use super::*;

    type Read = (u64, Vec<(String, bool)>);

    fn read(text: &str, separator: u8) -> Result<Vec<Read>, (u64, String)> {
        let mut records = Records::new(BufReader::with_capacity(3, text.as_bytes()), separator, false);
        let mut all = Vec::new();
        loop {
            match records.advance() {
                Ok(true) => {
                    let text =
                        |field: Field<'_>| (String::from_utf8(field.bytes.to_vec()).unwrap(), field.quoted);
                    all.push((records.line(), records.fields().map(text).collect()));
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
        assert_eq!(
            read("a;\"1\r\n2\"\r\n\n  \n5\" pipe; \"x;y\" \r", b';').unwrap(),
            [(1, vec![plain("a"), quoted("1\r\n2")]), (5, vec![plain("5\" pipe"), quoted("x;y")])]
        );
        assert_eq!(read(",\n\"\",\"\"", b',').unwrap()[1].1, [quoted(""), quoted("")]);
    }

    /// Formerly the rest of the file became the value of `tv`.
    #[test]
    fn a_quote_that_is_never_closed_is_refused_where_it_begins() {
        let (line, what) = read("key,value\ntv,\"55 inch\nradio,small\n", b',').unwrap_err();
        assert_eq!(line, 2);
        assert!(what.contains("\"55 inch") && what.contains("never closed"), "{what}");
        let (line, what) = read("a,b\ntv,\"55 inch\nradio,\"small\"\n", b',').unwrap_err();
        assert_eq!(line, 2);
        assert!(what.contains("close before"), "{what}");
    }

    proptest! {
        /// For every text that the crate `csv` and this reader both accept, their results are equal.
        #[test]
        fn records_are_what_another_reader_finds(text in "([ab ]|\"\"|\"[ab,\r\n]{0,3}\"|,|\r?\n|\r){0,12}") {
            let Ok(records) = read(&text, b',') else { return Ok(()) };
            let mut others = csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(Cursor::new(&text));
            let others: Vec<Vec<String>> =
                others.records().map(|record| record.unwrap().iter().map(str::to_owned).collect()).collect();
            // The crate `csv` treats spaces around quotes as part of the field, and lines of spaces as
            // records.
            prop_assume!(!text.contains(' '));
            let ours: Vec<Vec<String>> =
                records.into_iter().map(|(_, fields)| fields.into_iter().map(|(text, _)| text).collect()).collect();
            prop_assert_eq!(ours, others);
        }
    }
}
