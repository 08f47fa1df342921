//! Safe wrappers for the functions of Windows that the standard library lacks: a lock on one byte of a file,
//! the state of a removed file, the free space, the prefetch of mapped pages, the size of the memory, and the
//! uptime. The rest of `env` calls them where Unix has a system call for the same purpose.
#![expect(unsafe_code, reason = "these are C functions; the module is the safe interface")]

use std::ops::Range;
use std::os::windows::ffi::OsStrExt;
use std::os::windows::io::AsRawHandle;
use std::path::Path;
use std::ptr::{null_mut, without_provenance_mut};
use std::time::Duration;
use std::{fs, io};

use windows_sys::Win32::Foundation::ERROR_LOCK_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{
    FILE_STANDARD_INFO, FileStandardInfo, GetDiskFreeSpaceExW, GetFileInformationByHandleEx,
    LOCKFILE_EXCLUSIVE_LOCK, LOCKFILE_FAIL_IMMEDIATELY, LockFileEx, UnlockFile,
};
use windows_sys::Win32::System::IO::{OVERLAPPED, OVERLAPPED_0, OVERLAPPED_0_0};
use windows_sys::Win32::System::Memory::{PrefetchVirtualMemory, WIN32_MEMORY_RANGE_ENTRY};
use windows_sys::Win32::System::SystemInformation::{GetTickCount64, GlobalMemoryStatusEx, MEMORYSTATUSEX};
use windows_sys::Win32::System::Threading::GetCurrentProcess;

use crate::env::{Lock, LockMode};

/// A [`FileLock`] locks the one byte at offset 2^32. Windows takes a 64-bit offset or length as a lower and
/// an upper half, and this is the upper half of that offset.
const LOCKED_OFFSET_HIGH: u32 = 1;

/// Whether `error` is the error of Windows with this number.
pub(super) fn has_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// Converts the result of a function that returns 0 on failure.
fn checked(result: windows_sys::core::BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A lock on one byte far beyond the end of a short file. The lock of the standard library is of no use here:
/// it covers all bytes, and Windows then refuses reads through other handles.
#[derive(Debug)]
pub(super) struct FileLock(fs::File);

impl FileLock {
    /// Does not wait. Returns `None` if another handle prevents the lock.
    pub(super) fn take(file: fs::File, mode: LockMode) -> io::Result<Option<Self>> {
        let mode_flag = if mode == LockMode::Exclusive { LOCKFILE_EXCLUSIVE_LOCK } else { 0 };
        let flags = LOCKFILE_FAIL_IMMEDIATELY | mode_flag;
        // The offset is passed in an `OVERLAPPED`. The three numbers in the call are a reserved 0, and the
        // two halves of the length 1.
        let offset = OVERLAPPED_0_0 { Offset: 0, OffsetHigh: LOCKED_OFFSET_HIGH };
        let mut place = OVERLAPPED { Anonymous: OVERLAPPED_0 { Anonymous: offset }, ..OVERLAPPED::default() };
        // SAFETY: `LockFileEx` requires an open handle, and a structure that lives until the operation ends. The
        // handle is synchronous, so the operation ends with the call.
        match checked(unsafe { LockFileEx(file.as_raw_handle(), flags, 0, 1, 0, &raw mut place) }) {
            Err(e) if has_code(&e, ERROR_LOCK_VIOLATION) => Ok(None),
            locked => locked.map(|()| Some(Self(file))),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // The numbers are the halves of the offset, and then those of the length 1. If the call fails,
        // closing the file releases the lock, but possibly later.
        // SAFETY: `UnlockFile` requires an open handle, and takes no pointer.
        unsafe { UnlockFile(self.0.as_raw_handle(), 0, LOCKED_OFFSET_HIGH, 1, 0) };
    }
}

impl Lock for FileLock {}

/// Whether the last name of an open file was removed, or will be removed when the file is closed.
pub(in crate::env) fn is_unlinked(file: &fs::File) -> io::Result<bool> {
    let mut info = FILE_STANDARD_INFO::default();
    let length = u32::try_from(size_of_val(&info)).expect("a few words");
    let buffer = (&raw mut info).cast();
    // SAFETY: the function requires an open handle, and a buffer of this length with the type of the class.
    checked(unsafe { GetFileInformationByHandleEx(file.as_raw_handle(), FileStandardInfo, buffer, length) })?;
    Ok(info.DeletePending != 0 || info.NumberOfLinks == 0)
}

/// The free bytes that this user may use in the file system of `dir`.
pub(super) fn free_bytes(dir: &Path) -> io::Result<u64> {
    // The name of a network share must end in a backslash. Joining an empty name appends one.
    let dir_with_backslash = dir.join("");
    let name = Vec::from_iter(dir_with_backslash.as_os_str().encode_wide().chain([0]));
    let mut free = 0;
    // SAFETY: the function requires a name that ends in a zero, and pointers that are valid for a write or null.
    checked(unsafe { GetDiskFreeSpaceExW(name.as_ptr(), &raw mut free, null_mut(), null_mut()) })?;
    Ok(free)
}

/// Starts to read the mapped pages at these addresses. The advice only affects speed, so errors are ignored.
pub(in crate::env) fn request(addresses: Range<usize>) {
    let start = without_provenance_mut(addresses.start);
    let range = WIN32_MEMORY_RANGE_ENTRY { VirtualAddress: start, NumberOfBytes: addresses.len() };
    // SAFETY: the function requires a valid pointer to one entry. It changes no contents and no mapping, so it is
    // sound for any addresses.
    unsafe { PrefetchVirtualMemory(GetCurrentProcess(), 1, &raw const range, 0) };
}

/// Windows has this page size on x86-64 and on Arm.
pub(in crate::env) fn page_bytes() -> usize {
    4096
}

/// The memory of the machine in bytes; 0 if the system does not report it.
pub(in crate::env) fn physical_bytes() -> u64 {
    let length = u32::try_from(size_of::<MEMORYSTATUSEX>()).expect("a few words");
    let mut status = MEMORYSTATUSEX { dwLength: length, ..MEMORYSTATUSEX::default() };
    // SAFETY: the function requires a valid pointer to a structure that has its length.
    unsafe { GlobalMemoryStatusEx(&raw mut status) };
    status.ullTotalPhys
}

/// The time since the machine has started.
pub(in crate::env) fn uptime() -> Duration {
    // SAFETY: a C function must be called within its contract. This one takes no argument.
    Duration::from_millis(unsafe { GetTickCount64() })
}
