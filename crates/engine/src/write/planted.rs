//! The planted bugs that reorder or split the steps of a commit.
//!
//! A *planted bug* is a deliberate fault that a crash test switches on, to prove that the test catches it.
//! The write path calls the functions here at the places where their bugs act. They live in this file so that
//! the correct path stays readable.
//!
//! Invariant: without the feature `sim` no bug is planted, and the compiler removes this code.

use super::committer::Committer;
use super::encode::Encoded;
use super::evaluate::Rows;
use super::step::Step;
use crate::format::frame::FrameKind;
use crate::index::Change;
use crate::index::View;
use crate::log::frame_writer::{FrameWriter, OpenFrame};
use crate::log::writer::{LogWriter, WriteFailure};
use crate::numbers::{Sequence, Timestamp};
use crate::planted::{Bug, planted};
use crate::state::store_state::StoreState;

/// Whether the group leader must finish its group with [`publish_then_write`], instead of in the correct
/// order.
#[inline]
pub(super) fn publishes_too_early() -> bool {
    planted(Bug::PublishBeforeWrite) || planted(Bug::IndexBeforeLog)
}

/// Finishes a group in the wrong order: makes it visible before its frames are written.
///
/// [`Bug::PublishBeforeWrite`] publishes only the sequence early, and updates the indexes after the write.
/// [`Bug::IndexBeforeLog`] does both before the write.
pub(super) fn publish_then_write(
    committer: &Committer,
    writer: &mut LogWriter,
    frames: &mut FrameWriter<'_>,
    steps: &[Step<'_>],
    (group, changes): (&Encoded, &[Change<'_>]),
    time: Timestamp,
    needs_sync: bool,
) -> Result<(), WriteFailure> {
    if planted(Bug::IndexBeforeLog) {
        committer.make_visible(writer, steps, group, changes, time);
    } else {
        committer.state.published.publish(writer.state.last_sequence, writer.tail());
    }
    writer.write(frames)?;
    if needs_sync {
        writer.sync()?;
    }
    if planted(Bug::IndexBeforeLog) {
        writer.active.segment.set_end(writer.active.tail);
    } else {
        committer.make_visible(writer, steps, group, changes, time);
    }
    Ok(())
}

/// The number of entries in the first frame of a commit. Without a bug, these are all its entries. With
/// [`Bug::SystemEntriesApart`], the system entries at its end are left out.
#[inline]
pub(super) fn entries_in_one_frame(rows: &Rows<'_>) -> usize {
    if !planted(Bug::SystemEntriesApart) || rows.sequence.is_none() {
        return rows.len();
    }
    rows.blind_puts + rows.items.iter().take_while(|item| !item.key.is_system()).count()
}

/// The encoder calls this before each entry, whose index is `ordinal`. With [`Bug::SystemEntriesApart`], it
/// begins a second frame at the first entry that [`entries_in_one_frame`] left out.
#[inline]
pub(super) fn split_frame(
    writer: &mut LogWriter,
    frames: &mut FrameWriter<'_>,
    frame: &mut OpenFrame,
    rows: &Rows<'_>,
    ordinal: usize,
) {
    if planted(Bug::SystemEntriesApart) && ordinal == entries_in_one_frame(rows) {
        frames.close(frame);
        *frame = frames.open(writer.next_header(FrameKind::Metadata, Sequence(0), rows.time));
    }
}

/// With [`Bug::PrunePastReader`], returns the present view if the group has a prune. Garbage collection takes
/// that view for the oldest one in use, and so drops versions that snapshots still see. `None` otherwise.
#[inline]
pub(super) fn oldest_snapshot_past_readers(state: &StoreState, steps: &[Step<'_>]) -> Option<View> {
    let is_prune = |step: &Step<'_>| matches!(step, Step::Prune { .. });
    if planted(Bug::PrunePastReader) && steps.iter().any(is_prune) { Some(state.view()) } else { None }
}
