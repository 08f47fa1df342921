//! Verifies the values that are stored in linked segments.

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
    /// `None` if the file is missing, which is reported once, with its record.
    file: Option<Box<dyn File>>,
}

impl Verifier<'_> {
    /// Verifies the value of the entry at `entry_offset` of `entry_file`.
    pub(super) fn verify_linked_value(
        &mut self,
        place: LinkedPlace,
        entry_file: &Path,
        entry_offset: u64,
        sequence: Option<Sequence>,
        key: Option<Bytes>,
    ) -> io::Result<()> {
        let open = match self.linked.take().filter(|open| open.id == place.segment) {
            Some(open) => Some(open),
            None => self.open_linked(place.segment)?,
        };
        let Some(open) = open else {
            let what = format!("the value's linked segment {:016x} is not in the catalog", place.segment.0);
            self.add_damage(entry_file, entry_offset, sequence, key, what);
            return Ok(());
        };
        if let Some(file) = &open.file
            && !self.checksum_matches(&**file, place)?
        {
            let name = key.as_ref().map_or_else(|| "a hash-only entry".to_owned(), |key| escape_key(key));
            let what = format!("the value of {name} fails its checksum");
            self.add_damage(&open.path, place.start.into(), sequence, key, what);
        }
        self.advance(place.length.into());
        self.linked = Some(open);
        Ok(())
    }

    /// Opens a linked segment; `None` if the catalog does not list it.
    fn open_linked(&self, id: SegmentId) -> io::Result<Option<OpenSegment>> {
        let mut records = self.input.catalog.of_kind(SegmentKind::Linked);
        let Some(path) = records.find(|record| record.id == id).map(|record| self.path(record)) else {
            return Ok(None);
        };
        match self.input.disk.open(&path, Access::Read) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Some(OpenSegment { id, path, file: None })),
            opened => Ok(Some(OpenSegment { id, path, file: Some(opened?) })),
        }
    }

    /// Whether the value is in the file, and matches its checksum.
    fn checksum_matches(&self, file: &dyn File, place: LinkedPlace) -> io::Result<bool> {
        let mut buffer = vec![0; CHUNK_SIZE.min(place.length as usize)];
        let mut hasher = crc32fast::Hasher::new();
        for at in (u64::from(place.start)..place.end()).step_by(CHUNK_SIZE) {
            let length = usize::try_from(place.end() - at).map_or(CHUNK_SIZE, |rest| rest.min(CHUNK_SIZE));
            if let Some(throttle) = self.input.throttle {
                throttle.admit(length as u64)?;
            }
            if file.read_full_at(&mut buffer[..length], at)? < length {
                return Ok(false);
            }
            hasher.update(&buffer[..length]);
        }
        Ok(hasher.finalize() == place.checksum)
    }
}
