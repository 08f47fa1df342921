//! Gets the files of a backup from one node of a cluster, or from a server.
//!
//! A single backup calls `take`, and a continuous backup uses `ClusterSource`. Both take these steps:
//!
//! 1. `Node::by_preference` lists the nodes that answer, the best source first.
//! 2. `Node::lend` asks one node for a loan, and gets its manifest.
//! 3. `Transfer::send` requests the parts of the lent files that the target lacks.
//!
//! The code blocks its thread. While it waits, it calls `progress` regularly, and a `Break` from that
//! callback cancels the backup. Before the transfer, the done and the total bytes in these calls are 0.
//!
//! Invariant: the replica from which the newest backup came is asked first. Replicas have equal contents but
//! different files, so only that replica can send an incremental backup.

use std::pin::pin;
use std::time::Duration;

use pentad_client::wire::{BackupRequest, Role};
use pentad_client::{BackupStream, Client, Failure, FailureKind};
use pentad_engine::BackupReport;
use pentad_engine::replica::{ArrivingBackup, BackupPosition};
use pentad_keyspace::files::{LogHold, Observer};
use pentad_keyspace::{Error, ErrorKind, Result, wait_for};
use pentad_local_backend::keyspace_error;

use super::source::{Loan, Sender, Source, cancelled};
use super::target::Target;
use crate::store::address_of;

/// How long a node may take to lend its files. It may first have to wait for a running compaction.
const LEND_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the next bytes.
const DATA_WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a wait checks whether the backup was cancelled.
const CANCEL_CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Takes a single backup from the first node that can send it. Adds a warning for each node that fails.
pub(super) fn take(
    client: &Client,
    target: &dyn Target,
    progress: Observer<'_>,
    warnings: &mut Vec<Error>,
) -> Result<BackupReport> {
    let mut last_error = no_member_answers();
    for node in Node::by_preference(client, target, progress)? {
        // A single backup has no next round, so the node need not keep its log.
        let hold = None;
        match node.lend(hold, progress).and_then(|loan| loan.save(target, progress)) {
            Err(error) if may_succeed_on_another_node(&error) => {
                warnings.push(error.clone().context(format!("no backup of the replica at {}", node.address)));
                last_error = error.context(&node.address);
            }
            taken => return taken,
        }
    }
    Err(last_error)
}

/// Whether `error` comes from the node or the network. A local failure or an invalid request would recur with
/// every node.
fn may_succeed_on_another_node(error: &Error) -> bool {
    error.cause::<Failure>().is_some() && error.kind() != ErrorKind::InvalidInput
}

fn no_member_answers() -> Error {
    Failure::new(FailureKind::Unavailable, "no member of the cluster answers").into()
}

/// The source of a continuous backup. It stays with one node while that node works, because only that node's
/// log continues the backup.
pub(super) struct ClusterSource {
    /// Supplies a client whenever the source must choose a node.
    connect: Box<dyn Fn() -> Result<Client> + Send>,
    /// Asks the node to keep its log from the segment in which the last durable round ended.
    hold: LogHold,
    /// The node of the last round; `None` before the first round and after a failed loan.
    node: Option<Node>,
}

impl ClusterSource {
    pub(super) fn new(hold: LogHold, connect: impl Fn() -> Result<Client> + Send + 'static) -> Self {
        Self { connect: Box::new(connect), hold, node: None }
    }
}

impl Source for ClusterSource {
    fn lend(&mut self, target: &dyn Target, progress: Observer<'_>) -> Result<Loan> {
        if let Some(node) = self.node.take() {
            match node.lend(Some(&self.hold), progress) {
                Ok(loan) => {
                    self.node = Some(node);
                    return Ok(loan);
                }
                // The node may have been stopped on purpose, and another one can serve this round.
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed) => {}
                Err(error) => return Err(error),
            }
        }
        // Each replica numbers its own segments, so the progress on the last node says nothing about the
        // next.
        self.hold.copied_segment = 0;
        let nodes = Node::by_preference(&(self.connect)()?, target, progress)?;
        let node = nodes.into_iter().next().ok_or_else(no_member_answers)?;
        let loan = node.lend(Some(&self.hold), progress)?;
        self.node = Some(node);
        Ok(loan)
    }

    fn release_before(&mut self, saved: BackupPosition) -> Result<()> {
        self.hold.copied_segment = saved.segment;
        Ok(())
    }

    fn delays_compaction(&self) -> bool {
        true
    }
}

/// A member of the cluster that can send the files of its replica.
struct Node {
    client: Client,
    address: String,
    /// The ids that the cluster had before its recoveries.
    former_ids: Vec<[u8; 16]>,
}

