//! Point reads, in any keyspace, now or in a snapshot. `Store` and `Snapshot` call [`PointReader`].
//!
//! A read names a [`Target`]: a key, a hash, or a key that a hash-only entry may answer for. It takes the first of
//! these steps that can answer. The last two are the *general path*.
//!
//! | step | answers |
//! | --- | --- |
//! | the [`short`] path | nearly all reads |
//! | `decode_candidate` | compressed values, rival candidates, range tombstones, unverified keys, and reads from a disk |
//! | `lookup.rs` | older versions, expired keys, long values, several entries with one hash, and damage |
//!
//! A read is *by hash* if an entry without its key may answer it: the target is a hash, or it is a `KeyOrHash` in a
//! store that has had hash-only entries. Such a read needs extra checks.
//!
//! Invariant: a read without a snapshot returns a state that was published at some moment during the call.
//! A read holds the segment table while it lends a value, so a compaction cannot unmap the bytes.

mod many;
mod short;

use bytes::Bytes;

use self::short::{Answer, Found, Need, Source};
use super::entry::EntryInfo;
use super::lookup::{Hit, Target};
use super::snapshot::PinnedView;
use super::value_reader::ValueReader;
use crate::env::{enrol_for_loans, will_read_entry};
use crate::error::Result;
use crate::format::keyspace::Keyspace;
use crate::index::{Entry, KeyBuffer, Probe, RangeTombstoneSet, UserKey, VersionKind, View, Visibility};
use crate::likely::likely_some;
use crate::log::segment::Segment;
use crate::numbers::{Sequence, Timestamp};
use crate::state::log_entries::{plain_entry, reach_entry, readable_entry};
use crate::state::store_state::StoreState;
use crate::value::Value;

/// The outcome of a step that may give up.
///
/// | value | meaning |
/// | --- | --- |
/// | `Some(Some(_))` | the target exists, and this was read from its entry |
/// | `Some(None)` | the target is absent |
/// | `None` | the next step must decide |
type FastAnswer<T> = Option<Option<T>>;

/// Reads single keys of one keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PointReader<'a> {
    state: &'a StoreState,
    keyspace: Keyspace,
    /// A pinned view; `None` for the published state.
    view: Option<&'a View>,
    source: Source,
}

