//! The verbs that read and write entries, tables and namespaces.

pub(crate) mod del;
pub(crate) mod expire;
pub(crate) mod get;
pub(crate) mod incr;
pub(crate) mod info;
pub(crate) mod namespaces;
pub(crate) mod put;
mod range_delete;
pub(crate) mod scan;
pub(crate) mod tables;
pub(crate) mod txn;
