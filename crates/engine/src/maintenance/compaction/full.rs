//! A full compaction: walks the index for the entries to keep.
//!
//! In key order, each entry costs several cache misses. So if the store fits into memory, up to eight threads
//! verify the inputs and read neighbouring ranges of keys into buffers. The caller writes the buffers in
//! order. Background compactions use one thread.
//!
//! Invariant: the output does not depend on the number of threads. Helpers only read, and the caller writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::key_range::KeyRange;
use super::output::{Origin, Output};
use super::rewrite::CompactReport;
use super::source::{Source, Sources, frames_of, header_at, note_damage};
use crate::error::{Error, Result};
use crate::format::entry::Moved;
use crate::format::keyspace::Bounds;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, Version};
use crate::log::frame_entry::OwnedEntry;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};

/// Helpers take ranges of about this many versions.
const RANGE_VERSIONS: u64 = if cfg!(test) { 16 } else { 1024 };
/// Helpers read this many ranges or segments before the caller continues.
pub(super) const ROUND: usize = 16;

/// The entries that hide older ones, by subject. Compaction keeps them only if it skips segments.
type Tombstones = BTreeMap<(Space, Vec<u8>), Tombstone>;

struct Tombstone {
    /// The hash of the key in the index.
    hash: u64,
    /// The commit of the entry that the tombstone stands for.
    moved: Moved,
}

/// The rate limiter's cost for a key that is not moved.
const SKIP_COST_BYTES: u64 = 16;

