//! Saves the changes of a short run as a *delta*: a checkpoint that leaves the large parts of the indexes in the files of
//! its ancestors. So the run neither reads nor writes those parts, and the next open replays nothing.
//!
//! A delta has the slots of the hash index that have changed since its parent, and one run for each space with the newer
//! records. The parent is a layer of the checkpoint that the store was opened from. The new delta *absorbs* the newer
//! layers, so that each layer is more than twice as large as the next one, and an open reads few files.
//!
//! ```text
//! base  ←  8  ←  2  ←  (1)     a new delta of size 1 absorbs the layer of size 2
//! base  ←  8  ←  3
//! ```
//!
//! When the deltas together exceed a sixteenth of their base, the store writes a whole checkpoint.
//!
//! An open store writes no deltas, although they would shorten the replay after a kill. To keep that replay short at
//! all times, it would have to rewrite the base four times as often.
//!
//! No delta is possible with many deadlines, or if the second invariant below does not hold. A close then waits for
//! 1/64 of the checkpoint's size in log, and each open replays that log.
//!
//! Invariants:
//! - A delta with its ancestors holds the same indexes as a whole checkpoint would.
//! - Since the open, no compaction has moved an entry, no merge has taken a run of the ancestors, and no part of the
//!   checkpoint has been replaced. Otherwise no delta is written.

use std::sync::Arc;

use super::Frozen;
use crate::format::checkpoint::SectionKind;
use crate::format::space::Space;
use crate::index::{FrozenRuns, Run, joined_changes};
use crate::log::checkpoint::layer::Layer;
use crate::log::checkpoint::page_sums::PAGE;
use crate::log::checkpoint::reader::Checkpoint;
use crate::maintenance::mapped_runs::kind_of;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;

/// The deltas take at most the length of their base divided by this number, and a page. Each open reads their changes.
const BASE_DIVISOR: u64 = 16;
/// A new delta absorbs a layer that has at most this many times its changes.
const SIZE_RATIO: u64 = 2;
/// The length of a changed slot in a file.
const CHANGE_BYTES: u64 = 16;
/// About the length of a record in a small run.
const RECORD_BYTES: u64 = 20;

/// The ancestors of a new delta: the layers of `checkpoint` without the first `absorbed`.
pub(super) struct Ancestors {
    checkpoint: Arc<Checkpoint>,
    absorbed: usize,
}

impl Ancestors {
    /// The parent comes first.
    pub(super) fn layers(&self) -> &[Layer] {
        &self.checkpoint.layers[self.absorbed..]
    }

    fn includes(&self, layer: SegmentId) -> bool {
        layer <= self.layers()[0].header.id
    }

    /// The sections of a kind in the ancestors, and those in the absorbed layers.
    fn sections(&self, kind: SectionKind) -> (Vec<usize>, Vec<usize>) {
        self.checkpoint
            .of_kind(kind)
            .partition(|section| self.includes(self.checkpoint.layer_of(*section).header.id))
    }

    /// Whether the index still has all their runs of a space.
    fn are_unmerged(&self, runs: &FrozenRuns) -> bool {
        if runs.has_deferred || runs.space == Space::System {
            return true;
        }
        let (inherited, _) = self.sections(kind_of(runs.space));
        runs.list.iter().filter(|run| self.has_run(run)).count() == inherited.len()
    }

    fn has_run(&self, run: &Run) -> bool {
        run.saved_in.is_some_and(|layer| self.includes(layer))
    }

    /// The runs of a space that the ancestors lack; `None` if one of them is damaged.
    fn newer_runs(&self, runs: &FrozenRuns) -> Option<Vec<Arc<Run>>> {
        if runs.space == Space::System {
            return Some(runs.list.clone());
        }
        let mut newer = Vec::from_iter(runs.list.iter().filter(|run| !self.has_run(run)).cloned());
        if runs.has_deferred {
            let (_, absorbed) = self.sections(kind_of(runs.space));
            for section in absorbed {
                newer.push(Arc::new(Run::verified(&self.checkpoint, section)?));
            }
        }
        Some(newer)
    }
}

