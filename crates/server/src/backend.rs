//! `Backend`: the data behind a server, and the other servers that share it.
//!
//! The server checks rights, limits calls and answers all reads. The backend decides when a read may begin,
//! and how a write becomes durable:
//!
//! - For a read, the server calls [`Backend::source`]. The backend waits until its copy of the store is
//!   recent enough, and returns it as a [`Source`]. The server then reads that copy with eventual
//!   consistency.
//! - For a write, the server passes the call to [`Backend::write`]. If the backend has a [`LocalWriter`],
//!   callers in the server's process commit to that writer instead.
//!
//! There are three backends: for a directory, for a bucket, and for a node of a Raft cluster. Most default
//! methods suit a store with one copy. The functions after the trait are shared by the backends and the
//! server.
//!
//! An *offset* is a position in the log, in bytes.
//!
//! Several methods tell the health of a server:
//!
//! | method | question |
//! | --- | --- |
//! | `check_live` | Does the server work without a restart? |
//! | `check_member` | Will it get further commits? |
//! | `check_leader` | Does its leader commit? |
//! | `is_serving` | Should clients send their calls here? |
//! | `is_current` | Does its copy have every acknowledged write? |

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
use pentad_protocol::wire::{self, Role, call, reply};
use tonic::body::Body;

use crate::error::{Failure, FailureKind, Result, failure_of, no_cluster, no_namespace, timed_out};
use crate::host::blocking;
use crate::peers::VERSIONS;
use crate::telemetry::Exposition;

/// The maximum duration of a call that names no timeout.
pub const CALL_MAX: Duration = Duration::from_secs(10);
/// The longest timeout that a call can name. It limits how long a call can hold resources.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The amount by which each commit advances the offset, apart from its keys and values.
const COMMIT_OVERHEAD_BYTES: u64 = 16;

/// Identifies one open store of a node. A Raft snapshot from the leader replaces that store, and so begins a
/// new generation; see [`Backend::is_replaced`]. `None` for a backend that has no such snapshots.
pub type Generation = Option<Arc<dyn Any + Send + Sync>>;
/// The list of members, and their statuses in the same order. A member that does not answer has `None`.
pub type Members = (wire::MembersResponse, Vec<Option<wire::StatusResponse>>);

/// This server's copy of one namespace, ready for eventual reads.
#[derive(Clone, Debug)]
pub struct Source {
    pub keyspace: Arc<dyn Keyspace>,
    /// The open store to which `keyspace` belongs.
    pub generation: Generation,
}

impl From<Arc<dyn Keyspace>> for Source {
    fn from(keyspace: Arc<dyn Keyspace>) -> Self {
        Self { keyspace, generation: None }
    }
}

impl Source {
    /// The files of the store. Fails for a bucket, which has none.
    pub fn files(&self) -> Result<&dyn Files> {
        let text = "this call needs the files of a store, but the server serves a bucket; give `backup` and `verify` \
                    the URL of the bucket";
        self.keyspace.files().ok_or_else(|| Failure::invalid(text))
    }

    /// A backup that reads the store's own files, without a copy. Compactions wait until it is dropped.
    pub async fn lend_backup(self) -> Result<Arc<dyn BackupFiles>> {
        blocking(move || self.files()?.lend_backup()).await.map_err(failure_of)
    }

    /// The namespace `name` of the same store. Fails with `KeyNotFound` if there is no such namespace.
    pub(crate) async fn namespace(self, name: &str, consistency: Consistency) -> Result<Self> {
        let found = self.keyspace.find_namespace(name, consistency).await.map_err(failure_of)?;
        Ok(Self { keyspace: found.ok_or_else(|| no_namespace(name))?, ..self })
    }
}

/// Where the data of a server lives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A Raft cluster, of which this server is a node.
    Cluster,
    /// A directory, with its path.
    Directory(String),
    /// A bucket, with its URL.
    Bucket(String),
}

/// Describes a read to [`Backend::source`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Read<'r> {
    /// The namespace; empty for the main keyspace.
    pub namespace: &'r str,
    pub consistency: Consistency,
    /// The key, if the read has only one. The backend then need not wait for commits of other keys.
    pub key: Option<&'r [u8]>,
    /// The time limit of a caller on the threads of the server. A caller that may have no Tokio runtime
    /// passes `None`, because the timer needs a runtime.
    pub limit: Option<Duration>,
}

