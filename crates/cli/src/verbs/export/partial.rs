//! `Partial`: a file of an export, which gets its name only when it is complete.
//!
//! Only its owner can read a new file, as in a store. A file that replaces another takes over its permissions, and is
//! synced first, so that a crash leaves one of the two whole. A drop removes an incomplete file.

use std::fs::{self, File, Metadata};
use std::io;
use std::path::Path;

use pentad_engine::env::{Disk as _, RealDisk};
use tempfile::{Builder, TempPath};

use crate::error::{Failure, Result};

pub(super) struct Partial {
    pub(super) file: File,
    path: TempPath,
}

impl Partial {
    /// Creates the file that will become `path`.
    pub(super) fn beside(path: &Path) -> Result<Self> {
        let directory = path.parent().unwrap_or(path);
        let created = Builder::new().prefix(".pentad-").suffix(".partial").tempfile_in(directory);
        let (file, path) = created.map_err(|error| Failure::io("create", path, error))?.into_parts();
        Ok(Self { file, path })
    }

    pub(super) fn rename_to(mut self, path: &Path) -> io::Result<()> {
        if let Ok(replaced) = fs::symlink_metadata(path) {
            if replaced.is_file() {
                self.take_permissions_of(&replaced)?;
            }
            self.file.sync_all()?;
        }
        drop(self.file);
        RealDisk.rename(&self.path, path)?;
        self.path.disable_cleanup(true);
        Ok(())
    }

    #[cfg(unix)]
    fn take_permissions_of(&self, replaced: &Metadata) -> io::Result<()> {
        use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

        // Only root may give a file away, and others only to a group of theirs. Another group gets no rights.
        let _not_root = fchown(&self.file, Some(replaced.uid()), None);
        let kept_bits = if fchown(&self.file, None, Some(replaced.gid())).is_ok() { 0o777 } else { 0o707 };
        self.file.set_permissions(fs::Permissions::from_mode(replaced.mode() & kept_bits))
    }

    #[cfg(not(unix))]
    fn take_permissions_of(&self, replaced: &Metadata) -> io::Result<()> {
        self.file.set_permissions(replaced.permissions())
    }
}
