//! The checks of a transaction: it notes the tables that it uses, and its commit checks those that it has changed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::future::ready;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use pentad_core::turns::CallStyle;
use pentad_keyspace::tables::{TableId, TableWrite, WriteKind};
use pentad_keyspace::{At, Bytes, ErrorKind, Outcome, Result};

use super::{Check, ReadCheck, keys_of, unchecked_writes};
use crate::AsyncTransaction;
use crate::table::catalog::Moment;
use crate::table::definitions::NewDefinitions;
use crate::table::late_deletes::Deletes;

/// The name of the main keyspace. A write of a transaction that names no namespace goes there.
const MAIN_KEYSPACE: &str = "";

/// The name of a namespace, and a table in it.
type QualifiedTable = (String, TableId);

/// The tables that a transaction has used. Each repeat of the transaction begins with none.
#[derive(Debug, Default)]
pub(crate) struct UsedTables {
    /// When this run has taken its view.
    began: Moment,
    writes: BTreeSet<TableWrite>,
    /// The tables whose check before a read has passed. Such a check may pass only because this transaction
    /// has replaced the stored rows, and the catalog does not cache that result.
    readable: OnceLock<Arc<Mutex<BTreeSet<QualifiedTable>>>>,
}

impl AsyncTransaction {
    /// Notes that the transaction puts to `table` or deletes from it, so that the commit checks the key type.
    pub(in crate::table) fn note_table_write(&mut self, table: &TableId, kind: WriteKind) {
        let is_put = kind == WriteKind::Put;
        // `None` stands for the main keyspace, because its empty name is slow to compare.
        let namespace = Some(self.core.namespace()).filter(|name| !name.is_empty());
        let is_same = |noted: &TableWrite| {
            noted.is_put == is_put && noted.table == *table && noted.namespace.as_deref() == namespace
        };
        // A bulk load writes to one table again and again. This test saves the clone for each of its writes.
        if !self.tables.writes.last().is_some_and(is_same) {
            let namespace = namespace.map(str::to_owned);
            let is_new = self.tables.writes.insert(TableWrite { namespace, table: table.clone(), is_put });
            if is_new {
                self.core.note_table_write(table);
            }
        }
    }

    pub(in crate::table) fn check_read(&self, table: &TableId) -> Option<Check> {
        self.core.note_table_read(table);
        let namespace = self.core.namespace();
        let check = ReadCheck::if_needed(&self.shared.catalog, namespace, table, self.sequence())?;
        // The shared cache has no answer. The transaction's own set `readable` is the second cache.
        let qualified = (namespace.to_owned(), table.clone());
        let readable = Arc::clone(self.tables.readable.get_or_init(Arc::default));
        if readable.lock().unwrap_or_else(PoisonError::into_inner).contains(&qualified) {
            return None;
        }
        let view = Arc::clone(self.core.view());
        // Rows that the transaction has deleted or overwritten must not count, so that it can read
        // its rows of a new type. A peek adds nothing to the reads on which the commit depends.
        let unchanged_rows = if self.core.has_writes() {
            // This scan asks for no values, so a row has a value only if the transaction has put it.
            let rows = self.core.peek_scan(keys_of(table));
            Some(rows.try_filter(|row| ready(row.value.is_none())).boxed())
        } else {
            None
        };
        let check = check.run(view, Some(self.tables.began), unchanged_rows);
        let remember = move |()| {
            readable.lock().unwrap_or_else(PoisonError::into_inner).insert(qualified);
        };
        Some(check.map_ok(remember).boxed())
    }

    /// Whether the transaction changes a table, so that its commit must go through `commit_to_tables`.
    #[inline]
    pub(crate) fn has_table_writes(&mut self) -> bool {
        if self.tables.writes.is_empty() {
            self.tables = UsedTables::default();
            return false;
        }
        true
    }

    /// Commits a transaction that changes tables. A blocking commit runs on the calling thread.
    pub(crate) async fn commit_to_tables(&mut self, style: CallStyle) -> Result<Outcome> {
        let deletes = Deletes::among(&self.tables.writes, &**self.core.keyspace());
        let outcome = if self.has_unchecked_tables() {
            self.check_and_commit(style).boxed().await?
        } else {
            commit_core(&mut self.core, style).await?
        };
        if let Some(deletes) = deletes.filter(Deletes::are_late) {
            deletes.confirm(&**self.core.keyspace(), MAIN_KEYSPACE, &outcome).boxed().await?;
        }
        Ok(outcome)
    }

    /// Whether the commit needs `check_and_commit`. If not, this forgets the used tables.
    fn has_unchecked_tables(&mut self) -> bool {
        let writes = &self.tables.writes;
        // An error counts as unchecked, so that `check_and_commit` reports it.
        let is_covered =
            unchecked_writes(&self.shared, MAIN_KEYSPACE, writes).is_ok_and(|unchecked| unchecked.is_empty());
        if is_covered {
            self.tables = UsedTables::default();
        }
        !is_covered
    }

    /// Checks the tables that the transaction changes, and commits it with their new definitions.
    async fn check_and_commit(&mut self, style: CallStyle) -> Result<Outcome> {
        let UsedTables { writes, began, .. } = std::mem::take(&mut self.tables);
        let unchecked = unchecked_writes(&self.shared, MAIN_KEYSPACE, &writes)?;
        let core = &mut self.core;
        // The writes go to the present, so an old view must not decide: a migration may have begun since.
        let (taken, view) = if began.is_recent() {
            (began, Arc::clone(core.view()))
        } else {
            (Moment::default(), core.keyspace().view(At::NOW).await?)
        };
        let is_written = |namespace: &str, key: &Bytes| core.has_written_in(namespace, key);
        let check =
            NewDefinitions::check(&self.shared, core.keyspace(), (&*view, taken), unchecked, &is_written);
        let mut definitions = check.boxed().await?;
        drop(view);
        // An exclusive transaction has a lease on its lock, and that lock keeps rivals from its tables.
        let may_have_rivals = core.lease().is_none();
        // Conditions on the definitions need a commit that can be repeated. A large transaction cannot, because
        // it keeps no copy of its writes. It looks for rivals once, right before its commit.
        let has_conditions = may_have_rivals && core.is_resumable();
        if may_have_rivals && !has_conditions {
            definitions.yield_to_others().await?;
        }
        loop {
            core.set_catalog_steps(definitions.steps(has_conditions));
            let outcome = commit_core(core, style).await;
            let is_conflict = outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict);
            if has_conditions && is_conflict {
                // If another commit has written a definition first, the transaction commits again without that
                // definition.
                let has_yielded = definitions.yield_to_others().await?;
                if has_yielded {
                    let has_resumed = core.resume();
                    if has_resumed {
                        continue;
                    }
                }
            }
            if let Ok(outcome) = &outcome {
                definitions.committed(outcome);
            }
            return outcome;
        }
    }
}

async fn commit_core(core: &mut pentad_keyspace::Transaction, style: CallStyle) -> Result<Outcome> {
    match style {
        CallStyle::Blocking => core.commit_blocking(),
        CallStyle::Async => core.commit().await,
    }
}
