//! Copies one replica of a cluster to a directory of backups. The command and Python use this too.
//!
//! Invariant: the replica from which the newest backup came is asked first. Replicas have equal contents but
//! different files, so only that replica can send an incremental backup.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use pentad_client::wire::latest::{BackupRequest, Role};
use pentad_client::{BackupStream, Client, Failure, FailureKind};
use pentad_engine::replica::ArrivingBackup;
use pentad_engine::{BackupReport, Backups, Options};
use pentad_keyspace::{Error, ErrorKind};

/// How long a node may take to begin: its snapshot waits for a compaction.
pub const BEGIN_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the next bytes.
const NEXT_MAX: Duration = Duration::from_secs(60);

/// Gets the bytes that have arrived, and their total.
type Progress<'p> = &'p mut dyn FnMut(u64, u64) -> ControlFlow<()>;

/// The reason why there is no new backup.
#[derive(Debug)]
pub enum BackupError {
    Remote(Failure),
    Local(pentad_engine::Error),
    Cancelled,
}

impl From<Failure> for BackupError {
    fn from(failure: Failure) -> Self {
        Self::Remote(failure)
    }
}

impl From<BackupError> for Error {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Remote(failure) => failure.into(),
            BackupError::Local(error) => pentad_local_backend::keyspace_error(error),
            BackupError::Cancelled => Self::new(ErrorKind::Other, "the backup was cancelled"),
        }
    }
}

/// Takes a backup, and tells `skipped` of each member that fails. The future needs Tokio, and blocks for the disk.
pub async fn take(
    client: &Client,
    to: &Path,
    options: &Options,
    progress: Progress<'_>,
    skipped: &dyn Fn(&Failure),
) -> Result<BackupReport, BackupError> {
    let mut last = Failure::new(FailureKind::Unavailable, "no member of the cluster answers");
    let members = in_order(client, newest_replica(to, options)).await?;
    let former = client.cluster().former_ids().await;
    for address in members {
        match fetch(client, &address, &former, to, options, progress).await {
            // Another node may succeed. A local failure would recur with every node.
            Err(BackupError::Remote(failure)) if failure.kind() != FailureKind::InvalidInput => {
                last = Failure { message: format!("{address}: {}", failure.message), ..failure };
                skipped(&last);
            }
            taken => return taken,
        }
    }
    Err(last.into())
}

/// The incarnation of the replica from which the newest backup in `to` came.
pub fn newest_replica(to: &Path, options: &Options) -> Option<[u8; 16]> {
    let backups = options.open_backups(to).and_then(|backups| backups.list()).ok()?;
    Some(backups.last()?.incarnation)
}

/// The members that answer: first the one with the replica `newest`, last the leader, which has the most other work.
pub async fn in_order(client: &Client, newest: Option<[u8; 16]>) -> Result<Vec<String>, Failure> {
    let members = client.cluster().members().await?.members;
    let mut answering = Vec::new();
    for member in members.into_iter().filter(|member| member.reachable) {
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

/// Copies the replica at `address`. `former` has the ids that its cluster had before its recoveries.
async fn fetch(
    client: &Client,
    address: &str,
    former: &[[u8; 16]],
    to: &Path,
    options: &Options,
    progress: Progress<'_>,
) -> Result<BackupReport, BackupError> {
    let sent = client.with_deadline(BEGIN_MAX).cluster().backup_from(address).await?;
    let begun = Backups::receive_after_recovery(to, cluster_id(&sent)?, former, sent.record(), options);
    transfer(sent, begun.map_err(BackupError::Local)?, progress).await
}

/// The cluster to which a backup belongs.
#[expect(clippy::result_large_err, reason = "this is the error of every call of the client")]
pub fn cluster_id(sent: &BackupStream) -> Result<[u8; 16], Failure> {
    let unnamed = |_| Failure::new(FailureKind::Mismatch, "the node did not report its cluster id");
    sent.cluster_id()[..].try_into().map_err(unnamed)
}

/// Fetches the missing parts, and completes the backup.
pub async fn transfer(
    mut sent: BackupStream,
    mut arriving: ArrivingBackup,
    progress: Progress<'_>,
) -> Result<BackupReport, BackupError> {
    let (mut done, total) = (0, arriving.missing().map(|part| part.end - part.start).sum());
    sent.ask(arriving.missing().map(|part| BackupRequest {
        segment: part.name.clone(),
        start: part.start,
        end: part.end,
    }));
    while progress(done, total).is_continue() {
        let next = tokio::time::timeout(NEXT_MAX, sent.next()).await;
        let late = |_| Failure::new(FailureKind::TimedOut, "the node stopped sending data");
        let Some((part, bytes)) = next.map_err(late)?? else {
            return arriving.finish().map_err(BackupError::Local);
        };
        arriving.write(part, &bytes).map_err(BackupError::Local)?;
        done += bytes.len() as u64;
    }
    Err(BackupError::Cancelled)
}
