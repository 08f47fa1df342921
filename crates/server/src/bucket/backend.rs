//! `Backend` for the servers that share a bucket, and the start of such a server.
//!
//! All servers read the bucket themselves, but only one of them writes. The protocol reports them with the
//! roles of Raft:
//!
//! | server | role | a write that it receives |
//! | --- | --- | --- |
//! | the writer | leader | is committed here |
//! | a standby | follower | is forwarded to the writer |
//! | a read-only server | learner | is refused |
//!
//! During a takeover, a standby repeats the write until a writer answers or the time is up. The module
//! `takeover` chooses the writer.
//!
//! A request id lets the writer apply a repeated write once. Each server keeps the records of the tokens in
//! memory, and `reload` reads them again. `self.leader()` is the writer according to the list of members, and
//! may be outdated. `self.writer()` is present only if this server is the writer and has its lease.
//!
//! Invariants: only the writer commits. A standby forwards a write, and repeats it only under its request id.
//! A read-only server refuses writes, and names the writer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::join_all;
use pentad_keyspace::{Consistency, ErrorKind, Holder, Keyspace, SharedBucket, async_trait, wait};
use pentad_protocol::security::TOKENS;
use pentad_protocol::wire::cluster_client::ClusterClient;
use pentad_protocol::wire::{self, Role, call, operation::Kind, reply};
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;

use super::store::BucketServer;
use super::takeover;
use crate::backend::{Backend, Members, Place, Read, Source, plain_members, plain_status, reply_to, within};
use crate::error::{
    Failure, FailureKind, Result, failure, failure_of, no_cluster, stopped, timed_out, write_timed_out,
};
use crate::grpc::unary;
use crate::host::{Host, random_id};
use crate::peers::{AGAIN as RETRY_DELAY, STATUS_MAX, forward};
use crate::telemetry::Exposition;

/// How often a server tries to create a store that another program is creating. An attempt takes about a second.
const CREATION_ATTEMPTS_MAX: u32 = 30;

/// The part that a server of a bucket may take.
///
/// # Limits of a served bucket
///
/// - A count downloads its range, page by page.
/// - Views, scans and uploads end with their server; repeat them. Pages of `one_view` fail after any commit.
/// - A resumed watch does not notice that its namespace was dropped and created again during the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketRole {
    /// It is the writer, or stands by until the writer stops. It creates a missing store.
    Writer,
    /// It only reads.
    Reader,
}

/// Opens the store as a reader, and starts the task that follows the writer or takes its place.
pub(crate) fn start(
    host: Arc<Host>,
    address: String,
    bucket: Arc<dyn SharedBucket>,
    role: BucketRole,
) -> pentad_keyspace::Result<Arc<dyn Backend>> {
    if address.is_empty() {
        return Err(Failure::invalid("the server of a bucket needs an address to listen on").into());
    }
    let reader = open_reader_or_create(&*bucket, role)?;
    let claim = bucket.newest_claim()?;
    if let Holder::Server { address: writer_address, .. } = &claim.holder
        && *writer_address != address
    {
        let check = check_writer(Arc::clone(&host), writer_address.clone());
        wait(host.run(check)).ok_or_else(stopped)??;
    }
    let me = wire::NodeIdentity {
        cluster_id: claim.cluster_id.clone(),
        group_id: 0,
        // A server stores nothing, so it derives its id from its address. The id 0 means "no cluster".
        node_id: crc32fast::hash(address.as_bytes()).max(1),
        store_id: random_id()?,
        incarnation: random_id()?,
        address,
    };
    let is_read_only = role == BucketRole::Reader;
    let server = Arc::new(BucketServer::new(host, me, bucket, reader.place(), is_read_only)?);
    server.serve_as_reader(reader);
    // The tokens must be in memory before the first client arrives.
    wait(server.reload(Consistency::Eventual))?;
    server.host.runtime.spawn(takeover::run(Arc::clone(&server), claim));
    Ok(server)
}

/// Refuses to serve beside a writer at `address` that is too old. A writer that does not answer will be replaced.
pub(crate) async fn check_writer(host: Arc<Host>, address: String) -> Result<()> {
    let Some(status) = ask_for_status(&host, &address).await else { return Ok(()) };
    let name_writer =
        |failure: Failure| Failure { message: format!("{address}: {}", failure.message), ..failure };
    status.check_version().map_err(name_writer)
}

/// The status of the server at `address`; `None` if it does not answer in time.
async fn ask_for_status(host: &Host, address: &str) -> Option<wire::StatusResponse> {
    let mut client = ClusterClient::new(host.peers.channel(address).ok()?);
    let answer = timeout(STATUS_MAX, client.status(wire::StatusRequest {})).await.ok()?;
    Some(answer.ok()?.into_inner())
}

