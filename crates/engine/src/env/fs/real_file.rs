//! An open file of the operating system.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::parent_only::ParentOnly;
use super::preallocate::preallocate;
use super::store_file;
use super::writeback::Writeback;
use crate::env::{File, Map, PrivateMap};

#[derive(Debug)]
pub(super) struct RealFile {
    _registration: Option<ParentOnly>,
    file: Arc<fs::File>,
    writeback: Writeback,
}

impl RealFile {
    pub(super) fn new(file: fs::File) -> Self {
        Self { _registration: ParentOnly::file(&file), file: Arc::new(file), writeback: Writeback::default() }
    }
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let count = self.file.write_at(buffer, offset)?;
        self.writeback.after_write(&self.file, offset..offset + count as u64)?;
        Ok(count)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        preallocate(&self.file, length)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        // On macOS this is `F_FULLFSYNC`, because `fsync` leaves the data in the cache of the drive there.
        self.writeback.sync(|| self.file.sync_data())
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        store_file::map(&self.file, length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        store_file::map_private(&self.file, length)
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        // `fstat` also reads the timestamps. Linux then gives the next write a precise one, which is slower.
        #[cfg(target_os = "linux")]
        match rustix::fs::statx(
            &self.file,
            "",
            rustix::fs::AtFlags::EMPTY_PATH,
            rustix::fs::StatxFlags::NLINK,
        ) {
            Err(rustix::io::Errno::NOSYS) => {}
            found => return Ok(found?.stx_nlink == 0),
        }
        Ok(rustix::fs::fstat(&self.file)?.st_nlink == 0)
    }
}
