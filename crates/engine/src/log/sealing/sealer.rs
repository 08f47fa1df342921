//! Seals full segments while the writer goes on in the next one, so that a commit without a sync waits for
//! none.
//!
//! The writer creates the next segment, the *successor*, without a sync. It leaves the full segment in the
//! [backlog](super::backlog), a queue. A background task, or the next sync of the log, then seals the full
//! segment:
//!
//! 1. It truncates and syncs the full segment.
//! 2. It syncs the successor and the directory.
//! 3. It writes a catalog that records the end of the full segment, and lists the successor.
//!
//! Until step 3 the successor is [unlisted](super::unlisted). If the disk is slower than the writer, [the
//! throttle](super::throttle) slows the writer down. [`Sealer`] holds the state. The steps are methods of
//! [`LogContext`], which has the directory and the catalog.
//!
//! Invariants: the durable watermark never covers a frame of an unlisted segment, because every sync of the
//! log first seals the segments before it. After a failed sync of any segment, no later one succeeds.
//!
//! Lock order: `is_stopped`, the backlog's lock for syncs, the disk reserve, the catalog. There is one
//! exception: a writer that seals its segment itself syncs while it holds the reserve. It does so only once
//! the backlog is empty.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use super::backlog::Backlog;
use super::compaction_delay::CompactionDelay;
use super::next_file::NextFile;
use super::throttle::Throttle;
use crate::env::lock::RwLock;
use crate::env::{File, Trigger, memory_limit, uninterrupted};
use crate::error::Error;
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::names;
use crate::log::recovery::LogState;
use crate::log::segment::Segment;
use crate::log::writer::{LogContext, WriteFailure};
use crate::numbers::SegmentId;
use crate::planted::{Bug, NewerBug, planted};

/// When a log seals its full segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sealing {
    /// Before the next segment takes a frame. A record log syncs all the time anyway, and the leader of a
    /// shared store may lose its lock whenever it is idle.
    AtOnce,
    /// At the next sync or maintenance, in a store without threads.
    OnDemand,
    /// In a task.
    InBackground,
}

/// A segment that takes no more frames, and that the catalog does not seal yet.
#[derive(Debug)]
pub(in crate::log) struct FullSegment {
    pub(in crate::log) segment: Arc<Segment>,
    pub(in crate::log) file: Arc<dyn File>,
    /// Its length, last frame and last sequence, as the catalog will record them.
    pub(in crate::log) sealed: Sealed,
    /// The state of the log after its last frame.
    pub(in crate::log) state: LogState,
    /// The description of the segment in which the writer has gone on.
    pub(in crate::log) successor: SegmentDescription,
    pub(in crate::log) successor_file: Arc<dyn File>,
}

/// The full segments of a log.
#[derive(Debug)]
pub(crate) struct Sealer {
    pub(in crate::log) sealing: Sealing,
    backlog: Backlog<FullSegment>,
    pub(in crate::log) throttle: Throttle,
    /// The file for the next segment, which a task allocates in advance.
    pub(crate) next_file: NextFile,
    /// Set when the log is being closed. Threads other than the writer hold the read lock while they change
    /// files.
    is_stopped: RwLock<bool>,
    /// Wakes the background task when a segment is full, or when the disk reserve may have to grow.
    pub(crate) is_due: Trigger,
}

impl Sealer {
    /// `segment_bytes` is the usual length of a segment.
    pub(crate) fn new(sealing: Sealing, segment_bytes: u64) -> Self {
        Self {
            sealing,
            backlog: Backlog::new(),
            throttle: Throttle::new(segment_bytes, memory_limit(), sealing),
            next_file: NextFile::default(),
            is_stopped: RwLock::new(false),
            is_due: Trigger::default(),
        }
    }

    pub(in crate::log) fn push(&self, full: FullSegment) {
        self.throttle.add_to_backlog(full.sealed.length);
        self.backlog.push(full);
        self.is_due.fire();
    }

    pub(crate) fn compaction_delay(&self) -> &CompactionDelay {
        &self.throttle.compaction
    }

    /// Runs a sync of the log, unless an earlier one has failed.
    pub(in crate::log) fn sync(
        &self,
        sync: impl FnOnce() -> Result<(), WriteFailure>,
    ) -> Result<(), WriteFailure> {
        self.backlog.sync(sync)
    }

