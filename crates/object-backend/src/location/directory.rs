//! `DirectoryObjects`: the objects in a local directory.
//!
//! `object_store` reads and lists the files. This layer adds what a directory of plain backups can do: it ignores the
//! entries that systems leave in a directory, needs no hard links, and gives new files to the owner of the directory.
//!
//! Invariant: an object appears whole and durable, or not at all. A put first writes a *temporary file*, whose name ends
//! in `#` and digits. Listings omit such names.

use std::fs::{self, File, TryLockError};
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

/// Without hard links, a lock on this file makes the creation of an object atomic.
const LOCK: &str = "lock#0";
const LOCK_PAUSE: Duration = Duration::from_millis(5);
const LOCK_ATTEMPTS_MAX: u32 = 2_000;
/// A put begins again if another program has taken its temporary file for a leftover.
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

    /// Writes a temporary file, syncs it, and gives it the name `path`.
    fn write(&self, path: &FilePath, payload: &PutPayload, may_replace: bool) -> io::Result<()> {
        let folder = path.parent().unwrap_or(&self.root);
        let temporary = temporary_name(path)?;
        let mut file = match File::create_new(&temporary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create_folder(folder)?;
                File::create_new(&temporary)?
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
        // After a rename the file is gone. The next backup removes one that stays.
        drop(fs::remove_file(&temporary));
        named?;
        sync_directory(folder)
    }

    /// Creates a folder with its parents, up to the root. The parent of the root may be a disk that is not mounted.
    fn create_folder(&self, folder: &FilePath) -> io::Result<()> {
        let Some(parent) = folder.parent() else { return Ok(()) };
        if folder != self.root && !parent.is_dir() {
            self.create_folder(parent)?;
        }
        match fs::create_dir(folder) {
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
            // File systems without links have no common error for that.
            Err(error) if !matches!(error.kind(), AlreadyExists | NotFound) => {}
            linked => return linked,
        }
        let _lock = self.lock()?;
        if path.try_exists()? { Err(AlreadyExists.into()) } else { fs::rename(temporary, path) }
    }

    fn lock(&self) -> io::Result<Lock> {
        let path = self.root.join(LOCK);
        let file = File::options().write(true).create(true).truncate(false).open(&path)?;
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

    /// Lists all objects, and enters no incidental folder: only root may read `lost+found`.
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

/// A held lock. A forked child shares the open file, so closing it would not be enough.
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the lock ends with the last descriptor.
        drop(self.0.unlock());
    }
}

/// Whether a file system, a desktop or version control has left a part of this path. No object has such a name.
fn is_incidental(path: &Path) -> bool {
    const VISIBLE: [&str; 5] =
        ["lost+found", "$RECYCLE.BIN", "System Volume Information", "Thumbs.db", "desktop.ini"];
    path.parts().any(|part| part.as_ref().starts_with('.') || VISIBLE.contains(&part.as_ref()))
}

fn without_incidental(
    listed: BoxStream<'static, Result<ObjectMeta>>,
) -> BoxStream<'static, Result<ObjectMeta>> {
    listed.try_filter(|object| future::ready(!is_incidental(&object.location))).boxed()
}

fn is_temporary(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}

/// A temporary name beside `path`. Its number is random, so a put never takes the file of another put for its own.
fn temporary_name(path: &FilePath) -> io::Result<PathBuf> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    let random = random.map_err(|_| io::Error::other("the system has no random numbers"))?;
    let mut name = path.as_os_str().to_owned();
    name.push(format!("#{}", u64::from_le_bytes(random.expose())));
    Ok(name.into())
}

/// Gives a new file to the owner of its folder, who must still be able to use the folder after a run with `sudo`.
fn give_to_owner(new: &FilePath, folder: &FilePath) {
    cfg_select! {
        unix => {
            use std::os::unix::fs::{MetadataExt as _, lchown};
            if let (Ok(model), Ok(found)) = (folder.metadata(), new.symlink_metadata())
                && found.uid() == 0
                && model.uid() != 0
            {
                // Some file systems have no owners.
                drop(lchown(new, Some(model.uid()), Some(model.gid())));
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
            // That store refuses both, with the errors that SlateDB expects.
            return self.files.put_opts(location, payload, options).await;
        }
        let path = self.files.path_to_filesystem(location)?;
        let this = self.clone();
        let put = move || {
            let mut attempts = 1;
            loop {
                match this.write(&path, &payload, options.mode == PutMode::Overwrite) {
                    Ok(()) => {
                        return Ok(PutResult { e_tag: None, version: None, extensions: Default::default() });
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < PUT_ATTEMPTS_MAX => {
                        attempts += 1;
                    }
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                        return Err(Error::AlreadyExists {
                            path: path.display().to_string(),
                            source: error.into(),
                        });
                    }
                    Err(error) => return Err(failed("write", &path, &error)),
                }
            }
        };
        tokio::task::spawn_blocking(put).await?
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(path, options).await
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

    /// No file system links a directory, so renaming one takes the way of a disk without links.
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
}
