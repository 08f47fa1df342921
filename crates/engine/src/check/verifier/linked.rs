//! Verifies the values that are stored in linked segments.
//!
//! The entry in the store's log has the place and the checksum of a value in a linked segment. So the
//! verifier calls this module for each such entry, and keeps the last linked segment open for the next entry.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::Verifier;
use crate::env::{Access, File};
use crate::error::escape_key;
use crate::format::CHUNK_SIZE;
use crate::format::entry::LinkedPlace;
use crate::format::segment_header::SegmentKind;
use crate::numbers::{SegmentId, Sequence};

/// A linked segment that is being read.
pub(super) struct OpenSegment {
    id: SegmentId,
    path: PathBuf,
    /// `None` if the file is missing. The verifier reports that once for the segment, and not for each value.
    file: Option<Box<dyn File>>,
}

impl Verifier<'_> {
    /// Verifies the value at `place`, which belongs to the entry at `entry_offset` of `entry_file`.
    /// `sequence` and `key` describe that entry in a finding.
    pub(super) fn verify_linked_value(
        &mut self,
        place: LinkedPlace,
        entry_file: &Path,
        entry_offset: u64,
        sequence: Option<Sequence>,
        key: Option<Bytes>,
    ) -> io::Result<()> {
        let reusable = self.linked.take().filter(|segment| segment.id == place.segment);
        let segment = match reusable {
            Some(segment) => Some(segment),
            None => self.open_linked(place.segment)?,
        };
        let Some(segment) = segment else {
            let what = format!("the value's linked segment {:016x} is not in the catalog", place.segment.0);
            self.add_damage(entry_file, entry_offset, sequence, key, what);
            return Ok(());
        };
        if let Some(file) = &segment.file
            && !self.checksum_matches(&**file, place)?
        {
            let name = match &key {
                Some(key) => escape_key(key),
                None => "a hash-only entry".to_owned(),
            };
            let what = format!("the value of {name} fails its checksum");
            self.add_damage(&segment.path, place.start.into(), sequence, key, what);
        }
        self.advance(place.length.into());
        self.linked = Some(segment);
        Ok(())
    }

    /// Opens a linked segment; `None` if the catalog does not list it.
    fn open_linked(&self, id: SegmentId) -> io::Result<Option<OpenSegment>> {
        let mut descriptions = self.input.catalog.of_kind(SegmentKind::Linked);
        let Some(description) = descriptions.find(|description| description.id == id) else {
            return Ok(None);
        };
        let path = self.path(description);
        let file = match self.input.disk.open(&path, Access::Read) {
            Ok(file) => Some(file),
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => return Err(e),
        };
        Ok(Some(OpenSegment { id, path, file }))
    }

    /// Whether the value is in the file, and matches its checksum.
    fn checksum_matches(&self, file: &dyn File, place: LinkedPlace) -> io::Result<bool> {
        let mut buffer = vec![0; CHUNK_SIZE.min(place.length as usize)];
        let mut hasher = crc32fast::Hasher::new();
        for offset in (u64::from(place.start)..place.end()).step_by(CHUNK_SIZE) {
            let remaining_bytes = usize::try_from(place.end() - offset).unwrap_or(usize::MAX);
            let length = remaining_bytes.min(CHUNK_SIZE);
            if let Some(throttle) = self.input.throttle {
                throttle.admit(length as u64)?;
            }
            let read_bytes = file.read_full_at(&mut buffer[..length], offset)?;
            if read_bytes < length {
                return Ok(false);
            }
            hasher.update(&buffer[..length]);
        }
        Ok(hasher.finalize() == place.checksum)
    }
}
