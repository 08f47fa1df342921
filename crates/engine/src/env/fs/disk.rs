//! The two traits through which the engine reaches all files: [`Disk`] for names and directories, and
//! [`File`] for an open file. The real disk, the disk in memory and the simulated disk implement them.
//!
//! A method of [`File`] is close to one system call, so it may be interrupted or do only a part of its work.
//! The methods on `dyn File` at the end of this file repeat such calls until the work is complete.
//!
//! A method with a default is an optional ability, or has a slower portable form. A disk or a file that wraps
//! another one must forward these methods too, or it silently hides the abilities of the inner one.
//!
//! The engine expects the guarantees of a POSIX file system, as listed in `docs/format.md`: a write is
//! durable only after [`File::sync`], and a name only after [`Disk::sync_dir`]. Anything that is not synced
//! may reach the medium in any order, partially, or not at all.
//!
//! A sync proves only the writes that went through the same [`File`], and only if no earlier sync of it has
//! failed. Linux reports a failed writeback once, to the descriptors that are open at that moment. It never
//! writes those pages again, and still shows them in the page cache. So code that takes over the unsynced
//! bytes of another descriptor, or of another process, must call [`File::write_again`] before its sync.

use std::ffi::{OsStr, OsString};
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::ops::Range;
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::env::{Map, PrivateMap, ScratchMap};
use crate::error::is_full;

/// The kind of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A device, socket, FIFO or anything else that the store never creates.
    Other,
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file for reading and writing. It has mode 0600, unless the marker of a held directory gives it
    /// wider permissions. Fails with `AlreadyExists` if the name exists.
    CreateNew,
}

/// The rights of a process to a file that it shares with other processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    Read,
    Write,
}

/// The kind of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Any number of holders, none of them exclusive.
    Shared,
    /// The only holder.
    Exclusive,
}

/// If Windows refuses to remove a file that is in use, `trash.rs` renames the file to this prefix and a
/// number.
pub(super) const REMOVED: &str = ".pentad-removed-";

/// Whether a file system, a desktop or version control leaves this name in an otherwise empty directory, as
/// `lost+found`, `.DS_Store` or `.gitkeep`. Pentad ignores such entries, and never touches them.
pub fn is_incidental(name: &OsStr) -> bool {
    const OF_VOLUMES: [&str; 9] = [
        "lost+found",
        ".snapshot",
        ".zfs",
        ".fseventsd",
        ".Spotlight-V100",
        ".TemporaryItems",
        ".Trashes",
        "$RECYCLE.BIN",
        "System Volume Information",
    ];
    const OF_DESKTOPS: [&str; 5] = [".DS_Store", ".localized", ".directory", "Thumbs.db", "desktop.ini"];
    const OF_VERSION_CONTROL: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];
    // Extended attributes of macOS, the trash of a desktop, and files that were removed while they were open.
    const PREFIXES: [&str; 5] = ["._", ".Trash-", ".fuse_hidden", ".nfs", REMOVED];

    let Some(name) = name.to_str() else { return false };
    let is_listed =
        OF_VOLUMES.contains(&name) || OF_DESKTOPS.contains(&name) || OF_VERSION_CONTROL.contains(&name);
    is_listed || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// A held lock. It is released when it is dropped or the process ends. A forked child does not inherit it.
pub trait Lock: Debug + Send + Sync {}

/// A file system.
pub trait Disk: Debug + Send + Sync + 'static {
    /// *Holds* a directory: opens the directory at the canonical path `dir`, and returns a new disk. That
    /// disk resolves all paths below `dir` in the opened directory, even after the directory was moved or
    /// replaced.
    ///
    /// `marker` is the name of a file in `dir`. New files there get the owner and the permissions of that
    /// file, so that a write by root does not lock the owner out.
    ///
    /// The default returns `None`, and the caller then keeps using this disk and plain paths. A disk that
    /// wraps another disk should wrap the result too.
    fn hold(&self, _dir: &Path, _marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        Ok(None)
    }
    /// The descriptor of a directory that this disk [holds](Disk::hold). Processes coordinate through it.
    ///
    /// The default returns `None`. A store then has one writer or any number of readers, and cannot be shared.
    #[cfg(unix)]
    fn descriptor(&self, _dir: &Path) -> Option<BorrowedFd<'_>> {
        None
    }

    /// The kind of `path`, following links; `None` if nothing is there.
    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>>;
    /// The names in a directory, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>>;
    /// The absolute path without links. The path must exist.
    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf>;
    /// Creates one directory with mode 0700. Fails with `AlreadyExists` if the name exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Opens a file.
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>>;
    /// Renames atomically. Replaces an existing file at `to`, or an empty directory. Durable after both
    /// directories are synced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Creates a hard link in the same file system. The default fails with `Unsupported`, as does a file
    /// system without hard links; nothing has changed then.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let text = format!("{} cannot be linked to {}", from.display(), to.display());
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    }
    /// Removes a name. Maps and open files stay usable.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// The free space in the file system of `dir`, in bytes; `None` if unknown, which is the default.
    fn free_bytes(&self, _dir: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// Whether a mapped file can be truncated, which is the default. If not, a store frees the unused ends of its
    /// files before it maps them, and after its close.
    fn truncates_mapped_files(&self) -> bool {
        true
    }
    /// Maps a new, unnamed file of `length` bytes in the file system of `dir`. The file ends with the map.
    /// The default fails with `Unsupported`, and the store then keeps its indexes in memory.
    fn scratch(&self, _dir: &Path, _length: u64) -> io::Result<ScratchMap> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the disk has no unnamed files"))
    }

    /// Takes a lock on an existing file without waiting. Returns `None` if another holder, in this process or
    /// another, prevents it.
    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>>;
    /// Takes a lock on a directory without waiting. Returns `None` if another holder prevents it. The default fails with
    /// `Unsupported`.
    fn lock_dir(&self, _dir: &Path, _mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the disk has no locks on directories"))
    }
}

