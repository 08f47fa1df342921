//! The verbs, grouped by what they work on. The function of a verb takes the global options and its own
//! arguments.

pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod copy;
pub(crate) mod export;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod node;
