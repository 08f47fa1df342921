//! The work of the group leader.
//!
//! The queue calls [`Leader::lead`], which splits the jobs into groups that can share one write and one sync.
//! `Committer::try_commit_group` then takes each group through these steps:
//!
//! 1. Evaluate: turn each job into a [`Step`], which has the entries to write and the result of the job.
//! 2. Reserve space in the log. A full disk refuses the group here, before any byte of it is written.
//! 3. Write the frames, and sync them if a job asks for that.
//! 4. Apply the entries to the indexes, publish the commits, and report the results.
//!
//! `grouping` splits the jobs, and `writing` has the steps 2 to 4.
//!
//! The size bound or a full disk can stop a group. `Committer::commit_group` then evicts or waits, and
//! retries. If the queue is idle, the caller of a quick commit runs it at once, through [`Leader::try_lead`].
//! Such a commit is short, and needs no sync. If it is [unconditional](is_unconditional) too, it skips step 1.
//!
//! The *purpose* of a job says how much it may use of the disk reserve: puts have the weakest claim, then
//! deletes, then maintenance.
//!
//! On a full disk, the engine tries shorter segments. If none fits, the leader refuses the puts of the group, and
//! retries its deletes with the reserve.
//!
//! If a condition fails because of an earlier commit in the group, the caller gets the error only when that commit is
//! durable.
//!
//! Invariants: a commit becomes visible only when it has the requested durability. Sequences are published in
//! order and without a hole. If a write or sync fails, every job of the group fails and the store accepts no
//! later commit.

pub(crate) mod buffers;
pub(super) mod group;
mod grouping;
pub(crate) mod recorded;
mod writing;

use std::slice;
use std::sync::Arc;

use self::buffers::GroupBuffers;
use self::group::Group;
use super::batch::{Batch, Outcome};
use super::committer::Committer;
use super::committer::size_bound::Shortfall;
use super::evaluate::{Evaluation, is_unconditional};
use super::executor::Executor as _;
use super::job::{Job, JobResult};
use super::queue::Leader;
use super::step::Step;
use super::stream::StreamFile;
use crate::error::{Error, ErrorKind};
use crate::log::feature_flags::Feature;
use crate::log::writer::{LogWriter, WritePurpose};
use crate::numbers::Timestamp;
use crate::options::Durability;
use crate::state::size::space_wait::SpaceWait;

/// A quick commit has at most 1.25 MiB, in the queue and in the log. It takes about a millisecond.
const QUICK_BYTES_MAX: u64 = 5 << 18;
/// Each entry counts as this many more bytes, because it takes as long to commit as they would.
const QUICK_BYTES_PER_ENTRY: u64 = 384;
/// A quick commit reads at most this many bytes of stored values, because they may come from the disk.
const QUICK_READ_BYTES_MAX: u64 = 256 << 10;

/// The ways to run a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// For a single job. If the job turns out not to be quick, it changes nothing and reports no result.
    Quick,
    /// The group ends before a job that may fit into the size bound later.
    Ordinary,
    /// An eviction has not helped. The first job runs alone, and the size bound refuses it if it does not
    /// fit.
    AfterFailedEviction,
}

/// Why a group was not committed.
enum Obstacle {
    /// The first job needs an eviction.
    SizeBound(Box<Shortfall>),
    /// The disk has no space for this many of the first jobs.
    FullDisk { job_count: usize, error: Error },
}

/// The result of evaluating the jobs of a group.
struct Evaluated {
    /// How many of the first jobs were evaluated. The next job, if any, waits for room under the size bound.
    job_count: usize,
    needs_sync: bool,
    /// The staged streams to which the commits refer.
    streams: Vec<Arc<StreamFile>>,
    /// Whether a job has read too much for a quick attempt.
    exceeds_read_limit: bool,
    /// The room that the next job lacks under the size bound.
    shortfall: Option<Box<Shortfall>>,
}

impl Leader<Job, JobResult> for Committer {
    fn lead(&self, mut jobs: &[Job], results: &mut Vec<JobResult>) {
        while !jobs.is_empty() {
            let (group, rest) = jobs.split_at(self.first_group_length(jobs));
            self.commit_group(group, results);
            jobs = rest;
        }
    }

    fn try_lead(&self, job: &Job, result: &mut Option<JobResult>) {
        match job {
            Job::Commit(batch) if is_unconditional(&self.state, batch) => {
                self.try_commit_unconditional(batch, result)
            }
            Job::Commit(_) => self.try_commit_alone(job, result),
            // Only commits are quick.
            Job::Sync | Job::Prune(_) => {}
        }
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
        let cost_bytes = || job.bytes() + QUICK_BYTES_PER_ENTRY * batch.contents.entries() as u64;
        !self.waits_for_disk(job)
            && !scans
            && !adds_files
            // A job that turns out not to be quick is evaluated again, and a callback must not run twice.
            && !batch.calls_back()
            && cost_bytes() <= QUICK_BYTES_MAX
    }

