//! Discovers the cluster: when the client connects, and again when the leader has changed.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pentad_protocol::wire::complete::{
    Failure, FailureKind, LeaderHint, MembersRequest, MembersResponse, StatusRequest, StatusResponse,
};
use pentad_protocol::{PROTOCOL_VERSION, failure_of_request};
use tokio::time::{Instant, timeout, timeout_at};

use super::address::Dialer;
use super::background::Background;
use super::builder::ClientBuilder;
use super::handle::{Client, Inner};
use super::known_nodes::KnownNodes;
use super::link::Link;

/// How long to wait for the other nodes after the first response, to check that they belong to one cluster.
const OTHER_NODES_WAIT: Duration = Duration::from_millis(250);
/// Timeout for a request about status or members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to the cluster that the nodes at `addresses` belong to.
pub(super) async fn connect(
    builder: ClientBuilder,
    addresses: &[String],
    background: Option<Background>,
) -> Result<Client, Failure> {
    let dialer = Dialer::new(&builder.security.clone().unwrap_or_default(), builder.attempt)?;
    let deadline = builder.deadline;
    let inner = Inner::new(builder, KnownNodes::new(addresses, dialer)?, background)?;
    let client = Client::of(Arc::new(inner), deadline);
    let mut asked: StatusRequests =
        client.inner.known_nodes.links().into_iter().map(|link| status_with_link(link).boxed()).collect();
    let mut failures = Vec::new();
    // The first responding node that belongs to a cluster, or else the first responding node.
    let mut found: Option<(Arc<Link>, StatusResponse)> = None;
    let mut until = None;
    while let Some((link, answered)) = next_of(&mut asked, until).await {
        match answered.and_then(|status| check_version(&link, status)) {
            Ok(status) => {
                if let Some((first, known)) = &found {
                    check_same(first, known, &link, &status)?;
                }
                if !cluster_of(&status).is_empty() {
                    until.get_or_insert_with(|| Instant::now() + OTHER_NODES_WAIT);
                }
                if found.as_ref().is_none_or(|(_, known)| cluster_of(known).is_empty()) {
                    found = Some((link, status));
                }
            }
            Err(failure) => failures.push((link, failure)),
        }
    }
    if let Some((link, status)) = found {
        let leader = LeaderHint { id: status.leader_id.unwrap_or(0), address: status.leader_address.clone() };
        client.inner.serves_bucket.get_or_init(|| status.serves_bucket);
        client.inner.known_nodes.learn_leader(Some(&leader));
        client.inner.known_nodes.learn_cluster(&cluster_of(&status));
        // Knowing all members saves forwarding. A node without a cluster cannot list any.
        if let Ok(members) = members(&link).await {
            client.inner.known_nodes.learn_members(&members);
        }
        if !asked.is_empty() {
            tokio::spawn(check_late_responses(
                Arc::downgrade(&client.inner.cluster_conflict),
                asked,
                link,
                status,
            ));
        }
        return Ok(client);
    }
    Err(no_node_answers(failures))
}

/// Combines the failures of all named nodes into the failure of the connection.
fn no_node_answers(failures: Vec<(Arc<Link>, Failure)>) -> Failure {
    // All nodes refuse an invalid token with the same message, so it is reported once.
    let mut reasons: Vec<(String, String)> = Vec::new();
    for (link, failure) in &failures {
        match reasons.iter_mut().find(|(_, message)| *message == failure.message) {
            Some((addresses, _)) => *addresses = format!("{addresses}, {}", link.address()),
            None => reasons.push((link.address().to_owned(), failure.message.clone())),
        }
    }
    let reasons: Vec<String> =
        reasons.into_iter().map(|(addresses, message)| format!("{addresses}: {message}")).collect();
    let kind = failures.first().map_or(FailureKind::Unavailable, |(_, failure)| failure.kind());
    let versions = failures
        .into_iter()
        .map(|(_, failure)| failure.supported_versions)
        .find(|versions| !versions.is_empty());
    let failure =
        Failure::new(kind, format!("no node answers as a member of a cluster ({})", reasons.join("; ")));
    Failure { supported_versions: versions.unwrap_or_default(), ..failure.with_retry_after_ms(1_000) }
}

/// Pending status requests.
type StatusRequests = FuturesUnordered<BoxFuture<'static, (Arc<Link>, Result<StatusResponse, Failure>)>>;

/// The next response; `None` after the last one or at the timeout.
async fn next_of(
    asked: &mut StatusRequests,
    until: Option<Instant>,
) -> Option<(Arc<Link>, Result<StatusResponse, Failure>)> {
    match until {
        None => asked.next().await,
        Some(until) => timeout_at(until, asked.next()).await.ok().flatten(),
    }
}

