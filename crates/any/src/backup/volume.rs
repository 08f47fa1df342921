//! `Volume`: notices that the disk of a continuous backup has been unmounted.
//!
//! The target then looks emptied, and a new backup would begin on the disk below the mount point. That is often the
//! disk of the store, and the next mount would hide the backup.

use std::fs;
use std::path::{Path, PathBuf};

use pentad_keyspace::{Address, Error, ErrorKind, Result};

/// The file system on which a target directory has been written.
pub(super) struct Volume {
    target: PathBuf,
    device: u64,
}

impl Volume {
    /// `None` for a bucket, and on systems without numbers of devices.
    pub(super) fn of(address: &Address) -> Option<Self> {
        let Address::Directory(target) = address else { return None };
        Some(Self { target: target.clone(), device: device_of(target)? })
    }

    /// Fails if the target is missing or empty, and on another device. A new mount of the same disk may change its
    /// number, but has the files.
    pub(super) fn check_mounted(&self) -> Result<()> {
        let has_moved = device_of(&self.target).is_some_and(|device| device != self.device);
        if !has_moved || fs::read_dir(&self.target).is_ok_and(|mut files| files.next().is_some()) {
            return Ok(());
        }
        let text = format!(
            "the disk of {} is no longer mounted; mount it, or start the backup again to use another disk",
            self.target.display()
        );
        Err(Error::new(ErrorKind::Io, text))
    }
}

/// The device of `path`, or else of its nearest ancestor that exists.
#[cfg(unix)]
fn device_of(path: &Path) -> Option<u64> {
    use std::os::unix::fs::MetadataExt as _;

    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|ancestor| fs::metadata(ancestor).ok()).map(|metadata| metadata.dev())
}

#[cfg(not(unix))]
fn device_of(_path: &Path) -> Option<u64> {
    None
}
