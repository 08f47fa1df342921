//! `PartialFile`: a file of a snapshot while it is received. It has the suffix `.part` until it is complete and
//! synced.
//!
//! Invariant: a received file under its own name has durable contents. A partial file promises nothing, because
//! only its closed descriptor would have reported a failed writeback. So each transfer that continues it first
//! writes its bytes again.

use std::io;

use pentad_engine::env::File;

use crate::env::DiskPath;
use crate::error::Result;

pub(super) const SUFFIX: &str = ".part";

/// The name under which the file for `path` is received.
pub(super) fn partial_path(path: &DiskPath) -> DiskPath {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(SUFFIX);
    path.parent().join(name)
}

pub(super) struct PartialFile {
    /// The name of the complete file.
    path: DiskPath,
    file: Box<dyn File>,
    /// The bytes that the file has so far, and so the offset of the next chunk.
    pub(super) length: u64,
}

impl PartialFile {
    /// Continues or begins the file for `path`. A file that is longer than announced does not belong to this
    /// snapshot, and is emptied.
    pub(super) fn open(path: DiskPath, announced_bytes: u64) -> Result<Self> {
        path.parent().create_dir_all()?;
        let open = || -> io::Result<_> {
            let file = partial_path(&path).open_or_create()?;
            let found_bytes = file.length()?;
            let length = if found_bytes > announced_bytes { 0 } else { found_bytes };
            file.set_length(length)?;
            file.write_again(0..length)?;
            Ok((file, length))
        };
        let (file, length) = open().map_err(|error| path.failed("write", &error))?;
        Ok(Self { path, file, length })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all_at(bytes, self.length).map_err(|error| self.path.failed("write", &error))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Syncs the file, and gives it its own name. The caller syncs the directory.
    pub(super) fn complete(self) -> Result<()> {
        self.file.sync_whole().map_err(|error| self.path.failed("sync", &error))?;
        partial_path(&self.path).rename(&self.path).map_err(|error| self.path.failed("name", &error))
    }
}
