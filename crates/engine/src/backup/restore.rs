//! Restores a store from a backup.
//!
//! Invariants: the store gets its name only after all its bytes were read back from its own files, verified,
//! and are durable. Until then nothing is at its path. The repository is only read. File names are computed
//! from numbers in the record, not taken from it.

use std::path::Path;

use super::report::RestoreReport;
use super::repository::{Backups, info};
use super::transfer::Transfer;
use crate::api::maintenance::verify;
use crate::check::report::{Damage, VerifyReport};
use crate::env::{LockMode, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupRecord, Owner, length_of};
use crate::format::identity::{Identity, IdentityFault, LogKind};
use crate::format::names;
use crate::log::catalog_file::{self, write_file};
use crate::log::create::{make_lock, remove_known};
use crate::log::directory::free_parent;
use crate::log::writer::WriteFailure;
use crate::progress::{Answer, OnProgress, Progress};

impl Backups {
    /// Makes a store at `to`, where nothing may exist yet, from backup `number`, or from the newest one. If a
    /// restored copy of the store has backups in the same place, the number is required.
    ///
    /// The sequences and the batch log of the new store continue those of the backup. It keeps the store id
    /// and gets a new incarnation. All its bytes are verified before it gets its name, and durable when this
    /// returns.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::Damaged`]: the backup is damaged. Try an earlier one, or save the rest with
    ///   [`Backups::restore_damaged`].
    /// - [`ErrorKind::InvalidInput`]: `to` exists.
    /// - [`ErrorKind::StoreNotFound`]: there is no such backup.
    /// - [`ErrorKind::Locked`]: a backup is being taken.
    /// - [`ErrorKind::Cancelled`]: `progress` returned [`ControlFlow::Break`](std::ops::ControlFlow::Break).
    /// - Any error that prevents a read or write.
    ///
    /// Nothing is left at `to` then, unless only the final sync of its parent directory failed.
    pub fn restore<A: Answer>(
        &self,
        number: Option<u64>,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<RestoreReport> {
        let mut flow = |done| progress(done).flow();
        Restore { backups: self, accepts_damage: false }.run(number, to.as_ref(), &mut flow)
    }

    /// Like [`Backups::restore`], but accepts a damaged backup and lists the damage in the report. The new
    /// store may refuse to open; [`repair`](crate::repair) then copies its good entries.
    ///
    /// # Errors
    ///
    /// As [`Backups::restore`], except for damage. A segment that is missing or too short is still an error.
    pub fn restore_damaged<A: Answer>(
        &self,
        number: Option<u64>,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<RestoreReport> {
        let mut flow = |done| progress(done).flow();
        Restore { backups: self, accepts_damage: true }.run(number, to.as_ref(), &mut flow)
    }
}

struct Restore<'a> {
    backups: &'a Backups,
    accepts_damage: bool,
}

impl Restore<'_> {
    fn run(&self, number: Option<u64>, to: &Path, progress: &mut OnProgress<'_>) -> Result<RestoreReport> {
        let _lock = self.backups.lock(LockMode::Shared)?;
        let number = match number {
            Some(number) => number,
            None => self.backups.newest()?,
        };
        let record = self.backups.record(number)?;
        let disk = self.backups.disk();
        let parent = free_parent(
            self.backups.disk(),
            to,
            "restore to",
            (&self.backups.dir, "it is among the backups, which are not written to"),
        )?;
        let mut suffix = [0; 8];
        let random = &self.backups.options.environment.random;
        random.fill(&mut suffix).map_err(|e| Error::io("draw a name for", to, &e))?;
        let name = format!("{}{:016x}", names::RESTORING_SIBLING, u64::from_le_bytes(suffix));
        let sibling = parent.join(name);
        let made = self.fill(&record, &sibling, progress).and_then(|verified| {
            if !self.accepts_damage && !verified.damage.is_empty() {
                return Err(self.damaged(&record, &verified.damage));
            }
            disk.rename(&sibling, to).map_err(|e| Error::io("move the new store to", to, &e))?;
            uninterrupted(|| disk.sync_dir(&parent))
                .map_err(|e| Error::io("sync the directory", &parent, &e))?;
            Ok(verified)
        });
        if made.is_err() {
            remove_known(disk, &sibling);
        }
        let VerifyReport { entries, damage, .. } = made?;
        let moved = |damage: Damage| {
            let file = damage.file.file_name().map_or_else(|| damage.file.clone(), |name| to.join(name));
            Damage { file, ..damage }
        };
        Ok(RestoreReport { backup: info(&record), entries, damage: damage.into_iter().map(moved).collect() })
    }

