//! `Bucket`: implements `Keyspace`, the trait of all backends, for a store on object storage.
//!
//! A `Bucket` is the main keyspace of its store, or one namespace. A read takes three steps:
//!
//! 1. The store *catches up*, if the read asks for that consistency: it makes every commit visible that is in
//!    the object store now. [`Reads`] can turn this off.
//! 2. The read takes a [`RowView`] of the main keyspace.
//! 3. The view *enters* the namespace of this `Bucket`. That fails if the namespace was dropped.
//!
//! A program opens the store as its one *writer*, or as a *reader* that follows the writer. To catch up, a
//! reader fetches the new commits. The writer only waits for its running write, which readers may see
//! already. Writes fail unless this program is the writer, and so do the reads of a writer that has lost its
//! claim. A bucket keeps no older states. It only keeps the batch log.
//!
//! Invariant: every future and stream that reaches SlateDB or Tokio is polled through [`Store::around`],
//! which enters the store's own runtime. So callers need no runtime.

mod view;
mod watch;

use std::sync::Arc;

use futures_util::{TryStreamExt as _, stream};
use pentad_keyspace::files::{CompactReport, Observer, all_entries};
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Batch, Bytes, Capabilities, Commit, Consistency, Error, ErrorKind, Info, Items, Keyspace, Lookup,
    Members, Namespaces, Outcome, Result, Status, Turn, Upload, Values, View as _, Watch, WatchRequest,
    async_trait, escape_key, wait,
};
use pentad_traits::{NodeMeta, NodeRole, NodeStatus};

use self::view::BucketView;
use crate::store::{LogReader, ReplacedTables, RowView, Space, Store};

/// The state that the reads of a keyspace see.
#[derive(Clone, Debug)]
pub(crate) enum Reads {
    /// The store catches up first, unless the read is eventual.
    AsRequested,
    /// The store never catches up.
    Eventual,
    /// The one state of a snapshot, whose store is a reader.
    Fixed(RowView),
}

/// A store on object storage, or one of its namespaces.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Store,
    reads: Reads,
    /// The name of the namespace. It is empty for the main keyspace.
    name: String,
    /// The number of the namespace. Unlike a name, a number is never used again after a drop.
    space: Space,
}

impl Bucket {
    pub(crate) fn new(store: Store, reads: Reads) -> Self {
        Self { store, reads, name: String::new(), space: Space::OWN }
    }

    async fn main_view(&self, consistency: Consistency) -> Result<RowView> {
        self.main_view_for(None, consistency).await
    }