    /// Runs `work`, which changes files beside the writer, and makes [`Self::stop`] wait for it. Once the log
    /// is being closed, returns `None` without running `work`.
    pub(crate) fn unless_stopped<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let is_stopped = self.is_stopped.read().unwrap_or_else(PoisonError::into_inner);
        if *is_stopped { None } else { Some(work()) }
    }

    /// Waits for the work of [`Self::unless_stopped`], and allows no more. The store can then release its
    /// lock.
    pub(crate) fn stop(&self) {
        *self.is_stopped.write().unwrap_or_else(PoisonError::into_inner) = true;
    }
}

impl LogContext {
    /// Seals the full segments before `id`, so that the catalog lists that segment.
    pub(crate) fn seal_before(&self, id: SegmentId) -> Result<(), WriteFailure> {
        self.sealer.backlog.seal_while(|oldest| oldest.segment.id < id, |full| self.seal(full))
    }

    pub(crate) fn seal_full_segments(&self) -> Result<(), WriteFailure> {
        let next_id = SegmentId(self.next_segment.load(Ordering::Relaxed));
        self.seal_before(next_id)
    }

    /// Allocates the file of the next segment, if the writer has asked for it.
    pub(crate) fn prepare_next_file(&self) {
        self.sealer.next_file.prepare(&*self.environment.disk, &self.dir);
    }

    pub(crate) fn cancel_next_file(&self) {
        self.sealer.next_file.cancel(&*self.environment.disk, &self.dir);
    }

    pub(crate) fn has_full_segments(&self) -> bool {
        !self.sealer.backlog.is_empty()
    }

    /// Seals segments until the backlog has space for another one.
    pub(in crate::log) fn limit_backlog(&self) -> Result<(), WriteFailure> {
        self.sealer.backlog.seal_while(|_| self.sealer.throttle.is_backlog_full(), |full| self.seal(full))
    }

    /// Makes the frames in the log segment `segment` and in all earlier ones durable. The writer may go on
    /// meanwhile.
    pub(crate) fn sync_through(&self, segment: &Segment, file: &dyn File) -> Result<(), WriteFailure> {
        self.seal_before(segment.id)?;
        self.sealer.sync(|| file.sync_whole().map_err(|e| fatal("sync", &segment.path, &e)))
    }

    fn seal(&self, full: &FullSegment) -> Result<(), WriteFailure> {
        let clock = &*self.environment.clock;
        self.sealer.throttle.time_seal(clock, full.sealed.length, || {
            self.sync_files(full)?;
            let change = |catalog: &mut Catalog| self.record_seal(catalog, full);
            // A full disk must not prevent the seal, so the new catalog may use the reserve.
            self.reserve.run_with_reserve(|_| self.catalog.update(change))
        })
    }

    /// Steps 1 and 2 of a seal.
    fn sync_files(&self, full: &FullSegment) -> Result<(), WriteFailure> {
        let path = &full.segment.path;
        full.file.trim(full.sealed.length).map_err(|e| fatal("truncate the unwritten end of", path, &e))?;
        if !planted(NewerBug::FullSegmentNotSynced) {
            full.file.sync_whole().map_err(|e| fatal("sync", path, &e))?;
        }
        // The catalog may list only a file that has its name and its header.
        let successor_path = self.dir.join(names::segment(full.successor.id, full.successor.kind));
        full.successor_file.sync_whole().map_err(|e| fatal("sync", &successor_path, &e))?;
        if planted(Bug::NoDirectorySync) {
            return Ok(());
        }
        // This failure only refuses the seal. If it may have lost the name of a file, the store's disk
        // poisons the store by itself.
        uninterrupted(|| self.environment.disk.sync_dir(&self.dir))
            .map_err(|e| WriteFailure::Refused(Error::io("sync the directory", &self.dir, &e)))
    }

    /// The change of the catalog in step 3.
    fn record_seal(&self, catalog: &mut Catalog, full: &FullSegment) {
        let state = &full.state;
        catalog.last_frame = state.last_frame;
        catalog.last_sequence = state.last_sequence;
        catalog.durable_watermark = state.last_frame;
        // A compaction may have recorded later values for these two.
        catalog.time = catalog.time.max(state.time);
        catalog.retention_watermark = catalog.retention_watermark.max(state.retention_watermark);
        catalog.next_segment = SegmentId(self.next_segment.load(Ordering::Relaxed));
        catalog.seal_log(full.sealed, full.successor.clone());
    }
}

fn fatal(action: &str, path: &std::path::Path, cause: &std::io::Error) -> WriteFailure {
    WriteFailure::Fatal(Error::io(action, path, cause))
}
