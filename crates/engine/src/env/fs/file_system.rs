//! Identifies the file system of a store, and describes how it differs from a plain local disk.
//!
//! [`FileSystem`] names the kinds that need special treatment, and its methods answer questions about free
//! space. `Mount::of` finds the kind from the magic number that `fstatfs` returns. Only Linux is examined:
//! everywhere else, the kind is [`FileSystem::Other`].
//!
//! An *extent* is a range of blocks that the file system has allocated in one piece.
//!
//! The kinds differ in these points:
//!
//! | kind | an overwrite needs a new block | other differences |
//! | --- | --- | --- |
//! | ext4 | no | zeros in reserved blocks make later syncs faster |
//! | XFS | after a reflink | the same zeros help; even an empty file needs free space |
//! | Btrfs | usually | frees only whole extents, and reports free space late |
//! | ZFS, bcachefs | usually | |
//! | remote | assumed not to | locks may not reach a writer on another mount |
//!
//! A *reflink* is a copy of a file that shares the blocks of the original. *overlayfs*, the usual file system
//! of a container, lays a writable *upper layer* over read-only ones, and all writes go to that layer.

use std::path::Path;

use crate::env::Disk;

/// XFS creates a file only while about 200 KiB are free.
const XFS_CREATION_BYTES: u64 = 256 << 10;

/// On Btrfs, no preallocated extent crosses a multiple of this length.
#[cfg(all(unix, not(target_vendor = "apple")))]
pub(super) const EXTENT_BYTES_MAX: u64 = 256 << 10;

/// With less free space than this, the free space of Btrfs must be up to date.
#[cfg(target_os = "linux")]
const LOW_FREE_BYTES: u64 = 1 << 30;

/// The remedy for a file system that lacks an ability.
pub(crate) const SHARED_FOLDER_ADVICE: &str =
    "keep the store on a local disk, or on a named volume in a container";

/// If `error` means that the file system lacks `ability`, returns an `Unsupported` error that says so and
/// gives advice. Any other error is returned unchanged.
///
/// The usual codes for "not supported" always have that meaning. `refusals` are further codes that have it
/// for this call.
#[cfg(unix)]
pub(in crate::env) fn name_missing_ability(
    error: std::io::Error,
    ability: &str,
    refusals: &[i32],
) -> std::io::Error {
    let is_refusal =
        |code| [libc::EOPNOTSUPP, libc::ENOTSUP, libc::ENOSYS].contains(&code) || refusals.contains(&code);
    if !error.raw_os_error().is_some_and(is_refusal) {
        return error;
    }
    let text = format!("the file system does not support {ability}: {error}; {SHARED_FOLDER_ADVICE}");
    std::io::Error::new(std::io::ErrorKind::Unsupported, text)
}

/// An id for the mount of a held directory, which differs from that of every other mount, on any machine. It
/// is a hash of the boot id of the machine and the device number. `None` unless the file system is
/// [`FileSystem::Remote`]. A writer compares the id with that of the previous writer, because a lock only
/// excludes the writers on its own mount for certain.
#[cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "only Linux identifies its file systems")
)]
pub(crate) fn remote_mount_id(disk: &dyn Disk, dir: &Path) -> std::io::Result<Option<u64>> {
    #[cfg(target_os = "linux")]
    if let Some(descriptor) = disk.descriptor(dir)
        && Mount::of(descriptor)?.file_system == FileSystem::Remote
    {
        use crate::env::{OsRandom, Random as _};

        // Without `/proc`, each open counts as another mount.
        let boot_id = match std::fs::read_to_string("/proc/sys/kernel/random/boot_id") {
            Ok(id) => id.into_bytes(),
            Err(_) => {
                let mut random = vec![0; 16];
                OsRandom.fill(&mut random)?;
                random
            }
        };
        let device = rustix::fs::fstat(descriptor)?.st_dev;
        return Ok(Some(xxhash_rust::xxh3::xxh3_64_with_seed(&boot_id, device)));
    }
    Ok(None)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux identifies its file systems"))]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
    /// Btrfs, or overlayfs whose upper layer is on Btrfs.
    Btrfs,
    ZfsOrBcachefs,
    /// Not known to be local: FUSE, virtiofs, 9p, NFS and so on.
    Remote,
    /// Any other file system, or a simulated disk.
    Other,
}

impl FileSystem {
    /// The file system of a directory that `disk` [holds](Disk::hold).
    #[cfg_attr(windows, expect(unused_variables, reason = "Windows holds no directories"))]
    pub(crate) fn of_directory(disk: &dyn Disk, dir: &Path) -> std::io::Result<Self> {
        #[cfg(unix)]
        if let Some(descriptor) = disk.descriptor(dir) {
            return Ok(Mount::of(descriptor)?.file_system);
        }
        Ok(Self::Other)
    }

    /// Whether a write to an existing block usually needs a new one.
    pub(in crate::env) fn copies_on_write(self) -> bool {
        matches!(self, Self::Btrfs | Self::ZfsOrBcachefs)
    }

    /// Whether a write to an existing block may need a new one, at least after a snapshot or a reflink.
    pub(crate) fn shares_blocks(self) -> bool {
        self.copies_on_write() || self == Self::Xfs
    }

