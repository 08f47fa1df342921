//! The group leader's steps: evaluate, reserve, write, sync, apply, publish.
//!
//! Invariants: a commit becomes visible only when it has the requested durability. Sequences are published in
//! order and without a hole. If a write or sync fails, every job of the group fails and the store accepts no
//! later commit.

pub(crate) mod buffers;
mod group;
pub(crate) mod recorded;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::slice;
use std::sync::Arc;

use self::buffers::{GroupBuffers, emptied};
use self::group::Group;
use super::batch::{Batch, Operation, Span};
use super::committer::Committer;
use super::committer::size_bound::Shortfall;
use super::evaluate::Evaluation;
use super::executor::Executor as _;
use super::job::{Job, JobResult};
use super::planted;
use super::queue::Leader;
use super::step::Step;
use super::stream::StreamFile;
use crate::error::{Error, ErrorKind, Result};
use crate::likely::likely_ok;
use crate::log::feature_flags::Feature;
use crate::log::segment::Segment;
use crate::log::writer::{LogWriter, WriteFailure, WritePurpose};
use crate::options::Durability;
use crate::state::size::space_wait::SpaceWait;

/// A quick commit has at most this many bytes, in the queue and in the log. It takes about a millisecond.
const QUICK_BYTES_MAX: u64 = 5 << 18;
/// A short entry takes as long as this many further bytes of a value.
const QUICK_BYTES_PER_ENTRY: u64 = 384;
/// A quick commit reads at most this many bytes of stored values, because they may come from the disk.
const QUICK_READ_BYTES_MAX: u64 = 256 << 10;

/// The ways to run a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// If the group is not quick, it changes nothing and reports no result.
    Quick,
    /// The group ends before a job that may fit into the size bound later.
    Ordinary,
    /// An eviction has not helped, so the size bound refuses a job that does not fit.
    Last,
}

/// Why a group was not committed.
enum Obstacle {
    /// The first job needs an eviction.
    SizeBound(Box<Shortfall>),
    /// The disk has no space for this many of the first jobs.
    FullDisk { jobs: usize, error: Error },
}

/// The result of evaluating the jobs of a group.
struct Evaluated {
    /// How many of the first jobs were evaluated. The next job, if any, waits for room under the size bound.
    jobs: usize,
    needs_sync: bool,
}

impl Leader<Job, JobResult> for Committer {
    fn lead(&self, mut jobs: &[Job], results: &mut Vec<JobResult>) {
        while !jobs.is_empty() {
            let (group, rest) = jobs.split_at(self.first_group_length(jobs));
            self.commit_group(group, results);
            jobs = rest;
        }
    }

    fn try_lead(&self, job: &Job) -> Option<JobResult> {
        // Only commits are quick.
        job.batch()?;
        let mut result = None;
        self.try_commit_group(slice::from_ref(job), &mut [Step::empty()], Attempt::Quick, |only| {
            result = Some(only)
        });
        result
    }

