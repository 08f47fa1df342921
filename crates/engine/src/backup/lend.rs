//! Lends the files of a backup to a sender, without a copy. `receive` is the other end.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use super::point::BackupPoint;
use super::receive::{MissingPart, decode_sent};
use super::repository::incarnation_of;
use crate::api::store::Store;
use crate::env::{Access, Environment, uninterrupted};
use crate::error::{Error, Result};
use crate::format::backup::{BackupRecord, length_of};
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::format::{frame, names};
use crate::log::head::{Flag, Flags};
use crate::numbers::{FrameNumber, SegmentId, Sequence};

/// A backup whose files are still those of the store; see [`Store::lend_backup`].
#[derive(Debug)]
pub struct LentBackup {
    record: Vec<u8>,
    /// By their names in a backup.
    segments: HashMap<String, LentSegment>,
    environment: Environment,
    position: BackupPosition,
    /// Keeps another process from removing the files.
    pins: Option<Flags>,
}

#[derive(Debug)]
struct LentSegment {
    id: SegmentId,
    path: PathBuf,
    length: u64,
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
        let Some(frames) = self.frame.0.checked_sub(earlier.frame.0) else { return false };
        let Some(bytes) = self.length.checked_sub(earlier.length) else { return false };
        // A sync marker is a frame header without a body.
        let has_only_headers = frames.checked_mul(frame::LENGTH) == Some(bytes);
        self.incarnation == earlier.incarnation
            && self.segment == earlier.segment
            && self.sequence == earlier.sequence
            && has_only_headers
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
            let state = &store.state;
            let environment = state.environment.clone();
            let _compacting = state.exclude_compaction();
            let BackupPoint { catalog, first_unsealed } = BackupPoint::capture(&store.committer, || ())?;
            let lent = LentBackup::new(&state.dir, catalog, environment);
            if let Some(first_unsealed) = first_unsealed
                && state.lifecycle.is_read_only()
            {
                lent.sync_log(&state.dir, first_unsealed)?;
            }
            Ok(send(lent))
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
        let segments = HashMap::from_iter(catalog.segments.iter().map(|segment| {
            let path = dir.join(names::segment(segment.id, segment.kind));
            (names::backed_up(segment), LentSegment { id: segment.id, path, length: length_of(segment) })
        }));
        let record = BackupRecord { number: 1, taken_ns: environment.clock.wall_ns(), catalog, start: None };
        let position = BackupPosition::of(&record);
        Self { record: record.encode(), segments, environment, position, pins: None }
    }

    /// Keeps `pins`, which has a pin on each segment, for as long as the backup exists.
    pub(super) fn keeping(self, pins: Flags) -> Self {
        Self { pins: Some(pins), ..self }
    }

    /// Syncs the log that another process has written, so that a power cut takes no commit of this backup from the
    /// store. The writer has synced the segments before `first_unsealed`.
    pub(super) fn sync_log(&self, dir: &Path, first_unsealed: SegmentId) -> Result<()> {
        // Linux reports a failed writeback to every open file. Elsewhere this sync could hide it from the writer.
        if !cfg!(target_os = "linux") {
            return Ok(());
        }
        let disk = &self.environment.disk;
        let is_log = |path: &Path, id| path.ends_with(names::segment(id, SegmentKind::Log));
        for LentSegment { id, path, .. } in self.segments.values() {
            if *id >= first_unsealed && is_log(path, *id) {
                let file = disk.open(path, Access::Read).map_err(|e| Error::io("open", path, &e))?;
                file.sync_whole().map_err(|e| Error::io("sync", path, &e))?;
            }
        }
        if self.position.segment > first_unsealed.0 {
            uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))?;
        }
        Ok(())
    }

    /// Lets the writer in another process remove the file of a segment. It must not be read afterwards.
    ///
    /// # Errors
    ///
    /// The system refuses to end a lock.
    #[doc(hidden)]
    pub fn unpin(&self, segment: &str) -> Result<()> {
        match (&self.pins, self.segments.get(segment)) {
            (Some(pins), Some(segment)) => pins.lower(Flag::Pin(segment.id)),
            _ => Ok(()),
        }
    }

    /// [Unpins](Self::unpin) all segments but those of `parts`.
    ///
    /// # Errors
    ///
    /// As [`Self::unpin`].
    #[doc(hidden)]
    pub fn unpin_except(&self, parts: &[MissingPart]) -> Result<()> {
        let needed: HashSet<&String> = parts.iter().map(|part| &part.name).collect();
        for name in self.segments.keys().filter(|name| !needed.contains(name)) {
            self.unpin(name)?;
        }
        Ok(())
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
        Some(self.segments.get(segment)?.length)
    }

    /// Fills `buffer` from a segment.
    ///
    /// # Errors
    ///
    /// The backup has no such bytes, or they cannot be read.
    pub fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()> {
        let mut read = || {
            let path = &self.segments.get(segment).ok_or(io::ErrorKind::NotFound)?.path;
            let length = self.environment.disk.open(path, Access::Read)?.read_full_at(buffer, at)?;
            if length < buffer.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
        };
        read().map_err(|e| Error::io("read", Path::new(segment), &e))
    }
}
