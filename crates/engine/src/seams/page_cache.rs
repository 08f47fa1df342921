//! The system calls that steer the page cache. None of them changes the contents of a file or of memory.
#![expect(unsafe_code, reason = "these are C functions; the module is the safe interface")]

use std::ops::Range;
use std::{fs, io};

/// Linux cuts a longer request to a limit of the device, which is seldom below this.
const REQUEST_BYTES: usize = 256 << 10;

/// Starts to read the mapped pages at these addresses. Does not wait.
pub(super) fn request(addresses: Range<usize>) {
    // SAFETY: a C function must be called within its contract. `sysconf` takes no pointer.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(1);
    for start in (addresses.start / page * page..addresses.end).step_by(REQUEST_BYTES) {
        let length = REQUEST_BYTES.min(addresses.end - start);
        // The advice only affects speed, so errors are ignored.
        // SAFETY: `MADV_WILLNEED` changes no contents and no mapping, so it is sound for any addresses.
        unsafe { libc::madvise(std::ptr::without_provenance_mut(start), length, libc::MADV_WILLNEED) };
    }
}

/// Makes the mapped pages at these addresses, which begin on a page, the first to evict.
pub(super) fn deactivate(addresses: Range<usize>) {
    // The advice only affects speed, so errors are ignored.
    #[cfg(target_os = "linux")]
    // SAFETY: `MADV_COLD` changes no contents and no mapping, so it is sound for any addresses.
    unsafe {
        libc::madvise(std::ptr::without_provenance_mut(addresses.start), addresses.len(), libc::MADV_COLD)
    };
    #[cfg(not(target_os = "linux"))]
    let _ = addresses;
}

/// The memory of the machine; 0 if the system does not tell.
pub(super) fn physical_bytes() -> u64 {
    // SAFETY: a C function must be called within its contract. `sysconf` takes no pointer.
    let setting = |name| u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(0);
    setting(libc::_SC_PHYS_PAGES).saturating_mul(setting(libc::_SC_PAGESIZE))
}

/// The blocks that this thread has read from disks; outside Linux, an estimate for the whole process.
pub(super) fn blocks_read() -> u64 {
    #[cfg(target_os = "linux")]
    const WHO: libc::c_int = libc::RUSAGE_THREAD;
    #[cfg(not(target_os = "linux"))]
    const WHO: libc::c_int = libc::RUSAGE_SELF;

    // SAFETY: `zeroed` requires that zeros are a valid value. `rusage` consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `getrusage` requires a pointer that is valid for a write. If it fails, the zeros stay.
    unsafe { libc::getrusage(WHO, &raw mut usage) };
    // Some file systems count no blocks, but every system counts page faults that had to wait.
    u64::try_from(usage.ru_inblock + 8 * usage.ru_majflt).unwrap_or(0)
}

/// Starts to write these bytes of a file to the disk. Does not wait.
#[cfg(target_os = "linux")]
pub(super) fn start_writeback(file: &fs::File, bytes: Range<u64>) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let (offset, length) = (bytes.start.cast_signed(), (bytes.end - bytes.start).cast_signed());
    // SAFETY: a C function must be called within its contract. This one takes no pointer, and `file` keeps
    // the descriptor open.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, libc::SYNC_FILE_RANGE_WRITE) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // With any other error, a sandbox or a file system has refused the call, and the sync does the work.
    if matches!(error.raw_os_error(), Some(libc::EIO | libc::ENOSPC)) { Err(error) } else { Ok(()) }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn start_writeback(_file: &fs::File, _bytes: Range<u64>) -> io::Result<()> {
    Ok(())
}
