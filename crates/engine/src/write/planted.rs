//! The planted bugs that reorder or split the steps of a commit. The crash tests must catch each of them.
//!
//! Invariant: without the feature `sim` no bug is planted, and the compiler removes this code.

use super::committer::Committer;
use super::encode::Encoded;
use super::evaluate::Plan;
use super::item::Item;
use super::step::Step;
use crate::format::frame::FrameKind;
use crate::index::Change;
use crate::index::View;
use crate::log::frame_writer::{FrameWriter, OpenFrame};
use crate::log::writer::{LogWriter, WriteFailure};
use crate::numbers::{Sequence, Timestamp};
use crate::planted::{Bug, planted};
use crate::state::store_state::StoreState;

/// Whether [`publish_then_write`] must finish the group.
#[inline]
pub(super) fn publishes_too_early() -> bool {
    planted(Bug::PublishBeforeWrite) || planted(Bug::IndexBeforeLog)
}

/// Publishes the sequence of a group, or all of the group, before its frames are written.
pub(super) fn publish_then_write(
    committer: &Committer,
    writer: &mut LogWriter,
    frames: FrameWriter<'_>,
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

/// All items of a commit. [`Bug::SystemEntriesApart`] leaves its system entries to [`split_frame`].
#[inline]
pub(super) fn items_in_one_frame<'p, 'g>(plan: &'p Plan<'g>) -> &'p [Item<'g>] {
    if !planted(Bug::SystemEntriesApart) || plan.sequence.is_none() {
        return &plan.items;
    }
    &plan.items[..plan.items.iter().take_while(|item| !item.key.is_system()).count()]
}

/// Begins a second frame at the first item that [`items_in_one_frame`] left out.
#[inline]
pub(super) fn split_frame(
    writer: &mut LogWriter,
    frames: &mut FrameWriter<'_>,
    frame: &mut OpenFrame,
    plan: &Plan<'_>,
    ordinal: u32,
) {
    if planted(Bug::SystemEntriesApart) && ordinal as usize == items_in_one_frame(plan).len() {
        frames.close(frame);
        *frame = frames.open(writer.next_header(FrameKind::Metadata, Sequence(0), plan.time));
    }
}

/// With [`Bug::PrunePastReader`], the view that a prune takes for the oldest one in use.
#[inline]
pub(super) fn oldest_snapshot_past_readers(state: &StoreState, steps: &[Step<'_>]) -> Option<View> {
    let is_planted =
        planted(Bug::PrunePastReader) && steps.iter().any(|step| matches!(step, Step::Prune { .. }));
    is_planted.then(|| state.view())
}