/// Opens the store for reading. A server that may write creates a missing store first.
fn open_reader_or_create(
    bucket: &dyn SharedBucket,
    role: BucketRole,
) -> pentad_keyspace::Result<Arc<dyn Keyspace>> {
    match bucket.open_reader() {
        Err(error) if error.kind() == ErrorKind::StoreNotFound && role == BucketRole::Writer => {
            create(bucket)
        }
        result => result,
    }
}

/// Creates the store, and opens it for reading. A server that starts at the same time may create it instead. So a
/// failed creation is reported only if the store still cannot be opened.
fn create(bucket: &dyn SharedBucket) -> pentad_keyspace::Result<Arc<dyn Keyspace>> {
    let mut attempts = 1;
    loop {
        let created = bucket.create();
        match bucket.open_reader().map_err(|open_error| created.err().unwrap_or(open_error)) {
            Err(error) if error.kind() == ErrorKind::Locked && attempts < CREATION_ATTEMPTS_MAX => {
                attempts += 1
            }
            result => return result,
        }
    }
}

impl BucketServer {
    /// The refusal of a write at a read-only server. It names the writer, so that the client can go there.
    fn read_only_refusal(&self) -> Failure {
        let leader = self.leader();
        let hint = match &leader {
            Some(leader) => format!("the writer is {}", leader.address),
            None => "no writer answers".to_owned(),
        };
        failure(FailureKind::NotLeader, format!("this server is read-only; {hint}")).with_leader(leader)
    }

    /// Forwards a call to the writer, or executes it here if no other server is known as the writer. While
    /// there is no writer at all, the attempt therefore fails with `NotLeader`, and `write` tries again.
    async fn attempt_write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        let Some(leader) = self.leader().filter(|leader| leader.id != self.me.node_id) else {
            return self.execute_as_writer(kind, limit).await;
        };
        let mut client = self.host.peers.client(&leader.address)?;
        forward((self.identity(), &leader), kind, limit, |request| client.forward(request)).await
    }

    /// Executes a write, a prune or the request for a turn in this server's store. Fails with `NotLeader`
    /// unless this server is the writer.
    async fn execute_as_writer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        let writer = self
            .writer()
            .ok_or_else(|| failure(FailureKind::NotLeader, "the bucket has no writer at the moment"))?;
        let changes_tokens = changes_tokens(&kind);
        let reply = writer.answer(kind, limit).await?;
        if changes_tokens {
            // The change must hold for the next call, so this server reloads its cached tokens before it
            // replies. The write is committed by then, so a failure must not claim that nothing happened.
            let reloaded = within(Some(limit), self.reload(Consistency::Eventual).map_err(failure_of)).await;
            reloaded.map_err(|failure| Failure { outcome_unknown: true, ..failure })?;
        }
        Ok(reply)
    }

    /// Asks a member for its status; `None` if it does not answer in time.
    async fn status_of(&self, member: &wire::Member) -> Option<wire::StatusResponse> {
        if member.id == self.me.node_id {
            return Some(self.status());
        }
        ask_for_status(&self.host, &member.address).await
    }

    /// Refuses a message from a server of another store.
    fn check_sender(&self, header: Option<&wire::PeerHeader>) -> Result<()> {
        match header.and_then(|header| header.from.as_ref()) {
            Some(sender) if sender.cluster_id == self.me.cluster_id => Ok(()),
            _ => Err(failure(FailureKind::Mismatch, "this server serves another store")),
        }
    }

    /// Executes a call that a standby has forwarded to this server.
    async fn answer_forwarded(&self, request: wire::ForwardRequest) -> Result<wire::Reply> {
        self.check_sender(request.header.as_ref())?;
        Ok(reply_to(request.call.unwrap_or_default(), |kind, limit| self.execute_as_writer(kind, limit))
            .await)
    }

    /// Hands a message of another server, such as a heartbeat, to its receiver in this process.
    async fn answer_relayed(&self, request: wire::RelayRequest) -> Result<wire::RelayResponse> {
        self.check_sender(request.header.as_ref())?;
        self.host.receive(request).await
    }
}

/// Whether a call writes to the namespace of the tokens, or drops it.
fn changes_tokens(kind: &call::Kind) -> bool {
    let call::Kind::Write(request) = kind else { return false };
    let mut operations = request.write.iter().flat_map(wire::Write::kinds);
    operations.any(|operation| match operation {
        // `Within` selects the namespace of the operations after it.
        Kind::Within(namespace) | Kind::DropNamespace(namespace) => namespace.name == TOKENS,
        _ => false,
    })
}

#[async_trait]
impl Backend for BucketServer {
    fn identity(&self) -> wire::NodeIdentity {
        self.me.clone()
    }

    fn current(&self) -> Result<Source> {
        self.main(Consistency::Eventual).map(Source::from).map_err(failure_of)
    }

