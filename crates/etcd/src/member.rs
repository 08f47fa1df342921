//! The state that all etcd connections of a node share, and its messages to the other nodes.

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

const PROTOCOL: &str = "etcd";
/// How long another node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(500);
/// After this many failed checks in a row, the node has no leader. An election takes less time.
const FAILED_CHECKS_MAX: u32 = 7;

#[derive(Message)]
struct Question {
    #[prost(message, optional, tag = "1")]
    leases: Option<Query>,
}

#[derive(Message)]
pub(crate) struct Answer {
    #[prost(string, tag = "1")]
    client_url: String,
    /// `None` unless the node is the lessor.
    #[prost(message, optional, tag = "2")]
    pub(crate) leases: Option<Remaining>,
    /// Whether the node refuses puts for lack of space.
    #[prost(bool, tag = "3")]
    is_full: bool,
}

#[derive(Debug)]
pub(crate) struct Member {
    gateway: Gateway,
    pub(crate) trusted: Guest,
    /// Access to the keys without token checks: a row shows its lease, and a delete counts rows, also for a
    /// client that may read neither. Each call checks its request before it uses them.
    pub(crate) keys: Arc<dyn Keyspace>,
    pub(crate) lessor: Lessor,
    pub(crate) has_leader: watch::Sender<bool>,
    /// The last answers of the other members; `None` for one that does not serve etcd.
    client_urls: Mutex<HashMap<u32, Option<String>>>,
}

impl Member {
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

    /// The URL for the clients of a member; `None` if it does not serve etcd.
    pub(crate) async fn client_url(&self, member: u32, address: &str) -> Option<String> {
        if member == self.id() {
            return Some(self.url(self.gateway.address()));
        }
        if let Err(failure) = self.ask(member, None).await {
            tracing::debug!(member, %failure, "cannot ask a member for its client URL");
        }
        let known = self.client_urls.lock().unwrap_or_else(PoisonError::into_inner).get(&member).cloned();
        // Without any URL, a health check of the cluster would skip the member that is down.
        known.unwrap_or_else(|| Some(self.url(address)))
    }

    /// The answer of another member; `None` if it does not serve etcd, or has version 0.1.0.
    pub(crate) async fn ask(&self, member: u32, leases: Option<Query>) -> Result<Option<Answer>, Failure> {
        let asking = self.gateway.relay(member, PROTOCOL, Question { leases }.encode_to_vec().into());
        let late = |_| Failure::new(FailureKind::TimedOut, format!("node {member} does not answer"));
        let answer = timeout(ANSWER_MAX, asking).await.map_err(late)??;
        let answer = answer.map(Answer::decode).transpose().map_err(malformed)?;
        let url = answer.as_ref().map(|answer| answer.client_url.clone());
        self.client_urls.lock().unwrap_or_else(PoisonError::into_inner).insert(member, url);
        Ok(answer)
    }

    /// Whether a member refuses puts for lack of space. False if it does not answer.
    pub(crate) async fn is_full(&self, member: u32) -> bool {
        if member == self.id() {
            return self.trusted.is_full();
        }
        self.ask(member, None).await.is_ok_and(|answer| answer.is_some_and(|answer| answer.is_full))
    }

    /// Whether this node or its leader refuses puts for lack of space.
    pub(crate) async fn lacks_space(&self) -> bool {
        match self.trusted.complete_status().leader_id {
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
            self.has_leader.send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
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
