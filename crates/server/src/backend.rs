//! `Backend`: the data behind a server, and the other servers that share it.
//!
//! The server checks rights, limits calls and answers all reads. The backend decides when a read may begin, and how a
//! write becomes durable. The defaults suit a store with one copy.

use std::any::Any;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use pentad_keyspace::files::{BackupFiles, Files, SizeReport};
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Backup, Batch, Consistency, Info, Keyspace, Lookup, Outcome, Turn, async_trait, wait,
};
use pentad_protocol::security::TOKENS;
use pentad_protocol::wire::complete::{self as wire, Role, call, reply};
use tonic::body::Body;

use crate::error::{Failure, FailureKind, Result, failure_of, no_cluster, no_namespace, timed_out};
use crate::host::blocking;
use crate::peers::VERSIONS;
use crate::telemetry::Exposition;

/// The maximum duration of a call that names no timeout.
pub const CALL_MAX: Duration = Duration::from_secs(10);
/// The longest timeout that a call can name. It limits how long a call can hold resources.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Identifies an open store that another can replace, as a snapshot from the leader does.
pub type Generation = Option<Arc<dyn Any + Send + Sync>>;
/// The members, and in the same order the status of each that answers.
pub type Members = (wire::MembersResponse, Vec<Option<wire::StatusResponse>>);

/// A keyspace for eventual reads.
#[derive(Clone, Debug)]
pub struct Source {
    pub keyspace: Arc<dyn Keyspace>,
    pub generation: Generation,
}

impl From<Arc<dyn Keyspace>> for Source {
    fn from(keyspace: Arc<dyn Keyspace>) -> Self {
        Self { keyspace, generation: None }
    }
}

impl Source {
    pub fn files(&self) -> Result<&dyn Files> {
        let text = "this call needs the files of a store, but the server serves a bucket; give `backup` and `verify` \
                    the URL of the bucket";
        self.keyspace.files().ok_or_else(|| Failure::invalid(text))
    }

    /// A backup whose files are those of the store. Compactions wait until it is dropped.
    pub async fn lend_backup(self) -> Result<Arc<dyn BackupFiles>> {
        blocking(move || self.files()?.lend_backup()).await.map_err(failure_of)
    }

    pub(crate) async fn namespace(self, name: &str, consistency: Consistency) -> Result<Self> {
        let found = self.keyspace.find_namespace(name, consistency).await.map_err(failure_of)?;
        Ok(Self { keyspace: found.ok_or_else(|| no_namespace(name))?, ..self })
    }
}

/// The place of the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    Cluster,
    /// A directory, with its path.
    Directory(String),
    /// A bucket, with its URL.
    Bucket(String),
}

/// The needs of a read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Read<'r> {
    pub namespace: &'r str,
    pub consistency: Consistency,
    /// The key, if the read has only one.
    pub key: Option<&'r [u8]>,
    /// The time limit of a caller on the threads of the server. `None` for a caller that may have no runtime.
    pub limit: Option<Duration>,
}

/// The writer of a store in this process.
#[async_trait]
pub trait LocalWriter: Send + Sync + 'static {
    /// The main keyspace.
    fn keyspace(&self) -> &Arc<dyn Keyspace>;

    /// Takes a turn as [`Keyspace::claim`] does. Its id is that of the store.
    async fn claim(self: Arc<Self>, claim: &Claim) -> Option<(Turn, bool)>;

    /// Whether a client has the lock of an exclusive transaction.
    fn has_locks(&self) -> bool;

    /// Commits a batch durably; nobody repeats it. Returns the last commit too, if the batch asks for the tail.
    /// An impatient batch does not wait for a long lock.
    async fn commit_batch(&self, batch: Batch) -> pentad_keyspace::Result<(Outcome, u64)>;
}

