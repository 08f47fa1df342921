//! Reserves the blocks of a file in advance, so that a later write cannot find the disk full. This is
//! `File::allocate` of a real file on Unix.
//!
//! macOS reserves the missing bytes with `F_PREALLOCATE`, and the other systems call `fallocate`. Btrfs gets
//! many short requests instead of one. Each becomes an extent, a range of blocks that Btrfs frees only as a
//! whole.
//!
//! Invariant: after a success, the whole file has blocks, and a growth takes only the blocks that were
//! missing. If the system cannot ensure that, the error is `Unsupported`, and the caller writes zeros.

use std::{fs, io};

use rustix::io::Errno;

use crate::env::FileSystem;

/// The errors of a file system that cannot reserve blocks. `OPNOTSUPP` and `NOTSUP` are one number on Linux,
/// but not on macOS. Shared folders and some versions of APFS refuse valid requests with `INVAL` or `PERM`.
const UNSUPPORTED: [Errno; 5] = [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS, Errno::INVAL, Errno::PERM];

/// `stat` counts the blocks of a file in this unit.
const STAT_BLOCK_BYTES: u64 = 512;

/// Extends `file` to `length` bytes and reserves its blocks.
pub(in crate::env) fn preallocate(file: &fs::File, file_system: FileSystem, length: u64) -> io::Result<()> {
    loop {
        match reserve(file, file_system, length) {
            Err(Errno::INTR) => {}
            Err(e) if UNSUPPORTED.contains(&e) => {
                return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system reserves no blocks"));
            }
            result => return Ok(result?),
        }
    }
}

/// Writes zeros to reserved `bytes`, page by page, so that later syncs of short writes there are faster. Only
/// ext4 and XFS get zeros. A copy-on-write file system would spend the reserved blocks on them.
#[cfg(target_os = "linux")]
pub(super) fn fill_with_zeros(
    file: &fs::File,
    file_system: FileSystem,
    bytes: std::ops::Range<u64>,
) -> io::Result<()> {
    use std::os::unix::fs::FileExt as _;

    // A longer write would create a large folio: a group of pages in the page cache, which some kernels write
    // back as a whole at each sync.
    const PAGE: [u8; 4096] = [0; 4096];
    if !matches!(file_system, FileSystem::Ext4 | FileSystem::Xfs) {
        return Ok(());
    }
    let pages = (bytes.end - bytes.start) / PAGE.len() as u64;
    for page in 0..pages {
        file.write_all_at(&PAGE, bytes.start + page * PAGE.len() as u64)?;
    }
    Ok(())
}

/// Extends `file` to `length` bytes with `fallocate`.
#[cfg(not(target_vendor = "apple"))]
fn reserve(file: &fs::File, file_system: FileSystem, length: u64) -> Result<(), Errno> {
    // The request leaves out the part that has its blocks, because XFS wants free space for the whole range
    // of a request. Only ext4 always gets the whole range.
    let start = if file_system == FileSystem::Ext4 { 0 } else { allocated_prefix(file)? };
    #[cfg(target_os = "linux")]
    if file_system == FileSystem::Btrfs && start == 0 {
        disable_copy_on_write(file);
    }
    let mut at = start;
    while at < length {
        let end = if file_system == FileSystem::Btrfs { extent_end(start, at).min(length) } else { length };
        rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), at, end - at)?;
        at = end;
    }
    Ok(())
}

/// How many bytes at the beginning of the file surely have blocks: all of them, or 0 if the file has holes.
#[cfg(not(target_vendor = "apple"))]
fn allocated_prefix(file: &fs::File) -> Result<u64, Errno> {
    let stat = rustix::fs::fstat(file)?;
    let has_holes = i128::from(stat.st_blocks) * i128::from(STAT_BLOCK_BYTES) < i128::from(stat.st_size);
    Ok(if has_holes { 0 } else { stat.st_size.cast_unsigned() })
}

/// The end of the extent that begins at offset `at`, in an allocation that began at offset `start`.
///
/// Btrfs frees only whole extents, so short extents let a truncation free nearly all unused blocks. An extent
/// has a sixteenth of the bytes allocated before it, rounded up to a block. It also ends at the next multiple
/// of `EXTENT_BYTES_MAX` at the latest.
#[cfg(not(target_vendor = "apple"))]
fn extent_end(start: u64, at: u64) -> u64 {
    const BLOCK_BYTES: u64 = 4096;
    const GROWTH_DIVISOR: u64 = 16;
    let extent_bytes = ((at - start) / GROWTH_DIVISOR).max(1);
    let end = (at + extent_bytes).next_multiple_of(BLOCK_BYTES);
    let next_boundary = (at + 1).next_multiple_of(super::file_system::EXTENT_BYTES_MAX);
    end.min(next_boundary)
}

