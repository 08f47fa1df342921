//! `Host`: a node, and the rights of one of its users.
//!
//! Invariants:
//! - A read passes the checks of the call that asks for the same keys over the wire.
//! - No future needs a runtime of its caller. Work that waits for a timer runs on the threads of the node.

use std::borrow::Cow;
use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use pentad_client::wire::complete as wire;
use pentad_client::wire::complete::within_request::Kind as Read;
use pentad_client::wire::complete::{call, reply};
use pentad_client::{Caller, CompleteCaller, Failure, FailureKind, InterfaceLimits};
use pentad_engine::Store;
use pentad_keyspace::{Consistency, Items, KeyRange, Keyspace, Lookup};
use pentad_local_backend::Directory;
use tokio::runtime::Handle;
use tokio::task::unconstrained;

use crate::access::Access;
use crate::error::failure_in;
use crate::handler::{Authorized, CallHandler as _};
use crate::reads::keyspace;
use crate::state::Shared;
use crate::telemetry::Timer;

/// After this many reads that have not waited, a thread lets its other tasks run.
const READS_PER_YIELD: u32 = 128;

/// The data of a node. A read of the replica needs no allocation this way.
pub(super) enum Source {
    Replica(Directory),
    Bucket(Arc<dyn Keyspace>),
}

impl std::ops::Deref for Source {
    type Target = dyn Keyspace;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Replica(directory) => directory,
            Self::Bucket(bucket) => &**bucket,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) shared: Arc<Shared>,
    pub(crate) access: Access,
    pub(crate) limits: InterfaceLimits,
    pub(crate) runtime: Handle,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").field("access", &self.access).finish_non_exhaustive()
    }
}

impl Host {
    /// Runs `work` on the threads of the node; `None` if the node was shut down first.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        // A task of Tokio gets a new budget only when it yields, and a caller that blocks does not yield.
        if Handle::try_current().is_ok_and(|current| current.id() == self.runtime.id()) {
            return Some(unconstrained(work).await);
        }
        unconstrained(self.runtime.spawn(work.boxed())).await.ok()
    }

    /// The store of the replica, once it satisfies `consistency`.
    pub(super) async fn store(&self, consistency: Consistency) -> Result<Arc<Store>, Failure> {
        let consistency = consistency.into();
        yield_periodically().await;
        let deadline = Shared::read_deadline();
        if let Some(store) = unconstrained(self.shared.store_at_once(consistency)).await {
            return Ok(store);
        }
        let shared = Arc::clone(&self.shared);
        let waiting = Box::pin(self.run(async move {
            shared.check_not_removed()?;
            shared.store_for(consistency, deadline).await
        }));
        Ok(waiting.await.ok_or_else(stopped)??)
    }

    /// A namespace of the replica or the bucket, whose eventual reads now satisfy `consistency`.
    pub(super) async fn source(&self, name: &str, consistency: Consistency) -> Result<Source, Failure> {
        match self.shared.bucket() {
            Some(server) => Box::pin(server.keyspace(name, consistency))
                .await
                .map(Source::Bucket)
                .map_err(|error| failure_in(&error)),
            None => Ok(Source::Replica(Directory::new(keyspace(&*self.store(consistency).await?, name)?))),
        }
    }

    /// Counts a read in the metrics, as a call of this kind.
    pub(super) async fn measured<T>(
        &self,
        kind: call::Kind,
        read: impl Future<Output = pentad_keyspace::Result<T>>,
    ) -> pentad_keyspace::Result<T> {
        let timer = Timer::start(&kind);
        let result = read.await;
        self.shared.telemetry.calls.finished(timer, result.as_ref().err().map(failure_in).as_ref());
        result
    }

    /// Counts a read of the namespace `name`, and refuses it unless the token permits it.
    fn admit(&self, name: &str, read: impl FnOnce() -> Read) -> Result<(), Failure> {
        self.check(name, read)?;
        self.access.count()
    }

    fn check(&self, name: &str, read: impl FnOnce() -> Read) -> Result<(), Failure> {
        if matches!(self.access, Access::Full) {
            return Ok(());
        }
        let request = wire::WithinRequest { namespace: name.to_owned(), kind: Some(read()) };
        self.access.check(&call::Kind::Within(request))
    }

    /// Admits a view of a namespace. Only the reads on it count against the rate.
    pub(super) fn admit_namespace(&self, name: &str) -> Result<(), Failure> {
        self.check(name, || Read::Extent(wire::ExtentRequest::default()))
    }

    pub(super) fn admit_range(&self, name: &str, range: &KeyRange) -> Result<(), Failure> {
        self.admit(name, || {
            Read::Range(wire::RangeRequest { bounds: Some(range.clone().into()), ..Default::default() })
        })
    }

    /// Admits a read of values, and returns the lookups for it.
    pub(super) fn admit_values<'l, 'k>(
        &self,
        name: &str,
        lookups: &'l [Lookup<'k>],
    ) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        self.admit(name, || match lookups.iter().map(|lookup| key_of(*lookup)).collect() {
            Some(keys) => Read::GetMulti(wire::GetMultiRequest { keys, ..Default::default() }),
            // A hash may belong to any key.
            None => Read::Range(wire::RangeRequest::default()),
        })?;
        self.narrow(lookups)
    }

    /// The same for one value.
    pub(super) fn admit_value<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        Ok(self.admit_values(name, &[lookup])?[0])
    }

    /// The same for the metadata of an entry.
    pub(super) fn admit_info<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        self.admit(name, || match key_of(lookup) {
            Some(key) => Read::Describe(wire::DescribeRequest { key, ..Default::default() }),
            None => Read::Range(wire::RangeRequest::default()),
        })?;
        Ok(self.narrow(&[lookup])?[0])
    }

    /// An entry without a key lies outside of every prefix, so a token with a prefix finds only keys.
    fn narrow<'l, 'k>(&self, lookups: &'l [Lookup<'k>]) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        let has_hashes = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        if !has_hashes || self.access.restriction()?.is_none_or(|prefix| prefix.is_empty()) {
            return Ok(Cow::Borrowed(lookups));
        }
        let by_key = |lookup: &Lookup<'k>| {
            if let Lookup::KeyOrHash(key) = *lookup { Lookup::Key(key) } else { *lookup }
        };
        Ok(lookups.iter().map(by_key).collect())
    }

    /// Ends `items` when the token becomes invalid. The token is checked once for `period` items.
    pub(super) fn checked<T: Send + 'static>(&self, items: Items<T>, period: u64) -> Items<T> {
        if matches!(self.access, Access::Full) {
            return items;
        }
        let checked = stream::unfold(Some((items, self.access.clone(), 1)), move |state| async move {
            let (mut items, access, count) = state?;
            if count % period == 0
                && let Err(failure) = access.check_scope(None)
            {
                return Some((Err(failure.into()), None));
            }
            Some((items.next().await?, Some((items, access, count + 1))))
        });
        checked.fuse().boxed()
    }
}

