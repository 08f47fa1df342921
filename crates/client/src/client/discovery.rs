//! Discovers the cluster: when the client connects, and again when the leader has changed.
//!
//! `ClientBuilder` calls `connect` with the addresses that the user has named:
//!
//! 1. The client asks all these nodes for their status at the same time.
//! 2. After the first answer from a member of a cluster, it waits only `OTHER_NODES_WAIT` for the other
//!    nodes. The connection fails if two answers name different clusters.
//! 3. It takes the leader and the id of the cluster from that first answer, and asks that node for the
//!    members.
//! 4. A task reads the answers that come later. If one names another cluster, the client refuses all later
//!    calls.
//!
//! A node may belong to no cluster yet, and then reports an empty cluster id. If all nodes that answer are
//! like that, the client waits for every request to end, and connects all the same. It needs that to
//! bootstrap a cluster.
//!
//! After a failed attempt of a call, `Inner::search_leader` asks all known nodes for the leader again. The
//! requests for the status and the members of one node are here too.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pentad_protocol::wire::{
    Failure, FailureKind, LeaderHint, MembersRequest, MembersResponse, StatusRequest, StatusResponse,
};
use pentad_protocol::{PROTOCOL_VERSION, failure_of_request};
use tokio::time::{Instant, timeout, timeout_at};

use super::address::Dialer;
use super::background::Background;
use super::builder::ClientBuilder;
use super::handle::Client;
use super::known_nodes::KnownNodes;
use super::link::Link;
use super::state::{Inner, Knowledge};

/// How long to wait for the other nodes after the first response, to check that they belong to one cluster.
const OTHER_NODES_WAIT: Duration = Duration::from_millis(250);
/// Timeout for a request about status or members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The wait that a failed connection recommends before the next one.
const CONNECT_RETRY_AFTER_MS: u64 = 1_000;

/// A node, and the result of asking it for its status.
type StatusAnswer = (Arc<Link>, Result<StatusResponse, Failure>);
/// The status requests that have not ended yet.
type StatusRequests = FuturesUnordered<BoxFuture<'static, StatusAnswer>>;

/// The node from which the client learns its cluster. The cluster of every other node is compared with this
/// node's.
struct ReferenceNode {
    link: Arc<Link>,
    status: StatusResponse,
}

/// Connects to the cluster that the nodes at `addresses` belong to. `background` is the private runtime of a
/// client that blocks.
pub(super) async fn connect(
    builder: ClientBuilder,
    addresses: &[String],
    background: Option<Background>,
) -> Result<Client, Failure> {
    let dialer = Dialer::new(&builder.security.clone().unwrap_or_default(), builder.attempt)?;
    let deadline = builder.deadline;
    let inner = Inner::new(builder, Arc::default(), KnownNodes::new(addresses, dialer)?, background)?;
    let client = Client::of(Arc::new(inner), deadline);

    let mut requests: StatusRequests =
        client.inner.known_nodes.links().into_iter().map(|link| status_with_link(link).boxed()).collect();
    let reference = choose_reference_node(&mut requests).await?;

    let status = &reference.status;
    // A node that knows no leader reports an empty address, from which `learn_leader` learns no leader.
    let leader = LeaderHint { id: status.leader_id.unwrap_or(0), address: status.leader_address.clone() };
    client.inner.knowledge.serves_bucket.get_or_init(|| status.serves_bucket);
    client.inner.known_nodes.learn_leader(Some(&leader));
    client.inner.known_nodes.learn_cluster(&cluster_of(status));
    // With all members known, a call can go straight to the leader, and no node has to forward it. A failure
    // is ignored, because a node without a cluster cannot list any members.
    if let Ok(members) = members(&reference.link).await {
        client.inner.known_nodes.learn_members(&members);
    }

    if !requests.is_empty() {
        let knowledge = Arc::downgrade(&client.inner.knowledge);
        tokio::spawn(check_late_responses(knowledge, requests, reference));
    }
    Ok(client)
}

/// Reads the answers to `requests`, and returns the first node that belongs to a cluster. If no node does, it
/// returns the last node that has answered. The requests of slow nodes stay in `requests`.
async fn choose_reference_node(requests: &mut StatusRequests) -> Result<ReferenceNode, Failure> {
    let mut failures = Vec::new();
    let mut reference: Option<ReferenceNode> = None;
    // The first answer from a member of a cluster sets this end of the wait.
    let mut until = None;
    while let Some((link, answer)) = next_answer(requests, until).await {
        let status = match answer.and_then(|status| check_version(&link, status)) {
            Ok(status) => status,
            Err(failure) => {
                failures.push((link, failure));
                continue;
            }
        };
        if let Some(reference) = &reference {
            check_same_cluster(&reference.link, &reference.status, &link, &status)?;
        }
        if !cluster_of(&status).is_empty() {
            until.get_or_insert_with(|| Instant::now() + OTHER_NODES_WAIT);
        }
        let has_found_cluster = reference.as_ref().is_some_and(|node| !cluster_of(&node.status).is_empty());
        if !has_found_cluster {
            reference = Some(ReferenceNode { link, status });
        }
    }
    reference.ok_or_else(|| no_node_answers(failures))
}

