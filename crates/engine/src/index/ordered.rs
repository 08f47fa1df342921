//! The ordered index: every version that a view can still see, in key order.
//!
//! It is a small LSM tree of pointers into the log. Values stay in the log. Scans use this index, and so do
//! reads of older versions; other point lookups use the hash index.
//!
//! # Records
//!
//! A run is immutable. Each of its index records, *records* for short, has the key, the deadline if there is
//! one, and the *entry pointer*: the address of the entry in the log, with a few flags. A record is *dead* if
//! its version is replaced, deleted or expired.
//!
//! The keys are front-coded in *blocks* of 16 records. Only the first key of a block is stored in full:
//!
//! ```text
//! key                      shared   suffix                   entry pointer
//! user:0042:address:city   0        user:0042:address:city   segment 3, offset 4096
//! user:0042:address:zip    18       zip                      segment 7, offset 512
//! user:0057:name           7        57:name                  segment 3, offset 128
//! ```
//!
//! A run keeps only the first 127 bytes of a key, its *stored part*, which bounds the size of a record. A key
//! that fills the stored part is *long*. Only if two keys agree in all these bytes does the index read them
//! from the log.
//!
//! # Writes and merges
//!
//! Each [space](crate::format::space::Space) has a [`list`] of runs, newest first. A record passes through
//! these stages:
//!
//! 1. A commit appends it to the *write buffer*, unsorted.
//! 2. A *flush* sorts the buffer into a new run. A background task flushes a long buffer, unless a reader
//!    needs the buffer first.
//! 3. Adjacent runs of similar size are merged, four at a time. Small runs are merged at once, and the others
//!    by a background thread.
//!
//! The background thread merges more if many runs slow the scans, and merges down to one run in an idle
//! store. It interrupts a large merge for smaller merges, so that the list stays short during a bulk load.
//!
//! The versions of a key are ordered newest first, within a run and across the list. So records need no
//! sequence numbers. A merge drops the versions that no view can see. When compaction moves an entry, it
//! changes the address in the record in place; nothing else in a run ever changes.
//!
//! # Current runs and history runs
//!
//! Snapshots and reads at older commits need replaced, deleted and expired versions, but scans of the newest
//! commit would only step over them. So the list has two parts: first the *current runs*, and then the
//! *history runs*.
//!
//! A merge that includes the oldest current run moves such versions into a history run. A history run has a
//! *cutoff view*: no view at or after the cutoff needs the run. Scans of the newest commit and checkpoints
//! therefore skip the history runs. A history run is dropped as a whole when the oldest snapshot passes its
//! cutoff.
//!
//! # Seeks and scans
//!
//! A *seek* finds the position of a key in one run. The *separators*, a small tree in memory, lead to its
//! block. The *sources* of a reader are the write buffer, which has the number 0, and then the runs, newest
//! first.
//!
//! A *scan* takes a snapshot of the buffer and the list, and seeks both bounds in each. A [`cursor`]
//! merges the records between them and yields addresses. The [`walk`] prefetches the entries, and passes them
//! to a visitor that picks the newest version that its view includes. A scan remembers long ranges of deleted
//! or expired keys as [`empty_spans`], so that the next scan jumps over them.
//!
//! # Where things are
//!
//! [`OrderedIndex`] is the entry point. The files of this folder build on two subfolders: [`run`] implements
//! a single run, and [`merge`] merges runs.

mod cursor;
mod empty_spans;
mod estimate;
mod list;
mod merge;
mod ordered_index;
mod run;
#[cfg(test)]
mod tests;
mod versions;
mod visibility_filter;
mod walk;

pub(crate) use cursor::{Cursor, Filled, Row};
pub(crate) use empty_spans::Sought;
pub(crate) use list::Runs;
pub(crate) use merge::Direction;
pub(crate) use ordered_index::{DeadShare, OrderedIndex};
pub(crate) use run::{
    Bounds, Keys, LONG_KEY_BYTES, List, Run, RunBuilder, SpaceKeys, key_word, shared, sort_positions,
};
pub(crate) use visibility_filter::VisibilityFilter;
pub(crate) use walk::{Step, Visited, Visitor};
