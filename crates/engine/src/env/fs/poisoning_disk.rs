//! A disk that poisons the store when the sync of a directory fails, or when its [`Fence`] stops a change.
//!
//! Invariant: after a failed sync of a directory, every later sync of it fails too while the store is open,
//! and the store is poisoned. The operating system may have dropped the names that the failed sync should
//! have made durable, and report success afterwards, which proves nothing about them. The caller of the sync
//! gets its error. This module ensures that nothing is written afterwards, so that no caller can forget it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use super::fence::{Fence, FencedFile};
use crate::env::lock::Mutex;
use crate::env::{Access, Disk, File, Lock, LockMode, PathKind, ScratchMap};
use crate::error::Error;

/// Wraps another disk and remembers failed syncs of directories.
#[derive(Debug)]
pub(crate) struct PoisoningDisk {
    disk: Arc<dyn Disk>,
    /// The kind and the message of each failure.
    failed: Mutex<BTreeMap<PathBuf, (io::ErrorKind, String)>>,
    fence: Arc<Fence>,
}

impl PoisoningDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, fence: Arc<Fence>) -> Self {
        Self { disk, failed: Mutex::default(), fence }
    }
}

/// Whether a sync has begun, so that it may have dropped something. It has not if it was interrupted, or if
/// a passing cause kept it from opening the directory.
fn has_begun(error: &io::Error) -> bool {
    let never_begun = cfg_select! {
        windows => [windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION.cast_signed()],
        _ => [libc::EMFILE, libc::ENFILE],
    };
    error.kind() != io::ErrorKind::Interrupted
        && error.raw_os_error().is_none_or(|code| !never_begun.contains(&code))
}

impl Disk for PoisoningDisk {
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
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
            self.fence.poisoned.get_or_init(|| Error::io("sync the directory", dir, error));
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
        self.fence.check()?;
        Ok(Box::new(FencedFile::new(self.disk.open(path, access)?, Arc::clone(&self.fence))))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.disk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.disk.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.fence.check()?;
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
    use crate::env::{Disk, Fence};

    #[test]
    fn f07_a_failed_sync_of_a_directory_stays_failed() {
        let sim = SimDisk::new(1);
        sim.create_dir(Path::new("/store")).unwrap();
        sim.create_dir(Path::new("/other")).unwrap();
        let fence = Fence::new("/store");
        let poisoned = &fence.poisoned;
        let disk = PoisoningDisk::new(Arc::new(sim.clone()), Arc::clone(&fence));
        disk.sync_dir(Path::new("/store")).unwrap();
        assert!(poisoned.get().is_none());
        sim.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::Other));
        assert!(disk.sync_dir(Path::new("/store")).is_err());
        assert!(poisoned.get().is_some_and(|error| error.to_string().contains("/store")), "{poisoned:?}");
        let again = disk.sync_dir(Path::new("/store")).unwrap_err();
        assert!(again.to_string().contains("an earlier sync"), "{again}");
        disk.sync_dir(Path::new("/other")).unwrap();
        sim.sync_dir(Path::new("/store")).expect("the inner disk has forgotten the failure");
    }

    /// The later error once named only the kind of the first one, which is `uncategorized` for an error of
    /// the device.
    #[test]
    fn f07_a_later_refusal_says_what_the_first_failure_was() {
        let sim = SimDisk::new(1);
        sim.create_dir(Path::new("/store")).unwrap();
        let disk = PoisoningDisk::new(Arc::new(sim.clone()), Fence::new("/store"));
        sim.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::StorageFull));
        let first = disk.sync_dir(Path::new("/store")).unwrap_err().to_string();
        let again = disk.sync_dir(Path::new("/store")).unwrap_err().to_string();
        assert!(again.contains(&first), "{again}, after {first}");
    }

    /// A process that had briefly run out of descriptors could once no longer write to its store.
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
