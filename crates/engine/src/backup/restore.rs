//! Restores a store from a backup. Each public method sets up a `Restore`, which takes these steps:
//!
//! 1. It keeps removals out of the repository, and chooses the backup.
//! 2. It copies the segments into a staging directory. The log of a continuous backup is cut at the requested
//!    point.
//! 3. It writes the catalog, and an identity with a new incarnation.
//! 4. It verifies the whole new store.
//! 5. If the store has tokens and the backups go on after its state, it applies the later `revocations`.
//! 6. It moves the store into its place. After an error it removes the staging directory instead.
//!
//! Invariants: the store gets its name only after all its bytes were read back from its own files, verified,
//! and are durable. Until then no store is at its path. The repository is only read. File names are computed
//! from numbers in the manifest, not taken from it.

use std::ops::ControlFlow;
use std::path::Path;

use pentad_core::reports::{Damage, VerifyReport};

use super::cut::Cut;
use super::destination::Destination;
use super::report::{RestorePoint, RestoreReport};
use super::repository::{Backups, describe, info};
use super::revocations::Tokens;
use super::transfer::Transfer;
use crate::api::maintenance::verify;
use crate::env::uninterrupted;
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{Manifest, Owner, length_of};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::dictionary::ONE_IS_DAMAGED;
use crate::format::identity::{Features, Identity, IdentityFault, LogKind};
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::log::catalog_file::{self, write_file};
use crate::log::create::make_lock;
use crate::log::writer::WriteFailure;
use crate::numbers::Sequence;
use crate::progress::{Answer, OnProgress, Progress};

impl Backups {
    /// Makes a store at `to`, a new or an empty directory, from backup `number`, or from the newest one. If a
    /// restored copy of the store has backups in the same place, the number is required.
    ///
    /// The sequences and the batch log of the new store continue those of the backup. It keeps the store id
    /// and gets a new incarnation. All its bytes are verified before it gets its name, and durable when this
    /// returns. New backups go on meanwhile, but none can be removed.
    ///
    /// An earlier state does not get back the tokens that the newest backup of the same store lacks. The restore
    /// deletes them in one further commit. To find them, it copies the newest backup into the new directory first.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::Damaged`]: the backup is damaged. Try an earlier one, or save the rest with
    ///   [`Backups::restore_damaged`].
    /// - [`ErrorKind::InvalidInput`]: `to` exists, and is not an empty directory.
    /// - [`ErrorKind::StoreNotFound`]: there is no such backup.
    /// - [`ErrorKind::Locked`]: backups are being removed, or another restore fills `to`.
    /// - [`ErrorKind::Cancelled`]: `progress` returned [`ControlFlow::Break`].
    /// - Any error that prevents a read or write.
    ///
    /// Nothing is left at `to` then, unless only a final sync failed.
    pub fn restore<A: Answer>(
        &self,
        number: Option<u64>,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<RestoreReport> {
        let mut flow = |done| progress(done).flow();
        Restore::of(self).run(number, to.as_ref(), &mut flow)
    }

    /// Like [`Backups::restore`], but the new store has the state at `point`. Without a `number`, the newest
    /// backup that [covers](crate::BackupInfo::covers) the point is used. Entries keep their deadlines, so
    /// those that have expired since are absent.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotRetained`] if no backup has that state. [`ErrorKind::InvalidInput`] without a
    /// `number`, if the backups show that the store may have lost that commit and used its sequence again.
    /// Otherwise as [`Backups::restore`].
    pub fn restore_at<A: Answer>(
        &self,
        number: Option<u64>,
        point: RestorePoint,
        to: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<RestoreReport> {
        let mut flow = |done| progress(done).flow();
        Restore { point: Some(point), ..Restore::of(self) }.run(number, to.as_ref(), &mut flow)
    }

    /// Makes a replica from a snapshot. It goes on with the same history, so it keeps the
    /// [`restored_at`](crate::Store::restored_at) of its source.
    ///
    /// # Errors
    ///
    /// As [`Backups::restore`].
    #[doc(hidden)]
    pub fn restore_replica(&self, to: &Path) -> Result<RestoreReport> {
        Restore { purpose: Purpose::Replica, ..Restore::of(self) }
            .run(None, to, &mut |_| ControlFlow::Continue(()))
    }

    /// Like [`Backups::restore`], but accepts a damaged backup and lists the damage in the report. The new
    /// store may refuse to open; [`repair`](crate::repair()) then copies its good entries.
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
        Restore { purpose: Purpose::Salvage, ..Restore::of(self) }.run(number, to.as_ref(), &mut flow)
    }
}

/// The use of a restored store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Store,
    /// The new store is a replica, and so is not marked as restored.
    Replica,
    /// Damage is only reported, and does not stop the restore.
    Salvage,
    /// The store is only read for its tokens. Not even a lost file stops the copy.
    Tokens,
}

