//! Finds the live entries that were written longest ago, which an eviction deletes first.
//!
//! A search visits the segments from the oldest to the newest:
//!
//! 1. It reads the entries of a segment into a *listing*, sorted by their commits. The log is in that order
//!    already, so a log segment is listed in steps. A compacted segment is in key order, so it is listed
//!    whole.
//! 2. It looks up each listed entry in the index, and drops it from the listing unless it is *evictable*:
//!    live, outside the protected namespaces, and without an etcd lease.
//!
//! The caller may also *spare* keys: those that the commit which needs the space writes or has conditions on.
//! A search does not return a spared entry, but keeps it listed for later searches.
//!
//! The listings last from one search to the next, so that a dead entry is read only once. The compacted
//! segments come before the log, one after the other by their last commits, so the order is approximate.
//!
//! Invariant: an entry stays listed until a later search finds that it is not evictable. So a failed eviction
//! skips nothing.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::PoisonError;

use bytes::Bytes;

use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::segment_header::SegmentKind;
use crate::index::{CommitPosition, Entries as _, IndexKey, KeyBuffer, View};
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence};
use crate::state::log_entries::any_header;
use crate::state::store_state::StoreState;

/// One search returns at most this many entries, and stops after this many bytes of keys.
const ENTRIES_MAX: usize = 4096;
const KEY_BYTES_MAX: usize = 1 << 20;
/// A log segment is listed in steps of this many bytes.
const STEP_BYTES: u64 = 1 << 20;

/// A live entry that is among the oldest.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OldEntry {
    pub(crate) keyspace: Keyspace,
    /// Empty for the store's own keyspace.
    pub namespace: String,
    /// `None` if it is stored under its hash alone.
    pub key: Option<Bytes>,
    /// The hash of its key.
    pub key_hash: u64,
    /// The commit that wrote it.
    pub sequence: Sequence,
    /// Its part of the size of the store.
    pub bytes: u64,
}

/// The progress of the search in each segment.
#[derive(Debug, Default)]
pub(super) struct AgeOrder(BTreeMap<SegmentId, Listing>);

/// The part of a segment that the searches have read.
#[derive(Debug, Default)]
struct Listing {
    /// The offset up to which the frames of the segment are listed.
    end: u64,
    /// The listed entries that may be live, oldest first.
    candidates: VecDeque<Candidate>,
}

/// A listed entry. The derived order is the order of the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The commit that wrote the entry.
    sequence: Sequence,
    /// The position of a moved entry in its commit. It is 0 in the log, where the offset gives the order.
    ordinal: u32,
    /// The offset of the entry in its segment.
    offset: u64,
}

/// The result of a search so far.
#[derive(Default)]
struct Selection {
    entries: Vec<OldEntry>,
    bytes: u64,
    key_bytes: usize,
}

impl Selection {
    fn is_enough(&self, wanted_bytes: u64) -> bool {
        self.bytes >= wanted_bytes || self.entries.len() >= ENTRIES_MAX || self.key_bytes >= KEY_BYTES_MAX
    }

    fn push(&mut self, entry: OldEntry) {
        self.bytes += entry.bytes;
        self.key_bytes += entry.key.as_ref().map_or(0, Bytes::len);
        self.entries.push(entry);
    }
}

