//! The methods of `Store` that run maintenance on request: compaction, checkpoints and verification. The
//! function `verify` also checks a store that is not open.
//!
//! These methods only pass the work on. In a shared store, only the leader changes the files.
//! `Handle::command` runs a command in that process. `Handle::route` tells whether that process is this one,
//! which matters for work with a progress callback.

use std::path::Path;

use pentad_core::reports::{CompactReport, VerifyReport};

use super::handle::Route;
use super::store::Store;
use crate::check::locked_store::LockedStore;
use crate::compression::Compression;
use crate::env::Permission;
use crate::error::Result;
use crate::log::head::Flags;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::Sequence;
use crate::open::follow::PinnedStore;
use crate::open::verify::verify_closed;
use crate::options::{Options, Retention, Warning};
use crate::processes::request::Command;
use crate::progress::{Answer, Progress};

const HELD_FOR_BACKUP: &str = "a continuous backup keeps the log that it has not copied yet, with its deleted entries; try \
    again after its next round";
const HELD_FOR_FEED: &str = "a feed has not acknowledged changes from before the store was opened, and needs their previous \
    values; run its consumer, or drop the feed";

/// # Maintenance
impl Store {
    /// Rewrites the live entries of old segments in key order, and removes those segments. Segments with
    /// retained commits stay until [`Store::prune`] drops the commits, or [`Retention::Automatic`] gives up a bulk
    /// load. Reads and writes continue meanwhile. Compaction needs free space for a copy of the live data. If the disk
    /// has less, it works in steps of about one segment, and rewrites only as much as frees space.
    ///
    /// It waits up to half a minute for a continuous backup to copy the end of those segments.
    /// [`CompactReport::held_back_segments`] counts the segments that the backup still keeps, and the store
    /// [warns](Options::on_warning) of them. It does the same for a feed that still needs commits from before the open.
    ///
    /// # Errors
    ///
    /// When the disk fails, or has no space for the next step. The finished steps stay, and no entry changes.
    pub fn compact(&self) -> Result<CompactReport> {
        self.compact_with(&mut |_| ())
    }

    /// [`Store::compact`], with reports to `progress`: the bytes written, and the bytes that it expects to
    /// write. In a [shared](crate::Options::shared) store, only the leader gets reports.
    ///
    /// # Errors
    ///
    /// As [`Store::compact`]; [`ErrorKind::Cancelled`](crate::ErrorKind::Cancelled) when `progress` returned
    /// [`ControlFlow::Break`](std::ops::ControlFlow::Break), and then no entry has moved.
    pub fn compact_with<A: Answer>(&self, progress: &mut dyn FnMut(Progress) -> A) -> Result<CompactReport> {
        let report = self.route_compaction(progress)?;
        if report.damaged_segments == 0 && report.held_back_segments > 0 {
            let state = self.state();
            let reason = if state.waits_for_history() { HELD_FOR_FEED } else { HELD_FOR_BACKUP };
            let text = format!("the compaction of {} is incomplete: {reason}", state.dir.display());
            state.options.warn(Warning::HeldLog, &text);
        }
        Ok(report)
    }

    /// Compacts in this process if it writes the store. Otherwise asks the leader, and reports no progress.
    fn route_compaction<A: Answer>(&self, progress: &mut dyn FnMut(Progress) -> A) -> Result<CompactReport> {
        // The empty list says that this work commits no batch. The permit lets this process change files.
        let Route::Local(store, _permit) = self.handle.route(&[])? else {
            return self.handle.command(&Command::Compact);
        };
        // The compaction reports its progress through the rate limiter.
        let mut report_progress = |done| progress(done).flow();
        let limiter = RateLimiter::with_progress(&store.state, &mut report_progress);
        store.state.lifecycle.poison_on_panic("compacting", || store.maintenance.compact(&limiter))
    }

