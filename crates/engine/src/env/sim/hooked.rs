//! A disk that calls a hook before each operation, so that a test can hold up a thread or act in its place.
//!
//! [`HookedDisk`] wraps another disk, and also wraps every file that it opens. Each method calls the hook
//! with the kind of the operation and the path, and then passes the call on unchanged. A hook that blocks on
//! `Op::Sync`, for example, stops a commit just before its sync. For a rename, the hook gets the old path.
//!
//! Most optional methods of the two traits are not passed on, and keep their defaults. So a store on this
//! disk holds no directory, and has no hard links, unnamed files or count of free bytes. It copies a private
//! map with reads, which the hook sees as `Op::Read`.

use std::ffi::OsString;
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use super::Op;
use crate::env::{Access, Disk, File, Lock, LockMode, Map, PathKind};

type Callback = dyn Fn(Op, &Path) + Send + Sync;

/// The callback of the test, shared by a disk and its files. The wrapper gives it a `Debug` implementation.
#[derive(Clone)]
struct Hook(Arc<Callback>);

impl Hook {
    fn call(&self, op: Op, path: &Path) {
        (self.0)(op, path);
    }
}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

/// Another disk, real or simulated, with a hook. It passes on the required methods of [`Disk`]. The optional
/// methods keep their defaults, except as `sharing` says.
#[derive(Debug)]
pub struct HookedDisk {
    disk: Box<dyn Disk>,
    hook: Hook,
    /// Set by `sharing`: a disk that holds the directory of the store open. It only supplies the descriptor
    /// of that directory, through which processes coordinate.
    #[cfg(unix)]
    holder: Option<Arc<dyn Disk>>,
}

impl HookedDisk {
    /// `hook` runs on the calling thread, before the operation reaches `disk`.
    pub fn new(disk: impl Disk, hook: impl Fn(Op, &Path) + Send + Sync + 'static) -> Self {
        Self {
            disk: Box::new(disk),
            hook: Hook(Arc::new(hook)),
            #[cfg(unix)]
            holder: None,
        }
    }

    /// Lets the store in `dir`, a canonical path, coordinate with other processes through this disk. The
    /// arguments are those of [`Disk::hold`].
    ///
    /// # Errors
    ///
    /// As [`Disk::hold`].
    #[cfg(unix)]
    #[doc(hidden)]
    pub fn sharing(self, dir: &Path, marker: &str) -> io::Result<Self> {
        Ok(Self { holder: self.disk.hold(dir, marker)?, ..self })
    }

    /// Calls the hook, and then returns the wrapped disk for the operation itself.
    fn after_hook(&self, op: Op, path: &Path) -> &dyn Disk {
        self.hook.call(op, path);
        &*self.disk
    }
}

impl Disk for HookedDisk {
    #[cfg(unix)]
    fn descriptor(&self, dir: &Path) -> Option<BorrowedFd<'_>> {
        self.holder.as_ref()?.descriptor(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let op = if access == Access::CreateNew { Op::Create } else { Op::Open };
        let file = self.after_hook(op, path).open(path, access)?;
        Ok(Box::new(HookedFile { file, path: path.to_owned(), hook: self.hook.clone() }))
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        self.after_hook(Op::Look, path).kind(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.after_hook(Op::Look, dir).list(dir)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        self.after_hook(Op::Look, path).canonicalize(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.after_hook(Op::CreateDir, dir).create_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.after_hook(Op::Rename, from).rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.after_hook(Op::Remove, path).remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.after_hook(Op::Remove, dir).remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.after_hook(Op::SyncDir, dir).sync_dir(dir)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        self.after_hook(Op::Lock, path).lock(path, mode)
    }
}

/// An open file of a [`HookedDisk`]. The hook gets the path by which the file was opened.
#[derive(Debug)]
struct HookedFile {
    file: Box<dyn File>,
    path: PathBuf,
    hook: Hook,
}

impl HookedFile {
    /// Calls the hook, and then returns the wrapped file for the operation itself.
    fn after_hook(&self, op: Op) -> &dyn File {
        self.hook.call(op, &self.path);
        &*self.file
    }
}

impl File for HookedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.after_hook(Op::Read).read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.after_hook(Op::Write).write_at(buffer, offset)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.after_hook(Op::Allocate).allocate(length)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.after_hook(Op::SetLength).set_length(length)
    }

    fn length(&self) -> io::Result<u64> {
        self.after_hook(Op::Look).length()
    }

    fn sync(&self) -> io::Result<()> {
        self.after_hook(Op::Sync).sync()
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        self.after_hook(Op::Map).map_ahead(length)
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        self.after_hook(Op::Map).map(length)
    }
}
