//! Lends the files of a backup to a sender, without a copy. `receive` is the other end.

use std::collections::HashMap;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

use super::point::BackupPoint;
use super::receive::decode_sent;
use super::repository::incarnation_of;
use crate::api::store::Store;
use crate::env::{Access, Environment};
use crate::error::{Error, Result};
use crate::format::backup::{BackupRecord, length_of};
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::format::{frame, names};
use crate::numbers::{FrameNumber, SegmentId, Sequence};

/// A backup whose files are still those of the store; see [`Store::lend_backup`].
#[derive(Debug)]
pub struct LentBackup {
    record: Vec<u8>,
    /// The path and the length of each segment, by its name in a backup.
    segments: HashMap<String, (PathBuf, u64)>,
    environment: Environment,
    position: BackupPosition,
    /// Keeps another process from removing the files.
    _pins: Option<Box<dyn Debug + Send + Sync>>,
}

/// The end of a backup in the log of its store.
#[derive(Clone, Copy, Debug)]
pub struct BackupPosition {
    /// The incarnation of the store.
    pub incarnation: [u8; 16],
    /// The last commit.
    pub sequence: Sequence,
    /// The id of the last log segment.
    pub segment: u64,
    /// The length of that segment.
    length: u64,
    frame: FrameNumber,
}

impl BackupPosition {
    /// The position in the record of a lent backup.
    ///
    /// # Errors
    ///
    /// The record is invalid, or of a newer version.
    pub fn of_record(record: &[u8]) -> Result<Self> {
        decode_sent(record).map(|record| Self::of(&record))
    }

    /// Whether only sync markers follow `earlier`. They need no round: the capture of each round syncs the log of a
    /// server, which then writes another marker.
    pub fn has_same_state_as(&self, earlier: &Self) -> bool {
        let (frames, bytes) =
            (self.frame.0.checked_sub(earlier.frame.0), self.length.checked_sub(earlier.length));
        (self.incarnation, self.segment, self.sequence)
            == (earlier.incarnation, earlier.segment, earlier.sequence)
            && frames
                .zip(bytes)
                .is_some_and(|(frames, bytes)| frames.checked_mul(frame::LENGTH) == Some(bytes))
    }

    fn of(record: &BackupRecord) -> Self {
        let last = record.catalog.of_kind(SegmentKind::Log).next_back();
        Self {
            incarnation: incarnation_of(record),
            sequence: record.catalog.last_sequence,
            segment: last.map_or(0, |last| last.id.0),
            length: last.map_or(0, length_of),
            frame: record.catalog.last_frame,
        }
    }
}

impl Store {
    /// Calls `send` with a backup of this moment, which is readable until `send` returns. Commits continue
    /// meanwhile, and compaction waits.
    ///
    /// # Errors
    ///
    /// The store is closed or damaged, or cannot be synced.
    pub fn lend_backup<T>(&self, send: impl FnOnce(LentBackup) -> T) -> Result<T> {
        self.handle.with_files(|store| {
            let (state, environment) = (&store.state, store.state.environment.clone());
            let _compacting = state.exclude_compaction();
            let catalog = BackupPoint::capture(&store.committer, || ())?.catalog;
            Ok(send(LentBackup::new(&state.dir, catalog, environment)))
        })
    }

    /// Keeps the log from the segment `copied` on for the continuous backup with this name, for a limited time and
    /// size. Returns whether the log has that segment. The hold binds only the compactions of this process.
    #[doc(hidden)]
    pub fn hold_log(&self, backup: &str, copied: u64) -> bool {
        self.state().hold_log(backup, SegmentId(copied))
    }
}

impl LentBackup {
    /// A backup of the store in `dir`. All segments in `catalog` must be sealed.
    pub(super) fn new(dir: &Path, catalog: Catalog, environment: Environment) -> Self {
        let segments = HashMap::from_iter(
            catalog
                .segments
                .iter()
                .map(|it| (names::backed_up(it), (dir.join(names::segment(it.id, it.kind)), length_of(it)))),
        );
        let record = BackupRecord { number: 1, taken_ns: environment.clock.wall_ns(), catalog, start: None };
        let position = BackupPosition::of(&record);
        Self { record: record.encode(), segments, environment, position, _pins: None }
    }

    /// Keeps `pins` for as long as the backup exists.
    pub(super) fn keeping(self, pins: impl Debug + Send + Sync + 'static) -> Self {
        Self { _pins: Some(Box::new(pins)), ..self }
    }

    /// The end of the backup.
    #[doc(hidden)]
    pub fn position(&self) -> BackupPosition {
        self.position
    }

    /// The record for [`Backups::receive`](crate::Backups::receive).
    pub fn record(&self) -> &[u8] {
        &self.record
    }

    /// The length of a segment; `None` if the backup has none of that name.
    pub fn length(&self, segment: &str) -> Option<u64> {
        Some(self.segments.get(segment)?.1)
    }

    /// Fills `buffer` from a segment.
    ///
    /// # Errors
    ///
    /// The backup has no such bytes, or they cannot be read.
    pub fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()> {
        let mut read = || {
            let (path, _) = self.segments.get(segment).ok_or(io::ErrorKind::NotFound)?;
            let length = self.environment.disk.open(path, Access::Read)?.read_full_at(buffer, at)?;
            if length < buffer.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
        };
        read().map_err(|e| Error::io("read", Path::new(segment), &e))
    }
}
