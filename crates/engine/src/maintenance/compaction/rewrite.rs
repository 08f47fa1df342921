//! Runs a compaction from start to end.
//!
//! A full compaction takes every segment without a retained commit, and walks the index for the entries to
//! keep. A partial compaction takes the segments that the picker chooses, and scans them. On a full disk,
//! segments are compacted one by one, each into the space that the previous one freed.
//!
//! Invariants:
//! - Compaction keeps every version that the index holds in the inputs, so no view in use loses data.
//! - Compaction skips a damaged segment, and the log segments after it. It then keeps the tombstones that
//!   hide older entries in the skipped segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::copy::prefetch_provenance;
use super::output::{Origin, Output};
use super::picker::{Choice, GarbageLimit};
use super::scan::{Kept, Scan};
use super::source::{NoVisitor, Source, Sources, frames_of, header_at, note_damage};
use crate::env::BURST;
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::entry::Moved;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, LogReader, Version};
use crate::log::frame_writer::OwnedEntry;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};
use crate::progress::Wait;

/// The number of keys to fetch from the index at a time.
const PAGE_KEYS: usize = 256;

/// The result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactReport {
    /// Input segments, without streams.
    pub segments_before: u64,
    /// Output segments.
    pub segments_after: u64,
    /// Bytes of the removed segments, including streams that are no longer referenced.
    pub bytes_before: u64,
    /// Bytes of the output segments.
    pub bytes_after: u64,
    /// Entries that were moved.
    pub entries: u64,
    /// Segments that were skipped because a value in them fails its checksum.
    pub damaged_segments: u64,
    /// Log segments that were skipped because they follow a damaged one. The log must have no gap.
    pub held_back_segments: u64,
}

impl CompactReport {
    fn add(&mut self, part: &Self) {
        self.segments_before += part.segments_before;
        self.segments_after += part.segments_after;
        self.bytes_before += part.bytes_before;
        self.bytes_after += part.bytes_after;
        self.entries += part.entries;
    }
}

/// The entries that hide older ones, by subject. Compaction keeps them only if it skips segments.
type Tombstones = BTreeMap<(Space, Vec<u8>), (u64, Moved)>;

/// The rate limiter's cost for a key that is not moved.
const SKIP_COST_BYTES: u64 = 16;

/// Adds the segment of an entry to `damaged`, if the error reports damage.
fn note_damage_at(error: &Error, address: Address, inputs: &Sources, damaged: &mut BTreeSet<SegmentId>) {
    if let Some(source) = inputs.get(&address.segment_slot()) {
        note_damage(error, source.segment.id, damaged);
    }
}

impl Maintenance {
    /// Compacts everything that is not retained.
    pub(crate) fn compact(&self, limiter: &RateLimiter<'_>) -> Result<CompactReport> {
        self.sweep_receipts();
        self.run_exclusively(None, || self.compact_whole(limiter))
    }

    /// Compacts the most profitable segments until the garbage is within `limit`.
    pub(crate) fn compact_garbage(
        &self,
        limit: GarbageLimit,
        wait: Option<&Wait<'_>>,
    ) -> Result<CompactReport> {
        self.compact_garbage_until(limit, wait, &|| false)
    }

    /// The same, but asks `must_yield` after each part. If it agrees, the finished parts stay, and the
    /// result is [`ErrorKind::Cancelled`].
    pub(crate) fn compact_garbage_until(
        &self,
        limit: GarbageLimit,
        wait: Option<&Wait<'_>>,
        must_yield: &dyn Fn() -> bool,
    ) -> Result<CompactReport> {
        self.run_exclusively(Some(limit), || {
            self.compact_parts(limit, &RateLimiter::new(&self.state, wait), must_yield)
        })
    }

