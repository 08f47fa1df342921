//! `BackupSource`: lends backups of a directory that another process writes, for a continuous backup.
//!
//! Each round of that backup calls `lend`, copies the new bytes, and calls `release_before` once they are
//! durable. `lend` finds the end of the log in one of two ways:
//!
//! - Usually it reads the catalog, and the headers of the frames since its last call (`seal`). That builds no
//!   index.
//! - If the writer was killed, or the store is a replica with values in its record log, it opens the store
//!   (`lend_by_opening`).
//!
//! The source talks to the writer through flags:
//!
//! - A pin (`Flag::Pin`) keeps the writer from removing the file of a segment.
//! - A hold (`Flag::Backup`) asks the writer not to compact the log from a segment on. The writer may
//!   overrule it.
//! - `Flag::Reader` keeps a recovery from moving frames, and `Flag::FrequentBackup` announces that the next
//!   round comes soon.
//!
//! Invariants: a file of a lent backup stays pinned until that backup unpins it or is dropped. The log is
//! held from the end of the last durable round on. Before the first such round, the whole log is held.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::lend::{BackupPosition, LentBackup};
use super::point::BackupPoint;
use super::take::check_outside;
use crate::env::{Access, Permission, is_held_at};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::length_of;
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{UNIT, names};
use crate::log::catalog_file;
use crate::log::create::IfMissing;
use crate::log::frame_reader::{FileSource, FrameReader};
use crate::log::head::{Flag, Flags};
use crate::log::recovery::followed::Observed;
use crate::log::sealing::unlisted;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::open::directory::find_and_hold;
use crate::open::follow::PinnedStore;
use crate::open::observe::observe;
use crate::options::Options;
use crate::state::log_holds::FREQUENT_INTERVAL_MAX;

/// A directory whose log a continuous backup follows.
#[derive(Debug)]
pub struct BackupSource {
    /// The path that the caller has named. After a move of the store it leads elsewhere.
    path: PathBuf,
    /// The directory that was opened. The disk of `options` resolves this path to it even after a move.
    dir: PathBuf,
    options: Options,
    /// The flags that last as long as this source. Each lent backup has flags of its own for its pins.
    flags: Flags,
    /// The segments in which the last durable round may have ended. Each has a hold.
    held: BTreeSet<SegmentId>,
    /// The end of the last lent backup. Its segment has a hold too, because the writer may have overruled the
    /// older holds.
    lent: Option<BackupPosition>,
    /// Where the last call stopped reading frame headers, so that the next call can go on there.
    tail: Option<Tail>,
}

/// The part of the active segment that has been read.
#[derive(Clone, Copy, Debug)]
struct Tail {
    segment: SegmentId,
    /// The epoch of the store at that time, which grows at each open for writing. After a change of the
    /// epoch, the segment is read from its start.
    epoch: u32,
    /// The offset, the frame and the commit at which the part ends.
    end: Sealed,
    /// The store time of the last frame.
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
        let (dir, mut options) = find_and_hold(dir, options, IfMissing::Fail)?;
        options.shared = false;
        check_outside(&*options.environment.disk, &dir, to)?;
        let flags = open_flags(&dir, &options)?;
        // The backup may have frames that the writer has not synced, so a recovery must leave them in their
        // place.
        flags.raise(Flag::Reader)?;
        // An earlier run of this backup may have stopped anywhere in the log, so every log segment gets a
        // hold.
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
    /// The store is gone or damaged, or its writer admits no readers. [`ErrorKind::StoreNotFound`] if the
    /// path leads to another directory now; a new source follows that one.
    pub fn lend(&mut self) -> Result<LentBackup> {
        self.check_in_place()?;
        // The log from this segment on may not be durable. Read this before `observe` reads the catalog:
        // afterwards, the writer may have sealed a segment that `observe` has found unsealed.
        let first_unsealed = unlisted::first_unsealed(&*self.options.environment.disk, &self.dir)?;
        let (observed, pins) = self.observe()?;
        let Observed { mut catalog, frame: published_frame, .. } = observed;
        // The last frame is known if a writer has published it, or has closed the store.
        let last_frame = published_frame.or(catalog.closed.then_some(catalog.last_frame));
        let lent = match last_frame {
            Some(last) if !lacks_linked_lengths(&catalog) => {
                self.seal(&mut catalog, first_unsealed, last)?;
                LentBackup::new(&self.dir, catalog, self.options.environment.clone()).keeping(pins)
            }
            Some(_) | None => self.lend_by_opening()?,
        };
        let position = lent.position();
        // The hold on the new end is raised before the hold on the former end is lowered.
        self.flags.raise(Flag::Backup(SegmentId(position.segment)))?;
        let has_changed = self.lent.is_none_or(|earlier| !position.has_same_state_as(&earlier));
        if has_changed {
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
        let last_segment = SegmentId(copied.segment);
        self.flags.raise(Flag::Backup(last_segment))?;
        let formerly_held = std::mem::replace(&mut self.held, BTreeSet::from([last_segment]));
        for segment in formerly_held {
            self.lower_unless_needed(segment)?;
        }
        Ok(())
    }

    /// Tells the writer whether the next round comes soon. If so, a compaction that a user requests waits for
    /// that round. `interval` is the time between rounds, or `None` while they fail.
    #[doc(hidden)]
    pub fn announce_interval(&self, interval: Option<Duration>) -> Result<()> {
        if interval.is_some_and(|interval| interval <= FREQUENT_INTERVAL_MAX) {
            self.flags.raise(Flag::FrequentBackup)
        } else {
            self.flags.lower(Flag::FrequentBackup)
        }
    }

    /// Fails if `path` no longer leads to the directory that was opened.
    fn check_in_place(&self) -> Result<()> {
        let is_in_place = is_held_at(&*self.options.environment.disk, &self.dir, &self.path);
        if is_in_place.map_err(|e| Error::io("look at", &self.path, &e))? {
            return Ok(());
        }
        let text =
            format!("the store that was at {} has been moved, removed or replaced", self.path.display());
        Err(Error::new(ErrorKind::StoreNotFound, text))
    }

    /// Ends the hold on `segment`, unless the last durable round or the last lent backup may end there.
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
        // The observation has kept the writer from changing the active segment. The backup needs only the
        // pins.
        pins.lower(Flag::Scanning)?;
        let log = observation.log.ok_or_else(|| {
            let text = format!("{} has no catalog; was the store removed?", self.dir.display());
            Error::new(ErrorKind::StoreNotFound, text)
        })?;
        Ok((log, pins))
    }

