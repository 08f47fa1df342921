//! Gives new files to the owner of a store when another user writes to it, as with `sudo`. They also get the
//! permissions of the store, so that a reader of another user can go on.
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
    /// Whether only a change of the owner keeps a file usable for that user.
    needs_chown: bool,
}

impl Owner {
    /// The owner of the file `marker` in `dir`, or of the directory while that file is missing. `None` if the
    /// owner is this process or root, who can open all its files anyway, and no other user may read the marker.
    pub(super) fn of(dir: BorrowedFd<'_>, marker: &str) -> io::Result<Option<Self>> {
        let (found, mode, only_owner_writes) = match rustix::fs::statat(dir, marker, AtFlags::empty()) {
            Ok(found) => {
                let mode = Mode::from_raw_mode(found.st_mode & 0o666);
                (found, mode, !mode.intersects(Mode::WGRP | Mode::WOTH))
            }
            Err(Errno::NOENT) => (rustix::fs::fstat(dir)?, Mode::empty(), false),
            Err(e) => return Err(e.into()),
        };
        let user = Uid::from_raw(found.st_uid);
        let group = Gid::from_raw(found.st_gid);
        let is_foreign = !user.is_root() && user != rustix::process::geteuid();
        let needs_chown = only_owner_writes && is_foreign;
        let owner = Self { user, group, mode: mode | Mode::RUSR | Mode::WUSR, needs_chown };
        Ok((is_foreign || mode.intersects(Mode::RGRP | Mode::ROTH)).then_some(owner))
    }

    /// Gives a file or directory that this process has just created to the owner.
    pub(super) fn assign(&self, new: BorrowedFd<'_>) -> io::Result<()> {
        let found = rustix::fs::fstat(new)?;
        let is_directory = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
        // Each right to read a directory also gives the right to search it.
        let searchable = if is_directory { (self.mode.as_raw_mode() & 0o444) >> 2 } else { 0 };
        let mode = self.mode | Mode::from_raw_mode(searchable);
        let permitted = rustix::fs::fchmod(new, mode);
        if found.st_uid == self.user.as_raw() {
            // The owner can use the file already. Some file systems show all files as those of one user, and
            // refuse every change. Another user then gets the error at the open of the file.
            if found.st_gid != self.group.as_raw() && rustix::fs::fchown(new, None, Some(self.group)).is_err()
            {
                // The permissions were meant for another group.
                rustix::fs::fchmod(new, mode - Mode::RWXG).ok();
            }
            return Ok(());
        }
        permitted?;
        // `INVAL` means that a container has no name for the user.
        match rustix::fs::fchown(new, Some(self.user), Some(self.group)) {
            Err(Errno::PERM | Errno::INVAL) if self.needs_chown => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!(
                    "the files belong to user {}, who could not open a file of this process; run it as that user",
                    self.user.as_raw()
                ),
            )),
            Err(Errno::PERM | Errno::INVAL) => match rustix::fs::fchown(new, None, Some(self.group)) {
                // This user is not in the group, so the permissions for others or an ACL admit both users.
                Err(Errno::PERM | Errno::INVAL) => Ok(()),
                result => Ok(result?),
            },
            result => Ok(result?),
        }
    }
}
