//! `DirectoryObjects`: the object store for `file:` URLs. Each object is a file in a local directory.
//!
//! The `LocalFileSystem` of `object_store` does the reads, the listings and the deletes. This layer adds
//! four things:
//!
//! - Listings omit *incidental* entries, which systems leave in a directory, such as `lost+found` or `.git`.
//! - Puts work on a disk without hard links.
//! - New files belong to the owner of their folder, even if root has written them.
//! - On Unix, only that owner can read new files and folders.
//!
//! A put writes a *temporary file*, whose name ends in `#` and digits, and syncs it. Listings omit such
//! names. The put then gives the file its real name, and syncs the folder. An overwriting put does that by a
//! rename. A conditional put uses a hard link, which fails if the name is taken. Without hard links, it
//! checks the name and renames under a file lock.
//!
//! Multipart uploads and copies go to `LocalFileSystem`. A copy is a hard link, so it has the owner and the mode
//! of its original.
//!
//! The crate `tempfile` cannot name the temporary files: its random names have letters, and would be listed
//! as objects.
//!
//! Invariant: an object appears whole and durable, or not at all.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::{Path as FilePath, PathBuf};
use std::time::Duration;
use std::{fmt, future};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use crate::error::NO_SPACE;

/// Without hard links, a lock on this file makes the creation of an object atomic. Its name looks temporary,
/// so that listings omit it.
const LOCK: &str = "lock#0";
/// The pause between two attempts to take the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(5);
/// With these pauses, a put waits about ten seconds for the lock.
const LOCK_ATTEMPTS_MAX: u32 = 2_000;
/// The most attempts of a put. An attempt fails if another program calls `remove_temporary_files` meanwhile,
/// which cannot tell the file of a running put from that of a killed program.
const PUT_ATTEMPTS_MAX: u32 = 5;

#[derive(Clone, Debug)]
pub(crate) struct DirectoryObjects {
    files: LocalFileSystem,
    root: PathBuf,
}

impl DirectoryObjects {
    pub(super) fn open(root: &FilePath) -> Result<Self> {
        let files = LocalFileSystem::new_with_prefix(root)?.with_fsync(true);
        let root = root.canonicalize().map_err(|error| failed("open", root, &error))?;
        Ok(Self { files, root })
    }

    pub(super) fn root(&self) -> &FilePath {
        &self.root
    }

    /// Removes the temporary files of killed programs from a folder.
    pub(crate) fn remove_temporary_files(&self, folder: &str) -> Result<()> {
        let folder = self.root.join(folder);
        let remove_all = || {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                if entry.file_name().to_str().is_some_and(is_temporary) {
                    ignore_absence(fs::remove_file(entry.path()))?;
                }
            }
            Ok(())
        };
        ignore_absence(remove_all()).map_err(|error| failed("clean", &folder, &error))
    }

    /// Stores an object in the file `path`, and blocks. It begins again if its temporary file disappears.
    fn put_blocking(&self, path: &FilePath, payload: &PutPayload, may_replace: bool) -> Result<PutResult> {
        let mut attempts = 1;
        loop {
            let Err(error) = self.write(path, payload, may_replace) else {
                return Ok(PutResult { e_tag: None, version: None, extensions: Default::default() });
            };
            match error.kind() {
                io::ErrorKind::NotFound if attempts < PUT_ATTEMPTS_MAX => attempts += 1,
                io::ErrorKind::AlreadyExists => {
                    return Err(Error::AlreadyExists {
                        path: path.display().to_string(),
                        source: error.into(),
                    });
                }
                _ => return Err(failed("write", path, &error)),
            }
        }
    }

    /// One attempt of a put: writes a temporary file, syncs it, and gives it the name `path`.
    fn write(&self, path: &FilePath, payload: &PutPayload, may_replace: bool) -> io::Result<()> {
        let folder = path.parent().unwrap_or(&self.root);
        let temporary = temporary_name(path)?;
        let mut file = match private_files().create_new(true).open(&temporary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create_folder(folder)?;
                private_files().create_new(true).open(&temporary)?
            }
            created => created?,
        };
        give_to_owner(&temporary, folder);
        let written =
            payload.iter().try_for_each(|bytes| file.write_all(bytes)).and_then(|()| file.sync_all());
        drop(file);
        let named = written.and_then(|()| {
            if may_replace { fs::rename(&temporary, path) } else { self.name_unless_taken(&temporary, path) }
        });
        // The temporary name is still there after a hard link or a failure, and gone after a rename. If this
        // removal fails, the next backup removes the file.
        drop(fs::remove_file(&temporary));
        named?;
        sync_directory(folder)
    }

    /// Creates a folder and its missing parents, but nothing above the root. A missing parent of the root may
    /// be a disk that is not mounted.
    fn create_folder(&self, folder: &FilePath) -> io::Result<()> {
        let Some(parent) = folder.parent() else { return Ok(()) };
        if folder != self.root && !parent.is_dir() {
            self.create_folder(parent)?;
        }
        match private_folders().create(folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => {
                created?;
                give_to_owner(folder, parent);
            }
        }
        sync_directory(parent)
    }

    /// Gives the `temporary` file the name `path`, or fails with `AlreadyExists`.
    fn name_unless_taken(&self, temporary: &FilePath, path: &FilePath) -> io::Result<()> {
        use io::ErrorKind::{AlreadyExists, NotFound};
        match fs::hard_link(temporary, path) {
            Ok(()) => return Ok(()),
            Err(error) if matches!(error.kind(), AlreadyExists | NotFound) => return Err(error),
            // File systems without hard links report that in different ways, so any other error leads to the
            // lock.
            Err(_) => {}
        }
        let _lock = self.lock()?;
        if path.try_exists()? { Err(AlreadyExists.into()) } else { fs::rename(temporary, path) }
    }

    /// Takes the lock that all programs share for their conditional puts in this directory.
    fn lock(&self) -> io::Result<Lock> {
        let path = self.root.join(LOCK);
        let file = private_files().create(true).truncate(false).open(&path)?;
        give_to_owner(&path, &self.root);
        for _ in 0..LOCK_ATTEMPTS_MAX {
            match file.try_lock() {
                Ok(()) => return Ok(Lock(file)),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
                Err(TryLockError::Error(error)) => {
                    return Err(io::Error::other(format!(
                        "the disk has neither hard links nor locks: {error}"
                    )));
                }
            }
        }
        Err(io::Error::other(format!("another program keeps {} locked", path.display())))
    }

    /// Lists all objects. It lists the top level first, so that it never enters an incidental folder there:
    /// only root may read `lost+found`.
    fn list_root(&self) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let listing = async move {
            let ListResult { objects, common_prefixes, .. } = this.list_with_delimiter(None).await?;
            let below = stream::iter(common_prefixes).flat_map(move |folder| this.list(Some(&folder)));
            Ok::<_, Error>(stream::iter(objects).map(Ok).chain(below))
        };
        stream::once(listing).try_flatten().boxed()
    }
}

