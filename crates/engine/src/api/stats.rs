//! Statistics of an open store, for operators.
//!
//! `Store::stats` adds up the sizes of all segments, and reads the counters of the other parts of the store.
//! Commits go on meanwhile, so the numbers need not belong to one moment.

use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_core::reports::DiskSpace;

use super::handle::CurrentState;
use super::store::Store;
use crate::check::scrub::ScrubStats;
use crate::format::segment_header::SegmentKind;
use crate::format::{identity, names};
use crate::log::segment::Segment;
use crate::numbers::{LogOffset, Sequence};
use crate::progress::Progress;

/// Sizes and counts of an open store. Sizes are in bytes. Counters of work start at 0 when the store is
/// opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Live entries.
    pub keys: u64,
    /// The last visible commit.
    pub sequence: Sequence,
    /// The oldest commit in the batch log, the part of the log that can still be read by sequence.
    pub oldest_batch: Option<Sequence>,
    /// The first commit of the history of this handle; see [`Store::oldest_readable`].
    pub oldest_readable: Option<Sequence>,
    /// The oldest commit that [`Store::at`] can read after an open with
    /// [`Options::whole_history`](crate::Options::whole_history) and no limit on
    /// [`Options::history_bytes`](crate::Options::history_bytes); `None` if the store has no commit.
    pub oldest_on_disk: Option<Sequence>,
    /// The end of the log.
    pub tail: LogOffset,
    /// Bytes on disk: everything written to the store's files that still exists, and the reserve.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that is the reserve: blocks kept free so that a full disk can be emptied.
    pub reserve_bytes: u64,
    /// The part of `disk_bytes` that is the checkpoint for the next open; 0 if there is none.
    pub checkpoint_bytes: u64,
    /// Bytes of the log that the next open must read, because they are newer than the checkpoint.
    pub checkpoint_age_bytes: u64,
    /// Why the last checkpoint could not be written, or, before the first one is written, why the store could
    /// not read an existing one. `None` if neither failed. No data is missing: the log has everything.
    pub checkpoint_failure: Option<String>,
    /// The part of `disk_bytes` in segments that compaction has replaced. The checkpoint still refers to
    /// them, and the next checkpoint frees them.
    pub obsolete_bytes: u64,
    /// Bytes of replaced files that this writer keeps for the opens, backups and streams of other processes.
    /// They are not part of `disk_bytes`.
    pub pinned_bytes: u64,
    /// The part of `disk_bytes` that readers can still reach, through older sequences too.
    pub live_bytes: u64,
    /// The part of `live_bytes` that belongs to replaced, deleted or expired entries.
    pub held_bytes: u64,
    /// The part of `held_bytes` that only open snapshots and ranges keep: the history does not need it.
    pub snapshot_bytes: u64,
    /// Bytes in log and compacted segments that no reader can reach. Compaction frees them when retention
    /// permits.
    pub dead_bytes: u64,
    /// The part of `dead_bytes` that belongs to tombstones in compacted segments. They still hide older
    /// entries in other segments.
    pub hiding_bytes: u64,
    /// Bytes in log segments.
    pub log_bytes: u64,
    /// Bytes in compacted segments.
    pub compacted_bytes: u64,
    /// Bytes in stream segments.
    pub stream_bytes: u64,
    /// Bytes of the files that the store has in common with a record log; see
    /// [`RecordLog::share`](crate::replica::RecordLog::share).
    pub linked_bytes: u64,
    /// Number of log and compacted segments.
    pub segments: u64,
    /// Number of stream segments.
    pub stream_segments: u64,
    /// Commits since the store was opened.
    pub commits: u64,
    /// Entries that this process has evicted at the [size bound](crate::SizeBound) since the store was
    /// opened.
    pub evicted_entries: u64,
    /// The number of group commits since the store was opened. One group writes one or more of `commits`.
    pub groups: u64,
    /// Syncs of the log since the store was opened.
    pub syncs: u64,
    /// Bytes appended to the log since the store was opened, up to the last visible commit.
    pub written_bytes: u64,
    /// Memory of the indexes, in bytes.
    pub index_bytes: u64,
    /// Bytes of the unnamed files that hold the index beyond
    /// [`Options::index_memory_bytes`](crate::Options::index_memory_bytes). They are not part of
    /// `disk_bytes`, and end with the last handle.
    pub index_file_bytes: u64,
    /// Number of snapshots and ranges in use.
    pub snapshots: u64,
    /// The oldest commit that a snapshot or range in use sees.
    pub oldest_snapshot: Option<Sequence>,
    /// How long the view of `oldest_snapshot` has been in use.
    pub oldest_snapshot_age: Option<Duration>,
    /// Finished compactions since the store was opened. A long compaction counts as several.
    pub compactions: u64,
    /// Bytes of the segments that compactions read.
    pub compaction_read_bytes: u64,
    /// Bytes that compactions wrote.
    pub compaction_written_bytes: u64,
    /// Bytes by which compactions made the store smaller.
    pub compaction_reclaimed_bytes: u64,
    /// Progress of the running compaction; `None` if none is running.
    pub compaction_progress: Option<Progress>,
    /// Bytes of an unfinished write that recovery dropped from the end of the log at open.
    pub recovered_tail_bytes: u64,
    /// Bytes of the segments that the open replayed: those after the checkpoint, or all if it used none.
    pub replayed_bytes: u64,
    /// Background work that failed at its last attempt, such as a compaction on a full disk. It is retried.
    pub upkeep_failures: Vec<String>,
    /// Progress and findings of the scrub; `None` unless [`Options::scrub`](crate::Options::scrub) is set.
    pub scrub: Option<ScrubStats>,
    /// Why unknown namespaces cannot be looked up and new ones cannot be created; `None` if all registrations
    /// are readable.
    pub namespaces_fault: Option<String>,
    /// Whether a failed write or sync has closed the store for writing.
    pub poisoned: bool,
}

