//! Converts the command of a log entry to a batch of the engine, and the outcome to a message.
//!
//! Invariant: the batch depends on the command alone, so all replicas apply the same changes.

mod bundle;
pub(crate) mod leader;
mod long_values;
mod write;

pub(crate) use bundle::{bundle, bundled_bytes, join, unbundle};
pub(crate) use leader::{convert_deadlines, fix_times, may_delete_many};
pub(crate) use long_values::{long_put, long_puts};
pub(crate) use write::write_result;
pub(crate) use write::{StagedValues, batch_of};