    /// Creates the store in `dir`, the identity last, and verifies all of it.
    fn fill(&self, record: &BackupRecord, dir: &Path, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
        let disk = self.backups.disk();
        disk.create_dir(dir).map_err(|e| Error::io("create", dir, &e))?;
        make_lock(disk, &dir.join(names::LOCK))?;
        // Every byte is written once and read once.
        let total_bytes = record.bytes().saturating_mul(2);
        let mut transfer = Transfer {
            disk,
            progress: &mut *progress,
            done_bytes: 0,
            total_bytes,
            activity: format!("the restoration of backup {}", record.number),
        };
        for segment in &record.catalog.segments {
            let to = dir.join(names::segment(segment.id, segment.kind));
            transfer.copy(&self.backups.segment(segment), &to, length_of(segment))?;
        }
        let identity = self.identity(record)?;
        let mut catalog = record.catalog.clone();
        catalog.identity = identity.encode();
        catalog_file::replace(disk, dir, &catalog).map_err(WriteFailure::into_error)?;
        write_file(disk, &dir.join(names::IDENTITY), &identity.encode(), true)?;
        uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))?;
        let mut verifying = |done: Progress| {
            progress(Progress {
                done_bytes: (total_bytes / 2 + done.done_bytes).min(total_bytes),
                total_bytes,
            })
        };
        verify(dir, &self.backups.options, &mut verifying)
    }

    /// The identity of the new store: the backup's identity with a new incarnation.
    fn identity(&self, record: &BackupRecord) -> Result<Identity> {
        let path = self.backups.dir.join(names::backup(record.number));
        let identity = Identity::decode(&record.catalog.identity).map_err(|fault| match fault {
            IdentityFault::Version(_) | IdentityFault::Features(_) => {
                let text = format!(
                    "{} is the backup of a store of a newer version; use a newer Pentad",
                    path.display()
                );
                Error::new(ErrorKind::NotAStore, text)
            }
            IdentityFault::Foreign | IdentityFault::Damaged => {
                Error::damaged(&path, 0, "the identity of the store is not what was written")
            }
        })?;
        if identity.log_kind() != LogKind::Commits {
            return Err(Error::damaged(&path, 0, "it is not the record of a backup of a store"));
        }
        if let Owner::Store(store_id) = self.backups.owner
            && identity.store_id != store_id
        {
            return Err(Error::damaged(&path, 0, "it is the record of a backup of another store"));
        }
        let mut incarnation = [0; 16];
        let random = &self.backups.options.environment.random;
        random.fill(&mut incarnation).map_err(|e| Error::io("draw an incarnation for", &path, &e))?;
        Ok(Identity { incarnation, ..identity })
    }

    fn damaged(&self, record: &BackupRecord, damage: &[Damage]) -> Error {
        let first =
            damage.first().map(|damage| format!(", first at offset {}: {}", damage.offset, damage.what));
        let file = damage.first().and_then(|damage| damage.file.file_name()).unwrap_or_default();
        let text = format!(
            "backup {} in {} is damaged in {} place(s), in {}{}; an earlier backup may be whole",
            record.number,
            self.backups.dir.display(),
            damage.len(),
            file.display(),
            first.unwrap_or_default()
        );
        Error::new(ErrorKind::Damaged, text)
    }
}
