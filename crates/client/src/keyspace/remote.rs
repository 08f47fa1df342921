//! `Remote`: the keyspace of a cluster, through a client. `Client::keyspace` and the storage traits of a
//! client use it.
//!
//! Each method of `Keyspace` becomes calls of the client. There are two families of reads:
//!
//! - *Plain* reads, through `Keys`, which all nodes know. The reply has to fit into one message.
//! - *Paged* reads, through `PagedRead`. They can return values of any length, and find entries by the hash
//!   of their key. An older node refuses them as `Unsupported`.
//!
//! A get of a key tries the plain read first. Most other reads try the paged read first, and fall back to
//! plain reads on an older node. Such a fallback is a future, which runs only if it is needed. Where it needs
//! a view, it uses a `HistoryView`, which reads one commit with plain reads.
//!
//! The calls need a Tokio runtime. A *direct* keyspace uses that of its client. A *detached* keyspace uses a
//! private runtime, so that any thread can wait for it. If the client has none, it starts a *twin* that has
//! one. The two share the highest sequence that either has seen, which `Client::see` raises.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Batch, Capabilities, Change, Commit, Consistency, Error, ErrorKind, Info, Items, Keyspace, Lookup,
    Members, Namespaces, Outcome, Result, Row, Scan, Status, Turn, Upload, Values, View, Watch, WatchRequest,
    async_trait,
};
use pentad_protocol::keyspace::turn::OwnTurns;
use pentad_protocol::keyspace::{calls, write};
use pentad_protocol::wire::{Nothing, view_request::Kind};

use super::paged_read::{Fetch, PagedRead, lookups_request};
use super::retained::{HistoryView, describe, key_of, keys_of, too_old};
use super::snapshot_view::{SnapshotView, fall_back_if_unsupported, info_of, scan_request, stream_rows};
use super::watch::{self, RemoteWatch};
use crate::{Caller as _, Client, FailureKind, Keys, Within};

#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// The client of the user.
    origin: Client,
    /// The client that makes the calls: `origin`, or its twin. In a detached keyspace, the first call sets
    /// it.
    calling: OnceLock<Client>,
    /// The namespace; empty for the default keyspace.
    name: String,
    /// Requests turns for transactions. While a transaction has its turn, the leader holds back other writes
    /// of its keys.
    turns: Arc<OwnTurns>,
    is_read_only: bool,
}

impl Remote {
    /// A keyspace whose calls need no runtime of their caller.
    pub(crate) fn detached(origin: Client) -> Self {
        Self {
            origin,
            calling: OnceLock::new(),
            name: String::new(),
            turns: Arc::default(),
            is_read_only: false,
        }
    }

    /// A keyspace whose calls run where those of `client` do.
    pub(crate) fn direct(client: Client) -> Self {
        Self { calling: client.clone().into(), ..Self::detached(client) }
    }

    /// Makes the keyspace refuse writes, whatever its token permits.
    pub(crate) fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// The client that makes the calls, for a write. Fails if this keyspace is read-only.
    fn writer(&self) -> Result<&Client> {
        if self.is_read_only {
            return Err(Error::new(
                ErrorKind::ReadOnly,
                format!("{} is open for reading only", self.place()),
            ));
        }
        self.client()
    }

    /// The plain reads of this namespace.
    fn keys(&self, consistency: Consistency) -> Result<Keys<Within<'_, &Client>>> {
        Ok(self.client()?.keys().reading(consistency.into()).in_namespace(&self.name))
    }

    /// Prepares a paged read of the present state of this namespace.
    fn paged_read(&self, consistency: Consistency, kind: Kind) -> Result<PagedRead> {
        Ok(PagedRead::new(self.client()?, &self.name, consistency, kind))
    }

    /// Prepares a paged read of values.
    ///
    /// A client must see its own writes. It repeats a plain eventual get whose reply is too old, but does not
    /// check pages in that way. So once the client has written, this read is linearizable.
    fn paged_values(&self, mut consistency: Consistency) -> Result<PagedRead> {
        if consistency == Consistency::Eventual && self.origin.last_write() > 0 {
            consistency = Consistency::Linearizable;
        }
        self.paged_read(consistency, lookups_request(Fetch::ValueOnly))
    }

    /// The client that makes the calls. The first use may start its private runtime.
    fn client(&self) -> Result<&Client> {
        if let Some(client) = self.calling.get() {
            return Ok(client);
        }
        let client = self.origin.detached()?;
        Ok(self.calling.get_or_init(|| client))
    }

    /// The same keyspace for another namespace, which the caller has found or created.
    fn with_namespace(&self, name: &str) -> Arc<dyn Keyspace> {
        Arc::new(Self { name: name.to_owned(), ..self.clone() })
    }
}