impl Maintenance {
    /// Runs a full compaction: `inputs` must include every compacted segment that is not damaged.
    pub(super) fn compact_inputs(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        // The choice of the method and the walk both read the runs.
        self.state.index.verify_runs()?;
        if damaged.is_empty() && self.sort_is_faster(inputs) {
            return self.sort(inputs, self.has_other_compacted(inputs), damaged, limiter);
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
            if copied_bytes != live_bytes {
                output.finish()?;
                self.verify_omissions(&sources, output, limiter)?;
            }
            Ok(())
        })
    }

    /// Whether other threads help. Background work must leave the processors to others, and reading ahead needs
    /// memory.
    pub(super) fn uses_helpers(&self, limiter: &RateLimiter<'_>) -> bool {
        limiter.never_pauses()
            && self.state.index.current_records() >= 4 * RANGE_VERSIONS
            && self.state.log.segments.now().fits_in_memory()
    }

    fn read_sources(
        &self,
        inputs: &[Arc<Segment>],
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<Sources> {
        let state = &*self.state;
        let mut sources = Sources::default();
        for round in inputs.chunks(ROUND) {
            let mut round = Vec::from_iter(round.iter().map(|segment| (segment, None)));
            if self.uses_helpers(limiter) {
                limiter.step(round.iter().map(|(segment, _)| segment.end()).sum())?;
                state.environment.helpers().each_mut(&mut round, |(segment, read)| {
                    *read = Some(Source::read(state, segment, &RateLimiter::new(state, None), None));
                });
            }
            for (segment, read) in round {
                match read.unwrap_or_else(|| Source::read(state, segment, limiter, None)) {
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

    /// Ascending ranges that hold each key of a space once.
    fn divide(&self, space: Space) -> Vec<Bounds> {
        let index = &self.state.index;
        let all = (Bound::Unbounded, Bound::Unbounded);
        let parts = usize::try_from(index.count_about(space, all) / RANGE_VERSIONS + 1)
            .expect("it was counted in memory");
        let dividers = index.dividers(space, all, parts);
        let lowers = [Bound::Unbounded].into_iter().chain(dividers.iter().cloned().map(Bound::Included));
        let uppers = dividers.iter().cloned().map(Bound::Excluded).chain([Bound::Unbounded]);
        lowers.zip(uppers).collect()
    }

    /// Copies every version in the inputs that the index holds, in key order. Returns their size in the inputs.
    fn write_indexed(
        &self,
        inputs: &Sources,
        tombstones: &mut Tombstones,
        output: &mut Output<'_>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<u64> {
        let state = &self.state;
        let mut copied_bytes = 0;
        // All pages use the same view: the oldest snapshot at the last garbage collection.
        let oldest_snapshot = state.index.oldest_snapshot();
        let divides = damaged.is_empty() && self.uses_helpers(limiter);
        let mut write = |space: Space, range: &KeyRange| -> Result<()> {
            let mut next_copy = range.copies();
            for (key, versions) in range.page.keys() {
                self.write_tombstones_before(Some((space, key)), tombstones, output, limiter)?;
                let is_dropped =
                    state.namespaces.is_unreachable(space.keyspace(key), oldest_snapshot.sequence);
                for (age, &Version { address, bytes, .. }) in versions.iter().enumerate() {
                    let subject = space.subject(key);
                    // The buffer must advance for each version, even for one that is not kept.
                    let buffered = next_copy(subject);
                    if is_dropped || (age > 0 && planted(Bug::CompactionDropsPinned)) {
                        continue;
                    }
                    let copy = match buffered {
                        Some(copy) => copy,
                        None if inputs.of(address).is_none() => {
                            limiter.step(SKIP_COST_BYTES)?;
                            continue;
                        }
                        None => self.copy_entry(address, false, Some(subject), inputs, damaged)?,
                    };
                    output.add(copy, Origin::Indexed(address), limiter)?;
                    copied_bytes += bytes;
                }
            }
            Ok(())
        };
        let mut ranges: [KeyRange; ROUND] = Default::default();
        for space in Space::ALL {
            let fill = |range: &mut KeyRange| range.fill(state, space, inputs, oldest_snapshot);
            let all = if divides { self.divide(space) } else { vec![(Bound::Unbounded, Bound::Unbounded)] };
            for round in all.chunks(ROUND) {
                let ranges = &mut ranges[..round.len()];
                for (range, bounds) in ranges.iter_mut().zip(round) {
                    range.seek(bounds.clone());
                }
                // The helpers fill the first buffer of each range, and this thread fills any further ones.
                state.environment.helpers().each_mut(ranges, |range| {
                    fill(range);
                });
                for range in ranges {
                    while fill(range) {
                        write(space, range)?;
                        range.clear();
                    }
                }
            }
        }
        self.write_tombstones_before(None, tombstones, output, limiter)?;
        Ok(copied_bytes)
    }

    /// Writes the tombstones up to and including the key `limit`, or all of them without a limit.
    fn write_tombstones_before(
        &self,
        limit: Option<(Space, &[u8])>,
        tombstones: &mut Tombstones,
        output: &mut Output<'_>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        while let Some(first) = tombstones.first_entry() {
            let (space, key) = first.key();
            if limit.is_some_and(|limit| (*space, key.as_slice()) > limit) {
                break;
            }
            let ((space, key), Tombstone { moved, .. }) = first.remove_entry();
            let subject = space.owned_subject(&key);
            let owned = OwnedEntry::moved_tombstone(subject, moved);
            output.add(owned.into(), Origin::Untracked, limiter)?;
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
            if let Err(error) = self.note_newest(segment, &mut tombstones) {
                note_damage(&error, segment.id, damaged);
                return Err(error);
            }
        }
        // If the oldest snapshot sees a version of the key, compaction keeps that version. It hides the older
        // entries from all views, so the key needs no tombstone.
        let view = state.index.oldest_snapshot();
        tombstones.retain(|(space, key), Tombstone { hash, .. }| match space {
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
            let header = header_at(&mut frames, segment, offset, drop)?;
            frames
                .entries(offset, &header, &mut |head, _| {
                    let mut key_buffer = KeyBuffer::default();
                    let IndexKey { space, key, hash } = IndexKey::of(head.subject, &mut key_buffer);
                    let moved = head.moved.unwrap_or(Moved {
                        sequence: header.rank_of(head.subject),
                        time: Some(header.time),
                        ordinal: 0,
                    });
                    let newest = tombstones.entry((space, key.to_vec())).or_insert(Tombstone { hash, moved });
                    if newest.moved.sequence < moved.sequence {
                        *newest = Tombstone { hash, moved };
                    }
                })
                .map_err(io)?;
            offset += header.frame_length();
        }
        Ok(())
    }
}
