//! Takes backups of an open store.
//!
//! It captures the backup point, and passes the files to an `ArrivingBackup`, as links or as bytes. Commits continue
//! meanwhile. Compaction waits, because it removes files.

use std::path::Path;

use super::arriving::{ArrivingBackup, of_store};
use super::continuous::Round;
use super::file_check::{FileCheck, Reader};
use super::plan::{Delivery, Part};
use super::point::BackupPoint;
use super::report::BackupReport;
use super::repository::Backups;
use super::transfer::{Transfer, length_at};
use crate::api::store::Store;
use crate::env::{Disk, LockMode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupRecord, Owner, length_of};
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;
use crate::processes::request::Command;
use crate::progress::{Answer, OnProgress, Progress};
use crate::state::store_state::StoreState;

/// Each attempt can find one kind of unusable file in the repository: at the end of the log, partial, or reused.
const ATTEMPTS_MAX: u32 = 4;

/// Whether a backup verifies its files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verification {
    AllFiles,
    /// The backup is the snapshot of a replica, which its receiver or a restore verifies.
    LeftToReceiver,
}

/// # Backups
impl Store {
    /// Takes a backup into the directory `to`, which is created if it is missing. If it has earlier backups
    /// of the same store, only new data is added. The backup contains every commit that was visible at the
    /// call, and none partially. It is durable when this returns. Writes continue meanwhile; compaction
    /// waits.
    ///
    /// Every byte of the backup is verified, also those that earlier backups have brought. A file that is lost or
    /// damaged in `to` is copied again.
    ///
    /// If `to` is on the same file system as the store, sealed files are linked and not copied. Such a backup
    /// survives the loss of the store's directory, but not the loss of the disk.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: `to` is inside the store, or has the backups of another store.
    /// - [`ErrorKind::NotAStore`]: `to` has something else.
    /// - [`ErrorKind::Locked`]: another process uses `to`.
    /// - [`ErrorKind::Damaged`]: the store is damaged, contradicts its earlier backups, or was opened with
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
        self.take_backup(to.as_ref(), Verification::AllFiles, || (), &mut |done| progress(done).flow())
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
    /// A snapshot must be cheap, so this call does not verify the files. Their receiver or a restore does that.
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
        self.take_backup(to.as_ref(), Verification::LeftToReceiver, note, &mut |done| progress(done).flow())
    }

    fn take_backup(
        &self,
        to: &Path,
        verification: Verification,
        note: impl FnOnce(),
        progress: &mut OnProgress<'_>,
    ) -> Result<BackupReport> {
        self.handle.with_files(|store| {
            let state = &store.state;
            // Not the store's own disk, because a failed sync of a directory elsewhere must not poison the store.
            let backups = open_outside(state, to)?;
            let _lock = backups.lock(LockMode::Exclusive)?;
            let _compacting = state.exclude_compaction();
            let number = backups.next_number()?;
            let BackupPoint { catalog, first_unsealed } = BackupPoint::capture(&store.committer, note)?;
            let taken_ns = state.environment.clock.wall_ns();
            let record = BackupRecord { number, taken_ns, catalog, start: None };
            let transfer = Transfer {
                disk: backups.disk(),
                progress,
                done_bytes: 0,
                total_bytes: record.bytes(),
                activity: format!("the backup of {}", state.dir.display()),
            };
            LocalBackup {
                backups: &backups,
                dir: &state.dir,
                record,
                first_unsealed,
                transfer,
                may_link: true,
            }
            .run(verification)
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
    let mut around = match to.to_str().and_then(|to| to.split_once("://")) {
        Some(("file", path)) => Some(Path::new(path)),
        // The URL of a bucket would pass for a path in the current directory.
        Some((scheme, _)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => None,
        _ => Some(to),
    };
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

/// A backup whose store is in this process.
struct LocalBackup<'a> {
    backups: &'a Backups,
    dir: &'a Path,
    record: BackupRecord,
    first_unsealed: Option<SegmentId>,
    transfer: Transfer<'a>,
    may_link: bool,
}

impl LocalBackup<'_> {
    fn run(mut self, verification: Verification) -> Result<BackupReport> {
        let mut attempts = 1;
        loop {
            let round = Round::of_new(self.record.clone());
            let mut arriving =
                ArrivingBackup::new(self.backups.duplicate(), None, round, &self.record.catalog)?;
            arriving.verifies = verification == Verification::AllFiles;
            let result = self.deliver(&mut arriving);
            let is_damaged = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Damaged);
            if !is_damaged || !arriving.has_rejected_file || attempts == ATTEMPTS_MAX {
                return result;
            }
            attempts += 1;
        }
    }

    fn deliver(&mut self, arriving: &mut ArrivingBackup) -> Result<BackupReport> {
        for (number, part) in arriving.plan.parts.clone().iter().enumerate() {
            let from = self.dir.join(names::segment(part.segment.id, part.segment.kind));
            if self.link(arriving, part, &from)? {
                continue;
            }
            let mut reader = Reader::open(self.backups.disk(), &from).map_err(of_store)?;
            let mut at = part.range.start;
            while at < part.range.end {
                let piece = reader.piece(at, part.range.end).map_err(of_store)?;
                arriving.write(number, piece)?;
                at += piece.len() as u64;
                self.transfer.advance(piece.len() as u64)?;
            }
        }
        arriving.complete(&mut |bytes| self.transfer.advance(bytes))
    }

    /// Verifies and links the file of a part. Returns `false` if it must be copied.
    fn link(&mut self, arriving: &mut ArrivingBackup, part: &Part, from: &Path) -> Result<bool> {
        let segment = &part.segment;
        // An unsealed segment is still written to or not synced, so the backup must not share its blocks.
        let is_unsealed =
            segment.kind == SegmentKind::Log && self.first_unsealed.is_some_and(|first| first <= segment.id);
        if !self.may_link || part.delivery == Delivery::Comparison || is_unsealed {
            return Ok(false);
        }
        let disk = self.backups.disk();
        let may_be_longer = match segment.kind {
            SegmentKind::Linked => true,
            SegmentKind::Log => !disk.truncates_mapped_files(),
            SegmentKind::Stream | SegmentKind::Compacted => false,
        };
        let length = length_at(disk, from)?.unwrap_or(0);
        if length < length_of(segment) || (length > length_of(segment) && !may_be_longer) {
            return Ok(false);
        }
        if arriving.verifies {
            let check = FileCheck { store: Some(self.dir), ..FileCheck::new(self.backups, &self.record) };
            check.run(segment, &mut |_| self.transfer.advance(0)).map_err(of_store)?;
        }
        if arriving.link(from)? {
            self.transfer.advance(length_of(segment))?;
            return Ok(true);
        }
        // Each further attempt would read its file twice.
        self.may_link = !arriving.verifies;
        Ok(false)
    }
}
