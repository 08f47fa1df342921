//! `BackupSource`: lends backups of a directory that another process writes, for a continuous backup.
//!
//! It usually builds no index. It reads the catalog, and the headers of the frames since its last call.
//!
//! Invariants: a file of a lent backup stays pinned until that backup unpins it or is dropped. The log is held from
//! the last durable round on; before the first one, all of it is.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::lend::{BackupPosition, LentBackup};
use super::point::BackupPoint;
use super::take::check_outside;
use crate::env::{Access, is_held_at};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::length_of;
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{UNIT, names};
use crate::log::catalog_file;
use crate::log::frame_reader::{FileSource, FrameReader};
use crate::log::head::{Flag, Flags};
use crate::log::recovery::followed::Observed;
use crate::log::sealing::unlisted;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::open::follow::PinnedStore;
use crate::open::load::find_and_hold;
use crate::open::observe::observe;
use crate::options::Options;
use crate::state::log_holds::FREQUENT_INTERVAL_MAX;

/// A directory whose log a continuous backup follows.
#[derive(Debug)]
pub struct BackupSource {
    /// The path that the caller has named. Unlike `dir`, it does not follow a move.
    path: PathBuf,
    dir: PathBuf,
    options: Options,
    flags: Flags,
    /// The segments in which the last durable round may have ended. The writer is asked not to compact them.
    held: BTreeSet<SegmentId>,
    /// The end of the last lent backup. It has a hold of its own, because the writer may have overruled the others.
    lent: Option<BackupPosition>,
    tail: Option<Tail>,
}

/// The part of the active segment that has been read.
#[derive(Clone, Copy, Debug)]
struct Tail {
    segment: SegmentId,
    epoch: u32,
    end: Sealed,
    time: Timestamp,
}

impl BackupSource {
    /// Follows the store in `dir` for the backups in `to`.
    ///
    /// # Errors
    ///
    /// There is no store, `to` is inside it, or processes cannot share a store on this system.
    pub fn open(dir: &Path, to: &Path, options: &Options) -> Result<Self> {
        let path = std::path::absolute(dir).map_err(|e| Error::io("resolve", dir, &e))?;
        let (dir, mut options) = find_and_hold(dir, options, false)?;
        options.shared = false;
        check_outside(&*options.environment.disk, &dir, to)?;
        let flags = open_flags(&dir, &options)?;
        // The backup may have frames that the writer has not synced, so a recovery must leave them in their place.
        flags.raise(Flag::Reader)?;
        // An earlier command may have stopped anywhere in the log.
        let catalog = catalog_file::load(&*options.environment.disk, &dir)?.catalog;
        let logs = catalog.iter().flat_map(|catalog| catalog.of_kind(SegmentKind::Log));
        let held: BTreeSet<SegmentId> = logs.map(|log| log.id).collect();
        for segment in &held {
            flags.raise(Flag::Backup(*segment))?;
        }
        Ok(Self { path, dir, options, flags, held, lent: None, tail: None })
    }

    /// A backup with every visible commit.
    ///
    /// # Errors
    ///
    /// The store is gone or damaged, or its writer admits no readers. [`ErrorKind::StoreNotFound`] if the path leads
    /// to another directory now; a new source follows that one.
    pub fn lend(&mut self) -> Result<LentBackup> {
        self.check_in_place()?;
        // Read first, because the writer may seal a segment that the observation has found unsealed.
        let first_unsealed = unlisted::first_unsealed(&*self.options.environment.disk, &self.dir)?;
        let (observed, pins) = self.observe()?;
        let Observed { mut catalog, frame, .. } = observed;
        // The last frame is known if a writer has published it, or has closed the store.
        let last_frame = frame.or(catalog.closed.then_some(catalog.last_frame));
        let lent = match last_frame {
            Some(last) if !lacks_linked_lengths(&catalog) => {
                self.seal(&mut catalog, first_unsealed, last)?;
                LentBackup::new(&self.dir, catalog, self.options.environment.clone()).keeping(pins)
            }
            Some(_) | None => self.lend_by_opening()?,
        };
        let position = lent.position();
        self.flags.raise(Flag::Backup(SegmentId(position.segment)))?;
        if self.lent.is_none_or(|earlier| !position.has_same_state_as(&earlier)) {
            lent.sync_log(&self.dir, first_unsealed)?;
        }
        if let Some(earlier) = self.lent.replace(position) {
            self.lower_unless_needed(SegmentId(earlier.segment))?;
        }
        Ok(lent)
    }

    /// Lets the writer compact the log before the last segment of a backup that is durable.
    ///
    /// # Errors
    ///
    /// The system refuses a lock.
    pub fn release_before(&mut self, copied: BackupPosition) -> Result<()> {
        let segment = SegmentId(copied.segment);
        self.flags.raise(Flag::Backup(segment))?;
        let earlier = std::mem::replace(&mut self.held, BTreeSet::from([segment]));
        for segment in earlier {
            self.lower_unless_needed(segment)?;
        }
        Ok(())
    }

    /// Tells the writer the time between rounds, or `None` while they fail. A requested compaction waits for a round
    /// that comes soon.
    #[doc(hidden)]
    pub fn announce_interval(&self, interval: Option<Duration>) -> Result<()> {
        if interval.is_some_and(|interval| interval <= FREQUENT_INTERVAL_MAX) {
            self.flags.raise(Flag::FrequentBackup)
        } else {
            self.flags.lower(Flag::FrequentBackup)
        }
    }

