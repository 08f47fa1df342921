//! `FileCheck`: reads the files of a backup and verifies them, in the repository or still in the store.
//!
//! Most segments carry their own checksums, so the check feeds the file to a `SegmentCheck`, piece by piece.
//! A linked segment is different: only the entries in the store's log have the checksums of its values. So
//! the check first collects these entries from the log, and then reads each value.
//!
//! `Reader` and `read_into` also serve the code that copies or scrubs files.
//!
//! Invariant: a check changes nothing. A missing or short file is damage, and any other failed read is an
//! error.

use std::path::{Path, PathBuf};

use super::repository::Backups;
use super::segment_check::{CheckError, CheckResult, LinkedValue, SegmentCheck};
use crate::env::{Access, Disk, File};
use crate::error::Result;
use crate::format::backup::{Manifest, length_of};
use crate::format::catalog::SegmentDescription;
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{checksum, names};

/// How many bytes to read at a time.
pub(super) const PIECE_BYTES: u64 = 1 << 20;

/// The limit with which `read_into` reads to the end of the segment.
const WHOLE_FILE: u64 = u64::MAX;

/// A callback that gets the length of each piece that was read. An error from it stops the work.
pub(super) type OnPiece<'a> = dyn FnMut(u64) -> Result<()> + 'a;

/// Reads a file in pieces, and reports missing bytes as damage.
pub(super) struct Reader {
    path: PathBuf,
    file: Box<dyn File>,
    buffer: Vec<u8>,
}

impl Reader {
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> CheckResult<Self> {
        let file = disk.open(path, Access::Read).map_err(|e| CheckError::of_read(path, 0, &e))?;
        Ok(Self { path: path.to_owned(), file, buffer: Vec::new() })
    }

    /// The bytes from `start` to `end`, or the first [`PIECE_BYTES`] of them.
    pub(super) fn piece(&mut self, start: u64, end: u64) -> CheckResult<&[u8]> {
        let length = usize::try_from(PIECE_BYTES.min(end - start)).expect("a piece is small");
        self.buffer.resize(length, 0);
        let read = self.file.read_full_at(&mut self.buffer, start);
        let read = read.map_err(|e| CheckError::of_read(&self.path, start, &e))?;
        if read < length {
            return Err(CheckError::at(&self.path, start + read as u64, "the file ends too early"));
        }
        Ok(&self.buffer)
    }

    fn checksum(&mut self, start: u64, end: u64) -> CheckResult<u32> {
        let mut hasher = checksum::new_hasher();
        let mut at = start;
        while at < end {
            let piece = self.piece(at, end)?;
            hasher.update(piece);
            at += piece.len() as u64;
        }
        Ok(hasher.finalize())
    }
}

/// Feeds `check` with up to `bytes_max` further bytes of its file.
pub(super) fn read_into(
    disk: &dyn Disk,
    check: &mut SegmentCheck,
    bytes_max: u64,
    on_piece: &mut OnPiece<'_>,
) -> CheckResult {
    let mut reader = Reader::open(disk, &check.path)?;
    let end = check.position() + check.remaining_bytes().min(bytes_max);
    while check.position() < end {
        let piece = reader.piece(check.position(), end)?;
        check.feed(piece)?;
        on_piece(piece.len() as u64)?;
    }
    Ok(())
}

/// Verifies files of one backup.
pub(super) struct FileCheck<'a> {
    pub(super) backups: &'a Backups,
    pub(super) manifest: &'a Manifest,
    /// The directory of the store, if the files are to be read there and not in the repository.
    pub(super) store: Option<&'a Path>,
    /// An earlier manifest of the same backup, whose linked values were verified already and are skipped.
    pub(super) since: Option<&'a Manifest>,
}

impl<'a> FileCheck<'a> {
    pub(super) fn new(backups: &'a Backups, manifest: &'a Manifest) -> Self {
        Self { backups, manifest, store: None, since: None }
    }

    /// Verifies the file of `segment`.
    pub(super) fn run(&self, segment: &SegmentDescription, on_piece: &mut OnPiece<'_>) -> CheckResult {
        self.run_at(segment, &self.path_of(segment), on_piece)
    }

    /// Verifies the copy of `segment` at `path`.
    pub(super) fn run_at(
        &self,
        segment: &SegmentDescription,
        path: &Path,
        on_piece: &mut OnPiece<'_>,
    ) -> CheckResult {
        let disk = self.backups.disk();
        let mut check = SegmentCheck::new(self.manifest, segment, path.to_owned(), 0)?;
        if segment.kind != SegmentKind::Linked {
            return read_into(disk, &mut check, WHOLE_FILE, on_piece);
        }
        let mut reader = Reader::open(disk, path)?;
        let is_new_segment = self.since.is_none_or(|since| since.catalog.segment(segment.id).is_none());
        if is_new_segment {
            check.feed(reader.piece(0, segment_header::LENGTH)?)?;
        }
        for LinkedValue { place, key } in self.linked_values(segment)? {
            let value_start = u64::from(place.start);
            if reader.checksum(value_start, place.end())? != place.checksum {
                return Err(CheckError::of_value(path, value_start, key));
            }
            on_piece(place.length.into())?;
        }
        // A restore copies the whole length, even if no entry refers to the last bytes. So the last byte must
        // exist.
        let length = length_of(segment);
        reader.piece(length.saturating_sub(1), length)?;
        Ok(())
    }

    /// Reads the log, and returns the values that its entries have in the segment `linked`.
    fn linked_values(&self, linked: &SegmentDescription) -> CheckResult<Vec<LinkedValue>> {
        let logs = Vec::from_iter(self.manifest.catalog.of_kind(SegmentKind::Log));
        // The first such entry can be in the log segment that was active when the store linked the file. That
        // is the last log segment with a lower id.
        let first_log = logs.partition_point(|log| log.id < linked.id).saturating_sub(1);
        let mut values = Vec::new();
        let mut values_end = segment_header::LENGTH;
        for log in &logs[first_log..] {
            // The backup ends a linked segment after its last value, so no later entry refers to it.
            if values_end >= length_of(linked) {
                break;
            }
            let verified_log = self.since.and_then(|since| since.catalog.segment(log.id));
            let start = verified_log.map_or(0, length_of);
            let mut check = SegmentCheck::new(self.manifest, log, self.path_of(log), start)?;
            // A list makes the check collect the linked values of all entries that it passes.
            check.linked_values = Some(Vec::new());
            read_into(self.backups.disk(), &mut check, WHOLE_FILE, &mut |_| Ok(()))?;
            for value in check.linked_values.into_iter().flatten() {
                if value.place.segment == linked.id && value.place.end() <= length_of(linked) {
                    values_end = values_end.max(value.place.end());
                    values.push(value);
                }
            }
        }
        Ok(values)
    }

    fn path_of(&self, segment: &SegmentDescription) -> PathBuf {
        match self.store {
            Some(dir) => dir.join(names::segment(segment.id, segment.kind)),
            None => self.backups.segment(segment),
        }
    }
}
