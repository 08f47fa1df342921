//! `ReplicaView`: a snapshot of the replica, and the rights of its reader.
//!
//! Invariants: each read is checked against the token as it is now. Values are read in place.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_client::{Failure, FailureKind};
use pentad_engine::{Sequence, Snapshot, Store, Timestamp};
use pentad_keyspace::{
    Aged, At, Consistency, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan, Values, View,
    async_trait,
};
use pentad_local_backend::DirectoryView;

use super::host::Host;
use super::replica::Replica;
use crate::access::Access;
use crate::error::{failure_in, failure_of};
use crate::raft::{offset_of, offset_of_commits};
use crate::reads::{keyspace, no_namespace};

/// The token of a listing is checked again after this many rows.
pub(super) const ROWS_PER_CHECK: u64 = 256;
/// The number of rows whose average size stands for a range.
const SAMPLE_ROWS: usize = 100;

#[derive(Clone, Debug)]
pub(super) struct ReplicaView {
    host: Arc<Host>,
    name: String,
    view: Held,
    /// Whether the view checks nothing, but serves a token that does not cover all keys.
    hides_offsets: bool,
}

#[derive(Clone, Debug)]
enum Held {
    /// With its store, which a snapshot from the leader may replace.
    Replica(Arc<Store>, DirectoryView),
    Bucket(Arc<dyn View>),
}

impl std::ops::Deref for Held {
    type Target = dyn View;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Replica(_, view) => view,
            Self::Bucket(view) => &**view,
        }
    }
}

impl ReplicaView {
    /// Takes a view without a check of the token.
    pub(super) async fn open(host: &Arc<Host>, name: &str, at: At) -> Result<Self, Failure> {
        if host.shared.bucket().is_some() {
            return Box::pin(Self::of_bucket(host, name, at)).await;
        }
        match at {
            At::Now(consistency) => {
                Self::of(host, name, consistency, |store| {
                    store.snapshot().map_err(|error| failure_of(&error))
                })
                .await
            }
            At::Commit(sequence) => {
                Self::of_history(host, name, |store| {
                    store.at(Sequence(sequence)).map_err(|error| failure_of(&error))
                })
                .await
            }
        }
    }

    /// The same for a view that another node has taken.
    pub(super) async fn restore(
        host: &Arc<Host>,
        name: &str,
        sequence: u64,
        time: u64,
    ) -> Result<Self, Failure> {
        if host.shared.bucket().is_some() {
            let text =
                "the server that held this view is gone, and a bucket keeps no older states; read again";
            return Err(Failure::new(FailureKind::Pruned, text));
        }
        Self::of_history(host, name, |store| retained(store, Sequence(sequence), Timestamp(time))).await
    }

    async fn of_bucket(host: &Arc<Host>, name: &str, at: At) -> Result<Self, Failure> {
        let (consistency, at) = match at {
            At::Now(consistency) => (consistency, At::Now(Consistency::Eventual)),
            At::Commit(_) => (Consistency::Linearizable, at),
        };
        let view = Held::Bucket(
            host.source(name, consistency).await?.view(at).await.map_err(|error| failure_in(&error))?,
        );
        Ok(Self { host: Arc::clone(host), name: name.to_owned(), view, hides_offsets: false })
    }

    /// The history never changes, so the replica catches up only if it lacks the view.
    async fn of_history(
        host: &Arc<Host>,
        name: &str,
        take: impl Fn(&Store) -> Result<Snapshot, Failure>,
    ) -> Result<Self, Failure> {
        if let Ok(view) = Self::of(host, name, Consistency::Eventual, &take).await {
            return Ok(view);
        }
        Self::of(host, name, Consistency::Linearizable, &take).await
    }

    async fn of(
        host: &Arc<Host>,
        name: &str,
        consistency: Consistency,
        take: impl Fn(&Store) -> Result<Snapshot, Failure>,
    ) -> Result<Self, Failure> {
        let store = host.store(consistency).await?;
        let view = DirectoryView(take(&keyspace(&store, name)?)?);
        Ok(Self {
            host: Arc::clone(host),
            name: name.to_owned(),
            view: Held::Replica(store, view),
            hides_offsets: false,
        })
    }

    /// The same view of the namespace `name`, without a check of the token.
    pub(super) async fn in_namespace(&self, name: &str) -> Result<Self, Failure> {
        if name == self.name {
            return Ok(self.clone());
        }
        let found = match &*self.current()? {
            Held::Replica(store, view) => {
                let found = view.0.in_namespace(name).map_err(|error| failure_of(&error))?;
                found.map(|view| Held::Replica(Arc::clone(store), DirectoryView(view)))
            }
            Held::Bucket(view) => {
                view.namespace(name).await.map_err(|error| failure_in(&error))?.map(Held::Bucket)
            }
        };
        Ok(Self { name: name.to_owned(), view: found.ok_or_else(|| no_namespace(name))?, ..self.clone() })
    }

    /// The present keyspace, with the rights of this view.
    pub(super) fn replica(&self) -> Replica {
        Replica::of(Arc::clone(&self.host), &self.name)
    }

