//! The operations on an open file that differ on Windows.

use std::os::windows::fs::{FileExt as _, OpenOptionsExt};
use std::{fs, io};

use windows_sys::Win32::Foundation::ERROR_USER_MAPPED_FILE;
use windows_sys::Win32::Storage::FileSystem::{FILE_ATTRIBUTE_TEMPORARY, FILE_FLAG_DELETE_ON_CLOSE};

use super::system::has_code;

/// Reads and writes at an offset, like the trait of this name on Unix. Here they also move the file's cursor.
pub trait FileExt {
    /// Returns the number of bytes, 0 at the end.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Returns the number of bytes.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize>;

    /// Fills the buffer.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        repeat(buffer.len(), |done| self.read_at(&mut buffer[done..], offset + done as u64))
    }

    /// Writes the whole buffer.
    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        repeat(buffer.len(), |done| self.write_at(&buffer[done..], offset + done as u64))
    }
}

fn repeat(length: usize, mut transfer: impl FnMut(usize) -> io::Result<usize>) -> io::Result<()> {
    let mut done = 0;
    while done < length {
        match transfer(done)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => done += count,
        }
    }
    Ok(())
}

impl FileExt for fs::File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.seek_write(buffer, offset)
    }
}

/// Windows allocates the clusters of a file with its length, unless the file is sparse or compressed.
pub(in crate::env) fn preallocate(file: &fs::File, length: u64) -> io::Result<()> {
    if length > file.metadata()?.len() { set_length(file, length) } else { Ok(()) }
}

/// Fails with `ResourceBusy` if a map prevents it.
pub(in crate::env) fn set_length(file: &fs::File, length: u64) -> io::Result<()> {
    match file.set_len(length) {
        Err(e) if has_code(&e, ERROR_USER_MAPPED_FILE) => Err(io::Error::new(io::ErrorKind::ResourceBusy, e)),
        result => result,
    }
}

/// The file stays in the cache if memory allows, and ends with its last handle, even after a kill.
pub(in crate::env) fn temporary(options: &mut fs::OpenOptions) -> &mut fs::OpenOptions {
    options.attributes(FILE_ATTRIBUTE_TEMPORARY).custom_flags(FILE_FLAG_DELETE_ON_CLOSE).share_mode(0)
}