    /// Opens the store to lend a backup. Only recovery can tell where the log of a killed writer ends, and
    /// where the linked segments of a replica end.
    fn lend_by_opening(&self) -> Result<LentBackup> {
        let pinned = PinnedStore::open(&self.dir, &self.options)?;
        let mut catalog = BackupPoint::capture(&pinned.store.committer, || ())?.catalog;
        // The capture has recorded the present time. But a new writer may already have made commits that this
        // backup lacks, so the backup claims only the time of the log that it has read.
        catalog.time = pinned.log.time;
        let pins = open_flags(&self.dir, &self.options)?;
        // The open store would keep all files until it is dropped. So the backup gets pins of its own, which
        // it can end one by one.
        for segment in &catalog.segments {
            pins.raise(Flag::Pin(segment.id))?;
        }
        Ok(LentBackup::new(&self.dir, catalog, self.options.environment.clone()).keeping(pins))
    }

    /// Changes `catalog` to that of a store that was closed after the frame `last_visible`. For that, it
    /// reads the frame headers of each log segment whose end is not fully known.
    fn seal(
        &mut self,
        catalog: &mut Catalog,
        first_unsealed: SegmentId,
        last_visible: FrameNumber,
    ) -> Result<()> {
        for log in catalog.segments.iter_mut().filter(|segment| segment.kind == SegmentKind::Log) {
            let last_frame = match log.sealed {
                // The active segment.
                None => last_visible,
                // A full segment that the catalog on disk does not seal yet. The observation has taken its
                // last frame from the header of the next segment, and does not know its last commit.
                Some(sealed) if log.id >= first_unsealed && sealed.last_sequence == Sequence(0) => {
                    sealed.last_frame
                }
                Some(_) => continue,
            };
            let tail = self.read_tail(log, catalog.epoch, last_frame)?;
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

    /// Reads the frame headers of `log` up to the frame `last`. It goes on from `self.tail` if it can.
    fn read_tail(&self, log: &SegmentDescription, epoch: u32, last: FrameNumber) -> Result<Tail> {
        let empty = Sealed {
            length: segment_header::LENGTH,
            last_frame: FrameNumber(log.first_frame.0 - 1),
            last_sequence: Sequence(0),
        };
        let can_resume =
            |tail: &Tail| tail.segment == log.id && tail.epoch == epoch && tail.end.last_frame <= last;
        let mut tail = match self.tail {
            Some(tail) if can_resume(&tail) => tail,
            _ => Tail { segment: log.id, epoch, end: empty, time: Timestamp(0) },
        };
        let path = self.dir.join(names::segment(log.id, log.kind));
        let io = |e| Error::io("read", &path, &e);
        let file = self.options.environment.disk.open(&path, Access::Read).map_err(io)?;
        let source = FileSource::new(&*file, None);
        let end = file.length().map_err(io)?;
        // Only headers are read, so the alignment of values does not matter.
        let mut frames = FrameReader { source, kind: log.kind, nonce: log.nonce, alignment: UNIT, end };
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

/// Whether the catalog does not tell where a linked segment ends. Such a segment is a file of a record log
/// with values of the store. A store lists it while it has only a header, and never records a later length.
/// Only a restore writes the real length.
fn lacks_linked_lengths(catalog: &Catalog) -> bool {
    catalog.of_kind(SegmentKind::Linked).any(|linked| length_of(linked) == segment_header::LENGTH)
}

fn open_flags(dir: &Path, options: &Options) -> Result<Flags> {
    Flags::open(&*options.environment.disk, dir, Permission::Read)?.ok_or_else(|| {
        let text = format!(
            "a backup cannot follow {}; that needs Linux or macOS, and a local file system. Serve the store, \
             and follow the server",
            dir.display()
        );
        Error::new(ErrorKind::InvalidInput, text)
    })
}