/// The sums over the segments of a store. The fields have the meanings of those in [`Stats`].
#[derive(Default)]
struct SegmentTotals {
    segments: u64,
    stream_segments: u64,
    log_bytes: u64,
    compacted_bytes: u64,
    stream_bytes: u64,
    linked_bytes: u64,
    hiding_bytes: u64,
    /// The compression dictionaries in the segments. They are neither live entries nor garbage.
    dictionary_bytes: u64,
    /// The memory of the segments, which counts towards [`Stats::index_bytes`].
    memory_bytes: u64,
}

impl SegmentTotals {
    fn add(&mut self, segment: &Segment) {
        self.dictionary_bytes += segment.dictionary_bytes();
        self.memory_bytes += segment.memory_bytes();
        self.hiding_bytes += segment.hiding_bytes();
        if segment.kind == SegmentKind::Stream {
            self.stream_segments += 1;
        } else {
            self.segments += 1;
        }
        let bytes_of_kind = match segment.kind {
            SegmentKind::Stream => &mut self.stream_bytes,
            SegmentKind::Log => &mut self.log_bytes,
            SegmentKind::Compacted => &mut self.compacted_bytes,
            SegmentKind::Linked => &mut self.linked_bytes,
        };
        *bytes_of_kind += segment.end();
    }
}

