//! `Incoming`: receives a snapshot from another node, into the directory `incoming/NAME/files` of the group.
//!
//! The handlers of the leader's calls take these steps, on threads that may block:
//!
//! 1. `open` checks the list of files, and starts the directory with the segments that this node already has.
//! 2. `state` tells the leader how many bytes of each file are present, so that it sends only the rest.
//! 3. `write` appends each chunk to its file, and syncs the file at its end.
//! 4. `finish` verifies the checksum of all files, syncs their names, and restores a store from them.
//!
//! Invariants: the data of the sender is not trusted. File names must have an allowed form, lengths must stay
//! within the announced ones, and each chunk must follow the previous one. If the transfer is interrupted,
//! the received part stays, and the next attempt continues from there.

use std::sync::Arc;

use pentad_protocol::wire;

use super::partial_file::{PartialFile, partial_path};
use super::snapshot_reuse::reuse;
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::convert::Wire as _;
use crate::raft::replica::{GroupDirectory, SnapshotData};
use crate::raft::types::SnapshotMeta;

/// The most files that a snapshot may announce.
const FILES_MAX: usize = 100_000;
/// The longest name of a snapshot, a file or a directory.
const NAME_BYTES_MAX: usize = 200;
/// The bytes that are read at a time for the checksum.
const BUFFER_BYTES: usize = 1 << 20;

/// A snapshot in transfer.
pub(in crate::raft) struct Incoming {
    group: Arc<GroupDirectory>,
    /// The directory `incoming/NAME`.
    dir: DiskPath,
    name: String,
    meta: SnapshotMeta,
    files: Vec<wire::SnapshotFile>,
    /// The incomplete file that got the last chunk, after its position in `files`.
    open: Option<(usize, PartialFile)>,
}

impl Incoming {
    /// Starts or continues to receive the announced snapshot. Reuses and then removes the remains of other
    /// transfers.
    pub(in crate::raft) fn open(
        group: Arc<GroupDirectory>,
        meta: wire::SnapshotMeta,
        files: Vec<wire::SnapshotFile>,
    ) -> Result<Self> {
        let name = meta.snapshot_id.clone();
        check_names(&name, &files)?;
        let meta = SnapshotMeta::from_wire(meta).map_err(|error| refused(error.0))?;

        // The sender may repeat its request while an earlier request still prepares the directory.
        let preparing = group.lock_incoming();
        let dir = group.incoming().join(&name);
        // An existing directory belongs to an interrupted transfer of this very snapshot, which simply
        // continues.
        if !dir.is_dir()
            && !planted(Bug::SnapshotFilesNotReused)
            && let Err(error) = reuse(&group, &files, &dir.join("files"))
        {
            tracing::warn!(%error, "cannot reuse all files of earlier snapshots; the leader sends the rest");
        }
        group.remove_incoming_but(&name)?;
        dir.join("files").create_dir_all()?;
        drop(preparing);
        Ok(Self { group, dir, name, meta, files, open: None })
    }

    /// The number of bytes present of each file.
    pub(in crate::raft) fn state(&self) -> Vec<u64> {
        let length = |file: &wire::SnapshotFile| {
            if self.is_complete(file) {
                return file.bytes;
            }
            let found = partial_path(&self.path(file)).length().unwrap_or(0);
            // A file that is longer than announced does not belong to this snapshot, so it is written again.
            if found > file.bytes { 0 } else { found }
        };
        self.files.iter().map(length).collect()
    }

    fn path(&self, file: &wire::SnapshotFile) -> DiskPath {
        self.dir.join("files").join(&file.name)
    }

    fn is_complete(&self, file: &wire::SnapshotFile) -> bool {
        self.path(file).length().is_ok_and(|length| length == file.bytes)
    }

