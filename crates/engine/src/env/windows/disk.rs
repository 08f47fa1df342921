//! The [`Disk`] of Windows. It gives the engine the behaviour of a POSIX file system despite two differences:
//!
//! - Other programs, such as virus scanners and indexers, keep new files open for a moment, and make calls
//!   fail meanwhile. So opens and renames are retried.
//! - Windows may refuse or delay the removal of a file that is open or mapped, but it renames such a file. So
//!   a removed file first gets a hidden name. If it cannot be deleted yet, it waits in the *trash*.
//!
//! Windows does not move a directory while a file in it is open, so this disk needs no [`Disk::hold`].
#![expect(clippy::disallowed_methods, reason = "env is the interface to the system")]

use std::ffi::OsString;
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io};

use windows_sys::Win32::Foundation::{ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_SHARING_VIOLATION};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_APPEND_DATA, FILE_FLAG_BACKUP_SEMANTICS, FILE_SHARE_READ, FILE_SHARE_WRITE, FILE_WRITE_DATA,
};

use super::system::{self, FileLock, has_code};
use crate::env::fs::real_file::RealFile;
use crate::env::fs::trash::Trash;
use crate::env::{Access, Disk, File, Lane, Lock, LockMode, OsRandom, PathKind, Random, Task};

/// How often a call is retried. The pauses double from one millisecond, and take about two seconds together.
const RETRIES_MAX: u32 = 11;
/// The pause between two attempts to empty the trash.
const TRASH_PERIOD: Duration = Duration::from_secs(1);

/// The removed files of this process that could not be deleted yet.
static TRASH: LazyLock<Trash> = LazyLock::new(Trash::default);
/// Repeats until the trash is empty. So the space of a removed file is freed soon after its last map is gone.
static TRASH_TASK: LazyLock<Task> = LazyLock::new(|| {
    Task::new(Lane::Bulk, || {
        // Every path begins with the empty path, so this covers all directories.
        let is_empty = empty_trash(Path::new(""));
        if is_empty { None } else { Some(TRASH_PERIOD) }
    })
});

/// Tries to delete the files in the trash that are below `dir`. Returns whether all of them are gone.
fn empty_trash(dir: &Path) -> bool {
    TRASH.empty(dir, |path| fs::remove_file(path))
}

/// Retries a call while it fails with one of the error `codes` of Windows.
fn retry_on<T>(codes: &[u32], call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for attempt in 0..RETRIES_MAX {
        match call() {
            Err(e) if codes.iter().any(|code| has_code(&e, *code)) => {}
            result => return result,
        }
        std::thread::sleep(Duration::from_millis(1 << attempt));
    }
    call()
}

fn open_with_retries(path: &Path, options: &fs::OpenOptions) -> io::Result<fs::File> {
    retry_on(&[ERROR_SHARING_VIOLATION], || options.open(path))
}

/// Opens a directory with an access right that allows a flush.
fn open_dir_for_sync(dir: &Path) -> io::Result<fs::File> {
    let open_with_right = |right| {
        // Windows opens a directory only with this flag.
        open_with_retries(
            dir,
            fs::File::options().access_mode(right).custom_flags(FILE_FLAG_BACKUP_SEMANTICS),
        )
    };
    // A flush needs one of these two rights. In the root of the system drive, users have only the second.
    match open_with_right(FILE_WRITE_DATA) {
        Err(e) if has_code(&e, ERROR_ACCESS_DENIED) => open_with_right(FILE_APPEND_DATA),
        opened => opened,
    }
}

/// Uses `ReadFile`, `WriteFile`, `FlushFileBuffers` and `MapViewOfFile` for files, and `LockFileEx` for
/// locks.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        match fs::metadata(path) {
            Ok(found) => Ok(Some(if found.is_dir() { PathKind::Directory } else { PathKind::File })),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
        // A listing omits the removed files that still exist under their hidden names.
        Ok(TRASH.hide(dir, names.collect::<io::Result<_>>()?))
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        match fs::canonicalize(path) {
            // The drivers of some RAM disks cannot name the final path of a handle.
            Err(_) if path.exists() => std::path::absolute(path),
            result => result,
        }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let mut options = fs::File::options();
        options.read(true).write(access != Access::Read).create_new(access == Access::CreateNew);
        Ok(Box::new(RealFile::new(open_with_retries(path, &options)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        retry_on(&[ERROR_SHARING_VIOLATION, ERROR_ACCESS_DENIED], || fs::rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        // The rename below would accept a directory too.
        if fs::symlink_metadata(path)?.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        // A random number makes the hidden name unique.
        let mut random_bytes = [0; 8];
        OsRandom.fill(&mut random_bytes)?;
        let unique = u64::from_le_bytes(random_bytes);
        let is_deleted = TRASH.remove(
            path,
            unique,
            |hidden| self.rename(path, hidden),
            |hidden| fs::remove_file(hidden),
        )?;
        if !is_deleted {
            TRASH_TASK.wake();
        }
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        empty_trash(dir);
        fs::remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        empty_trash(dir);
        match open_dir_for_sync(dir)?.sync_all() {
            // A network share cannot flush a directory. The guarantees of a store exclude shares, but a share
            // may hold backups, so this is no error.
            Err(e) if has_code(&e, ERROR_INVALID_FUNCTION) => Ok(()),
            synced => synced,
        }
    }

    fn truncates_mapped_files(&self) -> bool {
        false
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        // A store asks before it allocates, so removed files give their space back in time.
        empty_trash(dir);
        system::free_bytes(dir).map(Some)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        // Without `FILE_SHARE_DELETE`, nobody can remove the lock file while it is open, and then lock a new
        // file of that name. So this disk needs no locks on directories.
        let share_mode = FILE_SHARE_READ | FILE_SHARE_WRITE;
        let file = open_with_retries(path, fs::File::options().read(true).share_mode(share_mode))?;
        Ok(FileLock::take(file, mode)?.map(|lock| Box::new(lock) as Box<dyn Lock>))
    }
}