    /// Checks the token once for all `lookups`. Returns a view that checks nothing, and the lookups for it.
    pub(super) fn admitted<'k>(
        &self,
        lookups: &[Lookup<'k>],
        values: bool,
    ) -> Result<(Self, Vec<Lookup<'k>>), Failure> {
        let lookups = match lookups {
            [lookup] if !values => vec![self.host.admit_info(&self.name, *lookup)?],
            _ => self.host.admit_values(&self.name, lookups)?.into_owned(),
        };
        Ok((self.unchecked(), lookups))
    }

    /// The same for the keys of a range.
    pub(super) fn admitted_range(&self, range: &KeyRange) -> Result<Self, Failure> {
        self.host.admit_range(&self.name, range)?;
        Ok(self.unchecked())
    }

    fn unchecked(&self) -> Self {
        let host = Arc::new(Host { access: Access::Full, ..Host::clone(&self.host) });
        Self { host, hides_offsets: !self.host.access.covers_all_keys(), ..self.clone() }
    }

    /// Replaces the offset in the log of this replica by the one that all nodes share.
    fn with_offset(&self, info: Info) -> Result<Info> {
        let offset = if self.hides_offsets || !self.host.access.covers_all_keys() {
            offset_of_commits(info.sequence.saturating_sub(1))
        } else if matches!(self.view, Held::Bucket(_)) {
            info.offset
        } else {
            let store = self.host.shared.group().map_err(Failure::from)?.view().store();
            offset_of(&store, info.sequence).map_err(|error| failure_of(&error))?
        };
        Ok(Info { offset, ..info })
    }

    /// The snapshot, or the same view in the history of the store that has replaced its own.
    fn current(&self) -> Result<Cow<'_, Held>, Failure> {
        let Held::Replica(old, DirectoryView(view)) = &self.view else {
            return Ok(Cow::Borrowed(&self.view));
        };
        let store = self.host.shared.group()?.view().store();
        if Arc::ptr_eq(&store, old) {
            return Ok(Cow::Borrowed(&self.view));
        }
        let snapshot = retained(&keyspace(&store, &self.name)?, view.sequence(), view.time())?;
        Ok(Cow::Owned(Held::Replica(store, DirectoryView(snapshot))))
    }

    fn listing<T: Send + 'static>(&self, range: &KeyRange, list: impl FnOnce(&Held) -> Items<T>) -> Items<T> {
        match self.host.admit_range(&self.name, range).and_then(|()| self.current()) {
            Ok(view) => self.host.checked(list(&view), ROWS_PER_CHECK),
            Err(failure) => stream::iter([Err(failure.into())]).boxed(),
        }
    }
}

/// The view with this sequence and this time, from the history of `store`.
fn retained(store: &Store, sequence: Sequence, time: Timestamp) -> Result<Snapshot, Failure> {
    let snapshot = store.at(sequence).map_err(|error| failure_of(&error))?;
    // Without a history the store has the commit only at a later time, when more entries may have expired.
    if snapshot.time() > time && sequence.0 > 0 {
        let text = format!("the store as of commit {sequence} is not kept at the time of the view");
        return Err(Failure::new(FailureKind::Pruned, text));
    }
    Ok(snapshot.later(time))
}

#[async_trait]
impl View for ReplicaView {
    fn sequence(&self) -> u64 {
        self.view.sequence()
    }

    fn time(&self) -> u64 {
        self.view.time()
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let lookup = self.host.admit_value(&self.name, lookup)?;
        self.current()?.get(lookup).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let lookups = self.host.admit_values(&self.name, lookups)?;
        self.current()?.get_many(&lookups).await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let lookup = self.host.admit_info(&self.name, lookup)?;
        self.current()?.info(lookup).await?.map(|info| self.with_offset(info)).transpose()
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let lookup = self.host.admit_value(&self.name, lookup)?;
        let entry = self.current()?.entry(lookup).await?;
        entry.map(|(value, info)| Ok((value, self.with_offset(info)?))).transpose()
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        let lookup = self.host.admit_value(&self.name, lookup)?;
        Ok(self.current()?.pieces(lookup).await?.map(|pieces| self.host.checked(pieces, 1)))
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        self.listing(&scan.range.clone(), |view| view.scan(scan))
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        self.host.admit_range(&self.name, &range)?;
        self.current()?.count(range).await
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        self.host.admit_range(&self.name, &range)?;
        let view = self.current()?;
        if self.host.access.covers_all_keys() {
            return view.estimate(range).await;
        }
        // The estimate of the store depends on keys that the token does not cover.
        let keys = view.count(range.clone()).await?;
        let sample = view.scan(Scan { limit: SAMPLE_ROWS, ..Scan::new(range) }).map_ok(Row::into_pair);
        let lengths: Vec<_> =
            sample.map_ok(|(key, value)| (key.len() + value.len()) as u64).try_collect().await?;
        let bytes = keys.saturating_mul(lengths.iter().sum()) / (lengths.len() as u64).max(1);
        Ok(Estimate { keys, bytes })
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        self.listing(&KeyRange::ALL, |view| view.newest_first(values, limit))
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        self.host.admit_namespace(name)?;
        match self.in_namespace(name).await {
            Err(failure) if failure.kind() == FailureKind::KeyNotFound => Ok(None),
            view => Ok(Some(Arc::new(view?))),
        }
    }
}
