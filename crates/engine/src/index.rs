//! The index: maps keys to the addresses of their versions in the log.
//!
//! A get asks the hash index for the address of the newest version. Ranges, and reads of older versions, use
//! the ordered index.
//!
//! The store uses [`Index`]. The files of this folder implement its operations. The subfolders hold its data
//! structures, which do not use [`Index`] themselves.
//!
//! | folder | contents |
//! | --- | --- |
//! | [`hash`] | the hash index: finds a key's newest version in one or two cache misses, without a lock |
//! | [`ordered`] | the ordered index: every version that a view can still see, in key order |
//! | [`expiry`] | the count of live keys, their deadlines, and the log of recent expiries |
//! | [`gc`] | the garbage queue and the list of range tombstones |
//!
//! The two indexes hold [addresses](crate::format::address), and read entries from the log through
//! [`Entries`]. Entries have no links to their older versions, because compaction moves entries. A *slot* is
//! always a slot of the hash table here. The part of an address that names a segment is a *segment slot*.
//! Each *space*, or kind of key, has its own ordered index. The *rank* of an entry is its commit and its
//! position there, so it orders writes.
//!
//! **Views.** A reader reads at a [`View`]: the published end of the log and a store time. A view *includes*
//! the entries before that end.
//!
//! 1. The writer adds an entry to the ordered index, then to the hash index, and only then publishes it.
//! 2. A reader asks the hash index. If its view includes the entry that it finds, that entry is the answer.
//! 3. If the entry is too new, the reader searches the ordered index for an older version.
//!
//! A reader that comes between the two updates finds the previous entry in the hash index. That is correct,
//! because no view includes the new entry yet.
//!
//! **The oldest snapshot** is the oldest view in use. The index drops the versions that neither this view nor
//! a later one can see. A view is in use from before its sequence is read until its last read ends. A reader
//! need not register its view: it may read first and compare with [`Index::oldest_snapshot`] afterwards. If
//! the oldest snapshot has passed its view, the reader must discard the result and retry with a new view.
//!
//! **Garbage.** Replaced versions and tombstones wait in the *garbage queue* until no view can see them. The
//! index then reports them as *dropped*, so that compaction can free their space. Three more operations run
//! beside the commits:
//!
//! - The index *reaps* an expired key: it takes the key out of the count of live keys.
//! - Maintenance *sweeps* a deleted range or a dropped namespace: it removes their keys from the hash index.
//! - Compaction *relocates* an entry that it has moved: it gives the new address to both indexes.
//!
//! **Checkpoints** ([`checkpoint`]) hold the index of one moment, so that an open reads only the log written
//! since. Without a checkpoint, an open [rebuilds](rebuild) the index.
//!
//! **Locks.**
//!
//! - The *writer lock*, `writer`, comes first. It allows one mutation at a time.
//! - Inside it comes the lock of the ordered index, or of a *collision bucket*, which holds the keys of a
//!   hash that too many keys share.
//! - The lock of the live keys is taken alone or inside `writer`.
//! - A lookup takes only the lock of a collision bucket.
//! - A scan takes two locks of the ordered index: for the write buffer of unsorted records, and for the
//!   *empty spans*, the cached ranges without a live key. It skips each lock if that part is empty.

mod apply;
mod binary_search;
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

pub(crate) use checkpoint::{FrozenIndex, FrozenRuns, IndexParts};
pub(crate) use entries::{Entries, Entry, LogReader, Rank};
pub use expiry::entry_size;
pub(crate) use expiry::{Sizes, size_in};
pub(crate) use gc::{DeletedTotals, RangeTombstone, RangeTombstoneSet, SpanSet};
pub(crate) use hash::Probe;
pub(crate) use hash::{
    BucketEntry, PageBuilder, Pages, SlotChange, TableHeader, changed_page, joined_changes, pages_in,
};
pub(crate) use key::{Change, IndexKey, KeyBuffer};
pub(crate) use lookup_fast_path::{PendingLookup, UserKey, are_equal};
pub(crate) use ordered::{Direction, LONG_KEY_BYTES, Run, Runs, sort_positions};
pub(crate) use rebuild::{ScannedEntries, ScannedEntry};
pub(crate) use relocate::Move;
pub(crate) use resolve::{PreviousVersion, Repeats, Revisions};
pub(crate) use scan::NewestVersions;
pub(crate) use sort::{Item, Sorter};
pub(crate) use state::Index;
pub(crate) use version::{CommitPosition, Extent, Version, VersionKind, View};
pub(crate) use versions_page::VersionsPage;
pub(crate) use visibility::Visibility;
