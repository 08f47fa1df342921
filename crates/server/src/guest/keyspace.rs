//! `GuestKeyspace`: one namespace of a server as a `Keyspace`, with the rights of one guest.
//!
//! The ports for other protocols, such as Redis and etcd, and the program that runs the server use the store
//! through this type.
//!
//! A read takes three steps:
//!
//! 1. An `admit_` method of the guest checks the token. All but `admit_namespace` also count the read against
//!    the token's rate limit.
//! 2. `source` waits until this server's copy of the store satisfies the consistency of the read.
//! 3. The read runs on that copy. An eventual read is enough by then. `measured` records it in the metrics.
//!
//! For a lookup, step 1 returns the lookup to use. For a token with a prefix, that lookup leaves out the
//! entries that are stored under a hash without a key, because no prefix covers them. A read that returns a
//! stream checks the token again while it runs, through `while_token_is_valid`.
//!
//! Invariant: the backend decides all writes, and a read needs no message.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::budget::yielding;
use pentad_keyspace::direct::DirectKeyspace;
use pentad_keyspace::effects::{Action, Effect, Target};
use pentad_keyspace::files::{LentFiles, LogHold};
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Backup, Batch, Capabilities, Commit, Consistency, Info, Items, KeyRange, Keyspace, Lookup, Members,
    Namespaces, Outcome, Result, Row, Scan, Status, Turn, Upload, View, Watch, WatchRequest, async_trait,
};
use pentad_protocol::Failure;
use pentad_protocol::keyspace::{calls, write};

use super::handle::Guest;
use super::many::LOCAL_STEP;
use super::revocable_files::RevocableFiles;
use super::view::{GuestView, ROWS_PER_CHECK};
use super::watch::{GuestWatch, LargeCommits};
use super::writes::WriteTransport;
use crate::backend::CALL_MAX;
use crate::telemetry::CallKind;

#[derive(Clone, Debug)]
pub(crate) struct GuestKeyspace {
    pub(super) guest: Arc<Guest>,
    /// The namespace; empty for the main keyspace.
    pub(super) name: String,
    /// Keeps the server of an embedding program running.
    _server: Option<Arc<dyn Any + Send + Sync>>,
}

impl GuestKeyspace {
    /// The main keyspace. It holds `server`, if there is one, for as long as it lives.
    pub(crate) fn new(guest: Guest, server: Option<Arc<dyn Any + Send + Sync>>) -> Self {
        Self { guest: Arc::new(guest), name: String::new(), _server: server }
    }

    /// The namespace `name`, which need not exist.
    pub(crate) fn of(guest: Arc<Guest>, name: &str) -> Self {
        Self { guest, name: name.to_owned(), _server: None }
    }

    /// Takes a view without a check of the token. The view checks its reads.
    pub(crate) async fn open_view(&self, at: At) -> Result<Arc<dyn View>> {
        let view = async { Ok(Arc::new(GuestView::open(&self.guest, &self.name, at, None).await?) as _) };
        self.guest.measured(CallKind::View, view).await
    }

    /// A handle of the namespace `name` with the same guest.
    fn sibling(&self, name: &str) -> Arc<dyn Keyspace> {
        Arc::new(Self { name: name.to_owned(), ..self.clone() })
    }

    /// This server's copy of the namespace, once its eventual reads satisfy `consistency`. It checks no
    /// token.
    async fn source(&self, consistency: Consistency) -> Result<Arc<dyn Keyspace>, Failure> {
        Ok(self.guest.source(&self.name, consistency).await?.keyspace)
    }
}

#[async_trait]
impl Keyspace for GuestKeyspace {
    fn place(&self) -> String {
        let me = self.guest.service.backend.identity();
        if me.address.is_empty() { format!("node {}", me.node_id) } else { me.address }
    }

    fn store_id(&self) -> Vec<u8> {
        self.guest.service.backend.identity().cluster_id.to_vec()
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> Capabilities {
        let serves_bucket = !self.guest.service.backend.has_history();
        calls::capabilities(self.guest.service.host.limits.interface, serves_bucket)
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        self.guest.admit_namespace(&self.name)?;
        self.open_view(at).await
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        let lookup = self.guest.admit_value(&self.name, lookup)?;
        let value = async { self.source(consistency).await?.get(lookup, Consistency::Eventual).await };
        self.guest.measured(CallKind::Get, value).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        let lookups = self.guest.admit_values(&self.name, lookups)?;
        let values = async {
            let source = self.source(consistency).await?;
            // `read_many` keeps a client of the network within the memory budget, and checks that after every
            // `LOCAL_STEP` values. A shorter read, or a caller in this process, does without it.
            if self.guest.account.is_none() || lookups.len() <= LOCAL_STEP {
                return source.get_many(&lookups, Consistency::Eventual).await;
            }
            let view = source.view(At::Now(Consistency::Eventual)).await?;
            self.guest.read_many(&*view, &lookups).await
        };
        self.guest.measured(CallKind::GetMulti, values).await
    }

    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        self.guest.admit_namespace(&self.name)?;
        // The view checks the lookup against the token, and translates the offset in the result.
        let info = async {
            GuestView::open(&self.guest, &self.name, At::Now(consistency), None).await?.info(lookup).await
        };
        self.guest.measured(CallKind::Describe, info).await
    }

