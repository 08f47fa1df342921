//! The verbs that run a node, and prepare its settings, certificates and tokens.

mod backup;
pub(crate) mod certs;
pub(crate) mod config;
pub(crate) mod log;
mod notify;
pub(crate) mod serve;
pub(crate) mod token;
