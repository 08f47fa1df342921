//! The file formats of imports and exports.
//!
//! `dir` is a directory tree, and `simd_r_drive` the container of another store. The others are files of rows:
//!
//! | file | job |
//! | --- | --- |
//! | `rows.rs` | the types of all rows, and the choice of a reader |
//! | `lines.rs` | reads one entry from each line |
//! | `table.rs` | reads csv and tsv, with `separator.rs`, `records.rs` and `columns.rs` |
//! | `json_rows.rs` | reads JSON, with `json_stream.rs` |
//! | `writer.rs` | writes them all, with `formulas.rs` |
//!
//! A *record* is what RFC 4180 calls so: the fields of one row of csv. A *data frame* is a table of pandas or R. A
//! *member* is one `"name": value` of a JSON object.
//!
//! An input passes `input.rs`, which reads ahead, `gzip.rs` and `decode.rs` before it reaches a reader.

mod columns;
pub(crate) mod decode;
pub(crate) mod dir;
mod extent;
mod format;
mod formulas;
pub(crate) mod gzip;
pub(crate) mod input;
mod json_rows;
mod json_stream;
mod lines;
mod records;
mod rows;
mod separator;
pub(crate) mod simd_r_drive;
mod table;
mod writer;

pub(crate) use extent::Extent;
pub(crate) use format::{Format, other_compression};
pub(crate) use json_rows::is_object_of_entries;
pub(crate) use lines::key_of_line;
pub(crate) use rows::{Choice, Dialect, Item, ROW_VALUE_BYTES_MAX, Row, RowError, read, shown, undecodable};
pub(crate) use separator::separator;
pub(crate) use table::is_numbered;
pub(crate) use writer::{Entry, Writer};
