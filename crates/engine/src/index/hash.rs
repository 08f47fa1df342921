//! The hash index: a hash table from the 64-bit hash of a key to the address of its newest entry. It takes
//! about fourteen bytes for each key.
//!
//! The table never sees keys. An *entry* of the table fills one slot with an address and a few bits of the
//! hash, the *fingerprint*. The caller reads the log at that address and compares the key. The callers ensure
//! that only one thread writes at a time. Any number of threads read, without a lock and without writing to
//! shared memory.
//!
//! **Layout.** A hash is mixed with the [`secret`] of the store, and then divided:
//!
//! - The top bits choose a [`page`] of 4 KiB, by linear hashing (Litwin 1980). The [`state`] says how many
//!   bits.
//! - The next 12 bits are the fingerprint in the [`slot`]. About one lookup in seventy reads the entry of
//!   another key.
//! - The lowest six bits choose the *home line* among the 64 *lines* of the page. A line is a cache line of
//!   eight slots. If it is full, the entry goes into one of the next lines, wrapping around.
//!
//! Each home line has a small [`filter`], with which the fast paths rule out most absent keys.
//!
//! Sixteen pages form a *group*. The table allocates whole groups, which never move ([`directory`]).
//!
//! **Growth.** The table [`split`]s one page at a time, in order. That takes a few microseconds about every
//! sixty insertions, so growth causes no pause. A split takes the deciding bit from the fingerprint. It reads
//! the log only for entries whose fingerprints are used up, and for the few that are too far from their home
//! line to store that distance. A *round* splits every page once, and so doubles the table. It begins at a
//! load factor of 0.72. It ends when the last unsplit page has reached 0.84, and all pages are then at 0.42.
//!
//! **Probing.** The last slot of a line is filled last and emptied first. A line is *closed* if that slot is
//! not empty, and a lookup continues past closed lines only. If a removal frees the last slot while an entry
//! further on still depends on it, the slot is marked as *deleted* instead.
//!
//! **Why a reader misses nothing.** Call an entry *present* if it is in the table during a whole lookup, even
//! if its address is replaced. The lookup must find it.
//!
//! 1. Outside of splits, an entry keeps its line. It may move once, from the last slot of the line to a lower
//!    one. A replacement is one store to its slot. A move first stores the entry in the lower slot, and then
//!    clears the last slot. A lookup loads the last slot first. If the entry has left it, that load acquires
//!    the store to the lower slot, which is loaded later. So the lookup sees the entry, perhaps twice.
//! 2. A lookup continues past a line if its last slot is not empty. That was true for all lines between the
//!    home of an entry and its own line at its insertion. A last slot becomes empty only when no remaining
//!    entry has passed its line; until then it is marked as deleted. So a lookup always reaches a present
//!    entry.
//! 3. A split of page p creates page q in four steps. First, it copies the moving entries into q, which no
//!    reader uses yet. Second, it stores the state "p is being split". Third, it rewrites p slot by slot: the
//!    remaining entries change their fingerprints and follow rule 1, and the other slots become free as
//!    rule 2 says. Fourth, it stores the state "p is split".
//!    - From the state "p is being split" on, a lookup of a moving hash reads q. The load of the state
//!      acquires the stores to q.
//!    - Between the two states, a lookup of a remaining hash reads p, and accepts both the old and the new
//!      fingerprint.
//!    - An earlier lookup may read p while it is rewritten. Slots are stored with `Release` and loaded with
//!      `Acquire`. So a lookup that has loaded a rewritten slot sees the new state when it reloads the state.
//!      A miss therefore counts only if the state still sends the hash to the same place; otherwise the
//!      lookup starts again. A lookup that has loaded no rewritten slot has seen p as it was.
//!
//! No lookup waits for the writer. It starts again only when a split of its own page begins or ends, and the
//! table doubles between two splits of that page.
//!
//! A result may be stale at once, but it was the entry of its key at some time during the lookup. If a caller
//! removes a key and sets it again, a lookup in between may find it absent. To avoid that, the caller
//! replaces the entry.
//!
//! **Checkpoints.** Lookups read the pages of a checkpoint in place ([`mapped`]). The writer copies a page
//! into memory before it changes it. So a lookup that finds no copy reads a page that has not
//! changed since the checkpoint. While a checkpoint is written, [`freeze`] preserves the old contents of the
//! changed pages. A delta saves only the [`changes`] since the open.
//!
//! **Collisions.** No split can separate keys with the same 64-bit hash. The table holds sixteen of them, and
//! answers [`Set::Overflow`] for the next. The caller then moves them to the collision [`buckets`].

mod buckets;
mod changes;
mod chunks;
mod directory;
mod encoding;
mod filter;
mod freeze;
mod mapped;
mod page;
mod page_builder;
mod secret;
mod slot;
mod split;
mod state;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use buckets::{Bucket, BucketEntry, CollisionBuckets};
pub(crate) use changes::{SlotChange, changed_page, joined_changes};
pub(crate) use encoding::{TableHeader, pages_in};
pub(crate) use mapped::Pages;
pub(crate) use page_builder::PageBuilder;
pub(crate) use table::SlotHint;
pub(crate) use table::{PendingProbe, Probe, Set, SlotTable};
