//! Continues a recovery in the [unlisted segments](crate::log::sealing::unlisted) of a writer that has
//! crashed.
//!
//! When a segment is full, the writer goes on in a new one at once, and the catalog lists that one only
//! later. So after a crash, the log may continue beyond the catalog's active segment. There are two steps:
//!
//! 1. [`follow`] reads the unlisted segments in order. For each, it seals the predecessor in the catalog in
//!    memory, and reads the segment as the new active one.
//! 2. In an open for writing, [`settle`] makes these segments durable before that catalog is written.
//!
//! Invariant: an unlisted segment belongs to the log only if its predecessor is whole up to the exact offset
//! and frame at which the segment begins. So the log is always a prefix of the commits.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::Files;
use super::active::{ActiveScan, NO_VOID_FRAMES, read_active};
use super::followed::write_again;
use super::policy::{RecoveryPolicy, Skipped};
use super::resume::Readers;
use super::{ActiveTail, Recovered, Replay, open_segment, replay_undecided};
use crate::env::{Access, Disk, uninterrupted};
use crate::error::{Error, Result};
use crate::format::bytes::trailing_zeros;
use crate::format::catalog::{Sealed, SegmentDescription};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{CHUNK_BYTES, CHUNK_SIZE, names};
use crate::log::sealing::unlisted::Unlisted;
use crate::log::segment::Segment;
use crate::log::writer::LogContext;
use crate::numbers::Sequence;
use crate::planted::{NewerBug, planted};

/// A segment that recovery has sealed in memory only.
#[derive(Debug)]
pub(crate) struct Unsynced {
    segment: Arc<Segment>,
    /// The offsets of its undecided frames, which may exist only in the page cache. They reach to its sealed
    /// end.
    undecided: Range<u64>,
}

/// Adds the unlisted segments that continue the log to `recovered`, whose catalog then seals their
/// predecessors. An unlisted segment that does not continue the log counts as a part of the torn write at its
/// end. A segment without a valid first frame is ignored.
pub(super) fn follow(
    files: &Files<'_>,
    unlisted: &[Unlisted],
    recovered: &mut Recovered,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let Files { disk, dir, identity, .. } = *files;
    let path_of =
        |description: &SegmentDescription| dir.join(names::segment(description.id, description.kind));
    let with_frames =
        unlisted.iter().filter(|segment| segment.first_frame.is_some()).map(|segment| &segment.description);
    let Recovered { catalog, segments, active: Some(tail), state, unsynced } = recovered else {
        let what = "continues a segment that cannot be read, so its commits are left out";
        for description in with_frames {
            policy.report(Skipped::at(path_of(description), 0, what))?;
        }
        return Ok(());
    };
    let mut dropped_bytes = 0;
    for description in with_frames {
        let last_frame = tail.last_valid_frame(state);
        // `base` is the offset in the whole log at which a segment begins.
        let continues = description.base == tail.segment.log_offset(tail.end)
            && description.first_frame == last_frame.next();
        if !continues || planted(NewerBug::UnlistedSegmentIgnored) {
            let path = path_of(description);
            dropped_bytes += written_bytes(&**disk, &path).map_err(|e| Error::io("read", &path, &e))?;
            continue;
        }
        // No checkpoint covers an unlisted segment.
        let Some((segment, length)) = open_segment(files, description, None, policy)? else { continue };

        // Seal the predecessor, including its undecided frames.
        replay_undecided(tail, identity, state, policy, replay)?;
        let last_sequence = Sequence(tail.segment.last_sequence());
        catalog.seal_log(Sealed { length: tail.end, last_frame, last_sequence }, description.clone());
        catalog.last_frame = last_frame;
        catalog.last_sequence = state.last_sequence;
        unsynced.push(Unsynced { segment: Arc::clone(&tail.segment), undecided: tail.durable_end..tail.end });

        // Read the segment as the new active one.
        let scan = ActiveScan {
            start: segment_header::LENGTH,
            epoch: state.epoch,
            length,
            fallback_sequence: state.last_sequence,
            void_from: NO_VOID_FRAMES,
            identity,
        };
        segments.push(Arc::clone(&segment));
        *tail = read_active(segment, &scan, state, policy, replay)?;
    }
    tail.torn_bytes += dropped_bytes;
    Ok(())
}

/// The bytes of a segment after its header, up to the last one that is not zero.
fn written_bytes(disk: &dyn Disk, path: &Path) -> io::Result<u64> {
    let file = match disk.open(path, Access::Read) {
        // A writer has removed it beside this reader.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(0),
        opened => opened?,
    };
    let mut buffer = vec![0; CHUNK_SIZE];
    // Search backwards from the end of the file.
    let mut end = file.length()?;
    while end > segment_header::LENGTH {
        let start = end.saturating_sub(CHUNK_BYTES).max(segment_header::LENGTH);
        let piece = &mut buffer[..usize::try_from(end - start).expect("a chunk is short")];
        let length = file.read_full_at(piece, start)?;
        let written = length - trailing_zeros(&piece[..length]);
        if written > 0 {
            return Ok(start + written as u64 - segment_header::LENGTH);
        }
        end = start;
    }
    Ok(0)
}

/// Fills in the last sequence of the sealed log segments that lack it, after their replay.
///
/// A reader beside a running writer seals a segment in its own copy of the catalog, from the header of the
/// unlisted successor. That header does not give the sequence.
pub(super) fn add_last_sequences(recovered: &mut Recovered) {
    for log in recovered.segments.iter().filter(|segment| segment.kind == SegmentKind::Log) {
        let Some(description) = recovered.catalog.segment_mut(log.id) else { continue };
        if let Some(sealed) = &mut description.sealed
            && sealed.last_sequence == Sequence(0)
        {
            sealed.last_sequence = Sequence(log.last_sequence());
        }
    }
}

/// Makes the segments that [`follow`] has sealed durable, and also the header and the name of the new
/// `active` segment. The next catalog may then list them. Unless a reader scans them, also frees the
/// unwritten ends of the sealed segments.
pub(super) fn settle(
    context: &LogContext,
    unsynced: &[Unsynced],
    active: Option<&ActiveTail>,
    readers: Readers,
) -> Result<()> {
    let Some(active) = active else { return Ok(()) };
    if unsynced.is_empty() || planted(NewerBug::UnlistedSegmentNotSettled) {
        return Ok(());
    }
    let disk = &context.environment.disk;
    let header = 0..segment_header::LENGTH;
    for (position, Unsynced { segment, undecided }) in unsynced.iter().enumerate() {
        if readers != Readers::Scanning {
            let trim = || disk.open(&segment.path, Access::Write)?.trim(undecided.end);
            trim().map_err(|e| Error::io("truncate", &segment.path, &e))?;
        }
        // Only the first segment was listed, so the others may not be durable from their first byte on.
        let start = if position == 0 { undecided.start } else { header.start };
        write_again(context, segment, start..undecided.end)?;
    }
    // The undecided frames of the active segment are left to a later step of `resume`.
    write_again(context, &active.segment, header)?;
    uninterrupted(|| disk.sync_dir(&context.dir))
        .map_err(|e| Error::io("sync the directory", &context.dir, &e))
}