impl Purpose {
    fn accepts_damage(self) -> bool {
        matches!(self, Self::Salvage | Self::Tokens)
    }
}

/// The settings of one restore.
struct Restore<'a> {
    backups: &'a Backups,
    purpose: Purpose,
    /// The state to restore; `None` for the end of the backup.
    point: Option<RestorePoint>,
}

impl<'a> Restore<'a> {
    fn of(backups: &'a Backups) -> Self {
        Self { backups, purpose: Purpose::Store, point: None }
    }

    fn run(&self, number: Option<u64>, to: &Path, progress: &mut OnProgress<'_>) -> Result<RestoreReport> {
        let _lock = self.backups.prevent_removals()?;
        let manifest = self.choose_backup(number)?;
        let destination = Destination::prepare(self.backups, to)?;
        let (sequence, verified) = match self.fill_and_commit(&manifest, &destination, progress) {
            Ok(restored) => restored,
            Err(error) => {
                return match destination.discard() {
                    Ok(()) => Err(error),
                    Err(failed) => Err(Error::new(error.kind(), format!("{error}; {failed}"))),
                };
            }
        };
        let VerifyReport { entries, damage, .. } = verified;
        // The verification has named the files in the staging directory.
        let at_destination = |damage: Damage| {
            let file = damage.file.file_name().map_or_else(|| damage.file.clone(), |name| to.join(name));
            Damage { file, ..damage }
        };
        Ok(RestoreReport {
            backup: info(&manifest),
            sequence,
            entries,
            damage: damage.into_iter().map(at_destination).collect(),
        })
    }

    /// The manifest of the backup `number`. Without a number, it chooses the newest backup that has the
    /// point.
    fn choose_backup(&self, number: Option<u64>) -> Result<Manifest> {
        let number = match (number, self.point) {
            (Some(number), _) => number,
            (None, Some(point)) => self.backups.covering(point)?,
            (None, None) => self.backups.newest()?,
        };
        let manifest = self.backups.manifest(number)?;
        if let Some(point) = self.point
            && !info(&manifest).covers(point)
        {
            let text = format!("backup {number} in {} lacks {}", self.backups.dir.display(), describe(point));
            return Err(Error::new(ErrorKind::NotRetained, text));
        }
        Ok(manifest)
    }

    /// Creates the store in the staging directory, and moves it into place. Fails before the move if the
    /// store has damage that is not accepted. Returns the store's last commit, and the result of its
    /// verification.
    fn fill_and_commit(
        &self,
        manifest: &Manifest,
        destination: &Destination,
        progress: &mut OnProgress<'_>,
    ) -> Result<(Sequence, VerifyReport)> {
        // The destination's handle of the repository gives new files to the owner of an existing directory.
        let restore = Restore { backups: &destination.backups, ..*self };
        let mut filled = restore.fill(manifest, &destination.staging, progress)?;
        let (sequence, _) = filled;
        if self.purpose != Purpose::Replica
            && let Some(mut tokens) = Tokens::at_risk(destination, manifest, sequence)?
        {
            // The later states take turns with the wanted one, so that the disk never needs space for two.
            tokens.follow_later_backups(&mut |later| {
                let copy = Restore { purpose: Purpose::Tokens, point: None, ..restore };
                copy.copy_store(later, &destination.staging, later.bytes(), progress).map(drop)
            })?;
            destination.empty_staging()?;
            filled = restore.fill(manifest, &destination.staging, progress)?;
            tokens.apply()?;
        }
        destination.commit()?;
        Ok(filled)
    }

