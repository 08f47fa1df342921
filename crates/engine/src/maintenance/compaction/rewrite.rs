//! Runs a compaction from start to end.
//!
//! A compaction copies the entries that are still needed from its inputs into new segments, and then removes
//! the inputs. It takes only cold segments. There are two kinds:
//!
//! - A *full* compaction takes every segment that it may take, and walks the index for the entries to keep.
//!   `Store::compact` requests it, through `Maintenance::compact`.
//! - A *partial* compaction, or *part*, takes the segments that the picker chooses, and scans them.
//!   Background work runs one part after another, through `Maintenance::compact_garbage`.
//!
//! Both kinds end in `Maintenance::write`, which fills the output and swaps it for the inputs. If the disk
//! has no space for the copy, both continue [in steps](super::stepwise). Background work also turns to a full
//! compaction if most of the garbage consists of tombstones. The calls go down from row to row:
//!
//! | level | full | partial |
//! | --- | --- | --- |
//! | entry | `compact` | `compact_garbage_until` |
//! | takes the lock, and commits the result | `run_exclusively` | `run_exclusively` |
//! | chooses the inputs, and retries | `compact_whole`, `compact_at_once` | `compact_parts` |
//! | finds and copies the entries | `compact_inputs`, in `full.rs` | `compact_part`, `write_kept` |
//!
//! Many functions take a set `damaged`. A function that finds damage in an input adds that segment to the
//! set, and fails. The caller sees that the set has grown, and tries again without the segment.
//!
//! Invariants:
//! - Compaction keeps every version that the index holds in the inputs, so no view in use loses data.
//! - The inputs and the index are verified after the copy, because damage may arrive during it.
//! - Compaction skips a damaged segment, and the log segments after it. It then keeps the tombstones that
//!   hide older entries in the skipped segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use pentad_core::reports::CompactReport;

use super::dictionaries::Dictionaries;
use super::output::Output;
use super::picker::{Choice, GarbageLimit};
use super::savings::Savings;
use super::scan::{Scan, TombstoneRule};
use super::stepwise::garbage_bytes;
use crate::error::{Error, ErrorKind, Result};
use crate::index::LogReader;
use crate::log::sealing::compaction_delay::CompactionDelay;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::progress::Wait;

/// This many entries are prefetched together before their copy, so that their cache misses overlap.
const PREFETCH_ENTRIES: usize = 16;

impl Maintenance {
    /// Runs a full compaction that the user has requested.
    pub(crate) fn compact(&self, limiter: &RateLimiter<'_>) -> Result<CompactReport> {
        self.state.lifecycle.check_writable()?;
        // This comes first, because a load stays for an undo.
        self.release_load_now()?;
        // A requested compaction puts space first, so earlier range deletes can no longer be undone.
        self.give_up_undo()?;
        self.sweep_receipts();
        if self.keeps_versions_for_feeds()? {
            let held_back_segments = self.state.log.segments.held().all().count() as u64;
            return Ok(CompactReport { held_back_segments, ..CompactReport::default() });
        }
        let held_for_backup = self.wait_for_backup(limiter)?;
        let mut report = self.run_exclusively(None, || self.compact_whole(limiter))?;
        if report.damaged_segments == 0 {
            report.held_back_segments = held_for_backup;
        }
        Ok(report)
    }

    /// Compacts the most profitable segments until the garbage is within `limit`. The work pauses with
    /// `wait`, or never if that is `None`.
    pub(crate) fn compact_garbage(
        &self,
        limit: GarbageLimit,
        wait: Option<&Wait<'_>>,
    ) -> Result<CompactReport> {
        self.compact_garbage_until(limit, wait, &|| false)
    }

