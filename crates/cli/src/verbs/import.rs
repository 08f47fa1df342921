//! `import`: reads files or rows into the store.
//!
//! `source.rs` examines the path and selects the format before the store is opened. `plan.rs` decides how to
//! read the rows. `feed.rs` and `container.rs` pass entries to the loader. `remarks.rs`, with
//! `first_entry.rs` and `repeats.rs`, and `report.rs` describe the result. `run.rs` calls them in order.

mod container;
mod feed;
mod file;
mod first_entry;
mod plan;
mod remarks;
mod repeats;
mod report;
mod run;
mod source;

#[cfg(test)]
pub(crate) use plan::RowOptions;
pub(crate) use plan::{START_BYTES, reads_as_written};
pub(crate) use run::run;
