//! Serves clients that speak another protocol, such as Redis or etcd.
//!
//! Invariants:
//! - These clients pass the same checks as all others. A node with certificates encrypts their connections. A
//!   node that asks for tokens checks the scopes and the rate of the token for each call.
//! - The `may_` methods of [`Guest`] read no key of the request, so a refusal reveals nothing about it.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use pentad_client::security::{CLIENT_PROTOCOL, Identity, Scope};
use pentad_client::wire::complete::{WatchRequest, WatchResponse};
use pentad_client::wire::{call, complete as wire, reply};
use pentad_client::{Caller, CompleteCaller, Failure, FailureKind, InterfaceLimits};
use pentad_engine::Store;
use pentad_keyspace::{Consistency, KeyRange, Keyspace, View};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::access::Access;
use crate::handler::{Authorized, CallHandler as _};
use crate::keyspace::{Host, Replica};
use crate::server::{Guard, NO_TOKEN};
use crate::state::Shared;
use crate::telemetry::{Process, Reason};
use crate::transport::Transport;

mod port;
mod relay;

/// How long a read may wait for its consistency.
const READ_MAX: Duration = Duration::from_secs(10);

/// A protocol that a node speaks beside its own.
pub trait Protocol: Send + Sync + 'static {
    /// The answer to a client without TLS, where the node takes encrypted connections only.
    const PLAIN_REFUSAL: &'static [u8];

    /// Serves one connection until it ends.
    fn serve(&self, connection: Connection, gateway: Gateway) -> impl Future<Output = ()> + Send;

    /// Work that the protocol has to do without being asked, for as long as the node runs. Nothing by default.
    fn work(&self, gateway: Gateway) -> impl Future<Output = ()> + Send {
        drop(gateway);
        std::future::ready(())
    }
}

/// A connection of a client, encrypted where the node has certificates.
pub struct Connection {
    stream: Transport,
    peer: SocketAddr,
}

impl Connection {
    /// Whether the client has chosen HTTP/2 in its TLS handshake.
    pub fn is_http2(&self) -> bool {
        matches!(&self.stream, Transport::Encrypted(stream) if stream.get_ref().1.alpn_protocol() == Some(CLIENT_PROTOCOL))
    }

    /// The address of the client.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Lets the client of a connection make calls, once it has shown its token.
#[derive(Clone)]
pub struct Gateway {
    shared: Arc<Shared>,
    guard: Guard,
    /// The client of the connection; `None` for the work of the protocol itself.
    peer: Option<SocketAddr>,
    identity: Option<Arc<Identity>>,
    address: Arc<str>,
    limits: InterfaceLimits,
    runtime: Handle,
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("needs_token", &self.needs_token()).finish_non_exhaustive()
    }
}

impl Gateway {
    /// Whether a client has to show a token or a certificate.
    pub fn needs_token(&self) -> bool {
        self.guard.needs_token(self.is_encrypted())
    }

    /// Whether the client has presented a certificate, valid or not.
    pub fn has_certificate(&self) -> bool {
        self.identity.is_some()
    }

    /// The host and port at which clients reach this protocol. If it listens on all interfaces, the host is the
    /// node's advertised one.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Asks the leader whether it commits.
    ///
    /// # Errors
    ///
    /// There is no leader, it does not answer, or no majority has answered it for some seconds.
    pub async fn check_leader(&self) -> Result<(), Failure> {
        Ok(self.shared.check_commits().await?)
    }

    /// Whether the connections use TLS.
    pub fn is_encrypted(&self) -> bool {
        self.shared.me.credentials().is_some()
    }

    /// The resident memory of the process in bytes, if the system reports it.
    pub fn resident_bytes(&self) -> Option<u64> {
        Process::now().resident_bytes
    }

    /// The most connections that the port accepts.
    pub fn connections_max(&self) -> usize {
        self.shared.service_limits().connections
    }

    /// A client that may do everything, for the work of the protocol itself.
    pub fn trusted(&self) -> Guest {
        self.client_with(Access::Full)
    }

    fn client_with(&self, access: Access) -> Guest {
        let handler = Authorized::with_access(&self.shared, access.clone());
        Guest {
            shared: Arc::clone(&self.shared),
            access,
            handler,
            limits: self.limits,
            runtime: self.runtime.clone(),
        }
    }

