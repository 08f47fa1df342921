//! Checks the key type of a table before a read, and before a commit.
//!
//! `Catalog::check` compares a key type with the definition of its table, and caches its answer. This file connects
//! stores, snapshots and transactions to it.
//!
//! Before a read, `check_read` returns `None` if the cache covers the table. Otherwise it returns a `Check`,
//! which the caller must await.
//!
//! A batch or a transaction notes each table that it writes, and its commit takes these steps:
//!
//! 1. `unchecked_writes` picks the writes that the cache does not cover. Without any, a plain commit follows.
//! 2. `NewDefinitions::check` checks these writes, and collects the definitions that the commit must write.
//! 3. The commit writes the definitions too, if possible on the condition that nobody has changed them.
//! 4. If a *rival*, another commit, has written such a definition first, `NewDefinitions::yield_to_others` leaves
//!    that definition out, and the commit is repeated. If the rival's type does not agree, the commit fails.
//!
//! The paths differ in step 3, because step 4 needs a commit that can be repeated:
//!
//! | commit | conditions on the definitions |
//! | --- | --- |
//! | a batch, or an ordinary transaction | yes |
//! | a batch with a request id | no, because a repeat would get the first answer again |
//! | a large transaction | no, because it keeps no copy of its writes; it looks for rivals beforehand |
//! | an exclusive transaction | no, because its lock keeps rivals away |
//!
//! A definition restricts the type only while its table has rows. So a check looks for one stored row, and a
//! commit that replaces all rows of a table may change the type.
//!
//! Invariant: after a recent check, a call reads nothing of the catalog.

mod transaction;

use std::collections::BTreeSet;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_core::turns::CallStyle;
use pentad_keyspace::tables::{DroppedDefinitions, TableId, TableWrite, WriteKind};
use pentad_keyspace::turns::{Claim, Cut};
use pentad_keyspace::{
    At, Batch, Bytes, ErrorKind, Items, KeyRange, Keyspace, Outcome, Result, Row, Scan, View,
};

pub(crate) use self::transaction::UsedTables;
use super::catalog::{Access, Catalog, Moment, wrong_type};
use super::definitions::NewDefinitions;
use super::key_types::agree;
use super::late_deletes::Deletes;
use crate::snapshot::ViewAge;
use crate::store::Shared;
use crate::{AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Transaction};

/// The sequence that stands for the newest state, in a question to the cache.
const PRESENT: u64 = u64::MAX;

/// A check that has to read the store.
pub(super) type Check = BoxFuture<'static, Result<()>>;

/// Runs `check`, if a check is needed.
pub(super) async fn passed(check: Option<Check>) -> Result<()> {
    let Some(check) = check else { return Ok(()) };
    check.await
}

/// A check that precedes the first row of a stream or a cursor, and then remembers its result.
pub(super) enum PendingCheck {
    Running(Check),
    Finished(Result<()>),
}

impl PendingCheck {
    /// Wraps `check`. `None` means that a recent check has passed.
    pub(super) fn new(check: Option<Check>) -> Self {
        check.map_or(Self::Finished(Ok(())), Self::Running)
    }

    pub(super) fn poll_verdict(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let verdict = match self {
            Self::Running(check) => std::task::ready!(check.as_mut().poll(context)),
            Self::Finished(verdict) => return Poll::Ready(verdict.clone()),
        };
        *self = Self::Finished(verdict.clone());
        Poll::Ready(verdict)
    }

    /// The result of the check. If this future is dropped, the next call continues the check.
    pub(super) async fn verdict(&mut self) -> Result<()> {
        poll_fn(|context| self.poll_verdict(context)).await
    }
}

impl fmt::Debug for PendingCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// A scan of all keys of `table`, without their values.
pub(super) fn keys_of(table: &TableId) -> Scan {
    Scan::keys(KeyRange::prefix(table.start()))
}

/// The owned arguments of a check before a read, so that its future borrows nothing.
struct ReadCheck {
    catalog: Arc<Catalog>,
    namespace: String,
    table: TableId,
}

impl ReadCheck {
    /// The check for a read of `table` in a view of the commit `sequence`; `None` if a recent check covers
    /// it.
    fn if_needed(catalog: &Arc<Catalog>, namespace: &str, table: &TableId, sequence: u64) -> Option<Self> {
        if catalog.has_accepted(Access { namespace, table, is_put: false }, sequence) {
            return None;
        }
        Some(Self { catalog: Arc::clone(catalog), namespace: namespace.to_owned(), table: table.clone() })
    }

    /// Checks the table in `view`. The check may need one stored key, to learn whether the table has rows. A
    /// transaction with writes passes `unchanged_rows`, the stored rows that it has not changed. `taken` is as in
    /// `Catalog::check`.
    async fn run(
        self,
        view: Arc<dyn View>,
        taken: Option<Moment>,
        unchanged_rows: Option<Items<Row>>,
    ) -> Result<()> {
        let old_key = async {
            let mut rows =
                unchanged_rows.unwrap_or_else(|| view.scan(Scan { limit: 1, ..keys_of(&self.table) }));
            Ok(rows.try_next().await?.map(|row| row.key))
        };
        let access = Access { namespace: &self.namespace, table: &self.table, is_put: false };
        self.catalog.check(access, &*view, taken, old_key).await.map(drop)
    }
}

