//! The recovery policy: what happens when bytes that were acknowledged as durable cannot be read.
//!
//! Recovery describes each finding as a [`Skipped`], and passes it to [`RecoveryPolicy::report`]. A normal
//! open refuses the store at the first finding. `Options::open_damaged` runs the same code, but collects the
//! findings and goes on:
//!
//! - It skips bad frames and missing segments.
//! - After a gap, it accepts only the frames that are known to have been synced, and their direct successors.
//! - If both catalogs are lost, it finds the segments by their headers.
//!
//! The handle of such an open is read-only and retains no commits for watches. It reports whether values may
//! be older than the acknowledged ones.
//!
//! Invariant: nothing is skipped silently. Under [`RecoveryPolicy::Refuse`] the first finding is an error;
//! under [`RecoveryPolicy::Skip`] every finding is in the list of the store's handle.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use crate::error::{Error, Result};
use crate::numbers::{FrameNumber, Sequence};

/// A part of a damaged store that [`Options::open_damaged`](crate::Options::open_damaged) has skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The damaged file.
    pub file: PathBuf,
    /// The offset at which the unreadable bytes begin.
    pub offset: u64,
    /// The affected frames, if their numbers are known.
    pub frames: Option<RangeInclusive<FrameNumber>>,
    /// The first commit that may be affected, if known.
    pub sequence: Option<Sequence>,
    /// A description of the damage.
    pub what: String,
    /// Whether another copy replaced the damaged part, so that nothing is missing.
    pub made_up_for: bool,
}

impl Skipped {
    /// Damage at `offset` of `file`, with nothing known but its description.
    pub(crate) fn at(file: impl Into<PathBuf>, offset: u64, what: impl Into<String>) -> Self {
        let what = what.into();
        Self { file: file.into(), offset, frames: None, sequence: None, what, made_up_for: false }
    }

    /// Adds the affected frames; none if `last` is before `first`.
    pub(crate) fn frames(mut self, first: FrameNumber, last: FrameNumber) -> Self {
        self.frames = (first <= last).then_some(first..=last);
        self
    }

    /// Adds the first affected commit.
    pub(crate) fn sequence(mut self, sequence: Sequence) -> Self {
        self.sequence = Some(sequence);
        self
    }
}

/// The reaction to unreadable acknowledged bytes.
#[derive(Debug)]
pub(crate) enum RecoveryPolicy {
    /// The open fails, because otherwise nobody would notice the missing data.
    Refuse,
    /// Recovery skips the bytes, and adds a finding to this list.
    Skip(Vec<Skipped>),
}

impl RecoveryPolicy {
    /// Whether reading continues after unreadable bytes.
    pub(crate) fn skips(&self) -> bool {
        matches!(self, Self::Skip(_))
    }

    /// Reports damage: as an error, or as an item in the list.
    pub(crate) fn report(&mut self, skipped: Skipped) -> Result<()> {
        match self {
            Self::Refuse => Err(Error::damaged(&skipped.file, skipped.offset, skipped.what)),
            Self::Skip(list) => {
                list.push(skipped);
                Ok(())
            }
        }
    }

    /// Reports damage that loses nothing, because another copy replaces the damaged part. It is never an
    /// error: [`Self::Refuse`] ignores it, and [`Self::Skip`] adds it to the list.
    pub(crate) fn report_recovered(&mut self, skipped: Skipped) {
        if let Self::Skip(list) = self {
            list.push(Skipped { made_up_for: true, ..skipped });
        }
    }

    /// The list of skipped parts.
    pub(crate) fn into_skipped(self) -> Vec<Skipped> {
        match self {
            Self::Refuse => Vec::new(),
            Self::Skip(list) => list,
        }
    }
}
