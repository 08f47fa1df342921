//! Finds the log segments that a writer has begun, and that the catalog does not list yet.
//!
//! The [sealer](super::sealer) lists them within moments. A reader beside the writer learns of them from the head, and
//! recovery looks for them after a crash. The header of such a segment says where its predecessor ends.
//!
//! Invariant: no frame of an unlisted segment was acknowledged as durable, so a power cut may take any of them.

use std::io;
use std::path::Path;

use crate::env::{Access, Disk};
use crate::error::{Error, Result, is_full};
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::frame::{self, FrameHeader};
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};
use crate::log::catalog_file;
use crate::numbers::{FrameNumber, SegmentId, Sequence};

/// A log segment after the active one of the catalog.
#[derive(Debug)]
pub(crate) struct Unlisted {
    pub(crate) record: SegmentRecord,
    /// `None` if the segment is empty, like the leftover of a failed roll.
    pub(crate) first_frame: Option<FrameHeader>,
}

/// The unlisted log segments of this store after the active one, ascending by id.
pub(crate) fn find(disk: &dyn Disk, dir: &Path, catalog: &Catalog) -> Result<Vec<Unlisted>> {
    let (Some(active), Ok(identity)) = (catalog.active(), Identity::decode(&catalog.identity)) else {
        return Ok(Vec::new());
    };
    if catalog.closed {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for name in disk.list(dir).map_err(|e| Error::io("list", dir, &e))? {
        let Some((id, SegmentKind::Log)) = name.to_str().and_then(names::parse_segment) else { continue };
        if id <= active.id || catalog.record(id).is_some() {
            continue;
        }
        let path = dir.join(name);
        match read(disk, &path, id, identity.store_id) {
            Ok(unlisted) => found.extend(unlisted),
            // A running writer has removed it.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(Error::io("read", &path, &e)),
        }
    }
    found.sort_unstable_by_key(|unlisted| unlisted.record.id);
    Ok(found)
}

/// `None` unless the file has the header of this segment.
fn read(disk: &dyn Disk, path: &Path, id: SegmentId, store_id: [u8; 16]) -> io::Result<Option<Unlisted>> {
    let mut bytes = [0; segment_header::BYTES + frame::BYTES];
    disk.open(path, Access::Read)?.read_full_at(&mut bytes, 0)?;
    let (header, frame) = bytes.split_at(segment_header::BYTES);
    let Some(header) = SegmentHeader::decode(header) else { return Ok(None) };
    let record = SegmentRecord::active(&header);
    if header.id != id || header.store_id != store_id || header.kind != SegmentKind::Log || !record.is_valid()
    {
        return Ok(None);
    }
    let first_frame = FrameHeader::decode(frame, header.nonce, segment_header::LENGTH)
        .map(|(first, _)| first)
        .filter(|first| first.number == header.first_frame);
    Ok(Some(Unlisted { record, first_frame }))
}

/// Reads the catalog beside a running writer, and adds the unlisted segments up to `newest`, which the writer has
/// published. The records of their predecessors lack the last sequence. `None` if both copies are lost.
pub(crate) fn load_catalog(disk: &dyn Disk, dir: &Path, newest: SegmentId) -> Result<Option<Catalog>> {
    let mut loaded = catalog_file::load(disk, dir)?.catalog;
    loop {
        let Some(mut catalog) = loaded else { return Ok(None) };
        if catalog.active().is_none_or(|active| active.id >= newest) {
            return Ok(Some(catalog));
        }
        let found = find(disk, dir, &catalog)?;
        // While the catalog stays the same, no compaction has removed one of the segments.
        loaded = catalog_file::load(disk, dir)?.catalog;
        if loaded.as_ref().is_some_and(|again| again.generation == catalog.generation) {
            for Unlisted { record, first_frame } in found {
                if record.id == newest || (record.id < newest && first_frame.is_some()) {
                    append(&mut catalog, record);
                }
            }
            return Ok(Some(catalog));
        }
    }
}

/// The oldest log segment that may not be durable: the catalog on disk seals all earlier ones.
pub(crate) fn first_unsealed(disk: &dyn Disk, dir: &Path) -> Result<SegmentId> {
    let Some(catalog) = catalog_file::load(disk, dir)?.catalog else { return Ok(SegmentId(0)) };
    Ok(catalog.active().map_or(catalog.next_segment, |active| active.id))
}

/// Before an open for writing: replaces each unlisted segment by a copy. A failed sync of the directory may have dropped
/// its name for good, and only a new name is sure to reach the disk with the next sync. The caller holds the lock.
pub(crate) fn renew_names(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let Some(catalog) = catalog_file::load(disk, dir)?.catalog else { return Ok(()) };
    let temporary = dir.join(names::SEGMENT_NEW);
    for Unlisted { record, first_frame } in find(disk, dir, &catalog)? {
        if first_frame.is_none() {
            continue;
        }
        let path = dir.join(names::segment(record.id, record.kind));
        if let Err(e) = copy(disk, &path, &temporary).and_then(|()| disk.rename(&temporary, &path)) {
            // The next open removes the copy otherwise.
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

fn append(catalog: &mut Catalog, successor: SegmentRecord) {
    let Some(active) = catalog.active() else { return };
    let length = successor.base.0.saturating_sub(active.base.0);
    if length <= segment_header::LENGTH || successor.first_frame <= active.first_frame {
        return;
    }
    let last_frame = FrameNumber(successor.first_frame.0 - 1);
    catalog.last_frame = catalog.last_frame.max(last_frame);
    catalog.seal_log(Sealed { length, last_frame, last_sequence: Sequence(0) }, successor);
}
