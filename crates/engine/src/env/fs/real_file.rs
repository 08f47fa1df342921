//! An open file of the operating system: the [`File`] that the real disk returns, on Unix and on Windows.
//!
//! Most methods are one system call. Writes and syncs also go through a [`Writeback`], which sends appended
//! bytes to the disk early, so that a sync has little to wait for. After a failed writeback or sync, all further
//! writes and syncs fail.

use std::fs;
use std::io;
use std::sync::Arc;

use super::store_file;
use super::writeback::Writeback;
use crate::env::{File, FileExt, Map, ParentOnly, PrivateMap, preallocate};
#[cfg(unix)]
use crate::env::{FileSystem, Mount, lock::OnceLock};

#[derive(Debug)]
pub(in crate::env) struct RealFile {
    /// Lets a forked child give up the descriptor. It must be dropped before `file`, so it comes first.
    _registration: Option<ParentOnly>,
    /// Shared with the thread of `writeback`.
    file: Arc<fs::File>,
    writeback: Writeback,
    /// The kind of the file system, which is found at its first use.
    #[cfg(unix)]
    file_system: OnceLock<FileSystem>,
}

impl RealFile {
    pub(in crate::env) fn new(file: fs::File) -> Self {
        Self {
            _registration: ParentOnly::file(&file),
            file: Arc::new(file),
            writeback: Writeback::default(),
            #[cfg(unix)]
            file_system: OnceLock::new(),
        }
    }

    #[cfg(unix)]
    fn file_system(&self) -> io::Result<FileSystem> {
        if let Some(known) = self.file_system.get() {
            return Ok(*known);
        }
        let found = Mount::of(&self.file)?.file_system;
        Ok(*self.file_system.get_or_init(|| found))
    }
}

/// [`File::set_length`] for a file of the operating system. The disk in memory uses it too.
pub(super) fn set_length(file: &fs::File, length: u64) -> io::Result<()> {
    cfg_select! {
        windows => crate::env::windows::file::set_length(file, length),
        _ => file.set_len(length),
    }
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.writeback.check()?;
        let count = cfg_select! {
            // The C library adds a point of cancellation, which costs each commit two locked instructions.
            target_os = "linux" => rustix::io::pwrite(&*self.file, buffer, offset)?,
            _ => self.file.write_at(buffer, offset)?,
        };
        self.writeback.after_write(&self.file, offset..offset + count as u64);
        Ok(count)
    }

    #[cfg(target_os = "linux")]
    fn write_vectored_at(&self, pieces: &[io::IoSlice<'_>], offset: u64) -> io::Result<usize> {
        self.writeback.check()?;
        // If the system allows fewer pieces in one call, the write is merely short.
        let count = rustix::io::pwritev(&*self.file, pieces, offset)?;
        self.writeback.after_write(&self.file, offset..offset + count as u64);
        Ok(count)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        cfg_select! {
            windows => preallocate(&self.file, length),
            _ => preallocate(&self.file, self.file_system()?, length),
        }
    }

    #[cfg(target_os = "linux")]
    fn fill_with_zeros(&self, bytes: std::ops::Range<u64>) -> io::Result<()> {
        super::preallocate::fill_with_zeros(&self.file, self.file_system()?, bytes)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        set_length(&self.file, length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        // On macOS this is `F_FULLFSYNC`, because `fsync` leaves the data in the cache of the drive there.
        self.writeback.sync(|| self.file.sync_data())
    }

    fn begin_sync(&self) {
        self.writeback.begin_sync(&self.file);
    }

    #[cfg(target_os = "linux")]
    fn drop_cached_pages(&self) -> io::Result<()> {
        Ok(rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed)?)
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        store_file::map(&self.file, length)
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        store_file::map_ahead(&self.file, length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        store_file::map_private(&self.file, length)
    }

    #[cfg(unix)]
    fn id(&self) -> io::Result<Option<u128>> {
        use std::os::unix::fs::MetadataExt as _;

        let metadata = self.file.metadata()?;
        Ok(Some((u128::from(metadata.dev()) << 64) | u128::from(metadata.ino())))
    }

    #[cfg(windows)]
    fn is_unlinked(&self) -> io::Result<bool> {
        crate::env::windows::system::is_unlinked(&self.file)
    }

    #[cfg(unix)]
    fn is_unlinked(&self) -> io::Result<bool> {
        // Linux gets a `statx` for the link count alone. `fstat` would also read the timestamps, and Linux
        // then gives the next write a precise timestamp, which is slower.
        #[cfg(target_os = "linux")]
        match rustix::fs::statx(
            &self.file,
            "",
            rustix::fs::AtFlags::EMPTY_PATH,
            rustix::fs::StatxFlags::NLINK,
        ) {
            // The kernel is too old for `statx`.
            Err(rustix::io::Errno::NOSYS) => {}
            found => return Ok(found?.stx_nlink == 0),
        }
        Ok(rustix::fs::fstat(&self.file)?.st_nlink == 0)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::OpenOptions;
    use std::io::{ErrorKind, IoSlice};

    use pentad_testkit::until;

    use super::RealFile;
    use crate::env::File;

    /// Linux accepts writes to this device, and refuses to sync it.
    #[expect(clippy::disallowed_methods, reason = "a real file is under test")]
    fn file_that_cannot_be_synced() -> RealFile {
        RealFile::new(OpenOptions::new().write(true).open("/dev/null").unwrap())
    }

    /// The helper kept its error for the next sync. A store with only `Deferred` commits went on acknowledging them.
    #[test]
    fn f46_a_failed_background_sync_fails_all_later_writes_and_syncs() {
        let file = file_that_cannot_be_synced();
        file.write_at(b"first", 0).unwrap();
        file.begin_sync();
        until("the helper's sync has failed", || file.write_at(b"later", 0).is_err());
        assert!(file.write_vectored_at(&[IoSlice::new(b"later")], 0).is_err());
        assert_eq!(file.sync().unwrap_err().kind(), ErrorKind::InvalidInput);
        let error = file.write_at(b"last", 0).unwrap_err();
        assert!(error.to_string().contains("an earlier sync of the file has failed: Invalid"), "{error}");
    }

    #[test]
    fn f46_a_failed_sync_fails_all_later_writes() {
        let file = file_that_cannot_be_synced();
        file.sync().unwrap_err();
        assert!(file.write_at(b"later", 0).is_err());
    }
}