    async fn source(&self, read: Read<'_>) -> Result<Source> {
        let keyspace = async {
            match read.key {
                Some(key) => self.keyspace_for_key(read.namespace, key, read.consistency).await,
                None => self.keyspace(read.namespace, read.consistency).await,
            }
        };
        within(read.limit, keyspace.map_err(failure_of)).await.map(Source::from)
    }

    async fn write(&self, mut kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.host.admit_write(&kind)?;
        if self.is_read_only {
            return Err(self.read_only_refusal());
        }
        // A write without a request id gets one from this server, so that the writer applies it only once.
        let open_request = self.request_ids.begin();
        let deadline = Instant::now() + limit;
        if let call::Kind::Write(write) = &mut kind {
            write.request.get_or_insert_with(|| open_request.id.clone());
        }
        // Whether any attempt so far may have been applied.
        let mut outcome_unknown = false;
        loop {
            let time_left = deadline - Instant::now();
            let failure = match timeout(time_left, self.attempt_write(kind.clone(), time_left)).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(failure)) => failure,
                Err(_elapsed) if kind.is_write() => return Err(write_timed_out()),
                Err(_elapsed) => return Err(timed_out()),
            };
            outcome_unknown |= failure.outcome_unknown;
            let is_transient = matches!(
                failure.kind(),
                FailureKind::NotLeader | FailureKind::Unavailable | FailureKind::Stopped
            );
            if !is_transient || self.host.is_closing() || Instant::now() + RETRY_DELAY >= deadline {
                return Err(Failure { outcome_unknown, ..failure });
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn sequence(&self) -> u64 {
        self.newest_sequence()
    }

    fn status(&self) -> wire::StatusResponse {
        let role = match self.writer() {
            Some(_) => Role::Leader,
            None if self.is_read_only => Role::Learner,
            None => Role::Follower,
        };
        wire::StatusResponse {
            live_keys: self.status.load().entries,
            ..plain_status(self, role, self.leader())
        }
    }

    async fn members(&self) -> Result<Members> {
        let members = self.members.load().to_vec();
        let statuses = join_all(members.iter().map(|member| self.status_of(member))).await;
        let (mut response, statuses) = plain_members(self.me.cluster_id.clone(), members, statuses);
        // If nobody can write, the last failure of the bucket may explain why.
        let fault = self.fault.load_full();
        if let Some(writability) = &mut response.writability
            && !writability.is_writable
            && let Some(fault) = fault
        {
            writability.why_not = format!("{}; {fault}", writability.why_not);
        }
        Ok((response, statuses))
    }

    fn has_history(&self) -> bool {
        false
    }

    /// The time of the store, or else the wall clock. The store can be closed during a takeover, and tokens
    /// must stay valid then.
    fn token_time(&self) -> Result<u64> {
        let wall_ns = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        Ok(self.time().unwrap_or(u64::try_from(wall_ns).unwrap_or(u64::MAX)))
    }

    fn token(&self, id: &str) -> Result<Option<Bytes>> {
        Ok(self.cached_token(id))
    }

    async fn refresh(&self, limit: Duration) -> Result<()> {
        within(Some(limit), self.reload(Consistency::Linearizable).map_err(failure_of)).await
    }

    /// Waits until a writer is known. A read-only server needs none, and is ready at once.
    async fn ready(&self) {
        while !self.is_read_only && self.leader().is_none() {
            sleep(RETRY_DELAY).await;
        }
    }

    fn addresses(&self) -> Result<Vec<(u32, String)>> {
        Ok(self.members.load().iter().map(|member| (member.id, member.address.clone())).collect())
    }

    fn metrics(&self, out: &mut Exposition) {
        out.gauge(
            "pentad_accepts_writes",
            "1 on the writer of the bucket.",
            u8::from(self.writer().is_some()),
        );
        out.gauge("pentad_bucket_sequence", "The newest commit that this server has seen.", self.sequence());
        out.gauge("pentad_bucket_keys", "Live keys of the main keyspace.", self.status.load().entries);
    }

    fn place(&self) -> Place {
        Place::Bucket(self.url.clone())
    }

    async fn grpc(self: Arc<Self>, request: http::Request<Body>) -> http::Response<Body> {
        match request.uri().path() {
            "/pentad.v1.Peer/Forward" => unary(request, |message| self.answer_forwarded(message)).await,
            "/pentad.v1.Peer/Relay" => unary(request, |message| self.answer_relayed(message)).await,
            _ => tonic::Status::from(no_cluster()).into_http(),
        }
    }

    async fn stop(&self, limit: Duration) {
        self.host.begin_closing();
        // The task of `takeover` sees the signal, closes the store, hands it over, and then sets `has_ended`.
        let is_late =
            timeout(limit, self.has_ended.subscribe().wait_for(|has_ended| *has_ended)).await.is_err();
        if is_late {
            tracing::warn!("the bucket does not answer; a standby takes it after the lease");
        }
    }
}