#[async_trait]
pub trait Backend: Send + Sync + 'static {
    fn identity(&self) -> wire::NodeIdentity;

    /// The main keyspace as it is now. It may lag behind.
    fn current(&self) -> Result<Source>;

    /// A namespace whose eventual reads now satisfy the consistency of `read`.
    async fn source(&self, read: Read<'_>) -> Result<Source>;

    /// Executes a write, a prune or the request for a turn.
    async fn write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind>;

    /// The writer, if the store is in this process for as long as the server runs. Callers in this process then
    /// commit to it without a message.
    fn local_writer(&self) -> Option<&Arc<dyn LocalWriter>> {
        None
    }

    /// The last commit that this server has, also after it has stopped.
    fn sequence(&self) -> u64;

    fn status(&self) -> wire::StatusResponse;

    /// The node and the term of the status, which a backend may find more cheaply.
    fn node_and_term(&self) -> (wire::NodeIdentity, u64) {
        let status = self.status();
        (status.node.unwrap_or_default(), status.term)
    }

    async fn members(&self) -> Result<Members>;

    /// Whether views and watches reach older commits than the newest.
    fn has_history(&self) -> bool;

    /// Whether an eventual read now sees every acknowledged write.
    fn is_current(&self) -> bool {
        false
    }

    fn is_replaced(&self, _generation: &Generation) -> Result<bool> {
        Ok(false)
    }

    /// The offset of an entry, equal on all members.
    fn offset(&self, info: &Info) -> Result<u64> {
        Ok(info.offset)
    }

    /// The time of the store, in nanoseconds since 1970.
    fn time(&self) -> Result<u64> {
        let keyspace = self.current()?.keyspace;
        match keyspace.files() {
            Some(files) => Ok(files.time()),
            None => Ok(wait(keyspace.view(At::Now(Consistency::Eventual))).map_err(failure_of)?.time()),
        }
    }

    /// The time by which tokens expire.
    fn token_time(&self) -> Result<u64> {
        self.time()
    }

    /// The record of a token. Every call asks for it.
    fn token(&self, id: &str) -> Result<Option<Bytes>> {
        let main = self.current()?.keyspace;
        let Some(tokens) = wait(main.find_namespace(TOKENS, Consistency::Eventual)).map_err(failure_of)?
        else {
            return Ok(None);
        };
        wait(tokens.get(Lookup::Key(id.as_bytes()), Consistency::Eventual)).map_err(failure_of)
    }

    /// Waits until this server knows every acknowledged commit, tokens included.
    async fn refresh(&self, limit: Duration) -> Result<()> {
        self.source(Read { limit: Some(limit), ..Read::default() }).await.map(drop)
    }

    /// Fails on a server that will get no further commits.
    fn check_member(&self) -> Result<()> {
        Ok(())
    }

    /// Fails if only a restart helps.
    fn check_live(&self) -> Result<()> {
        Ok(())
    }

    /// Whether clients should send their calls here.
    fn is_serving(&self) -> bool {
        self.current().is_ok()
    }

    /// Fails if the leader of a cluster commits nothing.
    async fn check_leader(&self) -> Result<()> {
        Ok(())
    }

    /// Waits until the server takes calls.
    async fn ready(&self) {}

    /// The id and the address of each member.
    fn addresses(&self) -> Result<Vec<(u32, String)>> {
        Ok(Vec::new())
    }

    fn metrics(&self, out: &mut Exposition);

    fn place(&self) -> Place {
        Place::Cluster
    }

    /// Whether this server refuses puts for lack of space.
    fn is_full(&self) -> bool {
        false
    }

    /// The size at its last measurement; `None` without a store or a size bound.
    fn size(&self) -> Option<SizeReport> {
        self.current().ok()?.keyspace.files()?.size()
    }

    /// The bytes of the unfinished uploads. Only a backend with a size bound needs to know them.
    async fn upload_bytes(&self) -> Result<u64> {
        Ok(0)
    }

    /// The free bytes below which the server refuses puts.
    fn reserved_bytes(&self) -> Option<u64> {
        None
    }

    /// The files of a backup that has every acknowledged write.
    async fn backup(&self) -> Result<Arc<dyn BackupFiles>> {
        self.current()?.lend_backup().await
    }

    /// The files for one round of the continuous backup `name`, which has the log up to the segment `copied`.
    async fn backup_round(&self, name: &str, copied: u64) -> Result<Arc<dyn BackupFiles>> {
        self.current()?.files()?.hold_log(name, copied);
        self.backup().await
    }

    /// The ids that the cluster had before its recoveries.
    fn former_ids(&self) -> Result<Vec<Bytes>> {
        Ok(Vec::new())
    }

    fn take_backup(self: Arc<Self>, to: &Path) -> Result<Backup> {
        self.current()?.keyspace.take_backup(to).map_err(failure_of)
    }

    /// Releases the files that a requested compaction has replaced.
    async fn after_compaction(&self) -> Result<()> {
        Ok(())
    }

    /// Answers the service `Peer`, and the methods of `Cluster` that change something.
    async fn grpc(self: Arc<Self>, _request: Request<Body>) -> Response<Body> {
        tonic::Status::from(no_cluster()).into_http()
    }

    /// Hands the work of this server to the others, and [begins to close](crate::host::Host::begin_closing).
    async fn stop(&self, limit: Duration);
}

