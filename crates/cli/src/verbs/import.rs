//! `import`: reads files, rows or another store into the store.
//!
//! `source.rs` examines the path and selects the format before the store is opened. `plan.rs` decides how to
//! read the rows, `check.rs` checks them, and `internal.rs` handles those of Pentad's own namespaces. `feed.rs`,
//! `container.rs` and `store.rs` pass entries to the loader. `report.rs` describes the result. `run.rs` calls them in
//! order.

mod check;
mod container;
mod feed;
mod file;
mod internal;
mod plan;
mod report;
mod run;
mod source;
mod store;

pub(crate) use run::run;
