//! An evaluated job: the frame that it needs, and the result that its caller gets.

use super::batch::Outcome;
use super::evaluate::Plan;
use super::item::Item;
use super::job::JobResult;
use super::planted;
use crate::error::Error;
use crate::format::frame;
use crate::numbers::{LogOffset, Sequence};

/// An evaluated job.
#[derive(Debug)]
pub(super) enum Step<'g> {
    Refused(Error),
    Commit(Plan<'g>),
    Sync,
    /// `needs_frame` is false if the log implies the retention watermark already: retention moves the
    /// retention watermark without a frame.
    Prune {
        retention_watermark: Sequence,
        count: u64,
        needs_frame: bool,
    },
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
                let frames = if planted::items_in_one_frame(plan).len() < plan.items.len() { 2 } else { 1 };
                frames * frame::LENGTH + plan.bytes_max
            }
            Self::Prune { needs_frame: true, .. } => frame::LENGTH + 8,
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

    /// The entries that the step writes.
    pub(super) fn items(&self) -> &[Item<'g>] {
        match self {
            Self::Commit(plan) if plan.is_written() => &plan.items,
            _ => &[],
        }
    }

    /// The result for the caller. Call it once.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take_result(&mut self, tail: LogOffset) -> JobResult {
        let done = Outcome {
            applied: true,
            sequence: None,
            tail,
            deleted: 0,
            counter: None,
            renewed: 0,
            previous: Vec::new(),
        };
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
            Self::Sync => Ok(done),
            Self::Prune { count, .. } => Ok(Outcome { deleted: *count, ..done }),
        }
    }
}
