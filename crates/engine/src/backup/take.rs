//! Takes backups of an open store.
//!
//! Order: capture the backup point, write the files, sync their directory, write the record, sync its
//! directory. Commits continue meanwhile. Compaction waits, because it removes files.

use std::path::Path;

use super::point::BackupPoint;
use super::report::BackupReport;
use super::repository::{Backups, info};
use super::transfer::{Linkable, Sharing, Transfer};
use crate::api::store::Store;
use crate::env::{Disk, LockMode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupRecord, Owner, length_of};
use crate::format::catalog::SegmentRecord;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::log::catalog_file::write_file;
use crate::planted::{Bug, planted};
use crate::processes::request::Command;
use crate::progress::{Answer, OnProgress, Progress};
use crate::state::store_state::StoreState;
use crate::write::committer::Committer;

/// # Backups
impl Store {
    /// Takes a backup into the directory `to`, which is created if it is missing. If it has earlier backups
    /// of the same store, only new data is added. The backup contains every commit that was visible at the
    /// call, and none partially. It is durable when this returns. Writes continue meanwhile; compaction
    /// waits.
    ///
    /// If `to` is on the same file system as the store, sealed files are linked and not copied. Such a backup
    /// survives the loss of the store's directory, but not the loss of the disk.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: `to` is inside the store, or has the backups of another store.
    /// - [`ErrorKind::NotAStore`]: `to` has something else.
    /// - [`ErrorKind::Locked`]: another process uses `to`.
    /// - [`ErrorKind::Damaged`]: the store was opened with
    ///   [`Options::open_damaged`](crate::Options::open_damaged).
    /// - [`ErrorKind::Cancelled`]: `progress` returned [`ControlFlow::Break`](std::ops::ControlFlow::Break).
    /// - Any error that prevents a read or write.
    ///
    /// There is no new backup then, and earlier ones are unchanged.
    pub fn backup<A: Answer>(
        &self,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<BackupReport> {
        self.backup_noting(to, || (), progress)
    }
}

/// # Snapshots for replicas
impl Store {
    /// Seals the active segment, so that a backup on the same file system can link it instead of copying it.
    /// A segment of at most 64 KiB stays active, so that repeated calls take no space. On a full disk this
    /// uses the reserve.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn seal_segment(&self) -> Result<()> {
        self.writable()?.command(&Command::SealSegment).map(drop)
    }

    /// For a node on a full disk: keeps a part of the reserve free until the result is dropped, so that a snapshot
    /// fits. Puts are refused meanwhile.
    #[doc(hidden)]
    pub fn lend_reserve(&self) -> Result<Box<dyn Send>> {
        self.handle.with_files(|store| {
            store.state.lifecycle.check_writable()?;
            Ok(Box::new(store.state.log.reserve.lend()?) as Box<dyn Send>)
        })
    }

    /// [`Store::backup`], but calls `note` at the moment of the backup, between two commits. The system
    /// entries that `note` reads are therefore those in the backup. Commits wait for `note`, so it must be
    /// short and must not write to the store. It is not called if the backup fails earlier. The commits of
    /// another process do not wait.
    ///
    /// # Errors
    ///
    /// As [`Store::backup`].
    pub fn backup_noting<A: Answer>(
        &self,
        to: impl AsRef<Path>,
        note: impl FnOnce(),
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<BackupReport> {
        self.handle.with_files(|store| {
            // Not the store's own disk, because a failed sync of a directory elsewhere must not poison the store.
            let backups = open_outside(&store.state, to.as_ref())?;
            let _lock = backups.lock(LockMode::Exclusive)?;
            let mut flow = |done| progress(done).flow();
            take(&store.committer, &backups, note, &mut flow)
        })
    }
}

/// The repository at `to`, which must be outside the store.
fn open_outside(state: &StoreState, to: &Path) -> Result<Backups> {
    check_outside(&*state.options.environment.disk, &state.dir, to)?;
    Backups::open_or_create(to, Owner::Store(state.log.identity.store_id), &state.options)
}

/// Fails if `to` is inside the store in `dir`.
pub(super) fn check_outside(disk: &dyn Disk, dir: &Path, to: &Path) -> Result<()> {
    let mut around = Some(to);
    while let Some(path) = around {
        let here = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        if disk.kind(here).map_err(|e| Error::io("look at", here, &e))?.is_some() {
            if disk.canonicalize(here).map_err(|e| Error::io("resolve", here, &e))?.starts_with(dir) {
                let text = format!("{} is inside the store; backups go elsewhere", to.display());
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            break;
        }
        around = path.parent();
    }
    Ok(())
}

fn take(
    committer: &Committer,
    backups: &Backups,
    note: impl FnOnce(),
    progress: &mut OnProgress<'_>,
) -> Result<BackupReport> {
    let _compacting = committer.state.exclude_compaction();
    let number = backups.next_number()?;
    let BackupPoint { catalog, active } = BackupPoint::capture(committer, note)?;
    let taken_ns = committer.state.environment.clock.wall_ns();
    let record = BackupRecord { number, taken_ns, catalog, start: None };
    let disk = backups.disk();
    let mut transfer = Transfer {
        disk,
        progress,
        done_bytes: 0,
        total_bytes: record.bytes(),
        activity: format!("the backup of {}", committer.state.dir.display()),
    };
    let mut report = BackupReport { backup: info(&record), copied: 0, copied_bytes: 0, linked: 0, reused: 0 };
    for segment in &record.catalog.segments {
        let from = committer.state.dir.join(names::segment(segment.id, segment.kind));
        let linkable = match segment.kind {
            // The active segment is still written to, so the backup must not share its blocks.
            _ if Some(segment.id) == active => Linkable::Never,
            SegmentKind::Linked => Linkable::IfLongEnough,
            SegmentKind::Log if !transfer.disk.truncates_mapped_files() => Linkable::IfLongEnough,
            SegmentKind::Log | SegmentKind::Stream | SegmentKind::Compacted => Linkable::IfAsLong,
        };
        let (to, length) = (backups.segment(segment), length_of(segment));
        match transfer.share(&from, &to, length, linkable)? {
            Some(Sharing::Reused) => report.reused += 1,
            Some(Sharing::Linked) => report.linked += 1,
            None => {
                report.copied += 1;
                report.copied_bytes += copy(backups, &mut transfer, segment, &from)?;
            }
        }
    }
    if !planted(Bug::BackupRecordFirst) {
        backups.sync(&backups.segments())?;
    }
    write_record(backups, &record)?;
    Ok(report)
}

/// Copies the parts of a segment that no backup has. Returns the number of copied bytes.
fn copy(backups: &Backups, transfer: &mut Transfer<'_>, segment: &SegmentRecord, from: &Path) -> Result<u64> {
    let (to, length) = (backups.segment(segment), length_of(segment));
    // The earlier file of a linked segment may be the one that a record log writes to.
    if segment.kind != SegmentKind::Linked
        && let Some((earlier, known)) = backups.prefix_of(segment)?
        && let Some(bytes) = transfer.continue_copy(from, (&earlier, known), &to, length)?
    {
        return Ok(bytes);
    }
    transfer.copy(from, &to, length)?;
    Ok(length)
}

/// Completes the backup by writing its record.
pub(super) fn write_record(backups: &Backups, record: &BackupRecord) -> Result<()> {
    let name = names::backup(record.number);
    let (path, temporary) = (backups.dir.join(&name), backups.dir.join(name + names::UNFINISHED));
    write_file(backups.disk(), &temporary, &record.encode(), true)?;
    backups.disk().rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
    backups.sync(&backups.dir)
}
