//! The direct path: how a transaction of `pentad-keyspace` uses an engine in the same process.
//!
//! The transaction reads its snapshot without futures ([`DirectView`], [`DirectRows`]). The commit of its drafts
//! has two steps:
//!
//! 1. The transaction asks `can_validate` whether each of its views is a snapshot of this store.
//! 2. It hands over the drafts, and `add_drafts` turns them into one batch. The engine commits that batch
//!    only if the reads still hold.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use pentad_engine::{Batch, Range, Snapshot, Store, Transaction};
use pentad_keyspace::direct::{DirectKeyspace, DirectRows, DirectView, Drafts, NamespaceDraft};
use pentad_keyspace::draft::{End, Memory};
use pentad_keyspace::turns::Span;
use pentad_keyspace::{Bytes, Outcome, Result, Row, View};

use super::{Directory, DirectoryView, batch};
use crate::errors::keyspace_error;

impl DirectView for DirectoryView {
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let Self(snapshot) = self;
        snapshot.get_bytes(key, |result| result.map_err(keyspace_error))
    }

    fn deadline(&self, key: &[u8]) -> Result<Option<u64>> {
        let Self(snapshot) = self;
        let deadline = snapshot.deadline(key).map_err(keyspace_error)?;
        Ok(deadline.map(|deadline| snapshot.to_wall_time(deadline).0))
    }

    fn range(&self, span: &Span) -> Box<dyn DirectRows> {
        let Self(snapshot) = self;
        Box::new(EngineRows { range: snapshot.rows_of_transaction(span) })
    }

    fn memory(&self) -> Memory {
        Transaction::MEMORY
    }
}

/// A range of the engine as the stored rows of a transaction.
struct EngineRows {
    range: Range,
}

impl DirectRows for EngineRows {
    fn next_from(&mut self, end: End) -> Option<Result<Row>> {
        let row = self.range.next_bytes(end, keyspace_error)?;
        Some(row.map(|(key, value)| Row { key, value: Some(value), deadline: None }))
    }

    fn seek_past(&mut self, deleted: &Span, end: End) {
        self.range.seek_past(deleted, end);
    }

    fn restart(&mut self, span: &Span) {
        self.range.restart_in(span);
    }
}

impl DirectKeyspace for Directory {
    fn can_validate(&self, name: &str, view: &dyn View) -> bool {
        let Some(snapshot) = snapshot_of(view) else { return false };
        // This avoids `==`: the names are usually empty, and `memcmp` is slow on their dangling pointers.
        let is_own_name = name.bytes().eq(self.name.bytes());
        if is_own_name {
            return self.store.is_source_of(snapshot);
        }
        match batch::find(&self.store, name) {
            Ok(Some(namespace)) => namespace.is_source_of(snapshot),
            Ok(None) | Err(_) => false,
        }
    }

    fn submit_drafts(&self, drafts: Drafts<'_>) -> Result<BoxFuture<'static, Result<Outcome>>> {
        let mut engine_batch = Batch::new();
        add_drafts(&mut engine_batch, &self.store, drafts)?;
        Ok(self.store.submit(engine_batch).map(batch::outcome).boxed())
    }

    fn commit_drafts(&self, drafts: Drafts<'_>) -> Result<Outcome> {
        // The `?` returns an error of `add_drafts`. No commit was tried then.
        let committed =
            self.store.try_commit_with(|engine_batch| add_drafts(engine_batch, &self.store, drafts))?;
        batch::outcome(committed)
    }
}

/// The engine's snapshot behind `view`; `None` if `view` is not a [`DirectoryView`].
fn snapshot_of(view: &dyn View) -> Option<&Snapshot> {
    let DirectoryView(snapshot) = view.implementation()?.downcast_ref::<DirectoryView>()?;
    Some(snapshot)
}

/// Fills the empty `engine_batch` with the options of the commit, the draft of each namespace, and the
/// further puts in `drafts.steps`.
fn add_drafts(engine_batch: &mut Batch, store: &Store, drafts: Drafts<'_>) -> Result<()> {
    store.prepare_for_transaction(engine_batch, batch::durability_of(drafts.durability), drafts.turn);
    engine_batch.set_exclusive(drafts.is_exclusive);
    engine_batch.set_impatient(drafts.is_impatient);
    for NamespaceDraft { view, reads, writes } in drafts.namespaces {
        let snapshot = snapshot_of(view).expect("the directory can validate the view");
        let expiry_of = |expiry| batch::expiry_of(store, expiry);
        store.add_draft(engine_batch, snapshot, reads, writes, expiry_of).map_err(keyspace_error)?;
    }
    if !drafts.steps.is_empty() {
        batch::add_steps(engine_batch, store, drafts.steps, batch::OnFailedCondition::Report)?;
    }
    Ok(())
}