impl Node {
    /// The nodes that answer, the best source first.
    fn by_preference(client: &Client, target: &dyn Target, progress: Observer<'_>) -> Result<Vec<Self>> {
        // Errors of the target are ignored here, because the backup reports them when it writes.
        let backups = target.backups().ok().and_then(|backups| backups.list().ok()).unwrap_or_default();
        // The incarnation of a backup is the id of the replica that has sent it.
        let last_sender = backups.last().map(|backup| backup.incarnation);
        wait_while(client, &mut || progress(0, 0).is_continue(), async {
            let addresses = addresses_by_preference(client, last_sender).await?;
            let former_ids = client.cluster().former_ids().await;
            let node = |address| Self { client: client.clone(), address, former_ids: former_ids.clone() };
            Ok(addresses.into_iter().map(node).collect())
        })
    }

    /// Asks the node for its files. With a `hold`, the node also keeps its log for the next round.
    fn lend(&self, hold: Option<&LogHold>, progress: Observer<'_>) -> Result<Loan> {
        let client = self.client.with_deadline(LEND_WAIT_MAX);
        let stream = wait_while(&client, &mut || progress(0, 0).is_continue(), async {
            match hold {
                Some(hold) => {
                    client.cluster().backup_round_from(&self.address, &hold.backup, hold.copied_segment).await
                }
                None => client.cluster().backup_from(&self.address).await,
            }
        })?;
        let no_cluster_id = |_| Failure::new(FailureKind::Mismatch, "the node did not report its cluster id");
        Ok(Loan {
            manifest: stream.record().to_vec(),
            owner: stream.cluster_id()[..].try_into().map_err(no_cluster_id)?,
            former_owners: self.former_ids.clone(),
            sender: Box::new(Transfer { client, stream }),
        })
    }
}

/// The addresses of the members that answer. The member whose replica has the id `last_sender` comes first.
/// The leader comes after the other members, because it has the most other work.
async fn addresses_by_preference(
    client: &Client,
    last_sender: Option<[u8; 16]>,
) -> Result<Vec<String>, Failure> {
    let members = client.cluster().members().await?.members;
    let statuses = client.cluster().status().await;
    let mut answering = Vec::new();
    let mut last_failure = None;
    for member in members.into_iter().filter(|member| member.reachable) {
        let address = address_of(member.id, &statuses).unwrap_or(&member.address);
        match client.cluster().status_of(address).await {
            Ok(status) => answering.push((address.to_owned(), status)),
            Err(failure) => {
                last_failure =
                    Some(Failure { message: format!("{address}: {}", failure.message), ..failure });
            }
        }
    }
    // Return the real failure, so that a refused token does not look like an outage.
    if answering.is_empty()
        && let Some(failure) = last_failure
    {
        return Err(failure);
    }
    answering.sort_by_key(|(_, status)| {
        let has_sent_newest = last_sender.is_some_and(|replica_id| status.replica == replica_id[..]);
        // `false` sorts before `true`.
        (!has_sent_newest, status.role() == Role::Leader)
    });
    Ok(answering.into_iter().map(|(address, _)| address).collect())
}

/// The stream over which a node sends the parts that the target lacks.
struct Transfer {
    client: Client,
    stream: BackupStream,
}

impl Sender for Transfer {
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()> {
        let Self { client, mut stream } = *self;
        let total_bytes = arriving.missing().map(|part| part.end - part.start).sum();
        let mut done_bytes = 0;
        stream.ask(arriving.missing().map(|part| BackupRequest {
            segment: part.name.clone(),
            start: part.start,
            end: part.end,
        }));
        loop {
            let next = wait_while(&client, &mut || progress(done_bytes, total_bytes).is_continue(), async {
                let timed_out = |_| Failure::new(FailureKind::TimedOut, "the node stopped sending data");
                tokio::time::timeout(DATA_WAIT_MAX, stream.next()).await.map_err(timed_out)?
            })?;
            let Some((part_number, bytes)) = next else { return Ok(()) };
            arriving.write(part_number, &bytes).map_err(keyspace_error)?;
            done_bytes += bytes.len() as u64;
        }
    }
}

/// Runs a call of the client on this thread. Cancels the call when `should_continue` returns false.
fn wait_while<T>(
    client: &Client,
    should_continue: &mut dyn FnMut() -> bool,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T> {
    let mut call = pin!(client.drive(call));
    while should_continue() {
        if let Some(answer) = wait_for(&mut call, CANCEL_CHECK_PERIOD) {
            return Ok(answer?);
        }
    }
    Err(cancelled())
}