/// Whether `path` leads to the directory that `disk` [holds](Disk::hold) as `dir`. Always true if the disk
/// has no descriptor for `dir`, because it then cannot notice a move.
#[cfg(unix)]
pub(crate) fn is_held_at(disk: &dyn Disk, dir: &Path, path: &Path) -> io::Result<bool> {
    let Some(descriptor) = disk.descriptor(dir) else { return Ok(true) };
    let held = rustix::fs::fstat(descriptor)?;
    match rustix::fs::stat(path) {
        Ok(found) => Ok(found.st_dev == held.st_dev && found.st_ino == held.st_ino),
        Err(rustix::io::Errno::NOENT) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// Windows does not move a directory that is in use.
#[cfg(not(unix))]
pub(crate) fn is_held_at(_disk: &dyn Disk, _dir: &Path, _path: &Path) -> io::Result<bool> {
    Ok(true)
}

/// An open file. All methods can be called from several threads.
pub trait File: Debug + Send + Sync {
    /// Reads from `offset` into `buffer`. Returns the number of bytes, 0 at the end. The read may be short or
    /// interrupted.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes `buffer` at `offset`. Returns the number of bytes. The write may be short or interrupted.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize>;
    /// Writes `pieces` end to end at `offset`, as [`File::write_at`] does. The default joins short pieces in a buffer.
    fn write_vectored_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        const JOINED_PIECE_BYTES_MAX: usize = 32 << 10;
        let short_count = pieces.iter().take_while(|piece| piece.len() <= JOINED_PIECE_BYTES_MAX).count();
        // A write may be short, so the caller comes back with the pieces that this call leaves out.
        if short_count <= 1 {
            return pieces.first().map_or(Ok(0), |first| self.write_at(first, offset));
        }
        let short_pieces = &pieces[..short_count];
        let mut joined = Vec::with_capacity(short_pieces.iter().map(|piece| piece.len()).sum());
        for piece in short_pieces {
            joined.extend_from_slice(piece);
        }
        self.write_at(&joined, offset)
    }
    /// Extends the file to `length` if it is shorter, and reserves the blocks. Fails with
    /// `Unsupported`, and changes nothing, if the file system cannot reserve blocks. On a full disk it may
    /// first take the remaining blocks and extend the file, as ext4 does.
    /// [`allocate_whole`](trait.File.html#method.allocate_whole) handles both cases.
    fn allocate(&self, length: u64) -> io::Result<()>;
    /// Announces that short writes, each with a sync, will go to these bytes, which are reserved but were
    /// never written. The file may write zeros there, if that makes those syncs faster. The default does
    /// nothing.
    fn fill_with_zeros(&self, _bytes: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Sets the length. Removes the bytes after it; new bytes are zero. May refuse to shorten a mapped file
    /// with `ResourceBusy`, as Windows does.
    fn set_length(&self, length: u64) -> io::Result<()>;
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Makes contents and length durable (`fdatasync`).
    fn sync(&self) -> io::Result<()>;
    /// Writes these bytes of the file once more, unchanged, so that the next [`File::sync`] covers them even if
    /// their writeback has failed before. The page cache may have lost such bytes, so the caller must verify
    /// them afterwards.
    fn write_again(&self, bytes: Range<u64>) -> io::Result<()> {
        const PIECE_BYTES: u64 = 1 << 20;
        let mut piece = Vec::new();
        let mut at = bytes.start;
        while at < bytes.end {
            piece.resize(usize::try_from(PIECE_BYTES.min(bytes.end - at)).map_err(io::Error::other)?, 0);
            let length = uninterrupted(|| self.read_at(&mut piece, at))?;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            match uninterrupted(|| self.write_at(&piece[..length], at))? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => at += written as u64,
            }
        }
        Ok(())
    }
    /// Begins a sync on another thread, so that the next [`File::sync`] has less to wait for. Only
    /// [`File::sync`] guarantees durability, and it also returns any error of the early sync, as do later
    /// writes. The default does nothing.
    fn begin_sync(&self) {}
    /// Fails if another process has taken the store over, which can happen where locks do not work. Only the
    /// wrapper in `takeover_guard.rs` makes such a check, so the default succeeds.
    #[doc(hidden)]
    fn check_ownership(&self) -> io::Result<()> {
        Ok(())
    }
    /// Whether the last name of the file was removed. The default says no.
    fn is_unlinked(&self) -> io::Result<bool> {
        Ok(false)
    }
    /// A number that all hard links to this file share, and that no other file has. The default has none.
    #[doc(hidden)]
    fn id(&self) -> io::Result<Option<u128>> {
        Ok(None)
    }
    /// Drops the file from the page cache, so that the next read sees what another machine or container has
    /// written to a folder that both share. The default does nothing.
    fn drop_cached_pages(&self) -> io::Result<()> {
        Ok(())
    }
    /// Maps the first `length` bytes for reading. Writes with [`File::write_at`] are visible in the map.
    fn map(&self, length: u64) -> io::Result<Map>;
    /// Maps the first `length` bytes for reading, although the file may still be shorter. Bytes after its end must not be
    /// read until the file has grown that far. Fails with `Unsupported` if a map cannot exceed its file, as on Windows.
    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        self.map(length)
    }
    /// Maps the first `length` bytes of a file that is no longer written. Changes in the map stay in this
    /// process. The default reads the bytes into memory.
    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        PrivateMap::read(length, |buffer, offset| uninterrupted(|| self.read_at(buffer, offset)))
    }
}

