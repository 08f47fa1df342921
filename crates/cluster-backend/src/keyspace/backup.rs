//! Adds a snapshot of this replica to a directory of backups, as a client of the cluster would.

use std::io;
use std::path::Path;
use std::sync::Arc;

use pentad_client::security::Scope;
use pentad_engine::{Backups, Options};
use pentad_keyspace::wait;

use super::host::Host;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::SnapshotFiles;

const PIECE_BYTES: usize = 1 << 20;

/// Blocks until the backup is durable.
pub(super) fn take(host: &Host, to: &Path) -> Result<pentad_engine::BackupInfo> {
    host.access.check_scope(Some(Scope::Admin))?;
    let shared = Arc::clone(&host.shared);
    let snapshot = wait(host.run(async move { shared.backup().await }));
    let snapshot = snapshot.ok_or_else(|| Error::new(ErrorKind::Stopped, "the node is shutting down"))??;
    let incomplete =
        || Error::new(ErrorKind::Damaged, "the snapshot has no record, or the node no cluster id");
    let file =
        snapshot.files()?.into_iter().find(|file| file.name.ends_with(".backup")).ok_or_else(incomplete)?;
    let mut record = Vec::new();
    read(&snapshot, &file.name, 0..file.bytes, &mut |piece| {
        record.extend_from_slice(piece);
        Ok(())
    })?;
    let cluster = host.shared.me.now().cluster_id[..].try_into().map_err(|_| incomplete())?;
    let former = host.shared.group()?.former_clusters();
    let former = Vec::from_iter(former.iter().filter_map(|id| id[..].try_into().ok()));
    let mut arriving = Backups::receive_after_recovery(to, cluster, &former, &record, &Options::new())?;
    let parts =
        Vec::from_iter(arriving.missing().map(|it| (format!("segments/{}", it.name), it.start..it.end)));
    for (part, (name, range)) in parts.into_iter().enumerate() {
        read(&snapshot, &name, range, &mut |piece| Ok(arriving.write(part, piece)?))?;
    }
    Ok(arriving.finish()?.backup)
}

fn read(
    snapshot: &SnapshotFiles,
    name: &str,
    range: std::ops::Range<u64>,
    visit: &mut dyn FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let path = snapshot.path().join(name);
    let failed = |error: io::Error| Error::io(format!("read {}", path.display()), &error);
    let (file, mut piece) = (path.open().map_err(failed)?, vec![0; PIECE_BYTES]);
    for at in range.clone().step_by(PIECE_BYTES) {
        piece.truncate(usize::try_from(range.end - at).unwrap_or(PIECE_BYTES));
        if file.read_full_at(&mut piece, at).map_err(failed)? < piece.len() {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
        visit(&piece)?;
    }
    Ok(())
}