/// The total length of the sections of a layer for which `counts` is true.
fn bytes_in(layer: &Layer, counts: impl Fn(SectionKind) -> bool) -> u64 {
    layer.table.sections.iter().filter(|section| counts(section.kind)).map(|section| section.length).sum()
}

/// The number of deltas in `checkpoint` that a new one with this many changed slots absorbs.
fn count_absorbed(checkpoint: &Checkpoint, mut changes: u64) -> usize {
    let deltas = checkpoint.layers.iter().take_while(|layer| layer.header.parent.is_some());
    let sizes = deltas.map(|layer| bytes_in(layer, |kind| kind == SectionKind::SlotChanges) / CHANGE_BYTES);
    let is_absorbed = |size: &u64| {
        let is_small = *size <= SIZE_RATIO * changes;
        changes += size;
        is_small
    };
    sizes.take_while(is_absorbed).count()
}

/// Whether all deltas stay within their share of the base, if the state `frozen` gets a new one.
fn has_room(checkpoint: &Checkpoint, frozen: &Frozen, changes: u64) -> bool {
    let Some(base) = checkpoint.layers.last() else { return false };
    let runs = frozen.image.runs.iter().flat_map(|runs| &runs.list);
    let new_records: usize = runs.filter(|run| run.saved_in.is_none()).map(|run| run.len()).sum();
    // Each delta repeats these sections. With many deadlines, a few deltas would use up the share.
    let repeated_bytes = bytes_in(checkpoint.newest(), |kind| !kind.is_inherited());
    if repeated_bytes > base.header.length / BASE_DIVISOR / BASE_DIVISOR + PAGE {
        return false;
    }
    let new_bytes = repeated_bytes + CHANGE_BYTES * changes + RECORD_BYTES * new_records as u64;
    checkpoint.length() - base.header.length + new_bytes <= base.header.length / BASE_DIVISOR + PAGE
}

impl Maintenance {
    /// Reduces `frozen` to a delta on `checkpoint`, from which the store was opened. Returns `None` if the state needs a
    /// whole checkpoint.
    pub(super) fn reduce_to_delta(&self, mut frozen: Frozen, checkpoint: Arc<Checkpoint>) -> Option<Frozen> {
        let own_changes = frozen.image.slot_changes.take()?;
        let change_count = own_changes.len() as u64;
        let still_exists = |id| frozen.segments.binary_search_by_key(&id, |(covered, _)| covered.id).is_ok();
        let has_same_addresses =
            checkpoint.newest().table.segments.iter().all(|covered| still_exists(covered.id));
        if !has_same_addresses
            || !checkpoint.header().has_short_parts()
            || !has_room(&checkpoint, &frozen, change_count)
        {
            return None;
        }

        // A layer whose run was merged with a newer one is absorbed too.
        let absorbed_min = count_absorbed(&checkpoint, change_count);
        let ancestors = (absorbed_min..checkpoint.layers.len())
            .map(|absorbed| Ancestors { checkpoint: Arc::clone(&checkpoint), absorbed })
            .find(|ancestors| frozen.image.runs.iter().all(|runs| ancestors.are_unmerged(runs)))?;

        let mut changes = vec![own_changes];
        let (_, absorbed_changes) = ancestors.sections(SectionKind::SlotChanges);
        for section in absorbed_changes {
            changes.push(checkpoint.tuples_in(section)?);
        }
        frozen.image.slot_changes = Some(joined_changes(&changes));

        for runs in &mut frozen.image.runs {
            runs.list = ancestors.newer_runs(runs)?;
            runs.has_deferred = false;
            if runs.list.len() > 1 {
                let merged = self.state.index.merged_copy(runs.space, &runs.list)?;
                runs.list = Vec::from_iter((merged.len() > 0).then(|| Arc::new(merged)));
            }
        }

        // A replaced page has its entries in other slots than the page in the file, so the changes would not fit that one.
        if checkpoint.damage.get().is_some() {
            return None;
        }
        frozen.header.parent = Some(ancestors.layers()[0].header.as_parent());
        frozen.ancestors = Some(ancestors);
        Some(frozen)
    }
}
