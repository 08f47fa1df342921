//! The state of a connection: authenticates requests, and builds the header of every response.

use std::sync::Arc;

use pentad_cluster_backend::{Gateway, Guest};
use pentad_keyspace::Keyspace;
use tonic::{Request, Status};

use crate::wire::ResponseHeader;

/// The metadata in which etcd clients send their token.
const TOKEN: &str = "token";

/// The shared state of the services of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) gateway: Gateway,
    /// Access to the keys without token checks: a row shows its lease, and a delete counts rows, also for a
    /// client that may read neither. A request passes `permission` before it uses them.
    pub(crate) unchecked: Arc<dyn Keyspace>,
}

impl Session {
    /// The authenticated client of a request.
    pub(crate) async fn caller<T>(&self, request: &Request<T>) -> Result<Guest, Status> {
        let token = request.metadata().get(TOKEN).and_then(|token| token.to_str().ok());
        let admitted = self.gateway.admit(token).await;
        admitted.map_err(|failure| {
            tracing::debug!(%failure, "an etcd client failed to authenticate");
            match token {
                Some(_) => Status::unauthenticated("etcdserver: invalid auth token"),
                None => Status::invalid_argument("etcdserver: user name is empty"),
            }
        })
    }
}

/// The header of an answer as of a revision.
pub(crate) fn header(caller: &Guest, revision: i64) -> Option<ResponseHeader> {
    let status = caller.status();
    let node = status.node.unwrap_or_default();
    let cluster_id = node.cluster_id.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
    Some(ResponseHeader { cluster_id, member_id: node.node_id.into(), revision, raft_term: status.term })
}

/// The header of an answer about the newest revision that this node has.
pub(crate) fn header_now(caller: &Guest) -> Option<ResponseHeader> {
    header(caller, revision(caller.status().applied_sequence))
}

/// The revision of a commit. An empty store is at revision 1.
pub(crate) fn revision(sequence: u64) -> i64 {
    i64::try_from(sequence.saturating_add(1)).unwrap_or(i64::MAX)
}

/// The commit of a revision above 0.
pub(crate) fn sequence(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0).saturating_sub(1)
}
