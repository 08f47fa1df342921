//! The file system of the operating system. `held_disk.rs` makes the system calls.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::held_disk::HeldDisk;
use super::{Access, Disk, File, Lock, LockMode, PathKind, ScratchMap};

/// Uses `pread`, `pwrite`, `fallocate`, `fdatasync` and `mmap` for files, and `flock` for locks.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        HeldDisk::default().hold(dir, marker)
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        HeldDisk::default().kind(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        HeldDisk::default().list(dir)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        HeldDisk::default().canonicalize(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().create_dir(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        HeldDisk::default().open(path, access)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        HeldDisk::default().rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        HeldDisk::default().link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        HeldDisk::default().remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        HeldDisk::default().free_bytes(dir)
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        HeldDisk::default().scratch(dir, length)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        HeldDisk::default().lock(path, mode)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        HeldDisk::default().lock_dir(dir, mode)
    }
}
