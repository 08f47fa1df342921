//! `Backups`: copies of the objects of a store, in an [`Archive`].
//!
//! Backup n consists of the file `bucket/n`, its record, and a file `bucket/n/NAME` for each object. Tables never
//! change and have unique names, so backups share them.
//!
//! Invariants: a backup only reads the store, and is verified before it is published. A restore writes the marker
//! last, after it has verified the copy.

use std::collections::HashMap;

use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use slatedb::PathResolver;

use super::layout::{Fields, damaged};
use super::maintenance::Maintenance;
use super::marker;
use super::replica::Opener;
use super::verify::{Verified, verify};
use crate::archive::Archive;
use crate::background::Threads;
use crate::encryption::EncryptionKey;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;

const ROOT: &str = "bucket/";

/// How a backup gets the tables that the previous backup has too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommonTables {
    Share,
    CopyAgain,
}

/// The backups of one store on object storage. All methods block.
#[derive(Debug)]
pub struct Backups {
    archive: Archive,
    location: Location,
    options: ObjectOptions,
}

/// The description of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The number of the backup, from 1.
    pub number: u64,
    /// The last commit.
    pub sequence: u64,
    /// The first commit of the batch log.
    pub oldest: u64,
    /// When it was taken, in nanoseconds since 1970.
    pub taken_ns: u64,
    /// The number of its objects.
    pub objects: u64,
    /// The length of its objects.
    pub bytes: u64,
    /// The number of objects that no earlier backup had.
    pub copied: u64,
    /// The length of the objects that no earlier backup had.
    pub copied_bytes: u64,
    /// The CRC-32 of the manifest. SlateDB checks all other objects itself.
    manifest_checksum: u32,
    format: u8,
    source: String,
}

impl Backup {
    fn to_bytes(&self) -> Vec<u8> {
        let Self { number, sequence, oldest, taken_ns, objects, bytes, copied, copied_bytes, .. } = *self;
        let numbers =
            [number, sequence, oldest, taken_ns, objects, bytes, copied, copied_bytes].map(u64::to_le_bytes);
        let checksum = self.manifest_checksum.to_le_bytes();
        let fields = [numbers.as_flattened(), &checksum, &[self.format], self.source.as_bytes()].concat();
        [&crc32fast::hash(&fields).to_le_bytes()[..], &fields].concat()
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Self> {
        let mut fields = Fields(bytes.into());
        if fields.u32()? != crc32fast::hash(&fields.0) {
            return Err(damaged("the record of a backup does not match its checksum"));
        }
        Ok(Self {
            number: fields.u64()?,
            sequence: fields.u64()?,
            oldest: fields.u64()?,
            taken_ns: fields.u64()?,
            objects: fields.u64()?,
            bytes: fields.u64()?,
            copied: fields.u64()?,
            copied_bytes: fields.u64()?,
            manifest_checksum: fields.u32()?,
            format: fields.u8()?,
            source: String::from_utf8_lossy(&fields.0).into_owned(),
        })
    }
}

impl ObjectOptions {
    /// Opens the backups of a store on object storage at `url`. An empty location has none.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open_archive`], and [`ErrorKind::NotAStore`] for an archive of other files.
    pub fn open_backups(&self, url: impl AsRef<str>) -> Result<Backups> {
        let location = Location::of_archive(url.as_ref(), self)?;
        let archive = Archive::open(location.clone(), self.create)?;
        if archive.names().iter().any(|name| !name.starts_with(ROOT)) {
            let text =
                format!("{} has other files than the backups of a bucket; name another place", location.name);
            return Err(Error::new(ErrorKind::NotAStore, text));
        }
        Ok(Backups { archive, location, options: self.clone() })
    }
}

impl Backups {
    /// Whether there is no backup.
    pub fn is_empty(&self) -> bool {
        self.numbers().is_empty()
    }

    /// The backups, oldest first.
    ///
    /// # Errors
    ///
    /// If a record is damaged, or if the object store fails.
    pub fn list(&self) -> Result<Vec<Backup>> {
        self.numbers().into_iter().map(|number| self.record(number)).collect()
    }

    /// Adds a backup of the store at `url`, as of its last durable commit. The writer can continue meanwhile.
    /// The call reads the whole backup back, and copies damaged or lost files again.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the earlier backups are of another store, and the errors of
    /// [`ObjectOptions::open_snapshot`] and [`Archive::publish`].
    pub fn take(&self, url: impl AsRef<str>) -> Result<Backup> {
        self.take_with_key(url, self.options.key())
    }

    /// Adds a backup like [`Backups::take`], of a store that has another encryption key than its backups, or none.
    ///
    /// # Errors
    ///
    /// The errors of [`Backups::take`].
    pub fn take_with_key(&self, url: impl AsRef<str>, key: Option<EncryptionKey>) -> Result<Backup> {
        if key.is_some() && self.location.encrypted.is_none() {
            return Err(self.refusal("has no encryption key, so it takes no backup of an encrypted store"));
        }
        let from = Location::of_url(url.as_ref(), &self.options.clone().encryption_key(key), false)?;
        Threads::start(&from.name)?.background.wait(marker::read(&from))?;
        self.archive.check_writable()?;
        match self.try_take(&from, CommonTables::Share) {
            // The writer may have deleted objects during the first attempt, or a shared table is damaged.
            Err(error) if error.kind() == ErrorKind::Damaged => {
                self.archive.forget_leftovers();
                self.try_take(&from, CommonTables::CopyAgain)
            }
            taken => taken,
        }
    }

