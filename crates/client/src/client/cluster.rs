//! `Cluster`: members, leadership and the state of the nodes, for operators. `Client::cluster` returns it.
//!
//! Its methods are of four sorts:
//!
//! - A method that takes the address of a node to ask, such as `status_of`, asks only that node, once.
//! - `status` and `former_ids` ask all known nodes at the same time.
//! - `members` and `health` ask one node after another until one answers, the leader first.
//! - A change of the members or of the leader goes through `request_change`, which looks for the leader.
//!
//! Invariant: a membership change is requested once. The client sends it to another node only if the first
//! node refused it before starting, or could not be reached. If the connection breaks, the failure says that
//! the outcome is unknown.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pentad_protocol::wire::cluster_client::ClusterClient;
use pentad_protocol::wire::{
    AddLearnerRequest, BootstrapRequest, Failure, FailureKind, LeaderHint, MembersResponse, PromoteRequest,
    RemoveRequest, SnapshotRequest, SnapshotResponse, StatusResponse, TransferLeadershipRequest,
};
use pentad_protocol::{failure_of_request, never_left};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

use super::address::Route;
use super::attempts::is_retryable;
use super::backoff::Backoff;
use super::backup::BackupStream;
use super::discovery::{status, status_with_link};
use super::handle::Client;
use super::link::Link;

/// How long the client looks for a leader. A cluster with a majority elects one within this time.
const LEADER_SEARCH_MAX: Duration = Duration::from_secs(12);
/// The shortest pause before the next attempt, if a failure names no new leader.
const LEADER_SEARCH_PAUSE_MIN: Duration = Duration::from_millis(20);

/// The cluster as a client sees it.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<'c> {
    pub(super) client: &'c Client,
}

impl<'c> Cluster<'c> {
    pub(super) fn new(client: &'c Client) -> Self {
        Self { client }
    }

    /// The status of every known node by address, or the failure of a node that does not respond.
    pub async fn status(self) -> Vec<(String, Result<StatusResponse, Failure>)> {
        let links = self.client.inner.known_nodes.links();
        if let Err(failure) = self.client.inner.known_nodes.runtime.check() {
            return links.iter().map(|link| (link.address().to_owned(), Err(failure.clone()))).collect();
        }
        let answers = join_all(links.into_iter().map(status_with_link)).await;
        answers.into_iter().map(|(link, status)| (link.address().to_owned(), status)).collect()
    }

    /// The status of the node at `address`, which may belong to another cluster or none.
    ///
    /// # Errors
    ///
    /// If the node does not respond within three seconds.
    pub async fn status_of(self, address: &str) -> Result<StatusResponse, Failure> {
        self.client.inner.known_nodes.runtime.check()?;
        let known_link =
            self.client.inner.known_nodes.links().into_iter().find(|link| link.address() == address);
        let link = match known_link {
            Some(link) => link,
            None => Arc::new(Link::new(address, &self.client.inner.known_nodes.dialer)?),
        };
        status(&link).await
    }

    /// The status of the leader, or of another node if the leader is out of reach.
    #[doc(hidden)]
    pub async fn status_of_leader(self) -> Result<StatusResponse, Failure> {
        self.client.inner.known_nodes.runtime.check()?;
        status(&self.client.inner.known_nodes.leader_or_next()).await
    }

    /// The ids that the cluster had before its recoveries, according to the nodes that respond. A backup
    /// directory that was made under any of these ids still accepts backups of this cluster.
    pub async fn former_ids(self) -> Vec<[u8; 16]> {
        let links = self.client.inner.known_nodes.links();
        // A node may be down or may lag, so the result is the union over all nodes.
        let answers = join_all(links.into_iter().map(status_with_link)).await;
        let statuses = answers.into_iter().filter_map(|(_, status)| status.ok());
        let ids = statuses.flat_map(|status| status.former_cluster_ids);
        let distinct: BTreeSet<[u8; 16]> = ids.filter_map(|id| id[..].try_into().ok()).collect();
        Vec::from_iter(distinct)
    }

    /// The present members, their health, and whether the cluster accepts writes.
    ///
    /// # Errors
    ///
    /// If no node responds within the client's deadline, as for all methods here.
    pub async fn members(self) -> Result<MembersResponse, Failure> {
        self.client.drive(self.client.ask_for_members()).await
    }

