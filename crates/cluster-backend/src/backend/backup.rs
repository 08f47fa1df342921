//! A snapshot of this replica as a backup.
//!
//! Backups are snapshots. The node waits for a confirmed read index, and its server sends the files. Replicas
//! are stores with ids of their own; a directory of a cluster's backups accepts all of them.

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

const PIECE_BYTES: usize = 1 << 20;

pub(super) struct SnapshotBackup {
    snapshot: Arc<SnapshotFiles>,
    record: Vec<u8>,
    lengths: HashMap<String, u64>,
}

impl SnapshotBackup {
    pub(super) fn new(snapshot: Arc<SnapshotFiles>) -> Result<Self> {
        let lengths = HashMap::from_iter(snapshot.files()?.into_iter().map(|file| (file.name, file.bytes)));
        let name = lengths.keys().find(|name| name.ends_with(".backup"));
        let name = name.ok_or_else(|| Error::new(ErrorKind::Damaged, "the snapshot has no record"))?;
        let path = snapshot.path().join(name);
        let record = path.read().map_err(|error| path.failed("read", &error))?;
        Ok(Self { snapshot, record, lengths })
    }
}

impl BackupFiles for SnapshotBackup {
    fn record(&self) -> &[u8] {
        &self.record
    }

    fn length(&self, segment: &str) -> Option<u64> {
        self.lengths.get(&format!("segments/{segment}")).copied()
    }

    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> pentad_keyspace::Result<()> {
        let path = self.snapshot.path().join("segments").join(segment);
        let failed = |error: io::Error| io_failure(format!("read {}", path.display()), &error).into();
        let length = path.open().and_then(|file| file.read_full_at(buffer, at)).map_err(failed)?;
        if length < buffer.len() { Err(failed(io::ErrorKind::UnexpectedEof.into())) } else { Ok(()) }
    }
}

/// Adds a backup to the directory `to`, as a client of the cluster would. Blocks until it is durable.
pub(super) fn store(files: &dyn BackupFiles, node: &NodeState, to: &Path) -> Result<Backup> {
    let unnamed = |_| Error::new(ErrorKind::Damaged, "the node has no cluster id");
    let cluster = node.me.now().cluster_id[..].try_into().map_err(unnamed)?;
    let former =
        Vec::from_iter(node.group()?.former_clusters().iter().filter_map(|id| id[..].try_into().ok()));
    let mut arriving =
        Backups::receive_after_recovery(to, cluster, &former, files.record(), &Options::new())?;
    let parts = Vec::from_iter(arriving.missing().map(|part| (part.name.clone(), part.start..part.end)));
    for (part, (name, range)) in parts.into_iter().enumerate() {
        let mut piece = vec![0; PIECE_BYTES];
        for at in range.clone().step_by(PIECE_BYTES) {
            piece.truncate(usize::try_from(range.end - at).unwrap_or(PIECE_BYTES));
            files.read(&name, at, &mut piece).map_err(Failure::from)?;
            arriving.write(part, &piece)?;
        }
    }
    let taken = arriving.finish()?.backup;
    Ok(Backup::new(taken.number, taken.sequence.0, taken.bytes))
}