    /// Compacts like [`Self::compact_garbage`], but asks `must_yield` after each part. If that returns
    /// `true`, the finished parts stay, and the result is [`ErrorKind::Cancelled`].
    pub(crate) fn compact_garbage_until(
        &self,
        limit: GarbageLimit,
        wait: Option<&Wait<'_>>,
        must_yield: &dyn Fn() -> bool,
    ) -> Result<CompactReport> {
        let result = self.run_exclusively(Some(limit), || {
            self.compact_parts(limit, &RateLimiter::new(&self.state, wait), must_yield)
        });
        // A compaction that yields goes on at its next turn, and the writer must not get ahead meanwhile.
        let has_yielded = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Cancelled);
        if wait.is_none() || !has_yielded {
            self.end_write_delay();
        }
        result
    }

    /// The pauses of the writer; `None` in a store that does not write.
    fn write_delay(&self) -> Option<&CompactionDelay> {
        self.committer.context.as_ref().map(|context| context.sealer.compaction_delay())
    }

    /// Lets writes run at full speed. The compactor task calls this whenever it does not go on compacting.
    pub(crate) fn end_write_delay(&self) {
        if let Some(delay) = self.write_delay() {
            delay.end();
        }
    }

    /// Runs `work` under the compaction lock, with the steps that precede and follow every compaction.
    /// `limit` is `None` for a compaction that the user has requested.
    fn run_exclusively(
        &self,
        limit: Option<GarbageLimit>,
        work: impl FnOnce() -> Result<CompactReport>,
    ) -> Result<CompactReport> {
        let state = &self.state;
        state.lifecycle.check_writable()?;
        let _compacting = state.exclude_compaction();
        let mut compaction_state = self.compaction_state();
        // The store may have been closed or poisoned during the wait for the lock.
        state.lifecycle.check_writable()?;
        // A damaged part of a checkpoint's hash index is rebuilt from the segments, so the index must be in
        // memory before any of them is removed.
        state.copy_hash_index()?;
        // These three steps turn the entries that no view needs into garbage, so that `work` can free them.
        self.release_old_versions();
        self.sweep_namespaces();
        self.sweep_ranges();

        let garbage_before = self.garbage();
        let tail_before = state.published.tail();
        let result = work();

        // A deleted key may be a secret, so a requested compaction erases it from the index too. Otherwise
        // the next checkpoint would save the key with the runs of the ordered index.
        let is_requested = limit.is_none();
        let erases_keys = is_requested && result.is_ok();
        if erases_keys {
            state.index.drop_invisible();
        }
        // `commit_pending` replaces the checkpoint only if a compaction is pending. Otherwise an old
        // checkpoint survives, and a requested compaction must replace it below.
        let keeps_checkpoint = !self.has_pending() && self.checkpoints.current().is_some();
        state.counters.compaction_ended();
        // Only a busy store keeps compactions pending, that is, swapped in memory alone. Many of them then
        // share one checkpoint.
        let committed = if limit == Some(GarbageLimit::Busy) { Ok(()) } else { self.commit_pending() };
        let result = result.and_then(|report| committed.map(|()| report));

        // Refill the disk reserve in any case: a success has freed space, and a failure has removed its
        // output.
        if let Some(context) = &self.committer.context {
            context.reserve.replenish();
        }
        if result.is_ok() {
            let garbage_after = self.garbage();
            let written = state.published.tail().0 - tail_before.0;
            compaction_state.record_unfreed(garbage_before, garbage_after, written, limit);
            // A failure here is harmless: a remaining range tombstone costs a lookup at open, and a later
            // compaction tries again.
            state.background_errors.record("removing range tombstones", self.retire_ranges());
        }
        if erases_keys && keeps_checkpoint {
            // The old checkpoint may have keys that an earlier compaction removed, so it must be replaced or
            // removed. The statistics report a failure.
            let replaced = self.checkpoint_locked(GarbageLimit::Idle);
            if replaced.is_err() {
                self.remove_unusable_checkpoints();
            }
        }
        if is_requested {
            self.checkpoint_after_compaction();
        }
        result
    }

    /// Runs a full compaction: at once if the disk has space for the copy, and otherwise in steps.
    fn compact_whole(&self, limiter: &RateLimiter<'_>) -> Result<CompactReport> {
        self.roll_if_compactable()?;
        let mut damaged = BTreeSet::new();
        let report = match self.compact_at_once(&mut damaged, limiter)? {
            Some(report) => report,
            None => self.compact_in_steps(&mut damaged, limiter)?,
        };
        Ok(CompactReport {
            damaged_segments: damaged.len() as u64,
            held_back_segments: self.count_held_back(&damaged),
            ..report
        })
    }

    /// Copies all inputs together. Returns `None` if the disk is too full for that, so that the caller must
    /// compact in steps.
    fn compact_at_once(
        &self,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<Option<CompactReport>> {
        loop {
            let inputs = self.inputs(damaged);
            let has_work = self.is_worthwhile(&inputs)
                || !self.compressible_segments(&inputs, &mut Savings::new(), limiter)?.is_empty();
            if !has_work {
                // While a full disk refuses puts, less garbage is worth the work, so the steps get their
                // turn.
                let is_disk_full = self.state.log.reserve.disk_space().is_full;
                return Ok(if is_disk_full { None } else { Some(CompactReport::default()) });
            }
            if !self.has_space_for_copy(&inputs) {
                return Ok(None);
            }
            let damaged_before = damaged.len();
            match self.compact_inputs(&inputs, damaged, limiter) {
                // The next attempt skips the damaged segment.
                Err(_) if damaged.len() > damaged_before => {}
                Err(error) if error.kind() == ErrorKind::DiskFull => return Ok(None),
                result => return result.map(Some),
            }
        }
    }

    /// Runs the compactions that the picker chooses, until the garbage is within `limit` or they free nothing
    /// more.
    fn compact_parts(
        &self,
        limit: GarbageLimit,
        limiter: &RateLimiter<'_>,
        must_yield: &dyn Fn() -> bool,
    ) -> Result<CompactReport> {
        let mut damaged = BTreeSet::new();
        let mut report = CompactReport::default();
        // Whether the log has begun a new segment since the last part, so that the old one could be an input.
        let mut has_rolled = false;
        let clock = &*self.state.environment.clock;
        // Only background work slows the writer down. A caller that waits for the result may be that writer.
        let write_delay = if limiter.never_pauses() { None } else { self.write_delay() };
        loop {
            let choice = if has_rolled {
                self.choose_after_roll(limit, &damaged)
            } else {
                self.choose(limit, &damaged)
            };
            let garbage = self.garbage();
            if let Some(delay) = write_delay {
                let part_bytes = match &choice {
                    Choice::Part(inputs) => inputs.iter().map(|input| garbage_bytes(input)).sum(),
                    Choice::Nothing | Choice::Roll | Choice::Whole => garbage.bytes(),
                };
                delay.begin_part(clock, garbage.backlog(part_bytes));
            }
            let delays_writes = write_delay.is_some_and(CompactionDelay::is_behind);
            limiter.set_skips_pauses(delays_writes || garbage.is_urgent(limit));
            let inputs = match choice {
                Choice::Nothing => break,
                Choice::Part(inputs) => inputs,
                Choice::Whole => {
                    report.add(&self.compact_whole(limiter)?);
                    break;
                }
                Choice::Roll if !has_rolled => {
                    self.roll_if_compactable()?;
                    has_rolled = true;
                    continue;
                }
                // On a full disk a short active segment is not rolled at all, and it must not hold back the
                // other segments.
                Choice::Roll => {
                    report.add(&self.compact_whole(limiter)?);
                    break;
                }
            };
            has_rolled = false;

            let damaged_before = damaged.len();
            let result = if self.has_space_for_copy(&inputs) {
                self.compact_part(&inputs, &mut damaged, limiter)
            } else {
                Err(self.state.log.reserve.no_space("the copy would fill the disk"))
            };
            // A removed file keeps its disk blocks while it is mapped, so release the maps of the inputs.
            drop(inputs);
            match result {
                Ok(part) => {
                    report.add(&part);
                    if part.bytes_after >= part.bytes_before {
                        break;
                    }
                }
                // The next choice skips the damaged segment.
                Err(_) if damaged.len() > damaged_before => {}
                // The inputs of pending compactions still take space. Free it, and choose again.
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

            // Under constant writes this loop may never end, so it writes the checkpoints itself. The
            // statistics report a failed checkpoint.
            self.checkpoint_if_due_locked(GarbageLimit::Busy)?;
            if let Some(delay) = write_delay {
                delay.finish_part(clock);
            }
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
        let tombstone_rule = TombstoneRule {
            older_entries: self.older_entries(inputs),
            oldest_snapshot: self.state.index.oldest_snapshot(),
        };
        self.compact_part_with(inputs, tombstone_rule, damaged, limiter)
    }

    /// Compacts only these segments, with the caller's rule for the tombstones that stay.
    pub(super) fn compact_part_with(
        &self,
        inputs: &[Arc<Segment>],
        tombstone_rule: TombstoneRule,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        self.report_start(inputs);
        let scan = Scan::read(&self.state, inputs, tombstone_rule, limiter, damaged)?;
        self.write(inputs, Some(&scan), damaged, limiter, |output, damaged| {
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
        let mut remaining = scan.kept().peekable();
        let mut chunk = Vec::new();
        let reader = self.state.index.reader();
        while remaining.peek().is_some() {
            chunk.extend(remaining.by_ref().take(PREFETCH_ENTRIES));
            // Prefetch the entries of the chunk, and the tables that give their commits.
            for kept in &chunk {
                reader.reach(kept.address);
            }
            scan.sources.load_provenance(chunk.iter().map(|kept| kept.address));
            for kept in chunk.drain(..) {
                // The scan keeps no keys with which the entry could be compared.
                let expected_subject = None;
                let copy =
                    self.copy_entry(kept.address, kept.form(), expected_subject, &scan.sources, damaged)?;
                output.add(copy, kept.origin(), limiter)?;
            }
        }
        // The copy has verified only the values. The keys may have been damaged since the scan.
        if scan.len() > 0 {
            self.verify_inputs(&scan.sources, damaged, limiter)?;
        }
        Ok(())
    }

    /// Creates an output, lets `fill` write the entries, and swaps the output for the inputs. After a
    /// failure, it removes the output.
    ///
    /// The compression dictionaries take their samples from `scan`. Without a scan of the inputs, they need a
    /// pass over the whole index.
    pub(super) fn write(
        &self,
        inputs: &[Arc<Segment>],
        scan: Option<&Scan>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
        fill: impl FnOnce(&mut Output<'_>, &mut BTreeSet<SegmentId>) -> Result<()>,
    ) -> Result<CompactReport> {
        let base = inputs.iter().map(|segment| segment.base).min().unwrap_or_default();
        let live_bytes = self.sizes(inputs).live_bytes;
        // The output also takes the values of short streams, which have a file each in the inputs.
        let stream_bytes = self.packable_bytes(inputs);
        let mut output = Output::new(&self.committer, base, live_bytes + stream_bytes)?;
        output.packs_streams = stream_bytes > 0;
        if let Some(dictionaries) = Dictionaries::new(&self.state, inputs, scan, limiter)? {
            output.use_dictionaries(dictionaries, inputs);
        }
        let written = fill(&mut output, damaged).and_then(|()| output.finish());
        if let Err(error) = written {
            output.discard();
            // The cause may be a compressed value that could not be expanded.
            let unexpandable_input = output.dictionaries.and_then(|dictionaries| dictionaries.damaged);
            damaged.extend(unexpandable_input);
            return Err(error);
        }
        self.swap(inputs, output, damaged, limiter)
    }
}

#[cfg(test)]
mod tests;