    /// Admits a client with this token, or else with the certificate of its connection.
    ///
    /// # Errors
    ///
    /// The token is missing, unknown, revoked or expired.
    pub async fn admit(&self, token: Option<&str>) -> Result<Guest, Failure> {
        Ok(self.client_with(
            self.guard.access(token, self.identity.as_deref(), self.is_encrypted(), self.peer).await?,
        ))
    }

    /// Counts and logs a request that the protocol has refused itself, because no token came before it.
    /// Refusals by [`Gateway::admit`] and by a [`Guest`] need no report.
    pub fn report_missing_token(&self) {
        self.shared.telemetry.refusals.record(Reason::NoToken, self.peer, NO_TOKEN);
    }

    /// Counts and logs a connection that the protocol closes because its client speaks another one.
    pub fn report_wrong_protocol(&self, why: &str) {
        self.shared.telemetry.refusals.record(Reason::WrongProtocol, self.peer, why);
    }
}

/// An admitted client. Its calls are answered as far as its token permits.
#[derive(Clone)]
pub struct Guest {
    shared: Arc<Shared>,
    access: Access,
    handler: Authorized<Arc<Shared>>,
    limits: InterfaceLimits,
    runtime: Handle,
}

impl std::fmt::Debug for Guest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guest").finish_non_exhaustive()
    }
}

impl Guest {
    /// The id of the client's token or certificate; empty for full access. Equal ids have equal rights.
    pub fn id(&self) -> &str {
        self.access.id()
    }

    /// The keys of the cluster, as far as the token permits. Each read and each commit is checked and counted like
    /// the same call over the wire.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        self.keyspace_of("")
    }

    /// The same for a namespace that need not exist yet.
    pub fn keyspace_of(&self, namespace: &str) -> Arc<dyn Keyspace> {
        Arc::new(self.replica(namespace))
    }

    fn replica(&self, namespace: &str) -> Replica {
        let (shared, access, runtime) = (Arc::clone(&self.shared), self.access.clone(), self.runtime.clone());
        Replica::of(Arc::new(Host { shared, access, limits: self.limits, runtime }), namespace)
    }

    /// The current view of the main keyspace, also for a token that covers only a [namespace](View::namespace).
    /// Each read of the view is checked.
    ///
    /// # Errors
    ///
    /// The token is no longer valid, or the node cannot satisfy the consistency.
    pub async fn view(&self, consistency: Consistency) -> pentad_keyspace::Result<Arc<dyn View>> {
        self.access.check_scope(None)?;
        self.replica("").open_view(pentad_keyspace::At::Now(consistency)).await
    }

    /// The cheapest consistency for a view that has all writes acknowledged before this call. It suits the reads
    /// that prepare a write: a cluster of one then still takes its fast path for lone writes.
    pub fn consistency_for_update(&self) -> Consistency {
        let is_current = self.shared.group().is_ok_and(|group| group.is_current_alone());
        if is_current { Consistency::Eventual } else { Consistency::Linearizable }
    }

    /// The time of the cluster in nanoseconds since 1970-01-01 UTC. The [time of a view](View::time) stands still
    /// while nothing is written and no key expires.
    ///
    /// # Errors
    ///
    /// The node belongs to no cluster, or has failed.
    pub fn time(&self) -> pentad_keyspace::Result<u64> {
        if let Some(server) = self.shared.bucket() {
            return server.time();
        }
        Ok(self.shared.group().map_err(Failure::from)?.time_estimate())
    }

    /// The prefix, possibly empty, of the keys of a namespace that the token may read; `None` if it may read
    /// none. The node does not count that as a refusal.
    ///
    /// # Errors
    ///
    /// The token is no longer valid.
    pub fn readable_prefix(&self, namespace: &str) -> pentad_keyspace::Result<Option<Bytes>> {
        Ok(self.access.readable_prefix(namespace)?)
    }

    /// The replica of this node for reading, once it satisfies the consistency of `call`. The caller must
    /// read only the keys of the call.
    ///
    /// # Errors
    ///
    /// The token does not permit the call, or the node cannot be sure to have everything.
    pub async fn replica_for(&self, call: &call::Kind) -> Result<Store, Failure> {
        self.access.check(&call.clone().into())?;
        self.access.count()?;
        let deadline = Instant::now() + READ_MAX;
        let store = self.shared.store_for(call.consistency(), deadline).await?;
        Ok(store.read_only_handle())
    }

    /// Checks whether the token permits a call.
    ///
    /// # Errors
    ///
    /// It does not.
    pub fn permits(&self, call: &call::Kind) -> Result<(), Failure> {
        self.access.check(&call.clone().into())
    }

    /// The same client for a protocol that reads metadata of keys before it writes them, for example to count
    /// the keys that a delete finds. The scope write then suffices for describing a key, and for conditions
    /// on its existence and its version. Values stay closed.
    ///
    /// The protocol first checks each request with [`Guest::permits`] of the ordinary client.
    #[must_use]
    pub fn preparing_writes(&self) -> Self {
        let access = self.access.preparing_writes();
        let handler = Authorized::with_access(&self.shared, access.clone());
        Self { access, handler, ..self.clone() }
    }

    /// Whether the client may see figures of the whole store, such as its size. False for a token that is
    /// limited to a namespace or to a prefix.
    pub fn covers_all_keys(&self) -> bool {
        self.access.covers_all_keys()
    }

    /// The node as it sees itself and its cluster now. It has the number of keys and the free space only for
    /// a client that [covers all keys](Self::covers_all_keys).
    pub fn status(&self) -> pentad_client::wire::latest::StatusResponse {
        self.complete_status().into()
    }

    /// The same with every field, for the other crates of Pentad.
    #[doc(hidden)]
    pub fn complete_status(&self) -> wire::StatusResponse {
        self.access.restrict_status(self.shared.status())
    }

    /// The changes of a namespace; an empty name is the store's own keyspace.
    ///
    /// # Errors
    ///
    /// The token does not permit it, or the node cannot report these changes.
    pub async fn watch(
        &self,
        namespace: &str,
        request: WatchRequest,
    ) -> Result<impl Stream<Item = Result<WatchResponse, Failure>> + Send + 'static, Failure> {
        Ok(self.handler.watch(namespace.to_owned(), request).await?.boxed())
    }
}

