//! Finds the entries that a partial compaction must keep. The scan reads only the inputs, so other segments
//! cost nothing.
//!
//! A partial compaction scans its inputs, not the index. It keeps a tombstone or an expired entry while a
//! compacted segment outside its inputs may hold an older entry of the key. Otherwise the next open would
//! bring that entry back. `Stats::hiding_bytes` counts these bytes. When they exceed the other garbage, one
//! compaction of all segments removes them.
//!
//! Invariants: the scan finds every version that the index holds in an input. A tombstone or an expired entry
//! may hide an older entry in a compacted segment outside the inputs. The scan also finds the newest such
//! entry of each key. Compaction keeps it as a tombstone until that segment is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use super::output::Origin;
use super::source::{Source, Sources, Visitor, note_damage};
use crate::error::Result;
use crate::format::address::Address;
use crate::format::bytes::{put_varint, take_varint};
use crate::format::entry::{EntryHead, Layout};
use crate::format::space::Space;
use crate::index::{CommitPosition, IndexKey, Item, KeyBuffer, Sorter, View};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{SegmentId, Sequence};
use crate::planted::{Bug, planted};
use crate::state::store_state::StoreState;

/// This many entries are looked up together, so that they share a lock and their cache misses overlap.
const LOOKUP_BATCH: usize = 32;

/// An entry to be kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    /// After the sort: whether the previous entry has the same key.
    is_same_key: bool,
    pub(super) address: Address,
    /// The index does not hold the entry. A tombstone replaces it, to hide older entries.
    pub(super) as_tombstone: bool,
}

impl Kept {
    pub(super) fn origin(self) -> Origin {
        if self.as_tombstone { Origin::Tombstone(self.address) } else { Origin::Indexed(self.address) }
    }
}

impl Item for Kept {
    fn rank(&self) -> impl Ord + use<> {
        self.address
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.address.get() << 1 | u64::from(self.as_tombstone));
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let bits = take_varint(bytes, 10)?;
        Some(Self { is_same_key: false, address: Address::checked(bits >> 1)?, as_tombstone: bits & 1 == 1 })
    }
}

/// Sorts entries of one space by key.
fn sort(state: &StoreState, entries: &mut Vec<Kept>) {
    const STAYS: &str = "only this compaction removes its inputs";
    let mut sorter = Sorter::new(0, &state.scratch);
    for kept in entries.drain(..) {
        state.index.show(kept.address, |entry| sorter.push(entry.key, kept)).expect(STAYS);
    }
    let mut previous: Option<Vec<u8>> = None;
    let Ok(()) = sorter.finish().merge::<Infallible>(
        // Only a damaged file of the sorter gives a wrong address, and the caller checks for that.
        |kept| Ok(state.index.show(kept.address, |entry| entry.key.to_vec())),
        |key, kept| {
            entries.push(Kept { is_same_key: previous.as_deref() == Some(key), ..kept });
            key.clone_into(previous.get_or_insert_default());
            Ok(())
        },
    );
}

/// The entries to keep from the inputs, in key order.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) sources: Sources,
    kept: BTreeMap<Space, Vec<Kept>>,
}

/// Decides which tombstones and expired entries a scan keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct TombstoneRule {
    /// Whether segments outside the inputs may have older entries, which the tombstones must go on hiding.
    pub(super) keeps_tombstones: bool,
    /// The oldest snapshot of the index at the start of the compaction. Newer tombstones stay in any case.
    pub(super) oldest_snapshot: View,
}

/// Visits the entries of the inputs, and decides which to keep.
struct Scanner<'a> {
    state: &'a StoreState,
    /// Whether segments outside the inputs may have older entries.
    keeps_tombstones: bool,
    oldest_snapshot: View,
    segment: Arc<Segment>,
    /// Entries that are not known to be the newest of their keys.
    pending: Vec<(Space, Kept)>,
    /// The key hashes and addresses of the pending entries.
    pending_addresses: Vec<(u64, Address)>,
    kept: BTreeMap<Space, Vec<Kept>>,
}