/// A held file lock. The drop unlocks explicitly: a forked child shares the open file, so closing the file
/// would not release the lock.
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the lock ends with the last descriptor.
        drop(self.0.unlock());
    }
}

/// Whether a file system, a desktop or version control has created a part of this path: a hidden name, or one
/// of a few well-known names. No object has such a name.
fn is_incidental(path: &Path) -> bool {
    const SYSTEM_NAMES: [&str; 5] =
        ["lost+found", "$RECYCLE.BIN", "System Volume Information", "Thumbs.db", "desktop.ini"];
    path.parts().any(|part| part.as_ref().starts_with('.') || SYSTEM_NAMES.contains(&part.as_ref()))
}

fn without_incidental(
    listed: BoxStream<'static, Result<ObjectMeta>>,
) -> BoxStream<'static, Result<ObjectMeta>> {
    listed.try_filter(|object| future::ready(!is_incidental(&object.location))).boxed()
}

fn is_temporary(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}

/// A temporary name beside `path`. Its number is random, so a put never takes the file of another put for its
/// own.
fn temporary_name(path: &FilePath) -> io::Result<PathBuf> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    let random = random.map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(numbered_name(path, u64::from_le_bytes(random.expose())))
}

fn numbered_name(path: &FilePath, number: u64) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!("#{number}"));
    name.into()
}

/// Opens files for writing. On Unix, only its owner can read a new one.
fn private_files() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates folders that on Unix only their owner can enter.
pub(super) fn private_folders() -> DirBuilder {
    #[cfg_attr(not(unix), expect(unused_mut, reason = "a folder inherits the permissions of its parent"))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Makes the temporary file of a new multipart upload to `path` private, before it gets any data.
/// `LocalFileSystem` creates it with the default mode, under the first free name of `PATH#1`, `PATH#2` and so on.
#[cfg(unix)]
fn protect_upload(path: &FilePath, folder: &FilePath) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;

    use io::ErrorKind::{PermissionDenied, Unsupported};
    let names = (1..).map(|number| numbered_name(path, number));
    for temporary in names.take_while(|name| name.exists()) {
        match fs::set_permissions(&temporary, fs::Permissions::from_mode(0o600)) {
            // Some file systems have no modes.
            Err(error) if matches!(error.kind(), PermissionDenied | Unsupported) => {}
            changed => ignore_absence(changed)?,
        }
        give_to_owner(&temporary, folder);
    }
    Ok(())
}

