//! `NewRecords`: the key types that a commit must write into the catalog.
//!
//! The *catalog* is a namespace with one *record* for each typed table, which names the table's key type. The
//! first put to a table writes the record in its own commit. Each handle also caches its checks against the
//! records, in `Shared::catalog`. The commit of a batch or a transaction takes these steps:
//!
//! 1. `check` compares each write with its record, and collects the records to write.
//! 2. The caller appends `steps` to the commit. Their conditions fail if another commit has changed one of
//!    these records meanwhile.
//! 3. After such a failure, `yield_to_others` leaves out the records that the other commit has written, and
//!    the caller repeats step 2.
//! 4. `committed` notes the sequence of the commit. The drop removes the cached checks of these tables.
//!
//! Two key types *agree* if each can read the keys of the other.
//!
//! Invariant: of two commits that replace the same record, the second passes only if its type agrees with the
//! first.

use std::sync::Arc;

use futures_util::future::ready;
use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::{CATALOG, TableId};
use pentad_keyspace::{At, Batch, Bytes, Expect, Keyspace, Outcome, Result, Step, View};

use super::catalog::{read_record, wrong_type};
use super::checks::{UncheckedWrite, keys_of};
use super::key_types::agree;
use crate::store::Shared;

/// The records that one commit adds to the catalog. Drop this value only after the commit, because the drop
/// makes the handle read these records again.
pub(super) struct NewRecords {
    shared: Arc<Shared>,
    keyspace: Arc<dyn Keyspace>,
    records: Vec<Record>,
    /// The sequence of the commit, or 0 before the commit. `Keyspace::sequence_seen` cannot replace this
    /// field: a follower learns the sequence before its replica has the commit.
    sequence: u64,
}

struct Record {
    /// The key of the record in the catalog.
    key: Vec<u8>,
    /// The name of the table, and the key type to record.
    table: TableId,
    /// The state of the record that `check` has seen: absent, or another key type. It becomes `None` once
    /// another commit has recorded a type that agrees, and this commit then skips the record.
    expected: Option<Expect>,
}

impl Drop for NewRecords {
    fn drop(&mut self) {
        for record in &self.records {
            let changed_by = self.sequence.max(self.keyspace.sequence_seen());
            self.shared.catalog.forget(&record.key, changed_by);
        }
    }
}

impl NewRecords {
    /// Checks the key types of `writes` against the records in `view`, and collects the records that the
    /// commit must write. Fails if a table has a key type that does not agree.
    ///
    /// `is_written` says whether the commit overwrites or deletes a key of a namespace.
    pub(super) async fn check(
        shared: &Arc<Shared>,
        keyspace: &Arc<dyn Keyspace>,
        view: &dyn View,
        writes: Vec<UncheckedWrite<'_>>,
        is_written: &(dyn Fn(&str, &Bytes) -> bool + Sync),
    ) -> Result<Self> {
        let mut records = Vec::<Record>::new();
        for UncheckedWrite { access, may_replace } in writes {
            // A record restricts the key type only while its table has rows. This future finds the first
            // stored key that the check must respect. With `may_replace`, keys that the commit writes do not
            // count. The check awaits the future only if the record alone does not decide.
            let first_kept_key = async {
                let Some(view) = view.namespace(access.namespace).await? else { return Ok(None) };
                let keys = view.scan(keys_of(access.table)).map_ok(|row| row.key);
                let mut kept_keys = keys.try_filter(|key| {
                    let is_replaced = may_replace && is_written(access.namespace, key);
                    ready(!is_replaced)
                });
                kept_keys.try_next().await
            };
            // The view counts as the present, so a cached result also serves later commits.
            let is_current = true;
            // The result is `Some` if the commit must write the record.
            let expected = shared.catalog.check(access, view, is_current, first_kept_key.boxed()).await?;
            let key = access.catalog_key();
            // The writes are sorted, so those to one table follow each other.
            let is_collected = records.last().is_some_and(|last| last.key == key);
            if expected.is_some() && !is_collected {
                records.push(Record { key, table: access.table.clone(), expected });
            }
        }
        if !records.is_empty() {
            // The namespace of the catalog must exist before the commit writes to it.
            let create = true;
            keyspace.namespace(CATALOG, create).await?;
        }
        Ok(Self { shared: Arc::clone(shared), keyspace: Arc::clone(keyspace), records, sequence: 0 })
    }

    /// The number of puts in [`Self::steps`].
    pub(super) fn count(&self) -> usize {
        self.records.iter().filter(|record| record.expected.is_some()).count()
    }

    /// The steps that write the records. With `has_conditions`, the commit fails if another commit has
    /// changed one of the records.
    pub(super) fn steps(&self, has_conditions: bool) -> Vec<Step> {
        let mut batch = Batch::new();
        for Record { key, table, expected } in &self.records {
            let Some(expected) = expected else { continue };
            if batch.steps.is_empty() {
                batch.in_namespace(CATALOG);
            }
            if has_conditions {
                batch.when(key, expected.clone());
            }
            batch.put(key, table.key_type);
        }
        batch.steps
    }

    /// Reads the records again, and leaves out those that other commits have changed since `check`. Returns
    /// whether it has left out any. Fails if another commit has recorded a type that does not agree.
    pub(super) async fn yield_to_others(&mut self) -> Result<bool> {
        let count_before = self.count();
        if count_before == 0 {
            return Ok(false);
        }
        let view = self.keyspace.view(At::NOW).await?;
        for Record { key, table, expected } in &mut self.records {
            if expected.is_none() {
                continue;
            }
            let recorded_type = read_record(&*view, key).await?.map(|(key_type, _sequence)| key_type);
            let present_state = match recorded_type.clone() {
                Some(key_type) => Expect::Value(key_type.into()),
                None => Expect::Absent,
            };
            let is_unchanged = *expected == Some(present_state);
            if is_unchanged {
                continue;
            }
            if let Some(recorded_type) = recorded_type
                && !agree(&recorded_type, table.key_type)
            {
                return Err(wrong_type(table, &recorded_type));
            }
            *expected = None;
        }
        Ok(self.count() < count_before)
    }

    /// Notes the sequence of the commit for the drop, which follows at once.
    pub(super) fn committed(mut self, outcome: &Outcome) {
        self.sequence = outcome.sequence.unwrap_or(0);
    }
}
