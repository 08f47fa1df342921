//! The record log: numbered records that are readable as soon as they are appended, with a callback when they
//! are on disk.
//!
//! The record log is a second primitive beside the store. It has its own directory, but uses the same
//! segments, frames, catalog and recovery (`docs/format.md` §14). Programs that replicate a store use it as
//! their log. It does not interpret the records.
//!
//! Appends, truncations, purges and small records go through one ordered queue. [`core`] applies a call and
//! makes it visible at once ([`index`]). [`scribe`] writes the waiting calls as one group and syncs once, and
//! then their callbacks run in order. Afterwards, [`cut`] frees the segments that a purge has made
//! superfluous. [`share`] lets a store refer to synced records.
//!
//! Lock order: the scribe before the queue. Callbacks run with neither lock held.

mod core;
mod cut;
mod done;
mod handle;
mod index;
mod op;
mod open;
mod options;
mod queue;
mod read;
mod replay;
mod scribe;
mod share;
pub(crate) mod shared_record;
mod stats;

pub use handle::{Group, RecordLog};
pub use op::{RECORD_BYTES_MAX, SMALL_BYTES_MAX, SMALL_COUNT_MAX, SMALL_KEY_BYTES_MAX};
pub use options::RecordLogOptions;
pub use stats::RecordLogStats;
