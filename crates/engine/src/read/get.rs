//! Point reads, in any keyspace, now or in a snapshot.
//!
//! The fast path reads only the newest entry of a key, and takes no lock. It answers if the view
//! sees that entry and the value lies in one piece. The general path (`lookup.rs`) answers everything else:
//! older versions, expired keys, long values, lookups by hash, and damage.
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
use crate::format::keyspace::{Keyspace, key_hash};
use crate::index::{
    Entry, LogReader, Newest, PendingLookup, RangeTombstoneSet, VersionKind, View, Visibility,
};
use crate::log::payload::MappedValue;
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
            Self::Borrowed(place, _) => Value::new(place.map.clone(), place.start, place.length),
            Self::Owned(value) => value,
        }
    }
}

impl<'a> PointReader<'a> {
    /// Reads the published state.
    #[inline(always)]
    pub(crate) fn now(state: &'a StoreState, keyspace: Keyspace) -> Self {
        Self { state, keyspace, view: None }
    }

    /// Reads a pinned view.
    #[inline(always)]
    pub(crate) fn at(pinned: &'a PinnedView) -> Self {
        Self { state: &pinned.state, keyspace: pinned.keyspace, view: Some(&pinned.view) }
    }

    #[inline(always)]
    pub(crate) fn get(self, key: &[u8]) -> Result<Option<Value>> {
        self.read_one(key, |found| found.into_value())
    }

    /// Lends the value of `key` to `read`.
    #[inline(always)]
    pub(crate) fn with_value<R>(self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        self.read_one(key, |found| read(found.bytes()))
    }

    #[inline(always)]
    pub(crate) fn contains(self, key: &[u8]) -> Result<bool> {
        let (index, hash) = (&self.state.index, key_hash(key));
        let (range_deletes, log) = (index.range_tombstones(), index.one_shot_reader());
        let newest =
            if self.keyspace.is_own() { index.newest_plain(key, hash, &log) } else { Newest::Unsure };
        let exists = match newest {
            Newest::Absent => Some(false),
            Newest::Plain(_, entry) => self.key_exists(&entry, &range_deletes),
            Newest::Unsure => self.with_newest(key, hash, |_, exists| exists).unwrap_or(Some(false)),
        };
        let exists = exists.unwrap_or_else(|| self.look_up(Target::Key(key)).is_some());
        // Checked last, because a close may have released the index meanwhile.
        self.state.lifecycle.check_open().map(|()| exists)
    }

