//! Ends a compaction: replaces its input segments by its output, in the catalog and in the index.
//!
//! The output is complete and durable when the swap begins. The steps are:
//!
//! 1. List the files to remove: the inputs, and the files of values to which no entry will refer any more.
//! 2. Sync the log.
//! 3. Change the catalog. If possible, the change stays [pending](crate::maintenance::pending): it is made in
//!    memory only, and the next checkpoint writes it to the disk. The swap cannot fail after this step.
//! 4. Add the output to the segment table, and give the index the new addresses. Readers meanwhile find each
//!    entry at either address.
//! 5. Take the inputs out of the segment table, and remove their files unless the catalog on disk still lists
//!    them.
//!
//! Invariants:
//! - The swap reaches the disk in one catalog generation.
//! - The log is synced first, because compaction drops a version only where a newer entry replaces it.
//! - The index gets every new address before an input leaves the segment table.
//! - No file is removed while a copy of the catalog lists it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pentad_core::reports::CompactReport;

use super::output::Output;
use crate::error::Result;
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::index::{Extent, Move};
use crate::log::segment::Segment;
use crate::log::writer::WriteFailure;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::{SegmentId, Sequence};
use crate::planted::{NewerBug, planted};

/// The rate limiter's cost for updating one address in the index. Reading this many bytes takes about as
/// long.
const RELOCATION_COST_BYTES: u64 = 128;
/// The number of entries that are relocated under one hold of the index lock.
const RELOCATED_TOGETHER: usize = 64;

impl Maintenance {
    /// Puts the output in place of the inputs. `damaged` has the segments that the compaction has skipped.
    pub(super) fn swap(
        &self,
        inputs: &[Arc<Segment>],
        output: Output<'_>,
        damaged: &BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        let state = &self.state;
        // Prepare the index for the new addresses, so that step 4 holds its lock only briefly, and stays
        // within the memory limit.
        if !output.moved.is_empty() {
            state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
            state.index.prepare_moves();
        }

        // 1. List the files to remove. A read of old commits may have cached a replayed state. That state
        // would keep files in use, so the cache drops it first.
        let input_ids: BTreeSet<SegmentId> = inputs.iter().map(|segment| segment.id).collect();
        state.replayed.release();
        let unused = self.unused_streams(&input_ids, &output);
        let retention_watermark = state.batches.oldest_or_next();
        let removed: Vec<Arc<Segment>> = inputs.iter().cloned().chain(unused).collect();
        let mut removed_ids: Vec<SegmentId> = removed.iter().map(|segment| segment.id).collect();
        removed_ids.sort_unstable();

        // 2. Sync the log. Before that, verify the lists that may lie in temporary files: the moved entries,
        //    and the garbage of the index. `verify_garbage` fails after damage in either.
        output.moved.verify();
        let verified = state.index.verify_garbage();
        // This is the first commit at which the store can still be read after the swap. It is read before the
        // sync, because commits go on beside the sync, and the catalog must not record an unsynced commit.
        let history_begin = state.history_on_disk();
        // The entries that hide the omitted versions may not be synced yet. They must be durable before those
        // versions are removed, or a power cut would lose both. The time by which entries have expired must
        // be durable too.
        if let Err(error) = verified.and_then(|()| self.committer.sync_beside_commits()) {
            output.discard();
            return Err(error);
        }

        let logs = inputs.iter().filter(|segment| segment.kind == SegmentKind::Log);
        if let Some(last_removed) = logs.map(|log| log.last_sequence()).max() {
            state.move_watches_to(Sequence(last_removed + 1));
        }

        // 3. Change the catalog.
        let time = state.time.now();
        state.replayed.forget_before(history_begin);
        let change = |catalog: &mut Catalog| {
            catalog.time = catalog.time.max(time);
            catalog.segments.retain(|description| removed_ids.binary_search(&description.id).is_err());
            for (description, _) in &output.segments {
                catalog.add(description.clone());
            }
            catalog.retention_watermark = catalog.retention_watermark.max(retention_watermark);
            catalog.history = catalog.history.max(history_begin);
        };
        let bytes_before = removed.iter().map(|segment| segment.end()).sum();
        self.swap_in_catalog(change, bytes_before, &output)?;
        let report = CompactReport {
            segments_before: inputs.len() as u64,
            segments_after: output.segments.len() as u64,
            bytes_before,
            bytes_after: output.segments.iter().map(|(_, segment)| segment.end()).sum(),
            entries: output.reported_entries,
            ..CompactReport::default()
        };

        // 4. Switch the index to the output.
        self.swap_in_index(&output, damaged, limiter);

        // 5. Remove the inputs.
        state.log.segments.change([], &removed_ids);
        self.discard_replaced(removed);
        state.counters.compaction_swapped(report.bytes_before.saturating_sub(report.bytes_after));
        Ok(report)
    }

