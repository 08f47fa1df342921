//! The file system of Windows.
//!
//! Windows does not move a directory while a file in it is open, so this disk holds no directories.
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

/// The pauses between the attempts of a call double, and take about two seconds together.
const ATTEMPTS: u32 = 11;
const TRASH_PERIOD: Duration = Duration::from_secs(1);

static TRASH: LazyLock<Trash> = LazyLock::new(Trash::default);
/// Frees the space of a removed file soon after its last value was dropped.
static TRASH_TASK: LazyLock<Task> =
    LazyLock::new(|| Task::new(Lane::Bulk, || (!empty_trash(Path::new(""))).then_some(TRASH_PERIOD)));

fn empty_trash(dir: &Path) -> bool {
    TRASH.empty(dir, |path| fs::remove_file(path))
}

/// Repeats a call that fails with one of `codes`. Virus scanners and indexers keep new files open for a moment.
fn patiently<T>(codes: &[u32], call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for attempt in 0..ATTEMPTS {
        match call() {
            Err(e) if codes.iter().any(|code| has_code(&e, *code)) => {}
            result => return result,
        }
        std::thread::sleep(Duration::from_millis(1 << attempt));
    }
    call()
}

fn open(path: &Path, options: &fs::OpenOptions) -> io::Result<fs::File> {
    patiently(&[ERROR_SHARING_VIOLATION], || options.open(path))
}

/// Uses `ReadFile`, `WriteFile`, `FlushFileBuffers` and `MapViewOfFile` for files, and `LockFileEx` for locks.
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
        Ok(TRASH.hide(dir, names.collect::<io::Result<_>>()?))
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        // The drivers of some RAM disks cannot name the final path of a handle.
        fs::canonicalize(path).or_else(|e| if path.exists() { std::path::absolute(path) } else { Err(e) })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let mut options = fs::File::options();
        options.read(true).write(access != Access::Read).create_new(access == Access::CreateNew);
        Ok(Box::new(RealFile::new(open(path, &options)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        patiently(&[ERROR_SHARING_VIOLATION, ERROR_ACCESS_DENIED], || fs::rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let mut unique = [0; 8];
        OsRandom.fill(&mut unique)?;
        let unique = u64::from_le_bytes(unique);
        if !TRASH.remove(path, unique, |to| self.rename(path, to), |path| fs::remove_file(path))? {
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
        // A flush needs one of these two rights. In the root of the system drive, users have only the second.
        let with = |right| {
            open(dir, fs::File::options().access_mode(right).custom_flags(FILE_FLAG_BACKUP_SEMANTICS))
        };
        let opened = with(FILE_WRITE_DATA)
            .or_else(|e| if has_code(&e, ERROR_ACCESS_DENIED) { with(FILE_APPEND_DATA) } else { Err(e) });
        match opened?.sync_all() {
            // A network share has no such call. The guarantees exclude it, but it may hold backups.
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
        // Without `FILE_SHARE_DELETE`, nobody can remove the file as stale. So the directory needs no lock.
        let file = open(path, fs::File::options().read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE))?;
        Ok(FileLock::take(file, mode)?.map(|lock| Box::new(lock) as Box<dyn Lock>))
    }
}