    fn try_take(&self, from: &Location, common_tables: CommonTables) -> Result<Backup> {
        let source = format!("{} {}", from.objects, from.prefix);
        let newest = self.newest_readable()?;
        self.archive.check()?;
        if newest.is_some_and(|newest| newest.source != source) {
            return Err(self.refusal("holds the backups of another store; name another place"));
        }
        let threads = Threads::start(&from.name)?;
        let (paths, backup) = threads.background.wait(survey(from))?;
        let number = self.numbers().pop().map_or(1, |newest| newest + 1);
        let mut backup = Backup { number, source, taken_ns: (self.options.clock)(), ..backup };
        // A failed call may have left files with this number.
        self.unlink(number);
        let earlier = self.files_of(number - 1);
        for path in paths {
            let name = from.name_of(&path);
            let file = format!("{ROOT}{number}/{name}");
            let may_share = common_tables == CommonTables::Share && name.starts_with("compacted/");
            let shared = match earlier.get(&name) {
                Some(earlier_file) if may_share => self.archive.file(earlier_file),
                _ => None,
            };
            backup.objects += 1;
            if let Some(shared) = shared.filter(|shared| shared.first_loss().is_none()) {
                shared.link(&file)?;
                backup.bytes += shared.length();
                continue;
            }
            let bytes = threads.background.wait(async { from.objects.get(&path).await?.bytes().await });
            let bytes = bytes.map_err(|error| Error::needed(&path, &error))?;
            if name.starts_with("manifest/") {
                backup.manifest_checksum = crc32fast::hash(&bytes);
            }
            self.write(&file, &bytes)?;
            backup.copied += 1;
            backup.copied_bytes += bytes.len() as u64;
        }
        backup.bytes += backup.copied_bytes;
        if let Err(error) = self.finish(&backup) {
            self.unlink(number);
            return Err(error);
        }
        Ok(backup)
    }

    /// Writes the record of a new backup, verifies the backup, and publishes it.
    fn finish(&self, backup: &Backup) -> Result<()> {
        self.write(&format!("{ROOT}{}", backup.number), &backup.to_bytes())?;
        self.verify_files(backup)?;
        self.archive.publish()
    }

