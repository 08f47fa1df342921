//! Scans of the ordered index: the live entries of a view, and all versions of each key.
//!
//! Invariant: a scan returns each key once and in order, even during compactions and merges.
//!
//! A scan may hold segments that compaction has removed since. It must not take a long key from those: the cursor
//! finds long keys in the current segments, so it may have passed over the removed tombstone of that key.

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
        let mut live = LiveVisitor {
            entries: &self.entries,
            reader: self.entries.reader(),
            view,
            range_deletes,
            visit,
            is_decided: false,
            last: None,
            reached: None,
        };
        self.ordered(space).walk(Some(&view), (lower, upper), direction, &self.keys_of(space), &mut live);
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
        let mut group = KeyVisitor {
            entries: &self.entries,
            reader: self.entries.reader(),
            visit,
            addresses: Vec::new(),
            key: Vec::new(),
            has_key: false,
            shown: None,
        };
        self.ordered(space).walk(view, bounds, direction, keys, &mut group);
        let _ = group.show();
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

/// Whether the view certainly does not include the version at `address`. Reads the entry only if its segment is compacted
/// and ends after the view, or if the reader lacks that segment.
fn is_too_new(entries: &impl Entries, reader: &impl LogReader, address: Address, view: View) -> bool {
    match reader.latest_position(address) {
        Some(latest) if view.includes(latest) => false,
        Some(CommitPosition::Offset(_)) => true,
        _ => {
            entries.show(address, |entry| !entry.is_damaged && !view.includes(entry.commit_position))
                == Some(true)
        }
    }
}

/// The visitor that passes on the live entries of a view.
struct LiveVisitor<'a, E, L, V> {
    entries: &'a E,
    reader: L,
    view: View,
    range_deletes: RangeTombstoneSet,
    visit: V,
    /// Whether the visible version of the current key was found.
    is_decided: bool,
    /// The address of the last decided version, if the log reader has it. Its key then need not be copied.
    last: Option<Address>,
    /// The key of the last decided version, if `last` is `None`.
    reached: Option<Vec<u8>>,
}

impl<E: Entries, L: LogReader, V: FnMut(Address, &Entry<'_>) -> ControlFlow<()>> LiveVisitor<'_, E, L, V> {
    /// The slow path of [`Visitor::version`], for entries that are not plain or that the log reader lacks.
    #[cold]
    fn version_slow_path(&mut self, Row { address, is_tombstone, .. }: Row) -> Visited {
        if !self.reader.is_current() {
            self.copy_reached();
            self.reader.renew();
        }
        let Self { entries, view, range_deletes, visit, is_decided, last, reached, .. } = self;
        let mut seen = Visited::Continue;
        let flow = entries.show(address, |entry| {
            let visibility = entry.visibility(*view, range_deletes);
            if visibility == Visibility::TooNew {
                seen = Visited::TooNew;
                return ControlFlow::Continue(());
            }
            *is_decided = true;
            if !entry.is_damaged {
                *last = None;
                copy_key(reached, entry.key);
            }
            // The index remembers that a damaged entry was a tombstone.
            let was_tombstone = entry.is_damaged && is_tombstone;
            if visibility == Visibility::Live && !was_tombstone {
                visit(address, entry)
            } else {
                // The key of a damaged tombstone is unknown.
                seen = if entry.is_damaged { Visited::Continue } else { Visited::Dead };
                ControlFlow::Continue(())
            }
        });
        match flow {
            None => Visited::Missing,
            Some(ControlFlow::Continue(())) => seen,
            Some(ControlFlow::Break(())) => Visited::Stop,
        }
    }

    /// Copies the last decided key, before the log reader is renewed or the key is returned.
    fn copy_reached(&mut self) {
        if let Some(entry) = self.last.take().and_then(|last| self.reader.plain(last)) {
            copy_key(&mut self.reached, entry.key);
        }
    }
}

fn copy_key(reached: &mut Option<Vec<u8>>, key: &[u8]) {
    let reached = reached.get_or_insert_default();
    reached.clear();
    reached.extend_from_slice(key);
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
        self.last = Some(address);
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

    fn reached(&mut self) -> Option<&[u8]> {
        self.is_decided = false;
        self.copy_reached();
        self.reached.as_deref()
    }
}

/// The visitor that collects the versions of each key.
struct KeyVisitor<'a, E, L, V: ?Sized> {
    entries: &'a E,
    reader: L,
    visit: &'a mut V,
    addresses: Vec<Address>,
    /// The key, once one of its versions was readable.
    key: Vec<u8>,
    has_key: bool,
    /// The last key that was passed to `visit`.
    shown: Option<Vec<u8>>,
}

impl<E, L, V: FnMut(&[u8], &[Address]) -> ControlFlow<()> + ?Sized> KeyVisitor<'_, E, L, V> {
    /// Passes the collected versions to `visit`, if there are any.
    fn show(&mut self) -> ControlFlow<()> {
        if self.addresses.is_empty() {
            return ControlFlow::Continue(());
        }
        let flow = (self.visit)(&self.key, &self.addresses);
        self.addresses.clear();
        if std::mem::take(&mut self.has_key) {
            std::mem::swap(self.shown.get_or_insert_default(), &mut self.key);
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
        if is_new_key && self.show().is_break() {
            return Visited::Stop;
        }
        let Self { entries, addresses, key, has_key, .. } = self;
        let seen = entries.show(address, |entry| {
            if !*has_key && !entry.is_damaged {
                key.clear();
                key.extend_from_slice(entry.key);
                *has_key = true;
            }
        });
        if seen.is_none() {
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

    fn reached(&mut self) -> Option<&[u8]> {
        self.addresses.clear();
        self.key.clear();
        self.has_key = false;
        self.shown.as_deref()
    }
}
