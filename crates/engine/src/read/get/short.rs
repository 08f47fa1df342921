//! The short path, which answers nearly every point read.
//!
//! A get waits for two cache misses: its slot, and then its entry. The processor overlaps them with those of the next
//! get only if a get has fewer than about 380 instructions. So this path builds no `Entry`, and leaves every rare
//! case to the general path. `bench/micro` guards its length. The instructions between the load of an entry and the
//! prefetch of the next slot count most.
//!
//! 1. It asks the hash index for a candidate.
//! 2. It checks that the view includes the entry, from its address alone.
//! 3. It compares the key, and reads the deadline.
//! 4. It lends the value, once that is verified.
//!
//! Invariant: whenever it answers, the general path would give the same answer.

use super::PointReader;
use crate::env::{StoreMap, ignores_hint, will_read_value};
use crate::format::address::Address;
use crate::format::bytes::{u32_at, u64_at};
use crate::format::entry::{Naming, Outline};
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::limits::Alignment;
use crate::format::segment_header::SegmentKind;
use crate::format::{CHUNKED_ABOVE, UNIT, align_up};
use crate::index::{Probe, View, are_equal};
use crate::likely::{likely_some, require};
use crate::log::payload::verify_and_remember;
use crate::log::segment::{LONG_BYTES, Segment};
use crate::log::segment_table::Table;
use crate::numbers::{Sequence, Timestamp};
use crate::options::VerifyReads;
use crate::read::lookup::Target;
use crate::state::log_entries::SHORT_HEADER_BYTES;
use crate::state::store_state::StoreState;

const CACHE_LINE_BYTES: u64 = 64;

/// The part of an entry that a read needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Header,
    Value,
    /// The value, for a caller that cuts it from the map itself.
    SharedValue,
}

/// Where the path gets its candidate.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// The pages of the hash index that are in memory. They need no call, which would make every read longer.
    PagesInMemory,
    /// Also the pages that are only in the checkpoint.
    AllPages,
    /// An earlier probe for the first candidate. The view was pinned before it, and the index had no range tombstones.
    Prefetched(Probe),
}

pub(super) enum Answer<'a> {
    Live(Found<'a>),
    Absent,
    /// The general path must decide.
    Unsure,
}

/// A live entry.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) deadline: Option<Timestamp>,
    pub(super) length: u64,
    /// The verified value, at the offset `start` of `map`. Empty unless the read needs [`Need::Value`].
    pub(super) bytes: &'a [u8],
    pub(super) map: &'a StoreMap,
    pub(super) start: u64,
}