/// Chooses between two ways to read values. `whole` is the plain read, in one message. `in_pieces` is the
/// paged read, which is needed if a lookup may name a hash, or if the values turn out too long for one
/// message.
async fn read_whole_or_in_pieces<T>(
    lookups: &[Lookup<'_>],
    whole: impl Future<Output = Result<T>>,
    in_pieces: impl Future<Output = Result<T>>,
) -> Result<T> {
    // Plain reads cannot look up a hash, so for such lookups `whole` is only the fallback on an older node.
    let has_only_keys = lookups.iter().all(|lookup| matches!(lookup, Lookup::Key(_)));
    if !has_only_keys {
        return fall_back_if_unsupported(Box::pin(in_pieces).await, whole).await;
    }
    match whole.await {
        // A reply that is too long for a message is refused as invalid input. If the node is too old for
        // pages, the caller gets that first error.
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            fall_back_if_unsupported(Box::pin(in_pieces).await, async { Err(error) }).await
        }
        values => values,
    }
}

#[async_trait]
impl Keyspace for Remote {
    fn place(&self) -> String {
        self.origin.named_addresses().join(",")
    }

    fn store_id(&self) -> Vec<u8> {
        self.calling.get().unwrap_or(&self.origin).cluster_id().into()
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> Capabilities {
        calls::capabilities(self.origin.limits(), self.origin.serves_bucket())
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        let view = SnapshotView::open(self.client()?, &self.name, at).await?;
        self.origin.see(view.sequence());
        Ok(view)
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        let keys = self.keys(consistency)?;
        let whole = async { Ok(keys.get(key_of(lookup)?).await?) };
        let in_pieces = async {
            let entry = self.paged_values(consistency)?.with_lookups(&[lookup]).next_entry().await?;
            Ok(entry.and_then(|entry| entry.value))
        };
        read_whole_or_in_pieces(&[lookup], whole, in_pieces).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        let keys = self.keys(consistency)?;
        let whole = async { Ok(keys.get_many(keys_of(lookups)?).await?) };
        let in_pieces = async { self.paged_values(consistency)?.with_lookups(lookups).values().await };
        read_whole_or_in_pieces(lookups, whole, in_pieces).await
    }

    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        let entry = self
            .paged_read(consistency, lookups_request(Fetch::InfoOnly))?
            .with_lookups(&[lookup])
            .next_entry()
            .await;
        let info = entry.map(|entry| entry.as_ref().and_then(info_of));
        let fallback = async { describe(self.keys(consistency)?, lookup).await };
        fall_back_if_unsupported(info, fallback).await
    }