/// The writer of a store in this process. It takes batches as they are, without a message of the wire
/// protocol.
#[async_trait]
pub trait LocalWriter: Send + Sync + 'static {
    /// The main keyspace.
    fn keyspace(&self) -> &Arc<dyn Keyspace>;

    /// Waits for a turn, as [`Keyspace::claim`] does: other writes of the claimed keys then wait for the
    /// caller's commit. The turn has the id that the store gave it. The flag says whether the turn is a lock.
    async fn claim(self: Arc<Self>, claim: &Claim) -> Option<(Turn, bool)>;

    /// Whether a client has the lock of an exclusive transaction.
    fn has_locks(&self) -> bool;

    /// Commits a batch durably. The batch needs no request id, because nobody repeats it. If the batch has
    /// `is_impatient` set, a long lock fails it instead of holding it back.
    ///
    /// The number beside the outcome is the sequence of the last commit if the batch asks for the
    /// [`tail`](Batch::tail), and 0 otherwise.
    async fn commit_batch(&self, batch: Batch) -> pentad_keyspace::Result<(Outcome, u64)>;
}

/// The data behind a server. The documentation of this module describes the paths of a read and of a write.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The ids and the address of this server.
    fn identity(&self) -> wire::NodeIdentity;

    /// The main keyspace as this server has it now. It may lack acknowledged writes.
    fn current(&self) -> Result<Source>;

    /// Waits until eventual reads of this server's copy satisfy the consistency of `read`, and returns the
    /// namespace of `read`.
    async fn source(&self, read: Read<'_>) -> Result<Source>;

    /// Executes a write, a prune or the request for a turn.
    async fn write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind>;

    /// The writer, if the store is in this process for as long as the server runs. Callers in this process
    /// then commit to it without a message.
    fn local_writer(&self) -> Option<&Arc<dyn LocalWriter>> {
        None
    }

    /// The last commit that this server has, also after it has stopped.
    fn sequence(&self) -> u64;

    /// This server's view of itself and of its cluster.
    fn status(&self) -> wire::StatusResponse;

    /// The identity and the Raft term from [`Backend::status`]. A backend overrides this if it can find them
    /// more cheaply.
    fn node_and_term(&self) -> (wire::NodeIdentity, u64) {
        let status = self.status();
        (status.node.unwrap_or_default(), status.term)
    }

    /// Lists the members, and asks each of them for its status.
    async fn members(&self) -> Result<Members>;

    /// Whether views and watches reach older commits than the newest. Only a bucket has no history, so the
    /// server also uses this to recognise a bucket.
    fn has_history(&self) -> bool;

    /// Whether an eventual read now sees every acknowledged write.
    fn is_current(&self) -> bool {
        false
    }

    /// Whether a Raft snapshot has replaced the store of a [`Source`] with this generation.
    fn is_replaced(&self, _generation: &Generation) -> Result<bool> {
        Ok(false)
    }

    /// The offset that clients see for an entry. It is equal on all members, even if their logs differ. The
    /// default is the entry's own offset, which suits a store with one log.
    fn offset(&self, info: &Info) -> Result<u64> {
        Ok(info.offset)
    }

    /// The time of the store, in nanoseconds since 1970.
    fn time(&self) -> Result<u64> {
        let keyspace = self.current()?.keyspace;
        if let Some(files) = keyspace.files() {
            return Ok(files.time());
        }
        let view = wait(keyspace.view(At::Now(Consistency::Eventual))).map_err(failure_of)?;
        Ok(view.time())
    }

    /// The time against which the expiry of a token is checked, in nanoseconds since 1970.
    fn token_time(&self) -> Result<u64> {
        self.time()
    }

    /// The encoded record of the token `id`. The server asks for it at every call, so this must be fast.
    fn token(&self, id: &str) -> Result<Option<Bytes>> {
        let main = self.current()?.keyspace;
        let tokens = wait(main.find_namespace(TOKENS, Consistency::Eventual)).map_err(failure_of)?;
        let Some(tokens) = tokens else { return Ok(None) };
        wait(tokens.get(Lookup::Key(id.as_bytes()), Consistency::Eventual)).map_err(failure_of)
    }

    /// Waits until this server knows every acknowledged commit, tokens included.
    async fn refresh(&self, limit: Duration) -> Result<()> {
        // The default consistency is linearizable.
        self.source(Read { limit: Some(limit), ..Read::default() }).await.map(drop)
    }

    /// Fails on a server that will get no further commits, such as a node that was removed from its cluster.
    fn check_member(&self) -> Result<()> {
        Ok(())
    }

    /// Fails if the server is so broken that only a restart helps.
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

    /// Adds the metrics of the backend to the page for Prometheus.
    fn metrics(&self, out: &mut Exposition);

    /// Where the data lives.
    fn place(&self) -> Place {
        Place::Cluster
    }

    /// Whether this server refuses puts for lack of space.
    fn is_full(&self) -> bool {
        false
    }

    /// The size of the store at its last measurement; `None` without a store or a size bound.
    fn size(&self) -> Option<SizeReport> {
        self.current().ok()?.keyspace.files()?.size()
    }

    /// The bytes of the unfinished uploads. Only a backend with a size bound needs to know them.
    async fn upload_bytes(&self) -> Result<u64> {
        Ok(0)
    }

    /// The free bytes on the disk below which the server refuses puts; `None` if the backend names none.
    fn reserved_bytes(&self) -> Option<u64> {
        None
    }

    /// The files of a backup that has every acknowledged write.
    async fn backup(&self) -> Result<Arc<dyn BackupFiles>> {
        self.current()?.lend_backup().await
    }

    /// The files for one round of the continuous backup `name`. That backup has copied the log up to the
    /// segment `copied`, so the store keeps its log from that segment on.
    async fn backup_round(&self, name: &str, copied: u64) -> Result<Arc<dyn BackupFiles>> {
        self.current()?.files()?.hold_log(name, copied);
        self.backup().await
    }

    /// The ids that the cluster had before its recoveries.
    fn former_ids(&self) -> Result<Vec<Bytes>> {
        Ok(Vec::new())
    }

    /// Writes a backup to the path `to` on this machine, and blocks meanwhile.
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

/// Runs `execute` with the kind and the time limit of `call`. Wraps its result or its failure in a reply that
/// has the number of the call.
pub async fn reply_to<F: Future<Output = Result<reply::Kind>>>(
    call: wire::Call,
    execute: impl FnOnce(call::Kind, Duration) -> F,
) -> wire::Reply {
    let limit = match call.timeout_ms {
        0 => CALL_MAX,
        ms => Duration::from_millis(ms.into()).min(TIMEOUT_MAX),
    };
    let unknown_kind = "the call is of a kind that this node does not know; is the client newer?";
    let answer = match call.kind {
        Some(kind) => execute(kind, limit).await,
        None => Err(Failure::new(FailureKind::Unsupported, unknown_kind)),
    };
    wire::Reply { number: call.number, kind: Some(answer.unwrap_or_else(reply::Kind::Failure)) }
}

/// Awaits `read`, and fails with `TimedOut` after `limit`. Without a limit, this needs no Tokio runtime.
pub(crate) async fn within<T>(limit: Option<Duration>, read: impl Future<Output = Result<T>>) -> Result<T> {
    // A read changes nothing, so its outcome is known even after a timeout.
    match limit {
        Some(limit) => Box::pin(tokio::time::timeout(limit, read)).await.map_err(|_| timed_out())?,
        None => read.await,
    }
}

/// The offset that the log would have after the commit `last`, if no commit had any keys or values.
///
/// A real offset reveals how much other clients have written. A token that does not cover all keys therefore
/// gets these offsets, which reveal no more than a sequence does.
pub fn offset_of_commits(last: u64) -> u64 {
    last.saturating_mul(COMMIT_OVERHEAD_BYTES)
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

/// Completes the list of members for servers without a Raft log. `statuses` has the answer of each member, in
/// the order of `members`.
pub(crate) fn plain_members(
    cluster_id: Bytes,
    mut members: Vec<wire::Member>,
    statuses: Vec<Option<wire::StatusResponse>>,
) -> Members {
    let mut health = Vec::new();
    for (member, status) in members.iter_mut().zip(&statuses) {
        member.reachable = status.is_some();
        member.applied_index = status.as_ref().and_then(|status| status.applied_index);
        let version = status.as_ref().map(|status| status.version.clone()).unwrap_or_default();
        health.push(wire::MemberHealth { id: member.id, version, ..Default::default() });
    }
    let writability = Some(writability_of(&statuses));
    let leader_id = members.iter().find(|member| member.role() == Role::Leader).map(|leader| leader.id);
    (wire::MembersResponse { members, leader_id, cluster_id, writability, health }, statuses)
}

/// The store is writable if a member reports itself as the leader, and gives no reason to refuse puts.
fn writability_of(statuses: &[Option<wire::StatusResponse>]) -> wire::Writability {
    let writer = statuses.iter().flatten().find(|status| status.role() == Role::Leader);
    let why_not = match writer {
        Some(writer) => writer.puts_refused.clone(),
        None => "no server is the writer of the bucket at the moment".to_owned(),
    };
    wire::Writability { is_writable: why_not.is_empty(), why_not, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a client could make the node hold a call for 49 days.
    #[test]
    fn f24_no_call_lasts_longer_than_the_node_lets_it() {
        for (timeout_ms, expected_limit) in [
            (0, CALL_MAX),
            (150, Duration::from_millis(150)),
            (60_000, Duration::from_secs(60)),
            (u32::MAX, TIMEOUT_MAX),
        ] {
            let kind = Some(call::Kind::Get(Default::default()));
            let mut passed_limit = None;
            wait(reply_to(wire::Call { number: 0, timeout_ms, kind }, |_, limit| {
                passed_limit = Some(limit);
                async { Err(timed_out()) }
            }));
            assert_eq!(passed_limit, Some(expected_limit));
        }
    }
}
