//! The shared state of an open store.

pub(crate) mod background_errors;
pub(crate) mod batch_log;
pub(crate) mod clock_offset;
pub(crate) mod counters;
pub(crate) mod history;
pub(crate) mod lifecycle;
pub(crate) mod log_entries;
pub(crate) mod namespaces;
pub(crate) mod pins;
pub(crate) mod published;
pub(crate) mod retention;
pub(crate) mod store_state;
pub(crate) mod time;
pub(crate) mod wakeups;