impl CompleteCaller for Host {
    async fn call_complete(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
        let outcome_unknown = kind.is_write();
        let call = wire::Call { number: 0, timeout_ms: 0, kind: Some(kind) };
        let answering = Authorized::with_access(&self.shared, self.access.clone()).call(call);
        match self.run(answering).await.and_then(|reply| reply.kind) {
            Some(reply::Kind::Failure(failure)) => Err(failure),
            Some(kind) => Ok(kind),
            None => Err(Failure { outcome_unknown, ..stopped() }),
        }
    }
}

impl Caller for Host {
    fn call(
        &self,
        kind: pentad_client::wire::call::Kind,
    ) -> impl Future<Output = Result<pentad_client::wire::reply::Kind, Failure>> + Send {
        self.call_released(kind)
    }

    async fn members(&self) -> Result<pentad_client::wire::MembersResponse, Failure> {
        let shared = Arc::clone(&self.shared);
        Ok(self.run(async move { shared.members().await }).await.ok_or_else(stopped)??.into())
    }

    fn limits(&self) -> InterfaceLimits {
        self.limits
    }
}

fn key_of(lookup: Lookup<'_>) -> Option<Bytes> {
    match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Some(Bytes::copy_from_slice(key)),
        Lookup::Hash(_) => None,
    }
}

pub(super) fn stopped() -> Failure {
    Failure::new(FailureKind::Stopped, "the node was shut down")
}

/// Yields now and then, in a way that suits every executor. Otherwise a loop of reads that never wait would starve
/// the other tasks of its thread.
async fn yield_periodically() {
    thread_local! {
        static READS: Cell<u32> = const { Cell::new(0) };
    }
    let mut is_due = READS.replace(READS.get().wrapping_add(1)) % READS_PER_YIELD == READS_PER_YIELD - 1;
    poll_fn(|context| {
        if !std::mem::take(&mut is_due) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
