//! `export`: writes one consistent view of a store to files, rows, or another store.
//!
//! `run.rs` selects the format and reports the result. `contents.rs` says which entries the export takes, and
//! `survey.rs` refuses those that the format cannot hold. `rows.rs` writes the formats of rows into a `target.rs`, and
//! `unpack.rs` a directory. Both create their files with `partial.rs`.

mod contents;
mod partial;
mod rows;
mod run;
mod survey;
mod target;
mod unpack;

pub(crate) use run::run;
