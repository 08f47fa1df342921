//! Takes the rows out of a JSON text with `serde_json`, one at a time and with their lines.
//!
//! Invariant: only one row is in memory at a time, however long the text is.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufRead, BufReader, Read};

use serde::de::{self, DeserializeSeed, Deserializer as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

use crate::formats::rows::{ROW_BYTES_MAX, reserve, too_long};
use crate::formats::{RowError, undecodable};

/// Where a text has its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// They follow each other, or are the elements of one array.
    Sequence,
    /// The same, but the text may be empty, as in JSON Lines.
    Lines,
    /// They are the members of one object.
    Members,
    /// They are the elements of the member `kvs` of one object, as in an answer of etcd.
    Etcd,
}

/// Takes the line of a row, its name if it is a member, and its text.
pub(super) type VisitRow<'v> = &'v mut dyn FnMut(u64, Option<String>, &RawValue) -> Result<(), RowError>;

/// What the reader of bytes and the visitor of rows know of each other. `serde_json` stands between them.
#[derive(Default)]
struct Progress {
    newlines: Cell<u64>,
    /// The line on which the current row begins, and its bytes so far.
    row_line: Cell<u64>,
    row_bytes: Cell<u64>,
    /// The real cause behind the error of `serde_json`, which can carry only text.
    cause: Cell<Option<RowError>>,
}

/// Passes each row of `input` to `visit`.
pub(super) fn split(input: &mut dyn BufRead, shape: Shape, visit: VisitRow<'_>) -> Result<(), RowError> {
    let progress = Progress::default();
    let mut input = Counted { input: BufReader::new(input), progress: &progress };
    let is_lines = input.first_byte()?.map_or(shape == Shape::Lines, |first| first != b'[');
    let mut text = Deserializer::from_reader(input);
    let mut rows = Rows { shape, visit, progress: &progress };
    let result = match shape {
        Shape::Lines | Shape::Sequence if is_lines => {
            text.into_iter::<Box<RawValue>>().try_for_each(|row| rows.pass(None, &row?))
        }
        Shape::Lines | Shape::Sequence => text.deserialize_seq(&mut rows).and_then(|()| text.end()),
        Shape::Members | Shape::Etcd => text.deserialize_map(&mut rows).and_then(|()| text.end()),
    };
    result.map_err(|error| {
        progress.cause.take().unwrap_or_else(|| {
            let line = if progress.row_bytes.get() > 0 {
                progress.row_line.get()
            } else {
                error.line().max(1) as u64
            };
            let is_encoding = error.to_string().starts_with("invalid unicode");
            let hint = if is_encoding {
                "; name a code page with --encoding, or save the input as UTF-8"
            } else {
                ""
            };
            let what =
                if error.is_data() { error.to_string() } else { format!("it is not JSON: {error}{hint}") };
            RowError::Malformed { line, what }
        })
    })
}

/// Counts the lines of the input, and bounds the length of a row.
struct Counted<'c> {
    input: BufReader<&'c mut dyn BufRead>,
    progress: &'c Progress,
}

impl Counted<'_> {
    #[inline]
    fn peek(&mut self) -> Result<Option<u8>, RowError> {
        let line = self.progress.newlines.get() + 1;
        Ok(self.input.fill_buf().map_err(|error| undecodable(error, line))?.first().copied())
    }

    /// Skips white space, and leaves the byte after it in the input.
    fn first_byte(&mut self) -> Result<Option<u8>, RowError> {
        while self.peek()?.is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.next_byte()?;
        }
        self.peek()
    }

    #[inline]
    fn next_byte(&mut self) -> Result<Option<u8>, RowError> {
        let Some(byte) = self.peek()? else { return Ok(None) };
        self.input.consume(1);
        let Progress { newlines, row_line, row_bytes, .. } = self.progress;
        newlines.set(newlines.get() + u64::from(byte == b'\n'));
        let length = row_bytes.get();
        if length == 0 {
            if byte.is_ascii_whitespace() || byte == b',' {
                return Ok(Some(byte));
            }
            row_line.set(newlines.get() + 1);
        } else if length.is_multiple_of(1 << 20) {
            check_room(length, row_line.get())?;
        }
        row_bytes.set(length + 1);
        Ok(Some(byte))
    }
}

