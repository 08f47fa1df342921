//! The store: opening, reading, writing and maintenance.
//!
//! [`Store`] is the public handle; `core` is the state that its clones, snapshots and background threads
//! share.

pub(crate) mod core;

mod answer;
mod background;
mod batch_log;
mod changes;
mod checkpoint;
mod clock_offset;
mod close;
mod compact;
mod counters;
pub(crate) mod dead_bytes;
mod entry;
mod extent;
mod handle;
mod history;
mod in_place;
mod log_entries;
mod mapped_runs;
pub(crate) mod namespaces;
mod newest_first;
mod open;
mod pace;
mod page;
mod pins;
mod published;
mod quick_scan;
mod range;
pub(crate) mod ranges;
mod read;
mod read_only;
mod repair;
mod scrub;
mod settings;
mod snapshot;
mod stats;
mod system_entries;
mod time;
mod transaction;
mod unpinned;
mod verification;
mod verify;
mod verify_report;
mod warm_up;
mod watch;

pub use self::answer::Answer;
pub use self::batch_log::{CommitRecord, Commits};
pub use self::compact::CompactReport;
pub use self::entry::EntryInfo;
pub use self::extent::Estimate;
pub use self::handle::Store;
pub use self::newest_first::{Entries, Entry};
pub use self::page::{Order, Page, PageToken};
pub use self::range::Range;
pub(crate) use self::range::prefix_bounds;
pub use self::repair::{RepairReport, repair};
pub use self::scrub::ScrubStats;
pub use self::snapshot::Snapshot;
pub use self::stats::Stats;
pub use self::transaction::{Rows, Transaction};
pub use self::verify::verify;
pub use self::verify_report::{Damage, Progress, TornTail, VerifyReport};
pub use self::watch::{Watch, WatchEvent, WatchFilter, WatchStream, WatchedChange, WatchedCommit};
pub use crate::commit::future::CommitFuture;
pub use crate::log::policy::Skipped;
