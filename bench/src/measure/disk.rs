//! Disk: measures the size of a directory and the free space, and controls the page cache.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::statvfs::statvfs;
use nix::unistd::syncfs;

use crate::error::{Error, Result};

/// The bytes of the blocks that the files under `path` occupy. A file that goes away meanwhile counts nothing.
pub(crate) fn allocated_bytes(path: &Path) -> Result<u64> {
    let gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let mut total = 0_u64;
    for entry in fs::read_dir(path).map_err(Error::file(path))? {
        let entry = entry.map_err(Error::file(path))?;
        match fs::symlink_metadata(entry.path()) {
            Ok(metadata) if metadata.is_dir() => total += allocated_bytes(&entry.path())?,
            Ok(metadata) => total += metadata.blocks() * 512,
            Err(error) if gone(&error) => {}
            Err(error) => return Err(Error::file(&entry.path())(error)),
        }
    }
    Ok(total)
}

/// Bytes that may still be written to the file system of `path`.
pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    let answer = statvfs(path).map_err(|error| Error::file(path)(error.into()))?;
    Ok(answer.blocks_available() * answer.fragment_size())
}

/// Has everything written to the file system of `path`, so that what one engine left behind is not written while the next
/// one is measured.
pub(crate) fn flush(path: &Path) -> Result<()> {
    let directory = File::open(path).map_err(Error::file(path))?;
    syncfs(directory).map_err(|error| Error::file(path)(error.into()))
}

/// Reads the files under `path` into the page cache. Some machines evict idle pages although memory is free.
pub(crate) fn warm(path: &Path) -> Result<()> {
    each_file(path, &|file| {
        io::copy(&mut io::BufReader::with_capacity(1 << 20, file), &mut io::sink()).map(drop)
    })
}

/// Drops the files under `path` from the page cache. They must be flushed already.
pub(crate) fn evict(path: &Path) -> Result<()> {
    each_file(path, &|file| Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?))
}

/// Skips files that the store removes meanwhile.
fn each_file(path: &Path, work: &dyn Fn(File) -> io::Result<()>) -> Result<()> {
    if path.is_dir() {
        let mut entries = fs::read_dir(path).map_err(Error::file(path))?;
        return entries.try_for_each(|entry| each_file(&entry.map_err(Error::file(path))?.path(), work));
    }
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened => opened.and_then(work).map_err(Error::file(path)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{allocated_bytes, free_bytes};

    #[test]
    fn files_in_subdirectories_count_and_holes_do_not() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join("sub")).unwrap();
        fs::write(place.path().join("sub/data"), vec![1; 1 << 20]).unwrap();
        let sparse = fs::File::create(place.path().join("sparse")).unwrap();
        sparse.set_len(1 << 30).unwrap();
        fs::File::open(place.path().join("sub/data")).unwrap().sync_all().unwrap();
        let bytes = allocated_bytes(place.path()).unwrap();
        assert!((1 << 20..2 << 20).contains(&bytes), "{bytes}");
        assert!(free_bytes(place.path()).unwrap() > 0);
    }
}