/// The check of `table` in a new view of the present; `None` if a recent check covers it.
pub(super) fn check_present(
    catalog: &Arc<Catalog>,
    keyspace: &Arc<dyn Keyspace>,
    table: &TableId,
) -> Option<Check> {
    let check = ReadCheck::if_needed(catalog, keyspace.name(), table, PRESENT)?;
    let keyspace = Arc::clone(keyspace);
    let running = async move {
        let taken = Moment::default();
        let view = keyspace.view(At::NOW).await?;
        check.run(view, Some(taken), None).await
    };
    Some(running.boxed())
}

/// The writes to the table of `write`, with any key type.
fn writes_to_same_table<'w>(
    writes: &'w BTreeSet<TableWrite>,
    write: &'w TableWrite,
) -> impl Iterator<Item = &'w TableWrite> {
    // The set is sorted by namespace, name, key type and `is_put`, so these writes begin at `lowest`.
    let table = TableId { key_type: "", ..write.table.clone() };
    let lowest = TableWrite { namespace: write.namespace.clone(), table, is_put: false };
    writes
        .range(lowest..)
        .take_while(|other| other.namespace == write.namespace && other.table.name == write.table.name)
}

/// Whether the check of `write` may ignore the stored rows that the commit overwrites or deletes. A commit
/// needs that if it replaces all rows of another key type.
///
/// The answer is no if the commit uses only this key type for the table, and deletes with it. A delete with a
/// wrong type must not pass just because it hits all rows.
///
/// For example, take a table with `u32` keys. A commit that deletes all rows as `u32` and puts rows as `u64`
/// may replace them. A commit that only deletes as `u64` may not.
fn may_replace(writes: &BTreeSet<TableWrite>, write: &TableWrite) -> bool {
    let uses_another_type = writes_to_same_table(writes, write).any(|other| other.table != write.table);
    if uses_another_type {
        return true;
    }
    writes_to_same_table(writes, write).all(|other| other.is_put)
}

/// A write to a table that no recent check covers.
pub(super) struct UncheckedWrite<'w> {
    pub(super) access: Access<'w>,
    /// The result of [`may_replace`] for this write.
    pub(super) may_replace: bool,
}

/// The writes that no recent check covers. `own_namespace` applies to
/// writes that name no namespace. Fails if `writes` put keys of two types that do not agree into one table.
fn unchecked_writes<'w>(
    shared: &Shared,
    own_namespace: &'w str,
    writes: &'w BTreeSet<TableWrite>,
) -> Result<Vec<UncheckedWrite<'w>>> {
    // The writes are sorted, so the puts to one table follow each other.
    let mut last_put = None::<Access<'_>>;
    let mut unchecked = Vec::new();
    for write @ TableWrite { namespace, table, is_put } in writes {
        let access =
            Access { namespace: namespace.as_deref().unwrap_or(own_namespace), table, is_put: *is_put };
        if *is_put {
            if let Some(other) = last_put
                && other.namespace == access.namespace
                && other.table.name == table.name
                && !agree(other.table.key_type, table.key_type)
            {
                return Err(wrong_type(table, other.table.key_type));
            }
            last_put = Some(access);
        }
        if !shared.catalog.has_accepted(access, PRESENT) {
            unchecked.push(UncheckedWrite { access, may_replace: may_replace(writes, write) });
        }
    }
    Ok(unchecked)
}

