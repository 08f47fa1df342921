//! `Backups`: a *repository*, the directory that has the backups of one store or cluster. This file opens and
//! locks it, reads and writes its records, and chooses the backup for a restore.
//!
//! The file `repository`, the *header*, names the *owner*: a store or a cluster. If it is lost or damaged,
//! the other files name the owner. Each backup has a *record*, `NNNNNNNN.backup`, which lists its files in
//! the directory `segments`. A *history* is a series of backups that continue each other. A restored copy of
//! a store has the same owner as the original, but another *incarnation*, a random id. So it begins another
//! history.
//!
//! Invariants: a segment is complete and durable before a record refers to it. Segments without a record are
//! leftovers. Records change atomically, so readers need not exclude a new backup. Writers lock the header.
//! Readers share a lock on `segments`, which a removal takes after it has locked the header.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

use super::fork::reused_sequences;
use super::fork::timelines::Timelines;
use super::report::{BackupInfo, RestorePoint};
use super::segment_check::CheckError;
use crate::env::{Access, Disk, File, Lock, LockMode, PathKind, is_incidental, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{
    BackupFault, BackupRecord, Owner, REPOSITORY_LENGTH, decode_repository, encode_repository, length_of,
};
use crate::format::catalog::SegmentRecord;
use crate::format::identity::Identity;
use crate::format::{NUMBERS_END, names};
use crate::log::catalog_file::write_file;
use crate::log::create::sync_name;
use crate::log::directory::{Directory, inspect};
use crate::log::frame_reader::{FileSource, Source as _};
use crate::numbers::{Sequence, Timestamp};
use crate::options::Options;

/// The last argument of `write_file` for contents that must be durable.
const SYNCED: bool = true;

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

/// The contents of the path of a repository.
enum Contents {
    /// The path does not exist.
    Nothing,
    /// A directory that has at most the leftovers of an interrupted creation.
    Empty,
    Repository(Owner),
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
            options.environment.disk.create_dir(dir).map_err(|e| Error::io("create", dir, &e))?;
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
            disk.create_dir(&segments).map_err(|e| Error::io("create", &segments, &e))?;
            sync_name(disk, &segments)?;
        }
        Ok(Self { dir: resolved, owner, options })
    }

    /// Writes a lost header again for `cluster`, if `arriving` comes from a replica that has a backup here.
    ///
    /// In the backups that version 0.1.1 took of a cluster, only the header names that cluster. Without the
    /// header, they seem to belong to a single store.
    pub(super) fn adopt_if_unowned(&self, cluster: Owner, arriving: &BackupRecord) -> Result<()> {
        let is_of_replica = |number| {
            self.record(number).is_ok_and(|record| incarnation_of(&record) == incarnation_of(arriving))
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
    /// [`ErrorKind::Damaged`] when the record of a backup is unreadable. The other backups can still be
    /// restored.
    pub fn list(&self) -> Result<Vec<BackupInfo>> {
        let mut backups = Vec::new();
        for number in self.numbers()? {
            match self.record(number) {
                // Another process has just removed it.
                Err(error) if error.kind() == ErrorKind::StoreNotFound => {}
                record => backups.push(info(&record?)),
            }
        }
        Ok(backups)
    }

    /// Another handle to the same directory.
    pub(super) fn duplicate(&self) -> Self {
        Self { dir: self.dir.clone(), owner: self.owner, options: self.options.clone() }
    }

    /// The number of the newest backup. Fails if there are several histories, each with its newest backup.
    pub(super) fn newest(&self) -> Result<u64> {
        let numbers = self.numbers()?;
        let Some(&last) = numbers.last() else {
            let text = format!("there is no backup in {} yet", self.dir.display());
            return Err(Error::new(ErrorKind::StoreNotFound, text));
        };
        let mut newest_by_history: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        // An unreadable record is reported when its backup is restored.
        for record in numbers.into_iter().filter_map(|number| self.record(number).ok()) {
            newest_by_history.insert(self.history_id(&record), record.number);
        }
        if newest_by_history.len() < 2 {
            return Ok(last);
        }
        let mut candidates = Vec::from_iter(newest_by_history.into_values());
        candidates.sort_unstable();
        let candidates: Vec<String> = candidates.iter().map(u64::to_string).collect();
        let text = format!(
            "{} holds backups of a store and of restored copies of it, whose newest are {}; say which, by its number",
            self.dir.display(),
            candidates.join(" and ")
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// The number of the newest backup that has the state at `point`. Fails if several histories have such a
    /// state, or if the store may have used the sequence of `point` twice.
    pub(super) fn covering(&self, point: RestorePoint) -> Result<u64> {
        let mut choice_by_history: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        // A damaged record matters only if no other backup has the point.
        let mut unreadable = None;
        for number in self.numbers()? {
            let record = match self.record(number) {
                Ok(record) => record,
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    unreadable = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            if !info(&record).covers(point) {
                continue;
            }
            let history = self.history_id(&record);
            // If the store has lost commits, the later backup shows no writes during their time. The earlier
            // backup has the state that the store really had then, so it stays the choice.
            if let RestorePoint::Time(_) = point
                && let Some(&earlier) = choice_by_history.get(&history)
                && self.may_have_lost_commits(earlier, &record)?
            {
                continue;
            }
            choice_by_history.insert(history, number);
        }
        let mut numbers = Vec::from_iter(choice_by_history.into_values());
        numbers.sort_unstable();
        match numbers[..] {
            [number] => {
                if let RestorePoint::Sequence(sequence) = point {
                    self.check_used_once(sequence, number)?;
                }
                Ok(number)
            }
            [] => Err(unreadable.unwrap_or_else(|| {
                let text = format!("no backup in {} has {}", self.dir.display(), describe(point));
                Error::new(ErrorKind::NotRetained, text)
            })),
            [first, second, ..] => {
                let text = format!(
                    "backups {first} and {second} in {} both have {}, for a store and for a restored copy of it; \
                     say which, by its number",
                    self.dir.display(),
                    describe(point)
                );
                Err(Error::new(ErrorKind::InvalidInput, text))
            }
        }
    }

    /// Whether the store may have lost commits between the backup with the number `earlier` and the `later`
    /// one, as in a power cut. `fork.rs` has the rules.
    fn may_have_lost_commits(&self, earlier: u64, later: &BackupRecord) -> Result<bool> {
        let earlier = self.record(earlier)?;
        let markers = self.markers()?;
        let timelines = self.timelines()?;
        Ok(reused_sequences(&earlier, later, &markers, &timelines).is_some())
    }

    /// Fails if the store may have lost the commit `sequence`, and given its sequence to another commit. The
    /// check compares consecutive backups in the history of the backup `covering`, which has such a commit.
    fn check_used_once(&self, sequence: Sequence, covering: u64) -> Result<()> {
        let history = self.history_id(&self.record(covering)?);
        let markers = self.markers()?;
        let timelines = self.timelines()?;
        // Of the backups so far, the one that was taken last. It need not have the highest number, because a
        // continuous backup can go on after a single backup.
        let mut latest: Option<BackupRecord> = None;
        for number in self.numbers()? {
            let record = match self.record(number) {
                Ok(record) if self.history_id(&record) == history => record,
                Ok(_) => continue,
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                Err(error) => return Err(error),
            };
            if let Some(earlier) = &latest
                && reused_sequences(earlier, &record, &markers, &timelines)
                    .is_some_and(|reused| reused.contains(&sequence))
            {
                let text = format!(
                    "the store may have lost commits between backups {} and {number} in {}, and used the sequence \
                     {sequence} twice; backup {covering} has such a commit, so give its number, or a time",
                    earlier.number,
                    self.dir.display(),
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            if latest.as_ref().is_none_or(|latest| latest.taken_ns <= record.taken_ns) {
                latest = Some(record);
            }
        }
        Ok(())
    }

    /// The names in a directory.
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

    /// The number for the next backup.
    pub(super) fn next_number(&self) -> Result<u64> {
        let number = self.numbers()?.last().map_or(1, |last| last + 1);
        if number < NUMBERS_END {
            return Ok(number);
        }
        let text = format!("{} holds a backup with an impossibly high number", self.dir.display());
        Err(Error::new(ErrorKind::LimitExceeded, text))
    }

    /// Reads the record of the backup `number`. The error is `StoreNotFound` if there is no such backup, and
    /// `Damaged` if the record is not what was written.
    pub(super) fn record(&self, number: u64) -> Result<BackupRecord> {
        let path = self.dir.join(names::backup(number));
        // A continuous backup may replace the record at any moment. So the length and the bytes of the record
        // must come from the same open file.
        let file = match self.disk().open(&path, Access::Read) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(self.no_such_backup(number)),
            opened => opened.map_err(|e| Error::io("read", &path, &e))?,
        };
        let bytes = read_record(&*file).map_err(|e| CheckError::of_read(&path, 0, &e).into_error())?;
        match BackupRecord::decode(&bytes) {
            Ok(record) if record.number == number => Ok(record),
            Err(BackupFault::Version(version)) => Err(newer(&path, version)),
            Ok(_) | Err(BackupFault::Foreign | BackupFault::Damaged) => {
                Err(Error::damaged(&path, 0, "the record of the backup is not what was written"))
            }
        }
    }

    pub(super) fn no_such_backup(&self, number: u64) -> Error {
        Error::new(ErrorKind::StoreNotFound, format!("there is no backup {number} in {}", self.dir.display()))
    }

    /// Completes a backup by writing its record, atomically and durably.
    pub(super) fn write_record(&self, record: &BackupRecord) -> Result<()> {
        let name = names::backup(record.number);
        let path = self.dir.join(&name);
        let temporary = self.dir.join(name + names::UNFINISHED);
        write_file(self.disk(), &temporary, &record.encode(), SYNCED)?;
        self.disk().rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
        self.sync_dir(&self.dir)
    }

    /// The directory of the segments.
    pub(super) fn segments_dir(&self) -> PathBuf {
        self.dir.join(names::BACKED_UP)
    }

    /// The path of the file that has this segment in the repository.
    pub(super) fn segment(&self, record: &SegmentRecord) -> PathBuf {
        self.segments_dir().join(names::backed_up(record))
    }

    /// The history of a backup. For a store this is the incarnation, which a restore changes. All replicas of
    /// a cluster share one history.
    pub(super) fn history_id(&self, record: &BackupRecord) -> [u8; 16] {
        match self.owner {
            Owner::Store(_) => incarnation_of(record),
            Owner::Cluster(id) => id,
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.options.environment.disk
    }

    /// Locks the header, and waits up to the lock timeout. If the header is lost, this first writes it again.
    pub(super) fn lock(&self, mode: LockMode) -> Result<Box<dyn Lock>> {
        if self.has_lost_header() && owner_by_records(self.disk(), &self.dir) == Some(self.owner) {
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

/// Reads the length that a record claims. One more byte is read from a longer file, so that decoding fails.
fn read_record(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut source = FileSource::new(file, None);
    let claimed = BackupRecord::claimed_length(source.slice(0, BackupRecord::HEAD_BYTES)?);
    let length = claimed.unwrap_or(0).saturating_add(1).min(file.length()?);
    Ok(source.slice(0, length)?.to_vec())
}

/// A point, for messages.
pub(super) fn describe(point: RestorePoint) -> String {
    match point {
        RestorePoint::Sequence(sequence) => format!("the state after commit {sequence}"),
        RestorePoint::Time(_) => "the state at that time".to_owned(),
    }
}

/// The incarnation of the store from which a backup came.
pub(super) fn incarnation_of(record: &BackupRecord) -> [u8; 16] {
    // All unreadable identities share an incarnation of zeros. Restoring such a backup reports the error.
    Identity::decode(&record.catalog.identity).map(|identity| identity.incarnation).unwrap_or_default()
}

/// The public description of a backup.
pub(super) fn info(record: &BackupRecord) -> BackupInfo {
    let taken = Timestamp(record.taken_ns);
    BackupInfo {
        number: record.number,
        sequence: record.catalog.last_sequence,
        oldest: record.catalog.retention_watermark,
        taken,
        files: record.catalog.segments.len() as u64,
        bytes: record.catalog.segments.iter().map(length_of).sum(),
        incarnation: incarnation_of(record),
        is_continuous: record.start.is_some(),
        first_sequence: record.start.map_or(record.catalog.last_sequence, |start| start.sequence),
        first_time: record.start.map_or(taken, |start| start.time),
        last_time: record.start.map_or(taken, |_| record.catalog.time.max(taken)),
    }
}

/// Identifies the contents of `dir`. Everything but a repository or an empty directory is an error that says
/// what it is.
fn identify(disk: &dyn Disk, dir: &Path) -> Result<Contents> {
    let refused = |what: &str| Err(not_backups(dir, what));
    match disk.kind(dir).map_err(|e| Error::io("look at", dir, &e))? {
        None => return Ok(Contents::Nothing),
        Some(PathKind::Directory) => {}
        Some(PathKind::File | PathKind::Other) => return refused("it is a file"),
    }
    let error = match read_header(disk, dir) {
        Ok(owner) => return Ok(Contents::Repository(owner)),
        Err(error) => error,
    };
    // The directory has no valid header. It may be a repository that has lost it, a store, or something else.
    if is_loss(&error)
        && let Some(owner) = owner_by_records(disk, dir)
    {
        return Ok(Contents::Repository(owner));
    }
    if error.kind() != ErrorKind::StoreNotFound {
        return Err(error);
    }
    if let Ok(Directory::Store(_)) = inspect(disk, dir) {
        return refused("it is a store");
    }
    let file_names = disk.list(dir).map_err(|e| Error::io("list", dir, &e))?;
    // An interrupted creation leaves these names.
    let is_ours = |name: &OsStr| name == names::BACKED_UP || name == names::REPOSITORY_NEW;
    match file_names.iter().find(|name| !is_ours(name) && !is_incidental(name)) {
        None => Ok(Contents::Empty),
        Some(_) => refused("it holds other things"),
    }
}

/// The error for a repository that belongs to `found`, and not to `expected`.
fn wrong_owner(dir: &Path, found: Owner, expected: Owner) -> Error {
    let other = match found {
        Owner::Store(_) => "another store",
        Owner::Cluster(_) => "another cluster",
    };
    let mut text = format!("{} holds the backups of {other}; name another directory", dir.display());
    if std::mem::discriminant(&found) != std::mem::discriminant(&expected) {
        text.push_str(" (a cluster shares none with a store, even if it has grown from that store)");
    }
    Error::new(ErrorKind::InvalidInput, text)
}

fn not_backups(dir: &Path, what: &str) -> Error {
    Error::new(ErrorKind::NotAStore, format!("{} is not a directory of backups: {what}", dir.display()))
}

/// The owner that the file `repository` names.
fn read_header(disk: &dyn Disk, dir: &Path) -> Result<Owner> {
    let path = dir.join(names::REPOSITORY);
    let file = match disk.open(&path, Access::Read) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(Error::new(ErrorKind::StoreNotFound, format!("{} is missing", path.display())));
        }
        opened => opened.map_err(|e| Error::io("read", &path, &e))?,
    };
    // One byte more than a header, so that a longer file fails to decode.
    let mut bytes = [0; REPOSITORY_LENGTH + 1];
    let length =
        file.read_full_at(&mut bytes, 0).map_err(|e| CheckError::of_read(&path, 0, &e).into_error())?;
    decode_repository(&bytes[..length]).map_err(|fault| match fault {
        BackupFault::Version(version) => newer(&path, version),
        // Beside our own records, a header without our magic is damaged, and not foreign.
        BackupFault::Foreign if owner_by_records(disk, dir).is_none() => {
            not_backups(dir, "its `repository` file was written by another program")
        }
        BackupFault::Foreign | BackupFault::Damaged => {
            Error::damaged(&path, 0, "the header of the repository fails its checksum")
        }
    })
}

/// Whether an error of `read_header` means that the header is missing or damaged.
fn is_loss(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::Damaged)
}

/// The owner according to the files other than the header; `None` if none of them can be read.
///
/// A cluster leaves *timeline* files, whose names have its id. Without them, the newest readable record names
/// a store. Version 0.1.1 wrote no timelines, so its backups of a cluster count as those of a replica.
fn owner_by_records(disk: &dyn Disk, dir: &Path) -> Option<Owner> {
    let file_names =
        BTreeSet::from_iter(disk.list(dir).ok()?.into_iter().filter_map(|name| name.into_string().ok()));
    if let Some(id) = Timelines::among(&file_names).first_cluster() {
        return Some(Owner::Cluster(id));
    }
    file_names.iter().rev().filter(|name| names::parse_backup(name).is_some()).find_map(|name| {
        let file = disk.open(&dir.join(name), Access::Read).ok()?;
        let bytes = read_record(&*file).ok()?;
        let record = BackupRecord::decode(&bytes).ok()?;
        let identity = Identity::decode(&record.catalog.identity).ok()?;
        Some(Owner::Store(identity.store_id))
    })
}

/// Creates a repository in `dir`, or writes its lost header again. The header is written last, so a directory
/// that has one is complete.
fn create(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<()> {
    let segments = dir.join(names::BACKED_UP);
    match disk.create_dir(&segments) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(Error::io("create", &segments, &e)),
        _ => {}
    }
    let sync = |dir: &Path| {
        uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))
    };
    sync(dir)?;
    let temporary = dir.join(names::REPOSITORY_NEW);
    write_file(disk, &temporary, &encode_repository(owner), SYNCED)?;
    let path = dir.join(names::REPOSITORY);
    disk.rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
    sync(dir)?;
    sync_name(disk, dir)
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