    /// A view of the main keyspace. If `only` lists lookups, the store may skip catching up for all other
    /// entries. The set of namespaces still has the requested consistency.
    async fn main_view_for(&self, only: Option<&[Lookup<'_>]>, consistency: Consistency) -> Result<RowView> {
        match (&self.reads, consistency) {
            (Reads::Fixed(view), _) => {
                self.store.check_open()?;
                return Ok(view.clone());
            }
            (Reads::AsRequested, Consistency::Linearizable | Consistency::Lease) => {
                self.store.catch_up(only).await?
            }
            (Reads::AsRequested, Consistency::Eventual) | (Reads::Eventual, _) => {}
        }
        self.store.confirm_claim().await?;
        self.store.view()
    }

    async fn current_view(&self, consistency: Consistency) -> Result<RowView> {
        self.enter(self.main_view(consistency).await?).await
    }

    /// Moves `view` to this keyspace. Fails if the namespace was dropped, even if a new namespace has its
    /// name.
    async fn enter(&self, view: RowView) -> Result<RowView> {
        let view = self.store.around(view.enter(self.space)).await?;
        if view.is_dropped() {
            let text = format!("the namespace {} was dropped", escape_key(self.name.as_bytes()));
            return Err(Error::new(ErrorKind::KeyNotFound, text));
        }
        Ok(view)
    }

    /// A view of this keyspace that has the requested consistency only for `lookups`. It may be stale for
    /// other entries, so the caller must read nothing else from it.
    async fn view_for(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<BucketView> {
        let main_view = self.main_view_for(Some(lookups), consistency).await?;
        Ok(BucketView { view: self.enter(main_view).await?, store: self.store.clone() })
    }

    /// A view of the commit `sequence`, at the time of that commit. Fails unless it is the newest commit.
    async fn view_of_commit(&self, sequence: u64) -> Result<RowView> {
        let mut view = self.current_view(Consistency::Eventual).await?;
        // Catch up only if the commit is not visible yet.
        if sequence > view.state.sequence {
            view = self.current_view(Consistency::Linearizable).await?;
        }
        let newest = view.state.sequence;
        if sequence > newest {
            let text = format!("commit {sequence} does not exist yet; the newest one is {newest}");
            return Err(Error::new(ErrorKind::NotRetained, text));
        }
        if sequence < newest {
            return Err(unsupported(&self.store, format_args!("states before its newest commit, {newest}")));
        }
        // Deadlines are evaluated at the time of the commit. If the batch log no longer has the commit, the
        // latest time that the store has recorded stands in.
        let logged = self.store.around(view.commit(sequence)).await?;
        view.now_ns = logged.map_or(view.state.time_ns, |logged| logged.time_ns);
        Ok(view)
    }

    /// Whether this is the keyspace of a snapshot.
    fn is_fixed(&self) -> bool {
        matches!(self.reads, Reads::Fixed(_))
    }

    /// The store, for a write. Fails in a reader, and in a snapshot.
    fn writer(&self) -> Result<&Store> {
        if self.store.is_writer() { Ok(&self.store) } else { Err(self.store.read_only()) }
    }
}

fn unsupported(store: &Store, lacking: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unsupported, format!("{} is in a bucket, which has no {lacking}", store.url()))
}

/// A commit with its changes in `space`; `None` if the batch log does not have it.
async fn commit_in(
    view: &RowView,
    log: &mut LogReader,
    space: Space,
    sequence: u64,
) -> Result<Option<Commit>> {
    let Some(logged) = view.commit_from(log, sequence).await? else { return Ok(None) };
    let time = logged.time_ns;
    let changes = view.changes(logged, space, |_key| true).await?;
    Ok(Some(Commit { sequence, time, changes }))
}

#[async_trait]
impl Keyspace for Bucket {
    fn place(&self) -> String {
        self.store.url().to_owned()
    }

    fn store_id(&self) -> Vec<u8> {
        self.store.id().into()
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> Capabilities {
        let limits = self.store.limits();
        Capabilities {
            history: false,
            estimates: false,
            key_bytes_max: limits.key_bytes_max,
            kv_value_bytes_max: limits.kv_value_bytes_max.min(limits.value_bytes_max),
            kv_keys_max: limits.kv_keys_max,
        }
    }

    async fn view(&self, at: At) -> Result<Arc<dyn pentad_keyspace::View>> {
        let view = match at {
            At::Now(consistency) => self.current_view(consistency).await?,
            At::Commit(sequence) => self.view_of_commit(sequence).await?,
        };
        Ok(Arc::new(BucketView { view, store: self.store.clone() }))
    }

    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        self.view_for(&[lookup], consistency).await?.get(lookup).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        self.view_for(lookups, consistency).await?.get_many(lookups).await
    }

    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        self.view_for(&[lookup], consistency).await?.info(lookup).await
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        let limit = 1;
        let newest = self.view(At::NOW).await?.newest_first(Values::All, limit).try_next().await?;
        Ok(newest.and_then(|entry| entry.value))
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let is_ensured = batch.is_ensured;
        let outcome = self.writer()?.commit_in(self.space, self.name(), batch).await?;
        outcome.ensured(is_ensured)
    }

    async fn claim(&self, claim: &Claim) -> Result<Option<(Turn, bool)>> {
        // Only the writer can run an exclusive transaction. Elsewhere, other transactions just get no turn.
        if claim.is_exclusive() {
            self.writer()?;
        }
        Ok(self.store.turn(claim).await.map(|turn| (turn, claim.is_lock())))
    }

    fn applies_requests_once(&self) -> bool {
        true
    }

