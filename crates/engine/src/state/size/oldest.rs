//! Finds the live entries that were written longest ago.
//!
//! The log is in the order of the writes. A compacted segment is in key order, so its entries are sorted by their
//! commits. The compacted segments come first, one after the other by their last commits, so the order is approximate.
//!
//! Invariant: an entry stays listed until a later search finds it dead. So a failed eviction skips nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::PoisonError;

use bytes::Bytes;

use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::segment_header::SegmentKind;
use crate::index::{CommitPosition, Entries as _, IndexKey, KeyBuffer, View};
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence};
use crate::state::log_entries::any_head;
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

#[derive(Debug, Default)]
struct Listing {
    /// The end of the listed frames.
    end: u64,
    /// The listed entries that may be live, oldest first.
    candidates: VecDeque<Candidate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    sequence: Sequence,
    ordinal: u32,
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
    /// The oldest entries outside the protected namespaces, up to `wanted_bytes` or as many as suit one commit. Skips
    /// the hashes of the index that `is_spared` accepts. No commit may run meanwhile.
    pub(crate) fn oldest_entries(&self, wanted_bytes: u64, is_spared: impl Fn(u64) -> bool) -> Vec<OldEntry> {
        let mut selection = Selection::default();
        if wanted_bytes > 0 {
            self.visit_oldest(is_spared, |entry| {
                selection.push(entry);
                selection.is_enough(wanted_bytes)
            });
        }
        selection.entries
    }

    /// Whether the keys with a lease leave `bytes` to evict. No commit may run meanwhile.
    pub(crate) fn leases_leave(&self, mut bytes: u64, is_spared: impl Fn(u64) -> bool) -> bool {
        if bytes == 0 || self.namespace_of_leases().is_none() {
            return true;
        }
        self.visit_oldest(is_spared, |entry| {
            bytes = bytes.saturating_sub(entry.bytes);
            bytes == 0
        });
        bytes == 0
    }

    /// Passes the evictable entries to `take`, until it says that it has enough.
    fn visit_oldest(&self, is_spared: impl Fn(u64) -> bool, mut take: impl FnMut(OldEntry) -> bool) {
        let mut ages = self.size.ages.lock().unwrap_or_else(PoisonError::into_inner);
        let mut segments = self.log.segments.all();
        segments.retain(|segment| segment.kind.has_frames());
        ages.0.retain(|id, _| self.log.segments.get(*id).is_some());
        segments.sort_by_key(|segment| match segment.kind {
            SegmentKind::Log => (u64::MAX, segment.id),
            _ => (segment.last_sequence(), segment.id),
        });
        let view = self.view();
        let mut has_enough = false;
        for segment in segments {
            let listing = ages.0.entry(segment.id).or_default();
            let mut live = Vec::new();
            while !has_enough && let Some(candidate) = self.next_candidate(&segment, listing) {
                if let Some(entry) = self.evictable(&segment, candidate, view) {
                    live.push(candidate);
                    if !is_spared(entry.keyspace.mixed(entry.key_hash)) {
                        has_enough = take(entry);
                    }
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
            let bytes_max = if segment.kind == SegmentKind::Log { STEP_BYTES } else { u64::MAX };
            let mut listed = Vec::new();
            listing.end =
                self.each_head("evicting", segment, listing.end, bytes_max, &mut |frame, head, layout| {
                    if !head.is_tombstone() && !matches!(head.subject, Subject::System(_)) {
                        let (sequence, ordinal) =
                            head.moved.map_or((frame.sequence, 0), |moved| (moved.sequence, moved.ordinal));
                        listed.push(Candidate { sequence, ordinal, offset: layout.start });
                    }
                });
            listed.sort_unstable();
            listing.candidates = listed.into();
        }
        let next = listing.candidates.pop_front();
        if next.is_none() {
            listing.candidates.shrink_to_fit();
        }
        next
    }

    /// The entry, if it is live and not protected.
    fn evictable(&self, segment: &Segment, candidate: Candidate, view: View) -> Option<OldEntry> {
        let address = segment.address(candidate.offset);
        let (head, _) = any_head(segment, address, self.log.identity.alignment.bytes())?;
        let mut buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(head.subject, &mut buffer);
        let keyspace = space.keyspace(key);
        let version = self.index.find(space, key, hash, view)?;
        // While a compaction updates the index, an entry has two addresses.
        let is_same = version.address == address
            || match version.commit_position {
                CommitPosition::Sequence(sequence) => sequence == candidate.sequence,
                CommitPosition::Offset(_) => {
                    let rank = || self.index.entries.rank(version.address);
                    segment.kind != SegmentKind::Log
                        && rank().is_some_and(|(sequence, _)| sequence == candidate.sequence)
                }
            };
        if !is_same || !self.namespaces.is_visible(keyspace, view) || self.is_protected(keyspace) {
            return None;
        }
        if matches!(head.subject, Subject::Key(key) if self.has_lease(key, candidate.sequence, view)) {
            return None;
        }
        Some(OldEntry {
            keyspace,
            namespace: self.namespaces.name_of(keyspace).unwrap_or_default(),
            key: head.subject.key_in(keyspace).map(Bytes::copy_from_slice),
            key_hash: keyspace.mixed(hash),
            sequence: candidate.sequence,
            bytes: version.size,
        })
    }
}