/// After this many interruptions in a row, something is broken.
const INTERRUPTIONS_MAX: u32 = 64;

/// Repeats a call while signals interrupt it.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..INTERRUPTIONS_MAX {
        match call() {
            Ok(value) => return Ok(value),
            Err(e) => {
                std::hint::cold_path();
                if e.kind() != io::ErrorKind::Interrupted {
                    return Err(e);
                }
            }
        }
    }
    call()
}

impl dyn File + '_ {
    /// [`File::sync`], repeated after interruptions. An interrupted sync has dropped nothing, so it can be
    /// repeated, unlike a failed one.
    pub fn sync_whole(&self) -> io::Result<()> {
        uninterrupted(|| self.sync())
    }

    /// [`File::allocate`], but completely or not at all: after a failure the file gets its old length back.
    ///
    /// If the file system cannot reserve blocks, this writes zeros from `content_end`, the end of the bytes
    /// in use, up to `length`. Otherwise a later write could find the disk full.
    pub fn allocate_whole(&self, content_end: u64, length: u64) -> io::Result<()> {
        let old_length = self.length()?;
        let allocated = match uninterrupted(|| self.allocate(length)) {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => self.write_zeros(content_end, length),
            result => result,
        };
        if allocated.is_err() {
            uninterrupted(|| self.set_length(old_length))?;
        }
        allocated
    }

    /// Cuts the file to `length`, to free its unused end. Returns `false` if the end stays because the file
    /// is mapped, or because a full disk cannot copy the last block. Any other failure is an error.
    pub(crate) fn trim(&self, length: u64) -> io::Result<bool> {
        match self.set_length(length) {
            Err(e) if e.kind() == io::ErrorKind::ResourceBusy || is_full(&e) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Writes zeros to `[from, to)`.
    fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        const PIECE_BYTES: u64 = 256 << 10;
        let buffer_bytes = PIECE_BYTES.min(to.saturating_sub(from));
        let zeros = vec![0; usize::try_from(buffer_bytes).map_err(io::Error::other)?];
        let mut at = from;
        while at < to {
            let length = usize::try_from(PIECE_BYTES.min(to - at)).map_err(io::Error::other)?;
            self.write_all_at(&zeros[..length], at)?;
            at += length as u64;
        }
        Ok(())
    }

    /// Writes all of `buffer` at `offset`, despite short writes and interruptions.
    #[cfg_attr(optimized, inline(always))]
    pub fn write_all_at(&self, mut buffer: &[u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let count = uninterrupted(|| self.write_at(buffer, offset))?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::WriteZero, "the file took no more bytes"));
            }
            buffer = &buffer[count..];
            offset += count as u64;
        }
        Ok(())
    }

    /// Writes all of `pieces` end to end at `offset`, despite short writes and interruptions. No piece may be empty.
    pub(crate) fn write_all_vectored_at(
        &self,
        mut pieces: &mut [IoSlice<'_>],
        mut offset: u64,
    ) -> io::Result<()> {
        while !pieces.is_empty() {
            let count = uninterrupted(|| self.write_vectored_at(pieces, offset))?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::WriteZero, "the file took no more bytes"));
            }
            IoSlice::advance_slices(&mut pieces, count);
            offset += count as u64;
        }
        Ok(())
    }

    /// Fills `buffer` from `offset` on, despite short reads and interruptions. Returns the number of bytes,
    /// which is less than requested only at the end of the file.
    pub fn read_full_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            let count = uninterrupted(|| self.read_at(&mut buffer[done..], offset + done as u64))?;
            if count == 0 {
                break;
            }
            done += count;
        }
        Ok(done)
    }
}
