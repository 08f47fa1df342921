//! Runs a full compaction, which finds the entries to keep by walking the whole index in key order.
//!
//! 1. It reads and verifies the frames of all input segments.
//! 2. If it has to skip damaged segments, it collects the tombstones that must stay. The skipped segments may
//!    hold older entries of deleted keys, which would otherwise come back.
//! 3. It walks the ordered index, and copies each needed version that lies in an input. The tombstones of
//!    step 2 are merged in by key.
//! 4. It verifies the inputs and the index again, and checks that it has omitted no live entry.
//!
//! If the inputs exceed the memory, steps 1, 3 and 4 would each read them from the disk. If memory is short and
//! neighbouring keys lie far apart, step 3 would even cost a disk read for each entry. In both cases
//! `compact_inputs` runs a sort in place of these steps, if no segment is damaged and the disk has space
//! for the sort.
//!
//! In key order, each entry costs several cache misses. So if a caller waits for the compaction and the store
//! fits into memory, up to eight threads share the reading. These *helpers* verify the inputs, and read
//! neighbouring ranges of keys into buffers. The calling thread writes the buffers in order.
//!
//! Invariant: the output does not depend on the number of threads. Helpers only read, and the caller writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use pentad_core::reports::CompactReport;

use super::copy::CopyAs;
use super::key_range::KeyRange;
use super::output::{Origin, Output};
use super::source::{Source, Sources, frames_of, note_damage, verified_header};
use crate::env::memory_limit;
use crate::error::{Error, Result};
use crate::format::entry::{EntryHeader, Layout, Moved};
use crate::format::keyspace::Bounds;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, Version, View};
use crate::log::frame_entry::OwnedEntry;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};

/// Helpers take ranges of about this many versions.
const RANGE_VERSIONS: u64 = if cfg!(test) { 16 } else { 1024 };
/// A smaller index is not worth the start of helpers.
const HELPED_VERSIONS_MIN: u64 = 4 * RANGE_VERSIONS;
/// Helpers read this many ranges or segments in one round, before the caller continues.
pub(super) const ITEMS_PER_ROUND: usize = 16;
/// The rate limiter's cost for a version that lies outside the inputs.
const SKIP_COST_BYTES: u64 = 16;

/// The tombstones that the output needs, in the order of the index: by the kind of key, and then by key.
type Tombstones = BTreeMap<(Space, Vec<u8>), Tombstone>;

/// A tombstone that must hide the older entries of its key in skipped segments.
struct Tombstone {
    /// The hash of the key in the index.
    hash: u64,
    /// The commit of the entry that the tombstone stands for.
    moved: Moved,
}

/// An input segment in a round.
struct InputRead<'s> {
    segment: &'s Arc<Segment>,
    /// The result of reading the segment; `None` if no helper has read it.
    result: Option<Result<Source>>,
}

/// Writes the buffered ranges of keys to the output, and merges the tombstones in.
struct RangeWriter<'a, 'o, 'l> {
    maintenance: &'a Maintenance,
    sources: &'a Sources,
    /// The tombstones that are not written yet.
    tombstones: &'a mut Tombstones,
    output: &'a mut Output<'o>,
    damaged: &'a mut BTreeSet<SegmentId>,
    limiter: &'a RateLimiter<'l>,
    oldest_snapshot: View,
    /// The size that the copied versions had in the inputs.
    copied_bytes: u64,
}

impl Maintenance {
    /// Runs a full compaction: `inputs` must include every compacted segment that is not damaged. If memory is
    /// too short for the walk, this sorts the segments instead.
    pub(super) fn compact_inputs(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        // The choice of the method and the walk both rely on the runs of the ordered index.
        self.state.index.verify_runs()?;
        if damaged.is_empty() && self.sort_is_faster(inputs, memory_limit()) {
            return self.sort(inputs, self.older_entries(inputs), damaged, limiter);
        }
        self.report_start(inputs);
        let sources = self.read_sources(inputs, damaged, limiter)?;
        let mut tombstones =
            if damaged.is_empty() { Tombstones::new() } else { self.needed_tombstones(inputs, damaged)? };
        self.write(inputs, None, damaged, limiter, |output, damaged| {
            let live_bytes: u64 = inputs.iter().map(|input| input.live_bytes()).sum();
            let copied_bytes = self.write_indexed(&sources, &mut tombstones, output, damaged, limiter)?;
            self.verify_inputs(&sources, damaged, limiter)?;
            self.state.index.verify_runs()?;
            // The two numbers may differ for harmless reasons, such as commits during the copy. But a wrong
            // index would show here too, so each omitted entry is then checked.
            if copied_bytes != live_bytes {
                output.finish()?;
                self.verify_omissions(&sources, output, limiter)?;
            }
            Ok(())
        })
    }

