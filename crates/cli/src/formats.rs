//! The file formats of imports and exports, one file each.
//!
//! `dir` is a directory tree. Most others are files of rows and implement the two traits in `rows.rs`: one
//! reads entries, one writes them. Reader and writer refuse what the format cannot hold. Both are in one
//! file, with a test that they are inverse. `records.rs`, `table.rs`, `columns.rs`, `separator.rs` and
//! `formulas.rs` handle files of spreadsheets; `objects.rs` and `members.rs` handle JSON. `simd_r_drive` reads
//! the container of another store.
//!
//! A *record* is what RFC 4180 calls so: the fields of one row of csv. A *title* is a row without a value, above
//! an empty row and the table. A *data frame* is a table of pandas or R. A *member* is one `"name": value` of a
//! JSON object.
//!
//! An input passes `input.rs`, which reads ahead, `gzip.rs` and `decode.rs` before it reaches a reader.

mod columns;
mod csv;
pub(crate) mod decode;
pub(crate) mod dir;
mod extent;
mod format;
mod formulas;
pub(crate) mod gzip;
pub(crate) mod input;
mod jsonl;
mod lines;
mod members;
mod objects;
mod records;
mod rows;
mod separator;
pub(crate) mod simd_r_drive;
mod table;
mod tsv;

pub(crate) use columns::Choice;
pub(crate) use extent::Extent;
pub(crate) use format::{Format, other_compression};
pub(crate) use formulas::Formulas;
pub(crate) use members::is_object_of_entries;
pub(crate) use rows::{
    Dialect, Entry, Quoting, ROW_VALUE_BYTES_MAX, ReadRows, Row, RowError, WriteError, WriteRows, reader,
    shown, undecodable, writer,
};
pub(crate) use separator::separator;
pub(crate) use tsv::{begins_with_header, is_enclosed};
