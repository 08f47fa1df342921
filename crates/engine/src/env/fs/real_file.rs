//! An open file of the operating system.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::store_file;
use super::writeback::Writeback;
use crate::env::{File, Map, PrivateMap};

#[derive(Debug)]
pub(super) struct RealFile {
    file: Arc<fs::File>,
    writeback: Writeback,
}

impl RealFile {
    pub(super) fn new(file: fs::File) -> Self {
        Self { file: Arc::new(file), writeback: Writeback::default() }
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
        loop {
            match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, length) {
                Ok(()) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    let text = "the file system reserves no blocks";
                    return Err(io::Error::new(io::ErrorKind::Unsupported, text));
                }
                Err(e) => return Err(e.into()),
            }
        }
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.writeback.sync(|| self.file.sync_data())
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        store_file::map(&self.file, length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        store_file::map_private(&self.file, length)
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        // `fstat` also asks for the times, and Linux then records the next write with a finer and dearer one.
        #[cfg(target_os = "linux")]
        match rustix::fs::statx(
            &self.file,
            "",
            rustix::fs::AtFlags::EMPTY_PATH,
            rustix::fs::StatxFlags::NLINK,
        ) {
            Err(Errno::NOSYS) => {}
            found => return Ok(found?.stx_nlink == 0),
        }
        Ok(rustix::fs::fstat(&self.file)?.st_nlink == 0)
    }
}
