//! `Backups`: opens and locks a repository, and reads and writes its manifests.
//!
//! The manifest of a backup, `NNNNNNNN.backup`, lists its files in the directory `segments`.
//!
//! Invariants: a segment is complete and durable before a manifest refers to it. Segments without a manifest
//! are leftovers. Manifests change atomically, so readers need not exclude a new backup. Writers lock the
//! header. Readers share a lock on `segments`, which a removal takes after it has locked the header.

mod choice;
mod header;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

pub(super) use self::choice::describe;
use self::header::{
    Contents, create, create_dir_durably, identify, is_loss, owner_by_manifests, read_header, wrong_owner,
};
use super::report::BackupInfo;
use super::segment_check::CheckError;
use super::transfer::remove_if_present;
use crate::env::{Access, Disk, File, Lock, LockMode, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupFault, Manifest, Owner, length_of};
use crate::format::catalog::SegmentDescription;
use crate::format::identity::Identity;
use crate::format::{NUMBERS_END, names};
use crate::log::catalog_file::write_file;
use crate::log::frame_reader::{FileSource, Source as _};
use crate::numbers::Timestamp;
use crate::options::Options;

/// The backups of one store, or of one cluster, in a directory of their own.
///
/// ```
/// use pentad_engine::{Backups, Store};
/// # let dir = tempfile::tempdir()?;
/// # let (data, backups, restored) = (dir.path().join("data"), dir.path().join("backups"), dir.path().join("restored"));
/// let store = Store::open(&data)?;
/// store.put("a", "1")?;
/// store.backup(&backups, &mut |_| ())?; // makes the directory; later backups add only new data
/// store.put("a", "2")?;
///
/// Backups::open(&backups)?.restore(None, &restored, &mut |_| ())?; // the newest, verified
/// assert_eq!(Store::open(&restored)?.get("a")?.as_deref(), Some(&b"1"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Backups {
    pub(super) dir: PathBuf,
    pub(super) owner: Owner,
    pub(super) options: Options,
}

