//! `Member`: the state that all etcd connections of a node share, and the node's messages to the other
//! members of its cluster.
//!
//! There is one kind of message. `Member::ask` sends a `Question`, and the other node's `Relay::answer`
//! returns an `Answer`. Every answer has the URL for etcd's clients, and says whether the node is full. A
//! question may also carry a query for the lessor.
//!
//! `Member::monitor_leader` runs in the background, and notes whether the cluster has a working leader.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_keyspace::Keyspace;
use pentad_protocol::{Failure, FailureKind};
use pentad_server::{Gateway, Guest, Relay};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::leases::{Lessor, Query, Remaining};

/// The name under which the server relays these messages between nodes.
const PROTOCOL: &str = "etcd";
/// How long another node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The pause between two checks of the leader.
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(500);
/// After this many failed checks in a row, the node has no leader. An election takes less time.
const FAILED_CHECKS_MAX: u32 = 7;

#[derive(Message)]
struct Question {
    /// `None` if the sender wants only the other fields of the answer.
    #[prost(message, optional, tag = "1")]
    leases: Option<Query>,
}

#[derive(Message)]
pub(crate) struct Answer {
    /// Where the node serves etcd's clients.
    #[prost(string, tag = "1")]
    client_url: String,
    /// The answer to the query; `None` if there was no query, or if the node is not the lessor.
    #[prost(message, optional, tag = "2")]
    pub(crate) leases: Option<Remaining>,
    /// Whether the node refuses puts for lack of space.
    #[prost(bool, tag = "3")]
    is_full: bool,
}

#[derive(Debug)]
pub(crate) struct Member {
    /// The protocol's access to its server.
    gateway: Gateway,
    /// A client with all rights, for the work of the node itself.
    pub(crate) trusted: Guest,
    /// The main keyspace, without token checks. A row must show its lease, and a delete must count rows, even
    /// for a client that may read neither. So each call checks the client's rights itself before it uses this
    /// field.
    pub(crate) keys: Arc<dyn Keyspace>,
    /// This node's queue of queries about leases.
    pub(crate) lessor: Lessor,
    /// False after `FAILED_CHECKS_MAX` checks of the leader have failed in a row.
    pub(crate) has_leader: watch::Sender<bool>,
    /// The client URL in the last answer of each other member; `None` for a member that does not serve etcd.
    client_urls: Mutex<HashMap<u32, Option<String>>>,
}

impl Member {
    /// The `Member` of the node. The first call creates it, and registers it as the receiver of relayed
    /// messages.
    pub(crate) fn of(gateway: &Gateway) -> Arc<Self> {
        gateway.receiver(PROTOCOL, || Self {
            gateway: gateway.clone(),
            trusted: gateway.trusted(),
            keys: gateway.trusted().keyspace(),
            lessor: Lessor::new(),
            has_leader: watch::Sender::new(true),
            client_urls: Mutex::default(),
        })
    }

    pub(crate) fn id(&self) -> u32 {
        let (node, _term) = self.trusted.node_and_term();
        node.node_id
    }

    pub(crate) fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.gateway.is_encrypted() { "https" } else { "http" })
    }

    /// The URL for the clients of a member; `None` if it does not serve etcd. `address` stands in for a
    /// member that has never answered.
    pub(crate) async fn client_url(&self, member: u32, address: &str) -> Option<String> {
        if member == self.id() {
            return Some(self.url(self.gateway.address()));
        }
        // `ask` stores the URL in `client_urls`. If it fails, the URL of an earlier answer remains.
        if let Err(failure) = self.ask(member, None).await {
            tracing::debug!(member, %failure, "cannot ask a member for its client URL");
        }
        let last_url = self.client_urls.lock().unwrap_or_else(PoisonError::into_inner).get(&member).cloned();
        // Without any URL, a health check of the cluster would skip the member that is down.
        last_url.unwrap_or_else(|| Some(self.url(address)))
    }

    /// Sends a question to another member, and remembers the client URL in its answer. Returns `None` if that
    /// member does not serve etcd.
    pub(crate) async fn ask(&self, member: u32, leases: Option<Query>) -> Result<Option<Answer>, Failure> {
        let asking = self.gateway.relay(member, PROTOCOL, Question { leases }.encode_to_vec().into());
        let timed_out = |_| Failure::new(FailureKind::TimedOut, format!("node {member} does not answer"));
        let encoded = timeout(ANSWER_MAX, asking).await.map_err(timed_out)??;
        let answer = encoded.map(Answer::decode).transpose().map_err(malformed)?;
        let url = answer.as_ref().map(|answer| answer.client_url.clone());
        self.client_urls.lock().unwrap_or_else(PoisonError::into_inner).insert(member, url);
        Ok(answer)
    }

    /// Whether a member refuses puts for lack of space. False if it does not answer.
    pub(crate) async fn is_full(&self, member: u32) -> bool {
        if member == self.id() {
            return self.trusted.is_full();
        }
        matches!(self.ask(member, None).await, Ok(Some(Answer { is_full: true, .. })))
    }

    /// Whether this node or its leader refuses puts for lack of space.
    pub(crate) async fn lacks_space(&self) -> bool {
        match self.trusted.status().leader_id {
            _ if self.trusted.is_full() => true,
            Some(leader) => self.is_full(leader).await,
            None => false,
        }
    }

    /// Keeps [`Self::has_leader`] current as long as the node runs.
    pub(crate) async fn monitor_leader(&self) {
        let mut failures = 0_u32;
        loop {
            failures = if self.gateway.check_leader().await.is_ok() { 0 } else { failures.saturating_add(1) };
            let has_leader = failures < FAILED_CHECKS_MAX;
            // Subscribers wake only if the value changes. The lessor takes each change for an outage.
            self.has_leader.send_if_modified(|published| {
                let has_changed = *published != has_leader;
                *published = has_leader;
                has_changed
            });
            // Without a leader, the node checks more often, so that it soon notices a new leader.
            sleep(if has_leader { LEADER_CHECK_EVERY } else { LEADER_CHECK_EVERY / 5 }).await;
        }
    }
}

impl Relay for Member {
    fn answer(self: Arc<Self>, message: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        Box::pin(async move {
            let leases = match Question::decode(message).map_err(malformed)?.leases {
                Some(query) => self.lessor.answer(query).await,
                None => None,
            };
            let client_url = self.url(self.gateway.address());
            Ok(Answer { client_url, leases, is_full: self.trusted.is_full() }.encode_to_vec().into())
        })
    }
}

fn malformed(error: prost::DecodeError) -> Failure {
    Failure::invalid(format!("a message between etcd servers is malformed: {error}"))
}