/// The next answer; `None` after the last one, or when `until` has passed.
async fn next_answer(requests: &mut StatusRequests, until: Option<Instant>) -> Option<StatusAnswer> {
    match until {
        None => requests.next().await,
        Some(until) => timeout_at(until, requests.next()).await.ok().flatten(),
    }
}

/// Combines the failures of all named nodes into the failure of the connection. Its kind is that of the first
/// failure.
fn no_node_answers(failures: Vec<(Arc<Link>, Failure)>) -> Failure {
    let reasons = describe_failures(&failures);
    let kind = failures.first().map_or(FailureKind::Unavailable, |(_, failure)| failure.kind());
    let supported_versions = failures
        .into_iter()
        .map(|(_, failure)| failure.supported_versions)
        .find(|versions| !versions.is_empty())
        .unwrap_or_default();
    let failure = Failure::new(kind, format!("no node answers as a member of a cluster ({reasons})"));
    Failure { supported_versions, ..failure.with_retry_after_ms(CONNECT_RETRY_AFTER_MS) }
}

/// Lists each distinct message once, with its nodes: `a:1, b:1: message; c:1: other message`. All nodes
/// refuse an invalid token with the same message, for example.
fn describe_failures(failures: &[(Arc<Link>, Failure)]) -> String {
    let mut groups: Vec<(String, String)> = Vec::new();
    for (link, failure) in failures {
        match groups.iter_mut().find(|(_, message)| *message == failure.message) {
            Some((addresses, _)) => *addresses = format!("{addresses}, {}", link.address()),
            None => groups.push((link.address().to_owned(), failure.message.clone())),
        }
    }
    let reasons: Vec<String> =
        groups.into_iter().map(|(addresses, message)| format!("{addresses}: {message}")).collect();
    reasons.join("; ")
}

/// Reads the answers that come after the client has connected. If one names another cluster than `reference`
/// does, this sets `cluster_conflict`, which makes the client refuse its calls.
async fn check_late_responses(
    knowledge: Weak<Knowledge>,
    mut requests: StatusRequests,
    reference: ReferenceNode,
) {
    while let Some((link, answer)) = requests.next().await {
        // The upgrade fails when the client was dropped.
        let Some(knowledge) = knowledge.upgrade() else { return };
        if let Ok(status) = answer
            && let Err(failure) = check_same_cluster(&reference.link, &reference.status, &link, &status)
        {
            // The first conflict is enough.
            knowledge.cluster_conflict.get_or_init(|| failure);
            return;
        }
    }
}

/// The id of the node's cluster; empty if it belongs to none.
fn cluster_of(status: &StatusResponse) -> Bytes {
    status.node.as_ref().map(|node| node.cluster_id.clone()).unwrap_or_default()
}

/// Whether two cluster ids conflict. An empty id stands for no cluster, and conflicts with no other id.
fn are_different_clusters(first: &Bytes, second: &Bytes) -> bool {
    !first.is_empty() && !second.is_empty() && first != second
}

/// Refuses two nodes of different clusters: the calls would be split between the clusters.
fn check_same_cluster(
    first: &Link,
    first_status: &StatusResponse,
    second: &Link,
    second_status: &StatusResponse,
) -> Result<(), Failure> {
    if !are_different_clusters(&cluster_of(first_status), &cluster_of(second_status)) {
        return Ok(());
    }
    let text = format!(
        "{} and {} belong to two clusters; name the nodes of one. Has one of them founded a new cluster \
         with an empty directory?",
        first.address(),
        second.address()
    );
    Err(Failure::new(FailureKind::Mismatch, text))
}

/// Returns `status` if this client can work with the version of the node.
fn check_version(link: &Link, status: StatusResponse) -> Result<StatusResponse, Failure> {
    status.check_version()?;
    if status.protocol_versions.contains(&PROTOCOL_VERSION) {
        return Ok(status);
    }
    let text = format!("{} speaks other versions of the protocol than {PROTOCOL_VERSION}", link.address());
    let supported_versions = status.protocol_versions.iter().map(u32::to_string).collect();
    Err(Failure { supported_versions, ..Failure::new(FailureKind::Mismatch, text) })
}