    /// Forms a cluster of nodes that belong to none yet. `addresses` must include a node that this client
    /// knows.
    ///
    /// # Errors
    ///
    /// If a node already belongs to a cluster, or the others cannot reach it.
    pub async fn bootstrap(self, addresses: Vec<String>) -> Result<MembersResponse, Failure> {
        let request = BootstrapRequest { addresses };
        self.request_change(|mut node| {
            let request = request.clone();
            async move { node.bootstrap(request).await }
        })
        .await
    }

    /// Adds the node at `address` as a learner. With `becomes_voter` the cluster promotes it when it has
    /// caught up.
    ///
    /// # Errors
    ///
    /// If the node cannot be reached, or already belongs to a cluster.
    pub async fn add(self, address: &str, becomes_voter: bool) -> Result<MembersResponse, Failure> {
        let request = AddLearnerRequest { address: address.to_owned(), becomes_voter };
        self.request_change(|mut node| {
            let request = request.clone();
            async move { node.add_learner(request).await }
        })
        .await
    }

    /// Promotes a learner that has caught up to a voter.
    ///
    /// # Errors
    ///
    /// If the member is not a learner, or lags behind.
    pub async fn promote(self, id: u32) -> Result<MembersResponse, Failure> {
        self.request_change(|mut node| async move { node.promote(PromoteRequest { id }).await }).await
    }

    /// Removes a member from the cluster.
    ///
    /// # Errors
    ///
    /// If the node is not a member, or is the last voter.
    pub async fn remove(self, id: u32) -> Result<MembersResponse, Failure> {
        self.request_change(|mut node| async move { node.remove(RemoveRequest { id }).await }).await
    }

    /// Transfers leadership to the voter `to`, or to the most up-to-date one, and returns the new leader.
    ///
    /// # Errors
    ///
    /// If the member is not a voter, lags too far behind, or does not become the leader.
    pub async fn transfer(self, to: Option<u32>) -> Result<Option<LeaderHint>, Failure> {
        let request = TransferLeadershipRequest { to };
        let response =
            self.request_change(|mut node| async move { node.transfer_leadership(request).await }).await?;
        self.client.inner.known_nodes.learn_leader(response.leader.as_ref());
        Ok(response.leader)
    }

    /// Makes the node at `address` take a snapshot and purge the Raft log that it covers. Without an address,
    /// the leader does it.
    ///
    /// # Errors
    ///
    /// If the node fails to take the snapshot.
    pub async fn snapshot(self, address: Option<&str>) -> Result<SnapshotResponse, Failure> {
        let Some(address) = address else {
            return self
                .request_change(|mut node| async move { node.snapshot(SnapshotRequest {}).await })
                .await;
        };
        let mut node = Link::new(address, &self.client.inner.known_nodes.dialer)?.cluster();
        let until = Instant::now() + self.client.deadline;
        match timeout_at(until, node.snapshot(SnapshotRequest {})).await {
            Ok(answered) => Ok(answered.map_err(failure_of_request)?.into_inner()),
            Err(_) => Err(Failure::new(FailureKind::TimedOut, "no answer in time")),
        }
    }

    /// Makes the node at `address` take a backup of its replica. The backup contains every write that the
    /// cluster acknowledged before this call.
    ///
    /// # Errors
    ///
    /// If the node does not respond, or cannot reach a majority.
    pub async fn backup_from(self, address: &str) -> Result<BackupStream, Failure> {
        // The empty name asks for a single backup, which is no round of a continuous backup.
        self.backup_round_from(address, "", 0).await
    }

    /// Makes the node at `address` take a backup for one round of the continuous backup `name`. `copied` is
    /// the id of the last log segment in the previous round, or 0. The node keeps its log from that segment
    /// on.
    #[doc(hidden)]
    pub async fn backup_round_from(
        self,
        address: &str,
        name: &str,
        copied: u64,
    ) -> Result<BackupStream, Failure> {
        // In the first request of a backup, `segment` and `start` carry the name and the segment id.
        let first_request = crate::wire::BackupRequest { segment: name.to_owned(), start: copied, end: 0 };
        let link = Link::new(address, &self.client.inner.known_nodes.dialer)?;
        match timeout_at(Instant::now() + self.client.deadline, BackupStream::open(&link, first_request))
            .await
        {
            Ok(opened) => opened,
            Err(_) => Err(Failure::new(FailureKind::TimedOut, format!("{address} took no backup in time"))),
        }
    }

