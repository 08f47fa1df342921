//! The in-memory index: where the versions of every key stand in the log.
//!
//! [`Index`] is the face that the store uses. Behind it are two parts. The [slot table](slots) answers "where is the
//! newest version of this key" and "which keys have this hash", in one or two cache misses and without a lock. The
//! [ordered index](ordered) holds every version that some view can still see, in key order. Neither holds keys: they
//! hold [addresses](crate::format::address), and read keys in the log through [`Entries`]. A version is found again by its place among
//! the versions of its key, never by a link between entries, because compaction moves entries.
//!
//! **Views.** A reader reads at a [`View`]: the published end of the log and a store time. The store applies
//! every entry before it publishes it. So if a reader finds an entry before the end of its view, that entry
//! is the answer. If it finds a later entry, it searches the ordered index for older ones. The writer can
//! therefore update the two parts in turn, the ordered index first. A reader in between finds the older entry
//! in the slot table, which is correct for its view.
//!
//! **Horizon.** What no view in use can see is dropped. The horizon is the oldest view in use, and a view is in use
//! from before its sequence is read until the last answer at it was taken. A reader that would rather not register
//! its view may read first and compare with [`Index::horizon`] afterwards: if the horizon has passed its view, the
//! answer is void and it starts again with a new view.
//!
//! **Checkpoints** ([`image`]) hold the index of one moment, so that an open reads only the log written
//! since.
//!
//! **Locks**, in the order in which they are taken: `writer` (one mutation at a time), then the lock of a crowd or the one
//! inside the ordered index; `accounts` is taken alone or within `writer`. Readers take the lock of a crowd, where there is one, and no other.

mod apply;
mod checkpoint;
mod collect;
mod entries;
mod expiry;
mod gc;
mod hash;
mod key;
mod lookup;
mod memory;
mod ordered;
mod quick_look;
mod reap;
mod rebuild;
mod relocate;
mod resolve;
mod scan;
mod scan_fast_path;
mod state;
mod sweep;
mod system;
#[cfg(all(test, not(loom)))]
mod tests;
mod version;
mod visibility;

pub(crate) use checkpoint::{IndexImage, IndexParts, SlotGroups, groups_of};
pub(crate) use entries::{Entries, Entry, Look, Rank};
pub(crate) use gc::{Hidden, Losses, RangeTombstone};
pub(crate) use hash::Crowded;
pub(crate) use key::{Change, Name, Spelled};
pub(crate) use ordered::{Direction, Item, KeyPiece, Run, RunShape, Sorter};
pub(crate) use quick_look::{Begun, Newest};
pub(crate) use rebuild::{Met, MetEntries};
pub(crate) use resolve::Before;
pub(crate) use scan_fast_path::NewestVersions;
pub(crate) use state::Index;
pub(crate) use version::{Born, Extent, Version, VersionKind, View};
pub(crate) use visibility::Visibility;
