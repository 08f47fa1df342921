//! The calls of a guest that concern no single key: the status, the namespaces and the prune of the batch log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use pentad_keyspace::effects::{Action, Effect, Target};
use pentad_keyspace::tables::CATALOG;
use pentad_keyspace::{Consistency, Error, ErrorKind, Namespaces, Result, Status};
use pentad_protocol::Keys;

use super::handle::Guest;
use crate::backend::{CALL_MAX, Read, within};
use crate::error::{Failure, failure_of, stopped};
use crate::reads;
use crate::telemetry::CallKind;

impl Guest {
    pub(super) async fn status_of(&self, name: &str, consistency: Consistency) -> Result<Status> {
        self.admit_namespace(name)?;
        let restriction = self.counted_prefix(name)?;
        let guest = self.clone();
        let name = name.to_owned();
        let status = async move {
            let keyspace = guest.source(&name, consistency).await?.keyspace;
            let found = reads::status(&guest.service.scan_threads, &*keyspace, restriction).await;
            let (status, _now_ns) = found.map_err(failure_of)?;
            Ok(status)
        };
        self.run_read(CallKind::Extent, status.boxed()).await
    }

    /// The prefix of the keys that the status of a namespace may count; `None` if the token covers all keys.
    pub(super) fn counted_prefix(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        // A limited token must not count the tables of others, and no record begins with these bytes.
        let no_record = Bytes::from_static(b"\xff\xff");
        Ok(self.access.restriction()?.map(|prefix| if name == CATALOG { no_record } else { prefix }))
    }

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

    pub(super) async fn make_namespace(&self, name: &str) -> Result<()> {
        let Some(writer) = self.service.backend.local_writer().map(Arc::clone) else {
            // A log or another server needs a message.
            Keys::new(self).make_namespace(name).await?;
            if self.is_owner {
                // A new namespace takes no sequence, so an eventual read cannot tell that the replica lacks it.
                self.catch_up().await?;
            }
            return Ok(());
        };
        self.access.check(&Effect::new(Action::Write, name, Target::Namespace))?;
        self.admit_write()?;
        let _reservation = self.reserve_namespaces([name].into(), None).await?;
        let name = name.to_owned();
        let make = async move {
            writer.keyspace().namespace(&name, true).await?;
            writer.keyspace().sync().await
        };
        self.run_write(CallKind::Write, make.boxed()).await
    }

    pub(super) async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        self.access.check_valid()?;
        let guest = self.clone();
        let list = async move {
            let (list, _sequence) = guest.list_namespaces(consistency, None).await?;
            Ok(list)
        };
        self.run_read(CallKind::Namespaces, list.boxed()).await
    }

    /// The namespaces that the token covers, and a commit that is no newer than the list.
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

    pub(super) async fn prune(&self, before: u64) -> Result<u64> {
        if let Some(writer) = self.service.backend.local_writer().map(Arc::clone) {
            self.may_prune()?;
            self.admit_write()?;
            let prune = async move { writer.keyspace().prune(before).await };
            return self.run_write(CallKind::PruneBatches, prune.boxed()).await;
        }
        // A log or another server needs a message.
        let dropped = Keys::new(self).prune(before).await?;
        // A prune takes no sequence, so only a linearizable read waits until this replica has applied it.
        let done =
            format!("the prune took place, of {dropped} batches, but this replica does not show it yet");
        self.catch_up().await.map_err(|failure| Error::from(failure).context(done))?;
        Ok(dropped)
    }

    /// Counts a read that the token permits, and runs it. A bucket may hang, so its reads get a time limit.
    async fn run_read<T: Send + 'static>(
        &self,
        kind: CallKind,
        read: BoxFuture<'static, Result<T, Failure>>,
    ) -> Result<T> {
        self.access.count()?;
        let read = async {
            if self.service.backend.has_history() {
                return Ok(read.await?);
            }
            Ok(self.service.host.run(within(Some(CALL_MAX), read)).await.ok_or_else(stopped)??)
        };
        self.measured(kind, read).await
    }
}
