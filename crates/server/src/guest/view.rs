//! `GuestView`: a view of the store, with the rights of one guest.
//!
//! Each read of a `GuestView` takes three steps:
//!
//! 1. An `admit_` method of the guest checks the token, and counts the read against the token's rate limit.
//! 2. `current` finds the view to read. On a node, a Raft snapshot from the leader can replace the whole
//!    store. The view is then opened again in the history of the new store.
//! 3. The read runs on the store's own view.
//!
//! The reads of a remote client check the token once for each page, with this type's own `admit_lookups` or
//! `admit_range`. These return an *unchecked* copy of the view, whose guest has full access, so step 1 always
//! passes on the copy.
//!
//! Invariants: each read is checked against the token as it is now. Values are read in place, without a copy.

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
    /// The namespace; empty for the main keyspace.
    pub(super) name: String,
    /// The store's own view, which checks no token.
    pub(super) view: Arc<dyn View>,
    /// Identifies the store of `view`, so that `current` can notice its replacement.
    generation: Generation,
    /// The store time of the view, as it was when the view was opened. Clients name the view by this time, so
    /// it must not follow a wall clock that jumps.
    time: u64,
    /// Set in an unchecked copy for a token that does not cover all keys. The guest of that copy has full
    /// access, so only this flag keeps the real offsets hidden.
    hides_offsets: bool,
}

impl GuestView {
    /// Takes a view of the namespace `name`, without a check of the token. `time` is the store time of a view
    /// that was taken earlier, perhaps by another member. It counts only with `At::Commit`.
    pub(super) async fn open(
        guest: &Arc<Guest>,
        name: &str,
        at: At,
        time: Option<u64>,
    ) -> Result<Self, Failure> {
        // The history never changes, so a replica that lags can serve a given commit just as well. It catches
        // up for a second attempt only if the first one fails.
        let mut consistency = if let At::Now(consistency) = at { consistency } else { Consistency::Eventual };
        loop {
            let opened = Self::try_open(guest, name, at, time, consistency).await;
            let may_catch_up = matches!(at, At::Commit(_)) && consistency == Consistency::Eventual;
            if opened.is_ok() || !may_catch_up {
                return opened;
            }
            consistency = Consistency::Linearizable;
        }
    }

    /// One attempt of `open`: waits until this server's copy satisfies `consistency`, and takes the view
    /// there.
    async fn try_open(
        guest: &Arc<Guest>,
        name: &str,
        at: At,
        time: Option<u64>,
        consistency: Consistency,
    ) -> Result<Self, Failure> {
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

    /// Checks the token once for all `lookups`. Returns an unchecked view, and the lookups to read on it.
    ///
    /// A single lookup without its value needs only the right to see metadata. All others need the right to
    /// read.
    pub(super) fn admit_lookups<'k>(
        &self,
        lookups: &[Lookup<'k>],
        reads_values: bool,
    ) -> Result<(Self, Vec<Lookup<'k>>), Failure> {
        let lookups = match lookups {
            [lookup] if !reads_values => vec![self.guest.admit_info(&self.name, *lookup)?],
            _ => self.guest.admit_values(&self.name, lookups)?.into_owned(),
        };
        Ok((self.unchecked(), lookups))
    }

    /// Checks the token once for all keys of `range`. Returns an unchecked view.
    pub(super) fn admit_range(&self, range: &KeyRange) -> Result<Self, Failure> {
        self.guest.admit_range(&self.name, range)?;
        Ok(self.unchecked())
    }

    /// A copy of this view that permits every read.
    fn unchecked(&self) -> Self {
        let guest = Arc::new(self.guest.with_access(Access::Full));
        Self { guest, hides_offsets: !self.guest.access.covers_all_keys(), ..self.clone() }
    }

    /// Replaces the entry's *offset*, its position in the log of this replica, by the offset that all nodes
    /// share. A real offset reveals how much others have written, so a limited token gets one that depends
    /// only on the sequence: the offset behind the commit before that of the entry.
    fn with_offset(&self, info: Info) -> Result<Info> {
        let offset = if self.hides_offsets || !self.guest.access.covers_all_keys() {
            offset_of_commits(info.sequence.saturating_sub(1))
        } else {
            self.guest.service.backend.offset(&info)?
        };
        Ok(Info { offset, ..info })
    }

    /// The view to read: `self`, unless a Raft snapshot has replaced its store. In that case, this opens the
    /// same commit and time in the history of the new store. `self` does not keep the result, so each later
    /// read opens it again.
    fn current(&self) -> Result<Cow<'_, Self>, Failure> {
        let backend = &self.guest.service.backend;
        if !backend.is_replaced(&self.generation)? {
            return Ok(Cow::Borrowed(self));
        }
        // Only local stores are replaced, and they answer at once. So the two calls of `wait` do not block.
        let source = wait(backend.current()?.namespace(&self.name, Consistency::Eventual))?;
        // If the new store has to replay its log for this commit, the read fails instead. A replay would
        // block this worker for long.
        if source.keyspace.files().is_some_and(|files| files.needs_replay(self.sequence())) {
            let text = "a snapshot from the leader has replaced the store of this view; read again";
            return Err(failure_of(Error::new(ErrorKind::NotRetained, text)));
        }
        let view = wait(retained(&*source.keyspace, self.sequence(), self.time)).map_err(failure_of)?;
        Ok(Cow::Owned(Self { view, generation: source.generation, ..self.clone() }))
    }

    /// Admits a read of `range`, and streams the items that `list` reads from the store's view. The stream
    /// lets other tasks run now and then, and ends when the token becomes invalid. A refusal is its only
    /// item.
    fn listing<T: Send + 'static>(
        &self,
        range: &KeyRange,
        list: impl FnOnce(&dyn View) -> Items<T>,
    ) -> Items<T> {
        match self.guest.admit_range(&self.name, range).and_then(|()| self.current()) {
            Ok(current) => {
                // The closure counts the rows nested in an item, and these items have none.
                let items = yielding(list(&*current.view), |_| 0);
                self.guest.while_token_is_valid(items, ROWS_PER_CHECK)
            }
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

    fn may_have_tables(&self) -> bool {
        self.view.may_have_tables()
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
        let pieces_per_check = 1;
        Ok(pieces.map(|pieces| self.guest.while_token_is_valid(pieces, pieces_per_check)))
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
        sampled_estimate(&**view, range).await
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        self.listing(&KeyRange::ALL, |view| view.newest_first(values, limit))
    }

    /// The path on which a transaction reads without futures. Only a store with a local writer offers it. A
    /// replica does not, because a Raft snapshot may replace its store.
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
