//! Receives a snapshot from another node.
//!
//! Invariants: the data of the sender is not trusted. File names must have an allowed form, lengths must stay
//! within the announced ones, and each chunk must follow the previous one. If the transfer is interrupted,
//! the received part stays, and the next attempt continues from there.

use std::sync::Arc;

use pentad_engine::env::File;
use pentad_protocol::wire;

use super::snapshot_reuse::reuse;
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::convert::Wire as _;
use crate::raft::replica::{GroupDirectory, SnapshotData};
use crate::raft::types::SnapshotMeta;

const FILES_MAX: usize = 100_000;
const NAME_BYTES_MAX: usize = 200;

/// A snapshot in transfer.
pub(super) struct Incoming {
    group: Arc<GroupDirectory>,
    dir: DiskPath,
    name: String,
    meta: SnapshotMeta,
    files: Vec<wire::SnapshotFile>,
    open: Option<OpenFile>,
}

/// The file that got the last chunk.
struct OpenFile {
    /// The position of the file in the list of the snapshot.
    number: usize,
    file: Box<dyn File>,
    length: u64,
}

impl Incoming {
    /// Starts or continues to receive the announced snapshot. Reuses and then removes the remains of other transfers.
    pub(in crate::raft) fn open(
        group: Arc<GroupDirectory>,
        meta: wire::SnapshotMeta,
        files: Vec<wire::SnapshotFile>,
    ) -> Result<Self> {
        let name = meta.snapshot_id.clone();
        if !is_name(&name) {
            return Err(refused("the name of the snapshot is invalid"));
        }
        if files.is_empty() || files.len() > FILES_MAX {
            return Err(refused("the snapshot has no files, or too many"));
        }
        for file in &files {
            let parts: Vec<&str> = file.name.split('/').collect();
            if parts.len() > 2 || !parts.iter().all(|part| is_name(part)) {
                return Err(refused("a file of the snapshot has a name that is not allowed"));
            }
        }
        let meta = SnapshotMeta::from_wire(meta).map_err(|error| refused(error.0))?;
        let preparing = group.lock_incoming();
        let dir = group.incoming().join(&name);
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
            let found = self.path(file).length().unwrap_or(0);
            // A file that is longer than announced does not belong to this snapshot, so it is written again.
            if found > file.bytes { 0 } else { found }
        };
        self.files.iter().map(length).collect()
    }

    fn path(&self, file: &wire::SnapshotFile) -> DiskPath {
        self.dir.join("files").join(&file.name)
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
        let path = self.path(file);
        let failed = |error: std::io::Error| Error::io(format!("write {}", path.display()), &error);
        if self.open.as_ref().is_none_or(|open| open.number != number) {
            path.parent().create_dir_all()?;
            let opened = path.open_or_create().map_err(failed)?;
            let length = opened.length().map_err(failed)?;
            let length = if length > file.bytes { 0 } else { length };
            opened.set_length(length).map_err(failed)?;
            self.open = Some(OpenFile { number, file: opened, length });
        }
        let Some(open) = &mut self.open else {
            return Err(refused("no file is open"));
        };
        if chunk.offset != open.length {
            return Err(refused("a chunk does not follow the one before it"));
        }
        open.file.write_all_at(&chunk.bytes, open.length).map_err(failed)?;
        open.length += chunk.bytes.len() as u64;
        Ok(())
    }

    /// Verifies that the snapshot is complete and unchanged, makes it durable, and prepares its installation.
    /// An invalid snapshot is removed, so that the next attempt starts from the beginning.
    pub(in crate::raft) fn finish(mut self, checksum: u32) -> Result<SnapshotData> {
        self.open = None;
        let checked = self.check(checksum);
        self.group.set_trusts_own_segments(checked.is_ok());
        let prepared = checked
            // The snapshot becomes one of this node's own, and these must be complete even after a power cut.
            .and_then(|()| self.dir.join("files").sync_tree())
            .and_then(|()| SnapshotData::prepare(&self.group, &self.dir, &self.name, self.meta.clone()));
        if prepared.is_err() {
            self.dir.discard();
        }
        prepared
    }

    fn check(&self, checksum: u32) -> Result<()> {
        let mut hasher = crc32fast::Hasher::new();
        let mut buffer = vec![0; 1 << 20];
        for file in &self.files {
            let path = self.path(file);
            let failed = |error: std::io::Error| Error::io(format!("read {}", path.display()), &error);
            if file.bytes == 0 {
                // No chunk arrives for an empty file.
                path.parent().create_dir_all()?;
                path.create().map_err(failed)?;
            }
            let reader = path.open().map_err(failed)?;
            let mut total = 0;
            loop {
                let read = reader.read_full_at(&mut buffer, total).map_err(failed)?;
                if read == 0 {
                    break;
                }
                hasher.update(&buffer[..read]);
                total += read as u64;
            }
            if total != file.bytes {
                return Err(refused("a file of the snapshot is incomplete"));
            }
        }
        if hasher.finalize() != checksum {
            return Err(refused("the snapshot fails its checksum"));
        }
        Ok(())
    }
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
