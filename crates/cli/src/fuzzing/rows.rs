//! Fuzzes the formats of rows. [`read`] gives arbitrary bytes to a reader, and [`write()`] gives arbitrary
//! keys and values to a writer. In both, the first byte of the fuzzer selects the format and its options.
//!
//! Properties:
//!
//! - The result of a reader does not depend on how the input is buffered.
//! - The line numbers of rows increase.
//! - Rows that are written and read again are the same entries, unless the writer refuses a row that the
//!   format cannot hold. A refused row leaves no bytes in the output.

use std::io::{BufRead, BufReader, Cursor};

use pentad_engine::Timestamp;
use pentad_engine::fuzzing::Source;
use pentad_keyspace::Expiry;

use crate::formats::{Choice, Dialect, Entry, Format, Row, RowError, WriteError, reader, writer};

const FORMATS: [Format; 4] = [Format::Lines, Format::Tsv, Format::Csv, Format::Jsonl];

/// The format and dialect that the next byte selects.
///
/// | bits | select |
/// | --- | --- |
/// | 0 and 1 | the format |
/// | 2 and 3 | the header: guessed, present or absent |
/// | 4, 5 and 6 | `escaped`, `drop_keys` and `text` |
fn choose_format(source: &mut Source<'_>) -> (Format, Dialect) {
    let bits = source.byte();
    let is_set = |bit: u8| bits & (1 << bit) != 0;
    let format = FORMATS[usize::from(bits & 0b11)];
    let header = match (bits >> 2) & 0b11 {
        // Only the writer of csv writes a header.
        _ if format != Format::Csv => None,
        0 => None,
        1 => Some(true),
        _ => Some(false),
    };
    let escaped = is_set(4) && format.can_be_escaped();
    let drop_keys = is_set(5);
    let text = is_set(6);
    (format, Dialect { escaped, header, drop_keys, text, ..Dialect::EXACT })
}

/// Reads the rest of `source` as rows, and checks all properties.
pub(super) fn read(source: &mut Source<'_>) {
    let (format, dialect) = choose_format(source);
    let piece_bytes = 1 + usize::from(source.byte());
    let bytes = source.rest();

    let (rows, error) = read_rows(format, dialect, &Choice::default(), Cursor::new(bytes.to_vec()));
    let in_pieces = BufReader::with_capacity(piece_bytes, Cursor::new(bytes.to_vec()));
    assert_eq!(
        read_rows(format, dialect, &Choice::default(), in_pieces),
        (rows.clone(), error),
        "read in pieces of {piece_bytes} bytes"
    );
    check_buffering_of_other_readers(format, dialect, piece_bytes, bytes);

    // Several objects can be on one line.
    let rises = |before: u64, after: u64| before < after || (format == Format::Jsonl && before == after);
    assert!(
        rows.windows(2).all(|pair| rises(pair[0].line, pair[1].line)),
        "lines are counted upwards: {rows:?}"
    );

    let lossless = Dialect { drop_keys: false, text: false, ..dialect };
    match write_rows(format, lossless, &rows) {
        Ok(output) => check_reads_back(format, lossless, output, &rows),
        Err(refusal) => {
            // Without escapes, csv reads bytes that are not UTF-8, but does not write them.
            assert!(format == Format::Csv && !dialect.escaped, "{format:?} refused what it gave: {refusal}");
        }
    }
}

/// Reads chosen columns, whole rows as JSON, and JSON as one object of entries. No writer writes these forms,
/// so the only check is that the buffering makes no difference.
fn check_buffering_of_other_readers(format: Format, dialect: Dialect, piece_bytes: usize, bytes: &[u8]) {
    let by_number = Choice { key: Some("2".to_owned()), value: Some("1".to_owned()), row_as_json: false };
    for (format, choice) in [
        (format, by_number),
        (format, Choice { row_as_json: true, ..Choice::default() }),
        (Format::Json, Choice::default()),
    ] {
        let dialect = Dialect { members: format == Format::Json, ..dialect };
        let read_with_buffer = |capacity| {
            let input = BufReader::with_capacity(capacity, Cursor::new(bytes.to_vec()));
            read_rows(format, dialect, &choice, input)
        };
        assert_eq!(
            read_with_buffer(piece_bytes),
            read_with_buffer(bytes.len() + 1),
            "{format:?}, {choice:?}, in pieces of {piece_bytes} bytes"
        );
    }
}

/// Writes up to 15 entries of any bytes, and reads them back.
pub(super) fn write(source: &mut Source<'_>) {
    let (format, dialect) = choose_format(source);
    let dialect = Dialect { text: false, ..dialect };
    let mut rows = Vec::new();
    for line in 1..=15 {
        if source.is_spent() {
            break;
        }
        rows.push(arbitrary_row(source, format, line));
    }
    if let Ok(output) = write_rows(format, dialect, &rows) {
        check_reads_back(format, dialect, output, &rows);
    } else {
        assert!(!dialect.escaped && format != Format::Jsonl, "{format:?} holds everything");
    }
}

/// A row with a short key and a short value from `source`.
fn arbitrary_row(source: &mut Source<'_>, format: Format, line: u64) -> Row {
    let key_length = usize::from(source.byte() % 16);
    // In the format `lines`, the key must be the line number.
    let key = if format == Format::Lines {
        format!("{line:012}").into_bytes()
    } else {
        source.take(key_length).to_vec()
    };
    let value_length = usize::from(source.byte() % 64);
    let value = source.take(value_length).to_vec();
    // Of the fuzzed formats, only jsonl holds deadlines.
    let expires = format == Format::Jsonl && source.byte() % 2 == 1;
    let expiry = if expires { Expiry::At(source.number()) } else { Expiry::Never };
    Row { expiry, ..Row::new(key, value, line) }
}

/// Asserts that a reader finds exactly the entries of `rows` in `output`.
fn check_reads_back(format: Format, dialect: Dialect, output: Vec<u8>, rows: &[Row]) {
    let (rows_read, error) = read_rows(format, dialect, &Choice::default(), Cursor::new(output));
    assert_eq!(error, None);
    assert_eq!(entries(&rows_read), entries(rows));
}

/// All rows up to the end or the first error, with the line and message of that error.
fn read_rows<R: BufRead + 'static>(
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
fn write_rows(format: Format, dialect: Dialect, rows: &[Row]) -> Result<Vec<u8>, String> {
    let mut writer = writer(format, dialect).expect("only dir has no rows");
    let mut output = Vec::new();
    writer.begin(&mut output).expect("writing to memory");
    for row in rows {
        let deadline = deadline(row);
        let before = output.len();
        let entry = Entry { key: &row.key, value: &row.value, deadline, namespace: row.namespace.as_deref() };
        match writer.write_row(entry, &mut output) {
            Ok(()) => {}
            Err(WriteError::Refused(why)) => {
                assert_eq!(output.len(), before, "a refused entry left something behind: {why}");
                return Err(why);
            }
            Err(WriteError::Io(error)) => panic!("writing to memory: {error}"),
        }
    }
    writer.end(&mut output).expect("writing to memory");
    Ok(output)
}

fn deadline(row: &Row) -> Option<Timestamp> {
    match row.expiry {
        Expiry::At(time) => Some(Timestamp(time)),
        _ => None,
    }
}

/// The key, value and deadline of each row. Line numbers may change when rows are written again.
fn entries(rows: &[Row]) -> Vec<(&[u8], &[u8], Option<Timestamp>)> {
    rows.iter().map(|row| (&row.key[..], &row.value[..], deadline(row))).collect()
}
