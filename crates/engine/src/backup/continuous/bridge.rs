//! Lets the continuous backup of a new leader begin where that of the former leader ends.
//!
//! The new leader has other files, so it begins a new backup. But these files include its batch log, and all versions
//! that its history needs. A prefix of that log therefore restores the commits that the former leader never copied.

use crate::backup::repository::Backups;
use crate::env::Access;
use crate::error::{Error, Result};
use crate::format::backup::{Manifest, Start, length_of};
use crate::format::catalog::Catalog;
use crate::format::identity::Identity;
use crate::format::segment_header::{self, SegmentKind};
use crate::log::frame_reader::{FileSource, FrameReader};
use crate::numbers::{FrameNumber, Sequence};

/// Whether the files of `catalog` have every state from the commit `sequence` on.
pub(in crate::backup) fn reaches_back_to(catalog: &Catalog, sequence: Sequence) -> bool {
    let is_retained =
        catalog.history.0 > 0 && catalog.history.max(catalog.retention_watermark) <= sequence.next();
    sequence == catalog.last_sequence || (sequence < catalog.last_sequence && is_retained)
}

/// Finds the state `end` of another replica in the log of `base`, which the repository must have. Returns `None` if
/// that commit is newer in this log: the cluster has then lost it, and has used its sequence again.
pub(in crate::backup) fn start_at(backups: &Backups, base: &Manifest, end: Start) -> Result<Option<Start>> {
    let catalog = &base.catalog;
    let start = Start { sequence: end.sequence, time: end.time.min(catalog.time), ..Start::of(catalog) };
    let identity = Identity::decode(&catalog.identity)
        .map_err(|_| Error::newer_format("the replica has an unknown format".to_owned()))?;
    let logs = catalog.of_kind(SegmentKind::Log);
    for segment in logs.filter(|log| log.sealed.unwrap_or_default().last_sequence >= end.sequence) {
        let path = backups.segment(segment);
        let io = |e| Error::io("read", &path, &e);
        let file = backups.disk().open(&path, Access::Read).map_err(io)?;
        let mut frames = FrameReader {
            source: FileSource::new(&*file, None),
            kind: SegmentKind::Log,
            nonce: segment.nonce,
            alignment: identity.alignment.bytes(),
            end: length_of(segment),
        };
        let mut offset = segment_header::LENGTH;
        while let Some((header, _)) = frames.header(offset).map_err(io)? {
            if header.sequence > end.sequence {
                return Ok(Some(Start { frame: FrameNumber(header.number.0 - 1), ..start }));
            }
            if header.sequence > Sequence(0) && header.time > end.time {
                return Ok(None);
            }
            offset += header.frame_length();
        }
        if segment.sealed.unwrap_or_default().last_sequence > end.sequence {
            return Err(Error::damaged(&path, offset, "a frame in the backup is not what was written"));
        }
    }
    Ok(Some(start))
}