    /// The free space that the creation of an empty file needs for a moment.
    pub(crate) fn creation_bytes(self) -> u64 {
        if self == Self::Xfs { XFS_CREATION_BYTES } else { 0 }
    }

    /// The length to which the preallocated file `name` must be cut, so that all blocks after `offset` become
    /// free.
    ///
    /// That is `offset` itself, except on Btrfs, which frees only whole extents. The engine preallocates
    /// short extents there, and marks such a file with the attribute `NOCOW` (`chattr +C`). A file without
    /// that attribute may consist of a single extent, so it must be cut to 0. For example, an `offset` of 600
    /// KiB gives 512 KiB with the attribute, and 0 without it.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has Btrfs"))]
    pub(crate) fn extent_start(self, disk: &dyn Disk, dir: &Path, name: &str, offset: u64) -> u64 {
        #[cfg(target_os = "linux")]
        if self == Self::Btrfs
            && let Some(descriptor) = disk.descriptor(dir)
        {
            use rustix::fs::{IFlags, Mode, OFlags, ioctl_getflags, openat};

            let file = openat(descriptor, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
            let has_short_extents =
                file.and_then(ioctl_getflags).is_ok_and(|flags| flags.contains(IFlags::NOCOW));
            return if has_short_extents { offset - offset % EXTENT_BYTES_MAX } else { 0 };
        }
        offset
    }

    /// Brings [`Disk::free_bytes`] up to date if little space is left. Btrfs counts allocated and freed blocks only
    /// when it commits its transaction, usually after 30 seconds.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has Btrfs"))]
    pub(crate) fn update_free_bytes(self, disk: &dyn Disk, dir: &Path) {
        #[cfg(target_os = "linux")]
        if self == Self::Btrfs
            && matches!(disk.free_bytes(dir), Ok(Some(free)) if free < LOW_FREE_BYTES)
            && let Some(descriptor) = disk.descriptor(dir)
        {
            // An error of `syncfs` may concern any file of the file system, so it is ignored. The store gets
            // its own errors from its own syncs.
            rustix::fs::syncfs(descriptor).ok();
        }
    }
}

/// The mounted file system of an open file.
#[cfg(unix)]
#[derive(Clone, Copy, Debug)]
pub(in crate::env) struct Mount {
    pub(in crate::env) file_system: FileSystem,
    /// Whether the file is on overlayfs. That file system copies a file to its upper layer when a writer
    /// opens it, and earlier maps keep the old file.
    pub(in crate::env) is_overlay: bool,
}

#[cfg(unix)]
impl Mount {
    #[cfg(target_os = "linux")]
    pub(in crate::env) fn of(file: impl std::os::fd::AsFd) -> std::io::Result<Self> {
        // The magic numbers of `statfs(2)`. `i128` holds them whatever type `f_type` has on this platform.
        const EXT4: i128 = 0xef53;
        const XFS: i128 = 0x5846_5342;
        const BTRFS: i128 = 0x9123_683e;
        const ZFS: i128 = 0x2fc1_2fc1;
        const BCACHEFS: i128 = 0xca45_1a4e;
        const OVERLAY: i128 = 0x794c_7630;
        const TMPFS: i128 = 0x0102_1994;
        const RAMFS: i128 = 0x8584_58f6;
        const F2FS: i128 = 0xf2f5_2010;
        const FAT: i128 = 0x4d44;
        const EXFAT: i128 = 0x2011_bab0;
        const NTFS3: i128 = 0x7366_746e;
        const JFS: i128 = 0x3153_464a;
        const UBIFS: i128 = 0x2405_1905;
        const ECRYPTFS: i128 = 0xf15f;

        let status = match crate::env::uninterrupted(|| Ok(rustix::fs::fstatfs(&file)?)) {
            Err(e) if e.kind() == std::io::ErrorKind::Unsupported => {
                return Ok(Self { file_system: FileSystem::Other, is_overlay: false });
            }
            result => result?,
        };
        // A magic number has 32 bits. The mask removes the sign extension of a signed `f_type`.
        let magic = i128::from(status.f_type) & 0xffff_ffff;
        let file_system = match magic {
            EXT4 => FileSystem::Ext4,
            XFS => FileSystem::Xfs,
            BTRFS => FileSystem::Btrfs,
            // overlayfs reports the counts of its upper layer, and Btrfs counts no inodes.
            OVERLAY if status.f_files == 0 => FileSystem::Btrfs,
            ZFS | BCACHEFS => FileSystem::ZfsOrBcachefs,
            // These are local, and need no special treatment.
            OVERLAY | TMPFS | RAMFS | F2FS | FAT | EXFAT | NTFS3 | JFS | UBIFS | ECRYPTFS => {
                FileSystem::Other
            }
            _ => FileSystem::Remote,
        };
        Ok(Self { file_system, is_overlay: magic == OVERLAY })
    }

    #[cfg(not(target_os = "linux"))]
    pub(in crate::env) fn of(_file: impl std::os::fd::AsFd) -> std::io::Result<Self> {
        Ok(Self { file_system: FileSystem::Other, is_overlay: false })
    }
}
