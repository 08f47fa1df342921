//! `BackupPoint`: captures the point at which a backup of an open store ends.
//!
//! The point is the catalog that the store would have if it were closed now. The catalog of a running store
//! gives no length for the active segment. So the capture copies the catalog, and seals that segment in the
//! copy: it records the segment's present length, last frame and last commit. The store itself goes on
//! writing there.
//!
//! A writer knows these numbers, and syncs its log first. A store that is open for reading only finds the
//! last frame by walking through the active segment.
//!
//! Invariant: every frame before the recorded end was acknowledged, and is durable in the store. If the store
//! is open for reading only, some frames may become durable only in the copy.

use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, Sealed};
use crate::format::segment_header;
use crate::format::segment_header::SegmentKind;
use crate::log::frame_reader::FrameReader;
use crate::log::sealing::unlisted;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, SegmentId, Sequence};
use crate::state::store_state::StoreState;
use crate::write::committer::Committer;

/// The state of a store between two commits.
#[derive(Debug)]
pub(super) struct BackupPoint {
    /// The catalog, with every segment sealed.
    pub(super) catalog: Catalog,
    /// From this segment on, the log of the store may still grow, or may not be durable. `None` if the store
    /// has no active segment.
    pub(super) first_unsealed: Option<SegmentId>,
}

impl BackupPoint {
    /// Captures the current state. Calls `note` while the store has exactly that state, so that the caller
    /// can read data that belongs to the backup. The caller must hold the compaction lock, so that no file is
    /// removed.
    pub(super) fn capture(committer: &Committer, note: impl FnOnce()) -> Result<Self> {
        let mut point = if committer.state.lifecycle.is_read_only() {
            // The state of this reader does not change: the store either holds a lock, or was opened for the
            // backup.
            let point = Self::of_reader(&committer.state)?;
            note();
            point
        } else {
            Self::of_writer(committer, note)?
        };
        // The backup is a cleanly closed store without an active segment.
        let catalog = &mut point.catalog;
        catalog.closed = true;
        catalog.active_end = 0;
        Ok(point)
    }

    /// Captures the state between two commits, while it holds the log writer.
    fn of_writer(committer: &Committer, note: impl FnOnce()) -> Result<Self> {
        let state = &committer.state;
        // Sync and seal the full segments before taking the log writer, so that commits need not wait for
        // that.
        committer.seal_full_segments()?;
        committer.with_log_writer(|writer| {
            writer.sync()?;
            note();
            let mut catalog = state.log.catalog.current().clone();
            writer.record_state(&mut catalog);
            // Read the retention watermark now, before later commits can move it beyond the end of the
            // backup.
            catalog.retention_watermark = catalog.retention_watermark.max(state.batches.oldest_or_next());
            let active = &writer.active;
            let sealed = Sealed {
                length: active.tail,
                last_frame: writer.state.last_frame,
                last_sequence: Sequence(active.segment.last_sequence()),
            };
            if let Some(description) = catalog.segment_mut(active.segment.id) {
                description.sealed = Some(sealed);
            }
            measure_linked(state, &mut catalog);
            Ok(Self { catalog, first_unsealed: Some(active.segment.id) })
        })
    }

    /// Captures the state of a store that is open for reading only.
    fn of_reader(state: &StoreState) -> Result<Self> {
        state.lifecycle.check_open()?;
        // The open has skipped damaged parts of the log.
        if !state.log.skipped.is_empty() {
            let text = format!(
                "{} is damaged and was opened as far as it can be read; a backup would hide that. Repair it into a new \
                 store first",
                state.dir.display()
            );
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        let mut catalog = state.log.catalog.current().clone();
        let mut first_unsealed = None;
        if let Some(active) = catalog.active() {
            // A reader also follows segments that the writer has not yet sealed in the catalog on disk.
            let on_disk = unlisted::first_unsealed(&*state.environment.disk, &state.dir)?;
            first_unsealed = Some(on_disk.min(active.id));
        }
        if let Some(description) =
            catalog.segments.iter_mut().find(|description| description.sealed.is_none())
        {
            let segment =
                state.log.segments.get(description.id).ok_or_else(|| state.lifecycle.closed_error())?;
            let frame_before = FrameNumber(description.first_frame.0 - 1);
            let last_frame = last_frame_of(state, &segment, frame_before)?;
            let last_sequence = Sequence(segment.last_sequence());
            description.sealed = Some(Sealed { length: segment.end(), last_frame, last_sequence });
            catalog.last_frame = last_frame;
            catalog.durable_watermark = last_frame;
        }
        catalog.retention_watermark = catalog.retention_watermark.max(state.batches.oldest_or_next());
        catalog.last_sequence = state.published.sequence();
        catalog.time = catalog.time.max(state.time.now());
        measure_linked(state, &mut catalog);
        Ok(Self { catalog, first_unsealed })
    }
}

/// Records in `catalog` that each linked segment ends after its last value.
///
/// Each log segment knows where its last value in a linked segment ends. The record log has synced these
/// bytes, and never changes them.
fn measure_linked(state: &StoreState, catalog: &mut Catalog) {
    let segments = state.log.segments.held();
    for log in segments.logs().iter().filter(|log| log.linked_end() > 0) {
        let description = segments.linked_by(log).and_then(|linked| catalog.segment_mut(linked.id));
        if let Some(sealed) = description.and_then(|description| description.sealed.as_mut()) {
            sealed.length = sealed.length.max(log.linked_end());
        }
    }
}

/// The number of the last frame in a log segment; `before` if the segment has no frame.
fn last_frame_of(state: &StoreState, segment: &Segment, before: FrameNumber) -> Result<FrameNumber> {
    debug_assert_eq!(segment.kind, SegmentKind::Log, "the active segment is one of the log");
    let map = segment.map()?;
    let end = segment.end();
    let alignment = state.log.identity.alignment.bytes();
    let mut frames = FrameReader::up_to(segment, &map, alignment, end);
    let mut last = before;
    let mut offset = segment_header::LENGTH;
    while offset < end {
        let header = frames.header(offset).map_err(|e| Error::io("read", &segment.path, &e))?;
        let (header, _) = header.ok_or_else(|| {
            Error::damaged(
                &segment.path,
                offset,
                "a frame that was read when the store was opened cannot be read",
            )
        })?;
        last = header.number;
        offset += header.frame_length();
    }
    Ok(last)
}