    /// For tools that have filled a new store up to the commit `last`: compacts the store if compression
    /// dictionaries would shrink it.
    ///
    /// A compaction skips the segments with retained commits, so this first prunes the commits up to `last`.
    /// It prunes nothing if the store has a retention of its own, or later commits.
    #[doc(hidden)]
    pub fn compress_load<A: Answer>(
        &self,
        last: Sequence,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<()> {
        if !self.handle.current().maintenance.would_shrink()? {
            return Ok(());
        }
        if self.retention() == Retention::Automatic && self.sequence() == last {
            self.prune(last.next())?;
        }
        self.compact_with(progress).map(drop)
    }

    /// The compression that the options state, or else the one that the store has recorded.
    pub fn compression(&self) -> Compression {
        self.state().compression
    }

    /// Writes a checkpoint of the indexes now, so that the next open reads only later frames. The store also
    /// does this by itself, as [`Options::checkpoint_bytes`](crate::Options::checkpoint_bytes) says. Reads
    /// and writes continue meanwhile.
    ///
    /// # Errors
    ///
    /// When the disk is full or fails. The store and the previous checkpoint are then unchanged.
    pub fn checkpoint(&self) -> Result<()> {
        self.handle.command(&Command::Checkpoint).map(drop)
    }

    /// Reads the whole store and verifies its checksums. Reads and writes continue meanwhile; compaction
    /// waits. `progress` can stop the work with [`ControlFlow::Break`](std::ops::ControlFlow::Break).
    ///
    /// If the files are sound, it compares both indexes with the log. A store whose indexes are wrong then fails
    /// all calls, so that no compaction relies on them. The report names the remedy.
    ///
    /// # Errors
    ///
    /// When a file cannot be read at all; damage that is found is in the report.
    /// [`ErrorKind::Cancelled`](crate::ErrorKind::Cancelled) when `progress` stopped the work.
    pub fn verify<A: Answer>(&self, progress: &mut dyn FnMut(Progress) -> A) -> Result<VerifyReport> {
        self.handle.with_files(|store| store.verify(&mut |done| progress(done).flow()))
    }

    /// Does the work of the background threads on the calling thread, for stores that run without threads:
    /// records how far the log is durable and which entries have expired, compacts if most of the sealed log
    /// is dead, sorts cold segments, writes a checkpoint, and scrubs a segment if one is due.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn maintain(&self) -> Result<()> {
        self.handle.command(&Command::Maintain).map(drop)
    }

    /// Does the work of [`Store::maintain`] as the threads do it while writes keep arriving. For crash tests.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn maintain_while_busy(&self) -> Result<()> {
        let Route::Local(store, _permit) = self.handle.route(&[])? else { return self.maintain() };
        store.maintenance.maintain(crate::maintenance::compaction::GarbageLimit::Busy)
    }
}

/// Verifies the store at `path` like [`Store::verify`], which also works if the store refuses to open. Changes
/// nothing. Beside a writer, it opens the store for reading. Otherwise it keeps writers out.
///
/// # Errors
///
/// - [`ErrorKind::StoreNotFound`](crate::ErrorKind::StoreNotFound), [`ErrorKind::NotAStore`](crate::ErrorKind::NotAStore).
/// - [`ErrorKind::Locked`](crate::ErrorKind::Locked) while a writer that admits no readers has the store open.
/// - [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when both copies of the catalog are unreadable, so that nothing else can be
///   checked.
/// - [`ErrorKind::Cancelled`](crate::ErrorKind::Cancelled) when `progress` returned [`ControlFlow::Break`](std::ops::ControlFlow::Break).
pub fn verify<A: Answer>(
    path: &Path,
    options: &Options,
    progress: &mut dyn FnMut(Progress) -> A,
) -> Result<VerifyReport> {
    let mut report_progress = |done| progress(done).flow();
    // With the whole history, an open would ignore the checkpoint, so its indexes would not be verified.
    let options = &options.clone().whole_history(false);
    // `while_locked` repeats the attempt while the store is locked, up to the timeout of the options.
    options.while_locked(|| {
        // This opens the directory, and takes no lock yet.
        let (dir, options) = LockedStore::hold(path, options)?;
        // The flags show whether a writer that admits readers has the store open.
        if let Some(flags) = Flags::open(&*options.environment.disk, &dir, Permission::Read)?
            && flags.has_writer()?
        {
            // The pins of this open keep the writer from removing segments during the check.
            return PinnedStore::open(&dir, &options)?.store.verify(&mut report_progress);
        }
        verify_closed(LockedStore::lock(dir, options)?, &mut report_progress)
    })
}