    /// The newest backup with an intact record. A damaged record must not prevent new backups; a list or a
    /// verification reports it.
    fn newest_readable(&self) -> Result<Option<Backup>> {
        for number in self.numbers().into_iter().rev() {
            match self.record(number) {
                Err(error) if error.kind() == ErrorKind::Damaged => {}
                record => return record.map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the backup `number`, and checks every checksum. Writes nothing.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] if the backup cannot be restored, and [`ErrorKind::InvalidInput`] if it does not exist.
    pub fn verify(&self, number: u64) -> Result<Verified> {
        self.archive.check()?;
        self.verify_files(&self.record(self.find(Some(number))?)?)
    }

    fn verify_files(&self, backup: &Backup) -> Result<Verified> {
        for (name, file) in self.files_of(backup.number) {
            if let Some(file) = self.archive.file(&file) {
                file.check_whole()?;
            }
            if name.starts_with("manifest/")
                && crc32fast::hash(&self.read(&file)?) != backup.manifest_checksum
            {
                return Err(damaged(format!("{file} does not match its checksum")));
            }
        }
        let folder = self.archive.folder(&format!("{ROOT}{}/", backup.number));
        Threads::start(&folder.name)?.background.wait(verify(&folder))
    }

    /// Removes these backups, even a damaged one or the last one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if one does not exist, and the errors of [`Backups::keep_newest`].
    pub fn remove(&self, numbers: &[u64]) -> Result<()> {
        for number in numbers {
            self.find(Some(*number))?;
        }
        self.remove_all(numbers)
    }

    /// Removes all but the newest `count` backups, and the leftovers of killed runs. Returns the number of removed
    /// backups.
    ///
    /// # Errors
    ///
    /// The errors of [`Archive::publish`] and [`Archive::remove_unused`].
    pub fn keep_newest(&self, count: usize) -> Result<usize> {
        let mut old = self.numbers();
        old.truncate(old.len().saturating_sub(count));
        self.remove_all(&old)?;
        Ok(old.len())
    }

    fn remove_all(&self, old: &[u64]) -> Result<()> {
        if !old.is_empty() {
            self.archive.check()?;
            let names = self.archive.names().into_iter();
            let files = Vec::from_iter(names.filter_map(|name| Some((self.archive.file(&name)?, name))));
            for number in old {
                self.unlink(*number);
            }
            if let Err(error) = self.archive.publish_removal() {
                // The next call must find these backups again.
                for (file, name) in &files {
                    file.link(name)?;
                }
                return Err(error);
            }
        }
        self.archive.remove_unused()
    }

    /// Makes a store at the empty location `url` from the backup `number`, or from the newest one. The store gets
    /// the encryption key of the backups.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if there is no such backup, or if the location has objects. After other errors, such
    /// as [`ErrorKind::Damaged`], the location can have objects, but does not open as a store.
    pub fn restore(&self, number: Option<u64>, url: impl AsRef<str>) -> Result<(Backup, Verified)> {
        let backup = self.record(self.find(number)?)?;
        let to = Location::of_url(url.as_ref(), &self.options, true)?;
        let threads = Threads::start(&to.name)?;
        let doing = format!("cannot restore to {}", to.name);
        let failed = |error| Error::object(&doing, &error);
        threads.background.wait(to.unlock(true))?;
        let first = threads.background.wait(async { to.list().try_next().await });
        if let Some(other) = first.map_err(failed)? {
            let text = format!("{doing}: it has objects, such as {}; name an empty place", other.location);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        for (name, file) in self.files_of(backup.number) {
            let bytes = self.read(&file)?;
            if name.starts_with("manifest/") && crc32fast::hash(&bytes) != backup.manifest_checksum {
                return Err(damaged(format!(
                    "{doing}: the manifest of the backup does not match its checksum"
                )));
            }
            let path = name.split('/').fold(to.prefix.clone(), Path::join);
            threads.background.wait(to.objects.put(&path, bytes.into())).map_err(failed)?;
        }
        threads.background.wait(async {
            let verified = verify(&to).await?;
            // The checkpoints refer to manifests that the backup does not have.
            let maintenance = Maintenance::new(&to, &self.options);
            let admin = maintenance.admin();
            let watchdog = &maintenance.watchdog;
            for checkpoint in watchdog.call(&doing, admin.list_checkpoints(None)).await? {
                watchdog.call(&doing, admin.delete_checkpoint(checkpoint.id)).await?;
            }
            marker::raise(&to, backup.format).await?;
            Ok((backup, verified))
        })
    }

    fn refusal(&self, cause: &str) -> Error {
        Error::new(ErrorKind::InvalidInput, format!("{} {cause}", self.location.name))
    }

    /// Returns `number` if that backup exists, or the newest number for `None`.
    fn find(&self, number: Option<u64>) -> Result<u64> {
        let found = self.numbers().into_iter().rfind(|found| number.is_none_or(|number| number == *found));
        found.ok_or_else(|| self.refusal("has no such backup"))
    }

    /// The numbers of the backups in ascending order, including those with a damaged record.
    pub fn numbers(&self) -> Vec<u64> {
        let names = self.archive.names();
        let mut numbers: Vec<_> =
            names.iter().filter_map(|name| name.strip_prefix(ROOT)?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    fn record(&self, number: u64) -> Result<Backup> {
        Backup::from_bytes(self.read(&format!("{ROOT}{number}"))?)
    }

    /// The names of the objects of a backup, with the names of their files.
    fn files_of(&self, number: u64) -> HashMap<String, String> {
        let folder = format!("{ROOT}{number}/");
        let files = self.archive.names().into_iter();
        files.filter_map(|file| Some((file.strip_prefix(&folder)?.to_owned(), file))).collect()
    }

    fn unlink(&self, number: u64) {
        for file in self.files_of(number).into_values().chain([format!("{ROOT}{number}")]) {
            self.archive.remove(&file);
        }
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        let mut file = self.archive.file(name).ok_or_else(|| damaged(format!("the backups lack {name}")))?;
        let mut bytes = Vec::new();
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = file.read_at(&mut buffer, bytes.len() as u64)? {
            bytes.extend_from_slice(&buffer[..length]);
        }
        // A lost chunk looks like the end of the file.
        file.check_whole()?;
        Ok(bytes)
    }

    fn write(&self, name: &str, mut bytes: &[u8]) -> Result<()> {
        let mut file = self.archive.create(name)?;
        while !bytes.is_empty() {
            bytes = &bytes[file.append(bytes)?..];
        }
        file.flush()
    }
}

/// The objects of the last durable commit, the short-lived ones first, and the counters of this commit.
async fn survey(from: &Location) -> Result<(Vec<Path>, Backup)> {
    let format = marker::read(from).await?;
    let replica = Opener::fixed(from).open().await?;
    let manifest = replica.rows.manifest();
    let state = replica.state.raised_to(format);
    let wal = replica.wal.clone();
    replica.close().await?;
    let tables = PathResolver::new(from.prefix.clone(), &manifest);
    let mut paths =
        vec![from.prefix.clone().join("manifest").join(format!("{:020}.manifest", manifest.id()))];
    paths.extend((manifest.replay_after_wal_id() + 1..=wal.end()).map(|id| wal.path(id)));
    paths.extend(manifest.all_sst_views().map(|view| tables.sst_path(&view.sst.id)));
    Ok((
        paths,
        Backup { sequence: state.sequence, oldest: state.oldest, format: state.format, ..Backup::default() },
    ))
}
