//! Checks the key type of a table before a read, and before a commit.
//!
//! Invariant: after a recent check, a call reads nothing of the catalog.

use std::collections::BTreeSet;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::{DroppedRecords, TableId, TableWrite};
use pentad_keyspace::turns::{Claim, Cut};
use pentad_keyspace::{At, Batch, Bytes, ErrorKind, Items, KeyRange, Outcome, Result, Row, Scan, View};

use super::catalog::{Access, wrong_type};
use super::key_types::agree;
use super::records::NewRecords;
use crate::store::Shared;
use crate::{AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Transaction};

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

pub(super) fn keys_of(table: &TableId) -> Scan {
    Scan::keys(KeyRange::prefix(table.start()))
}

/// The parts of a check before a read.
struct ReadCheck {
    shared: Arc<Shared>,
    namespace: String,
    table: TableId,
    /// Whether the view stands for the present.
    is_current: bool,
}

impl ReadCheck {
    /// `None` if a recent check covers a view of the commit `sequence`.
    fn if_needed(shared: &Arc<Shared>, namespace: &str, table: &TableId, sequence: u64) -> Option<Self> {
        if shared.catalog.has_accepted(Access { namespace, table, is_put: false }, sequence) {
            return None;
        }
        Some(Self {
            shared: Arc::clone(shared),
            namespace: namespace.to_owned(),
            table: table.clone(),
            is_current: true,
        })
    }

    /// `rows` are the stored rows of the table that a transaction has not changed.
    async fn run(self, view: Arc<dyn View>, rows: Option<Items<Row>>) -> Result<()> {
        let old_key = async {
            let mut rows = rows.unwrap_or_else(|| view.scan(Scan { limit: 1, ..keys_of(&self.table) }));
            Ok(rows.try_next().await?.map(|row| row.key))
        };
        let access = Access { namespace: &self.namespace, table: &self.table, is_put: false };
        self.shared.catalog.check(access, &*view, self.is_current, old_key).await.map(drop)
    }
}

/// The writes to the table of `write`, with any key type.
fn of_same_table<'w>(
    writes: &'w BTreeSet<TableWrite>,
    write: &'w TableWrite,
) -> impl Iterator<Item = &'w TableWrite> {
    let table = TableId { key_type: "", ..write.table.clone() };
    let lowest = TableWrite { namespace: write.namespace.clone(), table, is_put: false };
    writes
        .range(lowest..)
        .take_while(|it| it.namespace == write.namespace && it.table.name == write.table.name)
}

/// Whether the commit may replace the rows of another key type, as a migration does. A delete with a wrong type must
/// not pass just because it hits all rows.
fn may_replace(writes: &BTreeSet<TableWrite>, write: &TableWrite) -> bool {
    of_same_table(writes, write).any(|other| other.table != write.table)
        || of_same_table(writes, write).all(|other| other.is_put)
}

/// A write to a table that no recent check covers.
pub(super) struct UncheckedWrite<'w> {
    pub(super) access: Access<'w>,
    /// The result of [`may_replace`] for this write.
    pub(super) may_replace: bool,
}

/// The writes that no recent check covers. Fails if `writes` put keys of two types into one table.
fn unchecked<'w>(
    shared: &Shared,
    own_namespace: &'w str,
    writes: &'w BTreeSet<TableWrite>,
    sequence: u64,
) -> Result<Vec<UncheckedWrite<'w>>> {
    // The writes are sorted, so the puts to one table follow each other.
    let mut last_put = None::<Access<'_>>;
    let mut accesses = Vec::new();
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
        if !shared.catalog.has_accepted(access, sequence) {
            accesses.push(UncheckedWrite { access, may_replace: may_replace(writes, write) });
        }
    }
    Ok(accesses)
}