impl PointReader<'_> {
    /// Passes the answer to `finish`. It is inlined for each kind of answer, so its result is built in place.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn short_path<R>(
        self,
        target: Target<'_>,
        key_hash: u64,
        need: Need,
        finish: impl FnOnce(Answer<'_>) -> R,
    ) -> R {
        let sequence_before = matches!(target, Target::Hash(_)).then(|| self.guard_sequence(target));
        let is_undisturbed = || sequence_before.is_none_or(|before| before == self.guard_sequence(target));
        'unsure: {
            // During the probe, a close may release the index, and the store's first hash-only entry may arrive.
            let is_reliable = || self.state.lifecycle.is_open() & !self.may_be_shadowed(target);
            match self.probe(target, key_hash) {
                // A thread that reads from a disk has to request its pages, which the general path does.
                Probe::At(address) if is_reliable() && ignores_hint() => {
                    let Some(table) = self.state.log.segments.lend() else { break 'unsure };
                    match self.examine(&table, address, target, need) {
                        Some(Some(found)) if is_undisturbed() => return finish(Answer::Live(found)),
                        // By hash, another entry may stand in for a deleted key.
                        Some(None) if sequence_before.is_none() => {}
                        _ => break 'unsure,
                    }
                }
                Probe::Absent if is_reliable() && is_undisturbed() => {}
                _ => break 'unsure,
            }
            return finish(Answer::Absent);
        }
        std::hint::cold_path();
        finish(Answer::Unsure)
    }

    /// The candidate of a target.
    #[cfg_attr(optimized, inline(always))]
    fn probe(self, target: Target<'_>, key_hash: u64) -> Probe {
        let index = &self.state.index;
        if index.has_range_tombstones() {
            std::hint::cold_path();
            return Probe::Unsure;
        }
        let hash = self.keyspace.mixed(key_hash);
        match (target, self.source) {
            (Target::Hash(_), Source::PagesInMemory) => index.only_candidate_in_memory(hash),
            (Target::Hash(_), _) => index.only_candidate(hash),
            (_, Source::PagesInMemory) => index.first_candidate_in_memory(hash),
            (_, Source::AllPages) => index.first_candidate(hash),
            (_, Source::Prefetched(first)) => first,
        }
    }

    /// The entry at `address`, if it belongs to the target and the view includes it. `Some(None)` is a tombstone.
    #[cfg_attr(optimized, inline(always))]
    fn examine<'t>(
        self,
        table: &'t Table,
        address: Address,
        target: Target<'_>,
        need: Need,
    ) -> Option<Option<Found<'t>>> {
        let key_length = match target {
            Target::Key(key) | Target::KeyOrHash(key) => likely_some!(u16::try_from(key.len()).ok()),
            Target::Hash(_) => 0,
        };
        let segment: &Segment = likely_some!(table.in_slot(address.segment_slot()));
        let map = likely_some!(segment.kept_map());
        let offset = address.offset();
        match need {
            Need::Header => map.prefetch::<1>(offset + SHORT_HEADER_BYTES - 1),
            Need::Value | Need::SharedValue => map.prefetch::<2>(offset + CACHE_LINE_BYTES),
        }
        // The published state is read after the probe. So the entry was published and the newest of its key at some
        // moment of the call.
        require!(self.includes(segment, offset));

        // The first read of a page belongs to the general path, which tells the preload before it touches the page.
        require!(segment.is_known_verified(offset..offset + Outline::KEY_AT_MAX + u64::from(key_length)));
        // The processor starts the next get sooner if this work comes before the wait for the entry.
        let least_verified_end =
            if need == Need::Header { u64::MAX } else { self.least_verified_end(segment, offset) };
        // An entry of the target is at least this long. For a first version, this test saves the next two.
        require!(map.may_lend(offset + Outline::BYTES + u64::from(key_length)));
        let fixed = likely_some!(map.lend(offset, Outline::BYTES));
        let naming = if self.keyspace.is_own() { Naming::Key } else { Naming::NamespaceAndKey };
        let mut deadline = None;
        // Each branch has its own calls, in which the compiler uses what it knows of the outline.
        let (length, header_end) = if !matches!(target, Target::Hash(_))
            && let Some(outline) = Outline::of_first_version(fixed, naming, key_length.into())
        {
            (outline.payload_length, likely_some!(self.end_of_name(target, map, offset, outline)))
        } else {
            let outline = Outline::of(fixed);
            let header_end = likely_some!(self.end_of_name(target, map, offset, outline));
            // A read by hash learns the length of the key only now.
            require!(!matches!(target, Target::Hash(_)) || segment.is_known_verified(offset..header_end));
            if !outline.is_lasting() {
                std::hint::cold_path();
                let Some(at) = outline.deadline_at() else { return Some(None) };
                let stored = Timestamp(u64_at(map.lend(offset + at, 8)?, 0));
                require!(
                    stored > self.view.map_or_else(|| self.state.time.now_for(stored), |view| view.time)
                );
                deadline = Some(stored);
            }
            (outline.payload_length, header_end)
        };
        if self.state.namespaces.may_be_dropped(self.keyspace) {
            std::hint::cold_path();
            require!(is_visible(self.state, self.keyspace, self.view));
        }
        let mut found = Found { deadline, length, bytes: &[], map, start: 0 };
        if need == Need::Header {
            return Some(Some(found));
        }

        found.start = align_up(header_end, UNIT);
        if found.start + found.length < least_verified_end {
            found.start = self.verified_start(segment, offset, found)?;
        }
        if need == Need::SharedValue {
            require!(map.can_share(found.start, found.length));
        } else {
            found.bytes = likely_some!(map.lend(found.start, found.length));
        }
        Some(Some(found))
    }

    /// If the entry at `offset` ends here or later, its value needs neither a verification nor more than the usual padding.
    #[cfg_attr(optimized, inline(always))]
    fn least_verified_end(self, segment: &Segment, offset: u64) -> u64 {
        let verifies_once = self.state.options.verify_reads.get() == VerifyReads::FirstTouch;
        let has_usual_alignment = self.state.log.identity.alignment != Alignment::CacheLine;
        if (verifies_once & has_usual_alignment) && segment.verified_values().contains_long_entry(offset) {
            return offset + LONG_BYTES;
        }
        // Without this hint, the compiler replaces the branch by seven more instructions.
        std::hint::cold_path();
        u64::MAX
    }

    /// The start of the value of the entry at `offset`, if the value passes its verification.
    #[cfg_attr(optimized, inline(always))]
    fn verified_start(self, segment: &Segment, offset: u64, found: Found<'_>) -> Option<u64> {
        let Found { mut start, length, .. } = found;
        require!(length <= CHUNKED_ABOVE);
        // An empty value has no padding.
        if self.state.log.identity.alignment == Alignment::CacheLine && length > 0 {
            std::hint::cold_path();
            start = align_up(start, Alignment::CacheLine.bytes());
        }
        let policy = self.state.options.verify_reads.get();
        if !(policy == VerifyReads::FirstTouch
            && segment.verified_values().contains_entry(offset..start + length))
        {
            std::hint::cold_path();
            require!(is_valid(segment, offset, start, length, policy));
        }
        Some(start)
    }

    /// Whether the view certainly includes the commit of the entry at `offset`.
    #[cfg_attr(optimized, inline(always))]
    fn includes(self, segment: &Segment, offset: u64) -> bool {
        let published = &self.state.published;
        if segment.kind == SegmentKind::Log {
            let at = segment.log_offset(offset);
            return self.view.map_or_else(|| published.includes(at), |view| at < view.tail);
        }
        Sequence(segment.last_sequence())
            <= self.view.map_or_else(|| published.sequence(), |view| view.sequence)
    }

    /// The end of the header at `offset`, if the entry is a common one of the target.
    #[cfg_attr(optimized, inline(always))]
    fn end_of_name(self, target: Target<'_>, map: &StoreMap, offset: u64, outline: Outline) -> Option<u64> {
        let key_at = if self.keyspace.is_own() {
            if let Target::Hash(hash) = target
                && let Some(hash_at) = outline.name_at(Naming::Hash)
            {
                let stored = map.lend(offset + hash_at, 8)?;
                return (outline.key_length == 0 && u64_at(stored, 0) == hash)
                    .then_some(offset + hash_at + 8);
            }
            offset + likely_some!(outline.name_at(Naming::Key))
        } else {
            let name_at = offset + likely_some!(outline.name_at(Naming::NamespaceAndKey));
            let number = likely_some!(map.lend(name_at, Keyspace::BYTES as u64));
            require!(Keyspace::of_full(number) == self.keyspace);
            name_at + Keyspace::BYTES as u64
        };
        match target {
            Target::Key(key) | Target::KeyOrHash(key) => {
                // The length of the caller's key is known before the entry arrives.
                let length = key.len() as u64;
                require!(outline.key_length == length);
                require!(are_equal(key, likely_some!(map.lend(key_at, length))));
                Some(key_at + length)
            }
            Target::Hash(hash) => {
                require!(key_hash(map.lend(key_at, outline.key_length)?) == hash);
                Some(key_at + outline.key_length)
            }
        }
    }
}

/// Whether the value at `start`, of the entry at `offset`, matches its checksum or need not.
#[inline(never)]
fn is_valid(segment: &Segment, offset: u64, start: u64, length: u64, policy: VerifyReads) -> bool {
    let Some(map) = segment.kept_map() else { return false };
    let Some(checksum) = map.lend(offset + Outline::CHECKSUM_AT, 4) else { return false };
    let Some(value) = map.lend(start, length) else { return false };
    will_read_value(value);
    policy == VerifyReads::Never
        || verify_and_remember(segment, value, u32_at(checksum, 0), offset..start + length)
}

/// Whether the view has a keyspace, which may have been dropped.
#[inline(never)]
fn is_visible(state: &StoreState, keyspace: Keyspace, view: Option<&View>) -> bool {
    state
        .namespaces
        .is_visible(keyspace, PointReader { view, ..PointReader::now(state, keyspace) }.timeless_view())
}
