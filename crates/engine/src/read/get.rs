//! Point reads, in any keyspace, now or in a snapshot.
//!
//! The fast path reads only the newest entry of a key, and takes no lock. It answers if the view
//! sees that entry and the value lies in one piece. The general path (`lookup.rs`) answers everything else:
//! older versions, expired keys, long values, several entries with one hash, and damage.
//!
//! Invariant: a read without a snapshot returns a state that was published at some moment during the call.
//! The fast path holds the segment table while it lends a value, so a compaction cannot unmap the bytes.

use super::entry::EntryInfo;
use super::lookup::{Hit, Target};
use super::snapshot::PinnedView;
use super::value_reader::ValueReader;
use crate::env::{StoreMap, will_read_entry};
use crate::error::Result;
use crate::format::keyspace::Keyspace;
use crate::index::Probe;
use crate::index::{
    Entry, KeyBuffer, LogReader, Newest, PendingLookup, RangeTombstoneSet, UserKey, VersionKind, View,
    Visibility,
};
use crate::likely::likely_some;
use crate::log::segment::Segment;
use crate::numbers::{Sequence, Timestamp};
use crate::state::log_entries::{plain_entry, reach_entry, reach_key, readable_entry};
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

/// The part of an entry that a lookup needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// Any entry with the key or the hash of the target will do.
    Existence,
    Head,
    Value,
}

/// A verified value.
#[derive(Debug)]
enum VerifiedValue<'a> {
    /// The bytes are at the offset `start` of `map`.
    Borrowed {
        bytes: &'a [u8],
        map: &'a StoreMap,
        start: u64,
        key_hash: u64,
    },
    Owned(Value),
}