impl AsyncStore {
    /// The check that must pass before a read of `table`; `None` if a recent check covers the read.
    #[inline]
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        let access = Access { namespace: self.keyspace().name(), table, is_put: false };
        if self.shared.catalog.has_accepted(access, u64::MAX) { None } else { self.begin_check(table) }
    }

    /// Whether a recent check lets a put go ahead without a look at the catalog.
    #[inline]
    pub(super) fn has_accepted_put(&self, table: &TableId) -> bool {
        let access = Access { namespace: self.keyspace().name(), table, is_put: true };
        self.shared.catalog.has_accepted(access, u64::MAX)
    }

    #[cold]
    fn begin_check(&self, table: &TableId) -> Option<Check> {
        let check = ReadCheck::if_needed(&self.shared, self.keyspace().name(), table, u64::MAX)?;
        let keyspace = Arc::clone(self.keyspace());
        Some(async move { check.run(keyspace.view(At::NOW).await?, None).await }.boxed())
    }

    /// Commits a batch that drops namespaces, and deletes the records of their tables with it.
    pub(crate) async fn commit_drops(&self, mut batch: Batch) -> Result<Outcome> {
        let keyspace = self.keyspace();
        let records = DroppedRecords::delete_in(&mut batch, &**keyspace).await?;
        let writes = batch.take_table_writes().unwrap_or_default();
        let result = self.commit_to_tables(batch, writes).await;
        let sequence = result.as_ref().ok().and_then(|outcome| outcome.sequence);
        for key in &records.keys {
            self.shared.catalog.forget(key, sequence.unwrap_or_else(|| keyspace.sequence_seen()));
        }
        Ok(records.hide_in(result?))
    }

    /// Commits a batch that changes tables, together with their new records. If another commit writes one of these
    /// records first, it repeats the batch without that record.
    pub(crate) async fn commit_to_tables(
        &self,
        batch: Batch,
        writes: BTreeSet<TableWrite>,
    ) -> Result<Outcome> {
        let keyspace = self.keyspace();
        let accesses = unchecked(&self.shared, keyspace.name(), &writes, u64::MAX)?;
        if accesses.is_empty() {
            return self.commit_as_it_is(batch).await;
        }
        let written = std::sync::LazyLock::new(|| {
            Claim::new(batch.written_keys(keyspace.name()), Duration::ZERO, false)
        });
        let is_written = |namespace: &str, key: &Bytes| written.covers(namespace, &Cut::around(key.clone()));
        let view = keyspace.view(At::NOW).await?;
        let mut records = NewRecords::check(&self.shared, keyspace, &*view, accesses, &is_written).await?;
        drop((written, view));

        let mut outcome = loop {
            if records.count() == 0 {
                break self.commit_as_it_is(batch).await?;
            }
            let mut attempt = batch.clone();
            // A repeat with the id of a request would only get the first answer again.
            let has_conditions = batch.request.is_none();
            attempt.steps.extend(records.steps(has_conditions));
            let outcome = self.commit_as_it_is(attempt).await;
            let has_failed_condition = match &outcome {
                Ok(outcome) => !outcome.applied,
                Err(error) => error.kind() == ErrorKind::ConditionFailed,
            };
            if !has_failed_condition {
                break outcome?;
            }
            let has_yielded = records.yield_to_others().await?;
            if !has_yielded {
                break outcome?;
            }
        };
        // The caller must not see the previous values of the records.
        outcome.previous.truncate(outcome.previous.len().saturating_sub(records.count()));
        records.committed(&outcome);
        Ok(outcome)
    }
}

impl AsyncSnapshot {
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        let check = ReadCheck::if_needed(&self.shared, &self.namespace, table, self.sequence())?;
        let check = ReadCheck { is_current: !self.is_past, ..check };
        Some(check.run(Arc::clone(&self.view), None).boxed())
    }
}

/// The name of a namespace, and a table in it.
type QualifiedTable = (String, TableId);

