//! Executes the calls of the wire protocol for a guest.
//!
//! The gRPC service enters through `answer`, and callers in this process through `call_within`. Writes and
//! turns go on to the module `writes`. A read takes these steps:
//!
//! 1. Check that the token permits the read, and count it against the token's rate limit.
//! 2. Ask the backend for a *source*: this server's copy of the namespace, once it is recent enough for the
//!    consistency of the read.
//! 3. Read that copy, and record the call in the metrics.
//!
//! The file also opens the two streams of the protocol: watches, and listings by age.
//!
//! Invariants: each call is checked immediately before it is executed, and each message of a stream before it
//! is sent. Revoking a token therefore also ends its open streams.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryFutureExt as _, TryStreamExt as _};
use pentad_keyspace::effects::{Action, Effect, Target};
use pentad_keyspace::{Consistency, Namespaces, yield_periodically};
use pentad_protocol::Transport;
use pentad_protocol::wire::{self, call, reply, watch_request::Filter, within_request::Kind};

use super::handle::Guest;
use super::watch::GuestWatch;
use super::writes::is_for_writer;
use crate::backend::{CALL_MAX, Read, Source, reply_to, within};
use crate::error::{Failure, FailureKind, failure_of, stopped};
use crate::reads::{self, check_answer, consistency_of};
use crate::telemetry::{CallKind, Timer};

/// A stream checks its token before every message.
const MESSAGES_PER_CHECK: u64 = 1;

impl Guest {
    /// Executes a call. The caller must be on the threads of the server.
    #[doc(hidden)]
    pub async fn answer(&self, call: wire::Call) -> wire::Reply {
        reply_to(call, |kind, limit| self.execute(kind, Some(limit))).await
    }

    /// Executes a call within `limit`, for a caller that may have no Tokio runtime.
    ///
    /// A read with the default limit runs in the caller's task and without a timer, unless the store is a
    /// bucket. Every other call moves to the threads of the server.
    #[doc(hidden)]
    pub async fn call_within(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind, Failure> {
        if is_for_writer(&kind) {
            return self.write_within(Box::new(kind), limit).await;
        }
        // Only a bucket has no history.
        if limit == CALL_MAX && self.service.backend.has_history() {
            yield_periodically().await;
            return self.execute(kind, None).await;
        }
        let guest = self.clone();
        let answer =
            self.service.host.run(Box::pin(async move { guest.execute(kind, Some(limit)).await })).await;
        answer.unwrap_or_else(|| Err(stopped()))
    }

    /// Checks and executes a call. With a `limit`, this must run on the threads of the server.
    async fn execute(&self, mut kind: call::Kind, limit: Option<Duration>) -> Result<reply::Kind, Failure> {
        if is_for_writer(&kind) {
            return self.execute_write(Box::new(kind), limit.unwrap_or(CALL_MAX)).await;
        }
        self.access.narrow_and_check(&mut kind)?;
        self.access.count()?;
        let timer = Timer::start(CallKind::of(&kind));
        let answer = self.execute_read(kind, limit).await;
        self.service.host.telemetry.calls.finished(timer, answer.as_ref().err());
        answer
    }

    /// Executes a read that the token permits.
    async fn execute_read(&self, kind: call::Kind, limit: Option<Duration>) -> Result<reply::Kind, Failure> {
        let backend = &self.service.backend;
        let consistency = consistency_of(kind.consistency());
        let unsupported = |text| Err(Failure::new(FailureKind::Unsupported, text));
        // Every read becomes a read within a namespace. The empty name stands for the main keyspace.
        let (namespace, read) = match kind {
            call::Kind::Get(request) => (String::new(), Kind::Get(request)),
            call::Kind::GetMulti(request) => (String::new(), Kind::GetMulti(request)),
            call::Kind::Range(request) => (String::new(), Kind::Range(request)),
            call::Kind::Describe(request) => (String::new(), Kind::Describe(request)),
            call::Kind::Extent(request) => (String::new(), Kind::Extent(request)),
            call::Kind::Batch(request) => (String::new(), Kind::Batch(request)),
            call::Kind::Within(wire::WithinRequest { namespace, kind: Some(read) }) => (namespace, read),
            call::Kind::Within(_) => {
                return unsupported(
                    "the read of a namespace is of a kind that this node does not know; is the client newer?",
                );
            }
            call::Kind::View(_) => return unsupported("only the service Keys holds views"),
            call::Kind::Namespaces(_) => {
                return Box::pin(self.answer_namespaces(consistency, limit)).await;
            }
            call::Kind::Write(_) | call::Kind::PruneBatches(_) | call::Kind::Turn(_) => {
                unreachable!("`execute` sends these to the writer")
            }
        };
        // `key` lets the backend wait only for commits of that key. `restriction` is the prefix of a token
        // that does not cover all keys; counts and sizes must then depend on no other key. An `Extent` reads
        // the status of a namespace, which includes the number of its keys.
        let (key, restriction) = match &read {
            Kind::Get(wire::GetRequest { key, .. }) | Kind::Describe(wire::DescribeRequest { key, .. }) => {
                (Some(&key[..]), None)
            }
            Kind::Extent(_) => (None, self.counted_prefix(&namespace)?),
            _ => (None, self.access.restriction()?),
        };
        let keyspace =
            backend.source(Read { namespace: &namespace, consistency, key, limit }).await?.keyspace;
        // A read needs a timer only if it may wait. In a bucket, every read may. In a local store, only a
        // read that counts keys may wait, for one of the threads for long reads.
        let may_wait = match &read {
            _ if keyspace.files().is_none() => true,
            Kind::Range(range) => range.count_only || range.estimate_only,
            Kind::Extent(_) => !namespace.is_empty() || restriction.is_some(),
            _ => false,
        };
        // Boxed, because the future of every call is as large as its largest path.
        let answer = Box::pin(reads::answer(&self.service.scan_threads, &keyspace, read, restriction))
            .map_err(failure_of);
        within(if may_wait { limit } else { None }, answer).await
    }

    async fn answer_namespaces(
        &self,
        consistency: Consistency,
        limit: Option<Duration>,
    ) -> Result<reply::Kind, Failure> {
        let (Namespaces { names, fault }, applied_sequence) =
            self.list_namespaces(consistency, limit).await?;
        let answer = wire::NamespacesResponse { names, fault, applied_sequence };
        check_answer("the list of namespaces", prost::Message::encoded_len(&answer))?;
        Ok(reply::Kind::Namespaces(answer))
    }

    /// The changes of a namespace; an empty name is the store's own keyspace.
    ///
    /// # Errors
    ///
    /// The token does not permit it, or the node cannot report these changes.
    pub async fn watch(
        &self,
        namespace: &str,
        request: wire::WatchRequest,
    ) -> Result<impl Stream<Item = Result<wire::WatchResponse, Failure>> + Send + 'static, Failure> {
        let prefix = request.filter.as_ref().map_or(&b""[..], |(Filter::Key(key) | Filter::Prefix(key))| key);
        self.access.check(&Effect::new(Action::Read, namespace, Target::Prefix(prefix)))?;
        self.access.count()?;
        let backend = &self.service.backend;
        let read = Read { namespace, limit: Some(CALL_MAX), ..Read::default() };
        // Try an eventual read first, so that a replica can start a watch without a leader. Fall back to a
        // linearizable read for a bucket, and if the replica has not applied the creation of the namespace
        // yet.
        let source = match backend.source(Read { consistency: Consistency::Eventual, ..read }).await {
            Ok(source) if source.keyspace.files().is_some() => source,
            _ => backend.source(read).await?,
        };
        // This watch ends if a Raft snapshot replaces its store. The client can then resume at another
        // member, which may still have the commits that the snapshot skips.
        let open = |request| GuestWatch::of_source(self, &source, request);
        let messages = reads::watch(Arc::clone(&source.keyspace), request, open).await.map_err(failure_of)?;
        Ok(self.while_token_is_valid(messages, MESSAGES_PER_CHECK).map_err(failure_of))
    }