    /// Whether other threads help. Background work must leave the processors to others, and reading ahead
    /// needs memory.
    pub(super) fn uses_helpers(&self, limiter: &RateLimiter<'_>) -> bool {
        limiter.never_pauses()
            && self.state.index.current_records() >= HELPED_VERSIONS_MIN
            && self.state.log.segments.now().fits_in_memory()
    }

    /// Reads and verifies all inputs. Adds an input in which it finds damage to `damaged`.
    fn read_sources(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<Sources> {
        let state = &*self.state;
        let mut sources = Sources::default();
        for round in inputs.chunks(ITEMS_PER_ROUND) {
            let mut reads = Vec::from_iter(round.iter().map(|segment| InputRead { segment, result: None }));
            if self.uses_helpers(limiter) {
                // Threads cannot share the limiter. So the round is counted in advance, and each helper gets
                // a limiter of its own, without pauses.
                limiter.step(round.iter().map(|segment| segment.end()).sum())?;
                state.environment.helpers().each_mut(&mut reads, |read| {
                    let own_limiter = RateLimiter::new(state, None);
                    read.result = Some(Source::read(state, read.segment, &own_limiter, None));
                });
            }
            for InputRead { segment, result } in reads {
                match result.unwrap_or_else(|| Source::read(state, segment, limiter, None)) {
                    Ok(source) => sources.insert(source),
                    Err(error) => {
                        note_damage(&error, segment.id, damaged);
                        return Err(error);
                    }
                }
            }
        }
        Ok(sources)
    }

    /// Divides the keys of a space into ascending ranges of about `RANGE_VERSIONS` versions. Each key lies
    /// in exactly one range.
    fn divide(&self, space: Space) -> Vec<Bounds> {
        let index = &self.state.index;
        let all = (Bound::Unbounded, Bound::Unbounded);
        let parts = usize::try_from(index.count_about(space, all) / RANGE_VERSIONS + 1)
            .expect("it was counted in memory");
        let dividers = index.dividers(space, all, parts);
        // The dividers `a` and `b` give the ranges `..a`, `a..b` and `b..`.
        let lowers = [Bound::Unbounded].into_iter().chain(dividers.iter().cloned().map(Bound::Included));
        let uppers = dividers.iter().cloned().map(Bound::Excluded).chain([Bound::Unbounded]);
        lowers.zip(uppers).collect()
    }

    /// Copies every version in the inputs that the index holds, in key order. Returns their size in the
    /// inputs.
    fn write_indexed(
        &self,
        sources: &Sources,
        tombstones: &mut Tombstones,
        output: &mut Output<'_>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<u64> {
        let state = &self.state;
        // All ranges use the same view: the oldest snapshot at the last garbage collection. Without helpers,
        // or with a damaged segment, each `Space` is one range.
        let oldest_snapshot = state.index.oldest_snapshot();
        let divides = damaged.is_empty() && self.uses_helpers(limiter);
        let mut writer = RangeWriter {
            maintenance: self,
            sources,
            tombstones,
            output,
            damaged,
            limiter,
            oldest_snapshot,
            copied_bytes: 0,
        };
        // All rounds reuse these buffers.
        let mut all_ranges: [KeyRange; ITEMS_PER_ROUND] = Default::default();
        for space in Space::ALL {
            let fill = |range: &mut KeyRange| range.fill(state, space, sources, oldest_snapshot);
            let all_bounds =
                if divides { self.divide(space) } else { vec![(Bound::Unbounded, Bound::Unbounded)] };
            for round in all_bounds.chunks(ITEMS_PER_ROUND) {
                let ranges = &mut all_ranges[..round.len()];
                for (range, bounds) in ranges.iter_mut().zip(round) {
                    range.seek(bounds.clone());
                }
                // The helpers fill the first buffer of each range, and this thread fills any further ones.
                // `fill` leaves a filled buffer as it is, and returns `false` at the end of the range.
                state.environment.helpers().each_mut(ranges, |range| {
                    fill(range);
                });
                for range in ranges {
                    while fill(range) {
                        writer.write_buffer(space, range)?;
                        range.clear();
                    }
                }
            }
        }
        writer.write_tombstones_through(None)?;
        Ok(writer.copied_bytes)
    }

    /// The tombstones that must stay because they may hide older entries in skipped segments. For each
    /// deleted or expired key, this is its newest entry in the inputs.
    fn needed_tombstones(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<Tombstones> {
        let state = &self.state;
        // Every key in the inputs is a candidate at first.
        let mut tombstones = Tombstones::new();
        for segment in inputs {
            if let Err(error) = self.note_newest(segment, &mut tombstones) {
                note_damage(&error, segment.id, damaged);
                return Err(error);
            }
        }
        // If the oldest snapshot sees a version of the key, compaction keeps that version. It hides the older
        // entries from all views, so the key needs no tombstone. Neither does a key of a dropped namespace.
        let view = state.index.oldest_snapshot();
        tombstones.retain(|(space, key), Tombstone { hash, .. }| match space {
            Space::System => state.index.get_system(key, *hash).is_none(),
            space if state.namespaces.is_unreachable(space.keyspace(key), view.sequence) => false,
            space => state.index.find(*space, key, *hash, view).is_none(),
        });
        Ok(tombstones)
    }

    /// Adds each key of `segment` to `tombstones`, with the commit of its newest entry so far.
    fn note_newest(&self, segment: &Segment, tombstones: &mut Tombstones) -> Result<()> {
        let map = segment.map()?;
        let mut frames = frames_of(&self.state, segment, &map);
        let io = |e| Error::io("read", &segment.path, &e);
        let mut offset = segment_header::LENGTH;
        while offset < segment.end() {
            let header = verified_header(&mut frames, segment, offset, |_start| {})?;
            let mut note_entry = |entry_header: &EntryHeader<'_>, _: &Layout| {
                let mut key_buffer = KeyBuffer::default();
                let IndexKey { space, key, hash } = IndexKey::of(entry_header.subject, &mut key_buffer);
                // An entry that no compaction has moved belongs to the commit of its frame.
                let moved = entry_header.moved.unwrap_or(Moved {
                    sequence: header.rank_of(entry_header.subject),
                    time: Some(header.time),
                    ordinal: 0,
                });
                let newest = tombstones.entry((space, key.to_vec())).or_insert(Tombstone { hash, moved });
                if newest.moved.sequence < moved.sequence {
                    *newest = Tombstone { hash, moved };
                }
            };
            frames.entries(offset, &header, &mut note_entry).map_err(io)?;
            offset += header.frame_length();
        }
        Ok(())
    }
}

impl RangeWriter<'_, '_, '_> {
    /// Copies the versions in the buffer of `range`, as far as they lie in the inputs.
    fn write_buffer(&mut self, space: Space, range: &KeyRange) -> Result<()> {
        let maintenance = self.maintenance;
        let sources = self.sources;
        let namespaces = &maintenance.state.namespaces;
        let mut next_copy = range.copies();
        for (key, versions) in range.page.keys() {
            self.write_tombstones_through(Some((space, key)))?;
            // The key may belong to a dropped namespace that no view can see any more.
            let is_dropped = namespaces.is_unreachable(space.keyspace(key), self.oldest_snapshot.sequence);
            // The newest version has the age 0.
            for (age, &Version { address, bytes, .. }) in versions.iter().enumerate() {
                let subject = space.subject(key);
                // The buffer must advance for each version, even for one that is not kept.
                let buffered = next_copy(subject);
                if is_dropped || (age > 0 && planted(Bug::CompactionDropsPinned)) {
                    continue;
                }
                let copy = match buffered {
                    Some(copy) => copy,
                    // The version lies outside the inputs, and stays where it is.
                    None if sources.of(address).is_none() => {
                        self.limiter.step(SKIP_COST_BYTES)?;
                        continue;
                    }
                    // The buffer takes only short, intact values.
                    None => maintenance.copy_entry(
                        address,
                        CopyAs::Itself,
                        Some(subject),
                        sources,
                        self.damaged,
                    )?,
                };
                self.output.add(copy, Origin::Indexed(address), self.limiter)?;
                self.copied_bytes += bytes;
            }
        }
        Ok(())
    }

    /// Writes the tombstones up to and including `last_key`, or all of them if that is `None`.
    fn write_tombstones_through(&mut self, last_key: Option<(Space, &[u8])>) -> Result<()> {
        while let Some(first) = self.tombstones.first_entry() {
            let (space, key) = first.key();
            if last_key.is_some_and(|last_key| (*space, key.as_slice()) > last_key) {
                break;
            }
            let ((space, key), Tombstone { moved, .. }) = first.remove_entry();
            let subject = space.owned_subject(&key);
            let entry = OwnedEntry::moved_tombstone(subject, moved);
            self.output.add(entry.into(), Origin::Untracked, self.limiter)?;
        }
        Ok(())
    }
}
