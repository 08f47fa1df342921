//! A backup of a cluster: a copy of one replica, which its node sends to a directory of backups on this machine.
//!
//! Invariant: the source of the newest backup is asked first, because only that replica can send an
//! incremental backup.

use std::path::Path;
use std::time::Duration;

use pentad_client::wire::latest::{BackupRequest, Role, StatusResponse};
use pentad_client::{BackupStream, Client, Failure, FailureKind};
use pentad_engine::{ArrivingBackup, Backups, Options};
use pyo3::PyResult;
use tokio::runtime::Handle;

use crate::errors::{CancelledError, MismatchError, UnavailableError, of_engine};
use crate::info::BackupInfo;
use crate::process::interrupt::{Reporter, interruptible, wait};

/// How long a node may take to begin: its snapshot waits for a compaction.
const BEGIN_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the next bytes.
const NEXT_MAX: Duration = Duration::from_secs(60);

/// Takes a backup into the directory `to`.
pub(crate) fn take(client: &Client, to: &Path, reporter: &mut Reporter) -> PyResult<BackupInfo> {
    // The calls below use the timers and sockets of the client's runtime.
    let _context = client.runtime().map(Handle::enter);
    let mut last = None;
    for address in wait(in_order(client, to))? {
        let patient = client.with_deadline(BEGIN_MAX);
        // If one node fails, another may succeed. A local failure would recur with every node.
        match wait(patient.cluster().backup_from(&address)) {
            Ok(sent) => return receive(client, sent, to, reporter),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| UnavailableError::new_err("no member of the cluster answers")))
}

/// The members that answer: first the source of the newest backup, last the leader, which has the most other work.
async fn in_order(client: &Client, to: &Path) -> Result<Vec<String>, Failure> {
    let known = Backups::open(to).and_then(|backups| backups.list()).ok();
    let newest = known.and_then(|backups| Some(backups.last()?.incarnation));
    let mut answering: Vec<(String, StatusResponse)> = Vec::new();
    for member in client.cluster().members().await?.members {
        if let Ok(status) = client.cluster().full_status_of(&member.address).await {
            answering.push((member.address, status));
        }
    }
    answering.sort_by_key(|(_, status)| {
        let is_known = newest.is_some_and(|newest| status.replica == newest[..]);
        (!is_known, status.role() == Role::Leader)
    });
    Ok(answering.into_iter().map(|(address, _)| address).collect())
}

fn receive(
    client: &Client,
    mut sent: BackupStream,
    to: &Path,
    reporter: &mut Reporter,
) -> PyResult<BackupInfo> {
    let cluster_id = <[u8; 16]>::try_from(&sent.cluster_id()[..])
        .map_err(|_| MismatchError::new_err("the node did not report its cluster id"))?;
    let former = interruptible(client.cluster().former_ids())?;
    let begun = Backups::receive_after_recovery(to, cluster_id, &former, sent.record(), &Options::new());
    let mut arriving = begun.map_err(of_engine)?;
    let total = arriving.missing().map(|part| part.end - part.start).sum();
    sent.ask(arriving.missing().map(|part| BackupRequest {
        segment: part.name.clone(),
        start: part.start,
        end: part.end,
    }));
    let mut done = 0;
    while let Some(length) = write_next(&mut sent, &mut arriving)? {
        done += length;
        if reporter.report(done, total).is_break() {
            return Err(CancelledError::new_err("no backup was made"));
        }
    }
    Ok(arriving.finish().map_err(of_engine)?.backup.into())
}

/// Writes the next bytes; returns how many, or `None` after the last.
fn write_next(sent: &mut BackupStream, arriving: &mut ArrivingBackup) -> PyResult<Option<u64>> {
    let next = wait(async {
        let late = |_| Failure::new(FailureKind::TimedOut, "the node stopped sending data");
        tokio::time::timeout(NEXT_MAX, sent.next()).await.map_err(late)?
    })?;
    let Some((part, bytes)) = next else { return Ok(None) };
    arriving.write(part, &bytes).map_err(of_engine)?;
    Ok(Some(bytes.len() as u64))
}
