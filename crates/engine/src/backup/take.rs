//! Takes backups of a store that is open in this process.
//!
//! 1. It opens and locks the repository, and keeps compaction from removing files. Commits continue.
//! 2. It captures the *backup point*: the catalog and the end of the log between two commits.
//! 3. An `ArrivingBackup` plans the parts of segments that the repository lacks. `LocalBackup` provides each
//!    part as bytes, or on request as a hard link.
//! 4. The `ArrivingBackup` writes the manifest, which makes the backup valid.
//!
//! If a file in the repository turns out to be unusable, it is marked or removed, and steps 3 and 4 run
//! again.
//!
//! A cluster takes the *snapshot* of a replica in the same way, with `backup_noting`. It links the files,
//! and verifies none. `seal_segment` and `lend_reserve` prepare for such a snapshot.

use std::path::Path;

use super::arriving::{ArrivingBackup, error_of_store};
use super::continuous::Round;
use super::file_check::{FileCheck, Reader};
use super::plan::{Delivery, Part};
use super::point::BackupPoint;
use super::report::BackupReport;
use super::repository::Backups;
use super::transfer::{Transfer, file_id_at, length_at};
use crate::api::store::Store;
use crate::env::{Disk, LockMode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{Manifest, Owner, length_of};
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;
use crate::processes::request::Command;
use crate::progress::{Answer, OnProgress, Progress};
use crate::state::store_state::StoreState;

/// An attempt can fail at three kinds of unusable files in the repository: the end of the log, a partial
/// file, and reused files. One attempt for each kind and a last one are usually enough.
const ATTEMPTS_MAX: u32 = 4;

/// How a backup gets its files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    /// It shares no file with the store.
    Copies,
    /// It links the sealed files if it can.
    Links,
    /// It links like `Links`, and verifies nothing. The receiver of a replica's snapshot or a restore does that.
    Snapshot,
}

/// # Backups
impl Store {
    /// Takes a backup into the directory `to`, which is created if it is missing. If it has earlier backups
    /// of the same store, only new data is added. The backup contains every commit that was visible at the
    /// call, and none partially. It is durable when this returns. Writes continue meanwhile; compaction
    /// waits.
    ///
    /// Every byte of the backup is verified, also those that earlier backups have brought. A file that is
    /// lost or damaged in `to` is copied again.
    ///
    /// The backup shares no file with the store. On Unix, it also replaces the hard links of earlier backups by
    /// copies.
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
        let note_nothing = || ();
        self.take_backup(to.as_ref(), Method::Copies, note_nothing, &mut |done| progress(done).flow())
    }

    /// [`Store::backup`], but makes hard links to the sealed files if `to` is on the file system of the store.
    /// Links take no space, but any damage to such a file hits both the store and the backup.
    ///
    /// # Errors
    ///
    /// As [`Store::backup`].
    pub fn backup_with_hard_links<A: Answer>(
        &self,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<BackupReport> {
        let note_nothing = || ();
        self.take_backup(to.as_ref(), Method::Links, note_nothing, &mut |done| progress(done).flow())
    }
}

/// # Snapshots for replicas
impl Store {
    /// Seals the active segment, so that a snapshot can link it instead of copying it.
    /// A segment of at most 64 KiB stays active, so that repeated calls take no space. On a full disk this
    /// uses the reserve.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn seal_segment(&self) -> Result<()> {
        self.writable()?.command(&Command::SealSegment).map(drop)
    }

    /// For a node on a full disk: frees a part of the reserve, so that a snapshot fits. The part stays free
    /// until the result is dropped. Puts are refused meanwhile.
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
    /// A snapshot must be cheap, so this call links the files and does not verify them. Their receiver or
    /// a restore does that.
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
        self.take_backup(to.as_ref(), Method::Snapshot, note, &mut |done| progress(done).flow())
    }

    fn take_backup(
        &self,
        to: &Path,
        method: Method,
        note: impl FnOnce(),
        progress: &mut OnProgress<'_>,
    ) -> Result<BackupReport> {
        self.handle.with_files(|store| {
            let state = &store.state;
            let backups = open_outside(state, to)?;
            let _lock = backups.lock(LockMode::Exclusive)?;
            let _no_compaction = state.exclude_compaction();
            let number = backups.next_number()?;
            let BackupPoint { catalog, first_unsealed } = BackupPoint::capture(&store.committer, note)?;
            let taken_ns = state.environment.clock.wall_ns();
            let manifest = Manifest { number, taken_ns, catalog, start: None };
            let transfer = Transfer {
                disk: backups.disk(),
                progress,
                done_bytes: 0,
                total_bytes: manifest.bytes(),
                activity: format!("the backup of {}", state.dir.display()),
            };
            let mut backup = LocalBackup {
                backups: &backups,
                dir: &state.dir,
                manifest,
                first_unsealed,
                transfer,
                may_link: method != Method::Copies,
            };
            if method == Method::Copies {
                backup.replace_links()?;
            }
            backup.run(method)
        })
    }
}