impl CompleteCaller for Guest {
    async fn call_complete(&self, kind: wire::call::Kind) -> Result<wire::reply::Kind, Failure> {
        let call = wire::Call { number: 0, timeout_ms: 0, kind: Some(kind) };
        match self.handler.call(call).await.kind {
            Some(wire::reply::Kind::Failure(failure)) => Err(failure),
            Some(kind) => Ok(kind),
            None => Err(Failure::new(FailureKind::Unsupported, "the call got no answer")),
        }
    }
}

impl Caller for Guest {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.call_released(kind)
    }

    async fn members(&self) -> Result<pentad_client::wire::MembersResponse, Failure> {
        Ok(self.shared.members().await?.into())
    }

    fn limits(&self) -> InterfaceLimits {
        self.limits
    }
}

#[expect(clippy::missing_errors_doc, reason = "each method describes its refusal")]
impl Guest {
    /// Fails unless the token may read these keys of a namespace.
    pub fn may_read(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        Ok(self.access.check_ranges(&[Scope::Read], namespace, ranges)?)
    }

    /// Fails unless the token may write these keys of a namespace.
    pub fn may_write(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        Ok(self.access.check_ranges(&[Scope::Write], namespace, ranges)?)
    }

    /// Fails unless the token may both write and read these keys of a namespace.
    pub fn may_update(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        Ok(self.access.check_ranges(&[Scope::Write, Scope::Read], namespace, ranges)?)
    }

    /// Fails unless the token may prune the batch log.
    pub fn may_prune(&self) -> pentad_keyspace::Result<()> {
        Ok(self.access.check_scope(Some(Scope::Admin))?)
    }

    /// Counts a call that does not go through [`Guest::keyspace`], and fails if the token makes too many.
    pub fn may_call(&self) -> pentad_keyspace::Result<()> {
        Ok(self.access.count()?)
    }
}