    /// Sends a change to the probable leader. `send_request` makes the gRPC call on the node that it is
    /// given.
    ///
    /// The request is repeated only if the node has certainly not begun the change: either the request never
    /// left the client, or the node has refused it with `NotLeader` or `Stopped`. The repetitions end at the
    /// client's deadline, or after `LEADER_SEARCH_MAX` if the failure names no leader.
    async fn request_change<T, F>(
        self,
        send_request: impl Fn(ClusterClient<Route>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let begun = Instant::now();
        let until = begun + self.client.deadline;
        let mut backoff = Backoff::default();
        loop {
            self.client.inner.known_nodes.runtime.check()?;
            let link = self.client.inner.known_nodes.leader_or_next();
            // The request does not name its cluster, so the client checks the node's cluster first.
            let cluster_check = timeout_at(until, self.client.inner.check_member(&link)).await;
            // The two timeouts below differ. During the request the change may have begun, so its outcome is
            // unknown. During the check nothing was requested yet.
            let FailedAttempt { failure, is_unsent_and_retryable } = match cluster_check {
                Ok(Ok(())) => match timeout_at(until, send_request(link.cluster())).await {
                    Ok(Ok(response)) => return Ok(response.into_inner()),
                    Ok(Err(status)) => FailedAttempt::of_request(status),
                    Err(_elapsed) => return Err(with_advice(Failure::unknown_outcome("no answer in time"))),
                },
                Ok(Err(failure)) => FailedAttempt::of_cluster_check(failure),
                Err(_elapsed) => FailedAttempt {
                    failure: Failure::new(FailureKind::TimedOut, "no answer in time"),
                    is_unsent_and_retryable: true,
                },
            };

            let pause = backoff.next();
            let is_refused = matches!(failure.kind(), FailureKind::NotLeader | FailureKind::Stopped);
            let is_safe_to_repeat = (is_refused || is_unsent_and_retryable) && !failure.outcome_unknown;
            let is_leaderless = failure.leader.is_none() && begun.elapsed() >= LEADER_SEARCH_MAX;
            let may_retry = is_safe_to_repeat && !is_leaderless;
            if !may_retry || Instant::now() + pause >= until {
                let message = format!("{}: {}", link.address(), failure.message);
                return Err(with_advice(Failure { message, ..failure }));
            }

            // If the failure names a new leader, the next attempt goes there without a pause. If it names no
            // leader at all, `learn_leader` makes the client forget the one that it knew.
            let is_new_leader = self.client.inner.known_nodes.learn_leader(failure.leader.as_ref());
            if !is_new_leader {
                link.back_off();
                self.client.inner.search_leader();
                sleep(pause.max(LEADER_SEARCH_PAUSE_MIN)).await;
            }
        }
    }
}

/// A failed attempt to request a change from one node.
struct FailedAttempt {
    failure: Failure,
    /// Whether the change was never sent, for a reason that another attempt may avoid.
    is_unsent_and_retryable: bool,
}

impl FailedAttempt {
    /// The request for the change has failed. It was never sent if no connection to the node existed.
    fn of_request(status: Status) -> Self {
        let is_unsent_and_retryable = never_left(&status);
        Self { failure: Failure::of_change(status), is_unsent_and_retryable }
    }

    /// The check of the node's cluster has failed. The change was not sent, so its outcome is known.
    fn of_cluster_check(failure: Failure) -> Self {
        let is_unsent_and_retryable = is_retryable(&failure);
        Self { failure: Failure { outcome_unknown: false, ..failure }, is_unsent_and_retryable }
    }
}

/// Adds advice for the operator to `failure`, if its outcome is unknown.
fn with_advice(failure: Failure) -> Failure {
    if failure.outcome_unknown {
        failure.with_action("check the members before you repeat the request")
    } else {
        failure
    }
}