/// # Statistics
impl Store {
    /// Sizes and counts of the store. Does not touch the disk.
    pub fn stats(&self) -> Stats {
        let state = self.state();
        let CurrentState(open_store) = &state;
        let maintenance = &open_store.maintenance;
        let mut totals = SegmentTotals::default();
        for segment in state.log.segments.all() {
            totals.add(&segment);
        }
        let live_bytes = state.live_bytes();
        let entry_bytes = totals.log_bytes + totals.compacted_bytes + totals.linked_bytes;
        let dead_bytes = entry_bytes.saturating_sub(live_bytes + totals.dictionary_bytes);
        let (oldest_snapshot, oldest_pinned_since) = state.pins.oldest().unzip();
        let [commits, groups, syncs, compactions] = state.counters.read();
        let [compaction_read_bytes, compaction_written_bytes, compaction_reclaimed_bytes] =
            state.counters.compacted();
        let mut upkeep_failures = state.background_errors.failures();
        if let Some(error) = state.scratch.failure() {
            upkeep_failures.push(format!("moving the index into files: {error}"));
        }
        let compaction_progress = state.counters.compaction_progress();
        let is_compacting = compaction_progress.total_bytes > 0;
        Stats {
            keys: self.len(),
            sequence: self.sequence(),
            oldest_batch: self.oldest_batch(),
            oldest_readable: self.oldest_readable(),
            oldest_on_disk: state.oldest_on_disk(),
            tail: self.tail(),
            disk_bytes: self.disk_bytes(),
            reserve_bytes: state.log.reserve.bytes(),
            checkpoint_bytes: maintenance.checkpoints.current().map_or(0, |(bytes, _)| bytes),
            checkpoint_age_bytes: maintenance.uncovered_bytes(self.tail()),
            checkpoint_failure: maintenance.checkpoints.failure().map(|error| error.to_string()),
            obsolete_bytes: maintenance.obsolete_bytes.load(Ordering::Relaxed),
            pinned_bytes: state.log.catalog.publisher.get().map_or(0, |publisher| publisher.pinned_bytes()),
            live_bytes,
            held_bytes: state.index.held_bytes(),
            snapshot_bytes: state.snapshot_bytes(),
            dead_bytes,
            hiding_bytes: totals.hiding_bytes,
            log_bytes: totals.log_bytes,
            compacted_bytes: totals.compacted_bytes,
            stream_bytes: totals.stream_bytes,
            linked_bytes: totals.linked_bytes,
            segments: totals.segments,
            stream_segments: totals.stream_segments,
            commits,
            evicted_entries: state.size.evicted_entries.load(Ordering::Relaxed),
            groups,
            syncs,
            written_bytes: state.counters.appended(self.tail()),
            index_bytes: state.index.memory_bytes() + totals.memory_bytes,
            index_file_bytes: state.scratch.file_bytes(),
            snapshots: state.pins.count(),
            oldest_snapshot,
            oldest_snapshot_age: oldest_pinned_since
                .map(|since| Duration::from_nanos(state.time.now().0.saturating_sub(since.0))),
            compactions,
            compaction_read_bytes,
            compaction_written_bytes,
            compaction_reclaimed_bytes,
            compaction_progress: is_compacting.then_some(compaction_progress),
            recovered_tail_bytes: state.counters.torn_bytes.load(Ordering::Relaxed),
            replayed_bytes: state.counters.replayed_bytes.load(Ordering::Relaxed),
            upkeep_failures,
            scrub: maintenance.scrub.stats(),
            namespaces_fault: state.namespaces.fault().map(|fault| fault.to_string()),
            poisoned: state.lifecycle.poisoned.get().is_some(),
        }
    }

    /// Measures the free space on the disk, and tells whether the store refuses puts for lack of it. Deletes,
    /// [`Store::prune`] and [`Store::compact`] then still work, and free space.
    pub fn disk_space(&self) -> DiskSpace {
        self.state().log.reserve.disk_space()
    }

    /// Bytes on disk: everything written to the store's files, dead entries included, and the reserve. The
    /// allocated but unwritten end of the last segment does not count.
    pub fn disk_bytes(&self) -> u64 {
        let state = self.state();
        let CurrentState(open_store) = &state;
        let maintenance = &open_store.maintenance;
        let segments: u64 = state.log.segments.all().iter().map(|segment| segment.end()).sum();
        // The store keeps several copies of its catalog.
        let catalogs = names::CATALOGS.len() as u64 * state.log.catalog.summary().encoded_length;
        let checkpoint = maintenance.checkpoints.current().map_or(0, |(bytes, _)| bytes);
        let obsolete = maintenance.obsolete_bytes.load(Ordering::Relaxed);
        segments + obsolete + catalogs + checkpoint + identity::LENGTH as u64 + state.log.reserve.bytes()
    }
}