    /// The values of `keys`, in their order.
    pub(crate) fn get_many<K: AsRef<[u8]>>(self, keys: &[K]) -> Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(keys.len());
        self.read_many(keys, |found| values.push(found.map(Found::into_value)))?;
        Ok(values)
    }

    /// Lends the value of each key to `read`, in order.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        self,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        self.read_many(keys, |found| read(found.as_ref().map(Found::bytes)))
    }

    /// The value of `key`, or else the value under its hash alone.
    #[inline(always)]
    pub(crate) fn get_with_hashed(self, key: &[u8]) -> Result<Option<Value>> {
        // Nearly every key has an entry of its own, and the lookup by key alone is faster.
        match self.get(key)? {
            Some(value) => Ok(Some(value)),
            None => self.value(Target::KeyOrHash(key)),
        }
    }

    /// A value, by the general path.
    pub(crate) fn value(self, target: Target<'_>) -> Result<Option<Value>> {
        self.general_path(target, |hit| self.state.value_of(hit))
    }

    pub(crate) fn info(self, target: Target<'_>) -> Result<Option<EntryInfo>> {
        self.general_path(target, |hit| self.state.info_of(hit))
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
    #[inline(always)]
    fn read_one<R>(self, key: &[u8], read: impl FnOnce(Found<'_>) -> R) -> Result<Option<R>> {
        self.state.lifecycle.check_open()?;
        let (index, hash) = (&self.state.index, key_hash(key));
        if self.keyspace.is_own() {
            let (range_deletes, log) = (index.range_tombstones(), index.one_shot_reader());
            match index.newest_plain_with(key, hash, &log, |address| self.ask_disk_for(address)) {
                Newest::Absent => return self.absent(),
                Newest::Plain(_, entry) => {
                    if let Some(found) = self.live_value(&entry, &range_deletes) {
                        return Ok(Some(read(found)));
                    }
                }
                Newest::Unsure => {}
            }
        }
        Self::read_any(self.state, self.keyspace, self.view, key, hash, read)
    }

    /// Continues the fast path for a newest entry of any kind, and then takes the general path. It gets the fields
    /// of the reader one by one, so that the inlined caller can keep them in registers.
    #[cold]
    fn read_any<R>(
        state: &'a StoreState,
        keyspace: Keyspace,
        view: Option<&'a View>,
        key: &[u8],
        hash: u64,
        read: impl FnOnce(Found<'_>) -> R,
    ) -> Result<Option<R>> {
        let reader = Self { state, keyspace, view };
        let mut read = Some(read);
        let mut once = |found: Found<'_>| read.take().map(|read| read(found));
        // `Break` has the answer.
        let answer = reader.with_newest(key, hash, |entry, exists| match exists {
            Some(true) if let Some(found) = reader.verified(entry) => Break(once(found)),
            Some(false) => Break(None),
            Some(true) | None => Continue(()),
        });
        match answer {
            None => reader.absent(),
            Some(Break(answer)) => Ok(answer),
            Some(Continue(())) => {
                Ok(reader.value(Target::Key(key))?.and_then(|value| once(Found::Owned(value))))
            }
        }
    }

    /// Looks up a few keys at a time in three passes (slots, entries, values), so that their cache misses
    /// overlap.
    fn read_many<K: AsRef<[u8]>>(self, keys: &[K], mut each: impl FnMut(Option<Found<'_>>)) -> Result<()> {
        self.state.lifecycle.check_open()?;
        let one_by_one = |key: &[u8]| self.get(key).map(|value| value.map(Found::Owned));
        if !self.keyspace.is_own() {
            return keys.iter().try_for_each(|key| one_by_one(key.as_ref()).map(&mut each));
        }
        let index = &self.state.index;
        let (range_deletes, mut log) = (index.range_tombstones(), index.reader());
        let mut lookups = [PendingLookup::default(); TOGETHER];
        for keys in keys.chunks(TOGETHER) {
            if !log.is_current() {
                log.renew();
            }
            for (lookup, key) in lookups.iter_mut().zip(keys) {
                *lookup = index.begin(key_hash(key.as_ref()));
            }
            lookups.iter_mut().take(keys.len()).for_each(|lookup| index.prefetch_entry(lookup, &mut log));
            for (key, lookup) in keys.iter().map(AsRef::as_ref).zip(&lookups) {
                match index.finish(lookup, key, &log) {
                    Newest::Plain(_, entry) if let Some(found) = self.live_value(&entry, &range_deletes) => {
                        each(Some(found))
                    }
                    Newest::Absent => each(None),
                    Newest::Plain(..) | Newest::Unsure => each(one_by_one(key)?),
                }
            }
        }
        Ok(())
    }

    /// Calls `read` with the newest entry of `key` and its [`Self::key_exists`]; `None` if the key has no entry.
    #[inline(always)]
    fn with_newest<T>(
        self,
        key: &[u8],
        hash: u64,
        mut read: impl FnMut(&Entry<'_>, Option<bool>) -> T,
    ) -> Option<T> {
        let Self { state, keyspace, .. } = self;
        let range_deletes = state.index.range_tombstones();
        state.index.see_newest_fast(keyspace.keys(), &keyspace.full(key), keyspace.mixed(hash), |entry| {
            // Checked after the entry: if the namespace exists now, it existed then.
            let has_keyspace =
                || keyspace.is_own() || state.namespaces.is_visible(keyspace, self.timeless_view());
            read(entry, self.key_exists(entry, &range_deletes).filter(|_| has_keyspace()))
        })
    }

    /// Whether a key exists, by its newest entry; `None` if the general path must decide. The caller must take
    /// `range_deletes` before it looks up the entry.
    #[inline(always)]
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

    #[inline(always)]
    fn live_value<'e>(self, entry: &Entry<'e>, range_deletes: &RangeTombstoneSet) -> Option<Found<'e>> {
        if self.key_exists(entry, range_deletes)? { self.verified(entry) } else { None }
    }

    /// Reports a key without an entry, unless a close has released the index meanwhile.
    #[inline(always)]
    fn absent<R>(self) -> Result<Option<R>> {
        self.state.lifecycle.check_open().map(|()| None)
    }

    /// The view of the read. Its time has no meaning.
    #[inline(always)]
    fn timeless_view(self) -> View {
        if let Some(view) = self.view {
            return *view;
        }
        let (sequence, tail) = self.state.published.both();
        View { sequence, tail, ..View::default() }
    }

    /// The value of an entry, if it lies in one piece and passes its checksum.
    #[inline(always)]
    fn verified<'e>(self, entry: &Entry<'e>) -> Option<Found<'e>> {
        let place = entry.value?;
        Some(Found::Borrowed(place, place.verified(self.state.options.verify_reads)?))
    }

    /// Asks for all pages of an entry at once, if this thread reads from a disk.
    #[inline(always)]
    fn ask_disk_for(self, address: Address) {
        will_read_entry(|length| {
            let table = self.state.log.segments.now();
            let segment = table.in_slot(address.segment_slot())?;
            // Small pages would keep the preload from using a huge one.
            if segment.preload().is_some_and(|preload| preload.is_pending(address.offset())) {
                return None;
            }
            let bytes = segment.kept_map()?.slice(address.offset(), length as u64)?;
            Some(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr())
        });
    }
}
