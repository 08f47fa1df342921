//! `Backups`: takes, verifies, removes and restores copies of a store on object storage.
//!
//! The backups are files in an [`Archive`]. Backup n consists of:
//!
//! - the file `bucket/n`, its *summary*, which is an encoded [`Backup`];
//! - a file `bucket/n/NAME` for each object of SlateDB: one manifest, its tables, and the write-ahead log
//!   after them.
//!
//! Tables never change and have unique names. So a backup links the tables that the previous backup has too,
//! and copies only the other objects.
//!
//! `take` works in four steps:
//!
//! 1. `survey` opens the store as a reader, and names the objects of its last durable commit.
//! 2. `add_objects` links or copies each of them.
//! 3. `finish` writes the summary, and verifies the files as a store.
//! 4. `finish` publishes the archive.
//!
//! The writer does not know of the backup, and may delete a named object before step 2 reaches it. A linked
//! table may also turn out to be damaged. After either failure, `take` starts once more, and copies
//! everything.
//!
//! Invariants: a backup only reads the store, and is verified before it is published. A restore writes the
//! marker only after it has verified the copy, and removes it again unless it can apply the later `revocations`.

mod revocations;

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
use crate::archive::{Archive, ArchiveFile};
use crate::background::Threads;
use crate::encryption::EncryptionKey;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{IfMissing, ObjectOptions};

/// The prefix of all file names in the archive.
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
    /// The number of objects that this backup has copied, instead of linking them from the previous backup.
    pub copied: u64,
    /// The length of the copied objects.
    pub copied_bytes: u64,
    /// The CRC-32 of the manifest. SlateDB checks all other objects itself.
    manifest_checksum: u32,
    /// The format of the store, which a restore writes into the marker.
    format: u8,
    /// Identifies the store. All backups in an archive must have the same source.
    source: String,
}

impl Backup {
    /// Encodes the summary: a CRC-32 of the fields, and then the fields.
    fn to_bytes(&self) -> Vec<u8> {
        let Self { number, sequence, oldest, taken_ns, objects, bytes, copied, copied_bytes, .. } = *self;
        let numbers =
            [number, sequence, oldest, taken_ns, objects, bytes, copied, copied_bytes].map(u64::to_le_bytes);
        let manifest_checksum = self.manifest_checksum.to_le_bytes();
        let fields =
            [numbers.as_flattened(), &manifest_checksum, &[self.format], self.source.as_bytes()].concat();
        [&crc32fast::hash(&fields).to_le_bytes()[..], &fields].concat()
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Self> {
        let mut fields = Fields(bytes.into());
        let checksum = fields.u32()?;
        if checksum != crc32fast::hash(fields.remaining()) {
            return Err(damaged("the summary of a backup does not match its checksum"));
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
            source: String::from_utf8_lossy(fields.remaining()).into_owned(),
        })
    }
}