    /// Applies `change` to the catalog: in memory only if the `removed_bytes` may stay on the disk until the
    /// next checkpoint, and otherwise on the disk at once.
    fn swap_in_catalog(
        &self,
        change: impl Fn(&mut Catalog),
        removed_bytes: u64,
        output: &Output<'_>,
    ) -> Result<()> {
        if self.may_defer(removed_bytes) {
            self.state.log.catalog.defer(change);
            return Ok(());
        }
        if let Err(failure) = self.commit_catalog(change) {
            // After a fatal failure, a copy of the catalog may list the output, so its files must stay.
            if matches!(failure, WriteFailure::Refused(_)) {
                output.discard();
            }
            return Err(self.committer.note_failure(failure));
        }
        // The checkpoint has addresses in the inputs.
        self.remove_unusable_checkpoints();
        Ok(())
    }

    /// Makes the output readable, and lets the index forget the inputs.
    fn swap_in_index(&self, output: &Output<'_>, damaged: &BTreeSet<SegmentId>, limiter: &RateLimiter<'_>) {
        let state = &self.state;
        // The relocations read all of the output, and readers follow them, so it should be in the page cache.
        output.warm_up();
        state.log.segments.change(output.segments.iter().map(|(_, segment)| Arc::clone(segment)), &[]);
        self.relocate_entries(output, limiter);
        state.index.moves_are_done();
        // The index must drop the omitted versions before their segment is removed. Afterwards it cannot read
        // their keys.
        state.collect(state.index.oldest_snapshot());
        if !damaged.is_empty() {
            // A skipped segment may hold versions that only entries in the inputs hide. The ordered index
            // must drop these versions too, or they would reappear.
            state.index.drop_invisible();
        }
    }

    /// Gives the index the new address of each copied entry, and moves its live bytes to the new segment.
    fn relocate_entries(&self, output: &Output<'_>, limiter: &RateLimiter<'_>) {
        let state = &self.state;
        for entries in output.moved.chunks(RELOCATED_TOGETHER) {
            let moves = Vec::from_iter(entries.iter().map(|entry| Move {
                from: entry.from(),
                to: entry.to(output),
                only_hides: entry.as_tombstone(),
            }));
            // The index calls the closure for each move whose version it still holds.
            state.index.relocate(&moves, |position, bytes| {
                // The old entry counts as dead from here on, so that the size of the store has it only once.
                state.count_dead(&Extent { address: moves[position].from, bytes });
                let (segment, _) = entries[position].new_position(output);
                segment.count_live(bytes.cast_signed());
            });
            limiter.step_uncancellable(RELOCATION_COST_BYTES * entries.len() as u64);
        }
    }

    /// Discards the files of replaced segments. If the catalog on disk still lists a segment, its file stays,
    /// and counts as obsolete until the next checkpoint.
    fn discard_replaced(&self, replaced: Vec<Arc<Segment>>) {
        let catalog = &self.state.log.catalog;
        let obsolete: BTreeSet<_> = catalog.obsolete().iter().map(|description| description.id).collect();
        for segment in replaced {
            if obsolete.contains(&segment.id) && !planted(NewerBug::ObsoleteRemovedEarly) {
                self.obsolete_bytes.fetch_add(segment.end(), Ordering::Relaxed);
            } else {
                catalog.discard(segment.id, &segment.path);
            }
        }
    }

    /// The stream and linked segments that no entry refers to once the inputs are gone. These two kinds hold
    /// only values.
    fn unused_streams(&self, input_ids: &BTreeSet<SegmentId>, output: &Output<'_>) -> Vec<Arc<Segment>> {
        // A commit in progress has a lease on its stream, and records its reference before it releases the
        // lease. So the leases must be checked before the references, or this function could miss both.
        let mut unused = self.state.log.segments.all();
        unused.retain(|segment| !segment.kind.has_frames() && !segment.is_leased());
        // A replay of old commits opens streams by their names, so all streams must stay while one is in use.
        if self.state.replayed.is_open() {
            unused.retain(|segment| segment.kind != SegmentKind::Stream);
        }
        let mut used = output.streams.clone();
        for segment in &self.state.log.segments.all() {
            if !input_ids.contains(&segment.id) {
                used.extend(segment.streams());
            }
        }
        unused.retain(|segment| !used.contains(&segment.id));
        unused
    }
}
