//! The ordered index: every version that a view can still see, in key order.
//!
//! It is a small LSM tree of pointers into the log. Values stay in the log. Scans use this index,
//! and so do reads of older versions; other point lookups use the hash index.
//!
//! # Records
//!
//! A *run* is an immutable sorted array with one *record* for each version. A record has the key, the deadline if
//! there is one, and the *entry pointer*: the address of the entry in the log, with a few flags.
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
//! A run cuts a *long* key after 127 bytes, which bounds the size of a record. Only if two keys agree in all
//! these bytes does the index read them from the log.
//!
//! # Writes and merges
//!
//! Each [space](crate::format::space::Space), or kind of key, has a [`list`] of runs, newest first. Commits append
//! their records to a write buffer, unsorted. A background task sorts a long buffer into a run, unless a reader needs it
//! first. Adjacent runs of similar size are merged, four at a time. Small runs are merged at once, and the others by a
//! background thread. That thread merges more if scans are slowed by many runs, and down to one run in an
//! idle store. It interrupts a large merge for smaller ones, so that the list stays short during a load.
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
//! A *seek* finds the position of a key in one run. The *fences*, a small tree in memory, lead to its block.
//!
//! A *scan* takes a snapshot of the buffer and the list, and seeks both bounds in each. A [`cursor`]
//! merges the records between them and yields addresses. The [`walk`] prefetches the entries, and passes them
//! to a visitor that picks the newest version that its view includes. A scan remembers long ranges of deleted
//! or expired keys as [`gaps`], so that the next scan jumps over them.
//!
//! # Where things are
//!
//! From the bottom: [`run`] is one run, and [`merge`] merges runs. The files
//! of this folder build on them, and [`OrderedIndex`] is the entry point.

mod cursor;
mod estimate;
mod gaps;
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
pub(crate) use gaps::Sought;
pub(crate) use list::Runs;
pub(crate) use merge::Direction;
pub(crate) use ordered_index::{DeadShare, OrderedIndex};
pub(crate) use run::{
    Bounds, Keys, LONG_KEY_BYTES, List, Run, RunBuilder, SpaceKeys, key_word, shared, sort_positions,
};
pub(crate) use visibility_filter::VisibilityFilter;
pub(crate) use walk::{Step, Visited, Visitor};
