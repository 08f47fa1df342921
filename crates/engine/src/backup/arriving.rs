//! `ArrivingBackup`: writes the parts of one backup or round into the repository, and then its record.
//!
//! Invariants: a file gets its name after its new bytes are verified and durable. The record is written last, so a
//! backup exists completely or not at all. A failure that a file of the repository causes marks or removes that
//! file, so the next attempt does without it.

use std::ops::ControlFlow;
use std::path::Path;

use super::continuous::{Round, bridge};
use super::file_check::{FileCheck, OnPiece, read_into};
use super::markers::{Marker, Markers};
use super::plan::{Delivery, Part, Plan};
use super::receive::MissingPart;
use super::report::{BackupInfo, BackupReport};
use super::repository::{Backups, info};
use super::segment_check::{CheckError, SegmentCheck, damage_in, error_of};
use super::transfer::{Transfer, remove_if_present};
use crate::check::report::Damage;
use crate::env::{Access, File, Lock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::Catalog;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::planted::{Bug, planted};

/// A backup of a cluster's replica that is being received. It becomes valid when [`ArrivingBackup::finish`]
/// returns.
#[derive(Debug)]
pub struct ArrivingBackup {
    backups: Backups,
    /// `None` if the caller holds the lock.
    _lock: Option<Box<dyn Lock>>,
    round: Round,
    markers: Markers,
    pub(super) plan: Plan,
    /// The number of the part that is due.
    next: usize,
    open: Option<OpenPart>,
    /// Complete parts that could not be verified on their way. They are read back before they get their names.
    unverified: Vec<Part>,
    /// Off for the snapshot of a replica, which its receiver verifies.
    pub(super) verifies: bool,
    /// Whether a file of the repository was marked or removed, so that another attempt may succeed.
    pub(super) has_rejected_file: bool,
    failure: Option<Error>,
    report: BackupReport,
}

/// The part that is being written.
#[derive(Debug)]
struct OpenPart {
    file: Box<dyn File>,
    at: u64,
    check: Option<SegmentCheck>,
}

impl ArrivingBackup {
    /// Plans `round` for a store with the segments of `sent`. The repository must be locked.
    pub(super) fn new(
        backups: Backups,
        lock: Option<Box<dyn Lock>>,
        round: Round,
        sent: &Catalog,
    ) -> Result<Self> {
        if round.copies_base() {
            backups.remove_leftovers(sent)?;
        }
        let markers = backups.markers()?;
        let plan = Plan::of(&backups, &round, sent, &markers)?;
        let backup = info(round.records.last().expect("every round writes a record"));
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

    /// The continuous backup that this round cannot continue: the sender lacks the log after it, or a file that it
    /// has lost.
    #[doc(hidden)]
    pub fn interrupted(&self) -> Option<BackupInfo> {
        self.round.interrupted
    }

    /// Whether this round copies a part of the next backup. A removal of backups would remove that part too.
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
    /// [`ErrorKind::InvalidInput`] when these are not the next bytes. [`ErrorKind::Damaged`] when they fail a
    /// checksum, or differ from those of an earlier backup. Any error that prevents the write. Only the first kind
    /// leaves this backup usable; a new one goes on where it has stopped.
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

    /// Compares the bytes that the file has already, and verifies and writes the others.
    fn write_part(&mut self, part: &Part, bytes: &[u8]) -> Result<()> {
        let writing = |e| Error::io("write", &part.path, &e);
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.open_part(part)?,
        };
        let overlap = usize::try_from(part.known.saturating_sub(open.at)).unwrap_or(usize::MAX);
        let (known, new) = bytes.split_at(overlap.min(bytes.len()));
        if !open.has_next(known, &part.path)? {
            return Err(self.reject_mismatch(part, open.at)?);
        }
        open.at += known.len() as u64;
        if let Some(check) = &mut open.check {
            check.feed(new).map_err(of_store)?;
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
        // After a failed sync, a later one proves nothing. So no backup may go on with this file.
        synced.map_err(|e| self.discard(part, Error::io("write", &part.path, &e)))?;
        self.report.copied += 1;
        if open.check.is_none() && (self.verifies || part.delivery == Delivery::Resumption) {
            self.unverified.push(part.clone());
            return Ok(());
        }
        self.name(part)
    }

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
        let file = disk.open(&part.path, access).map_err(|e| Error::io("write", &part.path, &e))?;
        let segment = &part.segment;
        let mut check = None;
        let begins_with_frame = matches!(part.delivery, Delivery::Whole | Delivery::Extension);
        if self.verifies && begins_with_frame && segment.kind != SegmentKind::Linked {
            let name = names::segment(segment.id, segment.kind);
            check = Some(SegmentCheck::new(&self.round.records[0], segment, name.into(), part.known)?);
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

    /// Finds out why a file has other bytes than the store, marks it, and returns the error to report.
    fn reject_mismatch(&mut self, part: &Part, offset: u64) -> Result<Error> {
        let differs = || Error::damaged(&part.path, offset, "the store has other bytes here");
        if part.delivery == Delivery::Resumption {
            self.has_rejected_file = true;
            return Ok(differs().with_context(COPIED_AGAIN));
        }
        if part.segment.kind == SegmentKind::Linked {
            self.reject(Marker::Damaged, &part.path)?;
            return Ok(differs().with_context(COPIED_AGAIN));
        }
        // The file may belong to another history, so the check must not expect the end that the store has.
        let mut endless = part.segment.clone();
        endless.sealed.get_or_insert_default().length = u64::MAX;
        let mut check = SegmentCheck::new(&self.round.records[0], &endless, part.path.clone(), 0)?;
        let checked = read_into(self.backups.disk(), &mut check, part.known, &mut |_| Ok(()));
        if let Some(damage) = damage_in(checked)? {
            return self.reject_damage(&damage);
        }
        let way_out = if part.path == self.backups.segment(&part.segment) {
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

    fn reject(&mut self, marker: Marker, file: &Path) -> Result<()> {
        self.has_rejected_file = true;
        self.backups.mark(marker, file)
    }

    /// Marks a damaged file, and returns the error to report.
    fn reject_damage(&mut self, damage: &Damage) -> Result<Error> {
        self.reject(Marker::Damaged, &damage.file)?;
        Ok(error_of(damage).with_context(COPIED_AGAIN))
    }

    /// Gives the file of a complete part its name.
    fn name(&self, part: &Part) -> Result<()> {
        let disk = self.backups.disk();
        let to = self.backups.segment(&part.segment);
        if part.delivery != Delivery::Extension {
            disk.rename(&part.path, &to).map_err(|e| Error::io("write", &to, &e))?;
        } else if disk.link(&part.path, &to).is_err() {
            // Without hard links the segment is copied, because the earlier backup needs its own file.
            let progress = &mut |_| ControlFlow::Continue(());
            let mut transfer =
                Transfer { disk, progress, done_bytes: 0, total_bytes: 0, activity: String::new() };
            transfer.copy(&part.path, &to, part.range.end)?;
        }
        self.backups.unmark(&self.markers, &to)
    }

    /// Provides the part that is due as a hard link to `from`, which the caller has verified. Returns `false` if the
    /// file system refuses that, for example because `from` is on another one.
    pub(super) fn link(&mut self, from: &Path) -> Result<bool> {
        let disk = self.backups.disk();
        let segment = &self.plan.parts[self.next].segment;
        let to = self.backups.segment(segment);
        remove_if_present(disk, &to)?;
        if disk.link(from, &to).is_err() {
            return Ok(false);
        }
        self.backups.unmark(&self.markers, &to)?;
        self.plan.reread.retain(|other| other != segment);
        self.next += 1;
        self.report.linked += 1;
        Ok(true)
    }

    /// Verifies the files that the backup shares with earlier ones, and writes its record. The backup is durable
    /// when this returns.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] when a part is still missing. [`ErrorKind::Damaged`] when a file is damaged; the
    /// next backup copies it again. Any error that prevents a read or write. There is no new backup then.
    pub fn finish(mut self) -> Result<BackupReport> {
        self.complete(&mut |_| Ok(()))
    }

    pub(super) fn complete(&mut self, on_piece: &mut OnPiece<'_>) -> Result<BackupReport> {
        self.check_not_failed()?;
        if self.next != self.plan.parts.len() {
            return Err(Error::new(ErrorKind::InvalidInput, "the backup did not arrive whole"));
        }
        self.read_back(on_piece)?;
        if self.verifies {
            self.reread(on_piece)?;
        }
        if let Some(end) = self.round.bridged {
            let base = &mut self.round.records[0];
            match bridge::start_at(&self.backups, base, end)? {
                None => self.backups.record_rollback(base.number)?,
                start => base.start = start,
            }
            self.report.backup = info(base);
        }
        if !planted(Bug::BackupRecordFirst) {
            self.backups.sync(&self.backups.segments())?;
        }
        for record in &self.round.records {
            self.backups.write_record(record)?;
        }
        Ok(self.report)
    }

    /// Verifies and names the parts that could not be verified on their way.
    fn read_back(&mut self, on_piece: &mut OnPiece<'_>) -> Result<()> {
        let mut parts = std::mem::take(&mut self.unverified);
        // The check of a linked segment reads the log.
        parts.sort_by_key(|part| part.segment.kind == SegmentKind::Linked);
        for part in &parts {
            let since = self.round.previous.as_ref().filter(|previous| {
                part.delivery == Delivery::Extension || previous.catalog.record(part.segment.id).is_none()
            });
            let check = FileCheck { since, ..FileCheck::new(&self.backups, &self.round.records[0]) };
            match damage_in(check.run_at(&part.segment, &part.path, on_piece))? {
                None => self.name(part)?,
                Some(damage) if damage.file != part.path => return Err(self.reject_damage(&damage)?),
                Some(damage) => {
                    self.has_rejected_file = part.delivery == Delivery::Resumption;
                    let error = error_of(&damage).with_context("the store or its new copy is damaged");
                    return Err(self.discard(part, error));
                }
            }
        }
        Ok(())
    }

    /// Verifies the files of earlier backups that the plan lists. It marks all damaged files before it fails, so that
    /// one more attempt is enough.
    fn reread(&mut self, on_piece: &mut OnPiece<'_>) -> Result<()> {
        let mut result = Ok(());
        for segment in std::mem::take(&mut self.plan.reread) {
            let check = FileCheck::new(&self.backups, &self.round.records[0]);
            if let Some(damage) = damage_in(check.run(&segment, on_piece))? {
                result = Err(self.reject_damage(&damage)?);
            }
        }
        result
    }
}

const COPIED_AGAIN: &str = "the next attempt copies this file again";

impl OpenPart {
    /// Whether the file goes on with `bytes`.
    fn has_next(&self, bytes: &[u8], path: &Path) -> Result<bool> {
        let mut existing = vec![0; bytes.len()];
        let read = self.file.read_full_at(&mut existing, self.at);
        match read.map_err(|e| CheckError::of_read(path, self.at, &e)) {
            Ok(read) => Ok(existing[..read] == *bytes),
            Err(CheckError::Damage(_)) => Ok(false),
            Err(CheckError::Other(error)) => Err(error),
        }
    }
}

/// The error for bytes of the store that did not pass their check.
pub(super) fn of_store(error: CheckError) -> Error {
    match error {
        CheckError::Damage(damage) => {
            error_of(&damage).with_context("the store needs a repair before its next backup")
        }
        CheckError::Other(error) => error,
    }
}
