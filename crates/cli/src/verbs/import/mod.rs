//! `import`: reads files or rows into the store.
//!
//! `source.rs` examines the path and selects the format before the store is opened. `plan.rs` decides how to
//! read the rows. `feed.rs` and `container.rs` pass entries to the loader. `remarks.rs` and `report.rs`
//! describe the result. `run.rs` calls them in order. `store.rs` copies another store.

mod container;
mod feed;
mod plan;
mod remarks;
mod report;
mod run;
mod source;
mod store;

pub(crate) use report::Examples;
pub(crate) use run::run;
pub(crate) use store::copy;
