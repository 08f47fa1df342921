//! The public handle of a store, with its methods by topic.

pub(crate) mod history;
pub(crate) mod maintenance;
pub(crate) mod namespaces;
pub(crate) mod open;
pub(crate) mod reads;
pub(crate) mod replica;
pub(crate) mod stats;
pub(crate) mod store;
#[cfg(feature = "tables")]
pub(crate) mod table;
pub(crate) mod time;
pub(crate) mod transaction;
pub(crate) mod writes;
