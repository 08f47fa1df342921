//! `GuestView`: a view of the store, and the rights of its reader.
//!
//! Invariants: each read is checked against the token as it is now. Values are read in place.

use std::any::Any;
use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_keyspace::budget::yielding;
use pentad_keyspace::direct::DirectView;
use pentad_keyspace::{
    Aged, At, Consistency, Error, ErrorKind, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan,
    Values, View, async_trait, wait,
};
use pentad_protocol::{Failure, FailureKind};

use super::handle::Guest;
use super::keyspace::GuestKeyspace;
use crate::access::Access;
use crate::backend::{Generation, offset_of_commits};
use crate::error::{failure_of, no_namespace};
use crate::reads::{retained, sampled_estimate};

/// The token of a listing is checked again after this many rows.
pub(super) const ROWS_PER_CHECK: u64 = 256;

#[derive(Clone, Debug)]
pub(super) struct GuestView {
    pub(super) guest: Arc<Guest>,
    pub(super) name: String,
    pub(super) view: Arc<dyn View>,
    generation: Generation,
    /// Clients name the view by this time, so it must not follow a wall clock that jumps.
    time: u64,
    /// Whether the view checks nothing, but serves a token that does not cover all keys.
    hides_offsets: bool,
}

impl GuestView {
    /// Takes a view without a check of the token. With `time`, it is a view that another member has taken.
    pub(super) async fn open(
        guest: &Arc<Guest>,
        name: &str,
        at: At,
        time: Option<u64>,
    ) -> Result<Self, Failure> {
        let mut consistency = if let At::Now(consistency) = at { consistency } else { Consistency::Eventual };
        loop {
            let open = async {
                let source = guest.source(name, consistency).await?;
                let view = match (at, time) {
                    (At::Now(_), _) => source.keyspace.view(At::Now(Consistency::Eventual)).await,
                    (At::Commit(_), None) => source.keyspace.view(at).await,
                    (At::Commit(sequence), Some(time)) => retained(&*source.keyspace, sequence, time).await,
                };
                let view = view.map_err(failure_of)?;
                Ok(Self {
                    guest: Arc::clone(guest),
                    name: name.to_owned(),
                    time: view.time(),
                    view,
                    generation: source.generation,
                    hides_offsets: false,
                })
            };
            match (open.await, at, consistency) {
                // The history never changes, so the server catches up only if it lacks the view.
                (Err(_), At::Commit(_), Consistency::Eventual) => consistency = Consistency::Linearizable,
                (view, ..) => return view,
            }
        }
    }

    /// The namespace `name` at the commit and the time of this view, without a check of the token.
    pub(super) async fn in_namespace(&self, name: &str) -> Result<Self, Failure> {
        if name == self.name {
            return Ok(self.clone());
        }
        let current = self.current()?.into_owned();
        let found = current.view.namespace(name).await.map_err(failure_of)?;
        let view = found.ok_or_else(|| no_namespace(name))?;
        Ok(Self { name: name.to_owned(), view, ..current })
    }

    /// The present keyspace, with the rights of this view.
    pub(super) fn keyspace(&self) -> GuestKeyspace {
        GuestKeyspace::of(Arc::clone(&self.guest), &self.name)
    }

    /// Checks the token once for all `lookups`. Returns a view that checks nothing, and the lookups for it.
    pub(super) fn admitted<'k>(
        &self,
        lookups: &[Lookup<'k>],
        values: bool,
    ) -> Result<(Self, Vec<Lookup<'k>>), Failure> {
        let lookups = match lookups {
            [lookup] if !values => vec![self.guest.admit_info(&self.name, *lookup)?],
            _ => self.guest.admit_values(&self.name, lookups)?.into_owned(),
        };
        Ok((self.unchecked(), lookups))
    }

    /// Checks the token once for all keys of `range`. Returns a view that checks nothing.
    pub(super) fn admitted_range(&self, range: &KeyRange) -> Result<Self, Failure> {
        self.guest.admit_range(&self.name, range)?;
        Ok(self.unchecked())
    }

    fn unchecked(&self) -> Self {
        let guest = Arc::new(self.guest.with_access(Access::Full));
        Self { guest, hides_offsets: !self.guest.access.covers_all_keys(), ..self.clone() }
    }

