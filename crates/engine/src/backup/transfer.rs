//! Transfers one file between the store and the repository, as a hard link or as a copy.
//!
//! Invariant: a file gets its name when it is complete and its contents are durable. The caller syncs the
//! directory.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use crate::env::{Access, Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::progress::Progress;

/// How many bytes to copy at a time.
const COPY_BYTES: usize = 1 << 20;
/// How many bytes to compare before an earlier copy is continued.
pub(super) const COMPARED_BYTES: u64 = 64 << 10;

/// How a file was transferred without copying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    Reused,
    Linked,
}

/// When a file may be linked, if its first bytes are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Linkable {
    Never,
    /// If it has no further bytes.
    IfAsLong,
    /// Even if it has further bytes, or still grows.
    IfLongEnough,
}

/// A series of file transfers.
pub(super) struct Transfer<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) progress: &'a mut dyn FnMut(Progress) -> ControlFlow<()>,
    pub(super) done_bytes: u64,
    pub(super) total_bytes: u64,
    /// The current activity, for the error message after a cancellation.
    pub(super) activity: String,
}

impl Transfer<'_> {
    /// Provides the first `length` bytes of `from`, which no longer change, at `to` without copying. Returns
    /// `None` if that is impossible.
    pub(super) fn share(
        &mut self,
        from: &Path,
        to: &Path,
        length: u64,
        linkable: Linkable,
    ) -> Result<Option<Sharing>> {
        let may_link = |disk| {
            Ok::<_, Error>(match linkable {
                Linkable::Never => false,
                Linkable::IfAsLong => length_at(disk, from)? == Some(length),
                Linkable::IfLongEnough => length_at(disk, from)? >= Some(length),
            })
        };
        let sharing = if length_at(self.disk, to)?.is_some_and(|there| there >= length) {
            Sharing::Reused
        } else if may_link(self.disk)? && self.link(from, to)? {
            Sharing::Linked
        } else {
            return Ok(None);
        };
        self.advance(length)?;
        Ok(Some(sharing))
    }

    /// Provides the first `length` bytes of `from` at `to` by copying only the new ones. `earlier` is the
    /// file of an earlier backup with the first `known` bytes. It is extended and gets a second name. Returns
    /// `None` if that is impossible; the first bytes of `earlier` are then unchanged.
    pub(super) fn continue_copy(
        &mut self,
        from: &Path,
        (earlier, known): (&Path, u64),
        to: &Path,
        length: u64,
    ) -> Result<Option<u64>> {
        let reading = |e| Error::io("read", from, &e);
        let writing = |e| Error::io("write", earlier, &e);
        let source = self.disk.open(from, Access::Read).map_err(reading)?;
        let target = self.disk.open(earlier, Access::Write).map_err(writing)?;
        // A copy of the store's files may have continued differently than the store that was backed up.
        // Comparing the last frames detects this.
        let start = known.saturating_sub(COMPARED_BYTES);
        let compared = usize::try_from(known - start).unwrap_or_default();
        let (mut ours, mut theirs) = (vec![0; compared], vec![0; compared]);
        source.read_full_at(&mut ours, start).map_err(reading)?;
        target.read_full_at(&mut theirs, start).map_err(writing)?;
        if ours != theirs {
            return Ok(None);
        }
        self.advance(known)?;
        self.copy_range(&*source, from, &*target, earlier, (known, length))?;
        target.sync_whole().map_err(writing)?;
        Ok(self.link(earlier, to)?.then_some(length - known))
    }

    /// Copies the first `length` bytes of `from` to `to`, and replaces an existing file.
    pub(super) fn copy(&mut self, from: &Path, to: &Path, length: u64) -> Result<()> {
        let temporary = unfinished(to);
        let copied = self
            .copy_into(from, &temporary, length)
            .and_then(|()| self.disk.rename(&temporary, to).map_err(|e| Error::io("write", to, &e)));
        if copied.is_err() {
            // If this fails, the next backup removes the file, which it recognizes by its name.
            drop(self.disk.remove_file(&temporary));
        }
        copied
    }

    fn copy_into(&mut self, from: &Path, temporary: &Path, length: u64) -> Result<()> {
        let reading = |e| Error::io("read", from, &e);
        let writing = |e| Error::io("write", temporary, &e);
        match self.disk.remove_file(temporary) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(writing(e)),
            _ => {}
        }
        let source = self.disk.open(from, Access::Read).map_err(reading)?;
        let target = self.disk.open(temporary, Access::CreateNew).map_err(writing)?;
        self.copy_range(&*source, from, &*target, temporary, (0, length))?;
        target.sync_whole().map_err(writing)
    }

    fn copy_range(
        &mut self,
        source: &dyn File,
        from: &Path,
        target: &dyn File,
        to: &Path,
        (mut at, length): (u64, u64),
    ) -> Result<()> {
        let reading = |e| Error::io("read", from, &e);
        let writing = |e| Error::io("write", to, &e);
        let mut buffer = vec![0; COPY_BYTES];
        while at < length {
            let wanted = usize::try_from(length - at).unwrap_or(COPY_BYTES).min(COPY_BYTES);
            let read = source.read_full_at(&mut buffer[..wanted], at).map_err(reading)?;
            if read < wanted {
                let text = format!("the file ends here; {length} bytes were written");
                return Err(Error::damaged(from, at + read as u64, text));
            }
            target.write_all_at(&buffer[..wanted], at).map_err(writing)?;
            at += wanted as u64;
            self.advance(wanted as u64)?;
        }
        Ok(())
    }

    /// Links the file at `from` as `to`, and replaces an existing file. Returns `false` if that is
    /// impossible.
    fn link(&self, from: &Path, to: &Path) -> Result<bool> {
        match self.disk.remove_file(to) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(Error::io("replace", to, &e)),
            _ => {}
        }
        // The target may be on another file system or one without hard links, or there may be too many links.
        // The caller then copies.
        Ok(self.disk.link(from, to).is_ok())
    }

    /// Reports the progress. Fails if the callback stops the work.
    fn advance(&mut self, bytes: u64) -> Result<()> {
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

/// The name of a file while it is written.
pub(super) fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(names::UNFINISHED);
    PathBuf::from(name)
}
