//! `ArrivingBackup`: writes the parts of one backup into the repository, and then its manifest.
//!
//! Every kind of backup ends here: a local one, a received one, and each round of a continuous one. A `Round`
//! names the manifests to write. There is one manifest, or two if a continuous backup ends and its successor
//! begins. The checks of files use the first.
//!
//! 1. `new` plans the parts that the store must send.
//! 2. The caller passes the bytes of each part to `write`, in order. A part may begin with bytes that the
//!    repository has already. These are compared, and the others are verified and written.
//! 3. A complete part is synced, and its file gets its final name. A part that could not be verified during
//!    the copy waits for step 4.
//! 4. `finish` reads the waiting parts back, verifies the reused files of earlier backups, and writes the
//!    manifest.
//!
//! The `Delivery` of a part says which file it uses. `Whole` begins a partial file, and `Resumption`
//! completes the partial file of a failed backup, whose bytes it writes again because they were never synced.
//! `Extension` appends to the file of an earlier backup, and `Comparison` only reads such a file.
//!
//! Two kinds of parts wait for step 4. A resumed copy may begin in the middle of a frame, where no check can
//! begin. A linked segment has its checksums in the store's log. That kind is unrelated to `link`, with which
//! a local backup can replace step 2 by a hard link.
//!
//! Invariants: a file gets its name after its new bytes are verified and durable. The manifest is written
//! last, so a backup exists completely or not at all. If a file of the repository causes a failure, the next
//! attempt does without it: a partial file is removed, and any other file gets a marker, which names it as
//! damaged or abandoned. `reject_mismatch` has the one exception.

use std::ops::ControlFlow;
use std::path::Path;

use pentad_core::reports::Damage;

