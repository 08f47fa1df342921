//! The state of an open store that reads, commits and maintenance share.
//!
//! The *retention watermark* is the first commit of the batch log. The *history* is the part of the batch log
//! for which the index also keeps the replaced versions. When a history ends, the newest commit becomes the
//! *base* of the next one.
//!
//! Begin with [`store_state`]: `StoreState` owns the files, the index and every part below. Later folders add
//! their methods to it.
//!
//! - Visibility: [`published`] holds the last visible commit, and [`pins`] holds the views that readers use.
//!   Together with the store [`time`], they decide which versions the index must keep.
//! - The past: [`batch_log`] holds the range of retained commits, and [`retention`] moves its beginning.
//!   [`history`] decides how far back a read at an older sequence can go, and [`replayed_history`] reaches further.
//!   [`log_holds`] keeps the log for backups.
//! - [`size`] measures the live entries for the size bound, and finds the oldest ones.
//! - [`log_entries`] lets the index read keys from the log, and [`namespaces`] maps names to keyspaces.
//! - [`lifecycle`] refuses work in a closed or poisoned store, and [`wakeups`] wakes the waiting watches.
//!   [`idle_watches`] lets the watches of other [`watched_keys`] sleep, and [`key_summaries`] lets them skip commits.
//! - [`feed_holds`] keeps the log for named feeds, and [`open_watches`] has the positions of the watches.
//! - [`counters`] and [`background_errors`] collect numbers and errors for the statistics.
//! - [`receipt_counter`] wakes the task that removes old receipts.
//! - [`short_streams`] has the room in which short streams wait for their commits.

pub(crate) mod background_errors;
pub(crate) mod batch_log;
pub(crate) mod counters;
pub(crate) mod feed_holds;
pub(crate) mod history;
pub(crate) mod idle_watches;
pub(crate) mod key_summaries;
pub(crate) mod lifecycle;
pub(crate) mod log_entries;
pub(crate) mod log_holds;
pub(crate) mod namespaces;
pub(crate) mod open_watches;
pub(crate) mod pins;
pub(crate) mod published;
pub(crate) mod receipt_counter;
pub(crate) mod replayed_history;
pub(crate) mod retention;
pub(crate) mod short_streams;
pub(crate) mod size;
pub(crate) mod store_state;
pub(crate) mod time;
pub(crate) mod undo;
pub(crate) mod wakeups;
pub(crate) mod watched_keys;