    /// Replaces the offset in the log of this replica by the one that all nodes share.
    fn with_offset(&self, info: Info) -> Result<Info> {
        let offset = if self.hides_offsets || !self.guest.access.covers_all_keys() {
            offset_of_commits(info.sequence.saturating_sub(1))
        } else {
            self.guest.service.backend.offset(&info)?
        };
        Ok(Info { offset, ..info })
    }

    /// This view, or the same one in the history of the store that has replaced its own.
    fn current(&self) -> Result<Cow<'_, Self>, Failure> {
        let backend = &self.guest.service.backend;
        if !backend.is_replaced(&self.generation)? {
            return Ok(Cow::Borrowed(self));
        }
        // Only local stores are replaced, and they answer at once.
        let source = wait(backend.current()?.namespace(&self.name, Consistency::Eventual))?;
        // A replay of the log would block this worker for long.
        if source.keyspace.files().is_some_and(|files| files.needs_replay(self.sequence())) {
            let text = "a snapshot from the leader has replaced the store of this view; read again";
            return Err(failure_of(Error::new(ErrorKind::NotRetained, text)));
        }
        let view = wait(retained(&*source.keyspace, self.sequence(), self.time)).map_err(failure_of)?;
        Ok(Cow::Owned(Self { view, generation: source.generation, ..self.clone() }))
    }

    fn listing<T: Send + 'static>(
        &self,
        range: &KeyRange,
        list: impl FnOnce(&dyn View) -> Items<T>,
    ) -> Items<T> {
        match self.guest.admit_range(&self.name, range).and_then(|()| self.current()) {
            Ok(current) => self.guest.checked(yielding(list(&*current.view), |_| 0), ROWS_PER_CHECK),
            Err(failure) => stream::iter([Err(failure.into())]).boxed(),
        }
    }
}

#[async_trait]
impl View for GuestView {
    fn sequence(&self) -> u64 {
        self.view.sequence()
    }

    fn time(&self) -> u64 {
        self.time
    }

    fn alignment_bytes(&self) -> usize {
        self.view.alignment_bytes()
    }

    fn restored_at(&self) -> Option<u64> {
        self.view.restored_at()
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let lookup = self.guest.admit_value(&self.name, lookup)?;
        self.current()?.view.get(lookup).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let lookups = self.guest.admit_values(&self.name, lookups)?;
        self.guest.read_many(&*self.current()?.view, &lookups).await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let lookup = self.guest.admit_info(&self.name, lookup)?;
        self.current()?.view.info(lookup).await?.map(|info| self.with_offset(info)).transpose()
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let lookup = self.guest.admit_value(&self.name, lookup)?;
        let entry = self.current()?.view.entry(lookup).await?;
        entry.map(|(value, info)| Ok((value, self.with_offset(info)?))).transpose()
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.pieces_from(lookup, 0).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let lookup = self.guest.admit_value(&self.name, lookup)?;
        let pieces = self.current()?.view.pieces_from(lookup, start).await?;
        Ok(pieces.map(|pieces| self.guest.checked(pieces, 1)))
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        self.listing(&scan.range.clone(), |view| view.scan(scan))
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        self.guest.admit_range(&self.name, &range)?;
        self.guest.service.scan_threads.count(&self.current()?.view, range).await
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        self.guest.admit_range(&self.name, &range)?;
        let view = &self.current()?.view;
        if self.guest.access.covers_all_keys() {
            return view.estimate(range).await;
        }
        // The estimate of the store depends on keys that the token does not cover.
        sampled_estimate(&self.guest.service.scan_threads, view, range).await
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        self.listing(&KeyRange::ALL, |view| view.newest_first(values, limit))
    }

    /// A replica has no direct path, because a snapshot may replace its store.
    fn direct(&self) -> Option<&dyn DirectView> {
        self.guest.service.backend.local_writer()?;
        self.view.direct().map(|_| self as _)
    }

    fn implementation(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        self.guest.admit_namespace(name)?;
        match self.in_namespace(name).await {
            Err(failure) if failure.kind() == FailureKind::KeyNotFound => Ok(None),
            view => Ok(Some(Arc::new(view?))),
        }
    }
}
