//! Point reads, in any keyspace, now or in a snapshot.
//!
//! The fast path reads only the newest entry of a key, and takes no lock. It answers if the view
//! sees that entry and the value lies in one piece. The general path (`lookup.rs`) answers everything else:
//! older versions, expired keys, long values, several entries with one hash, and damage.
//!
//! Invariant: a read without a snapshot returns a state that was published at some moment during the call.
//! The fast path holds the segment table while it lends a value, so a compaction cannot unmap the bytes.

use std::ops::ControlFlow::{Break, Continue};

use super::entry::EntryInfo;
use super::lookup::{Hit, Target};
use super::snapshot::PinnedView;
use super::value_reader::ValueReader;
use crate::env::will_read_entry;
use crate::error::Result;
use crate::format::address::Address;
use crate::format::keyspace::Keyspace;
use crate::index::{
    Entry, LogReader, Newest, PendingLookup, RangeTombstoneSet, VersionKind, View, Visibility,
};
use crate::log::payload::MappedValue;
use crate::numbers::{Sequence, Timestamp};
use crate::state::store_state::StoreState;
use crate::value::Value;

/// How many keys to look up together: a few more than the cache misses that a processor can overlap.
const TOGETHER: usize = 32;

/// Reads single keys of one keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PointReader<'a> {
    state: &'a StoreState,
    keyspace: Keyspace,
    /// A pinned view; `None` for the published state.
    view: Option<&'a View>,
}

/// A verified value.
#[derive(Debug)]
enum Found<'a> {
    Borrowed(MappedValue<'a>, &'a [u8]),
    Owned(Value),
}

impl Found<'_> {
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Borrowed(_, bytes) => bytes,
            Self::Owned(value) => value,
        }
    }

    #[inline]
    fn into_value(self) -> Value {
        match self {
            Self::Borrowed(place, _) => Value::new(place.map, place.start, place.length),
            Self::Owned(value) => value,
        }
    }
}