    #[cfg_attr(optimized, inline(always))]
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
    /// [`Leader::try_lead`] for a commit that needs an evaluation.
    #[inline(never)]
    fn try_commit_alone(&self, job: &Job, result: &mut Option<JobResult>) {
        let report = |job_result| *result = Some(job_result);
        self.try_commit_group(slice::from_ref(job), &mut [Step::empty()], Attempt::Quick, report);
    }

    /// [`Leader::try_lead`] for the most common commit, which needs no evaluation. Its group has no steps, so the
    /// compiler removes all loops over them. A store that refuses writes leaves the error to the ordinary attempt.
    ///
    /// It is not inlined, because the compiler takes code behind the many tests of its caller for rare.
    #[inline(never)]
    fn try_commit_unconditional(&self, batch: &Batch, result: &mut Option<JobResult>) {
        let state = &*self.state;
        let mut guard = self.writer();
        let Some(writer) = guard.as_mut() else {
            std::hint::cold_path();
            return;
        };
        if state.lifecycle.check_writable().is_err() {
            std::hint::cold_path();
            return;
        }
        let _held_time = state.commit_time.hold(writer.state.time);
        let sequence = writer.state.last_sequence.next();
        let mut group = Group::of_unconditional(state, batch, state.time.now(), sequence);
        if !self.needs_only_a_write(writer, &group) {
            std::hint::cold_path();
            return;
        }
        group.is_prepared = true;
        let written = self.write_group(writer, &group, &mut self.buffers());
        if let Err(failure) = written {
            std::hint::cold_path();
            drop(guard);
            *result = Some(Err(self.note_failure(failure)));
            return;
        }
        *result = Some(Ok(Outcome { sequence: Some(sequence), ..Outcome::empty(writer.tail()) }));
    }

    /// Evaluates and writes jobs as one group, or as several at the size bound. Appends their results in
    /// order.
    fn commit_group(&self, jobs: &[Job], results: &mut Vec<JobResult>) {
        // An eviction commits its deletes through this closure, each batch as a group of its own.
        let commit_alone = |job: &Job| {
            let mut results = Vec::new();
            self.commit_group(slice::from_ref(job), &mut results);
            results.pop()
        };
        let earlier_results = results.len();
        let mut attempt = Attempt::Ordinary;
        let mut space_wait = SpaceWait::default();
        // Each job gets one result, so the new results tell how many jobs are done.
        while let remaining @ [_, ..] = &jobs[results.len() - earlier_results..] {
            let group = if attempt == Attempt::AfterFailedEviction { &remaining[..1] } else { remaining };
            let mut steps: Vec<Step<'_>> = std::mem::take(&mut self.buffers().steps);
            steps.resize_with(group.len(), Step::empty);
            let obstacle = self.try_commit_group(group, &mut steps, attempt, |result| results.push(result));
            self.buffers().keep_steps(steps);
            attempt = match obstacle.map(|obstacle| *obstacle) {
                None => Attempt::Ordinary,
                Some(Obstacle::SizeBound(shortfall)) => {
                    let has_evicted = self.evict(&shortfall, commit_alone);
                    if has_evicted { Attempt::Ordinary } else { Attempt::AfterFailedEviction }
                }
                Some(Obstacle::FullDisk { job_count, error }) => {
                    let should_retry = self.wait_for_space(&group[..job_count], &mut space_wait);
                    if !should_retry {
                        self.refuse_or_use_reserve(&group[..job_count], &error, results);
                    }
                    Attempt::Ordinary
                }
            };
        }
    }

    /// Commits the first jobs as one group, and reports their results. `steps` has an empty step for each
    /// job. After an obstacle, nothing was written or reported. `None` does not mean success: the reported
    /// results may be errors, and a job that turns out not to be quick gets none.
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
        // Until the group is done, this guard keeps garbage collection from passing the time of the group.
        let _held_time = state.commit_time.hold(writer.state.time);
        let time = state.time.now();
        let evaluated = self.evaluate(writer, &mut buffers, (jobs, steps), time, attempt);
        // A lookup may have found a part of the index lost. It then saw no keys, so the evaluation is void.
        if let Err(error) = state.lifecycle.check_open() {
            std::hint::cold_path();
            for _ in jobs {
                report(Err(error.clone()));
            }
            return None;
        }
        let job_count = evaluated.job_count;
        if job_count == 0 {
            std::hint::cold_path();
            return evaluated.shortfall.map(|shortfall| Box::new(Obstacle::SizeBound(shortfall)));
        }