/// The tables of one run of a transaction.
#[derive(Debug, Default)]
pub(crate) struct UsedTables {
    writes: BTreeSet<TableWrite>,
    /// The checks of reads that have passed. They may rest on the writes, so the catalog cannot remember them.
    readable: OnceLock<Arc<Mutex<BTreeSet<QualifiedTable>>>>,
}

impl AsyncTransaction {
    pub(super) fn note_table_write(&mut self, table: &TableId, is_put: bool) {
        // `None` stands for the empty name, which is slow to compare.
        let namespace = Some(self.core.namespace()).filter(|name| !name.is_empty());
        let is_same = |known: &TableWrite| {
            known.is_put == is_put && known.table == *table && known.namespace.as_deref() == namespace
        };
        // A load writes to one table again and again.
        if !self.tables.writes.last().is_some_and(is_same) {
            let namespace = namespace.map(str::to_owned);
            self.tables.writes.insert(TableWrite { namespace, table: table.clone(), is_put });
        }
    }

    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        let namespace = self.core.namespace();
        let check = ReadCheck::if_needed(&self.shared, namespace, table, self.sequence())?;
        let qualified = (namespace.to_owned(), table.clone());
        let readable = Arc::clone(self.tables.readable.get_or_init(Arc::default));
        if readable.lock().unwrap_or_else(PoisonError::into_inner).contains(&qualified) {
            return None;
        }
        // In a scan of keys, only the rows of the transaction have values.
        let unchanged =
            || self.core.peek_scan(keys_of(table)).try_filter(|row| ready(row.value.is_none())).boxed();
        let check = check.run(Arc::clone(self.core.view()), self.core.has_writes().then(unchanged));
        let remember = move |()| {
            readable.lock().unwrap_or_else(PoisonError::into_inner).insert(qualified);
        };
        Some(check.map_ok(remember).boxed())
    }

    /// Whether the commit must check a table. If not, this forgets the tables of the present run.
    #[inline]
    pub(crate) fn has_unchecked_tables(&mut self) -> bool {
        let writes = &self.tables.writes;
        let is_unchecked = !writes.is_empty()
            && !unchecked(&self.shared, "", writes, self.sequence()).is_ok_and(|it| it.is_empty());
        if !is_unchecked {
            self.tables = UsedTables::default();
        }
        is_unchecked
    }

    /// Checks the tables that the transaction changes, and commits it with their new records.
    pub(crate) async fn commit_to_tables(&mut self, may_block: bool) -> Result<Outcome> {
        let writes = std::mem::take(&mut self.tables).writes;
        let accesses = unchecked(&self.shared, "", &writes, self.sequence())?;
        let core = &mut self.core;
        let is_written = |namespace: &str, key: &Bytes| core.has_written_in(namespace, key);
        let check = NewRecords::check(&self.shared, core.keyspace(), &**core.view(), accesses, &is_written);
        let mut records = check.boxed().await?;
        // The lock of an exclusive transaction keeps other writers from its tables.
        let has_rivals = core.lease().is_none();
        let has_conditions = has_rivals && core.is_resumable();
        if has_rivals && !has_conditions {
            records.yield_to_others().await?;
        }
        loop {
            core.set_catalog_steps(records.steps(has_conditions));
            let outcome = if may_block { core.commit_blocking() } else { core.commit().await };
            let is_conflict = outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict);
            if has_conditions && is_conflict {
                // If another commit has written a record first, the transaction commits again without that record.
                let has_yielded = records.yield_to_others().await?;
                if has_yielded && core.resume() {
                    continue;
                }
            }
            if let Ok(outcome) = &outcome {
                records.committed(outcome);
            }
            return outcome;
        }
    }
}

impl AsyncTransactionReader<'_> {
    pub(super) fn check_read(&self, table: &TableId) -> Option<Check> {
        self.0.check_read(table)
    }
}

impl Transaction {
    pub(super) fn note_table_write(&mut self, table: &TableId, is_put: bool) {
        self.inner().note_table_write(table, is_put);
    }
}