impl VerifiedValue<'_> {
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Borrowed { bytes, .. } => bytes,
            Self::Owned(value) => value,
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn into_value(self) -> Value {
        match self {
            Self::Borrowed { bytes, map, start, key_hash } => {
                Value::new(map, start, bytes.len() as u64).with_key_hash(key_hash)
            }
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
        self.read_one(
            target,
            #[inline(always)]
            |found| found.into_value(),
        )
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
        let Some(found) = self.fast_path(target, target.hash(), Need::Existence, |_| Some(())) else {
            let Self { state, keyspace, view } = self;
            return target.cold_call(move |target| Self { state, keyspace, view }.contains_any(target));
        };
        // Checked last, because a close may have released the index meanwhile.
        self.state.lifecycle.check_open().map(|()| found.is_some())
    }

    /// Whether a target exists, by the general path. An unreadable entry may be a tombstone or belong to another key, so
    /// the result is then the error of its read.
    fn contains_any(self, target: Target<'_>) -> Result<bool> {
        let check =
            |hit: &Hit| if hit.version.is_readable() { Ok(()) } else { self.state.payload_of(hit).map(drop) };
        Ok(self.general_path(target, check)?.is_some())
    }

    /// The length of the value of `key`, or 0. The value is not read.
    pub(crate) fn length_hint(self, key: &[u8]) -> Result<u64> {
        let target = Target::Key(key);
        match self.fast_path(target, target.hash(), Need::Head, |entry| entry.value?.length_hint()) {
            Some(length) => Ok(length.unwrap_or(0)),
            None => Ok(self.info(target)?.map_or(0, |info| info.length)),
        }
    }

    /// The values of the targets of `items`, in their order.
    pub(crate) fn get_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
    ) -> Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(items.len());
        Self::read_many(pinned, items, target_of, |found| values.push(found.map(VerifiedValue::into_value)))?;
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
            |found| read(found.as_ref().map(VerifiedValue::bytes)),
        )
    }

    /// A value, by the general path.
    pub(crate) fn value(self, target: Target<'_>) -> Result<Option<Value>> {
        self.general_path(target, |hit| self.state.value_of(hit))
    }

    pub(crate) fn info(self, target: Target<'_>) -> Result<Option<EntryInfo>> {
        self.general_path(target, |hit| self.state.info_of(hit))
    }

    /// The value of a live entry and its deadline, if the fast path finds them. `None` says nothing about the entry.
    pub(crate) fn short_entry(self, target: Target<'_>) -> Option<(Value, Option<Timestamp>)> {
        self.state.lifecycle.check_open().ok()?;
        let key_hash = target.hash();
        let read =
            |entry: &Entry<'_>| Some((self.verified(entry, key_hash)?.into_value(), entry.kind.deadline()));
        self.fast_path(target, key_hash, Need::Value, read).flatten()
    }

    /// The deadline of a live key. Unlike [`Self::info`], this searches no frame.
    pub(crate) fn deadline(self, key: &[u8]) -> Result<Option<Timestamp>> {
        let target = Target::Key(key);
        if let Some(deadline) =
            self.fast_path(target, target.hash(), Need::Head, |entry| Some(entry.kind.deadline()))
        {
            return self.state.lifecycle.check_open().map(|()| deadline.flatten());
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

    /// Passes the value of a target to `read`. Tries the fast path, and then the general path.
    #[cfg_attr(optimized, inline(always))]
    fn read_one<R>(self, target: Target<'_>, read: impl FnOnce(VerifiedValue<'_>) -> R) -> Result<Option<R>> {
        self.state.lifecycle.check_open()?;
        let mut read = Some(read);
        let key_hash = target.hash();
        let answer = self.fast_path(
            target,
            key_hash,
            Need::Value,
            #[inline(always)]
            |entry| {
                let found = likely_some!(self.verified(entry, key_hash));
                Some(read.take()?(found))
            },
        );
        match answer {
            Some(Some(result)) => return Ok(Some(result)),
            Some(None) => return self.absent(),
            None => {}
        }
        let read = read.expect("the fast path answers if it has lent a value");
        let Self { state, keyspace, view } = self;
        let value = target.cold_call(move |target| Self { state, keyspace, view }.value(target))?;
        Ok(value.map(VerifiedValue::Owned).map(read))
    }

    /// Passes the live entry of a target to `see`.
    ///
    /// | result | meaning |
    /// | --- | --- |
    /// | `Some(Some(_))` | the result of `see` |
    /// | `Some(None)` | the target is absent |
    /// | `None` | the general path must decide, also if `see` returns `None` |
    #[cfg_attr(optimized, inline(always))]
    fn fast_path<T>(
        self,
        target: Target<'_>,
        key_hash: u64,
        need: Need,
        see: impl FnOnce(&Entry<'_>) -> Option<T>,
    ) -> Option<Option<T>> {
        let StoreState { index, log, .. } = self.state;
        let before = self.sequence_for(target);
        let hash = self.keyspace.mixed(key_hash);
        let range_deletes = index.range_tombstones();
        let address = match index.first_candidate(hash) {
            Probe::At(address) => address,
            Probe::Absent => return (before == self.sequence_for(target)).then_some(None),
            Probe::Unsure => {
                std::hint::cold_path();
                return None;
            }
        };

        let table = log.segments.now();
        let segment: &Segment = likely_some!(table.in_slot(address.segment_slot()));
        if need == Need::Value {
            ask_disk_for(segment, address.offset());
            reach_entry(segment, address.offset());
        } else {
            reach_key(segment, address.offset());
        }
        // A read by hash needs the newest of all entries with that hash, so the candidate must be the only one.
        let is_enough = need == Need::Existence
            || !self.is_by_hash(target)
            || matches!(index.only_candidate(hash), Probe::At(only) if only == address);
        let alignment = log.identity.alignment.bytes();
        if is_enough
            && let Some(entry) = plain_entry(segment, address.offset(), alignment)
            && self.is_target(target, &entry)
        {
            return self.answer(target, &entry, &range_deletes, before, see);
        }

        // The first candidate belongs to another key, or needs the full decoder.
        std::hint::cold_path();
        let Self { state, keyspace, view } = self;
        let address = match target.cold_call(move |target| Self { state, keyspace, view }.search(target)) {
            Probe::At(address) => address,
            Probe::Absent => return (before == self.sequence_for(target)).then_some(None),
            Probe::Unsure => return None,
        };
        let mut key_buffer = KeyBuffer::default();
        let entry =
            readable_entry(table.in_slot(address.segment_slot())?, address, alignment, &mut key_buffer)?;
        if !self.is_target(target, &entry) && !self.stands_in(target, &entry) {
            return None;
        }
        self.answer(target, &entry, &range_deletes, before, see)
    }

    /// Finds a candidate for the target after the first candidate has failed. Skips the entries of other keys and hashes.
    fn search(self, target: Target<'_>) -> Probe {
        let hash = self.hash_of(target);
        match self.key_of(target) {
            Some(key) if !self.is_by_hash(target) => self.state.index.candidate_after_others(key, hash),
            _ => self.state.index.only_candidate(hash),
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_target(self, target: Target<'_>, entry: &Entry<'_>) -> bool {
        match self.key_of(target) {
            Some(key) => key.matches(entry),
            None => entry.hash() == self.hash_of(target),
        }
    }

    /// Whether the entry is a hash-only entry that answers for the key of the target.
    #[cfg_attr(optimized, inline(always))]
    fn stands_in(self, target: Target<'_>, entry: &Entry<'_>) -> bool {
        self.may_be_shadowed(target)
            && entry.space == self.keyspace.hashes()
            && self.owns(entry)
            && entry.hash() == self.hash_of(target)
    }

    /// Ends the fast path. `range_deletes` and `before` are from before the lookup.
    #[cfg_attr(optimized, inline(always))]
    fn answer<T>(
        self,
        target: Target<'_>,
        entry: &Entry<'_>,
        range_deletes: &RangeTombstoneSet,
        before: Option<Sequence>,
        see: impl FnOnce(&Entry<'_>) -> Option<T>,
    ) -> Option<Option<T>> {
        let exists = likely_some!(self.exists(target, entry, range_deletes));
        if before != self.sequence_for(target) {
            return None;
        }
        if exists { see(entry).map(Some) } else { Some(None) }
    }

    /// Whether other entries with the hash of the target may answer for it.
    #[cfg_attr(optimized, inline(always))]
    fn is_by_hash(self, target: Target<'_>) -> bool {
        matches!(target, Target::Hash(_)) || self.may_be_shadowed(target)
    }

    #[cfg_attr(optimized, inline(always))]
    fn hash_of(self, target: Target<'_>) -> u64 {
        self.keyspace.mixed(target.hash())
    }

    #[cfg_attr(optimized, inline(always))]
    fn key_of(self, target: Target<'_>) -> Option<UserKey<'_>> {
        match target {
            Target::Key(key) | Target::KeyOrHash(key) => Some(UserKey { keyspace: self.keyspace, key }),
            Target::Hash(_) => None,
        }
    }

    /// The published sequence, for a read by hash without a pinned view. Such a read looks at several slots one
    /// after the other, so the fast path answers only if no commit was published meanwhile.
    #[cfg_attr(optimized, inline(always))]
    fn sequence_for(self, target: Target<'_>) -> Option<Sequence> {
        (self.is_by_hash(target) && self.view.is_none()).then(|| self.state.published.sequence())
    }

    /// Whether an entry belongs to the keyspace of this reader.
    #[cfg_attr(optimized, inline(always))]
    fn owns(self, entry: &Entry<'_>) -> bool {
        entry.space.keyspace(entry.key) == self.keyspace
    }

    /// Looks up a few targets at a time in three passes (slots, entries, values), so that their cache misses
    /// overlap.
    fn read_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
        mut each: impl FnMut(Option<VerifiedValue<'_>>),
    ) -> Result<()> {
        let reader = Self::at(pinned);
        reader.state.lifecycle.check_open()?;
        let one_by_one = |target: Target<'_>| reader.get(target).map(|value| value.map(VerifiedValue::Owned));
        let index = &reader.state.index;
        let range_deletes = index.range_tombstones();
        let mut log = index.reader();
        let mut lookups = [PendingLookup::default(); TOGETHER];
        let mut key_hashes = [0; TOGETHER];
        for items in items.chunks(TOGETHER) {
            if !log.is_current() {
                log.renew();
            }
            for ((item, lookup), key_hash) in items.iter().zip(&mut lookups).zip(&mut key_hashes) {
                *key_hash = target_of(item).hash();
                *lookup = index.begin(reader.keyspace.mixed(*key_hash));
            }
            for lookup in lookups.iter_mut().take(items.len()) {
                index.prefetch_entry(lookup, &mut log);
            }
            for ((target, lookup), key_hash) in items.iter().map(&target_of).zip(&lookups).zip(&key_hashes) {
                let newest = match reader.key_of(target) {
                    _ if reader.may_be_shadowed(target) => Newest::Unsure,
                    Some(key) => index.finish(lookup, key, &log),
                    None => index.finish_by_hash(lookup, &log),
                };
                match newest {
                    Newest::Plain(_, entry)
                        if reader.exists(target, &entry, &range_deletes) == Some(true)
                            && let Some(found) = reader.verified(&entry, *key_hash) =>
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

    /// Whether a target exists, by a readable entry that is the newest of its key; `None` if the general path must
    /// decide. The caller must take `range_deletes` before it looks up the entry.
    #[cfg_attr(optimized, inline(always))]
    fn exists(
        self,
        target: Target<'_>,
        entry: &Entry<'_>,
        range_deletes: &RangeTombstoneSet,
    ) -> Option<bool> {
        // The published state is read only after the entry was found. If it includes the entry, the entry was
        // published and the newest of its key at some moment of the call. So was a namespace that still exists.
        let view = self.timeless_view();
        let has_no_key = matches!(target, Target::Hash(_));
        if !self.state.namespaces.is_visible(self.keyspace, view) || (has_no_key && !self.owns(entry)) {
            std::hint::cold_path();

            return None;
        }
        let pinned = self.view;
        let time = &self.state.time;
        let kind = entry.kind;
        let now = move || match pinned {
            Some(view) => view.time,
            None => time.now_for(kind.deadline().unwrap_or_default()),
        };
        let visibility = entry.visibility_at(view, range_deletes, now);
        if visibility == Visibility::Live {
            return Some(true);
        }
        std::hint::cold_path();
        match visibility {
            // Another entry with the hash may stand in for a deleted key.
            _ if self.is_by_hash(target) => None,
            Visibility::Dead if entry.kind == VersionKind::Tombstone => Some(false),
            // A put may have replaced the entry before it expired, or in the commit that deleted its range.
            _ => None,
        }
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
    fn verified<'e>(self, entry: &Entry<'e>, key_hash: u64) -> Option<VerifiedValue<'e>> {
        let place = likely_some!(entry.value);
        if place.is_compressed {
            std::hint::cold_path();
            let alignment = self.state.log.identity.alignment.bytes();
            let value = place.to_value(self.state.options.verify_reads, alignment)?;
            return Some(VerifiedValue::Owned(value.with_key_hash(key_hash)));
        }
        let bytes = likely_some!(place.verified(self.state.options.verify_reads));
        Some(VerifiedValue::Borrowed { bytes, map: place.map, start: place.start, key_hash })
    }
}

/// Asks for all pages of an entry at once, if this thread reads from a disk.
#[cfg_attr(optimized, inline(always))]
fn ask_disk_for(segment: &Segment, offset: u64) {
    will_read_entry(move |length| {
        segment.before_cold_read(offset);
        // Small pages would keep the preload from using a huge one.
        if offset < segment.covered_end() && segment.expects_preload() {
            return None;
        }
        let bytes = segment.kept_map()?.slice(offset, length as u64)?;
        Some(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr())
    });
}