/// Passes the kind and the time limit of a call to `execute`, and numbers the reply.
pub async fn reply_to<F: Future<Output = Result<reply::Kind>>>(
    call: wire::Call,
    execute: impl FnOnce(call::Kind, Duration) -> F,
) -> wire::Reply {
    let limit = match call.timeout_ms {
        0 => CALL_MAX,
        ms => Duration::from_millis(ms.into()).min(TIMEOUT_MAX),
    };
    let unknown = "the call is of a kind that this node does not know; is the client newer?";
    let answer = match call.kind {
        Some(kind) => execute(kind, limit).await,
        None => Err(Failure::new(FailureKind::Unsupported, unknown)),
    };
    wire::Reply { number: call.number, kind: Some(answer.unwrap_or_else(reply::Kind::Failure)) }
}

/// Ends a read after `limit`.
pub(crate) async fn within<T>(limit: Option<Duration>, read: impl Future<Output = Result<T>>) -> Result<T> {
    match limit {
        Some(limit) => Box::pin(tokio::time::timeout(limit, read)).await.map_err(|_| timed_out(false))?,
        None => read.await,
    }
}

/// The offset after the commit `last`, without any keys and values. Tokens that do not cover all keys get these
/// offsets, which reveal no more than a sequence does.
pub fn offset_of_commits(last: u64) -> u64 {
    last.saturating_mul(16)
}

/// The status of a server that has no data yet.
pub fn empty_status(me: wire::NodeIdentity) -> wire::StatusResponse {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let protocol_versions = VERSIONS.to_vec();
    wire::StatusResponse { node: Some(me), version, protocol_versions, ..Default::default() }
}

/// The status of a server without a Raft log. Sequences take the place of log indexes.
pub(crate) fn plain_status(
    backend: &dyn Backend,
    role: Role,
    leader: Option<wire::LeaderHint>,
) -> wire::StatusResponse {
    let sequence = backend.sequence();
    wire::StatusResponse {
        role: role.into(),
        leader_id: leader.as_ref().map(|leader| leader.id),
        leader_address: leader.map(|leader| leader.address).unwrap_or_default(),
        last_log_index: Some(sequence),
        committed_index: Some(sequence),
        applied_index: Some(sequence),
        applied_sequence: sequence,
        is_member: true,
        serves_bucket: !backend.has_history(),
        ..empty_status(backend.identity())
    }
}

/// The members of a group of servers without a Raft log. `statuses` has the answer of each member, in order.
pub(crate) fn plain_members(
    cluster_id: Bytes,
    mut members: Vec<wire::Member>,
    statuses: Vec<Option<wire::StatusResponse>>,
) -> Members {
    let mut health = Vec::new();
    for (member, status) in members.iter_mut().zip(&statuses) {
        member.reachable = status.is_some();
        member.applied_index = status.as_ref().and_then(|status| status.applied_index);
        let version = status.as_ref().map(|it| it.version.clone()).unwrap_or_default();
        health.push(wire::MemberHealth { id: member.id, version, ..Default::default() });
    }
    let writer = statuses.iter().flatten().find(|status| status.role() == Role::Leader);
    let why_not = writer
        .map_or("no server is the writer of the bucket at the moment", |it| &it.puts_refused)
        .to_owned();
    let writability =
        Some(wire::Writability { is_writable: why_not.is_empty(), why_not, ..Default::default() });
    let leader_id = members.iter().find(|member| member.role() == Role::Leader).map(|leader| leader.id);
    (wire::MembersResponse { members, leader_id, cluster_id, writability, health }, statuses)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a client could make the node hold a call for 49 days.
    #[test]
    fn f24_no_call_lasts_longer_than_the_node_lets_it() {
        for (timeout_ms, wanted) in [
            (0, CALL_MAX),
            (150, Duration::from_millis(150)),
            (60_000, Duration::from_secs(60)),
            (u32::MAX, TIMEOUT_MAX),
        ] {
            let kind = Some(call::Kind::Get(Default::default()));
            let mut given = None;
            wait(reply_to(wire::Call { number: 0, timeout_ms, kind }, |_, limit| {
                given = Some(limit);
                async { Err(timed_out(false)) }
            }));
            assert_eq!(given, Some(wanted));
        }
    }
}