/// Refuses a row that is too long. The buffer of `serde_json` doubles, and would abort the process if it could not.
#[cold]
fn check_room(row_bytes: u64, line: u64) -> Result<(), RowError> {
    if row_bytes > ROW_BYTES_MAX {
        return Err(RowError::Malformed { line, what: too_long() });
    }
    // `black_box` keeps the compiler from removing the trial.
    reserve(
        std::hint::black_box(&mut Vec::<u8>::new()),
        usize::try_from(2 * row_bytes).unwrap_or(usize::MAX),
        line,
    )
}

impl Read for Counted<'_> {
    /// `serde_json` asks for one byte at a time.
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(slot) = buffer.first_mut() else { return Ok(0) };
        match self.next_byte() {
            Ok(Some(byte)) => *slot = byte,
            Ok(None) => return Ok(0),
            Err(cause) => {
                self.progress.cause.set(Some(cause));
                return Err(io::ErrorKind::Other.into());
            }
        }
        Ok(1)
    }
}

/// Visits the array or the object around the rows.
struct Rows<'r, 'v> {
    shape: Shape,
    visit: VisitRow<'v>,
    progress: &'r Progress,
}

impl Rows<'_, '_> {
    fn pass<E: de::Error>(&mut self, name: Option<String>, row: &RawValue) -> Result<(), E> {
        self.progress.row_bytes.set(0);
        (self.visit)(self.progress.row_line.get(), name, row).map_err(|cause| {
            self.progress.cause.set(Some(cause));
            E::custom("the row was refused")
        })
    }
}

impl<'de> Visitor<'de> for &mut Rows<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object that has the rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.progress.row_bytes.set(0);
        while let Some(row) = elements.next_element::<Box<RawValue>>()? {
            self.pass::<A::Error>(None, &row)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.progress.row_bytes.set(0);
        while let Some(name) = members.next_key::<String>()? {
            match (self.shape, &*name) {
                (Shape::Etcd, "kvs") => members.next_value_seed(&mut *self)?,
                (Shape::Etcd, "more") if members.next_value()? => {
                    return Err(de::Error::custom(
                        "etcd has more keys than this answer; repeat etcdctl without --limit",
                    ));
                }
                (Shape::Etcd, "more") => {}
                (Shape::Etcd, "header" | "count") => members.next_value::<IgnoredAny>().map(drop)?,
                (Shape::Etcd, _) => return Err(de::Error::unknown_field(&name, &["header", "kvs"])),
                _ => self.pass::<A::Error>(Some(name), &members.next_value::<Box<RawValue>>()?)?,
            }
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Rows<'_, '_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, array: D) -> Result<(), D::Error> {
        array.deserialize_seq(self)
    }
}

/// The members of the object at the start of `text`, in their order. It includes the name of a member whose value
/// is cut off. The result says whether the text is that one whole object.
pub(super) fn members(text: &[u8]) -> (Vec<(String, &RawValue)>, serde_json::Result<()>) {
    struct Collect<'c, 't>(&'c mut Vec<(String, &'t RawValue)>);

    impl<'t> Visitor<'t> for Collect<'_, 't> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'t>>(self, mut members: A) -> Result<(), A::Error> {
            while let Some(name) = members.next_key()? {
                let value = members.next_value();
                self.0.push((name, *value.as_ref().unwrap_or(&RawValue::NULL)));
                value?;
            }
            Ok(())
        }
    }

    let mut found = Vec::new();
    let mut parser = Deserializer::from_slice(text);
    let result = parser.deserialize_map(Collect(&mut found)).and_then(|()| parser.end());
    (found, result)
}
