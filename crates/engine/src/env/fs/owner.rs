//! Gives new files to the owner of a store when another user writes to the store, as with `sudo`. New files
//! also get the permissions of the store, so that other users who may read the store can read them too.
//!
//! The real disk calls [`Owner::of`] when it opens the directory of a store. That reads the user, the group
//! and the permissions from the *marker*, a file that every store has. The disk then calls [`Owner::assign`]
//! for each file or directory that it creates there.
//!
//! Invariant: the owner can open every file that the other user leaves. If the process cannot ensure that, it
//! creates no file.

use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::{AtFlags, FileType, Gid, Mode, Uid};
use rustix::io::Errno;

/// The user, group and permissions for the new files of a directory.
#[derive(Debug)]
pub(super) struct Owner {
    user: Uid,
    group: Gid,
    mode: Mode,
    /// Whether a new file is of no use to the owner unless it becomes theirs. That is so if the owner is
    /// another ordinary user, and the permissions let nobody else write.
    needs_chown: bool,
}

impl Owner {
    /// The owner of the file `marker` in `dir`, or of the directory while that file is missing.
    ///
    /// Returns `None` if new files can stay as they are created. For that, the owner must be this process's
    /// user or root, who can open its files anyway, and no other user may be allowed to read the marker.
    pub(super) fn of(dir: BorrowedFd<'_>, marker: &str) -> io::Result<Option<Self>> {
        let (status, marker_mode) = match rustix::fs::statat(dir, marker, AtFlags::empty()) {
            // The mask keeps the rights to read and to write.
            Ok(status) => (status, Some(Mode::from_raw_mode(status.st_mode & 0o666))),
            Err(Errno::NOENT) => (rustix::fs::fstat(dir)?, None),
            Err(e) => return Err(e.into()),
        };
        let user = Uid::from_raw(status.st_uid);
        let group = Gid::from_raw(status.st_gid);
        let is_foreign = !user.is_root() && user != rustix::process::geteuid();
        let mode = marker_mode.unwrap_or(Mode::empty());
        let others_may_read = mode.intersects(Mode::RGRP | Mode::ROTH);
        if !is_foreign && !others_may_read {
            return Ok(None);
        }
        let only_owner_writes = marker_mode.is_some() && !mode.intersects(Mode::WGRP | Mode::WOTH);
        let needs_chown = only_owner_writes && is_foreign;
        Ok(Some(Self { user, group, mode: mode | Mode::RUSR | Mode::WUSR, needs_chown }))
    }

    /// Gives a file or directory that this process has just created to the owner.
    pub(super) fn assign(&self, new: BorrowedFd<'_>) -> io::Result<()> {
        let status = rustix::fs::fstat(new)?;
        let is_directory = FileType::from_raw_mode(status.st_mode) == FileType::Directory;
        // Each right to read a directory also gives the right to search it. The shift turns `r` into `x`.
        let search_rights = if is_directory { (self.mode.as_raw_mode() & 0o444) >> 2 } else { 0 };
        let mode = self.mode | Mode::from_raw_mode(search_rights);
        let mode_change = rustix::fs::fchmod(new, mode);
        if status.st_uid != self.user.as_raw() {
            mode_change?;
            return self.change_user(new);
        }

        // The owner can use the file already, so errors are ignored: some file systems show all files as
        // those of one user, and refuse every change. Another user then gets an error at the open of the
        // file.
        if status.st_gid != self.group.as_raw() {
            let group_change = rustix::fs::fchown(new, None, Some(self.group));
            if group_change.is_err() {
                // The rights of the group were meant for another group, so remove them.
                rustix::fs::fchmod(new, mode - Mode::RWXG).ok();
            }
        }
        Ok(())
    }

    /// Gives a new file the owner's user and group. If the system refuses that, and the owner can do without
    /// it, this changes only the group.
    fn change_user(&self, new: BorrowedFd<'_>) -> io::Result<()> {
        // `INVAL` means that a container has no name for the user.
        match rustix::fs::fchown(new, Some(self.user), Some(self.group)) {
            Err(Errno::PERM | Errno::INVAL) => {}
            result => return Ok(result?),
        }
        if self.needs_chown {
            let text = format!(
                "the files belong to user {}, who could not open a file of this process; run it as that user",
                self.user.as_raw()
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        match rustix::fs::fchown(new, None, Some(self.group)) {
            // This user is not in the group, so the permissions for others or an ACL admit both users.
            Err(Errno::PERM | Errno::INVAL) => Ok(()),
            result => Ok(result?),
        }
    }
}
