//! The public handle of a store. `store.rs` defines it, and [`handle`] decides how it is opened and where
//! its commits go. Each other file adds the methods of one topic.
//!
//! The methods only check their arguments and call the folders below. The documentation lists the topics in the
//! order of these declarations.

pub(crate) mod open;

mod reads;
mod writes;

pub(crate) mod transaction;

mod history;
mod namespaces;
#[cfg(feature = "tables")]
pub(crate) mod table;
mod time;

pub(crate) mod maintenance;
mod size;
pub(crate) mod stats;
pub(crate) mod store;

mod replica;
mod serving;

pub(crate) mod handle;
