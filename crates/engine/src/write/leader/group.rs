//! [`Group`]: the evaluated jobs that one write of the log takes, and the space and the features that they need.

use std::sync::Arc;

use crate::format::frame;
use crate::log::feature_flags::Feature;
use crate::log::writer::WritePurpose;
use crate::numbers::{Sequence, Timestamp};
use crate::state::store_state::StoreState;
use crate::write::batch::Batch;
use crate::write::evaluate::{Rows, blind_bytes};
use crate::write::step::Step;
use crate::write::stream::StreamFile;

pub(in crate::write) struct Group<'s> {
    pub(in crate::write) steps: &'s [Step<'s>],
    /// A quick commit that needs no evaluation. It is alone in its group, and has no step.
    pub(in crate::write) unconditional: Option<Rows<'s>>,
    pub(super) streams: &'s [Arc<StreamFile>],
    pub(in crate::write) time: Timestamp,
    pub(super) needs_sync: bool,
    /// Whether the log is known to have the space and the features, so that the write needs no preparation.
    pub(super) is_prepared: bool,
    pub(super) purpose: WritePurpose,
    /// The most bytes that the frames can take.
    pub(super) bytes: u64,
    pub(in crate::write) entries: usize,
    /// The feature flags without which the frames cannot be written.
    pub(super) features: [Option<Feature>; 3],
}

impl<'s> Group<'s> {
    /// A group that needs no sync.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn new(
        steps: &'s [Step<'s>],
        streams: &'s [Arc<StreamFile>],
        time: Timestamp,
        purpose: WritePurpose,
    ) -> Self {
        let mut group = Self {
            steps,
            unconditional: None,
            streams,
            time,
            needs_sync: false,
            is_prepared: false,
            purpose,
            bytes: 0,
            entries: 0,
            features: [None; 3],
        };
        for step in steps {
            group.bytes += step.bytes_max();
            group.entries += step.entries();
            let Some(plan) = step.plan() else { continue };
            // System entries come last.
            if plan.items.last().is_some_and(|item| item.key.is_system()) {
                group.features[0] = Some(Feature::NamedEntries);
            }
            if !plan.ranges.is_empty() {
                group.features[1] = Some(Feature::RangeTombstones);
            }
            if plan.is_compressed {
                group.features[2] = Some(Feature::CompressedValues);
            }
        }
        group
    }

    /// A group of one [unconditional](crate::write::evaluate::is_unconditional) batch that needs no sync.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn of_unconditional(
        state: &StoreState,
        batch: &'s Batch,
        time: Timestamp,
        sequence: Sequence,
    ) -> Self {
        let (_, bytes_max) = blind_bytes(state, batch);
        Self {
            unconditional: Some(Rows::of_unconditional(batch, time, sequence)),
            bytes: frame::LENGTH + bytes_max,
            entries: batch.len(),
            ..Self::new(&[], &[], time, WritePurpose::Ordinary)
        }
    }
}
