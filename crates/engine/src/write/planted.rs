//! The planted bugs that reorder or split the steps of a commit. The crash tests must catch each of them.
//!
//! Invariant: without the feature `sim` no bug is planted, and the compiler removes this code.

use super::committer::Committer;
use super::evaluate::Plan;
use super::item::Item;
use super::publish::{GroupEntries, Written};
use super::step::Step;
use crate::format::frame::FrameKind;
use crate::index::View;
use crate::log::frame_writer::{EntryPosition, FrameWriter};
use crate::log::writer::{LogWriter, WriteFailure};
use crate::numbers::{LogOffset, Sequence, Timestamp};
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
    (steps, written, entries): (&[Step<'_>], &[Written], &GroupEntries),
    time: Timestamp,
    needs_sync: bool,
) -> Result<Vec<LogOffset>, WriteFailure> {
    if planted(Bug::IndexBeforeLog) {
        committer.make_visible(writer, steps, written, entries, time);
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
        committer.make_visible(writer, steps, written, entries, time);
    }
    Ok(written.iter().map(|written| written.tail).collect())
}

/// All items of a commit. [`Bug::SystemEntriesApart`] leaves its system entries to [`frame_the_rest`].
#[inline]
pub(super) fn items_in_one_frame<'p, 'g>(plan: &'p Plan<'g>) -> &'p [Item<'g>] {
    if !planted(Bug::SystemEntriesApart) || plan.sequence.is_none() {
        return &plan.items;
    }
    &plan.items[..plan.items.iter().take_while(|item| !item.key.is_system()).count()]
}

/// Puts the items that [`items_in_one_frame`] left out into a frame of their own.
#[inline]
pub(super) fn frame_the_rest<'a>(
    writer: &mut LogWriter,
    frames: &mut FrameWriter<'a>,
    rest: &'a [Item<'_>],
    time: Timestamp,
    placed: impl FnMut(EntryPosition),
) {
    if !rest.is_empty() {
        let header = writer.next_header(FrameKind::Metadata, Sequence(0), time);
        frames.frame(header, rest.iter().map(Item::entry), placed);
    }
}

/// With [`Bug::PrunePastReader`], the view that a prune takes for the oldest one in use.
#[inline]
pub(super) fn oldest_snapshot_past_readers(state: &StoreState, steps: &[Step<'_>]) -> Option<View> {
    let is_planted =
        planted(Bug::PrunePastReader) && steps.iter().any(|step| matches!(step, Step::Prune { .. }));
    is_planted.then(|| state.view())
}
