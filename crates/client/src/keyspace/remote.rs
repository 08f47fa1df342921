//! `Remote`: the keyspace of a cluster, through a client. `Client::keyspace` and the storage traits of a
//! client use it.
//!
//! Each method of `Keyspace` becomes calls of the client. There are two families of reads:
//!
//! - *Plain* reads, through `Reads`, are the cheapest. The reply has to fit into one message.
//! - *Paged* reads, through `PagedRead`, return values of any length, and find entries by the hash of their key.
//!
//! A get of a key tries the plain read first.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::tables::{is_plain, plain_scan};
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Batch, Capabilities, Change, Commit, Consistency, Error, ErrorKind, Info, Items, Keyspace, Lookup,
    Members, Namespaces, Outcome, Result, Row, Scan, Status, Turn, Upload, View, Watch, WatchRequest,
    async_trait,
};
use pentad_protocol::keyspace::calls::Reads;
use pentad_protocol::keyspace::turn::OwnTurns;
use pentad_protocol::keyspace::{calls, write};
use pentad_protocol::wire::{Nothing, view_request::Kind};

use super::paged_read::{Fetch, PagedRead, lookups_request};
use super::snapshot_view::{SnapshotView, info_of, scan_request, stream_rows};
use super::watch::{self, RemoteWatch};
use crate::{Client, FailureKind};

#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// The client of the user.
    origin: Client,
    /// The client that makes the calls: `origin`, or its twin. In a detached keyspace, the first call sets
    /// it.
    calling: OnceLock<Client>,
    /// The namespace; empty for the default keyspace.
    name: String,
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
    fn reads(&self, consistency: Consistency) -> Result<Reads<'_, Client>> {
        Ok(self.client()?.reads(&self.name, consistency))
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

/// The key of a lookup that a plain read can answer.
fn plain_key<'k>(lookup: &Lookup<'k>) -> Option<&'k [u8]> {
    match lookup {
        Lookup::Key(key) => Some(key),
        Lookup::KeyOrHash(_) | Lookup::Hash(_) => None,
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
        Ok(Arc::new(view))
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        if let Some(key) = plain_key(&lookup) {
            match self.reads(consistency)?.get(key).await {
                // The value is longer than a message.
                Err(failure) if failure.kind() == FailureKind::InvalidInput => {}
                value => return Ok(value?),
            }
        }
        // Boxed, because the future of every get is as large as its largest path.
        let mut read = Box::new(self.paged_values(consistency)?.with_lookups(&[lookup]));
        let entry = Box::pin(read.next_entry()).await?;
        Ok(entry.and_then(|entry| entry.value))
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        if let Some(keys) = lookups.iter().map(plain_key).collect::<Option<Vec<_>>>() {
            match self.reads(consistency)?.get_many(&keys).await {
                // The keys or the values are longer than a message.
                Err(failure) if failure.kind() == FailureKind::InvalidInput => {}
                values => return Ok(values?),
            }
        }
        Box::pin(self.paged_values(consistency)?.with_lookups(lookups).values()).await
    }

    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        let mut read =
            self.paged_read(consistency, lookups_request(Fetch::InfoOnly))?.with_lookups(&[lookup]);
        Ok(read.next_entry().await?.as_ref().and_then(info_of))
    }

    async fn scan(&self, scan: Scan, consistency: Consistency) -> Result<(u64, Items<Row>)> {
        let mut read = self.paged_read(consistency, scan_request(scan))?;
        // The first page fixes the view, and so gives the sequence to return.
        let first_page = read.fetch().await?;
        Ok((first_page.sequence, stream_rows(read)))
    }

    async fn scan_plain(&self, scan: Scan, consistency: Consistency) -> Result<Items<Row>> {
        // A store without tables needs no round trip for a view.
        let mut read = self.paged_read(consistency, scan_request(scan.clone()))?;
        if read.fetch().await?.lacks_tables || !is_plain(&scan.range) {
            return Ok(stream_rows(read));
        }
        drop(read);
        plain_scan(self, scan, At::Now(consistency)).await
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        let mut read = self.paged_read(Consistency::Linearizable, Kind::LastValue(Nothing {}))?;
        Ok(read.next_entry().await?.and_then(|entry| entry.value))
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
        let client = self.origin.detached()?;
        let runtime = client.runtime().expect("a detached client has a runtime").clone();
        write::upload(client, &runtime, self.origin.spool(), self)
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
        match self.reads(Consistency::Linearizable)?.pairs(sequence).await {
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
        Ok(calls::prune(self.writer()?, before).await?)
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        let extent = self.reads(consistency)?.extent().await?;
        self.origin.see(extent.sequence);
        // A store without commits can be read at the sequence 0.
        let view_of_empty_store = (extent.sequence == 0).then_some(0);
        Ok(Status {
            sequence: extent.sequence,
            oldest_commit: extent.oldest_batch,
            oldest_view: extent.oldest_readable.or(view_of_empty_store),
            entries: extent.live_keys,
        })
    }

    fn sequence_seen(&self) -> u64 {
        // `see` returns the highest sequence so far, which 0 cannot raise.
        self.origin.see(0)
    }

    async fn stored_bytes(&self) -> Result<u64> {
        let mut read = self.paged_read(Consistency::Linearizable, Kind::StoredBytes(Nothing {}))?;
        Ok(read.fetch().await?.bytes)
    }

    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>> {
        if let Some(found) = self.find_namespace(name, Consistency::Linearizable).await? {
            return Ok(found);
        }
        calls::make_namespace(self.writer()?, name).await?;
        Ok(self.with_namespace(name))
    }

    async fn find_namespace(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Arc<dyn Keyspace>>> {
        let exists = self.client()?.reads(name, consistency).has_namespace().await?;
        Ok(exists.then(|| self.with_namespace(name)))
    }

    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        Ok(self.reads(consistency)?.namespaces().await?)
    }

    async fn members(&self) -> Result<Members> {
        Ok(self.client()?.cluster().members().await?.into())
    }

    fn close(&self) -> Result<()> {
        Ok(())
    }
}