    async fn scan(&self, scan: Scan, consistency: Consistency) -> Result<(u64, Items<Row>)> {
        let client = self.client()?;
        let mut read = self.paged_read(consistency, scan_request(&scan))?;
        // The first page fixes the view, and so gives the sequence to return.
        let paged_scan = read.fetch().await.map(|page| {
            // A later page may reach an older node. The scan then continues with plain reads of the same
            // commit.
            let same_commit = HistoryView {
                client: client.clone(),
                name: self.name.clone(),
                consistency,
                sequence: page.sequence,
                time: page.time_ns,
            };
            (page.sequence, stream_rows(read, same_commit, scan.clone()))
        });
        let fallback = async {
            let view = HistoryView::open(client, &self.name, At::Now(consistency)).await?;
            Ok((view.sequence, view.scan(scan)))
        };
        fall_back_if_unsupported(paged_scan, fallback).await
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        let entry =
            self.paged_read(Consistency::Linearizable, Kind::LastValue(Nothing {}))?.next_entry().await;
        let value = entry.map(|entry| entry.and_then(|entry| entry.value));
        let fallback = async {
            let view = HistoryView::open(self.client()?, &self.name, At::NOW).await?;
            let newest = view.newest_first(Values::All, 1).try_next().await?;
            Ok(newest.and_then(|entry| entry.value))
        };
        fall_back_if_unsupported(value, fallback).await
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let outcome = write::commit(self.writer()?, self, batch).await?;
        self.origin.see(outcome.sequence.unwrap_or(0));
        Ok(outcome)
    }

    /// Waits for a turn. The flag in the result says whether the turn is a lock.
    async fn claim(&self, claim: &Claim) -> Result<Option<(Turn, bool)>> {
        let client = self.writer()?;
        // A client without a private runtime makes its calls on the caller's runtime.
        let runtime = client.runtime().cloned().unwrap_or_else(tokio::runtime::Handle::current);
        self.turns.claim(client, &runtime, claim, client.deadline).await
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        // This fails on a read-only keyspace. The upload itself always uses the private runtime.
        self.writer()?;
        write::upload(self.origin.detached()?, self)
    }

    /// Every commit of a cluster is durable when it returns.
    async fn sync(&self) -> Result<()> {
        Ok(())
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        Ok(Box::new(RemoteWatch::open(self.client()?, &self.name, request).await?))
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        watch::commits(self.client()?, &self.name, from).await
    }

    /// The keys and values that the commit `sequence` has put; `None` if the batch log lacks that commit.
    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        match self.keys(Consistency::Linearizable)?.batch(sequence).await {
            // The commit is longer than a message, so it has to come from the stream of commits below.
            Err(failure) if failure.kind() == FailureKind::InvalidInput => {}
            pairs => return Ok(pairs?),
        }
        let first = self.commits(sequence).await?.try_next().await?;
        let commit = first.filter(|commit| commit.sequence == sequence);
        // A delete has no value, and gives no pair.
        let pair = |change: Change| Some((change.key, change.value?));
        Ok(commit.map(|commit| commit.changes.into_iter().filter_map(pair).collect()))
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        Ok(self.writer()?.keys().prune(before).await?)
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        let status = calls::status(self.client()?, &self.name, consistency).await?;
        self.origin.see(status.sequence);
        Ok(status)
    }

    fn sequence_seen(&self) -> u64 {
        // `see` returns the highest sequence so far, which 0 cannot raise.
        self.origin.see(0)
    }

    async fn stored_bytes(&self) -> Result<u64> {
        let page = self.paged_read(Consistency::Linearizable, Kind::StoredBytes(Nothing {}))?.fetch().await;
        fall_back_if_unsupported(page.map(|page| page.bytes), async { Err(too_old("report its size")) }).await
    }

    async fn namespace(&self, name: &str, create: bool) -> Result<Option<Arc<dyn Keyspace>>> {
        if !create {
            return self.find_namespace(name, Consistency::Linearizable).await;
        }
        // A read-only keyspace can still return a namespace that exists. For a missing one, `writer` fails
        // below.
        if self.is_read_only {
            let found = self.find_namespace(name, Consistency::Linearizable).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        calls::ensure_namespace(self.writer()?, name).await?;
        Ok(Some(self.with_namespace(name)))
    }

    async fn find_namespace(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Arc<dyn Keyspace>>> {
        let exists = calls::has_namespace(self.client()?, name, consistency).await?;
        Ok(exists.then(|| self.with_namespace(name)))
    }

    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        calls::namespaces(self.client()?, consistency).await
    }

    async fn members(&self) -> Result<Members> {
        calls::members(self.client()?).await
    }

    fn close(&self) -> Result<()> {
        Ok(())
    }
}
