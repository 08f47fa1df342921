//! Fuzzes the readers with arbitrary bytes, and the writers with arbitrary keys and values.
//!
//! Properties: the result does not depend on how the input is buffered. Line numbers increase. Rows that are
//! read, written and read again are the same entries, unless the writer refuses what the format cannot hold.

use std::io::{BufRead, BufReader, Cursor};

use pentad_engine::Timestamp;
use pentad_engine::fuzzing::Source;
use pentad_keyspace::Expiry;

use crate::formats::{Choice, Dialect, Entry, Format, Row, RowError, WriteError, reader, writer};

const FORMATS: [Format; 4] = [Format::Lines, Format::Tsv, Format::Csv, Format::Jsonl];

/// The format and dialect that the next byte selects.
fn chosen(source: &mut Source<'_>) -> (Format, Dialect) {
    let choice = source.byte();
    let format = FORMATS[usize::from(choice % 4)];
    let header = [None, Some(true), Some(false)][usize::from(choice >> 2 & 3).min(2)];
    // Only the writer of csv writes a header.
    let header = if format == Format::Csv { header } else { None };
    let escaped = choice & 0x10 != 0 && format.can_be_escaped();
    let drop_keys = choice & 0x20 != 0;
    let text = choice & 0x40 != 0;
    (format, Dialect { escaped, header, drop_keys, text, ..Dialect::EXACT })
}

/// Reads rows.
pub(super) fn read(source: &mut Source<'_>) {
    let (format, dialect) = chosen(source);
    let piece = 1 + usize::from(source.byte());
    let bytes = source.rest();
    let (rows, end) = rows_of(format, dialect, &Choice::default(), Cursor::new(bytes.to_vec()));
    let in_pieces = BufReader::with_capacity(piece, Cursor::new(bytes.to_vec()));
    assert_eq!(
        rows_of(format, dialect, &Choice::default(), in_pieces),
        (rows.clone(), end),
        "read in pieces of {piece} bytes"
    );
    read_columns(format, dialect, piece, bytes);
    // Several objects can be on one line.
    let rises = |before: u64, after: u64| before < after || (format == Format::Jsonl && before == after);
    assert!(
        rows.windows(2).all(|pair| rises(pair[0].line, pair[1].line)),
        "lines are counted upwards: {rows:?}"
    );
    let kept = Dialect { drop_keys: false, text: false, ..dialect };
    match written(format, kept, &rows) {
        Ok(text) => {
            let (again, end) = rows_of(format, kept, &Choice::default(), Cursor::new(text));
            assert_eq!(end, None);
            assert_eq!(entries(&again), entries(&rows));
        }
        Err(refusal) => {
            assert!(format == Format::Csv && !dialect.escaped, "{format:?} refused what it gave: {refusal}");
        }
    }
}

/// Reads chosen columns, and JSON as one object of entries. No writer writes these forms.
fn read_columns(format: Format, dialect: Dialect, piece: usize, bytes: &[u8]) {
    let by_number = Choice { key: Some("2".to_owned()), value: Some("1".to_owned()), row_as_json: false };
    for (format, choice) in [
        (format, by_number),
        (format, Choice { row_as_json: true, ..Choice::default() }),
        (Format::Json, Choice::default()),
    ] {
        let dialect = Dialect { members: format == Format::Json, ..dialect };
        let read = |piece| {
            rows_of(format, dialect, &choice, BufReader::with_capacity(piece, Cursor::new(bytes.to_vec())))
        };
        assert_eq!(read(piece), read(bytes.len() + 1), "{format:?}, {choice:?}, in pieces of {piece} bytes");
    }
}

/// Writes one or more entries of any bytes.
pub(super) fn write(source: &mut Source<'_>) {
    let (format, dialect) = chosen(source);
    let dialect = Dialect { text: false, ..dialect };
    let mut rows = Vec::new();
    for line in 1..16 {
        if source.is_spent() {
            break;
        }
        let length = usize::from(source.byte() % 16);
        let key = if format == Format::Lines {
            format!("{line:012}").into_bytes()
        } else {
            source.take(length).to_vec()
        };
        let length = usize::from(source.byte() % 64);
        let value = source.take(length).to_vec();
        let ends = format == Format::Jsonl && source.byte() % 2 == 1;
        let expiry = if ends { Expiry::At(source.number()) } else { Expiry::Never };
        rows.push(Row { expiry, ..Row::new(key, value, line) });
    }
    if let Ok(text) = written(format, dialect, &rows) {
        let (again, end) = rows_of(format, dialect, &Choice::default(), Cursor::new(text));
        assert_eq!(end, None);
        assert_eq!(entries(&again), entries(&rows));
    } else {
        assert!(!dialect.escaped && format != Format::Jsonl, "{format:?} holds everything");
    }
}

/// All rows up to the end or the first error, with the line and message of that error.
fn rows_of<R: BufRead + 'static>(
    format: Format,
    dialect: Dialect,
    choice: &Choice,
    input: R,
) -> (Vec<Row>, Option<(u64, String)>) {
    let mut reader = reader(format, dialect, choice, input).expect("only dir has no rows");
    let mut rows = Vec::new();
    loop {
        match reader.next_row() {
            Ok(Some(row)) => rows.push(row),
            Ok(None) => return (rows, None),
            Err(RowError::Malformed { line, what } | RowError::NotText { line, what }) => {
                assert!(line > 0 && !what.is_empty());
                return (rows, Some((line, what)));
            }
            Err(RowError::Io(error)) => panic!("bytes in memory can be read: {error}"),
        }
    }
}

/// Formats the rows, or returns why one was refused.
fn written(format: Format, dialect: Dialect, rows: &[Row]) -> Result<Vec<u8>, String> {
    let mut writer = writer(format, dialect).expect("only dir has no rows");
    let mut text = Vec::new();
    writer.begin(&mut text).expect("writing to memory");
    for row in rows {
        let deadline = deadline(row);
        let before = text.len();
        let entry = Entry { key: &row.key, value: &row.value, deadline, namespace: row.namespace.as_deref() };
        match writer.write_row(entry, &mut text) {
            Ok(()) => {}
            Err(WriteError::Refused(why)) => {
                assert_eq!(text.len(), before, "a refused entry left something behind: {why}");
                return Err(why);
            }
            Err(WriteError::Io(error)) => panic!("writing to memory: {error}"),
        }
    }
    writer.end(&mut text).expect("writing to memory");
    Ok(text)
}

fn deadline(row: &Row) -> Option<Timestamp> {
    match row.expiry {
        Expiry::At(time) => Some(Timestamp(time)),
        _ => None,
    }
}

fn entries(rows: &[Row]) -> Vec<(&[u8], &[u8], Option<Timestamp>)> {
    rows.iter().map(|row| (&row.key[..], &row.value[..], deadline(row))).collect()
}
