//! Scans of the ordered index.
//!
//! | function | yields |
//! | --- | --- |
//! | [`Index::scan`] | the live entries of a view |
//! | [`Index::each`] | each key with the addresses of all its versions, for sweeps and compaction |
//! | [`keys`] | the live keys without their values, mostly without a read of the log |
//! | [`fast_path`] | the address of the newest version of each key |
//!
//! The first two start a *walk*, which passes the versions in the range to a *visitor*: in key order, and
//! for each key newest first. For a view, the first version that is not too new *decides* the key. If a merge
//! and a compaction make the walk start again, it resumes after the last key that the visitor has finished.
//!
//! Invariant: a scan returns each key once and in order, even during compactions and merges.
//!
//! A scan reads entries through a *log reader*, which keeps its segments readable even after compaction has
//! removed them. The scan must not return a long key from such a segment. The walk reads the end of a long
//! key from the segments that still exist. If compaction has removed a value and its tombstone, the walk
//! cannot tell that both have the same key, and may skip the tombstone. The log reader would still show the
//! value, and the deleted key would reappear.

mod fast_path;
mod keys;

use std::ops::{Bound, ControlFlow};

pub(crate) use self::fast_path::NewestVersions;
use super::entries::{Entries, Entry, LogReader};
use super::gc::RangeTombstoneSet;
use super::ordered::{Direction, LONG_KEY_BYTES, Row, Step, Visited, Visitor};
use super::state::Index;
use super::version::{CommitPosition, Version, View};
use super::visibility::Visibility;
use crate::format::address::Address;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;

/// A callback that receives a key and the addresses of its versions, newest first. The key is `""` if no
/// version is readable.
pub(super) type VisitKey<'a> = dyn FnMut(&[u8], &[Address]) -> ControlFlow<()> + 'a;