impl<'a> PointReader<'a> {
    /// Reads the published state.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn now(state: &'a StoreState, keyspace: Keyspace) -> Self {
        Self { state, keyspace, view: None, source: Source::PagesInMemory }
    }

    /// This reader for a process that may leave the hash index in the checkpoint, to share it with others.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn in_shared_index(self) -> Self {
        Self { source: Source::AllPages, ..self }
    }

    /// Reads a pinned view.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn at(pinned: &'a PinnedView) -> Self {
        Self { view: Some(&pinned.view), ..Self::now(&pinned.state, pinned.keyspace) }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get(self, target: Target<'_>) -> Result<Option<Value>> {
        self.get_then(target, std::convert::identity)
    }

    /// Passes the result of [`Self::get`] to `finish`, which converts it without a copy in between.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get_then<R>(
        self,
        target: Target<'_>,
        finish: impl FnOnce(Result<Option<Value>>) -> R,
    ) -> R {
        let key_hash = target.hash();
        self.short_path(
            target,
            key_hash,
            Need::Value,
            #[inline(always)]
            move |answer| match answer {
                Answer::Live(found) => {
                    let value = match self.source {
                        // The misses overlap already, and a held value would convert slowly to `Bytes`.
                        Source::Prefetched(_) => Value::new(found.map, found.start, found.length),
                        _ => Value::held(found.map, found.start, found.length),
                    };
                    finish(Ok(Some(value.with_key_hash(key_hash))))
                }
                Answer::Absent => finish(Ok(None)),
                Answer::Unsure => self.cold_call(target, move |reader, target| finish(reader.value(target))),
            },
        )
    }

    /// [`Self::get`] for a caller that wants [`Bytes`] and has its own errors. A value of the short path is returned
    /// without a copy in between. Any other result passes through `convert`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn get_bytes<E>(
        self,
        key: &[u8],
        convert: impl FnOnce(Result<Option<Bytes>>) -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let target = Target::Key(key);
        self.short_path(
            target,
            target.hash(),
            Need::SharedValue,
            #[inline(always)]
            move |answer| match answer {
                Answer::Live(found) => Ok(Some(found.map.share(found.start, found.length))),
                Answer::Absent => convert(Ok(None)),
                Answer::Unsure => self.cold_call(target, move |reader, target| {
                    convert(reader.value(target).map(|value| value.map(Bytes::from)))
                }),
            },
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
        let target = Target::Key(key);
        self.short_path(
            target,
            target.hash(),
            Need::Value,
            #[inline(always)]
            move |answer| match answer {
                Answer::Live(found) => Ok(Some(read(found.bytes))),
                Answer::Absent => Ok(None),
                Answer::Unsure => self.cold_call(target, move |reader, target| {
                    Ok(reader.value(target)?.map(|value| read(&value)))
                }),
            },
        )
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn contains(self, target: Target<'_>) -> Result<bool> {
        self.short_path(
            target,
            target.hash(),
            Need::Header,
            #[inline(always)]
            move |answer| match answer {
                Answer::Live(_) => Ok(true),
                Answer::Absent => Ok(false),
                Answer::Unsure => self.cold_call(target, Self::contains_by_general_path),
            },
        )
    }

    /// Whether a target exists, by the general path.
    fn contains_by_general_path(self, target: Target<'_>) -> Result<bool> {
        if let Some(found) = self.decode_candidate(target, Need::Header, |_| Some(())) {
            return self.state.lifecycle.check_open().map(|()| found.is_some());
        }
        Ok(self.general_path(target, |hit| self.check_readable(hit))?.is_some())
    }

    /// Fails with the error of its read if the entry is unreadable. Such an entry may be a tombstone or
    /// belong to another key, so it proves nothing about the target.
    fn check_readable(self, hit: &Hit) -> Result<()> {
        if hit.version.is_readable() { Ok(()) } else { self.state.payload_of(hit).map(drop) }
    }

    /// The length of the value of `key`, or 0 if the key is absent. The value is not read.
    pub(crate) fn length_hint(self, key: &[u8]) -> Result<u64> {
        let target = Target::Key(key);
        let answer = self.short_header(target, |found| found.length);
        match answer
            .or_else(|| self.decode_candidate(target, Need::Header, |entry| entry.value?.length_hint()))
        {
            Some(length) => Ok(length.unwrap_or(0)),
            None => Ok(self.info(target)?.map_or(0, |info| info.length)),
        }
    }

    /// A value, by the general path alone. `get` gives the same result, and tries the short path first.
    #[inline(never)]
    fn value(self, target: Target<'_>) -> Result<Option<Value>> {
        self.state.lifecycle.check_open()?;
        let read = |entry: &Entry<'_>| self.verified(entry, target.hash());
        match self.decode_candidate(target, Need::Value, read) {
            Some(Some(value)) => return Ok(Some(value)),
            Some(None) => return self.absent(),
            None => {}
        }
        self.general_path(target, |hit| self.state.value_of(hit))
    }

    /// The metadata of an entry, by the general path.
    pub(crate) fn info(self, target: Target<'_>) -> Result<Option<EntryInfo>> {
        self.general_path(target, |hit| self.state.info_of(hit))
    }

    /// The value of a live entry and its deadline, if `decode_candidate` finds them. `None` says nothing about the
    /// entry.
    pub(crate) fn short_entry(self, target: Target<'_>) -> Option<(Value, Option<Timestamp>)> {
        self.state.lifecycle.check_open().ok()?;
        let key_hash = target.hash();
        let read = |entry: &Entry<'_>| Some((self.verified(entry, key_hash)?, entry.kind.deadline()));
        self.decode_candidate(target, Need::Value, read).flatten()
    }

    /// The deadline of a live key. Unlike [`Self::info`], this searches no frame.
    pub(crate) fn deadline(self, key: &[u8]) -> Result<Option<Timestamp>> {
        let target = Target::Key(key);
        let answer = self.short_header(target, |found| found.deadline);
        let answer = answer
            .or_else(|| self.decode_candidate(target, Need::Header, |entry| Some(entry.kind.deadline())));
        if let Some(found) = answer {
            // An absent key and a key without a deadline both give `None`.
            return self.state.lifecycle.check_open().map(|()| found.flatten());
        }
        let deadline_of = |hit: &Hit| {
            self.check_readable(hit)?;
            Ok(hit.version.deadline())
        };
        Ok(self.general_path(target, deadline_of)?.flatten())
    }

    pub(crate) fn value_reader(self, key: &[u8]) -> Result<Option<ValueReader>> {
        self.general_path(Target::Key(key), |hit| Ok(ValueReader::new(self.state.payload_of(hit)?)))
    }

    /// Looks up a target and passes it to `read`. Repeats both if compaction moves the entry in between.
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

    /// A part of the header of a target, by the short path.
    #[cfg_attr(optimized, inline(always))]
    fn short_header<T>(self, target: Target<'_>, part: impl FnOnce(Found<'_>) -> T) -> FastAnswer<T> {
        self.short_path(target, target.hash(), Need::Header, |answer| match answer {
            Answer::Live(found) => Some(Some(part(found))),
            Answer::Absent => Some(None),
            Answer::Unsure => None,
        })
    }

    /// Makes a call of the general path. The reader is built again inside it, so that the short path need not keep
    /// it in memory.
    #[cfg_attr(optimized, inline(always))]
    fn cold_call<T>(self, target: Target<'_>, call: impl FnOnce(Self, Target<'_>) -> T) -> T {
        let Self { state, keyspace, view, .. } = self;
        target.cold_call(move |target| call(Self { view, ..Self::now(state, keyspace) }, target))
    }

    /// The first step of the general path, which needs no lock either. It decodes a candidate of any form, and passes
    /// it to `read_entry` if it is the live entry of the target. If that returns `None`, the index must decide.
    #[cfg_attr(optimized, inline(always))]
    fn decode_candidate<T>(
        self,
        target: Target<'_>,
        need: Need,
        read_entry: impl FnOnce(&Entry<'_>) -> Option<T>,
    ) -> FastAnswer<T> {
        enrol_for_loans();
        let StoreState { index, log, .. } = self.state;
        // An unpinned read by hash is valid only if no commit is published during it, so each answer compares
        // this value again. For all other reads it is `None`, and the comparison always holds.
        let sequence_before = self.guard_sequence(target);
        let range_deletes = index.range_tombstones();
        let hash = self.hash_of(target);
        // A read by hash needs the newest of all entries with that hash, so its candidate must be the only one.
        let mut key_to_seek = if self.is_by_hash(target) { None } else { self.key_of(target) };
        let mut probe =
            if key_to_seek.is_some() { index.first_candidate(hash) } else { index.only_candidate(hash) };
        loop {
            let address = match probe {
                Probe::At(address) => address,
                Probe::Absent => return (sequence_before == self.guard_sequence(target)).then_some(None),
                Probe::Unsure => return None,
            };
            let table = log.segments.now();
            let segment: &Segment = table.in_slot(address.segment_slot())?;
            if need == Need::Value {
                prefetch_from_disk(segment, address.offset());
                reach_entry(segment, address.offset());
            } else {
                segment.before_read(address.offset());
            }
            let mut key_buffer = KeyBuffer::default();
            let alignment = log.identity.alignment.bytes();
            let entry = match plain_entry(segment, address.offset(), alignment) {
                Some(entry) => entry,
                None => readable_entry(segment, address, alignment, &mut key_buffer)?,
            };
            if self.is_target(target, &entry) || self.is_hash_only_for(target, &entry) {
                return self.answer(target, &entry, &range_deletes, sequence_before, read_entry);
            }
            probe = index.candidate_after_others(key_to_seek.take()?, hash);
        }
    }

    /// Whether the entry has the key of the target, or its hash if the target has no key.
    #[cfg_attr(optimized, inline(always))]
    fn is_target(self, target: Target<'_>, entry: &Entry<'_>) -> bool {
        match self.key_of(target) {
            Some(key) => key.matches(entry),
            None => entry.hash() == self.hash_of(target),
        }
    }

    /// Whether the entry is a hash-only entry that answers for the key of the target.
    #[cfg_attr(optimized, inline(always))]
    fn is_hash_only_for(self, target: Target<'_>, entry: &Entry<'_>) -> bool {
        self.may_be_shadowed(target)
            && entry.space == self.keyspace.hashes()
            && self.owns(entry)
            && entry.hash() == self.hash_of(target)
    }

    /// Ends `decode_candidate` with the entry that it has found. The caller took `range_deletes` and
    /// `sequence_before` before it looked the entry up.
    #[cfg_attr(optimized, inline(always))]
    fn answer<T>(
        self,
        target: Target<'_>,
        entry: &Entry<'_>,
        range_deletes: &RangeTombstoneSet,
        sequence_before: Option<Sequence>,
        read_entry: impl FnOnce(&Entry<'_>) -> Option<T>,
    ) -> FastAnswer<T> {
        let exists = likely_some!(self.exists(target, entry, range_deletes));
        if sequence_before != self.guard_sequence(target) {
            return None;
        }
        if exists { read_entry(entry).map(Some) } else { Some(None) }
    }

    /// Whether other entries with the hash of the target may answer for it.
    #[cfg_attr(optimized, inline(always))]
    fn is_by_hash(self, target: Target<'_>) -> bool {
        matches!(target, Target::Hash(_)) || self.may_be_shadowed(target)
    }

    /// The hash of the target as the index uses it.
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

    /// The published sequence for a read by hash without a pinned view; `None` for other reads.
    ///
    /// Such a read looks at several slots one after the other. So each step compares this result before
    /// and after the lookup, and answers only if no commit was published meanwhile.
    #[cfg_attr(optimized, inline(always))]
    fn guard_sequence(self, target: Target<'_>) -> Option<Sequence> {
        (self.is_by_hash(target) && self.view.is_none()).then(|| self.state.published.sequence())
    }

    /// Whether an entry belongs to the keyspace of this reader.
    #[cfg_attr(optimized, inline(always))]
    fn owns(self, entry: &Entry<'_>) -> bool {
        entry.space.keyspace(entry.key) == self.keyspace
    }

    /// Decides whether a target exists, given the newest entry of its key, which must be readable. `None` if
    /// the general path must decide. The caller must take `range_deletes` before it looks up the entry.
    #[cfg_attr(optimized, inline(always))]
    fn exists(
        self,
        target: Target<'_>,
        entry: &Entry<'_>,
        range_deletes: &RangeTombstoneSet,
    ) -> Option<bool> {
        // The published state is read only after the entry was found. If that state includes the entry, the
        // entry was published and the newest of its key at some moment of the call. If the namespace still
        // exists in that state, it existed at that moment too.
        let view = self.timeless_view();
        // A match by hash alone does not prove that the entry belongs to this keyspace.
        let has_no_key = matches!(target, Target::Hash(_));
        if !self.state.namespaces.is_visible(self.keyspace, view) || (has_no_key && !self.owns(entry)) {
            std::hint::cold_path();
            return None;
        }
        let pinned_view = self.view;
        let time = &self.state.time;
        let kind = entry.kind;
        // The clock is read only if the entry has a deadline.
        let now = move || match pinned_view {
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
            // The entry is too new, has expired, or lies under a range tombstone. In the last two cases a put
            // may have replaced it meanwhile: before it expired, or in the commit that deleted its range.
            _ => None,
        }
    }

    /// Reports a key without an entry, unless the index was released or lost meanwhile.
    #[cfg_attr(optimized, inline(always))]
    fn absent<R>(self) -> Result<Option<R>> {
        self.state.lifecycle.check_open().map(|()| None)
    }

    /// The view of the read. Without a pinned view, its time is not set, which saves a reading of the clock.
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
    fn verified(self, entry: &Entry<'_>, key_hash: u64) -> Option<Value> {
        let mapped = likely_some!(entry.value);
        let policy = self.state.options.verify_reads.get();
        let value = if mapped.is_compressed {
            mapped.to_value(policy, self.state.log.identity.alignment.bytes())?
        } else {
            Value::new(mapped.map, mapped.start, mapped.verified(policy)?.len() as u64)
        };
        Some(value.with_key_hash(key_hash))
    }
}

/// Asks the disk for all pages of an entry in one request, if this thread has had to read from a disk lately.
#[cfg_attr(optimized, inline(always))]
fn prefetch_from_disk(segment: &Segment, offset: u64) {
    // `length` is a guess from earlier values. The closure returns the memory addresses to load.
    will_read_entry(move |length| {
        segment.before_cold_read(offset);
        // The segment will soon be preloaded in bulk. Small pages that are loaded now would keep the preload
        // from using a huge page.
        if offset < segment.covered_end() && segment.expects_preload() {
            return None;
        }
        let bytes = segment.kept_map()?.slice(offset, length as u64)?;
        Some(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr())
    });
}
