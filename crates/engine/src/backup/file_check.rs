//! `FileCheck`: reads the files of a backup and verifies them, in the repository or still in the store.
//!
//! Invariant: it changes nothing. A missing or short file is damage, and any other failed read is an error.

use std::path::{Path, PathBuf};

use super::repository::Backups;
use super::segment_check::{CheckError, CheckResult, LinkedValue, SegmentCheck};
use crate::env::{Access, Disk, File};
use crate::error::Result;
use crate::format::backup::{BackupRecord, length_of};
use crate::format::catalog::SegmentRecord;
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{checksum, names};

/// How many bytes to read at a time.
pub(super) const PIECE_BYTES: u64 = 1 << 20;

/// Gets the length of each piece that was read. An error stops the work.
pub(super) type OnPiece<'a> = dyn FnMut(u64) -> Result<()> + 'a;

/// A file whose bytes must exist.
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
    pub(super) record: &'a BackupRecord,
    /// The directory of the store, if the log is to be read there.
    pub(super) store: Option<&'a Path>,
    /// An earlier state of the backup. The linked values of its log need no check.
    pub(super) since: Option<&'a BackupRecord>,
}

impl<'a> FileCheck<'a> {
    pub(super) fn new(backups: &'a Backups, record: &'a BackupRecord) -> Self {
        Self { backups, record, store: None, since: None }
    }

    /// Verifies the file of `segment`.
    pub(super) fn run(&self, segment: &SegmentRecord, on_piece: &mut OnPiece<'_>) -> CheckResult {
        self.run_at(segment, &self.path_of(segment), on_piece)
    }

    /// Verifies the copy of `segment` at `path`.
    pub(super) fn run_at(
        &self,
        segment: &SegmentRecord,
        path: &Path,
        on_piece: &mut OnPiece<'_>,
    ) -> CheckResult {
        let disk = self.backups.disk();
        let mut check = SegmentCheck::new(self.record, segment, path.to_owned(), 0)?;
        if segment.kind != SegmentKind::Linked {
            return read_into(disk, &mut check, u64::MAX, on_piece);
        }
        let mut reader = Reader::open(disk, path)?;
        if self.since.is_none_or(|since| since.catalog.record(segment.id).is_none()) {
            check.feed(reader.piece(0, segment_header::LENGTH)?)?;
        }
        for LinkedValue { place, key } in self.linked_values(segment)? {
            let mut hasher = checksum::new_hasher();
            let mut at = u64::from(place.start);
            while at < place.end() {
                let piece = reader.piece(at, place.end())?;
                hasher.update(piece);
                at += piece.len() as u64;
            }
            if hasher.finalize() != place.checksum {
                return Err(CheckError::of_value(path, place.start.into(), key));
            }
            on_piece(place.length.into())?;
        }
        // A restore copies the whole length, also if no entry refers to the last bytes.
        reader.piece(length_of(segment).saturating_sub(1), length_of(segment)).map(drop)
    }

    /// Reads the log from the moment of the link on, up to the value with which `linked` ends.
    fn linked_values(&self, linked: &SegmentRecord) -> CheckResult<Vec<LinkedValue>> {
        let logs = Vec::from_iter(self.record.catalog.of_kind(SegmentKind::Log));
        let first = logs.partition_point(|log| log.id < linked.id).saturating_sub(1);
        let mut values = Vec::new();
        let mut end = segment_header::LENGTH;
        for log in &logs[first..] {
            if end >= length_of(linked) {
                break;
            }
            let start = self.since.and_then(|since| since.catalog.record(log.id)).map_or(0, length_of);
            let mut check = SegmentCheck::new(self.record, log, self.path_of(log), start)?;
            check.linked_values = Some(Vec::new());
            read_into(self.backups.disk(), &mut check, u64::MAX, &mut |_| Ok(()))?;
            for value in check.linked_values.into_iter().flatten() {
                if value.place.segment == linked.id && value.place.end() <= length_of(linked) {
                    end = end.max(value.place.end());
                    values.push(value);
                }
            }
        }
        Ok(values)
    }

    fn path_of(&self, segment: &SegmentRecord) -> PathBuf {
        match self.store {
            Some(dir) => dir.join(names::segment(segment.id, segment.kind)),
            None => self.backups.segment(segment),
        }
    }
}