    async fn scan(&self, scan: Scan, consistency: Consistency) -> Result<(u64, Items<Row>)> {
        self.guest.admit_range(&self.name, &scan.range)?;
        let rows = async { self.source(consistency).await?.scan(scan, Consistency::Eventual).await };
        let (sequence, rows) = self.guest.measured(CallKind::Range, rows).await?;
        // A long scan lets other tasks run. The closure counts the rows nested in an item, and a row has
        // none.
        let rows = yielding(rows, |_| 0);
        Ok((sequence, self.guest.while_token_is_valid(rows, ROWS_PER_CHECK)))
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        self.guest.admit_range(&self.name, &KeyRange::ALL)?;
        let keyspace = self.source(Consistency::Linearizable).await?;
        let view = keyspace.view(At::Now(Consistency::Eventual)).await?;
        // This read may visit all keys. `visit` estimates them on the view, and moves a long read to a
        // thread.
        let read = async move { keyspace.last_value().await };
        self.guest.service.scan_threads.visit(&*view, KeyRange::ALL, read).await
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        match self.guest.service.backend.local_writer() {
            Some(writer) => self.guest.commit_locally(writer, &self.name, batch).await,
            // A log or another server needs the batch as a message.
            None => write::commit(&WriteTransport(&self.guest), self, batch).await,
        }
    }

    /// Waits for a turn on the claimed keys. The flag says whether the turn is a lock. `None` if no turn is
    /// granted.
    async fn claim(&self, claim: &Claim) -> Result<Option<(Turn, bool)>> {
        let service = &self.guest.service;
        match service.backend.local_writer() {
            Some(writer) => self.guest.claim_locally(writer, claim).await,
            None => service.own_turns.claim(&*self.guest, &service.host.runtime, claim, CALL_MAX).await,
        }
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        match self.guest.service.backend.local_writer() {
            Some(writer) => self.guest.upload_locally(&**writer),
            None => {
                let service = &self.guest.service;
                write::upload(Guest::clone(&self.guest), &service.host.runtime, &service.spool, self)
            }
        }
    }

    /// Every commit of a server is durable when it returns.
    async fn sync(&self) -> Result<()> {
        Ok(())
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        let watch =
            GuestWatch::open(&self.guest, &self.name, request, KeyRange::ALL, LargeCommits::Whole).await?;
        Ok(Box::new(watch.with_progress()))
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        self.guest.admit_range(&self.name, &KeyRange::ALL)?;
        let commits = self.source(Consistency::Linearizable).await?.commits(from).await?;
        let commits = yielding(commits, |commit| commit.changes.len());
        let commits_per_check = 1;
        Ok(self.guest.while_token_is_valid(commits, commits_per_check))
    }

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        self.guest.admit_range(&self.name, &KeyRange::ALL)?;
        let pairs = async { self.source(Consistency::Linearizable).await?.pairs(sequence).await };
        self.guest.measured(CallKind::Batch, pairs).await
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        self.guest.prune(before).await
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        self.guest.status_of(&self.name, consistency).await
    }

    fn sequence_seen(&self) -> u64 {
        self.guest.service.backend.sequence()
    }

    async fn stored_bytes(&self) -> Result<u64> {
        // This figure covers the whole store, so a token for one namespace or one prefix must not see it.
        self.guest.access.check(&Effect::new(Action::Name, "", Target::AllNamespaces))?;
        self.guest.access.count()?;
        self.guest.source("", Consistency::Linearizable).await?.keyspace.stored_bytes().await
    }

    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>> {
        if !self.guest.has_namespace(name, Consistency::Linearizable).await? {
            self.guest.make_namespace(name).await?;
        }
        Ok(self.sibling(name))
    }

    async fn find_namespace(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Arc<dyn Keyspace>>> {
        let exists = self.guest.has_namespace(name, consistency).await?;
        Ok(exists.then(|| self.sibling(name)))
    }

    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        self.guest.namespaces(consistency).await
    }

    async fn members(&self) -> Result<Members> {
        Ok(self.guest.members().await?.into())
    }

    fn take_backup(&self, to: &std::path::Path) -> Result<Backup> {
        self.guest.access.check(&Effect::on_store(Action::Administer))?;
        Ok(Arc::clone(&self.guest.service.backend).take_backup(to)?)
    }

    fn lend_files(&self, hold: Option<LogHold>) -> Result<LentFiles> {
        self.guest.access.check(&Effect::on_store(Action::Administer))?;
        let backend = Arc::clone(&self.guest.service.backend);
        // `closing` is a future that completes when the server begins to shut down.
        let closing = self.guest.service.host.closing();
        let lending = self.guest.service.host.run(async move {
            let files = match hold {
                Some(hold) => backend.backup_round(&hold.backup, hold.copied_segment).await?,
                None => backend.backup().await?,
            };
            Ok(LentFiles {
                // The server takes the files back if the backup stalls, or at its shutdown.
                files: Arc::new(RevocableFiles::new(files, closing)),
                owner: backend.identity().cluster_id,
                former_owners: backend.former_ids()?,
            })
        });
        pentad_keyspace::wait(lending).ok_or_else(crate::error::stopped)?
    }

    /// The fast path that commits a transaction's drafts as they are. Only a store with a local writer offers
    /// it.
    fn direct(&self) -> Option<&dyn DirectKeyspace> {
        self.guest.service.backend.local_writer().map(|_| self as _)
    }

    /// The store belongs to the server, so a guest does not close it.
    fn close(&self) -> Result<()> {
        Ok(())
    }
}
