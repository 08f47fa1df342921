//! Replays the log that a checkpoint covers, to replace the damaged parts of that checkpoint in an open
//! store.
//!
//! The index reads a checkpoint part by part: a page of the hash index, or the sorted runs of one
//! key space. When such a part is damaged, the [source](super::source) calls [`Replacement::build`]:
//!
//! 1. It scans all entries in the covered part of the log.
//! 2. It sorts the newest value of each key into one run for each space.
//! 3. It enters those values into new copies of the damaged pages.
//!
//! The log still holds dead entries that had left the index: expired keys, deleted ranges and dropped
//! namespaces. They must not return to the hash index, because the counts of the checkpoint exclude them. The
//! newest value of a key goes to these places:
//!
//! | the value | run | page |
//! | --- | --- | --- |
//! | lies under a range delete that was swept | no | no |
//! | had expired and left the index, or belongs to a dropped namespace | yes | no |
//! | has a hash that collides, so that a bucket holds it | yes | no |
//! | any other | yes | yes |
//!
//! After the replacement of a page, the store may count some dead entries of that page as live bytes, those
//! of dropped namespaces too, until it compacts their segments.
//!
//! Invariants:
//! - Every view since the checkpoint gets the same answers from a replacement as from the original.
//! - A new page has no entry that the original lacked. A new run has every value of the original hash index,
//!   because sweeps find their keys in the runs.
//! - The covered segments exist, because a store loads all runs and copies all pages before its first
//!   compaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::live_ranges_of;
use crate::error::{Error, Result};
use crate::format::checkpoint::SectionKind;
use crate::format::range::{RangeId, RangeKey};
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{Entries, PageBuilder, Run, ScannedEntries, VersionKind};
use crate::log::checkpoint::reader::Checkpoint;
use crate::state::log_entries::LogEntries;
use crate::state::namespaces::DROPPED;

/// New copies of the damaged pages of the hash index, and one run for each space.
#[derive(Debug)]
pub(super) struct Replacement {
    /// The encoded pages, by their numbers.
    pages: BTreeMap<u64, Bytes>,
    /// Indexed by `Space`. Empty after [`Self::free_runs`].
    runs: Vec<Run>,
}

impl Replacement {
    /// Fills `pages` and builds the runs. Costs as much as an open without a checkpoint.
    pub(super) fn build(file: &Checkpoint, entries: &LogEntries, mut pages: PageBuilder) -> Result<Self> {
        let mismatch =
            || Error::damaged(&file.newest().path, 0, "this checkpoint does not match the log; remove it");
        let live_ranges = live_ranges_of(file).ok_or_else(mismatch)?;
        let CoveredLog { scanned, swept_ranges, dropped_namespaces } =
            scan_covered_log(file, entries, &live_ranges)?;

        // Keys with colliding hashes are in buckets, which the open has read from their own section.
        let collisions = file.tuples::<4>(SectionKind::Collisions).ok_or_else(mismatch)?;
        let colliding_hashes: BTreeSet<_> = collisions.into_iter().map(|[hash, ..]| hash).collect();
        // The expired entries that the index still had, each as its deadline, its hash and its keyspace.
        let deadlines = file.tuples::<3>(SectionKind::Deadlines).ok_or_else(mismatch)?;
        let expired_in_index: BTreeSet<_> =
            deadlines.into_iter().filter(|[deadline, ..]| *deadline <= file.header().time.0).collect();

        // The closure gets the newest value of each key, and returns whether that value enters the run. It
        // fills the pages on the way.
        let mut all_fit = true;
        let runs = scanned.into_runs(entries, |space, key, entry| {
            let is_swept_by = |range: &RangeKey| {
                let (commit, _) = range.id;
                entry.sequence < commit && range.span.holds(space, key)
            };
            if swept_ranges.iter().any(is_swept_by) {
                return false;
            }
            let hash = space.hash(key);
            let keyspace = space.keyspace(key).number();
            let was_collected = match entry.kind {
                VersionKind::Value { deadline: Some(deadline) } if deadline <= file.header().time => {
                    !expired_in_index.contains(&[deadline.0, hash, keyspace.into()])
                }
                _ => false,
            };
            let is_dead = was_collected || dropped_namespaces.contains(&keyspace.to_be_bytes());
            if !is_dead && !colliding_hashes.contains(&hash) {
                all_fit &= pages.insert(hash, entry.address);
            }
            true
        });
        // The original pages had room for these entries, so a full page means a mismatch too.
        match runs {
            Some(runs) if all_fit => Ok(Self { runs, pages: pages.finish() }),
            _ => Err(mismatch()),
        }
    }

    /// The new copy of a page; `None` if that page was intact when this replacement was built.
    pub(super) fn page(&self, number: u64) -> Option<Bytes> {
        self.pages.get(&number).cloned()
    }

    /// Hands out the run of a space, and leaves an empty run in its place.
    pub(super) fn take_run(&mut self, space: Space) -> Option<Run> {
        self.runs.get_mut(space as usize).map(std::mem::take)
    }

    /// Frees the runs, once the index has loaded all that it needs.
    pub(super) fn free_runs(&mut self) {
        self.runs.clear();
    }
}

/// The contents of the log that a checkpoint covers.
struct CoveredLog {
    scanned: ScannedEntries,
    /// The deleted ranges whose entries had left the index.
    swept_ranges: Vec<RangeKey>,
    /// The numbers of the dropped namespaces, as big-endian bytes.
    dropped_namespaces: BTreeSet<[u8; 4]>,
}

/// Reads all entries that `file` covers. `live_ranges` are the range tombstones that still hid entries in its
/// index.
fn scan_covered_log(file: &Checkpoint, entries: &LogEntries, live_ranges: &[RangeId]) -> Result<CoveredLog> {
    let mut scanned = ScannedEntries::new(entries.scratch());
    let mut swept_ranges = Vec::new();
    let mut dropped_namespaces = BTreeSet::new();
    for covered in file.newest().table.segments.iter().filter(|covered| covered.end > segment_header::LENGTH)
    {
        let gone = || Error::damaged(&file.newest().path, 0, "the file has changed; open the store again");
        let segment = entries.segments.get(covered.id).ok_or_else(gone)?;
        let unreadable = "this frame cannot be read, and the checkpoint that covers it is damaged too";
        entries.scan(&segment, covered.end, unreadable, &mut |space, key, entry| {
            // System entries record the deleted ranges and the dropped namespaces in their keys.
            if space == Space::System && entry.kind != VersionKind::Tombstone {
                if let Some(range) = RangeKey::decode(key)
                    && !live_ranges.contains(&range.id)
                {
                    swept_ranges.push(range);
                }
                if let Some(number) = key.strip_prefix(DROPPED).and_then(<[u8]>::first_chunk::<4>) {
                    dropped_namespaces.insert(*number);
                }
            }
            scanned.push(space, key, entry);
        })?;
    }
    Ok(CoveredLog { scanned, swept_ranges, dropped_namespaces })
}
