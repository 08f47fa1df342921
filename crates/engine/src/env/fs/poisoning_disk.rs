//! The wrapper that each open store has around its disk. It *poisons* the store in two cases, which
//! means that the store refuses all writes until it is opened again:
//!
//! - The sync of a directory fails. The operating system may have dropped the names that this sync should
//!   have made durable. A later sync may then report success, which proves nothing about those names.
//! - The [`TakeoverGuard`] finds that another process has taken the store over. This disk checks the guard
//!   before it opens a file for writing, and before it renames, links or removes a file. Each writable file
//!   checks the guard too.
//!
//! The caller gets its error as usual. The wrapper poisons the store itself, so that no caller can forget
//! that.
//!
//! All other calls pass through unchecked, except `hold` and `lock_dir`. These two keep the defaults of
//! `Disk`, so a caller that needs them must use the inner disk. An open holds and locks its directory before
//! it creates this wrapper.
//!
//! Invariant: after a failed sync of a directory, every later sync of that directory fails too while the
//! store is open, and the store is poisoned.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use super::takeover_guard::{GuardedFile, TakeoverGuard};
use crate::env::lock::Mutex;
use crate::env::{Access, Disk, File, Lock, LockMode, PathKind, ScratchMap};
use crate::error::Error;

/// Wraps another disk and remembers failed syncs of directories.
#[derive(Debug)]
pub(crate) struct PoisoningDisk {
    disk: Arc<dyn Disk>,
    /// For each directory whose sync has failed, the kind and the message of the error.
    failed: Mutex<BTreeMap<PathBuf, (io::ErrorKind, String)>>,
    /// Checks that this process still owns the store. Its field `poisoned` takes the cause of both cases.
    guard: Arc<TakeoverGuard>,
}

impl PoisoningDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, guard: Arc<TakeoverGuard>) -> Self {
        Self { disk, failed: Mutex::default(), guard }
    }
}

/// Whether the sync that failed with `error` had begun, so that it may have dropped names. A sync has not
/// begun if it was interrupted, or if a temporary cause kept it from opening the directory: a lack of
/// descriptors, or on Windows another program that has the directory open.
fn has_begun(error: &io::Error) -> bool {
    let open_failures = cfg_select! {
        windows => [windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION.cast_signed()],
        _ => [libc::EMFILE, libc::ENFILE],
    };
    let was_interrupted = error.kind() == io::ErrorKind::Interrupted;
    let could_not_open = error.raw_os_error().is_some_and(|code| open_failures.contains(&code));
    !was_interrupted && !could_not_open
}

impl Disk for PoisoningDisk {
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        // The lock is held during the sync, so that no other sync can succeed between a failure and its
        // record.
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((kind, cause)) = failed.get(dir) {
            let text = format!("an earlier sync of this directory failed ({cause}); open the store again");
            return Err(io::Error::new(*kind, text));
        }
        let result = self.disk.sync_dir(dir);
        if let Err(error) = &result
            && has_begun(error)
        {
            failed.insert(dir.to_path_buf(), (error.kind(), error.to_string()));
            self.guard.poisoned.get_or_init(|| Error::io("sync the directory", dir, error));
        }
        result
    }

    #[cfg(unix)]
    fn descriptor(&self, dir: &Path) -> Option<std::os::fd::BorrowedFd<'_>> {
        self.disk.descriptor(dir)
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        self.disk.kind(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.disk.list(dir)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        self.disk.canonicalize(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        if access == Access::Read {
            return self.disk.open(path, access);
        }
        self.guard.check()?;
        let file = self.disk.open(path, access)?;
        Ok(Box::new(GuardedFile::new(file, Arc::clone(&self.guard))))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.guard.check()?;
        self.disk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.guard.check()?;
        self.disk.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.guard.check()?;
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        self.disk.free_bytes(dir)
    }

    fn truncates_mapped_files(&self) -> bool {
        self.disk.truncates_mapped_files()
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        self.disk.scratch(dir, length)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.lock(path, mode)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;
    use std::sync::Arc;

    use super::PoisoningDisk;
    use crate::env::sim::{Fault, Op, SimDisk};
    use crate::env::{Disk, TakeoverGuard};

    #[test]
    fn f07_a_failed_sync_of_a_directory_stays_failed() {
        let sim = SimDisk::new(1);
        sim.create_dir(Path::new("/store")).unwrap();
        sim.create_dir(Path::new("/other")).unwrap();
        let guard = TakeoverGuard::new("/store");
        let poisoned = &guard.poisoned;
        let disk = PoisoningDisk::new(Arc::new(sim.clone()), Arc::clone(&guard));
        disk.sync_dir(Path::new("/store")).unwrap();
        assert!(poisoned.get().is_none());

        // The next sync fails, and poisons the store.
        sim.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::Other));
        assert!(disk.sync_dir(Path::new("/store")).is_err());
        assert!(poisoned.get().is_some_and(|error| error.to_string().contains("/store")), "{poisoned:?}");

        // Only the wrapper remembers the failure, and only for that directory.
        let again = disk.sync_dir(Path::new("/store")).unwrap_err();
        assert!(again.to_string().contains("an earlier sync"), "{again}");
        disk.sync_dir(Path::new("/other")).unwrap();
        sim.sync_dir(Path::new("/store")).expect("the inner disk has forgotten the failure");
    }

    /// The kind of the first error is not enough, because it is `uncategorized` for an error of the device.
    #[test]
    fn f07_a_later_refusal_says_what_the_first_failure_was() {
        let sim = SimDisk::new(1);
        sim.create_dir(Path::new("/store")).unwrap();
        let disk = PoisoningDisk::new(Arc::new(sim.clone()), TakeoverGuard::new("/store"));
        sim.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::StorageFull));
        let first = disk.sync_dir(Path::new("/store")).unwrap_err().to_string();
        let again = disk.sync_dir(Path::new("/store")).unwrap_err().to_string();
        assert!(again.contains(&first), "{again}, after {first}");
    }

    /// A process that briefly runs out of descriptors must still be able to write to its store afterwards.
    #[test]
    #[cfg(unix)]
    fn f25_a_sync_that_could_not_begin_for_want_of_descriptors_has_not_failed() {
        use rustix::io::Errno;

        use super::has_begun;

        for begun in [Errno::IO, Errno::NOSPC] {
            assert!(has_begun(&begun.into()), "{begun}");
        }
        for never_begun in [Errno::MFILE, Errno::NFILE, Errno::INTR] {
            assert!(!has_begun(&never_begun.into()), "{never_begun}");
        }
    }
}