impl Backups {
    /// Opens the backups in the directory `dir`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::StoreNotFound`] when there are none. [`ErrorKind::NotAStore`] when the directory has
    /// something else, or backups from a newer version.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self> {
        Self::open_with(dir.as_ref(), &Options::new())
    }

    /// Like [`Self::open`], with the environment of `options`.
    pub(super) fn open_with(dir: &Path, options: &Options) -> Result<Self> {
        let not_found =
            || Error::new(ErrorKind::StoreNotFound, format!("there are no backups at {}", dir.display()));
        let Contents::Repository(_) = identify(&*options.environment.disk, dir)? else {
            return Err(not_found());
        };
        // `hold` binds the disk to this directory, even if it is renamed. The path may have changed before
        // that, so the second look is the one that counts.
        let (resolved, options) = options.hold(dir, names::REPOSITORY)?;
        let Contents::Repository(owner) = identify(&*options.environment.disk, &resolved)? else {
            return Err(not_found());
        };
        Ok(Self { dir: resolved, owner, options })
    }

    /// Opens the backups of `owner` in the directory `dir`, which is created if it is missing.
    pub(super) fn open_or_create(dir: &Path, owner: Owner, options: &Options) -> Result<Self> {
        if let Contents::Nothing = identify(&*options.environment.disk, dir)? {
            create_dir_durably(&*options.environment.disk, dir)?;
        }
        let (resolved, options) = options.hold(dir, names::REPOSITORY)?;
        let disk = &*options.environment.disk;
        let found = match identify(disk, &resolved)? {
            Contents::Repository(found) => found,
            Contents::Nothing | Contents::Empty => {
                create(disk, &resolved, owner)?;
                owner
            }
        };
        if found != owner {
            return Err(wrong_owner(dir, found, owner));
        }
        let segments = resolved.join(names::BACKED_UP);
        if disk.kind(&segments).map_err(|e| Error::io("look at", &segments, &e))?.is_none() {
            create_dir_durably(disk, &segments)?;
        }
        Ok(Self { dir: resolved, owner, options })
    }

    /// Writes a lost header again for `cluster`, if `arriving` comes from a replica that has a backup here.
    ///
    /// In the backups that version 0.1.1 took of a cluster, only the header names that cluster. Without the
    /// header, they seem to belong to a single store.
    pub(super) fn adopt_if_unowned(&self, cluster: Owner, arriving: &Manifest) -> Result<()> {
        let is_of_replica = |number| {
            self.manifest(number).is_ok_and(|manifest| incarnation_of(&manifest) == incarnation_of(arriving))
        };
        let has_guessed_store = matches!(self.owner, Owner::Store(_)) && self.has_lost_header();
        if has_guessed_store && self.numbers()?.into_iter().any(is_of_replica) {
            create(self.disk(), &self.dir, cluster)?;
        }
        Ok(())
    }

    /// Whether the header is missing or damaged.
    pub(super) fn has_lost_header(&self) -> bool {
        read_header(self.disk(), &self.dir).is_err_and(|error| is_loss(&error))
    }

    /// The backups, oldest first.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] when the manifest of a backup is unreadable. The other backups can still be
    /// restored.
    pub fn list(&self) -> Result<Vec<BackupInfo>> {
        let mut backups = Vec::new();
        for number in self.numbers()? {
            match self.manifest(number) {
                // Another process has just removed it.
                Err(error) if error.kind() == ErrorKind::StoreNotFound => {}
                manifest => backups.push(info(&manifest?)),
            }
        }
        Ok(backups)
    }

    /// Another handle to the same directory.
    pub(super) fn duplicate(&self) -> Self {
        Self { dir: self.dir.clone(), owner: self.owner, options: self.options.clone() }
    }

    pub(super) fn names_in(&self, dir: &Path) -> Result<BTreeSet<String>> {
        let names = self.disk().list(dir).map_err(|e| Error::io("list", dir, &e))?;
        Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect())
    }

    /// The numbers of the backups, ascending.
    pub(super) fn numbers(&self) -> Result<Vec<u64>> {
        let names = self.names_in(&self.dir)?.into_iter();
        let mut numbers: Vec<u64> = names.filter_map(|name| names::parse_backup(&name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(super) fn next_number(&self) -> Result<u64> {
        let number = self.numbers()?.last().map_or(1, |last| last + 1);
        if number < NUMBERS_END {
            return Ok(number);
        }
        let text = format!("{} holds a backup with an impossibly high number", self.dir.display());
        Err(Error::new(ErrorKind::LimitExceeded, text))
    }

    /// Reads the manifest of the backup `number`. The error is `StoreNotFound` if there is no such backup,
    /// and `Damaged` if the manifest is not what was written.
    pub(super) fn manifest(&self, number: u64) -> Result<Manifest> {
        let path = self.dir.join(names::backup(number));
        // A continuous backup may replace the manifest at any moment. So the length and the bytes of the
        // manifest must come from the same open file.
        let file = match self.disk().open(&path, Access::Read) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(self.no_such_backup(number)),
            opened => opened.map_err(|e| Error::io("read", &path, &e))?,
        };
        let bytes = read_manifest(&*file).map_err(|e| CheckError::of_read(&path, 0, &e).into_error())?;
        match Manifest::decode(&bytes) {
            Ok(manifest) if manifest.number == number => Ok(manifest),
            Err(BackupFault::Version(version)) => Err(newer(&path, version)),
            Ok(_) | Err(BackupFault::Foreign | BackupFault::Damaged) => {
                Err(Error::damaged(&path, 0, "the manifest of the backup is not what was written"))
            }
        }
    }

    pub(super) fn no_such_backup(&self, number: u64) -> Error {
        Error::new(ErrorKind::StoreNotFound, format!("there is no backup {number} in {}", self.dir.display()))
    }

    /// Completes a backup by writing its manifest, atomically and durably.
    pub(super) fn write_manifest(&self, manifest: &Manifest) -> Result<()> {
        let name = names::backup(manifest.number);
        let path = self.dir.join(&name);
        let temporary = self.dir.join(name + names::UNFINISHED);
        write_file(self.disk(), &temporary, &manifest.encode())?;
        self.disk().rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
        let synced = self.sync_dir(&self.dir);
        // A manifest that a power cut may take must not make a removal give up older backups. The manifest of
        // a continuous backup stays, because it has replaced an earlier one, and the next round writes it
        // again.
        if synced.is_err() && manifest.start.is_none() {
            remove_if_present(self.disk(), &path)?;
        }
        synced
    }

    pub(super) fn segments_dir(&self) -> PathBuf {
        self.dir.join(names::BACKED_UP)
    }

    /// The path of the file that has this segment in the repository.
    pub(super) fn segment(&self, segment: &SegmentDescription) -> PathBuf {
        self.segments_dir().join(names::backed_up(segment))
    }

    /// The history of a backup. For a store this is the incarnation, which a restore changes. All replicas of
    /// a cluster share one history.
    pub(super) fn history_id(&self, manifest: &Manifest) -> [u8; 16] {
        match self.owner {
            Owner::Store(_) => incarnation_of(manifest),
            Owner::Cluster(id) => id,
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.options.environment.disk
    }

    /// Locks the header, and waits up to the lock timeout. If the header is lost, this first writes it again.
    pub(super) fn lock(&self, mode: LockMode) -> Result<Box<dyn Lock>> {
        if self.has_lost_header() && owner_by_manifests(self.disk(), &self.dir) == Some(self.owner) {
            create(self.disk(), &self.dir, self.owner)?;
        }
        let path = self.dir.join(names::REPOSITORY);
        self.options.while_locked(|| {
            let lock = self.disk().lock(&path, mode).map_err(|e| Error::io("lock", &path, &e))?;
            lock.ok_or_else(|| {
                let text =
                    format!("{} is in use by another backup or a removal; wait for it", self.dir.display());
                Error::new(ErrorKind::Locked, text)
            })
        })
    }

    /// Keeps removals from running until the result is dropped. A restore or a verification calls this.
    pub(super) fn prevent_removals(&self) -> Result<Option<Box<dyn Lock>>> {
        self.options.while_locked(|| self.lock_segments(LockMode::Shared))
    }

    /// Locks the directory of the segments, without waiting. Returns `None` if the directory has no lock; a
    /// removal can then make a restore fail.
    pub(super) fn lock_segments(&self, mode: LockMode) -> Result<Option<Box<dyn Lock>>> {
        let dir = self.segments_dir();
        match self.disk().lock_dir(&dir, mode) {
            Ok(None) => {
                let user = match mode {
                    LockMode::Shared => "a removal",
                    LockMode::Exclusive => "a restore or a verification",
                };
                Err(Error::new(
                    ErrorKind::Locked,
                    format!("{} is in use by {user}; wait for it", self.dir.display()),
                ))
            }
            Err(e) if matches!(e.kind(), io::ErrorKind::Unsupported | io::ErrorKind::NotFound) => Ok(None),
            lock => lock.map_err(|e| Error::io("lock", &dir, &e)),
        }
    }

    pub(super) fn sync_dir(&self, dir: &Path) -> Result<()> {
        uninterrupted(|| self.disk().sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))
    }
}

/// Reads the length that a manifest claims. One more byte is read from a longer file, so that decoding fails.
fn read_manifest(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut source = FileSource::new(file, None);
    let claimed = Manifest::claimed_length(source.slice(0, Manifest::HEADER_BYTES)?);
    let length = claimed.unwrap_or(0).saturating_add(1).min(file.length()?);
    Ok(source.slice(0, length)?.to_vec())
}

/// The incarnation of the store from which a backup came.
pub(super) fn incarnation_of(manifest: &Manifest) -> [u8; 16] {
    // All unreadable identities share an incarnation of zeros. Restoring such a backup reports the error.
    Identity::decode(&manifest.catalog.identity).map(|identity| identity.incarnation).unwrap_or_default()
}

/// The public description of a backup.
pub(super) fn info(manifest: &Manifest) -> BackupInfo {
    let taken = Timestamp(manifest.taken_ns);
    BackupInfo {
        number: manifest.number,
        sequence: manifest.catalog.last_sequence,
        oldest: manifest.catalog.retention_watermark,
        taken,
        files: manifest.catalog.segments.len() as u64,
        bytes: manifest.catalog.segments.iter().map(length_of).sum(),
        incarnation: incarnation_of(manifest),
        is_continuous: manifest.start.is_some(),
        first_sequence: manifest.start.map_or(manifest.catalog.last_sequence, |start| start.sequence),
        first_time: manifest.start.map_or(taken, |start| start.time),
        last_time: manifest.start.map_or(taken, |_| manifest.catalog.time.max(taken)),
    }
}

/// The error for a file in the format of a newer version.
fn newer(path: &Path, version: u32) -> Error {
    let text = format!(
        "{} has format version {version} and this program reads version {}; use a newer Pentad",
        path.display(),
        crate::format::VERSION
    );
    Error::new(ErrorKind::NotAStore, text)
}

impl Options {
    /// The backups in the directory `dir`. Only the environment of these options applies to backups.
    ///
    /// # Errors
    ///
    /// As [`Backups::open`].
    pub fn open_backups(&self, dir: impl AsRef<Path>) -> Result<Backups> {
        Backups::open_with(dir.as_ref(), self)
    }
}