    /// Writes one chunk.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the chunk is not the next one, or was damaged in transfer.
    pub(in crate::raft) fn write(&mut self, chunk: &wire::SnapshotData) -> Result<()> {
        if crc32fast::hash(&chunk.bytes) != chunk.checksum {
            return Err(refused("a chunk of the snapshot fails its checksum"));
        }
        let number = usize::try_from(chunk.file).unwrap_or(usize::MAX);
        let file =
            self.files.get(number).ok_or_else(|| refused("a chunk belongs to no file of the snapshot"))?;
        let end = chunk.offset.checked_add(chunk.bytes.len() as u64);
        if end.is_none_or(|end| end > file.bytes) {
            return Err(refused("a chunk extends beyond the end of its file"));
        }

        let mut open = match self.open.take() {
            Some((open_number, open)) if open_number == number => open,
            _ => PartialFile::open(self.path(file), file.bytes)?,
        };
        if chunk.offset != open.length {
            return Err(refused("a chunk does not follow the one before it"));
        }
        open.append(&chunk.bytes)?;
        if open.length == file.bytes {
            return open.complete();
        }
        self.open = Some((number, open));
        Ok(())
    }

    /// Verifies that the snapshot is complete and unchanged, makes it durable, and prepares its installation.
    /// An invalid snapshot is removed, so that the next attempt starts from the beginning.
    pub(in crate::raft) fn finish(mut self, checksum: u32) -> Result<SnapshotData> {
        self.open = None;
        let checked = self.complete_files().and_then(|()| self.check(checksum));
        // A segment that this node has reused may be the cause of a failed check. The next attempt then
        // reuses no segment of the node's own snapshot.
        self.group.set_trusts_own_segments(checked.is_ok());
        let prepared = checked
            // The node keeps this snapshot as its own, so it must be complete even after a power cut.
            .and_then(|()| self.dir.join("files").sync_tree())
            .and_then(|()| SnapshotData::prepare(&self.group, &self.dir, &self.name, self.meta.clone()));
        if prepared.is_err() {
            self.dir.discard();
        }
        prepared
    }

    /// Completes the files for which no chunk has arrived: empty ones, and those whose bytes were all present.
    fn complete_files(&self) -> Result<()> {
        for file in &self.files {
            let path = self.path(file);
            if self.is_complete(file) {
                // The last chunk of an abandoned transfer may have come late, and begun the file again.
                partial_path(&path).discard();
                continue;
            }
            let partial = PartialFile::open(path, file.bytes)?;
            if partial.length != file.bytes {
                return Err(refused("a file of the snapshot is incomplete"));
            }
            partial.complete()?;
        }
        Ok(())
    }

    /// Checks that every file has its announced length, and that `checksum` is the CRC-32 of all files in the
    /// order of the list.
    fn check(&self, checksum: u32) -> Result<()> {
        let mut hasher = crc32fast::Hasher::new();
        let mut buffer = vec![0; BUFFER_BYTES];
        for file in &self.files {
            let path = self.path(file);
            let failed = |error: std::io::Error| Error::io(format!("read {}", path.display()), &error);
            let reader = path.open().map_err(failed)?;
            let mut offset = 0;
            loop {
                let read = reader.read_full_at(&mut buffer, offset).map_err(failed)?;
                if read == 0 {
                    break;
                }
                hasher.update(&buffer[..read]);
                offset += read as u64;
            }
            if offset != file.bytes {
                return Err(refused("a file of the snapshot is incomplete"));
            }
        }
        if hasher.finalize() != checksum {
            return Err(refused("the snapshot fails its checksum"));
        }
        Ok(())
    }
}

/// Refuses a snapshot whose names could lead out of its directory, or that has no files or too many.
fn check_names(snapshot_name: &str, files: &[wire::SnapshotFile]) -> Result<()> {
    if !is_name(snapshot_name) {
        return Err(refused("the name of the snapshot is invalid"));
    }
    if files.is_empty() || files.len() > FILES_MAX {
        return Err(refused("the snapshot has no files, or too many"));
    }
    for file in files {
        // A name is `FILE` or `DIRECTORY/FILE`.
        let parts: Vec<&str> = file.name.split('/').collect();
        if parts.len() > 2 || !parts.iter().all(|part| is_name(part)) {
            return Err(refused("a file of the snapshot has a name that is not allowed"));
        }
    }
    Ok(())
}

/// Whether a path component is a plain name on every file system.
fn is_name(part: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !part.is_empty() && part.len() <= NAME_BYTES_MAX && !part.starts_with('.') && part.bytes().all(is_plain)
}

fn refused(why: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f22_names_that_lead_elsewhere_are_refused() {
        assert!(is_name("00000000000000a1-0f.segment"));
        for name in ["", ".", "..", ".hidden", "a/b", "a\\b", "\0", "ä"] {
            assert!(!is_name(name), "{name:?}");
        }
    }
}
