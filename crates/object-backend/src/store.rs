//! A Pentad store in the rows of SlateDB: the layout, the write path and the read path.
//!
//! | term | meaning |
//! | --- | --- |
//! | row | A key and a value of SlateDB. The first byte of the key is the *kind* of the row. An entry is one row. |
//! | long value | A value that is not in the row of its entry. It has an id, and rows of its own, its *pieces*. |
//! | space | The number of a namespace. |
//! | WAL, table, manifest | SlateDB first stores rows in its write-ahead log, a series of small objects, and later in sorted tables. The manifest lists the tables in use. |
//! | checkpoint | Here SlateDB's: it keeps the tables of one manifest from being deleted. |
//! | WAL fence | SlateDB's name for the empty object that each opening writer adds to the WAL. It *fences off* the previous writer, whose writes then fail. |
//! | marker, format | The marker is the object that identifies a store. It names the format, the version of the layout. |
//! | committer, refresher | The task that makes all commits of a writer, and the task that keeps a reader up to date. |
//! | publish | After each change, that task sends the visible rows and counters on a watch channel, for new views. |
//! | sweep, purge | The sweep removes expired entries, and the purge the rows of dropped namespaces. |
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
pub(crate) use view::RowView;