use super::continuous::{Round, bridge};
use super::file_check::{FileCheck, OnPiece, read_into};
use super::markers::{Marker, Markers};
use super::plan::{Delivery, Part, Plan};
use super::receive::MissingPart;
use super::report::{BackupInfo, BackupReport};
use super::repository::{Backups, info};
use super::segment_check::{CheckError, SegmentCheck, damage_in, error_of};
use super::transfer::{Transfer, remove_if_present};
use crate::env::{Access, File, Lock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::Start;
use crate::format::catalog::Catalog;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::planted::{Bug, planted};

/// The context of an error that has rejected a file of the repository.
const COPIED_AGAIN: &str = "the next attempt copies this file again";

/// A backup of a cluster's replica that is being received. It becomes valid when [`ArrivingBackup::finish`]
/// returns.
#[derive(Debug)]
pub struct ArrivingBackup {
    backups: Backups,
    /// The lock of the repository; `None` if the caller holds it.
    _lock: Option<Box<dyn Lock>>,
    round: Round,
    markers: Markers,
    pub(super) plan: Plan,
    /// The position in `plan.parts` of the part whose bytes must come next.
    next: usize,
    /// That part, once its first bytes have arrived.
    open: Option<OpenPart>,
    /// Complete parts that could not be verified during the copy. They are read back before they get their
    /// names.
    unverified: Vec<Part>,
    /// Whether to verify the bytes. It is off for the snapshot of a replica, which its receiver verifies.
    pub(super) verifies: bool,
    /// Whether a file of the repository was marked or removed, so that another attempt may succeed.
    pub(super) has_rejected_file: bool,
    /// The error of a failed write. Every later call returns it.
    failure: Option<Error>,
    report: BackupReport,
}

/// The part that is being written.
#[derive(Debug)]
struct OpenPart {
    file: Box<dyn File>,
    /// The offset of the next byte, in the segment and in the file.
    at: u64,
    /// Verifies the new bytes; `None` if they are not verified during the copy.
    check: Option<SegmentCheck>,
}

impl ArrivingBackup {
    /// Plans `round` for a store whose catalog is `sent`. The repository must be locked.
    pub(super) fn new(
        backups: Backups,
        lock: Option<Box<dyn Lock>>,
        round: Round,
        sent: &Catalog,
    ) -> Result<Self> {
        // A full copy may need much space, so first remove the files of failed backups that it cannot use.
        if round.copies_base() {
            backups.remove_leftovers(sent)?;
        }
        let markers = backups.markers()?;
        let plan = Plan::of(&backups, &round, sent, &markers)?;
        let backup = info(round.manifests.last().expect("every round writes a manifest"));
        Ok(Self {
            report: BackupReport { backup, copied: 0, copied_bytes: 0, linked: 0, reused: plan.reused },
            backups,
            _lock: lock,
            round,
            markers,
            plan,
            next: 0,
            open: None,
            unverified: Vec::new(),
            verifies: true,
            has_rejected_file: false,
            failure: None,
        })
    }

    /// The earlier continuous backup, if this round cannot continue it. Either the sender no longer has the
    /// log that follows that backup, or the backup has lost a file that the sender lacks too.
    #[doc(hidden)]
    pub fn interrupted(&self) -> Option<BackupInfo> {
        self.round.interrupted
    }

    /// Whether this round copies a part of the next base, the full copy with which a continuous backup
    /// begins. No manifest names that part yet, so a removal of backups would remove it.
    #[doc(hidden)]
    pub fn is_preparing_base(&self) -> bool {
        self.round.is_preparing_base
    }

    /// The missing parts, in the order in which they must be written.
    pub fn missing(&self) -> impl ExactSizeIterator<Item = &MissingPart> {
        self.plan.parts.iter().map(|part| &part.range)
    }

    /// Verifies and writes the next bytes of the missing part `number`.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: these are not the next bytes. This backup stays usable.
    /// - [`ErrorKind::Damaged`]: the bytes fail a checksum, or differ from those of an earlier backup.
    /// - Any error that prevents the write.
    ///
    /// After every error but the first, begin a new backup. It goes on where this backup has stopped.
    pub fn write(&mut self, number: usize, bytes: &[u8]) -> Result<()> {
        let refused = |text: &str| Err(Error::new(ErrorKind::InvalidInput, text));
        self.check_not_failed()?;
        let Some(part) = self.plan.parts.get(number).cloned() else {
            return refused("the sender sent a part of the backup that was not requested");
        };
        if bytes.is_empty() {
            return Ok(());
        }
        if number != self.next {
            return refused("a part of the backup arrived out of order");
        }
        let at = self.open.as_ref().map_or(part.range.start, |open| open.at);
        if bytes.len() as u64 > part.range.end - at {
            return refused("a part of the backup is longer than it should be");
        }
        let Err(error) = self.write_part(&part, bytes) else { return Ok(()) };
        self.failure = Some(error.clone());
        // A partial file must not keep a disk full that the store may share.
        if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::DiskFull) {
            return Err(self.discard(&part, error));
        }
        Err(error)
    }

    fn check_not_failed(&self) -> Result<()> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Compares the leading `bytes` that the file has already, and verifies and writes the new ones.
    fn write_part(&mut self, part: &Part, bytes: &[u8]) -> Result<()> {
        let writing = |e| Error::io("write", &part.path, &e);
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.open_part(part)?,
        };
        // The file has the bytes before the offset `part.known`.
        let overlap = usize::try_from(part.known.saturating_sub(open.at)).unwrap_or(usize::MAX);
        let (existing, new) = bytes.split_at(overlap.min(bytes.len()));
        if !open.continues_with(existing, &part.path)? {
            return Err(self.reject_mismatch(part, open.at)?);
        }
        open.at += existing.len() as u64;
        if let Some(check) = &mut open.check {
            check.feed(new).map_err(error_of_store)?;
        }
        open.file.write_all_at(new, open.at).map_err(writing)?;
        open.at += new.len() as u64;
        self.report.copied_bytes += new.len() as u64;
        if open.at < part.range.end {
            self.open = Some(open);
            return Ok(());
        }
        self.finish_part(part, open)
    }

    /// Syncs the file of a complete part. Gives the file its name, unless it must be read back first.
    fn finish_part(&mut self, part: &Part, open: OpenPart) -> Result<()> {
        self.next += 1;
        if part.delivery == Delivery::Comparison {
            return Ok(());
        }
        let synced = open.file.sync_whole();
        drop(open.file);
        // After a failed sync, a later sync proves nothing. So no backup may resume this file.
        synced.map_err(|e| self.discard(part, Error::io("write", &part.path, &e)))?;
        self.report.copied += 1;
        // A resumed file is always verified, because a failed backup has written its beginning.
        let needs_check = self.verifies || part.delivery == Delivery::Resumption;
        if needs_check && open.check.is_none() {
            self.unverified.push(part.clone());
            return Ok(());
        }
        self.give_final_name(part)
    }

    /// Opens the file of a part, and begins the check of its new bytes if they can be verified during the
    /// copy.
    fn open_part(&self, part: &Part) -> Result<OpenPart> {
        let disk = self.backups.disk();
        let access = match part.delivery {
            Delivery::Whole => {
                remove_if_present(disk, &part.path)?;
                Access::CreateNew
            }
            Delivery::Resumption | Delivery::Extension => Access::Write,
            Delivery::Comparison => Access::Read,
        };
        let writing = |e| Error::io("write", &part.path, &e);
        let file = disk.open(&part.path, access).map_err(writing)?;
        if part.delivery == Delivery::Resumption {
            file.write_again(0..part.known).map_err(writing)?;
        }
        let segment = &part.segment;
        // A check can begin only at the start of the segment or of a frame, and a failed copy may have
        // stopped anywhere. A linked segment cannot be checked alone, because the checksums of its values are
        // in the log.
        let mut check = None;
        let begins_with_frame = matches!(part.delivery, Delivery::Whole | Delivery::Extension);
        if self.verifies && begins_with_frame && segment.kind != SegmentKind::Linked {
            let name = names::segment(segment.id, segment.kind);
            check = Some(SegmentCheck::new(&self.round.manifests[0], segment, name.into(), part.known)?);
        }
        Ok(OpenPart { file, at: part.range.start, check })
    }

    /// Removes the partial file of a part after `error`, and returns the error to report.
    fn discard(&self, part: &Part, error: Error) -> Error {
        if matches!(part.delivery, Delivery::Whole | Delivery::Resumption)
            && let Err(failed) = remove_if_present(self.backups.disk(), &part.path)
        {
            return Error::new(error.kind(), format!("{error}; {failed}"));
        }
        error
    }

    /// Finds out why a file of the repository has other bytes than the store, and keeps the next attempt from
    /// using that file if possible. `Ok` has the error to report. `Err` means that the search itself has
    /// failed.
    fn reject_mismatch(&mut self, part: &Part, offset: u64) -> Result<Error> {
        let differs = || Error::damaged(&part.path, offset, "the store has other bytes here");
        // The file is only a leftover, and `write` removes it.
        if part.delivery == Delivery::Resumption {
            self.has_rejected_file = true;
            return Ok(differs().with_context(COPIED_AGAIN));
        }
        // A linked segment cannot be verified alone, so the file counts as the damaged side.
        if part.segment.kind == SegmentKind::Linked {
            self.reject(Marker::Damaged, &part.path)?;
            return Ok(differs().with_context(COPIED_AGAIN));
        }
        if let Some(damage) = self.find_damage_in_known_bytes(part)? {
            return self.reject_damage(&damage);
        }
        // The file is sound, so the store is damaged or has another history. If the new backup needs exactly
        // this file name, it cannot go on without destroying an earlier backup.
        let needs_same_name = part.path == self.backups.segment(&part.segment);
        let way_out = if needs_same_name {
            "verify the store, and then back up to a new place or remove the backups of the abandoned state"
        } else {
            self.reject(Marker::Abandoned, &part.path)?;
            "the next attempt begins a backup without that file"
        };
        let text = format!(
            "the store differs from its earlier backup in {}, so it is damaged or was set back to a copy; {way_out}",
            part.path.display()
        );
        Ok(Error::new(ErrorKind::Damaged, text))
    }

    /// Verifies the bytes that the file of `part` had before this backup.
    fn find_damage_in_known_bytes(&self, part: &Part) -> Result<Option<Damage>> {
        // The file may belong to another history, so the check must not expect the end that the store has.
        let mut endless = part.segment.clone();
        endless.sealed.get_or_insert_default().length = u64::MAX;
        let mut check = SegmentCheck::new(&self.round.manifests[0], &endless, part.path.clone(), 0)?;
        let checked = read_into(self.backups.disk(), &mut check, part.known, &mut |_| Ok(()));
        damage_in(checked)
    }

    /// Marks a file of the repository, so that the next attempt does without it.
    fn reject(&mut self, marker: Marker, file: &Path) -> Result<()> {
        self.has_rejected_file = true;
        self.backups.mark(marker, file)
    }

    /// Marks a damaged file. `Ok` has the error to report. `Err` means that the marker could not be written.
    fn reject_damage(&mut self, damage: &Damage) -> Result<Error> {
        self.reject(Marker::Damaged, &damage.file)?;
        Ok(error_of(damage).with_context(COPIED_AGAIN))
    }

    /// Gives the file of a complete part the name under which the manifest lists it. A partial file is
    /// renamed. An extended file gets a second name, because the earlier backup still needs the first.
    fn give_final_name(&self, part: &Part) -> Result<()> {
        let disk = self.backups.disk();
        let to = self.backups.segment(&part.segment);
        if part.delivery != Delivery::Extension {
            disk.rename(&part.path, &to).map_err(|e| Error::io("write", &to, &e))?;
        } else if disk.link(&part.path, &to).is_err() {
            // Without hard links, the second name needs a copy. Nobody watches its progress.
            let progress = &mut |_| ControlFlow::Continue(());
            let mut transfer =
                Transfer { disk, progress, done_bytes: 0, total_bytes: 0, activity: String::new() };
            transfer.copy(&part.path, &to, part.range.end)?;
        }
        self.backups.unmark(&self.markers, &to)
    }

    /// Provides the next part as a hard link to the store's file `from`, instead of through `write`. The
    /// caller verifies that file. Returns `false` if the file system refuses the link, for example because
    /// `from` is on another file system.
    pub(super) fn link(&mut self, from: &Path) -> Result<bool> {
        let disk = self.backups.disk();
        let segment = &self.plan.parts[self.next].segment;
        let to = self.backups.segment(segment);
        remove_if_present(disk, &to)?;
        if disk.link(from, &to).is_err() {
            return Ok(false);
        }
        self.backups.unmark(&self.markers, &to)?;
        // If the part was to extend an earlier copy, the backup no longer builds on that copy.
        self.plan.reread.retain(|other| other != segment);
        self.next += 1;
        self.report.linked += 1;
        Ok(true)
    }

    /// Verifies the files that the backup shares with earlier ones, and writes its manifest. The backup is
    /// durable when this returns.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] when a part is still missing. [`ErrorKind::Damaged`] when a file is
    /// damaged; the next backup copies it again. Any error that prevents a read or write. There is no new
    /// backup then.
    pub fn finish(mut self) -> Result<BackupReport> {
        self.complete(&mut |_| Ok(()))
    }

    /// Does the work of `finish`, and tells `on_piece` the length of each piece that it reads.
    pub(super) fn complete(&mut self, on_piece: &mut OnPiece<'_>) -> Result<BackupReport> {
        self.check_not_failed()?;
        if self.next != self.plan.parts.len() {
            return Err(Error::new(ErrorKind::InvalidInput, "the backup did not arrive whole"));
        }
        self.read_back(on_piece)?;
        if self.verifies {
            self.reread(on_piece)?;
        }
        if let Some(former_end) = self.round.bridged {
            self.start_at_former_end(former_end)?;
        }
        // The names of the segments must be durable before a manifest refers to them.
        self.backups.renew_unlisted_names(std::mem::take(&mut self.plan.reused_names))?;
        if !planted(Bug::BackupRecordFirst) {
            self.backups.sync_dir(&self.backups.segments_dir())?;
        }
        for manifest in &self.round.manifests {
            self.backups.write_manifest(manifest)?;
        }
        Ok(self.report)
    }

    /// Lets the continuous backup of a new leader begin at `former_end`, where the backup of the former
    /// leader ends. If the new log does not have that state, the cluster has lost commits, and this records
    /// the loss instead.
    fn start_at_former_end(&mut self, former_end: Start) -> Result<()> {
        let base = &mut self.round.manifests[0];
        match bridge::start_at(&self.backups, base, former_end)? {
            Some(start) => base.start = Some(start),
            None => self.backups.record_rollback(base.number)?,
        }
        self.report.backup = info(base);
        Ok(())
    }

    /// Verifies and names the parts that could not be verified during the copy.
    fn read_back(&mut self, on_piece: &mut OnPiece<'_>) -> Result<()> {
        let mut parts = std::mem::take(&mut self.unverified);
        // Linked segments come last. Their check reads the log, whose files must have their names by then.
        parts.sort_by_key(|part| part.segment.kind == SegmentKind::Linked);
        for part in &parts {
            // `since` matters only for a linked segment. Its check may skip the values that the previous
            // round has verified, but not if this round has copied these values again.
            let since = self.round.previous.as_ref().filter(|previous| {
                part.delivery == Delivery::Extension || previous.catalog.segment(part.segment.id).is_none()
            });
            let check = FileCheck { since, ..FileCheck::new(&self.backups, &self.round.manifests[0]) };
            match damage_in(check.run_at(&part.segment, &part.path, on_piece))? {
                None => self.give_final_name(part)?,
                // The check of a linked segment has met damage in a file of the log.
                Some(damage) if damage.file != part.path => return Err(self.reject_damage(&damage)?),
                Some(damage) => {
                    // Another attempt is worthwhile only if the damage may come from a leftover.
                    self.has_rejected_file = part.delivery == Delivery::Resumption;
                    let error = error_of(&damage).with_context("the store or its new copy is damaged");
                    return Err(self.discard(part, error));
                }
            }
        }
        Ok(())
    }

    /// Verifies the files of earlier backups that the plan lists. It marks all damaged files before it fails,
    /// so that one more attempt is enough.
    fn reread(&mut self, on_piece: &mut OnPiece<'_>) -> Result<()> {
        let mut result = Ok(());
        for segment in std::mem::take(&mut self.plan.reread) {
            let check = FileCheck::new(&self.backups, &self.round.manifests[0]);
            if let Some(damage) = damage_in(check.run(&segment, on_piece))? {
                result = Err(self.reject_damage(&damage)?);
            }
        }
        result
    }
}

impl OpenPart {
    /// Whether the file has `bytes` at the offset `self.at`. Bytes that are lost count as different.
    fn continues_with(&self, bytes: &[u8], path: &Path) -> Result<bool> {
        let mut existing = vec![0; bytes.len()];
        let read = self.file.read_full_at(&mut existing, self.at);
        match read.map_err(|e| CheckError::of_read(path, self.at, &e)) {
            Ok(length) => Ok(existing[..length] == *bytes),
            Err(CheckError::Damage(_)) => Ok(false),
            Err(CheckError::Other(error)) => Err(error),
        }
    }
}

/// Converts the failed check of bytes that come from the store. Damage there calls for a repair of the store.
pub(super) fn error_of_store(error: CheckError) -> Error {
    match error {
        CheckError::Damage(damage) => {
            error_of(&damage).with_context("the store needs a repair before its next backup")
        }
        CheckError::Other(error) => error,
    }
}
