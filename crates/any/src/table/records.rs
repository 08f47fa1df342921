//! `NewRecords`: the key types that a commit records.
//!
//! Invariant: of two commits that replace the same record, the second passes only if its type agrees with the first.

use std::sync::Arc;

use futures_util::future::ready;
use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::{CATALOG, TableId};
use pentad_keyspace::{At, Batch, Bytes, Expect, Keyspace, Outcome, Result, Step, View};

use super::catalog::{read_record, wrong_type};
use super::checks::{UncheckedWrite, keys_of};
use super::key_types::agree;
use crate::store::Shared;

/// The records that one commit adds to the catalog. Drop it after the commit: the drop makes the catalog read these
/// records again.
pub(super) struct NewRecords {
    shared: Arc<Shared>,
    keyspace: Arc<dyn Keyspace>,
    records: Vec<Record>,
    /// The sequence of the commit, or 0 before it. A follower learns this sequence before its replica has the commit.
    sequence: u64,
}

struct Record {
    key: Vec<u8>,
    table: TableId,
    /// The state that the record replaces; `None` once another commit has recorded a type that agrees.
    former: Option<Expect>,
}

impl Drop for NewRecords {
    fn drop(&mut self) {
        for record in &self.records {
            self.shared.catalog.forget(&record.key, self.sequence.max(self.keyspace.sequence_seen()));
        }
    }
}

impl NewRecords {
    /// Checks the writes of a commit against `view`.
    pub(super) async fn check(
        shared: &Arc<Shared>,
        keyspace: &Arc<dyn Keyspace>,
        view: &dyn View,
        writes: Vec<UncheckedWrite<'_>>,
        is_written: &(dyn Fn(&str, &Bytes) -> bool + Sync),
    ) -> Result<Self> {
        let mut records = Vec::<Record>::new();
        for UncheckedWrite { access, may_replace } in writes {
            // The first stored key of the table that the commit does not replace.
            let old_key = async {
                let Some(view) = view.namespace(access.namespace).await? else { return Ok(None) };
                let keys = view.scan(keys_of(access.table)).map_ok(|row| row.key);
                keys.try_filter(|key| ready(!(may_replace && is_written(access.namespace, key))))
                    .try_next()
                    .await
            };
            let former = shared.catalog.check(access, view, true, old_key.boxed()).await?;
            let key = access.catalog_key();
            if former.is_some() && records.last().is_none_or(|last| last.key != key) {
                records.push(Record { key, table: access.table.clone(), former });
            }
        }
        if !records.is_empty() {
            keyspace.namespace(CATALOG, true).await?;
        }
        Ok(Self { shared: Arc::clone(shared), keyspace: Arc::clone(keyspace), records, sequence: 0 })
    }

    /// The number of puts in [`Self::steps`].
    pub(super) fn count(&self) -> usize {
        self.records.iter().filter(|record| record.former.is_some()).count()
    }

    /// The steps that write the records. With conditions, they fail if another commit has changed a record.
    pub(super) fn steps(&self, has_conditions: bool) -> Vec<Step> {
        let mut batch = Batch::new();
        for Record { key, table, former } in &self.records {
            let Some(former) = former else { continue };
            if batch.steps.is_empty() {
                batch.in_namespace(CATALOG);
            }
            if has_conditions {
                batch.when(key, former.clone());
            }
            batch.put(key, table.key_type);
        }
        batch.steps
    }

    /// Leaves out the records that other commits have written, and returns whether there
    /// were any. Fails if one of them has another type.
    pub(super) async fn yield_to_others(&mut self) -> Result<bool> {
        let count = self.count();
        if count == 0 {
            return Ok(false);
        }
        let view = self.keyspace.view(At::NOW).await?;
        for Record { key, table, former } in self.records.iter_mut().filter(|record| record.former.is_some())
        {
            let recorded = read_record(&*view, key).await?.map(|(recorded, _)| recorded);
            let present = recorded.clone().map_or(Expect::Absent, |text| Expect::Value(text.into()));
            if *former == Some(present) {
                continue;
            }
            if let Some(other) = recorded.filter(|recorded| !agree(recorded, table.key_type)) {
                return Err(wrong_type(table, &other));
            }
            *former = None;
        }
        Ok(self.count() < count)
    }

    /// Notes the sequence of the commit, and drops the records.
    pub(super) fn committed(mut self, outcome: &Outcome) {
        self.sequence = outcome.sequence.unwrap_or(0);
    }
}
