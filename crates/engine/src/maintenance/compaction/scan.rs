//! Finds the entries that a partial compaction must keep. The scan reads only the input segments, so other
//! segments cost nothing.
//!
//! `Scan::read` visits each entry of the inputs, and decides:
//!
//! 1. If the index still needs the entry, as the newest version or for an older view, the entry is kept.
//! 2. Otherwise, a tombstone or an expired entry may still *hide* an older entry of its key, which the next
//!    open would bring back. That older entry may lie in a compacted segment outside the inputs, or this
//!    compaction may have kept it for a snapshot. The hiding entry is then kept as a tombstone.
//! 3. Any other entry is dropped.
//!
//! It then sorts the kept entries by key. `Stats::hiding_bytes` counts the tombstones of case 2. When they
//! exceed the other garbage, one compaction of all segments removes them.
//!
//! Invariants: the scan finds every version that the index holds in an input. For each key that needs hiding,
//! it also finds the newest hiding entry. Compaction keeps that entry as a tombstone while the older one may
//! exist.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use super::copy::CopyAs;
use super::output::Origin;
use super::source::{Source, Sources, Visitor, note_damage};
use crate::error::Result;
use crate::format::address::Address;
use crate::format::bytes::{put_varint, take_varint};
use crate::format::entry::{EntryHeader, Layout};
use crate::format::space::Space;
use crate::index::{CommitPosition, IndexKey, Item, KeyBuffer, Sorter, View};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{SegmentId, Sequence};
use crate::planted::{Bug, planted};
use crate::state::store_state::StoreState;

/// This many entries are looked up together, so that they share a lock and their cache misses overlap.
const LOOKUP_BATCH: usize = 32;

/// The most bytes of a varint of 64 bits.
const VARINT_BYTES_MAX: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct KeptEntry {
    /// After the sort: whether the previous entry has the same key.
    is_same_key: bool,
    pub(super) address: Address,
    /// The index does not hold the entry. A tombstone replaces it, to hide older entries.
    pub(super) as_tombstone: bool,
}

impl KeptEntry {
    pub(super) fn form(self) -> CopyAs {
        if self.as_tombstone { CopyAs::Tombstone } else { CopyAs::Itself }
    }

    pub(super) fn origin(self) -> Origin {
        if self.as_tombstone { Origin::Tombstone(self.address) } else { Origin::Indexed(self.address) }
    }
}

/// The sorter stores an entry as one number: the address, and `as_tombstone` in an additional lowest bit.
impl Item for KeptEntry {
    fn rank(&self) -> impl Ord + use<> {
        self.address
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, (self.address.get() << 1) | u64::from(self.as_tombstone));
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let bits = take_varint(bytes, VARINT_BYTES_MAX)?;
        let address = Address::checked(bits >> 1)?;
        Some(Self { is_same_key: false, address, as_tombstone: bits & 1 == 1 })
    }
}

/// Sorts entries of one space by key, and sets their `is_same_key`. The sorter may use temporary files, so
/// the caller must check `state.scratch` for damage afterwards.
fn sort(state: &StoreState, entries: &mut Vec<KeptEntry>) {
    const INPUT_STAYS: &str = "only this compaction removes its inputs";
    let mut sorter = Sorter::new(0, &state.scratch);
    for kept in entries.drain(..) {
        state.index.show(kept.address, |entry| sorter.push(entry.key, kept)).expect(INPUT_STAYS);
    }
    let mut previous_key: Option<Vec<u8>> = None;
    let Ok(()) = sorter.finish().merge::<Infallible>(
        // The merge asks here for the keys that were too long to copy. Only a damaged file of the sorter can
        // give a wrong address.
        |kept| Ok(state.index.show(kept.address, |entry| entry.key.to_vec())),
        // The merge delivers the entries here, in order.
        |key, kept| {
            entries.push(KeptEntry { is_same_key: previous_key.as_deref() == Some(key), ..kept });
            key.clone_into(previous_key.get_or_insert_default());
            Ok(())
        },
    );
}

/// The entries to keep from the inputs, in key order.
#[derive(Debug)]
pub(super) struct Scan {
    /// The inputs, from which the entries are copied.
    pub(super) sources: Sources,
    /// The entries of each space of the index.
    kept: BTreeMap<Space, Vec<KeptEntry>>,
}

/// Where the older entries of a deleted key may be. Outside the inputs, only compacted segments can have them:
/// compaction takes the log from its oldest segment on, so the remaining log has only newer entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OlderEntries {
    /// They vanish with the inputs, so no tombstone must hide them.
    InInputs,
    /// Other segments may have some, which the tombstones must go on hiding.
    Anywhere,
}

/// Decides which tombstones and expired entries a scan keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct TombstoneRule {
    pub(super) older_entries: OlderEntries,
    /// The oldest snapshot of the index at the start of the compaction. The index keeps the versions that
    /// this view or a later one sees. Tombstones that are newer than this view stay in any case.
    pub(super) oldest_snapshot: View,
}

/// Visits the entries of the inputs, and decides which to keep.
struct Scanner<'a> {
    state: &'a StoreState,
    /// The two parts of the `TombstoneRule`.
    older_entries: OlderEntries,
    oldest_snapshot: View,
    /// The input that is being read.
    segment: Arc<Segment>,
    /// The entries that wait for their lookup in the index. Here `as_tombstone` is conditional: the entry
    /// stays as a tombstone if the index turns out not to need it.
    pending: Vec<(Space, KeptEntry)>,
    /// The key hashes and addresses of the pending entries, in the same order.
    pending_addresses: Vec<(u64, Address)>,
    kept: BTreeMap<Space, Vec<KeptEntry>>,
}

