//! Finds the sequences that a store has used twice, because it has lost commits between two backups.
//!
//! A power cut loses unsynced commits, and the recovery of a cluster those that only its lost nodes had. A backup may
//! have these commits, and the store gives their sequences to others.

pub(super) mod timelines;

use std::ops::RangeInclusive;

use self::timelines::Timelines;
use super::markers::Markers;
use super::repository::{incarnation_of, info};
use crate::format::backup::Manifest;
use crate::format::catalog::SegmentDescription;
use crate::format::segment_header::SegmentKind;
use crate::numbers::Sequence;

/// The sequences that may name different commits in the histories of two backups. `earlier` has the lower number.
pub(super) fn reused_sequences(
    earlier: &Manifest,
    later: &Manifest,
    markers: &Markers,
    timelines: &Timelines,
) -> Option<RangeInclusive<Sequence>> {
    if markers.is_abandoned(earlier) && !markers.is_abandoned(later) {
        // The store was set back to a copy of an unknown age.
        return Some(Sequence(1)..=earlier.catalog.last_sequence);
    }
    // Within a timeline, backups overlap after a change of the leader. Only the files of one replica show a loss there.
    let may_overlap = timelines.join(earlier.number, later.number);
    if incarnation_of(earlier) != incarnation_of(later) {
        // Two replicas share no file, so nothing tells where their histories part.
        let end = earlier.catalog.last_sequence;
        let has_gone_back = earlier.taken_ns <= later.taken_ns && info(later).first_sequence <= end;
        let is_recorded = timelines.has_rollback(earlier.number, later.number);
        return (is_recorded || (has_gone_back && !may_overlap)).then_some(Sequence(1)..=end);
    }
    // A continuous backup can go on after a single one with a higher number.
    let end_of = |manifest: &Manifest| (manifest.catalog.epoch, manifest.catalog.last_frame);
    let (old, new) = if end_of(earlier) <= end_of(later) { (earlier, later) } else { (later, earlier) };
    let last = old.catalog.of_kind(SegmentKind::Log).rfind(|segment| last_commit(segment) > Sequence(0))?;
    let may_have_lost = match new.catalog.segment(last.id) {
        // A recovery seals the segment after its last durable frame. It has moved or lost the later ones.
        Some(same) => last_commit(same) < last_commit(last),
        None => !may_overlap && info(new).first_sequence < old.catalog.last_sequence,
    };
    if !may_have_lost {
        // A store that was set back to a copy goes on in the same segment, which can outgrow the abandoned one.
        let end = earlier.catalog.last_sequence;
        let overlaps = later.start.is_some_and(|start| start.sequence < end);
        return (overlaps && !may_overlap).then_some(Sequence(1)..=end);
    }
    let shared = new.catalog.of_kind(SegmentKind::Log).filter(|segment| segment.id <= last.id);
    let last_shared = shared.map(last_commit).max().unwrap_or(Sequence(0));
    Some(last_shared.next()..=old.catalog.last_sequence)
}

fn last_commit(segment: &SegmentDescription) -> Sequence {
    segment.sealed.unwrap_or_default().last_sequence
}