impl<E: Entries> Index<E> {
    /// Calls `visit` with the live entries of a view between the bounds, in key order, until it breaks.
    pub(crate) fn scan(
        &self,
        space: Space,
        (lower, upper): (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
        direction: Direction,
        visit: impl FnMut(Address, &Entry<'_>) -> ControlFlow<()>,
    ) {
        // Take the range tombstones before the runs: a sweep removes the hidden versions first, and then the
        // tombstone.
        let range_deletes = self.range_tombstones().for_scan(space, (lower, upper), view);
        let mut visitor = LiveVisitor {
            entries: &self.entries,
            reader: self.entries.reader(),
            view,
            range_deletes,
            visit,
            is_decided: false,
            last_address: None,
            last_key: None,
        };
        self.ordered(space).walk(Some(&view), (lower, upper), direction, &self.keys_of(space), &mut visitor);
        self.wake_merger_if_requested(space);
    }

    /// Whether a view may see a hash-only entry in a keyspace. Costs one seek.
    pub(crate) fn may_have_hash_only(&self, keyspace: Keyspace, view: View) -> bool {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let mut is_found = false;
        self.each(keyspace.hashes(), Some(&view), bounds, Direction::Forward, &mut |_, _| {
            is_found = true;
            ControlFlow::Break(())
        });
        is_found
    }

    /// Calls `visit` with the live hash-only entries of a keyspace.
    pub(crate) fn scan_hash_only(&self, keyspace: Keyspace, view: View, mut visit: impl FnMut(&Version)) {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let space = keyspace.hashes();
        self.each(space, Some(&view), bounds, Direction::Forward, &mut |key, addresses| {
            // Range deletes do not affect hash-only entries.
            if let Some(version) = self.row((space, key), addresses, view, &RangeTombstoneSet::default()) {
                visit(&version);
            }
            ControlFlow::Continue(())
        });
    }

    /// Calls `visit` with each key between the bounds and the addresses of its versions, newest first, until
    /// it breaks. With a view, it skips the runs that the view does not need.
    pub(super) fn each(
        &self,
        space: Space,
        view: Option<&View>,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
        visit: &mut VisitKey<'_>,
    ) {
        let keys = &self.keys_of(space);
        let mut visitor = KeyVisitor {
            entries: &self.entries,
            reader: self.entries.reader(),
            visit,
            addresses: Vec::new(),
            key: Vec::new(),
            has_key: false,
            last_finished: None,
        };
        self.ordered(space).walk(view, bounds, direction, keys, &mut visitor);
        // No further key follows that would finish the last key.
        let _ = visitor.finish_key();
    }

    /// Estimates the number of keys between the bounds. Older versions and recently deleted keys count too.
    /// Costs a few seeks, whatever the size of the range.
    pub(crate) fn count_about(&self, space: Space, (lower, upper): (Bound<&[u8]>, Bound<&[u8]>)) -> u64 {
        let count = self.ordered(space).count_between((lower, upper), &self.keys_of(space));
        u64::try_from(count).expect("lengths are at most 64 bits")
    }

    /// At most `parts - 1` ascending keys that divide the range into about equal parts.
    pub(crate) fn dividers(
        &self,
        space: Space,
        (lower, upper): (Bound<&[u8]>, Bound<&[u8]>),
        parts: usize,
    ) -> Vec<Vec<u8>> {
        self.ordered(space).dividers((lower, upper), parts, &self.keys_of(space))
    }
}

/// Whether the view certainly does not include the version at `address`. Reads the entry only if its address
/// does not tell.
fn is_too_new(entries: &impl Entries, reader: &impl LogReader, address: Address, view: View) -> bool {
    // In a log segment, this is the exact position. In a compacted segment, it is the last commit of that
    // segment.
    match reader.latest_position(address) {
        Some(latest) if view.includes(latest) => false,
        Some(CommitPosition::Offset(_)) => true,
        Some(CommitPosition::Sequence(_)) | None => entries
            .show(address, |entry| !entry.is_damaged && !view.includes(entry.commit_position))
            .unwrap_or(false),
    }
}

/// The visitor that passes on the live entries of a view.
struct LiveVisitor<'a, E, L, V> {
    /// Reads any entry from the current segments.
    entries: &'a E,
    /// Reads faster, but only *plain* entries: the tombstones and contiguous values of user keys. It holds
    /// the segments as of its creation or renewal.
    reader: L,
    view: View,
    range_deletes: RangeTombstoneSet,
    visit: V,
    /// Whether the visible version of the current key was found.
    is_decided: bool,
    /// The last decided version, if `reader` has it. A walk that starts again needs the key of that version.
    /// That is rare, so the key is copied only on demand.
    last_address: Option<Address>,
    /// The key of the last decided version, if `last_address` is `None`.
    last_key: Option<Vec<u8>>,
}

impl<E: Entries, L: LogReader, V: FnMut(Address, &Entry<'_>) -> ControlFlow<()>> LiveVisitor<'_, E, L, V> {
    /// The slow path of [`Visitor::version`], for entries that are not plain or that the log reader lacks.
    #[cold]
    fn version_slow_path(&mut self, Row { address, is_tombstone, .. }: Row) -> Visited {
        if !self.reader.is_current() {
            self.copy_last_key();
            self.reader.renew();
        }
        let Self { entries, view, range_deletes, visit, is_decided, last_address, last_key, .. } = self;
        let visited = entries.show(address, |entry| {
            let visibility = entry.visibility(*view, range_deletes);
            if visibility == Visibility::TooNew {
                return Visited::TooNew;
            }
            *is_decided = true;
            if !entry.is_damaged {
                *last_address = None;
                copy_key(last_key, entry.key);
            }
            // A damaged entry does not show its kind, but the row remembers a tombstone.
            let is_damaged_tombstone = entry.is_damaged && is_tombstone;
            if visibility == Visibility::Live && !is_damaged_tombstone {
                match visit(address, entry) {
                    ControlFlow::Continue(()) => Visited::Continue,
                    ControlFlow::Break(()) => Visited::Stop,
                }
            } else if entry.is_damaged {
                // The key is unknown, so the walk must not remember it as dead.
                Visited::Continue
            } else {
                Visited::Dead
            }
        });
        visited.unwrap_or(Visited::Missing)
    }

    /// Copies the last decided key, before the log reader is renewed or the key is returned.
    fn copy_last_key(&mut self) {
        if let Some(address) = self.last_address.take()
            && let Some(entry) = self.reader.plain(address)
        {
            copy_key(&mut self.last_key, entry.key);
        }
    }
}

/// Sets `target` to `key`, and reuses its allocation.
fn copy_key(target: &mut Option<Vec<u8>>, key: &[u8]) {
    let buffer = target.get_or_insert_default();
    buffer.clear();
    buffer.extend_from_slice(key);
}

impl<E: Entries, L: LogReader, V: FnMut(Address, &Entry<'_>) -> ControlFlow<()>> Visitor
    for LiveVisitor<'_, E, L, V>
{
    #[inline]
    fn version(&mut self, Step { row, is_new_key, .. }: Step<'_>) -> Visited {
        let address = row.address;
        if self.is_decided && !is_new_key {
            return Visited::Older;
        }
        self.is_decided = false;
        // A long key counts only if its segment still exists, because the walk may have missed its tombstone
        // otherwise.
        let is_trusted = |entry: &Entry<'_>| {
            entry.key.len() < LONG_KEY_BYTES || self.entries.show(address, |_| ()).is_some()
        };
        let Some(entry) = self.reader.plain(address).filter(is_trusted) else {
            return self.version_slow_path(row);
        };
        let visibility = entry.visibility(self.view, &self.range_deletes);
        if visibility == Visibility::TooNew {
            return Visited::TooNew;
        }
        self.is_decided = true;
        self.last_address = Some(address);
        if visibility == Visibility::Dead {
            return Visited::Dead;
        }
        match (self.visit)(address, &entry) {
            ControlFlow::Continue(()) => Visited::Continue,
            ControlFlow::Break(()) => Visited::Stop,
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn fetch(&mut self, address: Address) {
        self.reader.fetch(address);
    }

    fn is_too_new(&self, address: Address) -> bool {
        is_too_new(self.entries, &self.reader, address, self.view)
    }

    fn last_finished_key(&mut self) -> Option<&[u8]> {
        self.is_decided = false;
        self.copy_last_key();
        self.last_key.as_deref()
    }
}

/// The visitor that collects the versions of each key.
struct KeyVisitor<'a, E, L, V: ?Sized> {
    entries: &'a E,
    /// Serves only for prefetches.
    reader: L,
    visit: &'a mut V,
    /// The versions of the current key so far, newest first.
    addresses: Vec<Address>,
    /// The current key. It is empty until one of its versions was readable.
    key: Vec<u8>,
    /// Whether `key` was read. The empty key is a valid key too.
    has_key: bool,
    /// The last readable key that was passed to `visit`.
    last_finished: Option<Vec<u8>>,
}

impl<E, L, V: FnMut(&[u8], &[Address]) -> ControlFlow<()> + ?Sized> KeyVisitor<'_, E, L, V> {
    /// Passes the collected versions to `visit`, if there are any.
    fn finish_key(&mut self) -> ControlFlow<()> {
        if self.addresses.is_empty() {
            return ControlFlow::Continue(());
        }
        let flow = (self.visit)(&self.key, &self.addresses);
        self.addresses.clear();
        if self.has_key {
            self.has_key = false;
            // A swap reuses both allocations.
            std::mem::swap(self.last_finished.get_or_insert_default(), &mut self.key);
        }
        self.key.clear();
        flow
    }
}

impl<E: Entries, L: LogReader, V: FnMut(&[u8], &[Address]) -> ControlFlow<()> + ?Sized> Visitor
    for KeyVisitor<'_, E, L, V>
{
    fn version(&mut self, Step { row, is_new_key, .. }: Step<'_>) -> Visited {
        let address = row.address;
        if is_new_key {
            let flow = self.finish_key();
            if flow.is_break() {
                return Visited::Stop;
            }
        }
        let Self { entries, addresses, key, has_key, .. } = self;
        let found = entries.show(address, |entry| {
            if !*has_key && !entry.is_damaged {
                key.clear();
                key.extend_from_slice(entry.key);
                *has_key = true;
            }
        });
        if found.is_none() {
            return Visited::Missing;
        }
        addresses.push(address);
        Visited::Continue
    }

    fn fetch(&mut self, address: Address) {
        if !self.reader.is_current() {
            self.reader.renew();
        }
        self.reader.fetch(address);
    }

    fn last_finished_key(&mut self) -> Option<&[u8]> {
        self.addresses.clear();
        self.key.clear();
        self.has_key = false;
        self.last_finished.as_deref()
    }
}
