//! `export`: writes one consistent view of a keyspace, or of all, to files, rows, or another store.
//!
//! `run.rs` selects the format and reports the result. `rows.rs` writes the formats of rows, and `unpack.rs`
//! a directory. `caveats.rs` finds the entries that an import or a spreadsheet would change. `target.rs`
//! creates the output file.

mod caveats;
mod rows;
mod run;
mod target;
mod unpack;

pub(crate) use run::run;