    /// Runs `work` under the compaction lock, with the steps that precede and follow every compaction.
    fn run_exclusively(
        &self,
        limit: Option<GarbageLimit>,
        work: impl FnOnce() -> Result<CompactReport>,
    ) -> Result<CompactReport> {
        let state = &self.state;
        state.lifecycle.check_writable()?;
        let _compacting = state.exclude_compaction();
        let mut compaction_state = self.compaction_state();
        state.lifecycle.check_writable()?;
        self.release_old_versions();
        self.sweep_namespaces();
        self.sweep_ranges();
        let result = work();
        state.counters.compaction_ended();
        // Only a busy store keeps compactions pending, so that many of them share a checkpoint.
        let committed = if limit == Some(GarbageLimit::Busy) { Ok(()) } else { self.commit_pending() };
        let result = result.and_then(|report| committed.map(|()| report));
        // Refill the reserve in any case: a success has freed space, and a failure has removed its output.
        if let Some(context) = &self.committer.context {
            context.reserve.replenish();
        }
        if result.is_ok() {
            compaction_state.record_unfreed(self.garbage(), limit);
            // A remaining range tombstone costs a lookup at open, and a later compaction tries again.
            state.background_errors.record("removing range tombstones", self.retire_ranges());
        }
        if limit.is_none() {
            self.checkpoint_after_compaction();
        }
        result
    }

