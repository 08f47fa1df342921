//! Ends a compaction: replaces the inputs by the output, in the catalog and in the index.
//!
//! Invariants:
//! - The swap reaches the disk in one catalog generation: at once, or with the next checkpoint if it can stay
//!   [pending](crate::maintenance::pending).
//! - The log is synced first, because compaction drops a version only where a newer entry replaces it.
//! - The index gets every new address before an input leaves the segment table.
//! - No file is removed while a copy of the catalog lists it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::output::Output;
use super::rewrite::CompactReport;
use crate::error::Result;
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::index::{Extent, Move};
use crate::log::segment::Segment;
use crate::log::writer::WriteFailure;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{NewerBug, planted};

/// The rate limiter's cost for updating one address in the index. Reading this many bytes takes about as
/// long.
const RELOCATION_COST_BYTES: u64 = 128;
/// The number of entries that are relocated under one hold of the index lock.
const RELOCATED_TOGETHER: usize = 64;

impl Maintenance {
    /// Puts the output in place of the inputs.
    pub(super) fn swap(
        &self,
        inputs: &[Arc<Segment>],
        output: Output<'_>,
        damaged: &BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        let state = &self.state;
        if !output.moved.is_empty() {
            state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
            state.index.prepare_moves();
        }
        let input_ids: BTreeSet<SegmentId> = inputs.iter().map(|segment| segment.id).collect();
        state.replayed.release();
        let unused = self.unused_streams(&input_ids, &output);
        let retention_watermark = state.batches.oldest_or_next();
        let removed: Vec<Arc<Segment>> = inputs.iter().cloned().chain(unused).collect();
        let mut removed_ids: Vec<SegmentId> = removed.iter().map(|segment| segment.id).collect();
        removed_ids.sort_unstable();
        output.moved.verify();
        let verified = state.index.verify_garbage();
        // Read before the sync, because commits go on beside it, and the catalog must not record a later one.
        let history = state.history_on_disk();
        // The entries that hide the omitted versions may be at level `Os`. They must be durable before those
        // versions are removed, or a power cut would lose both. The time by which entries have expired must
        // be durable too.
        if let Err(error) = verified.and_then(|()| self.committer.sync_beside_commits()) {
            output.discard();
            return Err(error);
        }
        let time = state.time.now();
        state.replayed.forget_before(history);
        let swapped = |catalog: &mut Catalog| {
            catalog.time = catalog.time.max(time);
            catalog.segments.retain(|record| removed_ids.binary_search(&record.id).is_err());
            for (record, _) in &output.segments {
                catalog.add(record.clone());
            }
            catalog.retention_watermark = catalog.retention_watermark.max(retention_watermark);
            catalog.history = catalog.history.max(history);
        };
        let bytes_before = removed.iter().map(|segment| segment.end()).sum();
        if self.may_defer(bytes_before) {
            state.log.catalog.defer(swapped);
        } else {
            if let Err(failure) = self.commit_catalog(swapped) {
                if matches!(failure, WriteFailure::Refused(_)) {
                    output.discard();
                }
                return Err(self.committer.note_failure(failure));
            }
            self.remove_unusable_checkpoints();
        }
        let report = CompactReport {
            segments_before: inputs.len() as u64,
            segments_after: output.segments.len() as u64,
            bytes_before,
            bytes_after: output.segments.iter().map(|(_, segment)| segment.end()).sum(),
            entries: output.reported_entries,
            ..CompactReport::default()
        };
        // The relocations read all of the output, and readers follow them.
        output.warm_up();
        state.log.segments.change(output.segments.iter().map(|(_, segment)| Arc::clone(segment)), &[]);
        self.relocate_entries(&output, limiter);
        state.index.moves_are_done();
        // The index must drop the omitted versions before their segment is removed. Afterwards it cannot read
        // their keys.
        state.index.collect(state.index.oldest_snapshot(), &mut |version| state.count_dead(version));
        if !damaged.is_empty() {
            // A skipped segment may hold versions that entries in the inputs hide.
            state.index.drop_invisible();
        }
        state.log.segments.change([], &removed_ids);
        self.discard_replaced(removed);
        state.counters.compaction_swapped(report.bytes_before.saturating_sub(report.bytes_after));
        Ok(report)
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
            state.index.relocate(&moves, |at, bytes| {
                // The size of the store must not count an entry twice.
                state.count_dead(&Extent { address: moves[at].from, bytes });
                let (segment, _) = entries[at].new_position(output);
                segment.count_live(bytes.cast_signed());
            });
            limiter.step_uncancellable(RELOCATION_COST_BYTES * entries.len() as u64);
        }
    }

    /// Discards the files of replaced segments. A segment that the catalog on disk still lists only counts as obsolete.
    fn discard_replaced(&self, replaced: Vec<Arc<Segment>>) {
        let catalog = &self.state.log.catalog;
        let obsolete: BTreeSet<_> = catalog.obsolete().iter().map(|record| record.id).collect();
        for segment in replaced {
            if obsolete.contains(&segment.id) && !planted(NewerBug::ObsoleteRemovedEarly) {
                self.obsolete_bytes.fetch_add(segment.end(), Ordering::Relaxed);
            } else {
                catalog.discard(segment.id, &segment.path);
            }
        }
    }

    /// Stream and linked segments that no entry refers to once the inputs are gone.
    fn unused_streams(&self, input_ids: &BTreeSet<SegmentId>, output: &Output<'_>) -> Vec<Arc<Segment>> {
        // First list the streams without a lease. A holder records its reference before it releases the
        // lease.
        let mut unused = self.state.log.segments.all();
        unused.retain(|segment| !segment.kind.has_frames() && !segment.is_leased());
        if self.state.replayed.is_open() {
            unused.retain(|segment| segment.kind != SegmentKind::Stream);
        }
        let mut used = output.streams.clone();
        for segment in self.state.log.segments.all().iter().filter(|segment| !input_ids.contains(&segment.id))
        {
            used.extend(segment.streams());
        }
        unused.retain(|segment| !used.contains(&segment.id));
        unused
    }
}