        // For a single job, this keeps the length a constant.
        let job_count = job_count.min(jobs.len());
        let jobs = &jobs[..job_count];
        let steps = &mut steps[..job_count];
        // The job with the weakest claim on the disk reserve decides for the whole group.
        let purpose = jobs.iter().map(Job::purpose).min().unwrap_or(WritePurpose::Maintenance);
        let mut group = Group::new(steps, &evaluated.streams, time, purpose);
        group.needs_sync = evaluated.needs_sync;
        group.is_prepared = must_be_quick;
        if must_be_quick && (evaluated.exceeds_read_limit || !self.needs_only_a_write(writer, &group)) {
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
                return Some(Box::new(Obstacle::FullDisk { job_count, error }));
            }
            for _ in jobs {
                report(Err(error.clone()));
            }
            return None;
        }

        // Each result has the end of the log after its own commit. A step without a commit repeats the last
        // end.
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

    /// Evaluates the jobs of a group at the store time `time`.
    #[inline(never)]
    fn evaluate<'g>(
        &'g self,
        writer: &LogWriter,
        buffers: &mut GroupBuffers,
        (jobs, steps): (&'g [Job], &mut [Step<'g>]),
        time: Timestamp,
        attempt: Attempt,
    ) -> Evaluated {
        let batches = jobs.iter().filter_map(Job::batch);
        let mut evaluation = Evaluation::new(&self.state, time, writer.state.last_sequence, batches);
        // The evaluation borrows the spare vectors of earlier groups. The second swap takes the unused ones back.
        std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
        evaluation.context = self.context.as_ref();
        evaluation.may_defer = attempt != Attempt::AfterFailedEviction;
        if attempt == Attempt::Quick {
            evaluation.limit_reads(QUICK_READ_BYTES_MAX);
        }
        let evaluated = self.evaluate_jobs(writer, &mut evaluation, jobs, steps);
        std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
        evaluated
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
        // The retention watermark is the oldest retained commit. The log may still record a lower one.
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
                    // The watermark never passes the next sequence, and never moves back.
                    let new_watermark = (*before).min(last_sequence.next()).max(retention_watermark);
                    let count = new_watermark.0 - retention_watermark.0;
                    retention_watermark = new_watermark;
                    let needs_frame = retention_watermark > logged_watermark;
                    logged_watermark = logged_watermark.max(retention_watermark);
                    *step = Step::Prune { retention_watermark, count, needs_frame };
                }
            }
            evaluated += 1;
        }
        Evaluated {
            job_count: evaluated,
            needs_sync,
            streams: evaluation.take_streams(),
            exceeds_read_limit: evaluation.exceeds_read_limit(),
            shortfall: evaluation.shortfall.take(),
        }
    }

    /// Whether the steps of a quick job need only one short write: no pause, no new disk space, no stream and
    /// no new feature flag.
    #[cfg_attr(optimized, inline(always))]
    fn needs_only_a_write(&self, writer: &LogWriter, group: &Group<'_>) -> bool {
        group.bytes <= QUICK_BYTES_MAX
            && group.streams.is_empty()
            && writer.has_space(group.bytes, group.purpose)
            && !writer.is_throttled()
            && self.state.log.feature_flags.is_enabled(Feature::KeyRevisions)
            && self.missing_features(group).next().is_none()
    }

    /// Waits for a compaction, if the store evicts. Returns whether the jobs that found the disk full should
    /// run again.
    #[cold]
    fn wait_for_space(&self, jobs: &[Job], wait: &mut SpaceWait) -> bool {
        // The callback of a batch must not run twice.
        let may_repeat = |job: &Job| job.batch().is_none_or(|batch| !batch.calls_back());
        // A batch of system entries alone may come from a compaction, which must not wait for itself.
        let writes_keys = |batch: &Batch| !batch.contents.operations.is_empty();
        let may_wait = self.state.waits_for_space()
            && self.check_writable().is_ok()
            && jobs.iter().filter_map(Job::batch).any(writes_keys)
            && jobs.iter().all(may_repeat);
        if !may_wait {
            return false;
        }
        // The pause lets the compaction use the log writer.
        self.queue.pause(|| wait.wait(&self.state))
    }

    /// Refuses the jobs of a group that found the disk full. Jobs with a stronger claim on the disk reserve
    /// than the group had, such as deletes between puts, are committed without the others.
    #[cold]
    fn refuse_or_use_reserve(&self, jobs: &[Job], disk_full: &Error, results: &mut Vec<JobResult>) {
        let group_purpose = jobs.iter().map(Job::purpose).min();
        let has_stronger_claim = |job: &Job| Some(job.purpose()) > group_purpose;
        for neighbours in jobs.chunk_by(|job, next| has_stronger_claim(job) == has_stronger_claim(next)) {
            if has_stronger_claim(&neighbours[0]) {
                self.commit_group(neighbours, results);
            } else {
                results.extend(neighbours.iter().map(|_| Err(disk_full.clone())));
            }
        }
    }
}

#[cfg(test)]
mod tests;
