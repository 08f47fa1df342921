//! Gets the files of a backup from one node of a cluster, or from a server.
//!
//! Invariant: the replica from which the newest backup came is asked first. Replicas have equal contents but
//! different files, so only that replica can send an incremental backup.

use std::pin::pin;
use std::time::Duration;

use pentad_client::wire::latest::{BackupRequest, Role};
use pentad_client::{BackupStream, Client, Failure, FailureKind};
use pentad_engine::BackupReport;
use pentad_engine::replica::{ArrivingBackup, BackupPosition};
use pentad_keyspace::files::{LogHold, Observer};
use pentad_keyspace::{Error, ErrorKind, Result, wait_for};
use pentad_local_backend::keyspace_error;

use super::source::{Loan, Sender, Source, cancelled};
use super::target::Target;
use crate::store::address_of;

/// How long a node may take to begin: its snapshot waits for a compaction.
const BEGIN_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the next bytes.
const NEXT_MAX: Duration = Duration::from_secs(60);
/// How often a wait checks whether the backup was cancelled.
const CANCEL_CHECK: Duration = Duration::from_millis(100);

/// Takes a single backup, and adds a warning for each member that fails.
pub(super) fn take(
    client: &Client,
    target: &dyn Target,
    progress: Observer<'_>,
    warnings: &mut Vec<Error>,
) -> Result<BackupReport> {
    let mut last_error = unanswered();
    for node in Node::all(client, target, progress)? {
        match node.lend(None, progress).and_then(|loan| loan.save(target, progress)) {
            // Another node may succeed. A local failure would recur with every node.
            Err(error) if error.cause::<Failure>().is_some() && error.kind() != ErrorKind::InvalidInput => {
                warnings.push(error.clone().context(format!("no backup of the replica at {}", node.address)));
                last_error = error.context(&node.address);
            }
            taken => return taken,
        }
    }
    Err(last_error)
}

fn unanswered() -> Error {
    Failure::new(FailureKind::Unavailable, "no member of the cluster answers").into()
}

/// The source of a continuous backup. It stays with one node, because only its log continues the backup.
pub(super) struct ClusterSource {
    connect: Box<dyn Fn() -> Result<Client> + Send>,
    hold: LogHold,
    /// `None` after a failure.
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
        self.hold.copied_segment = 0;
        let nodes = Node::all(&(self.connect)()?, target, progress)?;
        let node = nodes.into_iter().next().ok_or_else(unanswered)?;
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
    fn all(client: &Client, target: &dyn Target, progress: Observer<'_>) -> Result<Vec<Self>> {
        // The backup itself reports the errors of the target.
        let backups = target.backups().ok().and_then(|backups| backups.list().ok()).unwrap_or_default();
        let newest = backups.last().map(|backup| backup.incarnation);
        wait_while(client, &mut || progress(0, 0).is_continue(), async {
            let addresses = addresses_by_preference(client, newest).await?;
            let former_ids = client.cluster().former_ids().await;
            let node = |address| Self { client: client.clone(), address, former_ids: former_ids.clone() };
            Ok(addresses.into_iter().map(node).collect())
        })
    }

    /// Asks the node for its files. With a `hold`, the node also keeps its log for the next round.
    fn lend(&self, hold: Option<&LogHold>, progress: Observer<'_>) -> Result<Loan> {
        let client = self.client.with_deadline(BEGIN_MAX);
        let stream = wait_while(&client, &mut || progress(0, 0).is_continue(), async {
            match hold {
                Some(hold) => {
                    client.cluster().backup_round_from(&self.address, &hold.backup, hold.copied_segment).await
                }
                None => client.cluster().backup_from(&self.address).await,
            }
        })?;
        let unnamed = |_| Failure::new(FailureKind::Mismatch, "the node did not report its cluster id");
        Ok(Loan {
            record: stream.record().to_vec(),
            owner: stream.cluster_id()[..].try_into().map_err(unnamed)?,
            former_owners: self.former_ids.clone(),
            sender: Box::new(Transfer { client, stream }),
        })
    }
}

/// The addresses of the members that answer. The member whose replica has the id `newest` comes first. The leader
/// comes after the other members, because it has the most other work.
async fn addresses_by_preference(client: &Client, newest: Option<[u8; 16]>) -> Result<Vec<String>, Failure> {
    let members = client.cluster().members().await?.members;
    let statuses = client.cluster().status().await;
    let mut answering = Vec::new();
    let mut last_failure = None;
    for member in members.into_iter().filter(|member| member.reachable) {
        let address = address_of(member.id, &statuses).unwrap_or(&member.address);
        match client.cluster().full_status_of(address).await {
            Ok(status) => answering.push((address.to_owned(), status)),
            Err(failure) => {
                last_failure =
                    Some(Failure { message: format!("{address}: {}", failure.message), ..failure });
            }
        }
    }
    // A refused token must not look like an outage.
    if answering.is_empty()
        && let Some(failure) = last_failure
    {
        return Err(failure);
    }
    answering.sort_by_key(|(_, status)| {
        let has_sent_newest = newest.is_some_and(|newest| status.replica == newest[..]);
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
        let total = arriving.missing().map(|part| part.end - part.start).sum();
        let mut done = 0;
        stream.ask(arriving.missing().map(|part| BackupRequest {
            segment: part.name.clone(),
            start: part.start,
            end: part.end,
        }));
        loop {
            let next = wait_while(&client, &mut || progress(done, total).is_continue(), async {
                let late = |_| Failure::new(FailureKind::TimedOut, "the node stopped sending data");
                tokio::time::timeout(NEXT_MAX, stream.next()).await.map_err(late)?
            })?;
            let Some((part, bytes)) = next else { return Ok(()) };
            arriving.write(part, &bytes).map_err(keyspace_error)?;
            done += bytes.len() as u64;
        }
    }
}

/// Runs a call of the client on this thread. Cancels the call when `goes_on` returns false.
fn wait_while<T>(
    client: &Client,
    goes_on: &mut dyn FnMut() -> bool,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T> {
    let mut call = pin!(client.drive(call));
    while goes_on() {
        if let Some(answer) = wait_for(&mut call, CANCEL_CHECK) {
            return Ok(answer?);
        }
    }
    Err(cancelled())
}