/// Reads late responses, and makes the client refuse all calls if one comes from another cluster.
async fn check_late_responses(
    cluster_conflict: Weak<OnceLock<Failure>>,
    mut asked: StatusRequests,
    first: Arc<Link>,
    known: StatusResponse,
) {
    while let Some((link, answered)) = asked.next().await {
        let Some(cluster_conflict) = cluster_conflict.upgrade() else { return };
        if let Ok(status) = answered
            && let Err(failure) = check_same(&first, &known, &link, &status)
        {
            // The first conflict is enough.
            cluster_conflict.get_or_init(|| failure);
            return;
        }
    }
}

/// The id of the node's cluster; empty if it belongs to none.
fn cluster_of(status: &StatusResponse) -> Bytes {
    status.node.as_ref().map(|node| node.cluster_id.clone()).unwrap_or_default()
}

/// Refuses two nodes of different clusters: the calls would be split between the clusters.
fn check_same(
    first: &Link,
    known: &StatusResponse,
    second: &Link,
    status: &StatusResponse,
) -> Result<(), Failure> {
    let clusters = [cluster_of(known), cluster_of(status)];
    if clusters.iter().any(Bytes::is_empty) || clusters[0] == clusters[1] {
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

fn check_version(link: &Link, status: StatusResponse) -> Result<StatusResponse, Failure> {
    if status.protocol_versions.is_empty() || status.protocol_versions.contains(&PROTOCOL_VERSION) {
        return Ok(status);
    }
    let text = format!("{} speaks other versions of the protocol than {PROTOCOL_VERSION}", link.address());
    let supported_versions = status.protocol_versions.iter().map(u32::to_string).collect();
    Err(Failure { supported_versions, ..Failure::new(FailureKind::Mismatch, text) })
}

/// Requests the status of a node, and marks the node as silent if it does not answer.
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
pub(super) async fn status_with_link(link: Arc<Link>) -> (Arc<Link>, Result<StatusResponse, Failure>) {
    let answered = status(&link).await;
    (link, answered)
}

/// Whether a request failed for lack of an answer. A refusal, such as of a token, is an answer.
pub(super) fn is_silence(failure: &Failure) -> bool {
    matches!(failure.kind(), FailureKind::TimedOut | FailureKind::Unavailable)
}

/// Requests the members from a node.
pub(super) async fn members(link: &Link) -> Result<MembersResponse, Failure> {
    match timeout(REQUEST_TIMEOUT, link.cluster().members(MembersRequest {})).await {
        Ok(answered) => Ok(answered?.into_inner()),
        Err(_) => Err(Failure::new(FailureKind::TimedOut, format!("{}: no answer in time", link.address()))),
    }
}

/// The failure for a node of another cluster. The next node may serve the call.
pub(super) fn foreign(link: &Link) -> Failure {
    let text = format!("{} belongs to another cluster now; connect again to use that one", link.address());
    Failure::new(FailureKind::Unavailable, text)
}

impl Inner {
    /// Checks that a node belongs to the cluster of this client, before a request that names no cluster.
    pub(super) async fn check_member(&self, link: &Arc<Link>) -> Result<(), Failure> {
        let theirs = cluster_of(&status(link).await?);
        let ours = self.known_nodes.cluster_id();
        if ours.is_empty() || theirs.is_empty() || ours == theirs { Ok(()) } else { Err(foreign(link)) }
    }

    /// Refuses the call if the given nodes belong to two clusters.
    pub(super) fn check_one_cluster(&self) -> Result<(), Failure> {
        match self.cluster_conflict.get() {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    /// Looks for the leader in the background, unless a search is already running.
    pub(super) fn search_leader(self: &Arc<Self>) {
        if self.is_searching.swap(true, Ordering::AcqRel) {
            return;
        }
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let mut asked: FuturesUnordered<_> =
                inner.known_nodes.links().into_iter().map(members_with_link).collect();
            while let Some((link, answered)) = asked.next().await {
                match answered {
                    Ok(members) if members.leader_id.is_none() => {}
                    Ok(members) => {
                        let is_our_cluster = inner.known_nodes.learn_members(&members);
                        if is_our_cluster {
                            break;
                        }
                        link.back_off();
                    }
                    Err(_) => link.back_off(),
                }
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

    fn node_of(cluster: &'static [u8]) -> StatusResponse {
        let node = NodeIdentity { cluster_id: Bytes::from_static(cluster), ..NodeIdentity::default() };
        StatusResponse { node: Some(node), ..StatusResponse::default() }
    }

    /// Regression: a first node that had lost its disk founded a new cluster, and clients with the addresses
    /// of all three nodes were split between the two clusters.
    #[tokio::test]
    async fn f23_nodes_of_two_clusters_are_refused_by_name() {
        let [a, b] = ["a:1", "b:1"].map(|address| Link::new(address, &Dialer::default()).unwrap());
        for (first, second) in [(&b"1"[..], &b"1"[..]), (b"", b"1"), (b"1", b"")] {
            check_same(&a, &node_of(first), &b, &node_of(second)).unwrap();
        }
        let failure = check_same(&a, &node_of(b"1"), &b, &node_of(b"2")).unwrap_err();
        assert!(failure.message.contains("a:1 and b:1 belong to two clusters"), "{failure}");
    }
}