/// The repository at `to`, which must be outside the store.
fn open_outside(state: &StoreState, to: &Path) -> Result<Backups> {
    check_outside(&*state.options.environment.disk, &state.dir, to)?;
    // The repository uses the disk of the options. Through the store's own disk, a failed sync of the
    // repository's directory would poison the store.
    Backups::open_or_create(to, Owner::Store(state.log.identity.store_id), &state.options)
}

/// Fails if `to` is inside the store in `dir`.
pub(super) fn check_outside(disk: &dyn Disk, dir: &Path, to: &Path) -> Result<()> {
    let local_path = match to.to_str().and_then(|to| to.split_once("://")) {
        Some(("file", path)) => Path::new(path),
        // The URL of a bucket is never inside the store, but it would pass for a relative path.
        Some((scheme, _)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => return Ok(()),
        _ => to,
    };
    // Only a path that exists can be resolved, so the nearest existing ancestor decides.
    for ancestor in local_path.ancestors() {
        let path = if ancestor.as_os_str().is_empty() { Path::new(".") } else { ancestor };
        if disk.kind(path).map_err(|e| Error::io("look at", path, &e))?.is_none() {
            continue;
        }
        let resolved = disk.canonicalize(path).map_err(|e| Error::io("resolve", path, &e))?;
        if resolved.starts_with(dir) {
            let text = format!("{} is inside the store; backups go elsewhere", to.display());
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        break;
    }
    Ok(())
}

/// A backup whose store is in this process.
struct LocalBackup<'a> {
    backups: &'a Backups,
    /// The directory of the store.
    dir: &'a Path,
    manifest: Manifest,
    /// From this segment on, the log of the store may still grow, or may not be durable.
    first_unsealed: Option<SegmentId>,
    /// Reports the progress.
    transfer: Transfer<'a>,
    /// Whether hard links are wanted, and still worth trying.
    may_link: bool,
}

impl LocalBackup<'_> {
    /// Replaces each hard link that an earlier backup has to a file of the store by a copy. This backup would
    /// otherwise reuse the link. It verifies the copy like every reused file, and syncs its name.
    fn replace_links(&mut self) -> Result<()> {
        let disk = self.backups.disk();
        for segment in &self.manifest.catalog.segments {
            let in_backups = self.backups.segment(segment);
            let Some(id) = file_id_at(disk, &in_backups)? else { continue };
            let in_store = self.dir.join(names::segment(segment.id, segment.kind));
            if file_id_at(disk, &in_store)? == Some(id) {
                self.transfer.total_bytes += length_of(segment);
                self.transfer.copy(&in_store, &in_backups, length_of(segment))?;
            }
        }
        Ok(())
    }

    /// Makes attempts until one succeeds, or fails for a reason that another attempt would not avoid.
    fn run(mut self, method: Method) -> Result<BackupReport> {
        let mut attempts = 1;
        loop {
            let round = Round::of_new(self.manifest.clone());
            // `take_backup` holds the lock of the repository across all attempts.
            let lock = None;
            let mut arriving =
                ArrivingBackup::new(self.backups.duplicate(), lock, round, &self.manifest.catalog)?;
            arriving.verifies = method != Method::Snapshot;
            let result = self.deliver(&mut arriving);
            let is_damaged = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Damaged);
            let retry_may_help = is_damaged && arriving.has_rejected_file;
            if !retry_may_help || attempts == ATTEMPTS_MAX {
                return result;
            }
            attempts += 1;
        }
    }

    /// One attempt: links or copies each part of the plan, and completes the backup.
    fn deliver(&mut self, arriving: &mut ArrivingBackup) -> Result<BackupReport> {
        for (number, part) in arriving.plan.parts.clone().iter().enumerate() {
            let from = self.dir.join(names::segment(part.segment.id, part.segment.kind));
            if self.link(arriving, part, &from)? {
                continue;
            }
            let mut reader = Reader::open(self.backups.disk(), &from).map_err(error_of_store)?;
            let mut at = part.range.start;
            while at < part.range.end {
                let piece = reader.piece(at, part.range.end).map_err(error_of_store)?;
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
        // The file must have the length of the manifest, with two exceptions. A segment of the kind `Linked`
        // is a file of a record log, which goes on writing to it. And a disk that cannot truncate mapped
        // files leaves the unused end of a log segment.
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
            let check = FileCheck { store: Some(self.dir), ..FileCheck::new(self.backups, &self.manifest) };
            // The bytes count as done after the link. Until then, `advance(0)` only lets the user cancel.
            check.run(segment, &mut |_| self.transfer.advance(0)).map_err(error_of_store)?;
        }
        if arriving.link(from)? {
            self.transfer.advance(length_of(segment))?;
            return Ok(true);
        }
        // The file system has refused the link. If files are verified, each further failed link would read
        // its file twice: for the verification, and for the copy.
        self.may_link = !arriving.verifies;
        Ok(false)
    }
}