    fn compact_whole(&self, limiter: &RateLimiter<'_>) -> Result<CompactReport> {
        self.roll_if_compactable()?;
        let mut damaged = BTreeSet::new();
        let mut report = CompactReport::default();
        loop {
            let inputs = self.inputs(&damaged);
            if !self.is_worthwhile(&inputs) {
                break;
            }
            let found = damaged.len();
            match self.compact_inputs(&inputs, &mut damaged, limiter) {
                Ok(part) => {
                    report.add(&part);
                    break;
                }
                Err(_) if damaged.len() > found => {}
                Err(error) if error.kind() == ErrorKind::DiskFull && self.has_pending() => {
                    self.commit_without_checkpoint()?;
                }
                Err(error) if error.kind() == ErrorKind::DiskFull => {
                    // All inputs may fit once each segment has freed its own garbage.
                    let part = self.compact_one_by_one(&mut damaged, limiter)?;
                    report.add(&part);
                    match part.segments_before {
                        0 if damaged.len() > found => {}
                        0 if report.segments_before == 0 => return Err(error),
                        0 => break,
                        _ => {}
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(CompactReport {
            damaged_segments: damaged.len() as u64,
            held_back_segments: self.count_held_back(&damaged),
            ..report
        })
    }

    /// Compacts one segment at a time when the disk has no space for all live data. Each segment frees space
    /// for the next.
    fn compact_one_by_one(
        &self,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        let mut report = CompactReport::default();
        while let Some(segment) = self.choose_single(damaged) {
            let found = damaged.len();
            match self.compact_part(&[segment], damaged, limiter) {
                Ok(part) => report.add(&part),
                Err(_) if damaged.len() > found => {}
                Err(error) if error.kind() == ErrorKind::DiskFull => break,
                Err(error) => return Err(error),
            }
            self.commit_without_checkpoint()?;
        }
        Ok(report)
    }

    fn compact_parts(
        &self,
        limit: GarbageLimit,
        limiter: &RateLimiter<'_>,
        must_yield: &dyn Fn() -> bool,
    ) -> Result<CompactReport> {
        let mut damaged = BTreeSet::new();
        let mut report = CompactReport::default();
        let mut has_rolled = false;
        loop {
            let choice = self.choose(limit, &damaged);
            limiter.set_skips_pauses(self.garbage().is_urgent(limit));
            let inputs = match choice {
                Choice::Nothing => break,
                Choice::Whole => {
                    report.add(&self.compact_whole(limiter)?);
                    break;
                }
                // A new retained commit keeps the active segment from being compacted.
                Choice::Roll if has_rolled => break,
                Choice::Roll => {
                    self.roll_if_compactable()?;
                    has_rolled = true;
                    continue;
                }
                Choice::Part(inputs) => inputs,
            };
            has_rolled = false;
            let found = damaged.len();
            match self.compact_part(&inputs, &mut damaged, limiter) {
                Ok(part) => {
                    report.add(&part);
                    if part.bytes_after >= part.bytes_before {
                        break;
                    }
                }
                Err(_) if damaged.len() > found => {}
                Err(error) if error.kind() == ErrorKind::DiskFull && self.has_pending() => {
                    self.commit_without_checkpoint()?;
                }
                // A full compaction can continue one segment at a time.
                Err(error) if error.kind() == ErrorKind::DiskFull => {
                    report.add(&self.compact_whole(limiter)?);
                    break;
                }
                Err(error) => return Err(error),
            }
            // Under constant writes this loop may never end. The statistics report a failed checkpoint.
            drop(self.checkpoint_if_due_locked(GarbageLimit::Busy)?);
            if must_yield() {
                return Err(Error::new(ErrorKind::Cancelled, "the compaction has yielded to other stores"));
            }
            self.release_old_versions();
        }
        Ok(CompactReport { damaged_segments: damaged.len() as u64, ..report })
    }

    /// Compacts only these segments. Reads them to find the versions that the index holds there.
    pub(super) fn compact_part(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        let keeps_tombstones = self.has_other_compacted(inputs);
        let failed = |error: &Error, segment: &Segment| note_damage(error, segment.id, damaged);
        self.report_start(inputs);
        let scan = Scan::read(
            &self.state,
            inputs,
            (keeps_tombstones, self.state.index.oldest_snapshot()),
            limiter,
            failed,
        )?;
        self.write(inputs, damaged, limiter, |output, damaged| {
            self.write_kept(&scan, output, damaged, limiter)
        })
    }

    /// Copies the entries that a scan has found, in key order, into an empty output.
    pub(super) fn write_kept(
        &self,
        scan: &Scan,
        output: &mut Output<'_>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        output.expect_entries(scan.len());
        let (mut ahead, reader) = (scan.kept().skip(2 * BURST), self.state.index.reader());
        for (at, kept) in scan.kept().enumerate() {
            if at.is_multiple_of(BURST) {
                for Kept { address, .. } in ahead.by_ref().take(BURST) {
                    reader.reach(address);
                    prefetch_provenance(address, &scan.sources);
                }
            }
            let owned = self
                .copy_entry(kept.address, kept.as_tombstone, None, &scan.sources)
                .inspect_err(|error| note_damage_at(error, kept.address, &scan.sources, damaged))?;
            output.add(owned, kept.origin(), limiter)?;
        }
        Ok(())
    }

    /// Runs a full compaction: `inputs` must include every compacted segment that is not damaged.
    fn compact_inputs(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        if damaged.is_empty() && self.sort_is_faster(inputs) {
            return self.sort(inputs, self.has_other_compacted(inputs), damaged, limiter);
        }
        self.report_start(inputs);
        let mut sources = Sources::new();
        for segment in inputs {
            let source = Source::read(&self.state, segment, limiter, &mut NoVisitor)
                .inspect_err(|error| note_damage(error, segment.id, damaged))?;
            sources.insert(usize::try_from(segment.slot()).expect("20 bits"), source);
        }
        let mut tombstones =
            if damaged.is_empty() { Tombstones::new() } else { self.needed_tombstones(inputs, damaged)? };
        self.write(inputs, damaged, limiter, |output, damaged| {
            self.write_indexed(&sources, &mut tombstones, output, damaged, limiter)
        })
    }

    /// Creates an output, lets `fill` write the entries, and swaps it for the inputs.
    pub(super) fn write(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
        fill: impl FnOnce(&mut Output<'_>, &mut BTreeSet<SegmentId>) -> Result<()>,
    ) -> Result<CompactReport> {
        let base = inputs.iter().map(|segment| segment.base).min().unwrap_or_default();
        let mut output = Output::new(&self.committer, base, self.sizes(inputs).1)?;
        let written = fill(&mut output, damaged).and_then(|()| output.finish());
        if let Err(error) = written {
            output.discard();
            return Err(error);
        }
        self.swap(inputs, output, damaged, limiter)
    }

    /// Copies every version in the inputs that the index holds, in key order.
    fn write_indexed(
        &self,
        inputs: &Sources,
        tombstones: &mut Tombstones,
        output: &mut Output<'_>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &self.state;
        // All pages use the same view: the oldest snapshot at the last garbage collection.
        let oldest_snapshot = state.index.oldest_snapshot();
        for space in Space::ALL {
            let mut after: Option<Arc<[u8]>> = None;
            loop {
                let page = state.index.versions_page(space, after.as_deref(), PAGE_KEYS, oldest_snapshot);
                let Some((last, versions)) = page.last() else { break };
                let is_last = !versions.iter().any(Version::is_readable);
                after = Some(Arc::clone(last));
                let versions = page.iter().flat_map(|(_, versions)| versions);
                versions.for_each(|version| prefetch_provenance(version.address, inputs));
                for (key, versions) in page {
                    self.write_tombstones_before(Some((space, &key)), tombstones, output, limiter)?;
                    if state.namespaces.is_unreachable(space.keyspace(&key), oldest_snapshot.sequence) {
                        continue;
                    }
                    let kept = if planted(Bug::CompactionDropsPinned) { 1 } else { versions.len() };
                    for version in &versions[..kept] {
                        if !inputs.contains_key(&version.address.segment_slot()) {
                            limiter.step(SKIP_COST_BYTES)?;
                            continue;
                        }
                        let owned = self
                            .copy_entry(version.address, false, Some(space.subject(&key)), inputs)
                            .inspect_err(|error| note_damage_at(error, version.address, inputs, damaged))?;
                        output.add(owned, Origin::Indexed(version.address), limiter)?;
                    }
                }
                if is_last {
                    break;
                }
            }
        }
        self.write_tombstones_before(None, tombstones, output, limiter)
    }

    fn write_tombstones_before(
        &self,
        limit: Option<(Space, &[u8])>,
        tombstones: &mut Tombstones,
        output: &mut Output<'_>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        while let Some(first) = tombstones.first_entry() {
            let (space, key) = first.key();
            if limit
                .is_some_and(|(limit_space, limit_key)| (*space, key.as_slice()) > (limit_space, limit_key))
            {
                break;
            }
            let ((space, key), (_, moved)) = first.remove_entry();
            let subject = space.owned_subject(&key);
            let owned = OwnedEntry::moved_tombstone(subject, moved);
            output.add(owned, Origin::Untracked, limiter)?;
        }
        Ok(())
    }

    /// The tombstones that must stay because they may hide older entries in skipped segments. For each
    /// deleted or expired key, this is its newest entry in the inputs.
    fn needed_tombstones(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<Tombstones> {
        let state = &self.state;
        let mut tombstones = Tombstones::new();
        for segment in inputs {
            self.note_newest(segment, &mut tombstones)
                .inspect_err(|error| note_damage(error, segment.id, damaged))?;
        }
        // If the oldest snapshot sees a version of the key, compaction keeps that version. It hides the older
        // entries from all views, so the key needs no tombstone.
        let view = state.index.oldest_snapshot();
        tombstones.retain(|(space, key), (hash, _)| match space {
            Space::System => state.index.get_system(key, *hash).is_none(),
            space if state.namespaces.is_unreachable(space.keyspace(key), view.sequence) => false,
            space => state.index.find(*space, key, *hash, view).is_none(),
        });
        Ok(tombstones)
    }

    /// Adds the newest entry of each key in a segment to `tombstones`, unless they have a newer one.
    fn note_newest(&self, segment: &Segment, tombstones: &mut Tombstones) -> Result<()> {
        let map = segment.map()?;
        let mut frames = frames_of(&self.state, segment, &map);
        let io = |e| Error::io("read", &segment.path, &e);
        let mut offset = segment_header::LENGTH;
        while offset < segment.end() {
            let header = header_at(&mut frames, segment, offset)?;
            frames
                .entries(offset, &header, &mut |head, _| {
                    let mut key_buffer = KeyBuffer::default();
                    let IndexKey { space, key, hash } = IndexKey::of(head.subject, &mut key_buffer);
                    let moved = head.moved.unwrap_or(Moved {
                        sequence: header.rank_of(head.subject),
                        time: Some(header.time),
                        ordinal: 0,
                    });
                    let slot = tombstones.entry((space, key.to_vec())).or_insert((hash, moved));
                    if slot.1.sequence < moved.sequence {
                        *slot = (hash, moved);
                    }
                })
                .map_err(io)?;
            offset += header.frame_length();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
