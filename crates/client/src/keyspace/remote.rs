//! `Remote`: the keyspace of a cluster, through a client.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use pentad_keyspace::{
    At, Batch, Capabilities, Commit, Consistency, Items, Keyspace, Lookup, Members, Namespaces, Outcome,
    Result, Status, Upload, View, Watch, WatchRequest, async_trait,
};

use super::retained::{Retained, key_of, too_old};
use super::watch::{self, RemoteWatch};
use super::{calls, write};
use crate::{Caller as _, Client};

#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// The client of the user.
    origin: Client,
    /// The client that makes the calls.
    calling: OnceLock<Client>,
    name: String,
}

impl Remote {
    /// A keyspace whose calls need no runtime of their caller.
    pub(crate) fn detached(origin: Client) -> Self {
        Self { origin, calling: OnceLock::new(), name: String::new() }
    }

    fn client(&self) -> Result<&Client> {
        if let Some(client) = self.calling.get() {
            return Ok(client);
        }
        let client = self.origin.detached()?;
        Ok(self.calling.get_or_init(|| client))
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
        calls::capabilities(self.origin.limits())
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        let view = Retained::open(self.client()?, &self.name, at).await?;
        self.origin.see(view.sequence);
        Ok(Arc::new(view))
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        let keys = self.client()?.keys().reading(consistency.into()).in_namespace(&self.name);
        Ok(keys.get(key_of(lookup)?).await?)
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        Err(too_old("read the last entry"))
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let outcome = write::commit(self.client()?, &self.name, batch).await?;
        self.origin.see(outcome.sequence.unwrap_or(0));
        Ok(outcome)
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        write::upload(self.origin.detached()?)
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

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        Ok(self.client()?.keys().in_namespace(&self.name).batch(sequence).await?)
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        Ok(self.client()?.keys().prune(before).await?)
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        let status = calls::status(self.client()?, &self.name, consistency).await?;
        self.origin.see(status.sequence);
        Ok(status)
    }

    fn sequence_seen(&self) -> u64 {
        self.origin.see(0)
    }

    async fn stored_bytes(&self) -> Result<u64> {
        Err(too_old("report its size"))
    }

    async fn namespace(&self, name: &str, create: bool) -> Result<Option<Arc<dyn Keyspace>>> {
        let exists = calls::has_namespace(self.client()?, name, create).await?;
        Ok(exists.then(|| Arc::new(Self { name: name.to_owned(), ..self.clone() }) as _))
    }

    async fn namespaces(&self) -> Result<Namespaces> {
        calls::namespaces(self.client()?).await
    }

    async fn members(&self) -> Result<Members> {
        calls::members(self.client()?).await
    }

    fn close(&self) -> Result<()> {
        Ok(())
    }
}
