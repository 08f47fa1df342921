//! Writable memory in an unnamed file. The system keeps the pages in use and writes the others out.
//!
//! Invariant: the file never has a name, so no crash leaves it behind and no open reads it. Its blocks are
//! reserved before it is mapped, because a write through a map cannot report a full disk.

use std::io;
use std::os::fd::BorrowedFd;

use memmap2::MmapMut;

/// Zeroed memory that a [`Disk`](crate::env::Disk) provides; see [`Disk::scratch`](crate::env::Disk::scratch).
#[derive(Debug)]
pub struct ScratchMap(pub(super) MmapMut);

impl ScratchMap {
    /// Ordinary memory in place of a file, for simulated disks.
    pub fn in_memory(length: u64) -> io::Result<Self> {
        MmapMut::map_anon(usize::try_from(length).map_err(io::Error::other)?).map(Self)
    }

    /// An unnamed file in the file system of `dir`.
    #[cfg(target_os = "linux")]
    pub(super) fn in_directory(dir: BorrowedFd<'_>, length: u64) -> io::Result<Self> {
        use rustix::fs::{FallocateFlags, Mode, OFlags};

        /// Btrfs, ZFS and bcachefs take new blocks for every write, whatever was reserved.
        const COPY_ON_WRITE: [i128; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];

        if COPY_ON_WRITE.contains(&(i128::from(rustix::fs::fstatfs(dir)?.f_type) & 0xffff_ffff)) {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system copies on write"));
        }
        let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::openat(dir, ".", flags, Mode::RUSR | Mode::WUSR)?;
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, length)?;
        crate::env::store_file::map_unnamed(file.into()).map(Self)
    }

    /// Other systems have no unnamed files.
    #[cfg(not(target_os = "linux"))]
    pub(super) fn in_directory(_dir: BorrowedFd<'_>, _length: u64) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the system has no unnamed files"))
    }
}