impl Scanner<'_> {
    fn keep(&mut self, space: Space, kept: Kept) {
        self.kept.entry(space).or_default().push(kept);
    }

    /// Keeps each pending entry that a view may still see, or that hides older entries.
    fn resolve_pending(&mut self) {
        let mut pending = self.pending.drain(..);
        self.state.index.check_needed(&self.pending_addresses, |is_needed| {
            if let Some((space, kept)) = pending.next()
                && (is_needed || kept.as_tombstone)
            {
                self.kept.entry(space).or_default().push(Kept { as_tombstone: !is_needed, ..kept });
            }
        });
        self.pending_addresses.clear();
    }
}

impl Visitor for Scanner<'_> {
    fn entry(&mut self, head: &EntryHead<'_>, layout: &Layout) {
        let mut key_buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(head.subject, &mut key_buffer);
        let kept =
            Kept { is_same_key: false, address: self.segment.address(layout.start), as_tombstone: false };
        let index = &self.state.index;
        // Values without a deadline hide nothing, so they are looked up together later.
        let may_hide = head.is_tombstone() || head.deadline.is_some();
        if may_hide && index.is_newest(space, key, hash, kept.address) {
            return self.keep(space, kept);
        }
        // The time is read now: the entry may have expired and left the index since the scan began.
        let is_deleted =
            head.is_tombstone() || head.deadline.is_some_and(|deadline| deadline <= self.state.time.now());
        // Compaction keeps the version that the oldest view in use sees. That version hides older ones from
        // all views.
        let is_absent = || match space {
            Space::System => index.get_system(key, hash).is_none(),
            space => index.find(space, key, hash, self.oldest_snapshot).is_none(),
        };
        // An older version may have been kept for a view that has ended since the scan began.
        let commit_position = match head.moved {
            Some(moved) => CommitPosition::Sequence(moved.sequence),
            None => CommitPosition::Offset(self.segment.log_offset(layout.start)),
        };
        let is_recent = space.is_versioned() && !self.oldest_snapshot.includes(commit_position);
        let as_tombstone = is_deleted
            && (is_recent || (self.keeps_tombstones && is_absent()))
            && !planted(Bug::PartLosesTombstones);
        self.pending.push((space, Kept { as_tombstone, ..kept }));
        self.pending_addresses.push((hash, kept.address));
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
        TombstoneRule { keeps_tombstones, oldest_snapshot }: TombstoneRule,
        limiter: &RateLimiter<'_>,
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<Self> {
        let Some(first) = inputs.first() else { return Err(state.lifecycle.closed_error()) };
        state.index.collect(oldest_snapshot, &mut |version| state.count_dead(version));
        state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
        let mut scanner = Scanner {
            state,
            keeps_tombstones,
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

    /// The entries to keep, in key order. Among entries that only hide others, returns the newest of each
    /// key.
    pub(super) fn kept(&self) -> impl Iterator<Item = Kept> {
        let versions = self.kept.values().flat_map(|kept| kept.chunk_by(|_, next| next.is_same_key));
        versions.flat_map(|versions| {
            let tombstones = versions.iter().filter(|kept| kept.as_tombstone);
            let newest = tombstones.max_by_key(|kept| self.rank(kept.address)).map(|kept| kept.address);
            versions.iter().filter(move |kept| !kept.as_tombstone || newest == Some(kept.address)).copied()
        })
    }

    /// The position of an entry in commit order: its commit, and its ordinal in that commit.
    fn rank(&self, address: Address) -> Option<(Sequence, u32)> {
        let source = self.sources.of(address)?;
        let (head, _) = source.head_at(address)?;
        let provenance = source.provenance_of(address.offset(), &head)?;
        Some((provenance.moved.sequence, provenance.moved.ordinal))
    }
}
