//! [`Step`]: an evaluated job, with the frame that it needs and the result that its caller gets.
//!
//! The group leader starts with one empty step for each job of its group, and fills the steps by evaluating
//! the jobs. It then reserves log space for them, writes their frames, and takes a result from each.

use super::batch::Outcome;
use super::evaluate::Plan;
use super::job::JobResult;
use super::planted;
use crate::error::Error;
use crate::format::frame;
use crate::numbers::{LogOffset, Sequence};

/// The payload of the frame of a prune: the retention watermark as a `u64`.
const WATERMARK_BYTES: u64 = 8;

/// An evaluated job.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every step is a commit")]
pub(super) enum Step<'g> {
    /// A batch whose evaluation has failed. It writes nothing.
    Refused(Error),
    /// An evaluated batch. It may still write nothing, for example if a condition does not hold.
    Commit(Plan<'g>),
    /// A request to sync the log. It has no frame.
    Sync,
    /// A request to drop old commits from the batch log.
    Prune {
        /// The oldest commit that stays.
        retention_watermark: Sequence,
        /// How many commits are dropped.
        count: u64,
        /// Whether a frame must record the watermark, because the log has a lower one. This can be true even
        /// if `count` is 0, because the automatic retention drops commits without writing a frame.
        needs_frame: bool,
    },
}

impl Outcome {
    /// The outcome of a job that has changed no key.
    #[inline]
    pub(super) fn empty(tail: LogOffset) -> Self {
        Self {
            applied: true,
            sequence: None,
            tail,
            deleted: 0,
            counter: None,
            renewed: 0,
            previous: Vec::new(),
        }
    }
}

impl<'g> Step<'g> {
    /// The step of a job before its evaluation.
    #[inline]
    pub(super) fn empty() -> Self {
        Self::Commit(Plan::default())
    }

    /// The most bytes that the step's frame can take.
    pub(super) fn bytes_max(&self) -> u64 {
        match self {
            Self::Commit(plan) if plan.is_written() => {
                // A commit has one frame, unless a crash test has planted the bug that splits it.
                // `frame::LENGTH` is the length of a frame's header.
                let frames = if planted::entries_in_one_frame(&plan.rows()) < plan.entries() { 2 } else { 1 };
                frames * frame::LENGTH + plan.bytes_max
            }
            Self::Prune { needs_frame: true, .. } => frame::LENGTH + WATERMARK_BYTES,
            _ => 0,
        }
    }

    /// Whether the step is a commit that is written to the log.
    pub(super) fn is_written(&self) -> bool {
        matches!(self, Self::Commit(plan) if plan.is_written())
    }

    pub(super) fn plan(&self) -> Option<&Plan<'g>> {
        if let Self::Commit(plan) = self { Some(plan) } else { None }
    }

    /// The number of entries that the step writes.
    #[inline]
    pub(super) fn entries(&self) -> usize {
        self.plan().map_or(0, Plan::entries)
    }

    /// The result for the caller, with `tail` as the end of the log. Call this only once, because it moves
    /// the result out of the step.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take_result(&mut self, tail: LogOffset) -> JobResult {
        match self {
            Self::Refused(error) => Err(error.clone()),
            Self::Commit(plan) => {
                if let Some(answer) = plan.answer.take() {
                    return *answer;
                }
                let Plan { applied, sequence, deleted, counter, renewed, .. } = *plan;
                let previous = std::mem::take(&mut plan.previous);
                Ok(Outcome { applied, sequence, tail, deleted, counter, renewed, previous })
            }
            Self::Sync => Ok(Outcome::empty(tail)),
            Self::Prune { count, .. } => Ok(Outcome { deleted: *count, ..Outcome::empty(tail) }),
        }
    }
}
