//! Finds the *unlisted* log segments: those that a writer has begun, and that the catalog does not list yet.
//!
//! When a segment is full, the writer goes on in a new file at once. The [sealer](super::sealer) records the
//! end of the full segment and lists the new one within moments. Until then, the header of the new segment
//! says where its predecessor ends. These callers cannot wait for the catalog:
//!
//! - Recovery looks for unlisted segments after a crash, with [`find`]. An open for writing first calls
//!   [`renew_names`].
//! - A reader beside a running writer learns the newest segment from that writer, and calls [`load_catalog`].
//! - A backup asks [`first_unsealed`] which segments may not be durable.
//!
//! Invariant: no frame of an unlisted segment was acknowledged as durable, so a power cut may take any of
//! them.

use std::io;
use std::path::Path;

use crate::env::{Access, Disk};
use crate::error::{Error, Result, is_full};
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::frame::{self, FrameHeader};
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};
use crate::log::catalog_file;
use crate::numbers::{FrameNumber, SegmentId, Sequence};

/// A log segment after the active one of the catalog.
#[derive(Debug)]
pub(crate) struct Unlisted {
    /// The description that would list it as the active segment.
    pub(crate) description: SegmentDescription,
    /// The header of its first frame. `None` if it has no valid one, like the leftover of a failed attempt to
    /// begin a segment.
    pub(crate) first_frame: Option<FrameHeader>,
}

/// The unlisted log segments of this store after the active one, ascending by id.
pub(crate) fn find(disk: &dyn Disk, dir: &Path, catalog: &Catalog) -> Result<Vec<Unlisted>> {
    let Some(active) = catalog.active() else { return Ok(Vec::new()) };
    let Ok(identity) = Identity::decode(&catalog.identity) else { return Ok(Vec::new()) };
    // A clean close has listed all segments.
    if catalog.closed {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for name in disk.list(dir).map_err(|e| Error::io("list", dir, &e))? {
        let Some((id, SegmentKind::Log)) = name.to_str().and_then(names::parse_segment) else { continue };
        if id <= active.id || catalog.segment(id).is_some() {
            continue;
        }
        let path = dir.join(name);
        match read_headers(disk, &path, id, identity.store_id) {
            Ok(Some(unlisted)) => found.push(unlisted),
            Ok(None) => {}
            // A running writer has removed it.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(Error::io("read", &path, &e)),
        }
    }
    found.sort_unstable_by_key(|unlisted| unlisted.description.id);
    Ok(found)
}

/// Reads the header of a segment and of its first frame; `None` unless the file is the log segment `id` of
/// this store.
fn read_headers(
    disk: &dyn Disk,
    path: &Path,
    id: SegmentId,
    store_id: [u8; 16],
) -> io::Result<Option<Unlisted>> {
    let mut bytes = [0; segment_header::BYTES + frame::BYTES];
    disk.open(path, Access::Read)?.read_full_at(&mut bytes, 0)?;
    let (header_bytes, frame_bytes) = bytes.split_at(segment_header::BYTES);
    let Some(header) = SegmentHeader::decode(header_bytes) else { return Ok(None) };
    let description = SegmentDescription::active(&header);
    let is_this_segment = header.id == id && header.store_id == store_id && header.kind == SegmentKind::Log;
    if !is_this_segment || !description.is_valid() {
        return Ok(None);
    }
    let first_frame = FrameHeader::decode(frame_bytes, header.nonce, segment_header::LENGTH)
        .map(|(first, _)| first)
        .filter(|first| first.number == header.first_frame);
    Ok(Some(Unlisted { description, first_frame }))
}

/// Reads the catalog beside a running writer, and adds the unlisted segments up to `newest`, the active
/// segment that the writer has published. This seals their predecessors in the result, but with 0 as their
/// last sequence. Returns `None` if both copies of the catalog are lost.
pub(crate) fn load_catalog(disk: &dyn Disk, dir: &Path, newest: SegmentId) -> Result<Option<Catalog>> {
    let mut loaded = catalog_file::load(disk, dir)?.catalog;
    loop {
        let Some(mut catalog) = loaded else { return Ok(None) };
        if catalog.active().is_none_or(|active| active.id >= newest) {
            return Ok(Some(catalog));
        }
        let found = find(disk, dir, &catalog)?;
        // A compaction could have removed one of the segments during the search, but only after it has
        // written a new catalog. In that case the search starts again.
        loaded = catalog_file::load(disk, dir)?.catalog;
        let is_unchanged = loaded.as_ref().is_some_and(|again| again.generation == catalog.generation);
        if !is_unchanged {
            continue;
        }
        for Unlisted { description, first_frame } in found {
            // The newest segment may have no frame yet. An older one without a frame is a leftover.
            if description.id == newest || (description.id < newest && first_frame.is_some()) {
                add_successor(&mut catalog, description);
            }
        }
        return Ok(Some(catalog));
    }
}

/// The oldest log segment that may not be durable: the catalog on disk seals all earlier ones.
pub(crate) fn first_unsealed(disk: &dyn Disk, dir: &Path) -> Result<SegmentId> {
    let Some(catalog) = catalog_file::load(disk, dir)?.catalog else { return Ok(SegmentId(0)) };
    Ok(catalog.active().map_or(catalog.next_segment, |active| active.id))
}

/// Before an open for writing: replaces each unlisted segment by a copy. A failed sync of the directory may
/// have dropped its name for good, and only a new name is sure to reach the disk with the next sync. The
/// caller holds the lock.
pub(crate) fn renew_names(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let Some(catalog) = catalog_file::load(disk, dir)?.catalog else { return Ok(()) };
    let temporary = dir.join(names::SEGMENT_NEW);
    for Unlisted { description, first_frame } in find(disk, dir, &catalog)? {
        if first_frame.is_none() {
            continue;
        }
        let path = dir.join(names::segment(description.id, description.kind));
        let replaced = copy(disk, &path, &temporary).and_then(|()| disk.rename(&temporary, &path));
        if let Err(e) = replaced {
            // If this removal fails too, the next open repeats it.
            drop(disk.remove_file(&temporary));
            // A full disk must not prevent an open.
            if !is_full(&e) {
                return Err(Error::io("copy", &path, &e));
            }
        }
    }
    Ok(())
}

/// Replaces the file at `to` by a durable copy.
fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    const PIECE_BYTES: usize = 1 << 20;
    match disk.remove_file(to) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let source = disk.open(from, Access::Read)?;
    let target = disk.open(to, Access::CreateNew)?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut offset = 0;
    loop {
        let length = source.read_full_at(&mut piece, offset)?;
        if length == 0 {
            return target.sync_whole();
        }
        target.write_all_at(&piece[..length], offset)?;
        offset += length as u64;
    }
}

/// Seals the active segment of `catalog` where `successor` begins, and lists `successor` as the active one.
/// Does nothing if the sealed segment would have no frame.
fn add_successor(catalog: &mut Catalog, successor: SegmentDescription) {
    let Some(active) = catalog.active() else { return };
    // `base` is the offset of a segment in the whole log.
    let length = successor.base.0.saturating_sub(active.base.0);
    if length <= segment_header::LENGTH || successor.first_frame <= active.first_frame {
        return;
    }
    let last_frame = FrameNumber(successor.first_frame.0 - 1);
    catalog.last_frame = catalog.last_frame.max(last_frame);
    catalog.seal_log(Sealed { length, last_frame, last_sequence: Sequence(0) }, successor);
}