    fn check_in_place(&self) -> Result<()> {
        let is_in_place = is_held_at(&*self.options.environment.disk, &self.dir, &self.path);
        if is_in_place.map_err(|e| Error::io("look at", &self.path, &e))? {
            return Ok(());
        }
        let text =
            format!("the store that was at {} has been moved, removed or replaced", self.path.display());
        Err(Error::new(ErrorKind::StoreNotFound, text))
    }

    fn lower_unless_needed(&self, segment: SegmentId) -> Result<()> {
        if self.held.contains(&segment) || self.lent.is_some_and(|lent| lent.segment == segment.0) {
            return Ok(());
        }
        self.flags.lower(Flag::Backup(segment))
    }

    /// A catalog with all segments to which the visible frames refer, and the flags that pin them.
    fn observe(&self) -> Result<(Observed, Flags)> {
        let pins = open_flags(&self.dir, &self.options)?;
        let observation = observe(&pins, &self.options)?;
        pins.lower(Flag::Scanning)?;
        let log = observation.log.ok_or_else(|| {
            let text = format!("{} has no catalog; was the store removed?", self.dir.display());
            Error::new(ErrorKind::StoreNotFound, text)
        })?;
        Ok((log, pins))
    }

    /// Opens the store to lend a backup. Only recovery can tell where the log of a killed writer ends, and where the
    /// linked segments of a replica end.
    fn lend_by_opening(&self) -> Result<LentBackup> {
        let pinned = PinnedStore::open(&self.dir, &self.options)?;
        let mut catalog = BackupPoint::capture(&pinned.store.committer, || ())?.catalog;
        // The capture has the present time, but a new writer may already have commits before it.
        catalog.time = pinned.log.time;
        // The open store would keep all files, so the backup takes over its pins.
        let pins = open_flags(&self.dir, &self.options)?;
        for segment in &catalog.segments {
            pins.raise(Flag::Pin(segment.id))?;
        }
        Ok(LentBackup::new(&self.dir, catalog, self.options.environment.clone()).keeping(pins))
    }

    /// Makes `catalog` that of a store that was closed after the frame `last`.
    fn seal(&mut self, catalog: &mut Catalog, first_unsealed: SegmentId, last: FrameNumber) -> Result<()> {
        for log in catalog.segments.iter_mut().filter(|segment| segment.kind == SegmentKind::Log) {
            let last = match log.sealed {
                None => last,
                // The observation has taken its end from the header of an unlisted segment.
                Some(sealed) if log.id >= first_unsealed && sealed.last_sequence == Sequence(0) => {
                    sealed.last_frame
                }
                Some(_) => continue,
            };
            let tail = self.read_tail(log, catalog.epoch, last)?;
            self.tail = Some(tail);
            log.sealed = Some(tail.end);
            catalog.last_frame = tail.end.last_frame;
            catalog.last_sequence = catalog.last_sequence.max(tail.end.last_sequence);
            catalog.time = catalog.time.max(tail.time);
        }
        catalog.durable_watermark = catalog.last_frame;
        catalog.closed = true;
        catalog.active_end = 0;
        Ok(())
    }

    fn read_tail(&self, active: &SegmentRecord, epoch: u32, last: FrameNumber) -> Result<Tail> {
        let empty = Sealed {
            length: segment_header::LENGTH,
            last_frame: FrameNumber(active.first_frame.0 - 1),
            last_sequence: Sequence(0),
        };
        let known = self
            .tail
            .filter(|tail| tail.segment == active.id && tail.epoch == epoch && tail.end.last_frame <= last);
        let mut tail = known.unwrap_or(Tail { segment: active.id, epoch, end: empty, time: Timestamp(0) });
        let path = self.dir.join(names::segment(active.id, active.kind));
        let io = |e| Error::io("read", &path, &e);
        let file = self.options.environment.disk.open(&path, Access::Read).map_err(io)?;
        let source = FileSource::new(&*file, None);
        let end = file.length().map_err(io)?;
        // The alignment matters only for entries.
        let mut frames = FrameReader { source, kind: active.kind, nonce: active.nonce, alignment: UNIT, end };
        while tail.end.last_frame < last {
            let header = frames.header(tail.end.length).map_err(io)?.map(|(header, _)| header);
            let Some(header) = header.filter(|header| header.number == tail.end.last_frame.next()) else {
                return Err(Error::damaged(&path, tail.end.length, "an acknowledged frame cannot be read"));
            };
            tail.end.length += header.frame_length();
            tail.end.last_frame = header.number;
            tail.end.last_sequence = tail.end.last_sequence.max(header.sequence);
            tail.time = header.time;
        }
        Ok(tail)
    }
}

/// A store lists a linked segment before its first value, and never records a later length. A restore does.
fn lacks_linked_lengths(catalog: &Catalog) -> bool {
    catalog.of_kind(SegmentKind::Linked).any(|linked| length_of(linked) == segment_header::LENGTH)
}

fn open_flags(dir: &Path, options: &Options) -> Result<Flags> {
    Flags::open(&*options.environment.disk, dir, false)?.ok_or_else(|| {
        let text = format!(
            "a backup cannot follow {}; that needs Linux or macOS, and a local file system. Serve the store, \
             and follow the server",
            dir.display()
        );
        Error::new(ErrorKind::InvalidInput, text)
    })
}