/// Lets Btrfs overwrite the blocks of a new file in place, like `chattr +C`. Otherwise only the first write
/// of a block uses the reserved block. If Btrfs refuses, later writes on a full disk take the spare blocks of
/// the store's reserve file.
#[cfg(target_os = "linux")]
fn disable_copy_on_write(file: &fs::File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW)).ok();
}

/// `F_PREALLOCATE` takes the number of bytes to add after the last block. `rustix::fs::fallocate` passes the
/// whole new length, and so would reserve the existing part of the file again at each growth.
#[cfg(target_vendor = "apple")]
#[expect(unsafe_code, reason = "no safe interface reserves only the missing bytes")]
fn reserve(file: &fs::File, _: FileSystem, length: u64) -> Result<(), Errno> {
    use std::os::fd::AsRawFd;

    let stat = rustix::fs::fstat(file)?;
    let size = stat.st_size.cast_unsigned();
    let missing = missing_bytes(size, stat.st_blocks.cast_unsigned(), length).ok_or(Errno::NOTSUP)?;
    if missing > 0 {
        let mut request = libc::fstore_t {
            fst_flags: libc::F_ALLOCATEALL,
            fst_posmode: libc::F_PEOFPOSMODE,
            fst_offset: 0,
            fst_length: i64::try_from(missing).map_err(|_| Errno::FBIG)?,
            fst_bytesalloc: 0,
        };
        // SAFETY: `F_PREALLOCATE` requires a pointer to an `fstore_t` that is valid for reads and writes.
        // `file` keeps the descriptor open.
        if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) } == -1 {
            return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
        }
    }
    if length > size { rustix::fs::ftruncate(file, length) } else { Ok(()) }
}

/// The bytes to add after the last block, so that a file of `size` bytes with `blocks` of 512 bytes has blocks
/// for `length` bytes. `None` if the file has holes, which blocks at its end do not fill.
#[cfg(any(test, target_vendor = "apple"))]
fn missing_bytes(size: u64, blocks: u64, length: u64) -> Option<u64> {
    let allocated = blocks.saturating_mul(STAT_BLOCK_BYTES);
    (allocated >= size).then(|| length.saturating_sub(allocated))
}

#[cfg(test)]
mod tests {
    use super::missing_bytes;

    /// The file system of this test rounds each request up to blocks of 4 KiB. After each step, the file must
    /// have just the blocks for its length.
    #[test]
    fn a_file_that_grows_in_steps_reserves_each_block_once() {
        let mut size = 0;
        let mut allocated = 0;
        for length in [100, 4096, 4097, 64 << 10, 64 << 10, 1 << 20] {
            allocated += missing_bytes(size, allocated / 512, length).unwrap().next_multiple_of(4096);
            size = length;
            assert_eq!(allocated, length.next_multiple_of(4096));
        }
    }

    /// Short extents let a truncation on Btrfs free the unused blocks. Still, 360 extents must cover 64 MiB.
    #[test]
    #[cfg(not(target_vendor = "apple"))]
    fn extents_are_short_beside_the_bytes_before_them_and_still_few() {
        // The allocation begins in the middle of a block.
        let start = 10_000_100;
        let mut at = start;
        for _ in 0..360 {
            let end = super::extent_end(start, at);
            assert!(end.is_multiple_of(4096) && end - at <= (at - start) / 16 + 4096, "{at}..{end}");
            at = end;
        }
        assert!(at - start > 64 << 20);
    }

    #[test]
    fn blocks_after_the_end_count_and_holes_are_refused() {
        // A file of 4 KiB already has 32 blocks, which are 16 KiB.
        assert_eq!(missing_bytes(4096, 32, 8192), Some(0));
        assert_eq!(missing_bytes(4096, 32, 20_480), Some(4096));
        // A file of 8 KiB has blocks for only 4 KiB.
        assert_eq!(missing_bytes(8192, 8, 16_384), None);
    }
}