    /// Creates the store in `dir`, and returns its catalog. The identity file is written last, because it makes
    /// the directory a store. The progress counts up to `total_bytes`.
    fn copy_store(
        &self,
        manifest: &Manifest,
        dir: &Path,
        total_bytes: u64,
        progress: &mut OnProgress<'_>,
    ) -> Result<Catalog> {
        let disk = self.backups.disk();
        make_lock(disk, &dir.join(names::LOCK))?;
        let activity = format!("the restoration of backup {}", manifest.number);
        let mut transfer = Transfer { disk, progress, done_bytes: 0, total_bytes, activity };
        let identity = self.new_identity(manifest)?;
        let mut catalog = self.copy_segments(manifest, &identity, dir, &mut transfer)?;
        catalog.identity = identity.encode();
        catalog_file::replace(disk, dir, &catalog).map_err(WriteFailure::into_error)?;
        write_file(disk, &dir.join(names::IDENTITY), &identity.encode())?;
        uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))?;
        Ok(catalog)
    }

    /// Creates the store in `dir`, and verifies all of it. Returns its last commit, and the result of the
    /// verification. Fails if the store has damage that is not accepted.
    fn fill(
        &self,
        manifest: &Manifest,
        dir: &Path,
        progress: &mut OnProgress<'_>,
    ) -> Result<(Sequence, VerifyReport)> {
        // The copy is the first half of the progress, and the verification is the second half.
        let total_bytes = manifest.bytes().saturating_mul(2);
        let catalog = self.copy_store(manifest, dir, total_bytes, progress)?;
        let mut progress_of_verification = |done: Progress| {
            progress(Progress {
                done_bytes: (total_bytes / 2 + done.done_bytes).min(total_bytes),
                total_bytes,
            })
        };
        let mut verified = verify(dir, &self.backups.options, &mut progress_of_verification)?;
        // A compacted segment has two copies of its compression dictionary. One damaged copy costs no data,
        // and the restored store replaces such a file by itself.
        verified.damage.retain(|damage| damage.what != ONE_IS_DAMAGED);
        if !self.purpose.accepts_damage() && !verified.damage.is_empty() {
            return Err(self.damage_error(manifest, &verified.damage));
        }
        Ok((catalog.last_sequence, verified))
    }

    /// Copies the segments that the new store needs, and returns its catalog.
    fn copy_segments(
        &self,
        manifest: &Manifest,
        identity: &Identity,
        dir: &Path,
        transfer: &mut Transfer<'_>,
    ) -> Result<Catalog> {
        // Returns whether the store has the file now.
        let mut copy = |segment: &SegmentDescription| {
            let to = dir.join(names::segment(segment.id, segment.kind));
            match transfer.copy(&self.backups.segment(segment), &to, length_of(segment)) {
                Err(error) if self.purpose == Purpose::Tokens && error.kind() == ErrorKind::Damaged => {
                    Ok(false)
                }
                copied => copied.map(|()| true),
            }
        };
        // Only a continuous backup has a start. Any other backup is copied as it is.
        let Some(start) = manifest.start else {
            for segment in &manifest.catalog.segments {
                copy(segment)?;
            }
            return Ok(manifest.catalog.clone());
        };
        let mut cut = Cut::new(&self.backups.options.environment, dir, identity, start, self.point);
        let mut catalog = Catalog { segments: Vec::new(), ..manifest.catalog.clone() };
        let mut segments = manifest.catalog.segments.clone();
        // The log comes first, because its cut decides which other segments are needed.
        segments.sort_by_key(|segment| segment.kind != SegmentKind::Log);
        for mut segment in segments {
            if !cut.needs(&segment) {
                continue;
            }
            let is_copied = copy(&segment)?;
            if is_copied && segment.kind == SegmentKind::Log {
                match cut.read(&mut segment) {
                    // The verification lists this damage.
                    Err(error) if self.purpose.accepts_damage() && error.kind() == ErrorKind::Damaged => {}
                    read => read?,
                }
            }
            catalog.add(segment);
        }
        cut.finish(&mut catalog)?;
        Ok(catalog)
    }

    /// The identity of the new store: the backup's identity with a new incarnation, and the time of the
    /// restore.
    fn new_identity(&self, manifest: &Manifest) -> Result<Identity> {
        let path = self.backups.dir.join(names::backup(manifest.number));
        let identity = Identity::decode(&manifest.catalog.identity).map_err(|fault| match fault {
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
            return Err(Error::damaged(&path, 0, "it is not the manifest of a backup of a store"));
        }
        if let Owner::Store(store_id) = self.backups.owner
            && identity.store_id != store_id
            // Without the header, the owner is a guess. The replicas of a cluster have different ids.
            && !self.backups.has_lost_header()
        {
            return Err(Error::damaged(&path, 0, "it is the manifest of a backup of another store"));
        }
        let mut incarnation = [0; 16];
        let random = &self.backups.options.environment.random;
        random.fill(&mut incarnation).map_err(|e| Error::io("draw an incarnation for", &path, &e))?;
        // A restored store keeps the time of its restore in `created_ns`. A replica keeps the value of its
        // source.
        let mut identity = Identity { incarnation, ..identity };
        if self.purpose != Purpose::Replica {
            identity.features.compatible |= Features::RESTORED;
            identity.created_ns = self.backups.options.environment.clock.wall_ns();
        }
        Ok(identity)
    }

    /// The error that refuses a damaged backup. It describes the first damage.
    fn damage_error(&self, manifest: &Manifest, damage: &[Damage]) -> Error {
        let first =
            damage.first().map(|damage| format!(", first at offset {}: {}", damage.offset, damage.what));
        let file = damage.first().and_then(|damage| damage.file.file_name()).unwrap_or_default();
        let text = format!(
            "backup {} in {} is damaged in {} place(s), in {}{}; an earlier backup may be whole",
            manifest.number,
            self.backups.dir.display(),
            damage.len(),
            file.display(),
            first.unwrap_or_default()
        );
        Error::new(ErrorKind::Damaged, text)
    }
}