    fn compact_online(&self, _: Observer<'_>) -> Result<CompactReport> {
        let store =
            self.writer().map_err(|error| error.context("only the writer of a bucket compacts it"))?;
        let compacted = store.compact_tables(ReplacedTables::Keep)?;
        let entries = wait(all_entries(self))?;
        Ok(CompactReport {
            segments_before: compacted.tables_before,
            segments_after: compacted.tables_after,
            bytes_before: compacted.bytes_before,
            bytes_after: compacted.bytes_after,
            entries,
            damaged_segments: 0,
            held_back_segments: 0,
        })
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        Ok(Box::new(self.writer()?.stream()?))
    }

    async fn sync(&self) -> Result<()> {
        if self.store.is_writer() {
            self.store.submit_sync().await?;
        } else {
            // A reader or a snapshot has nothing to sync.
            self.store.check_open()?;
        }
        Ok(())
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        self.store.around(watch::open(self.clone(), request)).await
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        let view = self.current_view(Consistency::Linearizable).await?;
        let space = self.space;
        // The stream begins at the first retained commit from `from` on, and ends after the last commit of
        // the view.
        let first = from.max(view.state.oldest);
        let commits = stream::unfold(
            (first, view, LogReader::default()),
            move |(sequence, view, mut log)| async move {
                let commit = commit_in(&view, &mut log, space, sequence).await.transpose()?;
                // After an error the stream tries the same commit again, unless that commit is damaged.
                let should_retry = commit.as_ref().is_err_and(|error| error.kind() != ErrorKind::Damaged);
                let next = if should_retry { sequence } else { sequence + 1 };
                Some((commit, (next, view, log)))
            },
        );
        Ok(view::listing(&self.store, usize::MAX, commits))
    }

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        let view = self.current_view(Consistency::Linearizable).await?;
        let commit =
            self.store.around(commit_in(&view, &mut LogReader::default(), self.space, sequence)).await?;
        let Some(commit) = commit else { return Ok(None) };
        // A delete has no value, and is left out.
        let puts = commit.changes.into_iter().filter_map(|change| Some((change.key, change.value?)));
        Ok(Some(puts.collect()))
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        self.writer()?.submit_prune(before).await
    }

    async fn status(&self, consistency: Consistency) -> Result<Status> {
        let view = self.current_view(consistency).await?;
        let sequence = view.state.sequence;
        let entries = self.store.around(view.len()).await?;
        Ok(Status { sequence, oldest_commit: view.oldest_commit(), oldest_view: Some(sequence), entries })
    }

    fn sequence_seen(&self) -> u64 {
        match &self.reads {
            Reads::Fixed(view) => view.state.sequence,
            Reads::AsRequested | Reads::Eventual => self.store.sequence(),
        }
    }

    async fn stored_bytes(&self) -> Result<u64> {
        self.store.around(self.store.object_bytes()).await
    }

    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>> {
        // The empty list of lookups asks only for an up-to-date set of namespaces.
        let view = self.main_view_for(Some(&[]), Consistency::Linearizable).await?;
        let space = match self.store.around(view.namespace(name)).await? {
            Some(space) => space,
            None => self.writer()?.create_namespace(name.to_owned()).await?,
        };
        Ok(Arc::new(Self { name: name.to_owned(), space, ..self.clone() }))
    }

    async fn find_namespace(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Arc<dyn Keyspace>>> {
        // Servers rely on this view for their eventual reads, so it covers all entries.
        let view = self.main_view(consistency).await?;
        let found = self.store.around(view.namespace(name)).await?;
        Ok(found.map(|space| Arc::new(Self { name: name.to_owned(), space, ..self.clone() }) as _))
    }

    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces> {
        let view = self.main_view(consistency).await?;
        Ok(Namespaces { names: self.store.around(view.namespaces()).await?, fault: None })
    }

    async fn members(&self) -> Result<Members> {
        self.store.check_open()?;
        if self.store.is_writer() {
            return Ok(Members::default());
        }
        // A reader lists only itself, because it does not know whether a writer runs.
        let role = NodeRole::Learner.into();
        let status = NodeStatus::ReadOnly.into();
        Ok(Members { nodes: vec![NodeMeta { id: 1, address: String::new(), role, status }], leader: None })
    }

    fn close(&self) -> Result<()> {
        self.store.close()
    }
}
