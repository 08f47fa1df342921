//! `copy`: copies a store from any place to any other.
//!
//! `run.rs` checks the target before and after the copy. `entries.rs` passes the entries of one keyspace to the
//! loader. `import URL` and `export URL` use both.

mod entries;
mod run;

pub(crate) use entries::copy_entries;
pub(crate) use run::{Copied, copy_store, run};
