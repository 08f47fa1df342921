//! Presents a Raft snapshot of this replica as a backup, and copies a backup into a local directory.
//!
//! A backup is a manifest, the file `NNNNNNNN.backup`, and the files in `segments/` that the manifest lists.
//! A Raft snapshot has that layout. `RaftBackend::backup` lets the replica catch up, takes a snapshot, and
//! wraps it in a `SnapshotBackup`. The server then sends the files to a client, or `copy_to_directory` stores
//! them on this machine.
//!
//! Each replica is a store with an id of its own. A backup directory is tied to the id of the cluster
//! instead, so it accepts backups from every replica.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use pentad_engine::{Backups, Options};
use pentad_keyspace::Backup;
use pentad_keyspace::files::BackupFiles;
use pentad_protocol::Failure;
use pentad_server::error::io_failure;

use crate::error::{Error, ErrorKind, Result};
use crate::raft::SnapshotFiles;
use crate::state::NodeState;

/// The bytes that are copied at a time.
const PIECE_BYTES: usize = 1 << 20;

/// A snapshot, read as a backup. Its files stay on the disk for as long as this exists.
pub(super) struct SnapshotBackup {
    snapshot: Arc<SnapshotFiles>,
    manifest: Vec<u8>,
    /// The length of each file, by its path below the directory of the snapshot.
    lengths: HashMap<String, u64>,
}

impl SnapshotBackup {
    pub(super) fn new(snapshot: Arc<SnapshotFiles>) -> Result<Self> {
        let lengths = HashMap::from_iter(snapshot.files()?.into_iter().map(|file| (file.name, file.bytes)));
        let Some(manifest_name) = lengths.keys().find(|name| name.ends_with(".backup")) else {
            return Err(Error::new(ErrorKind::Damaged, "the snapshot has no manifest"));
        };
        let path = snapshot.path().join(manifest_name);
        let manifest = path.read().map_err(|error| path.failed("read", &error))?;
        Ok(Self { snapshot, manifest, lengths })
    }
}

impl BackupFiles for SnapshotBackup {
    fn record(&self) -> &[u8] {
        &self.manifest
    }

    fn length(&self, segment: &str) -> Option<u64> {
        self.lengths.get(&format!("segments/{segment}")).copied()
    }

    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> pentad_keyspace::Result<()> {
        let path = self.snapshot.path().join("segments").join(segment);
        let failed = |error: io::Error| io_failure(format!("read {}", path.display()), &error).into();
        let read_bytes = path.open().and_then(|file| file.read_full_at(buffer, at)).map_err(failed)?;
        if read_bytes < buffer.len() { Err(failed(io::ErrorKind::UnexpectedEof.into())) } else { Ok(()) }
    }
}

/// Adds a backup to the directory `to`, as a client of the cluster would. Blocks until it is durable.
pub(super) fn copy_to_directory(files: &dyn BackupFiles, node: &NodeState, to: &Path) -> Result<Backup> {
    // The conversions turn an id into an array of 16 bytes. The id of a node without a cluster is empty.
    let no_cluster_id = |_| Error::new(ErrorKind::Damaged, "the node has no cluster id");
    let cluster_id = node.me.now().cluster_id[..].try_into().map_err(no_cluster_id)?;
    // A recovery gives the cluster a new id, and the directory may have backups under an earlier id.
    let former_ids =
        Vec::from_iter(node.group()?.former_clusters().iter().filter_map(|id| id[..].try_into().ok()));
    let mut receiver =
        Backups::receive_after_recovery(to, cluster_id, &former_ids, files.record(), &Options::new())?;

    // Earlier backups may have supplied some bytes already. A part is a range of a segment that is still
    // missing.
    let missing_parts =
        Vec::from_iter(receiver.missing().map(|part| (part.name.clone(), part.start..part.end)));
    for (part_index, (segment, range)) in missing_parts.into_iter().enumerate() {
        let mut piece = vec![0; PIECE_BYTES];
        for offset in range.clone().step_by(PIECE_BYTES) {
            // This shortens only the last piece of the part.
            piece.truncate(usize::try_from(range.end - offset).unwrap_or(PIECE_BYTES));
            files.read(&segment, offset, &mut piece).map_err(Failure::from)?;
            receiver.write(part_index, &piece)?;
        }
    }
    let backup = receiver.finish()?.backup;
    Ok(Backup::new(backup.number, backup.sequence.0, backup.bytes))
}
