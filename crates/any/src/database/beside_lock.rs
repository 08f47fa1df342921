//! `BesideLock`: the keyspace that a `Database` uses while its store has an exclusive transaction.
//!
//! An exclusive transaction (`begin_write`) holds a lock that makes other writes wait. If its holder also
//! wrote directly to the keyspace, that write would wait for ever. [`AsyncStore::commit`] detects this case,
//! and fails once the transaction stays idle. So the two commit methods here go through the store. All other
//! methods only forward to the keyspace of the store.

use std::sync::Arc;

use pentad_keyspace::{
    At, Batch, Bytes, Capabilities, Commit, Consistency, Info, Items, Keyspace, Lookup, Members, Namespaces,
    Outcome, Result, Row, Scan, Status, Upload, View, Watch, WatchRequest, async_trait,
};

use crate::AsyncStore;

#[derive(Debug)]
pub(super) struct BesideLock(pub(super) AsyncStore);

#[async_trait]
impl Keyspace for BesideLock {
    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        self.0.commit(batch).await
    }

    fn commit_blocking(&self, batch: Batch) -> Result<Outcome> {
        self.0.to_blocking().commit(batch)
    }

    fn place(&self) -> String {
        self.0.keyspace().place()
    }

    fn store_id(&self) -> Vec<u8> {
        self.0.keyspace().store_id()
    }

    fn name(&self) -> &str {
        self.0.keyspace().name()
    }

    fn capabilities(&self) -> Capabilities {
        self.0.keyspace().capabilities()
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        self.0.keyspace().view(at).await
    }

    async fn get(&self, lookup: Lookup<'_>, level: Consistency) -> Result<Option<Bytes>> {
        self.0.keyspace().get(lookup, level).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], level: Consistency) -> Result<Vec<Option<Bytes>>> {
        self.0.keyspace().get_many(lookups, level).await
    }

    async fn info(&self, lookup: Lookup<'_>, level: Consistency) -> Result<Option<Info>> {
        self.0.keyspace().info(lookup, level).await
    }

    async fn scan(&self, scan: Scan, level: Consistency) -> Result<(u64, Items<Row>)> {
        self.0.keyspace().scan(scan, level).await
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        self.0.keyspace().last_value().await
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        self.0.keyspace().upload()
    }

    async fn sync(&self) -> Result<()> {
        self.0.keyspace().sync().await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        self.0.keyspace().watch(request).await
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        self.0.keyspace().commits(from).await
    }

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        self.0.keyspace().pairs(sequence).await
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        self.0.keyspace().prune(before).await
    }

    async fn status(&self, level: Consistency) -> Result<Status> {
        self.0.keyspace().status(level).await
    }

    fn sequence_seen(&self) -> u64 {
        self.0.keyspace().sequence_seen()
    }

    async fn stored_bytes(&self) -> Result<u64> {
        self.0.keyspace().stored_bytes().await
    }

    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>> {
        self.0.keyspace().open_namespace(name).await
    }

    async fn find_namespace(&self, name: &str, level: Consistency) -> Result<Option<Arc<dyn Keyspace>>> {
        self.0.keyspace().find_namespace(name, level).await
    }

    async fn namespaces(&self, level: Consistency) -> Result<Namespaces> {
        self.0.keyspace().namespaces(level).await
    }

    async fn members(&self) -> Result<Members> {
        self.0.keyspace().members().await
    }

    fn close(&self) -> Result<()> {
        self.0.keyspace().close()
    }
}
