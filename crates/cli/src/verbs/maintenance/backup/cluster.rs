//! `backup` with `--endpoints`: copies one replica of a cluster through its node to a repository of
//! backups.
//!
//! Invariant: the replica from which the newest backup came is asked first. Replicas have equal contents but
//! different files, so only that replica can send an incremental backup.

use std::time::Duration;

use pentad_client::wire::latest::{BackupRequest, Role};
use pentad_client::{BackupStream, Client, FailureKind};
use pentad_engine::{ArrivingBackup, BackupReport, Backups};

use super::refusal;
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::warn;
use crate::progress::Progress;
use crate::repository::Repository;

/// How long a node may take to begin: its snapshot waits for a compaction.
const BEGIN_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the next bytes.
const NEXT_MAX: Duration = Duration::from_secs(60);

/// Takes a backup of the cluster of the nodes at `endpoints`.
pub(super) fn take(
    global: &Global,
    endpoints: &[String],
    to: &Repository<'_>,
    progress: &Progress,
) -> Result<BackupReport> {
    // The worker answers the pings of the node while this thread waits for an upload.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(async {
        let client = global.client().connect(endpoints.iter().cloned()).await?;
        let mut last = None;
        let members = in_order(&client, to).await?;
        let former = client.cluster().former_ids().await;
        for address in members {
            match fetch(&client, &address, &former, to, progress).await {
                // Another node may succeed.
                Err(Failure::Remote(failure)) if failure.kind() != FailureKind::InvalidInput => {
                    let message = format!("{address}: {}", failure.message);
                    warn(&format!("no backup of the replica at {message}"));
                    last = Some(pentad_client::Failure { message, ..failure });
                }
                taken => return taken,
            }
        }
        let nobody =
            || pentad_client::Failure::new(FailureKind::Unavailable, "no member of the cluster answers");
        Err(last.unwrap_or_else(nobody).into())
    })
}

/// The members that answer: first the source of the newest backup, last the leader, which has the most other
/// work.
async fn in_order(client: &Client, to: &Repository<'_>) -> Result<Vec<String>> {
    let known = to.backups().and_then(|backups| backups.list()).ok();
    let newest = known.and_then(|backups| Some(backups.last()?.incarnation));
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
    to: &Repository<'_>,
    progress: &Progress,
) -> Result<BackupReport> {
    let mut sent = client.with_deadline(BEGIN_MAX).cluster().backup_from(address).await?;
    let cluster_id = <[u8; 16]>::try_from(&sent.cluster_id()[..]);
    let cluster_id =
        cluster_id.map_err(|_| Failure::Cluster(format!("{address} did not report its cluster id")))?;
    let begun = Backups::receive_after_recovery(to.path, cluster_id, former, sent.record(), &to.options);
    let mut arriving = begun.map_err(refusal)?;
    receive(&mut sent, &mut arriving, progress).await?;
    arriving.finish().map_err(refusal)
}

async fn receive(sent: &mut BackupStream, arriving: &mut ArrivingBackup, progress: &Progress) -> Result<()> {
    let parts = arriving.missing();
    let total = parts.map(|part| part.end - part.start).sum();
    sent.ask(arriving.missing().map(|part| BackupRequest {
        segment: part.name.clone(),
        start: part.start,
        end: part.end,
    }));
    let mut done = 0;
    loop {
        progress.set(done, total);
        if interrupt::requested() {
            return Err(Failure::Interrupted.after("no backup was made".to_owned()));
        }
        let next = tokio::time::timeout(NEXT_MAX, sent.next()).await;
        let late = |_| pentad_client::Failure::new(FailureKind::TimedOut, "the node stopped sending data");
        let Some((part, bytes)) = next.map_err(late)?? else { return Ok(()) };
        arriving.write(part, &bytes).map_err(refusal)?;
        done += bytes.len() as u64;
    }
}