    #[cfg_attr(optimized, inline(always))]
    fn discard(&self, job: Job) {
        if let Job::Commit(batch) = job {
            batch.keep_as_spare();
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_quick(&self, job: &Job) -> bool {
        let Job::Commit(batch) = job else { return false };
        let summary = &batch.contents.summary;
        let scans = summary.has_ranges || batch.reads.iter().any(|reads| !reads.ranges.is_empty());
        let adds_files = summary.has_stream_file || summary.has_shared;
        // A declined job is evaluated again, and the caller's function must not run twice for that.
        !self.waits_for_disk(job)
            && self.state.checkpoint_verified.get().is_some()
            && !scans
            && !adds_files
            && !batch.calls_back()
            && job.bytes() + QUICK_BYTES_PER_ENTRY * batch.contents.entries() as u64 <= QUICK_BYTES_MAX
    }

    fn group_finished(&self) {
        self.state.changed.fire();
        self.state.wakeups.notify();
    }

    fn waits_for_disk(&self, job: &Job) -> bool {
        match job {
            Job::Commit(batch) => {
                batch.durability.unwrap_or(self.state.options.durability) == Durability::Disk
            }
            Job::Sync | Job::Prune(_) => true,
        }
    }

    fn panicked(&self, message: &str) -> JobResult {
        Err(self.state.lifecycle.poison_by_panic("committing", message))
    }
}

impl Committer {
    /// How many of the first jobs can share a group; at least one.
    fn first_group_length(&self, jobs: &[Job]) -> usize {
        if jobs.len() == 1 {
            return 1;
        }
        let mut requests = BTreeSet::new();
        for (at, job) in jobs.iter().enumerate() {
            let Job::Commit(batch) = job else { continue };
            // A repeat begins a new group, so that it finds the receipt of the first attempt.
            if batch.request().is_some_and(|id| !requests.insert(id)) {
                return at;
            }
            // The other jobs run before or after this one, and see the range before or after the delete.
            if self.may_delete_large_range(batch, &jobs[..at]) {
                return at.max(1);
            }
            // The queue does not know how many bytes such a commit copies, so it ends its group.
            if batch.contents.summary.has_stream_file {
                return at + 1;
            }
        }
        jobs.len()
    }

    /// Evaluates and writes jobs as one group, or as several at the size bound. Appends their results in order.
    fn commit_group(&self, jobs: &[Job], results: &mut Vec<JobResult>) {
        let commit_alone = |job: &Job| {
            let mut results = Vec::new();
            self.commit_group(slice::from_ref(job), &mut results);
            results.pop()
        };
        let first = results.len();
        let mut attempt = Attempt::Ordinary;
        let mut space_wait = SpaceWait::default();
        // Each job gets one result, so the jobs without a result remain.
        while let rest @ [_, ..] = &jobs[results.len() - first..] {
            let group = if attempt == Attempt::Last { &rest[..1] } else { rest };
            let mut steps: Vec<Step<'_>> = std::mem::take(&mut self.buffers().steps);
            steps.resize_with(group.len(), Step::empty);
            let obstacle = self.try_commit_group(group, &mut steps, attempt, |result| results.push(result));
            self.buffers().keep_steps(steps);
            attempt = match obstacle.map(|obstacle| *obstacle) {
                None => Attempt::Ordinary,
                Some(Obstacle::SizeBound(shortfall)) => {
                    if self.evict(&shortfall, commit_alone) {
                        Attempt::Ordinary
                    } else {
                        Attempt::Last
                    }
                }
                Some(Obstacle::FullDisk { jobs, error }) => {
                    if !self.wait_for_space(&group[..jobs], &mut space_wait) {
                        self.refuse_or_use_reserve(&group[..jobs], &error, results);
                    }
                    Attempt::Ordinary
                }
            };
        }
    }

    /// Commits the first jobs as one group, and reports their results. After an obstacle, nothing was
    /// written or reported. `steps` has an empty step for each job.
    ///
    /// It is inlined with its parts, so that the compiler removes all loops over jobs from a quick commit.
    #[cfg_attr(optimized, inline(always))]
    fn try_commit_group<'g>(
        &'g self,
        jobs: &'g [Job],
        steps: &mut [Step<'g>],
        attempt: Attempt,
        mut report: impl FnMut(JobResult),
    ) -> Option<Box<Obstacle>> {
        let state = &*self.state;
        let must_be_quick = attempt == Attempt::Quick;
        let mut guard = self.writer();
        let ready = state
            .lifecycle
            .check_writable()
            .and_then(|()| state.verify_checkpoint())
            .and_then(|()| guard.as_mut().ok_or_else(|| state.lifecycle.closed_error()));
        let writer = match ready {
            Ok(writer) => writer,
            Err(error) => {
                std::hint::cold_path();

                for _ in jobs {
                    report(Err(error.clone()));
                }
                return None;
            }
        };
        let mut buffers = self.buffers();
        let _held_time = state.commit_time.hold(writer.state.time);
        let time = state.time.now();
        let batches = jobs.iter().filter_map(Job::batch);
        let mut evaluation = Evaluation::new(state, time, writer.state.last_sequence, batches);
        std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
        evaluation.context = self.context.as_ref();
        evaluation.may_defer = attempt != Attempt::Last;
        if must_be_quick {
            evaluation.limit_reads(QUICK_READ_BYTES_MAX);
        }
        let Evaluated { jobs: evaluated, needs_sync } =
            self.evaluate_jobs(writer, &mut evaluation, jobs, steps);
        std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
        if evaluated == 0 {
            std::hint::cold_path();

            return evaluation.shortfall.map(|shortfall| Box::new(Obstacle::SizeBound(shortfall)));
        }
        let jobs = &jobs[..evaluated];
        let steps = &mut steps[..evaluated];
        // The job with the weakest claim on the disk reserve decides for the whole group.
        let purpose = jobs.iter().map(Job::purpose).min().unwrap_or(WritePurpose::Maintenance);
        let group = Group::new(steps, evaluation.streams(), time, needs_sync, purpose);
        if must_be_quick && (evaluation.exceeds_read_limit() || !self.needs_only_a_write(writer, &group)) {
            std::hint::cold_path();

            buffers.keep_items(steps);
            return None;
        }
        let mut tail = state.published.tail();
        if let Err(failure) = self.write_group(writer, &group, &mut buffers) {
            std::hint::cold_path();

            drop(buffers);
            drop(guard);
            let error = self.note_failure(failure);
            if error.kind() == ErrorKind::DiskFull && !must_be_quick {
                return Some(Box::new(Obstacle::FullDisk { jobs: evaluated, error }));
            }
            for _ in jobs {
                report(Err(error.clone()));
            }
            return None;
        }
        // Every commit returns a greater tail than the one before, also within a group.
        let mut tails = buffers.encoded.commits.iter().map(|commit| commit.tail);
        for step in &mut *steps {
            if step.is_written() {
                tail = tails.next().unwrap_or(tail);
            }
            report(step.take_result(tail));
        }
        buffers.keep_items(steps);
        None
    }

    /// Turns each job into its step, and stops before a commit that may fit into the size bound later.
    #[cfg_attr(optimized, inline(always))]
    fn evaluate_jobs<'g>(
        &self,
        writer: &LogWriter,
        evaluation: &mut Evaluation<'g>,
        jobs: &'g [Job],
        steps: &mut [Step<'g>],
    ) -> Evaluated {
        let mut last_sequence = writer.state.last_sequence;
        let mut retention_watermark = self.state.batches.oldest_or_next();
        let mut logged_watermark = writer.state.retention_watermark;
        let mut needs_sync = false;
        let mut evaluated = 0;
        for at in 0..jobs.len() {
            let job = &jobs[at];
            let step = &mut steps[at];
            match job {
                Job::Commit(batch) => {
                    let Step::Commit(plan) = step else { unreachable!("an empty step is a commit") };
                    match evaluation.plan(batch, plan) {
                        Ok(()) => {
                            last_sequence = plan.sequence.unwrap_or(last_sequence);
                            needs_sync |= self.waits_for_disk(job);
                        }
                        Err(_) if evaluation.shortfall.is_some() => break,
                        Err(error) => {
                            std::hint::cold_path();
                            *step = Step::Refused(error);
                        }
                    }
                }
                Job::Sync => {
                    needs_sync = true;
                    *step = Step::Sync;
                }
                Job::Prune(before) => {
                    needs_sync = true;
                    let wanted = (*before).min(last_sequence.next()).max(retention_watermark);
                    let count = wanted.0 - retention_watermark.0;
                    retention_watermark = wanted;
                    let needs_frame = retention_watermark > logged_watermark;
                    logged_watermark = logged_watermark.max(retention_watermark);
                    *step = Step::Prune { retention_watermark, count, needs_frame };
                }
            }
            evaluated += 1;
        }
        Evaluated { jobs: evaluated, needs_sync }
    }

    /// Whether the steps of a quick job need only one short write: no pause, no new disk space and no new feature flag.
    #[cfg_attr(optimized, inline(always))]
    fn needs_only_a_write(&self, writer: &LogWriter, group: &Group<'_>) -> bool {
        group.bytes <= QUICK_BYTES_MAX
            && writer.has_space(group.bytes, group.purpose)
            && !writer.is_throttled()
            && self.state.log.feature_flags.is_enabled(Feature::KeyRevisions)
            && self.missing_features(group).next().is_none()
    }

    /// Waits for a compaction, if the store evicts. Returns whether the jobs that found the disk full should run again.
    #[cold]
    fn wait_for_space(&self, jobs: &[Job], wait: &mut SpaceWait) -> bool {
        // A compaction may commit system entries itself. A caller's function must not run twice.
        let may_repeat = |job: &Job| job.batch().is_none_or(|batch| !batch.calls_back());
        self.state.waits_for_space()
            && self.check_writable().is_ok()
            && jobs.iter().filter_map(Job::batch).any(|batch| !batch.contents.operations.is_empty())
            && jobs.iter().all(may_repeat)
            && self.queue.pause(|| wait.wait(&self.state))
    }

    /// Refuses the jobs that found the disk full, except those that may use more of the reserve than their group.
    #[cold]
    fn refuse_or_use_reserve(&self, jobs: &[Job], full: &Error, results: &mut Vec<JobResult>) {
        let group_purpose = jobs.iter().map(Job::purpose).min();
        let is_eligible = |job: &Job| Some(job.purpose()) > group_purpose;
        for neighbours in jobs.chunk_by(|job, next| is_eligible(job) == is_eligible(next)) {
            if is_eligible(&neighbours[0]) {
                self.commit_group(neighbours, results);
            } else {
                results.extend(neighbours.iter().map(|_| Err(full.clone())));
            }
        }
    }

    /// Writes a group and makes it visible. `buffers` lend their memory, and get the position of each commit.
    #[cfg_attr(optimized, inline(always))]
    fn write_group(
        &self,
        writer: &mut LogWriter,
        group: &Group<'_>,
        buffers: &mut GroupBuffers,
    ) -> Result<(), WriteFailure> {
        let Group { steps, streams, time, needs_sync, purpose, bytes, entries, .. } = *group;
        // The fence applies even to a group without a write, because that group gives answers and changes the head.
        let fenced = writer.active.file.check_fence();
        likely_ok!(fenced.map_err(|e| WriteFailure::Fatal(Error::io("write to", &self.state.dir, &e))));
        let encoded = &mut buffers.encoded;
        encoded.clear();
        let mut changes = std::mem::take(&mut buffers.changes);
        if bytes > 0 {
            let state = &*self.state;
            likely_ok!(writer.check_group_fits(bytes, entries as u64));
            writer.wait_for_disk();
            for feature in self.missing_features(group) {
                std::hint::cold_path();

                state.log.feature_flags.enable_for(feature, purpose, &writer.context)?;
            }
            likely_ok!(self.enable_key_revisions(steps));
            let linkable = steps.iter().filter_map(Step::plan).filter(|plan| plan.has_shared);
            let mut linking = None;
            if linkable.clone().next().is_some() {
                linking =
                    self.reserve_and_link(writer, linkable.flat_map(|plan| &plan.items), bytes, purpose)?;
            } else {
                likely_ok!(writer.reserve(bytes, purpose));
            }
            if !streams.is_empty() {
                std::hint::cold_path();

                self.add_streams_to_catalog(writer, streams)?;
            }
            if needs_sync {
                // Once the frames are written, the group can no longer be refused.
                writer.seal_full_segments()?;
            }
            let mut frames = writer.begin();
            frames.reserve(entries, bytes);
            self.encode((encoded, &mut changes), writer, &mut frames, steps, time, linking.as_ref());
            // A lookup of this group may have met a lost part of the index, and taken a key for absent.
            likely_ok!(state.scratch.check().map_err(WriteFailure::Fatal));
            if planted::publishes_too_early() {
                planted::publish_then_write(
                    self,
                    writer,
                    frames,
                    steps,
                    (encoded, &changes),
                    time,
                    needs_sync,
                )?;
                return Ok(());
            }
            likely_ok!(writer.announce_group());
            likely_ok!(writer.write(frames));
        }
        if needs_sync {
            writer.sync()?;
        }
        // Other processes come first. No catalog may then depend on a commit that they cannot see.
        likely_ok!(writer.publish());
        self.make_visible(writer, steps, encoded, &changes, time);
        buffers.changes = emptied(changes);
        Ok(())
    }

    /// The feature flags that must be enabled in the identity before a group is written.
    #[inline]
    fn missing_features(&self, group: &Group<'_>) -> impl Iterator<Item = Feature> {
        group
            .features
            .iter()
            .flatten()
            .copied()
            .filter(|feature| !self.state.log.feature_flags.is_enabled(*feature))
    }

    /// Whether a commit may delete a range that is large enough for a range tombstone. `earlier_jobs` precede it in its
    /// group. Costs a few searches of the index.
    fn may_delete_large_range(&self, batch: &Batch, earlier_jobs: &[Job]) -> bool {
        if !batch.contents.summary.has_ranges {
            return false;
        }
        let enough = self.state.log.reserve.range_tombstone_keys(self.state.options.range_tombstone_keys);
        let entries = |job: &Job| job.batch().map_or(0, |batch| batch.contents.entries());
        let mut added: Option<usize> = None;
        let mut keyspace = batch.keyspace;
        for operation in &batch.contents.operations {
            match operation {
                Operation::Enter(place) => keyspace = place.keyspace,
                Operation::DeleteRange { lower, upper } => {
                    let bound = |bound: &Bound<Span>| bound.map(|span| batch.contents.bytes(span).to_vec());
                    let (lower, upper) = keyspace.bounds((bound(lower), bound(upper)));
                    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
                    let stored = self.state.index.count_about(keyspace.keys(), bounds);
                    let stored = usize::try_from(stored).unwrap_or(usize::MAX);
                    // Earlier jobs of the group may add keys to the range.
                    let added = *added.get_or_insert_with(|| earlier_jobs.iter().map(entries).sum());
                    if stored.saturating_add(added) >= enough {
                        return true;
                    }
                }
                _ => {}
            }
        }
        false
    }

    /// Enables key revisions in the identity before the first one is written, which happens at the first
    /// commit into a store of an older format.
    #[cfg_attr(optimized, inline(always))]
    fn enable_key_revisions(&self, steps: &[Step<'_>]) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let is_commit = |step: &Step<'_>| step.plan().is_some_and(|plan| plan.sequence.is_some());
        if state.log.feature_flags.is_enabled(Feature::KeyRevisions) || !steps.iter().any(is_commit) {
            return Ok(());
        }
        match state.log.feature_flags.enable(
            Feature::KeyRevisions,
            &*state.environment.disk,
            &state.dir,
            &state.log.catalog,
        ) {
            // On a full disk, a delete must not fail because the feature flag needs space. The next commit
            // tries again.
            Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => Ok(()),
            enabled => enabled,
        }
    }

    /// Adds staged streams to the catalog and the segment table before a frame refers to them.
    fn add_streams_to_catalog(
        &self,
        writer: &mut LogWriter,
        streams: &[Arc<StreamFile>],
    ) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let mut new = Vec::new();
        let mut seen = BTreeSet::new();
        for stream in streams {
            if !stream.is_listed() && seen.insert(stream.record.id) {
                new.push(stream);
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        // The catalog records the position of the log, which must not include frames that a power cut could
        // remove.
        writer.sync()?;
        let listed = state.log.catalog.update(|catalog| {
            writer.record_state(catalog);
            for stream in &new {
                catalog.add(stream.record.clone());
            }
        });
        if !matches!(listed, Err(WriteFailure::Refused(_))) {
            // Refer to the streams before the index does, so that compaction never considers them unused.
            for stream in &new {
                writer.active.segment.refer(stream.record.id);
            }
            // Also after a partial failure, because one copy of the catalog may list the file.
            for stream in &new {
                stream.set_listed();
            }
        }
        listed?;
        let segments = new.iter().map(|stream| {
            let disk = Arc::clone(&state.environment.disk);
            Arc::new(Segment::stream(&state.dir, &stream.record, disk, stream.lease()))
        });
        state.log.segments.change(segments, &[]);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
