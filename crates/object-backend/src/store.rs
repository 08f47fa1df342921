//! A Pentad store in the rows of SlateDB: the layout, the write path and the read path.
//!
//! | file | contents |
//! | --- | --- |
//! | `layout.rs`, `log.rs` | the rows: entries, indexes, counters, the batch log |
//! | `source.rs`, `reading.rs`, `view.rs`, `listing.rs` | reads of one consistent state |
//! | `deadlines.rs` | the search for expired entries |
//! | `unindexed.rs` | reads by hash and by age before their indexes exist |
//! | `batch.rs`, `writer.rs`, `committer.rs` | from operations to rows, and from many commits to one write |
//! | `queue.rs` | the order of the writes, and the turns of transactions |
//! | `in_flight.rs` | the write that linearizable reads of the writer wait for |
//! | `stream.rs` | values that are longer than memory |
//! | `open.rs`, `handle.rs` | opening, and the handle of an open store |
//! | `block_cache.rs`, `compression.rs` | the cache of blocks, and the limit on their compression |
//! | `refresher.rs`, `replica.rs`, `probe.rs` | the states of a reader |
//! | `marker.rs`, `wal.rs`, `boundary.rs`, `builders.rs`, `table_clock.rs`, `watchdog.rs` | the checks for faults that SlateDB does not handle |
//! | `maintenance.rs`, `scheduler.rs`, `merge_progress.rs` | flushes, compaction and garbage collection |
//! | `verify.rs`, `backups.rs` | the check and the copies of a whole store |

mod backups;
mod batch;
mod block_cache;
mod boundary;
mod builders;
mod committer;
mod compression;
mod deadlines;
mod handle;
mod in_flight;
mod layout;
mod listing;
mod log;
mod maintenance;
mod marker;
mod merge_progress;
mod open;
mod probe;
mod queue;
mod reading;
mod refresher;
mod replica;
mod scheduler;
mod source;
mod stream;
mod table_clock;
#[cfg(test)]
mod tests;
mod unindexed;
mod verify;
mod view;
mod wal;
mod watchdog;
mod writer;

pub use backups::{Backup, Backups};
pub(crate) use handle::ReplacedTables;
pub use handle::{Compacted, Store};
pub(crate) use layout::{Entry, EntryKey, Space};
pub(crate) use listing::{Newest, Range};
pub(crate) use log::LogReader;
pub use verify::Verified;
pub(crate) use view::View;