impl ObjectOptions {
    /// Opens the backups of a store on object storage at `url`. An empty location has none.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open_archive`], and [`ErrorKind::NotAStore`] for an archive of other
    /// files.
    pub fn open_backups(&self, url: impl AsRef<str>) -> Result<Backups> {
        let location = Location::of_archive(url.as_ref(), self)?;
        let archive = Archive::open(location.clone(), self.if_missing)?;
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
    /// If a summary is damaged, or if the object store fails.
    pub fn list(&self) -> Result<Vec<Backup>> {
        self.numbers().into_iter().map(|number| self.summary(number)).collect()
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

    /// Adds a backup like [`Backups::take`], of a store that has another encryption key than its backups, or
    /// none.
    ///
    /// # Errors
    ///
    /// The errors of [`Backups::take`].
    pub fn take_with_key(&self, url: impl AsRef<str>, key: Option<EncryptionKey>) -> Result<Backup> {
        if key.is_some() && self.location.encrypted.is_none() {
            return Err(self.refusal("has no encryption key, so it takes no backup of an encrypted store"));
        }
        let store_options = self.options.clone().encryption_key(key);
        let from = Location::of_url(url.as_ref(), &store_options, IfMissing::Fail)?;
        // A location without a store is refused before the archive is touched.
        Threads::start(&from.name)?.background.wait(marker::read(&from))?;
        self.archive.check_writable()?;
        match self.try_take(&from, CommonTables::Share) {
            // The writer may have deleted objects during the first attempt, or a shared table is damaged.
            Err(error) if error.kind() == ErrorKind::Damaged => {
                // The archive would reuse the uploads of earlier, killed runs, which may be damaged too.
                self.archive.forget_leftovers();
                self.try_take(&from, CommonTables::CopyAgain)
            }
            taken => taken,
        }
    }

    /// One attempt to add a backup of the store at `from`.
    fn try_take(&self, from: &Location, common_tables: CommonTables) -> Result<Backup> {
        let source = format!("{} {}", from.objects, from.prefix);
        let newest = self.newest_readable()?;
        // The check finds the lost parts of files, so that the backup links no incomplete table.
        self.archive.check()?;
        if newest.is_some_and(|newest| newest.source != source) {
            return Err(self.refusal("holds the backups of another store; name another place"));
        }

        let threads = Threads::start(&from.name)?;
        let (paths, counters) = threads.background.wait(survey(from))?;
        let number = self.numbers().pop().map_or(1, |newest| newest + 1);
        let mut backup = Backup { number, source, taken_ns: (self.options.clock)(), ..counters };

        // A failed call may have left files with this number.
        self.unlink(number);
        self.add_objects(&mut backup, from, paths, common_tables, &threads)?;
        if let Err(error) = self.finish(&backup) {
            self.unlink(number);
            return Err(error);
        }
        Ok(backup)
    }

    /// Links or copies the objects `paths` of the store at `from` into `backup`, and counts them there.
    fn add_objects(
        &self,
        backup: &mut Backup,
        from: &Location,
        paths: Vec<Path>,
        common_tables: CommonTables,
        threads: &Threads,
    ) -> Result<()> {
        let number = backup.number;
        let previous_files = self.files_of(number - 1);
        for path in paths {
            let object_name = from.name_of(&path);
            let file_name = format!("{ROOT}{number}/{object_name}");
            backup.objects += 1;

            let may_share = common_tables == CommonTables::Share && is_table(&object_name);
            if may_share
                && let Some(previous_name) = previous_files.get(&object_name)
                && let Some(table) = self.complete_file(previous_name)
            {
                table.link(&file_name)?;
                backup.bytes += table.length();
                continue;
            }

            let download = threads.background.wait(async { from.objects.get(&path).await?.bytes().await });
            let bytes = download.map_err(|error| error::of_needed_object(&path, &error))?;
            if is_manifest(&object_name) {
                backup.manifest_checksum = crc32fast::hash(&bytes);
            }
            self.write(&file_name, &bytes)?;
            backup.copied += 1;
            backup.copied_bytes += bytes.len() as u64;
        }
        backup.bytes += backup.copied_bytes;
        Ok(())
    }

    /// The file `name`, unless a part of it is known to be lost.
    fn complete_file(&self, name: &str) -> Option<ArchiveFile> {
        self.archive.file(name).filter(|file| file.first_loss().is_none())
    }

    /// Writes the summary of a new backup, verifies the backup, and publishes it.
    fn finish(&self, backup: &Backup) -> Result<()> {
        self.write(&format!("{ROOT}{}", backup.number), &backup.to_bytes())?;
        self.verify_files(backup)?;
        self.archive.publish()
    }

    /// The newest backup with an intact summary. A damaged summary must not prevent new backups; a list or a
    /// verification reports it.
    fn newest_readable(&self) -> Result<Option<Backup>> {
        for number in self.numbers().into_iter().rev() {
            match self.summary(number) {
                Err(error) if error.kind() == ErrorKind::Damaged => {}
                summary => return summary.map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the backup `number`, and checks every checksum. Writes nothing.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] if the backup cannot be restored, and [`ErrorKind::InvalidInput`] if it does
    /// not exist.
    pub fn verify(&self, number: u64) -> Result<Verified> {
        self.archive.check()?;
        let number = self.find(Some(number))?;
        self.verify_files(&self.summary(number)?)
    }

    /// Checks that the files of `backup` are complete, and then verifies them as a store.
    fn verify_files(&self, backup: &Backup) -> Result<Verified> {
        let folder = self.checked_folder(backup)?;
        Threads::start(&folder.name)?.background.wait(verify(&folder))
    }

    /// Checks that the files of `backup` are complete, and presents them as the read-only objects of a store.
    fn checked_folder(&self, backup: &Backup) -> Result<Location> {
        for (object_name, file_name) in self.files_of(backup.number) {
            if let Some(file) = self.archive.file(&file_name) {
                file.check_whole()?;
            }
            if is_manifest(&object_name)
                && crc32fast::hash(&self.read(&file_name)?) != backup.manifest_checksum
            {
                return Err(damaged(format!("{file_name} does not match its checksum")));
            }
        }
        Ok(self.archive.folder(&format!("{ROOT}{}/", backup.number)))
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

    /// Removes all but the newest `count` backups, and the leftovers of killed runs. Returns the number of
    /// removed backups.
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

    /// Removes the backups `numbers`, and then deletes the objects of the archive that no file needs.
    fn remove_all(&self, numbers: &[u64]) -> Result<()> {
        if !numbers.is_empty() {
            self.archive.check()?;
            self.unlink_and_publish(numbers)?;
        }
        self.archive.remove_unused()
    }

    /// Publishes the archive without the backups `numbers`. After a failure it restores their names, so that
    /// the next call finds these backups again.
    fn unlink_and_publish(&self, numbers: &[u64]) -> Result<()> {
        let mut files_before = Vec::new();
        for name in self.archive.names() {
            if let Some(file) = self.archive.file(&name) {
                files_before.push((file, name));
            }
        }
        for number in numbers {
            self.unlink(*number);
        }
        if let Err(error) = self.archive.publish_removal() {
            for (file, name) in &files_before {
                file.link(name)?;
            }
            return Err(error);
        }
        Ok(())
    }

    /// Makes a store at the empty location `url` from the backup `number`, or from the newest one. The store
    /// gets the encryption key of the backups. One further commit deletes the tokens that the newest backup lacks.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if there is no such backup, or if the location has objects. After other
    /// errors, such as [`ErrorKind::Damaged`], the location can have objects, but does not open as a store.
    pub fn restore(&self, number: Option<u64>, url: impl AsRef<str>) -> Result<(Backup, Verified)> {
        let backup = self.summary(self.find(number)?)?;
        let to = Location::of_url(url.as_ref(), &self.options, IfMissing::Create)?;
        let threads = Threads::start(&to.name)?;
        let context = format!("cannot restore to {}", to.name);
        let failed = |error| error::of_request(&context, &error);

        threads.background.wait(to.unlock(IfMissing::Create))?;
        let first_object = threads.background.wait(async { to.list().try_next().await });
        if let Some(object) = first_object.map_err(failed)? {
            let text = format!("{context}: it has objects, such as {}; name an empty place", object.location);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }

        for (object_name, file_name) in self.files_of(backup.number) {
            let bytes = self.read(&file_name)?;
            if is_manifest(&object_name) && crc32fast::hash(&bytes) != backup.manifest_checksum {
                return Err(damaged(format!(
                    "{context}: the manifest of the backup does not match its checksum"
                )));
            }
            let path = object_name.split('/').fold(to.prefix.clone(), Path::join);
            threads.background.wait(to.objects.put(&path, bytes.into())).map_err(failed)?;
        }

        let verified = threads.background.wait(verify(&to))?;
        let revocations = self.revocations_after(&backup, &threads)?;
        threads.background.wait(async {
            let maintenance = Maintenance::new(&to, &self.options);
            delete_checkpoints(&maintenance, &context).await?;
            // This writes the marker. Only from here on does the location open as a store.
            marker::raise(&to, backup.format).await
        })?;
        if let Err(error) = self.apply_revocations(revocations, url.as_ref()) {
            threads.background.wait(marker::remove(&to)).map_err(|failed| failed.context(&error))?;
            return Err(error.context(context));
        }
        Ok((backup, verified))
    }

    /// The error for a call that the archive refuses. `cause` continues the sentence after its name.
    fn refusal(&self, cause: &str) -> Error {
        Error::new(ErrorKind::InvalidInput, format!("{} {cause}", self.location.name))
    }

    /// Returns `number` if that backup exists, or the newest number for `None`.
    fn find(&self, number: Option<u64>) -> Result<u64> {
        let mut numbers = self.numbers();
        let found = match number {
            Some(number) => numbers.contains(&number).then_some(number),
            None => numbers.pop(),
        };
        found.ok_or_else(|| self.refusal("has no such backup"))
    }

    /// The numbers of the backups in ascending order, including those with a damaged summary.
    pub fn numbers(&self) -> Vec<u64> {
        let names = self.archive.names();
        let mut numbers: Vec<_> =
            names.iter().filter_map(|name| name.strip_prefix(ROOT)?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    fn summary(&self, number: u64) -> Result<Backup> {
        Backup::from_bytes(self.read(&format!("{ROOT}{number}"))?)
    }

    /// Maps the name of each object of the backup `number` to the name of its file in the archive.
    fn files_of(&self, number: u64) -> HashMap<String, String> {
        let folder = format!("{ROOT}{number}/");
        let files = self.archive.names().into_iter();
        files.filter_map(|file| Some((file.strip_prefix(&folder)?.to_owned(), file))).collect()
    }

    /// Removes the names of all files of the backup `number`, including its summary.
    fn unlink(&self, number: u64) {
        for file_name in self.files_of(number).into_values() {
            self.archive.remove(&file_name);
        }
        self.archive.remove(&format!("{ROOT}{number}"));
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        let mut file = self.archive.file(name).ok_or_else(|| damaged(format!("the backups lack {name}")))?;
        let mut bytes = Vec::new();
        let mut buffer = vec![0; 1 << 16];
        loop {
            let length = file.read_at(&mut buffer, bytes.len() as u64)?;
            if length == 0 {
                break;
            }
            bytes.extend_from_slice(&buffer[..length]);
        }
        // If the archive has lost a part of the file, the file seems to end before that part.
        file.check_whole()?;
        Ok(bytes)
    }

    fn write(&self, name: &str, mut bytes: &[u8]) -> Result<()> {
        let mut file = self.archive.create(name)?;
        while !bytes.is_empty() {
            let appended = file.append(bytes)?;
            bytes = &bytes[appended..];
        }
        file.flush()
    }
}

/// SlateDB keeps all tables in the folder `compacted`, also those that a flush has written.
fn is_table(object_name: &str) -> bool {
    object_name.starts_with("compacted/")
}

fn is_manifest(object_name: &str) -> bool {
    object_name.starts_with("manifest/")
}

/// Deletes SlateDB's checkpoints from a restored store. They refer to manifests that the backup does not
/// have.
async fn delete_checkpoints(maintenance: &Maintenance, context: &str) -> Result<()> {
    let admin = maintenance.admin()?;
    let watchdog = &maintenance.watchdog;
    for checkpoint in watchdog.call(context, admin.list_checkpoints(None)).await? {
        watchdog.call(context, admin.delete_checkpoint(checkpoint.id)).await?;
    }
    Ok(())
}

/// Finds the objects that make up the last durable commit of the store at `from`. Returns their paths, and a
/// [`Backup`] in which only `sequence`, `oldest` and `format` are set.
///
/// The caller copies the objects in this order. The manifest and the write-ahead log come first, because the
/// writer deletes them sooner than the tables.
async fn survey(from: &Location) -> Result<(Vec<Path>, Backup)> {
    let format = marker::read(from).await?;
    let replica = Opener::fixed(from).open().await?;
    let manifest = replica.rows.manifest();
    let state = replica.state.raised_to(format);
    let wal = replica.wal.clone();
    replica.close().await?;

    let manifest_name = format!("{:020}.manifest", manifest.id());
    let mut paths = vec![from.prefix.clone().join("manifest").join(manifest_name)];
    let unflushed_ids = manifest.replay_after_wal_id() + 1..=wal.end();
    paths.extend(unflushed_ids.map(|id| wal.path(id)));
    let resolver = PathResolver::new(from.prefix.clone(), &manifest);
    paths.extend(manifest.all_sst_views().map(|view| resolver.sst_path(&view.sst.id)));

    let counters =
        Backup { sequence: state.sequence, oldest: state.oldest, format: state.format, ..Backup::default() };
    Ok((paths, counters))
}
