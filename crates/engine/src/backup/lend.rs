//! `LentBackup`: the sending side of a backup. It reads the store's own files, so the sender makes no copy.
//!
//! 1. `Store::lend_backup` captures the end of the backup, and keeps compaction from removing files.
//! 2. The sender passes the encoded `manifest` to the receiver, which answers with the parts that it lacks.
//! 3. The sender `read`s these parts, and the receiver writes them into its repository.
//!
//! `BackupSource` lends the files of a store that another process writes. It cannot stop that process's
//! compactions, so it pins each segment instead: it raises a flag that keeps the writer from removing the
//! file.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use super::point::BackupPoint;
use super::receive::{MissingPart, decode_sent};
use super::repository::incarnation_of;
use crate::api::store::Store;
use crate::env::{Access, Environment, uninterrupted};
use crate::error::{Error, Result};
use crate::format::backup::{Manifest, length_of};
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::format::{frame, names};
use crate::log::head::{Flag, Flags};
use crate::numbers::{FrameNumber, SegmentId, Sequence};

/// A backup whose files are still those of the store; see [`Store::lend_backup`].
#[derive(Debug)]
pub struct LentBackup {
    /// The encoded manifest of the backup.
    manifest: Vec<u8>,
    /// The segments, by the names that their files have in a repository.
    segments: HashMap<String, LentSegment>,
    environment: Environment,
    position: BackupPosition,
    /// The pins on the segments, if another process writes the store.
    pins: Option<Flags>,
}

/// The file of a segment in the store. Only its first `length` bytes belong to the backup.
#[derive(Debug)]
struct LentSegment {
    id: SegmentId,
    path: PathBuf,
    length: u64,
}

/// The end of a backup in the log of its store.
#[derive(Clone, Copy, Debug)]
pub struct BackupPosition {
    /// The incarnation of the store: the random id that tells it from its restored copies.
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
    /// The position in the manifest of a lent backup.
    ///
    /// # Errors
    ///
    /// The manifest is invalid, or of a newer version.
    pub fn of_record(manifest: &[u8]) -> Result<Self> {
        decode_sent(manifest).map(|manifest| Self::of(&manifest))
    }

    /// Whether the log has gained nothing but sync markers since `earlier`.
    ///
    /// A continuous backup needs no round for these. Otherwise it would never rest: each round syncs the log
    /// of a server, and the server then writes another marker.
    pub fn has_same_state_as(&self, earlier: &Self) -> bool {
        let Some(added_frames) = self.frame.0.checked_sub(earlier.frame.0) else { return false };
        let Some(added_bytes) = self.length.checked_sub(earlier.length) else { return false };
        let is_same_segment = self.incarnation == earlier.incarnation && self.segment == earlier.segment;
        // A sync marker is a frame header without a body.
        let has_only_headers = added_frames.checked_mul(frame::LENGTH) == Some(added_bytes);
        is_same_segment && self.sequence == earlier.sequence && has_only_headers
    }

    fn of(manifest: &Manifest) -> Self {
        let last_log = manifest.catalog.of_kind(SegmentKind::Log).next_back();
        Self {
            incarnation: incarnation_of(manifest),
            sequence: manifest.catalog.last_sequence,
            segment: last_log.map_or(0, |log| log.id.0),
            length: last_log.map_or(0, length_of),
            frame: manifest.catalog.last_frame,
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
            let _no_compaction = state.exclude_compaction();
            let BackupPoint { catalog, first_unsealed } = BackupPoint::capture(&store.committer, || ())?;
            let lent = LentBackup::new(&state.dir, catalog, environment);
            // The capture has synced the log only if this process writes it.
            if let Some(first_unsealed) = first_unsealed
                && state.lifecycle.is_read_only()
            {
                lent.sync_log(&state.dir, first_unsealed)?;
            }
            Ok(send(lent))
        })
    }

    /// Asks compaction to keep the log from the segment with the id `copied` on, for the continuous backup
    /// with the name `backup`. Returns whether the log still has that segment.
    ///
    /// The hold is limited in time and size, and binds only the compactions of this process.
    #[doc(hidden)]
    pub fn hold_log(&self, backup: &str, copied: u64) -> bool {
        self.state().hold_log(backup, SegmentId(copied))
    }
}

impl LentBackup {
    /// A backup of the store in `dir`. All segments in `catalog` must be sealed: the catalog gives their
    /// lengths, even that of the active segment.
    pub(super) fn new(dir: &Path, catalog: Catalog, environment: Environment) -> Self {
        let segments = HashMap::from_iter(catalog.segments.iter().map(|segment| {
            let path = dir.join(names::segment(segment.id, segment.kind));
            (names::backed_up(segment), LentSegment { id: segment.id, path, length: length_of(segment) })
        }));
        // The number is a placeholder. The receiver replaces it by the next free number of its repository.
        let manifest = Manifest { number: 1, taken_ns: environment.clock.wall_ns(), catalog, start: None };
        let position = BackupPosition::of(&manifest);
        Self { manifest: manifest.encode(), segments, environment, position, pins: None }
    }

    /// Keeps `pins`, which has a pin on each segment, for as long as the backup exists.
    pub(super) fn keeping(self, pins: Flags) -> Self {
        Self { pins: Some(pins), ..self }
    }

    /// Syncs the log that another process has written, so that a power cut takes no commit of this backup
    /// from the store. The writer has synced the segments before `first_unsealed`.
    pub(super) fn sync_log(&self, dir: &Path, first_unsealed: SegmentId) -> Result<()> {
        // Linux reports a failed writeback to every open file. On other systems this sync could consume the
        // error, and so hide it from the writer.
        if !cfg!(target_os = "linux") {
            return Ok(());
        }
        let disk = &self.environment.disk;
        for LentSegment { id, path, .. } in self.segments.values() {
            // Only the file name tells the kind of a lent segment.
            if *id >= first_unsealed && path.ends_with(names::segment(*id, SegmentKind::Log)) {
                let file = disk.open(path, Access::Read).map_err(|e| Error::io("open", path, &e))?;
                file.sync_whole().map_err(|e| Error::io("sync", path, &e))?;
            }
        }
        // The names of the later segments may not be durable yet either.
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

    /// The manifest for [`Backups::receive`](crate::Backups::receive).
    pub fn record(&self) -> &[u8] {
        &self.manifest
    }

    /// The length of a segment; `None` if the backup has none of that name.
    pub fn length(&self, segment: &str) -> Option<u64> {
        Some(self.segments.get(segment)?.length)
    }

    /// Fills `buffer` from the offset `at` of the segment with the name `segment`.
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
