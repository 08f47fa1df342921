//! The index: maps keys to the addresses of their versions in the log.
//!
//! The store uses [`Index`]. The files of this folder implement its operations, and the subfolders hold
//! its data structures. None of these uses [`Index`].
//!
//! | folder | contents |
//! | --- | --- |
//! | [`hash`] | the hash index: finds the newest version of a key in one or two cache misses, without a lock |
//! | [`ordered`] | the ordered index: every version that a view can still see, in key order |
//! | [`expiry`] | the count of live keys, their deadlines, and the log of recent expiries |
//! | [`gc`] | the garbage queue and the list of range tombstones |
//!
//! The two indexes hold [addresses](crate::format::address), and read entries from the log
//! through [`Entries`]. Entries have no links to their older versions, because compaction moves entries. A
//! *slot* is always a slot of the hash table here. The part of an address that names a segment is a
//! *segment slot*.
//!
//! **Views.** A reader reads at a [`View`]: the published end of the log and a store time. The store applies
//! every entry before it publishes it. So if the hash index has an entry that the view includes, that entry
//! is the answer. If it has a later entry, the reader searches the ordered index for older ones. The writer
//! can therefore update the two indexes in turn, the ordered index first. A reader in between finds the older
//! entry in the hash index, which is correct for its view.
//!
//! **The oldest snapshot** is the oldest view in use. The index drops the versions that no view at or after
//! it can see. A view is in use from before its sequence is read until its last read ends. A reader need not
//! register its view: it may read first and compare with [`Index::oldest_snapshot`] afterwards. If the oldest snapshot
//! has passed its view, it must discard the result and retry with a new view.
//!
//! **Checkpoints** ([`checkpoint`]) hold the index of one moment, so that an open reads only the log written
//! since. Without a checkpoint, an open [rebuilds](rebuild) the index.
//!
//! **Locks**, in order: `writer` (one mutation at a time), then the lock of a collision bucket or of the
//! ordered index. The lock of the live keys is taken alone or inside `writer`. Lookups take only the lock of a
//! collision bucket, and scans those of the gaps and of the write buffer, unless they are empty.

mod apply;
mod checkpoint;
mod collect_garbage;
mod entries;
mod expire;
mod expiry;
mod gc;
mod hash;
mod key;
mod lookup;
mod lookup_fast_path;
mod memory;
mod ordered;
mod rebuild;
mod relocate;
mod resolve;
mod scan;
mod sort;
mod state;
mod sweep_deleted;
mod system;
#[cfg(all(test, not(loom)))]
mod tests;
mod verify;
mod version;
mod versions_page;
mod visibility;

pub(crate) use checkpoint::{FrozenIndex, IndexParts};
pub(crate) use entries::{Entries, Entry, LogReader, Rank};
pub use expiry::entry_size;
pub(crate) use expiry::{Sizes, size_in};
pub(crate) use gc::{DeletedTotals, RangeTombstone, RangeTombstoneSet, SpanSet};
pub(crate) use hash::Probe;
pub(crate) use hash::{BucketEntry, GroupBuilder, Groups, TableHeader};
pub(crate) use key::{Change, IndexKey, KeyBuffer};
pub(crate) use lookup_fast_path::{Newest, PendingLookup, UserKey};
pub(crate) use ordered::{Direction, LONG_KEY_BYTES, Run, Runs, sort_positions};
pub(crate) use rebuild::{ScannedEntries, ScannedEntry};
pub(crate) use relocate::Move;
pub(crate) use resolve::{PreviousVersion, Repeats};
pub(crate) use scan::NewestVersions;
pub(crate) use sort::{Item, Sorter};
pub(crate) use state::Index;
pub(crate) use version::{CommitPosition, Extent, Version, VersionKind, View};
pub(crate) use versions_page::VersionsPage;
pub(crate) use visibility::Visibility;