impl StoreState {
    /// The oldest evictable entries, until they have `wanted_bytes` or are as many as suit one commit. Skips
    /// an entry if `is_spared` accepts the hash that the index has for its key. No commit may run meanwhile.
    pub(crate) fn oldest_entries(&self, wanted_bytes: u64, is_spared: impl Fn(u64) -> bool) -> Vec<OldEntry> {
        let mut selection = Selection::default();
        if wanted_bytes > 0 {
            self.visit_oldest(is_spared, |entry| {
                selection.push(entry);
                if selection.is_enough(wanted_bytes) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
        }
        selection.entries
    }

    /// Whether the leases leave enough to evict: `wanted_bytes`, although the keys with a lease must stay. In
    /// a store without a namespace of leases, the answer is yes without a search, however few bytes the store
    /// has. No commit may run meanwhile.
    pub(crate) fn leases_leave(&self, wanted_bytes: u64, is_spared: impl Fn(u64) -> bool) -> bool {
        if wanted_bytes == 0 || self.namespace_of_leases().is_none() {
            return true;
        }
        let mut missing_bytes = wanted_bytes;
        self.visit_oldest(is_spared, |entry| {
            missing_bytes = missing_bytes.saturating_sub(entry.bytes);
            if missing_bytes == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        missing_bytes == 0
    }

    /// Passes the evictable entries that are not spared to `visit`, oldest first, until `visit` breaks.
    fn visit_oldest(
        &self,
        is_spared: impl Fn(u64) -> bool,
        mut visit: impl FnMut(OldEntry) -> ControlFlow<()>,
    ) {
        let mut ages = self.size.ages.lock().unwrap_or_else(PoisonError::into_inner);
        let AgeOrder(listings) = &mut *ages;
        let mut segments = self.log.segments.all();
        segments.retain(|segment| segment.kind.has_frames());
        // Forget the listings of the segments that compaction has removed.
        listings.retain(|id, _| self.log.segments.get(*id).is_some());
        // The compacted segments come first, by their last commits, and then the log.
        segments.sort_by_key(|segment| match segment.kind {
            SegmentKind::Log => (u64::MAX, segment.id),
            _ => (segment.last_sequence(), segment.id),
        });

        let view = self.view();
        let mut has_enough = false;
        for segment in segments {
            let listing = listings.entry(segment.id).or_default();
            let mut live = Vec::new();
            while !has_enough && let Some(candidate) = self.next_candidate(&segment, listing) {
                let Some(entry) = self.evictable(&segment, candidate, view) else { continue };
                live.push(candidate);
                // `mixed` turns the hash of the key into the hash that the index and `is_spared` use.
                let index_hash = entry.keyspace.mixed(entry.key_hash);
                if !is_spared(index_hash) {
                    has_enough = visit(entry).is_break();
                }
            }
            // The live entries stay listed, in their order, because their eviction may fail.
            for candidate in live.into_iter().rev() {
                listing.candidates.push_front(candidate);
            }
            if has_enough {
                break;
            }
        }
    }

    /// Takes the oldest candidate of a segment from its listing, and lists further frames if there is none.
    fn next_candidate(&self, segment: &Segment, listing: &mut Listing) -> Option<Candidate> {
        while listing.candidates.is_empty() && listing.end < segment.end() {
            self.list_more_frames(segment, listing);
        }
        let next = listing.candidates.pop_front();
        if next.is_none() {
            listing.candidates.shrink_to_fit();
        }
        next
    }

    /// Fills an empty listing from the next frames of its segment. Leaves out tombstones and system entries.
    fn list_more_frames(&self, segment: &Segment, listing: &mut Listing) {
        let bytes_max = if segment.kind == SegmentKind::Log { STEP_BYTES } else { u64::MAX };
        let mut candidates = Vec::new();
        listing.end =
            self.each_header("evicting", segment, listing.end, bytes_max, &mut |frame, header, layout| {
                if header.is_tombstone() || matches!(header.subject, Subject::System(_)) {
                    return;
                }
                let offset = layout.start;
                candidates.push(match header.moved {
                    Some(moved) => Candidate { sequence: moved.sequence, ordinal: moved.ordinal, offset },
                    None => Candidate { sequence: frame.sequence, ordinal: 0, offset },
                });
            });
        candidates.sort_unstable();
        listing.candidates = candidates.into();
    }

    /// The entry of a candidate, if it is the live version of its key, is not protected, and has no lease.
    fn evictable(&self, segment: &Segment, candidate: Candidate, view: View) -> Option<OldEntry> {
        let address = segment.address(candidate.offset);
        let (header, _) = any_header(segment, address, self.log.identity.alignment.bytes())?;
        let mut buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(header.subject, &mut buffer);
        let keyspace = space.keyspace(key);
        let version = self.index.find(space, key, hash, view)?;

        // While a compaction updates the index, the live version has an old and a new address. So a candidate
        // at another address is still that version if the same commit wrote both.
        let is_live_version = version.address == address
            || match version.commit_position {
                CommitPosition::Sequence(sequence) => sequence == candidate.sequence,
                // The index points into the log, so only a moved candidate can be a copy of that entry.
                CommitPosition::Offset(_) => {
                    let rank = || self.index.entries.rank(version.address);
                    segment.kind != SegmentKind::Log
                        && rank().is_some_and(|(sequence, _)| sequence == candidate.sequence)
                }
            };
        if !is_live_version || !self.namespaces.is_visible(keyspace, view) || self.is_protected(keyspace) {
            return None;
        }
        // Only a key of the store's own keyspace can have a lease.
        if matches!(header.subject, Subject::Key(key) if self.has_lease(key, candidate.sequence, view)) {
            return None;
        }
        Some(OldEntry {
            keyspace,
            namespace: self.namespaces.name_of(keyspace).unwrap_or_default(),
            key: header.subject.key_in(keyspace).map(Bytes::copy_from_slice),
            // `mixed` converts between the hash of a key and the hash in the index, in both directions.
            key_hash: keyspace.mixed(hash),
            sequence: candidate.sequence,
            bytes: version.size,
        })
    }
}
