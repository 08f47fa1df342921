//! `Transfer`: copies whole files, and reports the progress of a backup, a restore or a verification.
//!
//! A copy is written under a temporary name, synced, and renamed. After each piece, `advance` calls the
//! user's callback, which may cancel the work. Code that reads files by itself calls `advance` directly.
//!
//! Invariant: a file gets its name when it is complete and its contents are durable. The caller syncs the
//! directory.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use super::file_check::Reader;
use super::segment_check::CheckError;
use crate::env::{Access, Disk};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::progress::Progress;

/// A series of file transfers with one common count of progress.
pub(super) struct Transfer<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) progress: &'a mut dyn FnMut(Progress) -> ControlFlow<()>,
    pub(super) done_bytes: u64,
    pub(super) total_bytes: u64,
    /// The subject of the error message after a cancellation, such as "the backup of /data".
    pub(super) activity: String,
}

impl Transfer<'_> {
    /// Copies the first `length` bytes of `from` to `to`, and replaces an existing file.
    pub(super) fn copy(&mut self, from: &Path, to: &Path, length: u64) -> Result<()> {
        let temporary = unfinished(to);
        let copied = self
            .copy_into(from, &temporary, length)
            .and_then(|()| self.disk.rename(&temporary, to).map_err(|e| Error::io("write", to, &e)));
        if copied.is_err() {
            // A failed removal is harmless. The next backup recognizes the file by its name, and removes it.
            drop(self.disk.remove_file(&temporary));
        }
        copied
    }

    /// Writes the first `length` bytes of `from` into a new file at `temporary`, and syncs it.
    fn copy_into(&mut self, from: &Path, temporary: &Path, length: u64) -> Result<()> {
        let writing = |e| Error::io("write", temporary, &e);
        remove_if_present(self.disk, temporary)?;
        let mut source = Reader::open(self.disk, from).map_err(CheckError::into_error)?;
        let target = self.disk.open(temporary, Access::CreateNew).map_err(writing)?;
        let mut at = 0;
        while at < length {
            let piece = source.piece(at, length).map_err(CheckError::into_error)?;
            target.write_all_at(piece, at).map_err(writing)?;
            at += piece.len() as u64;
            self.advance(piece.len() as u64)?;
        }
        target.sync_whole().map_err(writing)
    }

    /// Counts `bytes` as done, up to the total, and reports the progress. Fails if the callback stops the
    /// work.
    pub(super) fn advance(&mut self, bytes: u64) -> Result<()> {
        self.done_bytes = self.done_bytes.saturating_add(bytes).min(self.total_bytes);
        match (self.progress)(Progress { done_bytes: self.done_bytes, total_bytes: self.total_bytes }) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(Error::new(
                ErrorKind::Cancelled,
                format!("{} was stopped; nothing was made", self.activity),
            )),
        }
    }
}

/// The length of the file at `path`; `None` if it does not exist.
pub(super) fn length_at(disk: &dyn Disk, path: &Path) -> Result<Option<u64>> {
    match disk.open(path, Access::Read).and_then(|file| file.length()) {
        Ok(length) => Ok(Some(length)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(Error::io("look at", path, &e)),
    }
}

/// The id of the file at `path`; `None` if it does not exist, or if the disk has no such ids.
pub(super) fn file_id_at(disk: &dyn Disk, path: &Path) -> Result<Option<u128>> {
    match disk.open(path, Access::Read).and_then(|file| file.id()) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        id => id.map_err(|e| Error::io("look at", path, &e)),
    }
}

pub(super) fn remove_if_present(disk: &dyn Disk, path: &Path) -> Result<()> {
    match disk.remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path, &e)),
        _ => Ok(()),
    }
}

/// The name of a file while it is written.
pub(super) fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(names::UNFINISHED);
    PathBuf::from(name)
}
