//! `Replica`: the keyspace of a cluster, through one of its nodes.
//!
//! Invariant: the cluster decides the writes. A read waits until this replica satisfies its consistency, and then
//! reads the store in place.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use pentad_client::keyspace::{calls, turn, write};
use pentad_client::security::Scope;
use pentad_client::wire::complete::call;
use pentad_client::{Failure, Keys};
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Backup, Batch, Capabilities, Commit, Consistency, Error, Info, Items, KeyRange, Keyspace, Lookup,
    Members, Namespaces, Outcome, Result, Row, Scan, Status, Turn, Upload, View, Watch, WatchRequest,
    async_trait,
};

use super::host::{Host, Source};
use super::view::{ROWS_PER_CHECK, ReplicaView};
use super::watch::ReplicaWatch;

#[derive(Clone, Debug)]
pub(crate) struct Replica {
    host: Arc<Host>,
    name: String,
    /// Keeps the node of an embedding program running.
    _node: Option<Arc<dyn Any + Send + Sync>>,
}

impl Replica {
    pub(crate) fn new(host: Host, node: Option<Arc<dyn Any + Send + Sync>>) -> Self {
        Self { host: Arc::new(host), name: String::new(), _node: node }
    }

    pub(crate) fn of(host: Arc<Host>, name: &str) -> Self {
        Self { host, name: name.to_owned(), _node: None }
    }

    /// Takes a view without a check of the token. The view checks its reads.
    pub(crate) async fn open_view(&self, at: At) -> Result<Arc<dyn View>> {
        let view = async { Ok(Arc::new(ReplicaView::open(&self.host, &self.name, at).await?) as _) };
        self.host.measured(call::Kind::View(Default::default()), view).await
    }

    async fn source(&self, consistency: Consistency) -> Result<Source, Failure> {
        self.host.source(&self.name, consistency).await
    }
}

#[async_trait]
impl Keyspace for Replica {
    fn place(&self) -> String {
        let me = self.host.shared.me.now();
        if me.address.is_empty() { format!("node {}", me.node_id) } else { me.address.clone() }
    }

    fn store_id(&self) -> Vec<u8> {
        self.host.shared.me.now().cluster_id.to_vec()
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> Capabilities {
        calls::capabilities(self.host.limits, self.host.shared.bucket().is_some())
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        self.host.admit_namespace(&self.name)?;
        self.open_view(at).await
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        let lookup = self.host.admit_value(&self.name, lookup)?;
        self.host
            .measured(call::Kind::Get(Default::default()), async {
                self.source(consistency).await?.get(lookup, Consistency::Eventual).await
            })
            .await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        let lookups = self.host.admit_values(&self.name, lookups)?;
        let values =
            async { self.source(consistency).await?.get_many(&lookups, Consistency::Eventual).await };
        self.host.measured(call::Kind::GetMulti(Default::default()), values).await
    }

    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        self.host.admit_namespace(&self.name)?;
        let info = async {
            ReplicaView::open(&self.host, &self.name, At::Now(consistency)).await?.info(lookup).await
        };
        self.host.measured(call::Kind::Describe(Default::default()), info).await
    }

    async fn scan(&self, scan: Scan, consistency: Consistency) -> Result<(u64, Items<Row>)> {
        self.host.admit_range(&self.name, &scan.range)?;
        let rows = async { self.source(consistency).await?.scan(scan, Consistency::Eventual).await };
        let (sequence, rows) = self.host.measured(call::Kind::Range(Default::default()), rows).await?;
        Ok((sequence, self.host.checked(rows, ROWS_PER_CHECK)))
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        self.host.admit_range(&self.name, &KeyRange::ALL)?;
        self.source(Consistency::Linearizable).await?.last_value().await
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        write::commit(&*self.host, self, batch).await
    }

    async fn claim(&self, claim: &Claim) -> Result<Option<(Turn, bool)>> {
        turn::claim(&*self.host, &self.host.runtime, claim).await
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        write::upload(Host::clone(&self.host), self)
    }

    /// Every commit of a cluster is durable when it returns.
    async fn sync(&self) -> Result<()> {
        Ok(())
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        Ok(Box::new(ReplicaWatch::open(&self.host, &self.name, request).await?))
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        self.host.admit_range(&self.name, &KeyRange::ALL)?;
        let commits = self.source(Consistency::Linearizable).await?.commits(from).await?;
        Ok(self.host.checked(commits, 1))
    }

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        self.host.admit_range(&self.name, &KeyRange::ALL)?;
        let pairs = async { self.source(Consistency::Linearizable).await?.pairs(sequence).await };
        self.host.measured(call::Kind::Batch(Default::default()), pairs).await
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        let dropped = Keys::new(&*self.host).prune(before).await?;
        // A prune takes no sequence, so only a linearizable read waits until this replica has applied it.
        let done =
            format!("the prune took place, of {dropped} batches, but this replica does not show it yet");
        self.host
            .source("", Consistency::Linearizable)
            .await
            .map_err(|failure| Error::from(failure).context(done))?;
        Ok(dropped)
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        calls::status(&*self.host, &self.name, consistency).await
    }

    fn sequence_seen(&self) -> u64 {
        self.host.shared.sequence()
    }

    async fn stored_bytes(&self) -> Result<u64> {
        // The size depends on all keys.
        self.host.access.check_scope((!self.host.access.covers_all_keys()).then_some(Scope::Admin))?;
        self.host.access.count()?;
        self.host.source("", Consistency::Linearizable).await?.stored_bytes().await
    }

    async fn namespace(&self, name: &str, create: bool) -> Result<Option<Arc<dyn Keyspace>>> {
        if !create {
            return self.find_namespace(name, Consistency::Linearizable).await;
        }
        calls::ensure_namespace(&*self.host, name).await?;
        Ok(Some(Arc::new(Self { name: name.to_owned(), ..self.clone() })))
    }

    async fn find_namespace(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Arc<dyn Keyspace>>> {
        let exists = calls::has_namespace(&*self.host, name, consistency).await?;
        Ok(exists.then(|| Arc::new(Self { name: name.to_owned(), ..self.clone() }) as _))
    }

    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        calls::namespaces(&*self.host, consistency).await
    }

    async fn members(&self) -> Result<Members> {
        calls::members(&*self.host).await
    }

    fn take_backup(&self, to: &std::path::Path) -> Result<Backup> {
        let taken = super::backup::take(&self.host, to).map_err(Failure::from)?;
        Ok(Backup::new(taken.number, taken.sequence.0, taken.bytes))
    }

    fn close(&self) -> Result<()> {
        Ok(())
    }
}