impl<'a> PointReader<'a> {
    /// Reads the published state.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn now(state: &'a StoreState, keyspace: Keyspace) -> Self {
        Self { state, keyspace, view: None }
    }

    /// Reads a pinned view.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn at(pinned: &'a PinnedView) -> Self {
        Self { state: &pinned.state, keyspace: pinned.keyspace, view: Some(&pinned.view) }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get(self, target: Target<'_>) -> Result<Option<Value>> {
        self.read_one(target, |found| found.into_value())
    }

    /// Whether a hash-only entry may be newer than the entry of the target's key.
    #[cfg_attr(optimized, inline(always))]
    fn may_be_shadowed(self, target: Target<'_>) -> bool {
        matches!(target, Target::KeyOrHash(_)) && self.state.index.has_seen_hash_only()
    }

    /// Lends the value of `key` to `read`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn with_value<R>(self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        self.read_one(Target::Key(key), |found| read(found.bytes()))
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn contains(self, target: Target<'_>) -> Result<bool> {
        let (index, hash, before) = (&self.state.index, target.hash(), self.sequence_for(target));
        let (range_deletes, log) = (index.range_tombstones(), index.one_shot_reader());
        let newest = match target {
            _ if !self.keyspace.is_own() => Newest::Unsure,
            Target::Key(key) | Target::KeyOrHash(key) => index.any_plain(Some(key), hash, &log),
            Target::Hash(_) => index.any_plain(None, hash, &log),
        };
        let exists = match newest {
            Newest::Absent => Some(false),
            Newest::Plain(_, entry) => self.key_exists(&entry, &range_deletes),
            Newest::Unsure => self.with_newest(target, hash, |_, exists| exists).unwrap_or(Some(false)),
        };
        let Some(exists) = exists.filter(|_| before == self.sequence_for(target)) else {
            return self.contains_any(target);
        };
        // Checked last, because a close may have released the index meanwhile.
        self.state.lifecycle.check_open().map(|()| exists)
    }

    /// An unreadable entry may be a tombstone or belong to another key, so it gives the error of its read.
    #[cold]
    fn contains_any(self, target: Target<'_>) -> Result<bool> {
        let check =
            |hit: &Hit| if hit.version.is_readable() { Ok(()) } else { self.state.payload_of(hit).map(drop) };
        Ok(self.general_path(target, check)?.is_some())
    }

    /// The length of the newest value of `key`, visible or not. The value is not read.
    pub(crate) fn length_hint(self, key: &[u8]) -> Result<u64> {
        let target = Target::Key(key);
        match self.with_newest(target, target.hash(), |entry, _| entry?.value?.length_hint()) {
            None => Ok(0),
            Some(Some(length)) => Ok(length),
            Some(None) => Ok(self.info(target)?.map_or(0, |info| info.length)),
        }
    }

    /// The values of the targets of `items`, in their order.
    pub(crate) fn get_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
    ) -> Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(items.len());
        Self::read_many(pinned, items, target_of, |found| values.push(found.map(Found::into_value)))?;
        Ok(values)
    }

    /// Lends the value of each key to `read`, in order.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        pinned: &'a PinnedView,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        Self::read_many(
            pinned,
            keys,
            |key| Target::Key(key.as_ref()),
            |found| read(found.as_ref().map(Found::bytes)),
        )
    }

    /// A value, by the general path.
    pub(crate) fn value(self, target: Target<'_>) -> Result<Option<Value>> {
        self.general_path(target, |hit| self.state.value_of(hit))
    }

    pub(crate) fn info(self, target: Target<'_>) -> Result<Option<EntryInfo>> {
        self.general_path(target, |hit| self.state.info_of(hit))
    }

    /// The deadline of a live key. Unlike [`Self::info`], this searches no frame.
    pub(crate) fn deadline(self, key: &[u8]) -> Result<Option<Timestamp>> {
        let (index, target) = (&self.state.index, Target::Key(key));
        {
            let (range_deletes, log) = (index.range_tombstones(), index.one_shot_reader());
            // A plain entry has no deadline.
            if let Newest::Plain(_, entry) = self.newest_plain(target, target.hash(), &log, |_| ())
                && self.key_exists(&entry, &range_deletes).is_some()
            {
                return self.state.lifecycle.check_open().map(|()| None);
            }
        }
        let deadline_of = |hit: &Hit| {
            if !hit.version.is_readable() {
                self.state.payload_of(hit)?;
            }
            Ok(hit.version.deadline())
        };
        Ok(self.general_path(target, deadline_of)?.flatten())
    }

    pub(crate) fn value_reader(self, key: &[u8]) -> Result<Option<ValueReader>> {
        self.general_path(Target::Key(key), |hit| Ok(ValueReader::new(self.state.payload_of(hit)?)))
    }

    /// Looks up a target, and calls `read` while the segment of its entry exists.
    pub(crate) fn general_path<T>(
        self,
        target: Target<'_>,
        read: impl Fn(&Hit) -> Result<T>,
    ) -> Result<Option<T>> {
        self.state.read_with_retry(|| Ok(self.look_up(target)), read)
    }

    fn look_up(self, target: Target<'_>) -> Option<Hit> {
        match self.view {
            Some(view) => self.state.look_up(self.keyspace, target, *view),
            None => self.state.look_up_now(self.keyspace, target),
        }
    }

    /// The fast path. Its inlined beginning answers for a plain entry: a value of the store's own keyspace
    /// without a deadline.
    #[cfg_attr(optimized, inline(always))]
    fn read_one<R>(self, target: Target<'_>, read: impl FnOnce(Found<'_>) -> R) -> Result<Option<R>> {
        self.state.lifecycle.check_open()?;
        let (index, hash, before) = (&self.state.index, target.hash(), self.sequence_for(target));
        {
            let (range_deletes, log) = (index.range_tombstones(), index.one_shot_reader());
            match self.newest_plain(target, hash, &log, |address| self.ask_disk_for(address)) {
                Newest::Absent => return self.absent(),
                Newest::Plain(_, entry) => {
                    if let Some(found) = self.live_value(&entry, &range_deletes)
                        && before == self.sequence_for(target)
                    {
                        return Ok(Some(read(found)));
                    }
                }
                Newest::Unsure => {}
            }
        }
        Self::read_any(self.state, self.keyspace, self.view, target, hash, read)
    }

    #[cfg_attr(optimized, inline(always))]
    fn newest_plain<'l>(
        self,
        target: Target<'_>,
        hash: u64,
        log: &'l impl LogReader,
        on_address: impl FnOnce(Address),
    ) -> Newest<'l> {
        let index = &self.state.index;
        match target {
            _ if !self.keyspace.is_own() || self.may_be_shadowed(target) => Newest::Unsure,
            Target::Key(key) | Target::KeyOrHash(key) => index.newest_plain_with(key, hash, log, on_address),
            Target::Hash(_) => index.only_plain_with(hash, log, on_address),
        }
    }

    /// The published sequence, for a read by hash without a pinned view. Such a read looks at several slots one
    /// after the other, so the fast path answers only if no commit was published meanwhile.
    #[cfg_attr(optimized, inline(always))]
    fn sequence_for(self, target: Target<'_>) -> Option<Sequence> {
        let is_by_hash = matches!(target, Target::Hash(_)) || self.may_be_shadowed(target);
        (is_by_hash && self.view.is_none()).then(|| self.state.published.sequence())
    }

    /// Continues the fast path for a newest entry of any kind, and then takes the general path. It gets the fields
    /// of the reader one by one, so that the inlined caller can keep them in registers.
    #[cold]
    fn read_any<R>(
        state: &'a StoreState,
        keyspace: Keyspace,
        view: Option<&'a View>,
        target: Target<'_>,
        hash: u64,
        read: impl FnOnce(Found<'_>) -> R,
    ) -> Result<Option<R>> {
        let reader = Self { state, keyspace, view };
        let before = reader.sequence_for(target);
        let mut read = Some(read);
        let mut once = |found: Found<'_>| read.take().map(|read| read(found));
        // `Break` has the answer.
        let answer = reader.with_newest(target, hash, |entry, exists| match exists {
            _ if before != reader.sequence_for(target) => Continue(()),
            Some(true) if let Some(found) = entry.and_then(|entry| reader.verified(entry)) => {
                Break(once(found))
            }
            Some(false) => Break(None),
            Some(true) | None => Continue(()),
        });
        match answer {
            None => reader.absent(),
            Some(Break(answer)) => Ok(answer),
            Some(Continue(())) => Ok(reader.value(target)?.and_then(|value| once(Found::Owned(value)))),
        }
    }

    /// Looks up a few targets at a time in three passes (slots, entries, values), so that their cache misses
    /// overlap.
    fn read_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
        mut each: impl FnMut(Option<Found<'_>>),
    ) -> Result<()> {
        let reader = Self::at(pinned);
        reader.state.lifecycle.check_open()?;
        let one_by_one = |target: Target<'_>| reader.get(target).map(|value| value.map(Found::Owned));
        if !reader.keyspace.is_own() {
            return items.iter().try_for_each(|item| one_by_one(target_of(item)).map(&mut each));
        }
        let index = &reader.state.index;
        let (range_deletes, mut log) = (index.range_tombstones(), index.reader());
        let mut lookups = [PendingLookup::default(); TOGETHER];
        for items in items.chunks(TOGETHER) {
            if !log.is_current() {
                log.renew();
            }
            for (lookup, item) in lookups.iter_mut().zip(items) {
                *lookup = index.begin(target_of(item).hash());
            }
            lookups.iter_mut().take(items.len()).for_each(|lookup| index.prefetch_entry(lookup, &mut log));
            for (target, lookup) in items.iter().map(&target_of).zip(&lookups) {
                let newest = match target {
                    _ if reader.may_be_shadowed(target) => Newest::Unsure,
                    Target::Key(key) | Target::KeyOrHash(key) => index.finish(lookup, key, &log),
                    Target::Hash(_) => index.finish_by_hash(lookup, &log),
                };
                match newest {
                    Newest::Plain(_, entry)
                        if let Some(found) = reader.live_value(&entry, &range_deletes) =>
                    {
                        each(Some(found))
                    }
                    Newest::Absent => each(reader.absent()?),
                    Newest::Plain(..) | Newest::Unsure => each(one_by_one(target)?),
                }
            }
        }
        Ok(())
    }

    /// Calls `read` with the newest entry of a target, and with whether the target exists. Each is `None` if the
    /// general path must decide. Returns `None` if the target has no entry.
    #[cfg_attr(optimized, inline(always))]
    fn with_newest<T>(
        self,
        target: Target<'_>,
        hash: u64,
        mut read: impl FnMut(Option<&Entry<'_>>, Option<bool>) -> T,
    ) -> Option<T> {
        let Self { state, keyspace, .. } = self;
        let (hash, range_deletes) = (keyspace.mixed(hash), state.index.range_tombstones());
        let mut see = |entry: &Entry<'_>| {
            // Checked after the entry: if the namespace exists now, it existed then.
            let has_keyspace =
                || keyspace.is_own() || state.namespaces.is_visible(keyspace, self.timeless_view());
            let exists = self.key_exists(entry, &range_deletes).filter(|exists| match target {
                Target::Key(_) => true,
                // A hash-only entry may stand in for a deleted key.
                Target::KeyOrHash(_) => *exists,
                Target::Hash(_) => {
                    [keyspace.keys(), keyspace.hashes()].contains(&entry.space)
                        && entry.space.keyspace(entry.key) == keyspace
                }
            });
            read(Some(entry), exists.filter(|_| has_keyspace()))
        };
        let seen = match target {
            Target::KeyOrHash(key) if self.may_be_shadowed(target) => {
                let answers = |entry: &Entry<'_>| {
                    entry.is(keyspace.keys(), &keyspace.full(key))
                        || (entry.space == keyspace.hashes() && entry.space.keyspace(entry.key) == keyspace)
                };
                state.index.see_only(hash, |entry| answers(entry).then(|| see(entry))).flatten()
            }
            Target::Key(key) | Target::KeyOrHash(key) => {
                state.index.see_newest_fast(keyspace.keys(), &keyspace.full(key), hash, &mut see)
            }
            Target::Hash(_) => state.index.see_only(hash, &mut see),
        };
        if matches!(target, Target::Key(_)) { seen } else { seen.or_else(|| Some(read(None, None))) }
    }

    /// Whether a key exists, by its newest entry; `None` if the general path must decide. The caller must take
    /// `range_deletes` before it looks up the entry.
    #[cfg_attr(optimized, inline(always))]
    fn key_exists(self, entry: &Entry<'_>, range_deletes: &RangeTombstoneSet) -> Option<bool> {
        if entry.is_damaged {
            return None;
        }
        // The published state is read only after the entry was found. If it includes the entry, the entry was
        // published and the newest of its key at some moment of the call.
        let now = || self.view.map_or_else(|| self.state.time.now(), |view| view.time);
        match entry.visibility_at(self.timeless_view(), range_deletes, now) {
            Visibility::Live => Some(true),
            Visibility::Dead if entry.kind == VersionKind::Tombstone => Some(false),
            // A put may have replaced the entry before it expired, or in the commit that deleted its range.
            Visibility::Dead | Visibility::TooNew => None,
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn live_value<'e>(self, entry: &Entry<'e>, range_deletes: &RangeTombstoneSet) -> Option<Found<'e>> {
        if self.key_exists(entry, range_deletes)? { self.verified(entry) } else { None }
    }

    /// Reports a key without an entry, unless the index was released or lost meanwhile.
    #[cfg_attr(optimized, inline(always))]
    fn absent<R>(self) -> Result<Option<R>> {
        self.state.lifecycle.check_open().map(|()| None)
    }

    /// The view of the read. Its time has no meaning.
    #[cfg_attr(optimized, inline(always))]
    fn timeless_view(self) -> View {
        if let Some(view) = self.view {
            return *view;
        }
        let (sequence, tail) = self.state.published.both();
        View { sequence, tail, ..View::default() }
    }

    /// The value of an entry, if it lies in one piece and passes its checksum.
    #[cfg_attr(optimized, inline(always))]
    fn verified<'e>(self, entry: &Entry<'e>) -> Option<Found<'e>> {
        let place = entry.value?;
        if place.is_compressed {
            std::hint::cold_path();
            let alignment = self.state.log.identity.alignment.bytes();
            return place.to_value(self.state.options.verify_reads, alignment).map(Found::Owned);
        }
        Some(Found::Borrowed(place, place.verified(self.state.options.verify_reads)?))
    }

    /// Asks for all pages of an entry at once, if this thread reads from a disk.
    #[cfg_attr(optimized, inline(always))]
    fn ask_disk_for(self, address: Address) {
        will_read_entry(|length| {
            let table = self.state.log.segments.now();
            let segment = table.in_slot(address.segment_slot())?;
            segment.before_cold_read(address.offset());
            // Small pages would keep the preload from using a huge one.
            if address.offset() < segment.covered_end() && segment.expects_preload() {
                return None;
            }
            let bytes = segment.kept_map()?.slice(address.offset(), length as u64)?;
            Some(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr())
        });
    }
}
