//! The direct path of a transaction: the engine reads for it, and validates and commits its drafts.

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
        Ok(self.0.get(key).map_err(keyspace_error)?.map(Bytes::from))
    }

    fn deadline(&self, key: &[u8]) -> Result<Option<u64>> {
        let deadline = self.0.deadline(key).map_err(keyspace_error)?;
        Ok(deadline.map(|deadline| self.0.to_wall_time(deadline).0))
    }

    fn range(&self, span: &Span) -> Box<dyn DirectRows> {
        Box::new(EngineRows(self.0.rows_of_transaction(span)))
    }

    fn memory(&self) -> Memory {
        Transaction::MEMORY
    }
}

struct EngineRows(Range);

impl DirectRows for EngineRows {
    fn next_from(&mut self, end: End) -> Option<Result<Row>> {
        let row = self.0.next_bytes(end == End::Back, keyspace_error)?;
        Some(row.map(|(key, value)| Row { key, value: Some(value), deadline: None }))
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        self.0.seek_past(gap, end);
    }

    fn restart(&mut self, span: &Span) {
        self.0.restart_in(span);
    }
}

impl DirectKeyspace for Directory {
    fn can_validate(&self, name: &str, view: &dyn View) -> bool {
        let Some(snapshot) = snapshot_of(view) else { return false };
        // The names are usually empty, and `memcmp` is slow on their dangling pointers.
        if name.bytes().eq(self.name.bytes()) {
            return self.store.is_source_of(snapshot);
        }
        matches!(batch::find(&self.store, name), Ok(Some(namespace)) if namespace.is_source_of(snapshot))
    }

    fn submit_drafts(&self, drafts: Drafts<'_>) -> Result<BoxFuture<'static, Result<Outcome>>> {
        let mut made = Batch::new();
        add_drafts(&mut made, &self.store, drafts)?;
        Ok(self.store.submit(made).map(batch::outcome).boxed())
    }

    fn commit_drafts(&self, drafts: Drafts<'_>) -> Result<Outcome> {
        batch::outcome(self.store.try_commit_with(|made| add_drafts(made, &self.store, drafts))?)
    }
}

fn snapshot_of(view: &dyn View) -> Option<&Snapshot> {
    Some(&view.implementation()?.downcast_ref::<DirectoryView>()?.0)
}

fn add_drafts(made: &mut Batch, store: &Store, drafts: Drafts<'_>) -> Result<()> {
    store.prepare_for_transaction(made, batch::durability_of(drafts.durability), drafts.turn);
    made.set_exclusive(drafts.is_exclusive);
    made.set_impatient(drafts.is_impatient);
    for NamespaceDraft { view, reads, writes } in drafts.namespaces {
        let snapshot = snapshot_of(view).expect("the directory can validate the view");
        let expiry_of = |expiry| batch::expiry_of(store, expiry);
        store.add_draft(made, snapshot, reads, writes, expiry_of).map_err(keyspace_error)?;
    }
    if !drafts.steps.is_empty() {
        batch::add_steps(made, store, drafts.steps, false)?;
    }
    Ok(())
}
