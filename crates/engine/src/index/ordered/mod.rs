//! The ordered index: every version that a view can still see, in key order.
//!
//! It is a small LSM tree of pointers into the log. Keys and values stay in the log. Scans use this index,
//! and so do reads of older versions; other point lookups use the hash index.
//!
//! # Records
//!
//! A *run* is an immutable sorted array with one *record* for each version. A record has 16 bytes:
//!
//! - eight bytes of the key, the *partial key*;
//! - the address of the entry in the log, with a few flags, the *entry pointer*.
//!
//! A record holds no whole key, for two reasons. The memory of the index then hardly depends on the length of
//! the keys. And records of a fixed size can be searched and sorted as numbers.
//!
//! The first eight bytes of similar keys would all be equal. So a run is divided into *blocks* of 64 records.
//! A block stores the common prefix of its keys once, and its partial keys start after that prefix:
//!
//! ```text
//! key in the log            block prefix   partial key   entry pointer
//! user:0042:address:city    user:00        42:addre      segment 3, offset 4096
//! user:0042:address:zip     user:00        42:addre      segment 7, offset 512
//! user:0057:name            user:00        57:name       segment 3, offset 128
//! ```
//!
//! Partial keys decide most comparisons. Only on a *tie*, as in the first two rows, does the index read the
//! whole keys from the log. Each block also has a *fence*: a short key that separates it from the previous
//! block.
//!
//! # Writes and merges
//!
//! Each [space](crate::format::space::Space), or kind of key, has a [`list`] of runs, newest first. A large
//! commit group adds a run. Small groups fill a write [`buffer`], which becomes a run when it is full or a
//! reader needs it. Adjacent runs of similar size are merged, four at a time. The writer merges the small
//! runs, and a background thread merges
//! the others. That thread merges more if scans are slowed by many runs, and down to one run in an idle
//! store.
//!
//! The versions of a key are ordered newest first, within a run and across the list. So records need no
//! sequence numbers. A merge drops the versions that no view can see. When compaction moves an entry, it
//! changes the address in the record in place; nothing else in a run ever changes.
//!
//! # Current runs and history runs
//!
//! Snapshots and reads at older commits need replaced, deleted and expired versions. A merge that includes the oldest
//! *current run* moves such versions into a *history run*. That run has a *cutoff view*: no view at or after
//! the cutoff needs it. Scans of the newest commit and checkpoints therefore skip the history runs. A history
//! run is dropped as a whole when the oldest snapshot passes its cutoff.
//!
//! # Seeks and scans
//!
//! A *seek* finds the position of a key in one run. It searches the fences for the block, and then the
//! partial keys of that block. It reads the log only for the records that tie with the key.
//!
//! A *scan* flushes the buffer, takes a snapshot of the list, and seeks both bounds in each run. A [`cursor`]
//! merges the records between them and yields addresses. The [`walk`] prefetches the entries, and passes them
//! to a visitor that picks the newest version that its view includes. A scan remembers long ranges of deleted
//! or expired keys as [`gaps`], so that the next scan jumps over them.
//!
//! # Where things are
//!
//! From the bottom: [`run`] is one run, [`sort`](mod@sort) sorts by keys, and [`merge`] merges runs. The files
//! of this folder build on them, and [`OrderedIndex`] is the entry point.

mod buffer;
mod cursor;
mod estimate;
mod gaps;
mod list;
mod merge;
mod ordered_index;
mod run;
mod sort;
#[cfg(test)]
mod tests;
mod visibility_filter;
mod walk;

pub(crate) use cursor::{Cursor, Filled};
pub(crate) use list::{List, Runs};
pub(crate) use merge::Direction;
pub(crate) use ordered_index::{DeadShare, OrderedIndex, record_kind};
pub(crate) use run::{Keys, RecordKind, Run, RunBuilder, RunLayout, SpaceKeys};
pub(crate) use sort::{Item, KeyWord, Sorter, sort};
pub(crate) use visibility_filter::VisibilityFilter;
pub(crate) use walk::{Visited, Visitor};