impl AsyncStore {
    /// The check that must pass before a read of `table`; `None` if a recent check covers the read.
    #[inline]
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        let access = Access { namespace: self.keyspace().name(), table, is_put: false };
        if self.shared.catalog.has_accepted(access, PRESENT) { None } else { self.begin_check(table) }
    }

    /// Whether a recent check lets a put go ahead without a look at the catalog.
    #[inline]
    pub(super) fn has_accepted_put(&self, table: &TableId) -> bool {
        let access = Access { namespace: self.keyspace().name(), table, is_put: true };
        self.shared.catalog.has_accepted(access, PRESENT)
    }

    /// The slow path of `check_read`.
    #[cold]
    fn begin_check(&self, table: &TableId) -> Option<Check> {
        check_present(&self.shared.catalog, self.keyspace(), table)
    }

    /// `check_read` for a range. An asynchronous range takes its view at its first poll, which may come after a
    /// migration has begun. So it asks the cache only then.
    #[inline]
    pub(super) fn check_range(&self, table: &TableId) -> Option<Check> {
        if self.call_style == CallStyle::Blocking {
            return self.check_read(table);
        }
        let catalog = Arc::clone(&self.shared.catalog);
        let keyspace = Arc::clone(self.keyspace());
        let table = table.clone();
        Some(async move { passed(check_present(&catalog, &keyspace, &table)).await }.boxed())
    }

    /// Commits a batch that drops namespaces, and deletes the definitions of their tables with it.
    pub(crate) async fn commit_drops(&self, mut batch: Batch) -> Result<Outcome> {
        let keyspace = self.keyspace();
        let definitions = DroppedDefinitions::delete_in(&mut batch, &**keyspace).await?;
        let writes = batch.take_table_writes().unwrap_or_default();
        let result = self.commit_to_tables(batch, writes).await;
        // Forget the answers even after an error, because the commit may have been applied nevertheless.
        let sequence = result.as_ref().ok().and_then(|outcome| outcome.sequence);
        for key in &definitions.keys {
            self.shared.catalog.forget(key, sequence.unwrap_or_else(|| keyspace.sequence_seen()));
        }
        // The caller must not see the deletes of the definitions in the outcome.
        Ok(definitions.hide_in(result?))
    }

    /// Checks the tables that `batch` changes, which `writes` lists, and commits it with their new definitions.
    pub(crate) async fn commit_to_tables(
        &self,
        batch: Batch,
        writes: BTreeSet<TableWrite>,
    ) -> Result<Outcome> {
        let keyspace = &**self.keyspace();
        let deletes = Deletes::among(&writes, keyspace);
        let outcome = self.check_and_commit(batch, writes).await?;
        if let Some(deletes) = deletes.filter(Deletes::are_late) {
            deletes.confirm(keyspace, keyspace.name(), &outcome).boxed().await?;
        }
        Ok(outcome)
    }

    async fn check_and_commit(&self, batch: Batch, writes: BTreeSet<TableWrite>) -> Result<Outcome> {
        let keyspace = self.keyspace();
        let unchecked = unchecked_writes(&self.shared, keyspace.name(), &writes)?;
        if unchecked.is_empty() {
            return self.commit_as_it_is(batch).await;
        }
        // A `Claim` serves here only as a sorted set of the batch's keys. Most checks never ask for it.
        let written = std::sync::LazyLock::new(|| {
            // A plain delete spares the rows, so it does not make room for another key type.
            let mut writes = batch.clone();
            writes.steps.retain(|step| !step.is_plain_delete());
            Claim::new(writes.written_keys(keyspace.name()), Duration::ZERO)
        });
        let is_written = |namespace: &str, key: &Bytes| written.covers(namespace, &Cut::around(key.clone()));
        let taken = Moment::default();
        let view = keyspace.view(At::NOW).await?;
        let mut definitions =
            NewDefinitions::check(&self.shared, keyspace, (&*view, taken), unchecked, &is_written).await?;
        drop((written, view));

        let mut outcome = self.commit_with_definitions(batch, &mut definitions).await?;
        // The definitions are the last puts of the batch. The caller must not see their previous values.
        outcome.previous.truncate(outcome.previous.len().saturating_sub(definitions.count()));
        definitions.committed(&outcome);
        Ok(outcome)
    }

    /// Commits `batch` with `definitions` appended. If a rival has written one of the definitions first, it repeats
    /// the batch without that definition.
    async fn commit_with_definitions(
        &self,
        batch: Batch,
        definitions: &mut NewDefinitions,
    ) -> Result<Outcome> {
        while definitions.count() > 0 {
            let mut attempt = batch.clone();
            // A batch with a request id cannot be repeated, because it would get its first answer again. So
            // it writes the definitions without conditions.
            let has_conditions = batch.request.is_none();
            attempt.steps.extend(definitions.steps(has_conditions));
            let result = self.commit_as_it_is(attempt).await;
            let has_failed_condition = match &result {
                Ok(outcome) => !outcome.applied,
                Err(error) => error.kind() == ErrorKind::ConditionFailed,
            };
            if !has_failed_condition {
                return result;
            }
            let has_yielded = definitions.yield_to_others().await?;
            if !has_yielded {
                // No rival has changed a definition, so one of the caller's own conditions has failed.
                return result;
            }
        }
        self.commit_as_it_is(batch).await
    }
}

impl AsyncSnapshot {
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        let check = ReadCheck::if_needed(&self.shared.catalog, &self.namespace, table, self.sequence())?;
        // A snapshot of an older commit may show an outdated definition, so its answer must not serve the
        // present.
        let taken = (self.age == ViewAge::Present).then_some(self.taken);
        Some(check.run(Arc::clone(&self.view), taken, None).boxed())
    }
}

impl AsyncTransactionReader<'_> {
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        self.0.check_read(table)
    }
}

/// These handles have their view already, so a range checks like any read.
macro_rules! check_ranges_at_once {
    ($($handle:ty),*) => {$(
        impl $handle {
            #[inline]
            pub(super) fn check_range(&self, table: &TableId) -> Option<Check> {
                self.check_read(table)
            }
        }
    )*};
}

check_ranges_at_once!(AsyncSnapshot, AsyncTransaction, AsyncTransactionReader<'_>);

impl Transaction {
    pub(super) fn note_table_write(&mut self, table: &TableId, kind: WriteKind) {
        self.inner().note_table_write(table, kind);
    }
}
