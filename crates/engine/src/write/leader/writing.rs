//! Writes an evaluated group to the log, syncs it if a job asks for that, and makes its commits visible.
//!
//! `prepare_write` does all that a full disk can refuse. So a refused group leaves no byte in the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::buffers::{GroupBuffers, emptied};
use super::group::Group;
use crate::error::{Error, ErrorKind, Result};
use crate::likely::likely_ok;
use crate::log::feature_flags::Feature;
use crate::log::segment::Segment;
use crate::log::writer::{LogWriter, WriteFailure};
use crate::write::committer::Committer;
use crate::write::linking::Linking;
use crate::write::planted;
use crate::write::step::Step;
use crate::write::stream::StreamFile;

impl Committer {
    /// Writes a group and makes it visible. `buffers` lend their memory, and get the position of each commit.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn write_group(
        &self,
        writer: &mut LogWriter,
        group: &Group<'_>,
        buffers: &mut GroupBuffers,
    ) -> Result<(), WriteFailure> {
        let Group { steps, time, needs_sync, bytes, entries, .. } = *group;
        // The check fails if another process has taken the store over. Even a group without a frame
        // needs it, because it gives answers and updates the head file, which other processes read.
        let ownership = writer.active.file.check_ownership();
        likely_ok!(ownership.map_err(|e| WriteFailure::Fatal(Error::io("write to", &self.state.dir, &e))));
        let encoded = &mut buffers.encoded;
        encoded.clear();
        let mut changes = std::mem::take(&mut buffers.changes);
        if bytes > 0 {
            let linking = if group.is_prepared { None } else { self.prepare_write(writer, group)? };
            let mut frames = writer.begin();
            frames.reserve(entries, bytes);
            self.encode((encoded, &mut changes), writer, &mut frames, group, linking.as_ref());
            // A lookup of this group may have met a lost part of the index, and taken a key for absent.
            likely_ok!(self.state.scratch.check().map_err(WriteFailure::Fatal));
            // This is a deliberate bug for the crash tests. An ordinary build removes the branch.
            if planted::publishes_too_early() {
                planted::publish_then_write(
                    self,
                    writer,
                    &mut frames,
                    steps,
                    (encoded, &changes),
                    time,
                    needs_sync,
                )?;
                return Ok(());
            }
            // The readers in other processes stay awake from here until `writer.publish`.
            likely_ok!(writer.announce_group());
            likely_ok!(writer.write(&mut frames));
        }
        if needs_sync {
            writer.sync()?;
        }
        // Other processes see the commits before this process does. So no catalog can depend on a commit that
        // they cannot see.
        likely_ok!(writer.publish());
        self.make_visible(writer, steps, encoded, &changes, time);
        buffers.changes = emptied(changes);
        Ok(())
    }

    /// Does the steps that can refuse a group before its frames are encoded: enables its features, reserves
    /// its space, and lists its streams. Returns the linked segment, if values may refer to a record log.
    #[inline(never)]
    fn prepare_write(
        &self,
        writer: &mut LogWriter,
        group: &Group<'_>,
    ) -> Result<Option<Linking>, WriteFailure> {
        let Group { steps, streams, needs_sync, purpose, bytes, entries, .. } = *group;
        likely_ok!(writer.check_group_fits(bytes, entries as u64));
        writer.wait_for_disk();
        for feature in self.missing_features(group) {
            std::hint::cold_path();
            self.state.log.feature_flags.enable_for(feature, purpose, &writer.context)?;
        }
        likely_ok!(self.enable_key_revisions(steps));
        let linkable = steps.iter().filter_map(Step::plan).filter(|plan| plan.has_shared);
        let linking = if linkable.clone().next().is_some() {
            self.reserve_and_link(writer, linkable.flat_map(|plan| &plan.items), bytes, purpose)?
        } else {
            likely_ok!(writer.reserve(bytes, purpose));
            None
        };
        if !streams.is_empty() {
            std::hint::cold_path();
            self.add_streams_to_catalog(writer, streams)?;
        }
        if needs_sync {
            // This part of a sync can be refused on a full disk, so it must precede the frames.
            writer.seal_full_segments()?;
        }
        Ok(linking)
    }

    /// The feature flags that a group needs, and that the store's identity file does not have yet.
    #[inline]
    pub(super) fn missing_features(&self, group: &Group<'_>) -> impl Iterator<Item = Feature> {
        group
            .features
            .iter()
            .flatten()
            .copied()
            .filter(|feature| !self.state.log.feature_flags.is_enabled(*feature))
    }

    /// Enables the feature flag for key revisions, which are the create revision and version in each entry. A
    /// store of an older format gets the flag with its first commit.
    #[cfg_attr(optimized, inline(always))]
    fn enable_key_revisions(&self, steps: &[Step<'_>]) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let is_commit = |step: &Step<'_>| step.plan().is_some_and(|plan| plan.sequence.is_some());
        if state.log.feature_flags.is_enabled(Feature::KeyRevisions) || !steps.iter().any(is_commit) {
            return Ok(());
        }
        match state.log.feature_flags.enable(
            Feature::KeyRevisions,
            &*state.environment.disk,
            &state.dir,
            &state.log.catalog,
        ) {
            // On a full disk, a delete must not fail because the feature flag needs space. The next commit
            // tries again.
            Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => Ok(()),
            enabled => enabled,
        }
    }

    /// Adds staged streams to the catalog and the segment table before a frame refers to them.
    fn add_streams_to_catalog(
        &self,
        writer: &mut LogWriter,
        streams: &[Arc<StreamFile>],
    ) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let mut seen_ids = BTreeSet::new();
        let mut unlisted: Vec<_> = streams.iter().filter(|stream| !stream.is_listed()).collect();
        // The group may put the same stream more than once.
        unlisted.retain(|stream| seen_ids.insert(stream.description.id));
        if unlisted.is_empty() {
            return Ok(());
        }
        // The catalog records the position of the log, which must not include frames that a power cut could
        // remove.
        writer.sync()?;
        let update = state.log.catalog.update(|catalog| {
            writer.record_state(catalog);
            for stream in &unlisted {
                catalog.add(stream.description.clone());
            }
        });
        // Even after a fatal failure, one copy of the catalog may list the files, so they must stay.
        let may_be_listed = !matches!(update, Err(WriteFailure::Refused(_)));
        if may_be_listed {
            // Refer to the streams before the index does, so that compaction never considers them unused.
            for stream in &unlisted {
                writer.active.segment.refer(stream.description.id);
            }
            for stream in &unlisted {
                stream.set_listed();
            }
        }
        update?;
        let segments = unlisted.iter().map(|stream| {
            let disk = Arc::clone(&state.environment.disk);
            Arc::new(Segment::stream(&state.dir, &stream.description, disk, stream.lease()))
        });
        state.log.segments.change(segments, &[]);
        Ok(())
    }
}
