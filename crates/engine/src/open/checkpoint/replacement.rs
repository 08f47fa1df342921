//! Replays the log that a checkpoint covers, to replace its damaged parts in an open store.
//!
//! The log still holds dead entries that had left the index. They must not return to the hash index, because
//! the counts of the checkpoint exclude them.
//!
//! After the replacement of a group, the store may count some dead entries of that group as live bytes, those
//! of dropped namespaces too, until it compacts their segments.
//!
//! Invariants:
//! - Every view since the checkpoint gets the same answers from a replacement as from the original.
//! - A new group has no entry that the original lacked. A new run has every value of the original hash index,
//!   because sweeps find their keys in the runs.
//! - The covered segments exist, because a store loads all runs and copies all groups before its first
//!   compaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::live_ranges_of;
use crate::error::{Error, Result};
use crate::format::checkpoint::SectionKind;
use crate::format::range::RangeKey;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{Entries, GroupBuilder, Run, ScannedEntries, VersionKind};
use crate::log::checkpoint::reader::CheckpointFile;
use crate::state::log_entries::LogEntries;
use crate::state::namespaces::DROPPED;

/// The damaged groups of the hash index, and one run for each space.
#[derive(Debug)]
pub(super) struct Replacement {
    groups: BTreeMap<u64, Bytes>,
    runs: Vec<Run>,
}

impl Replacement {
    /// Fills `groups` and builds the runs. Costs as much as an open without a checkpoint.
    pub(super) fn build(
        file: &CheckpointFile,
        entries: &LogEntries,
        mut groups: GroupBuilder,
    ) -> Result<Self> {
        let mismatch = || Error::damaged(&file.path, 0, "this checkpoint does not match the log; remove it");
        let live_ranges = live_ranges_of(file).ok_or_else(mismatch)?;
        let mut scanned = ScannedEntries::new(entries.scratch());
        // The deleted ranges whose entries had left the index, and the numbers of the dropped namespaces.
        let mut swept = Vec::new();
        let mut dropped = BTreeSet::new();
        for covered in file.table.segments.iter().filter(|covered| covered.end > segment_header::LENGTH) {
            let gone = || Error::damaged(&file.path, 0, "the file has changed; open the store again");
            let segment = entries.segments.get(covered.id).ok_or_else(gone)?;
            let unreadable = "this frame cannot be read, and the checkpoint that covers it is damaged too";
            entries.scan(&segment, covered.end, unreadable, &mut |space, key, entry| {
                if space == Space::System && entry.kind != VersionKind::Tombstone {
                    swept.extend(RangeKey::decode(key).filter(|range| !live_ranges.contains(&range.id)));
                    dropped.extend(key.strip_prefix(DROPPED).and_then(<[u8]>::first_chunk::<4>).copied());
                }
                scanned.push(space, key, entry);
            })?;
        }
        let collisions = file.tuples::<4>(SectionKind::Collisions).ok_or_else(mismatch)?;
        let in_buckets: BTreeSet<_> = collisions.into_iter().map(|[hash, ..]| hash).collect();
        let deadlines = file.tuples::<3>(SectionKind::Deadlines).ok_or_else(mismatch)?;
        // The expired entries that the index still had, each as its deadline, its hash and its keyspace.
        let uncollected: BTreeSet<_> =
            deadlines.into_iter().filter(|[deadline, ..]| *deadline <= file.head.time.0).collect();
        let mut all_fit = true;
        let runs = scanned.into_runs(entries, |space, key, entry| {
            let is_swept_by = |range: &RangeKey| {
                let (commit, _) = range.id;
                entry.sequence < commit && range.span.holds(space, key)
            };
            if swept.iter().any(is_swept_by) {
                return false;
            }
            let hash = space.hash(key);
            let keyspace = space.keyspace(key).number();
            let is_collected = matches!(entry.kind, VersionKind::Value { deadline: Some(at) }
                if at <= file.head.time && !uncollected.contains(&[at.0, hash, keyspace.into()]));
            let is_dropped = dropped.contains(&keyspace.to_be_bytes());
            if !is_collected && !is_dropped && !in_buckets.contains(&hash) {
                all_fit &= groups.insert(hash, entry.address);
            }
            true
        });
        match runs {
            Some(runs) if all_fit => Ok(Self { runs, groups: groups.finish() }),
            _ => Err(mismatch()),
        }
    }

    pub(super) fn group(&self, number: u64) -> Option<Bytes> {
        self.groups.get(&number).cloned()
    }

    pub(super) fn take_run(&mut self, space: Space) -> Option<Run> {
        self.runs.get_mut(space as usize).map(std::mem::take)
    }

    pub(super) fn free_runs(&mut self) {
        self.runs.clear();
    }
}