/// Requests the status of a node. If the node does not answer, this marks it as silent, so that calls prefer
/// other nodes.
pub(super) async fn status(link: &Arc<Link>) -> Result<StatusResponse, Failure> {
    let mut client = link.cluster();
    let answered = match timeout(REQUEST_TIMEOUT, client.status(StatusRequest {})).await {
        Ok(answered) => answered.map(tonic::Response::into_inner).map_err(failure_of_request),
        Err(_) => Err(Failure::new(FailureKind::TimedOut, "no answer in time")),
    };
    if answered.as_ref().is_err_and(is_silence) {
        link.mark_silent();
    }
    answered
}

/// Requests the status of a node and returns it with the link, for callers that ask several nodes at once.
pub(super) async fn status_with_link(link: Arc<Link>) -> StatusAnswer {
    let answered = status(&link).await;
    (link, answered)
}

/// Whether a request failed for lack of an answer. A refusal, such as of a token, is an answer.
pub(super) fn is_silence(failure: &Failure) -> bool {
    matches!(failure.kind(), FailureKind::TimedOut | FailureKind::Unavailable)
}

/// Requests the members from a node. Unlike `status`, this does not mark a node as silent.
pub(super) async fn members(link: &Link) -> Result<MembersResponse, Failure> {
    match timeout(REQUEST_TIMEOUT, link.cluster().members(MembersRequest {})).await {
        Ok(answered) => Ok(answered?.into_inner()),
        Err(_) => Err(Failure::new(FailureKind::TimedOut, format!("{}: no answer in time", link.address()))),
    }
}

/// The failure for a node of another cluster. The next node may serve the call.
pub(super) fn node_of_other_cluster(link: &Link) -> Failure {
    let text = format!("{} belongs to another cluster now; connect again to use that one", link.address());
    Failure::new(FailureKind::Unavailable, text)
}

impl Inner {
    /// Checks that a node belongs to no other cluster than that of this client. Call it before a request that
    /// carries no cluster id, because the node cannot refuse such a request itself.
    pub(super) async fn check_member(&self, link: &Arc<Link>) -> Result<(), Failure> {
        let theirs = cluster_of(&status(link).await?);
        let ours = self.known_nodes.cluster_id();
        if are_different_clusters(&ours, &theirs) { Err(node_of_other_cluster(link)) } else { Ok(()) }
    }

    /// Refuses a call if a late answer has shown that the named nodes belong to two clusters.
    pub(super) fn check_one_cluster(&self) -> Result<(), Failure> {
        match self.knowledge.cluster_conflict.get() {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    /// Looks for the leader in the background, unless a search is already running.
    pub(super) fn search_leader(self: &Arc<Self>) {
        let was_searching = self.is_searching.swap(true, Ordering::AcqRel);
        if was_searching {
            return;
        }
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let mut requests: FuturesUnordered<_> =
                inner.known_nodes.links().into_iter().map(members_with_link).collect();
            // The first answer that names a leader of this client's cluster ends the search.
            while let Some((link, answer)) = requests.next().await {
                let Ok(members) = answer else {
                    link.back_off();
                    continue;
                };
                if members.leader_id.is_none() {
                    continue;
                }
                // This stores the leader too. It stores nothing if the answer comes from another cluster.
                let is_our_cluster = inner.known_nodes.learn_members(&members);
                if is_our_cluster {
                    break;
                }
                link.back_off();
            }
            inner.is_searching.store(false, Ordering::Release);
        });
    }
}

async fn members_with_link(link: Arc<Link>) -> (Arc<Link>, Result<MembersResponse, Failure>) {
    let answered = members(&link).await;
    (link, answered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pentad_protocol::wire::NodeIdentity;

    /// The status of a node that belongs to the cluster with this id.
    fn node_of(cluster: &'static [u8]) -> StatusResponse {
        let node = NodeIdentity { cluster_id: Bytes::from_static(cluster), ..NodeIdentity::default() };
        StatusResponse { node: Some(node), ..StatusResponse::default() }
    }

    /// Regression: a first node that had lost its disk founded a new cluster, and clients with the addresses
    /// of all three nodes were split between the two clusters.
    #[tokio::test]
    async fn f23_nodes_of_two_clusters_are_refused_by_name() {
        let [a, b] = ["a:1", "b:1"].map(|address| Link::new(address, &Dialer::default()).unwrap());

        // Two nodes of one cluster pass, and so does a node without a cluster.
        for (first, second) in [(&b"1"[..], &b"1"[..]), (b"", b"1"), (b"1", b"")] {
            check_same_cluster(&a, &node_of(first), &b, &node_of(second)).unwrap();
        }

        let failure = check_same_cluster(&a, &node_of(b"1"), &b, &node_of(b"2")).unwrap_err();
        assert!(failure.message.contains("a:1 and b:1 belong to two clusters"), "{failure}");
    }
}