/// If root has created `new` in the folder of another user, this gives `new` to that user. The user must
/// still be able to use the folder after a run with `sudo`.
fn give_to_owner(new: &FilePath, folder: &FilePath) {
    cfg_select! {
        unix => {
            use std::os::unix::fs::{MetadataExt as _, lchown};
            if let (Ok(of_folder), Ok(of_new)) = (folder.metadata(), new.symlink_metadata())
                && of_new.uid() == 0
                && of_folder.uid() != 0
            {
                // An error is ignored, because some file systems have no owners.
                drop(lchown(new, Some(of_folder.uid()), Some(of_folder.gid())));
            }
        }
        _ => {
            let _ = (new, folder);
        }
    }
}

fn sync_directory(directory: &FilePath) -> io::Result<()> {
    // Windows cannot open a directory this way.
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

fn ignore_absence(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The error for a failed file operation. Only its text reaches the callers, so a full disk or quota is
/// marked there with `NO_SPACE`.
fn failed(verb: &str, path: &FilePath, error: &io::Error) -> Error {
    let mut text = format!("cannot {verb} {}: {error}", path.display());
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    if is_full && !text.contains(NO_SPACE) {
        text = format!("{text} ({NO_SPACE})");
    }
    Error::Generic { store: "directory", source: text.into() }
}

impl fmt::Display for DirectoryObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for DirectoryObjects {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if matches!(options.mode, PutMode::Update(_)) || !options.attributes.is_empty() {
            // `LocalFileSystem` refuses both kinds of put, with the errors that SlateDB expects.
            return self.files.put_opts(location, payload, options).await;
        }
        let path = self.files.path_to_filesystem(location)?;
        let this = self.clone();
        let may_replace = options.mode == PutMode::Overwrite;
        tokio::task::spawn_blocking(move || this.put_blocking(&path, &payload, may_replace)).await?
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let file = self.files.path_to_filesystem(path)?;
        let folder = file.parent().unwrap_or(&self.root);
        if !folder.is_dir() {
            self.create_folder(folder).map_err(|error| failed("make", folder, &error))?;
        }
        let upload = self.files.put_multipart_opts(path, options).await?;
        #[cfg(unix)]
        protect_upload(&file, folder).map_err(|error| failed("write", &file, &error))?;
        Ok(upload)
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.files.get_opts(path, options).await
    }

    async fn get_ranges(&self, path: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.files.get_ranges(path, ranges).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if prefix.is_none_or(|prefix| prefix.as_ref().is_empty()) {
            return self.list_root();
        }
        without_incidental(self.files.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        without_incidental(self.files.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listed = self.files.list_with_delimiter(prefix).await?;
        listed.objects.retain(|object| !is_incidental(&object.location));
        listed.common_prefixes.retain(|folder| !is_incidental(folder));
        Ok(listed)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Four writers race for each of 50 names. Their temporary files are directories, because no file system
    /// makes a hard link to a directory. So they take the path for a disk without hard links.
    #[test]
    fn without_links_only_one_of_several_writers_gets_a_name() {
        let root = tempfile::tempdir().unwrap();
        let objects = DirectoryObjects::open(root.path()).unwrap();
        for name in 0..50 {
            let path = root.path().join(name.to_string());
            let winners = AtomicU32::new(0);
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| {
                        let temporary = temporary_name(&path).unwrap();
                        fs::create_dir(&temporary).unwrap();
                        match objects.name_unless_taken(&temporary, &path) {
                            Ok(()) => {
                                winners.fetch_add(1, Ordering::Relaxed);
                            }
                            Err(error) => assert_eq!(error.kind(), io::ErrorKind::AlreadyExists),
                        }
                    });
                }
            });
            assert_eq!(winners.into_inner(), 1);
        }
    }

    /// With the usual umask, every user could read the objects.
    #[cfg(unix)]
    #[tokio::test]
    async fn f47_only_the_owner_can_read_new_files_and_folders() {
        use std::os::unix::fs::PermissionsExt as _;

        use object_store::ObjectStoreExt as _;

        use crate::location::Location;
        use crate::options::{IfMissing, ObjectOptions};

        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("bucket");
        let url = format!("file://{}", root.display());
        let objects = Location::of_url(&url, &ObjectOptions::new(), IfMissing::Create).unwrap().objects;
        objects.put(&"short/object".into(), "secret".into()).await.unwrap();
        let mut upload = objects.put_multipart(&"long/object".into()).await.unwrap();
        upload.put_part("secret".into()).await.unwrap();
        upload.complete().await.unwrap();

        let mode = |name| root.join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(["", "short", "long"].map(mode), [0o700; 3]);
        assert_eq!(["short/object", "long/object"].map(mode), [0o600; 2]);
    }
}