    /// Streams the entries of a namespace by age, newest first.
    pub(crate) async fn newest_first(
        &self,
        request: wire::NewestFirstRequest,
    ) -> Result<impl Stream<Item = Result<wire::NewestFirstResponse, Failure>> + use<>, Failure> {
        self.access.check(&Effect::new(Action::Read, &request.namespace, Target::All))?;
        self.access.count()?;
        let source = self.source(&request.namespace, consistency_of(request.consistency())).await?;
        let messages = reads::newest_first(&*source.keyspace, &request).await.map_err(failure_of)?;
        Ok(self.while_token_is_valid(messages, MESSAGES_PER_CHECK).map_err(failure_of))
    }

    /// This server's copy of `namespace`, once its eventual reads satisfy `consistency`. This checks no
    /// right, and needs no runtime.
    pub(super) async fn source(
        &self,
        namespace: &str,
        mut consistency: Consistency,
    ) -> Result<Source, Failure> {
        yield_periodically().await;
        // The program that runs the server must see its own writes, even on a follower that lags.
        if consistency == Consistency::Eventual && self.lacks_own_writes() {
            consistency = Consistency::Linearizable;
        }
        self.service.backend.source(Read { namespace, consistency, ..Read::default() }).await
    }

    /// Awaits `work`, and records its duration and any failure in the metrics, as a call of this kind.
    pub(super) async fn measured<T>(
        &self,
        kind: CallKind,
        work: impl Future<Output = pentad_keyspace::Result<T>>,
    ) -> pentad_keyspace::Result<T> {
        let timer = Timer::start(kind);
        let result = work.await;
        let failure = result.as_ref().err().cloned().map(failure_of);
        self.service.host.telemetry.calls.finished(timer, failure.as_ref());
        result
    }
}

impl Transport for Guest {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.call_within(kind, CALL_MAX)
    }
}
