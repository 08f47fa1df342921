//! The calls of a guest that concern no single key: the status, the namespaces, and the prune of the batch
//! log.
//!
//! The keyspace of a guest calls these methods. Its reads check the token, and then go through `run_read`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use pentad_keyspace::effects::{Action, Effect, Target};
use pentad_keyspace::is_registry;
use pentad_keyspace::{Consistency, Error, ErrorKind, Namespaces, Result, Status};
use pentad_protocol::keyspace::calls;

use super::handle::Guest;
use crate::access::LEASES;
use crate::backend::{CALL_MAX, Read, within};
use crate::error::{Failure, failure_of, stopped};
use crate::reads;
use crate::telemetry::CallKind;

impl Guest {
    /// The status of the namespace `name`. It counts only the keys that the token covers.
    pub(super) async fn status_of(&self, name: &str, consistency: Consistency) -> Result<Status> {
        self.admit_namespace(name)?;
        let restriction = self.counted_prefix(name)?;
        let guest = self.clone();
        let name = name.to_owned();
        let status = async move {
            let keyspace = guest.source(&name, consistency).await?.keyspace;
            let result = reads::status(&guest.service.scan_threads, &*keyspace, restriction).await;
            let (status, _now_ns) = result.map_err(failure_of)?;
            Ok(status)
        };
        self.run_read(CallKind::Extent, status.boxed()).await
    }

    /// The prefix of the keys that the status of a namespace may count; `None` if the token covers all keys.
    pub(super) fn counted_prefix(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        let Some(prefix) = self.access.restriction()? else { return Ok(None) };
        if is_registry(name) || name == LEASES {
            // The catalog has a record for each table of the store, and a limited token must not count the
            // tables of others, nor their leases. No record begins with these bytes, so the count is 0.
            return Ok(Some(Bytes::from_static(b"\xff\xff")));
        }
        Ok(Some(prefix))
    }

    /// Whether a read with this consistency finds the namespace `name`. The main keyspace, whose name is
    /// empty, always exists.
    pub(super) async fn has_namespace(&self, name: &str, consistency: Consistency) -> Result<bool> {
        if name.is_empty() {
            return Ok(true);
        }
        self.admit_namespace(name)?;
        let guest = self.clone();
        let name = name.to_owned();
        let lookup = async move { guest.source(&name, consistency).await.map(drop) };
        match self.run_read(CallKind::GetMulti, lookup.boxed()).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates the namespace `name` durably, unless it exists.
    pub(super) async fn make_namespace(&self, name: &str) -> Result<()> {
        let Some(writer) = self.service.backend.local_writer().map(Arc::clone) else {
            return self.make_namespace_by_message(name).await;
        };
        self.access.check(&Effect::new(Action::Write, name, Target::Namespace))?;
        self.admit_write()?;
        // A limited token has a quota of namespaces in a store with a size bound.
        let _reservation = self.reserve_namespaces([name].into(), None).await?;
        let name = name.to_owned();
        let make = async move {
            writer.keyspace().open_namespace(&name).await?;
            writer.keyspace().sync().await
        };
        self.run_write(CallKind::Write, make.boxed()).await
    }

    /// Creates a namespace with a call of the wire protocol, which checks the token itself.
    async fn make_namespace_by_message(&self, name: &str) -> Result<()> {
        calls::make_namespace(self, name).await?;
        // The program that runs the server must see its own writes. A new namespace takes no sequence, so an
        // eventual read could not tell that the replica lacks it.
        if self.is_owner {
            self.catch_up().await?;
        }
        Ok(())
    }

    /// The namespaces that the token covers.
    pub(super) async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        self.access.check_valid()?;
        let guest = self.clone();
        let list = async move {
            let (list, _sequence) = guest.list_namespaces(consistency, None).await?;
            Ok(list)
        };
        self.run_read(CallKind::Namespaces, list.boxed()).await
    }

    /// The namespaces that the token covers, and the sequence of a commit that is no newer than the list. The
    /// caller has checked the token, and counted the call.
    pub(super) async fn list_namespaces(
        &self,
        consistency: Consistency,
        limit: Option<Duration>,
    ) -> Result<(Namespaces, u64), Failure> {
        let keyspace =
            self.service.backend.source(Read { consistency, limit, ..Read::default() }).await?.keyspace;
        let sequence = keyspace.sequence_seen();
        let mut list = within(limit, keyspace.namespaces(Consistency::Eventual).map_err(failure_of)).await?;
        self.access.hide_namespaces(&mut list.names)?;
        Ok((list, sequence))
    }

    /// Drops the commits before the sequence `before` from the batch log, and returns their number.
    pub(super) async fn prune(&self, before: u64) -> Result<u64> {
        if let Some(writer) = self.service.backend.local_writer().map(Arc::clone) {
            self.may_prune()?;
            self.admit_write()?;
            let prune = async move { writer.keyspace().prune(before).await };
            return self.run_write(CallKind::PruneBatches, prune.boxed()).await;
        }
        // The call of the wire protocol checks the token itself.
        let dropped = calls::prune(self, before).await?;
        // A prune takes no sequence, so only a linearizable read waits until this replica has applied it.
        let context =
            format!("the prune took place, of {dropped} batches, but this replica does not show it yet");
        self.catch_up().await.map_err(|failure| Error::from(failure).context(context))?;
        Ok(dropped)
    }

    /// Counts a read against the rate limit of the token, runs it, and records it in the metrics. The caller
    /// has checked that the token permits the read.
    async fn run_read<T: Send + 'static>(
        &self,
        kind: CallKind,
        read: BoxFuture<'static, Result<T, Failure>>,
    ) -> Result<T> {
        self.access.count()?;
        let limited_read = async {
            // Only a bucket has no history.
            if self.service.backend.has_history() {
                return Ok(read.await?);
            }
            // A bucket may hang, so its read gets a time limit. The timer needs the threads of the server.
            let result = self.service.host.run(within(Some(CALL_MAX), read)).await.ok_or_else(stopped)?;
            Ok(result?)
        };
        self.measured(kind, limited_read).await
    }
}