impl Scanner<'_> {
    /// Looks the pending entries up. Keeps each one that a view may still see, or that hides older entries.
    fn resolve_pending(&mut self) {
        let mut pending = self.pending.drain(..);
        // The index calls the closure once for each address, in order.
        self.state.index.check_needed(&self.pending_addresses, |is_needed| {
            let Some((space, entry)) = pending.next() else { return };
            if is_needed || entry.as_tombstone {
                self.kept.entry(space).or_default().push(KeptEntry { as_tombstone: !is_needed, ..entry });
            }
        });
        self.pending_addresses.clear();
    }

    /// Whether an entry must stay as a tombstone even if the index does not need it.
    #[inline]
    fn must_hide_older(
        &self,
        header: &EntryHeader<'_>,
        offset: u64,
        space: Space,
        key: &[u8],
        hash: u64,
    ) -> bool {
        // The time is read now: the entry may have expired and left the index since the scan began.
        let is_deleted = header.is_tombstone()
            || header.deadline.is_some_and(|deadline| deadline <= self.state.time.now());
        if !is_deleted {
            return false;
        }

        // An entry that is newer than the oldest snapshot always stays. The scan may have kept an older
        // version for a view that has ended since then.
        let commit_position = match header.moved {
            Some(moved) => CommitPosition::Sequence(moved.sequence),
            None => CommitPosition::Offset(self.segment.log_offset(offset)),
        };
        if space.is_versioned() && !self.oldest_snapshot.includes(commit_position) {
            return true;
        }
        if self.older_entries == OlderEntries::InInputs {
            return false;
        }

        // If the oldest snapshot sees a live version of the key, compaction keeps that version. It hides the
        // older entries from all views, so the key needs no tombstone.
        let index = &self.state.index;
        match space {
            Space::System => index.get_system(key, hash).is_none(),
            _ => index.find(space, key, hash, self.oldest_snapshot).is_none(),
        }
    }
}

impl Visitor for Scanner<'_> {
    fn entry(&mut self, header: &EntryHeader<'_>, layout: &Layout) {
        let mut key_buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(header.subject, &mut key_buffer);
        let address = self.segment.address(layout.start);
        let entry = KeptEntry { is_same_key: false, address, as_tombstone: false };
        // An entry that may hide older ones is kept at once if it is the newest version of its key. Values
        // without a deadline hide nothing, so they all wait for the lookup in a batch.
        let may_hide = header.is_tombstone() || header.deadline.is_some();
        if may_hide && self.state.index.is_newest(space, key, hash, address) {
            self.kept.entry(space).or_default().push(entry);
            return;
        }
        let as_tombstone = self.must_hide_older(header, layout.start, space, key, hash)
            && !planted(Bug::PartLosesTombstones);
        self.pending.push((space, KeptEntry { as_tombstone, ..entry }));
        self.pending_addresses.push((hash, address));
        if self.pending.len() == LOOKUP_BATCH {
            self.resolve_pending();
        }
    }
}

impl Scan {
    /// Scans the inputs. Adds an input in which it finds damage to `damaged`.
    pub(super) fn read(
        state: &StoreState,
        inputs: &[Arc<Segment>],
        rule: TombstoneRule,
        limiter: &RateLimiter<'_>,
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<Self> {
        let Some(first) = inputs.first() else { return Err(state.lifecycle.closed_error()) };
        let TombstoneRule { older_entries, oldest_snapshot } = rule;
        // Let the index drop the versions that no view needs, and prepare it for lookups by address.
        state.collect(oldest_snapshot);
        state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));

        let mut scanner = Scanner {
            state,
            older_entries,
            oldest_snapshot,
            segment: Arc::clone(first),
            pending: Vec::new(),
            pending_addresses: Vec::new(),
            kept: BTreeMap::new(),
        };
        let mut sources = Sources::default();
        for segment in inputs {
            scanner.segment = Arc::clone(segment);
            match Source::read(state, segment, limiter, Some(&mut scanner)) {
                Ok(source) => sources.insert(source),
                Err(error) => {
                    note_damage(&error, segment.id, damaged);
                    return Err(error);
                }
            }
        }
        scanner.resolve_pending();

        let mut kept = scanner.kept;
        for entries in kept.values_mut() {
            sort(state, entries);
        }
        state.scratch.check()?;
        Ok(Self { sources, kept })
    }

    /// The most entries that [`Scan::kept`] returns.
    pub(super) fn len(&self) -> usize {
        self.kept.values().map(Vec::len).sum()
    }

    /// The entries to keep, in key order. If several entries of a key stay only as tombstones, this returns
    /// only the newest of those, which is enough to hide all older entries.
    pub(super) fn kept(&self) -> impl Iterator<Item = KeptEntry> {
        let by_key = self.kept.values().flat_map(|entries| entries.chunk_by(|_, next| next.is_same_key));
        by_key.flat_map(|versions| {
            let tombstones = versions.iter().filter(|kept| kept.as_tombstone);
            let newest =
                tombstones.max_by_key(|kept| self.commit_order(kept.address)).map(|kept| kept.address);
            versions.iter().filter(move |kept| !kept.as_tombstone || newest == Some(kept.address)).copied()
        })
    }

    /// The position of an entry in commit order: its commit, and its ordinal in that commit.
    fn commit_order(&self, address: Address) -> Option<(Sequence, u32)> {
        let source = self.sources.of(address)?;
        let (header, _) = source.header_at(address)?;
        let provenance = source.provenance_of(address.offset(), &header)?;
        Some((provenance.moved.sequence, provenance.moved.ordinal))
    }
}
