//! Fuzzes the formats of rows. [`read`] gives arbitrary bytes to a reader, and [`write()`] gives arbitrary
//! keys and values to a writer. In both, the first byte of the fuzzer selects the format and its options.
//!
//! Properties:
//!
//! - The result of a reader does not depend on how the input is buffered.
//! - The line numbers of rows do not fall.
//! - Rows that are written and read again are the same entries, unless the writer has asked for escapes.

use std::io::BufReader;

use pentad_engine::Timestamp;
use pentad_engine::fuzzing::Source;
use pentad_keyspace::Expiry;

use crate::formats::{self, Choice, Dialect, Entry, Format, Item, Row, RowError, Writer, key_of_line};

const FORMATS: [Format; 4] = [Format::Lines, Format::Tsv, Format::Csv, Format::Jsonl];

/// The format and dialect that the next byte selects.
///
/// | bits | select |
/// | --- | --- |
/// | 0 and 1 | the format |
/// | 2 and 3 | the header of csv: open, present or absent |
/// | 4, 5 and 6 | `escaped`, `marks_formulas` and not `exact` |
fn choose_format(source: &mut Source<'_>) -> (Format, Dialect) {
    let bits = source.byte();
    let is_set = |bit: u8| bits & (1 << bit) != 0;
    let format = FORMATS[usize::from(bits & 0b11)];
    let header = match (bits >> 2) & 0b11 {
        // Raw tsv has no header, so the reader must know that.
        _ if format == Format::Tsv && (is_set(4) || !is_set(6)) => Some(false),
        _ if format != Format::Csv => None,
        0 => None,
        1 => Some(true),
        _ => Some(false),
    };
    let escaped = is_set(4) && !format.is_json();
    let marks_formulas = is_set(5) && format.is_table();
    (format, Dialect { escaped, header, marks_formulas, exact: !is_set(6), ..Dialect::default() })
}

/// Reads the rest of `source` as rows, and checks all properties.
pub(super) fn read(source: &mut Source<'_>) {
    let (format, dialect) = choose_format(source);
    let piece_bytes = 1 + usize::from(source.byte());
    let bytes = source.rest();

    let with_choice = |choice| Dialect { choice, ..dialect.clone() };
    for (format, dialect) in [
        (format, dialect.clone()),
        (
            format,
            with_choice(Choice {
                key: Some("2".to_owned()),
                value: Some("1".to_owned()),
                row_as_json: false,
            }),
        ),
        (format, with_choice(Choice { row_as_json: true, ..Choice::default() })),
        (Format::Json, Dialect { members: true, ..dialect.clone() }),
        (Format::Consul, dialect.clone()),
        (Format::Etcd, dialect.clone()),
    ] {
        let whole = read_rows(format, &dialect, bytes, bytes.len() + 1);
        assert_eq!(
            read_rows(format, &dialect, bytes, piece_bytes),
            whole,
            "{format:?} in pieces of {piece_bytes} bytes"
        );
        assert!(whole.0.is_sorted_by_key(|row| row.line), "lines are counted upwards: {whole:?}");
    }
    let (rows, _error) = read_rows(format, &dialect, bytes, bytes.len() + 1);
    check_round_trip(format, &dialect, &rows);
}

/// Writes up to 15 entries of any bytes, and reads them back.
pub(super) fn write(source: &mut Source<'_>) {
    let (format, dialect) = choose_format(source);
    let rows = Vec::from_iter(
        (1..=15).map_while(|line| (!source.is_spent()).then(|| arbitrary_row(source, format, line))),
    );
    check_round_trip(format, &dialect, &rows);
}

/// A row with a short key and a short value from `source`.
fn arbitrary_row(source: &mut Source<'_>, format: Format, line: u64) -> Row {
    let key_length = usize::from(source.byte() % 16);
    let key = if format == Format::Lines {
        key_of_line(line).into_bytes()
    } else {
        source.take(key_length).to_vec()
    };
    let value_length = usize::from(source.byte() % 64);
    let value = source.take(value_length).to_vec();
    let expires = format.is_json() && source.byte() % 2 == 1;
    let expiry = if expires { Expiry::At(source.number()) } else { Expiry::Never };
    Row { expiry, ..Row::new(key, value, line) }
}

fn check_round_trip(format: Format, dialect: &Dialect, rows: &[Row]) {
    let mut writer = Writer::new(format, dialect.clone());
    if rows.iter().any(|row| writer.needs_escapes(entry_of(row)).is_some()) {
        return;
    }
    let mut output = Vec::new();
    writer.begin(&mut output).expect("writing to memory");
    for row in rows {
        writer.write_entry(entry_of(row), &mut output).expect("writing to memory");
    }
    writer.end(&mut output).expect("writing to memory");
    let (rows_read, error) = read_rows(format, dialect, &output, output.len() + 1);
    assert_eq!(error, None);
    // Line numbers may change when rows are written again.
    let without_lines = |rows: &[Row]| Vec::from_iter(rows.iter().map(|row| Row { line: 0, ..row.clone() }));
    assert_eq!(without_lines(&rows_read), without_lines(rows));
}

fn entry_of(row: &Row) -> Entry<'_> {
    let deadline = if let Expiry::At(time) = row.expiry { Some(Timestamp(time)) } else { None };
    Entry { key: &row.key, value: &row.value, deadline, namespace: row.namespace.as_deref() }
}

/// All rows up to the end or the first error, with the line and message of that error.
fn read_rows(
    format: Format,
    dialect: &Dialect,
    bytes: &[u8],
    buffer_bytes: usize,
) -> (Vec<Row>, Option<(u64, String)>) {
    let mut rows = Vec::new();
    let result =
        formats::read(format, dialect, &mut BufReader::with_capacity(buffer_bytes, bytes), &mut |item| {
            if let Item::Entry(row) = item {
                rows.push(row);
            }
            Ok(())
        });
    match result {
        Ok(()) => (rows, None),
        Err(RowError::Malformed { line, what }) => {
            assert!(line > 0 && !what.is_empty());
            (rows, Some((line, what)))
        }
        Err(error) => panic!("bytes in memory can be read: {error:?}"),
    }
}
