//! `NewDefinitions`: the key types that a commit must write into the catalog.
//!
//! The first put to a table writes its definition in its own commit. Each handle also caches its checks against the
//! definitions, in `Shared::catalog`. The commit of a batch or a transaction takes these steps:
//!
//! 1. `check` compares each write with its definition, and collects the definitions to write.
//! 2. The caller appends `steps` to the commit. Their conditions fail if another commit has changed one of
//!    these definitions meanwhile.
//! 3. After such a failure, `yield_to_others` leaves out the definitions that the other commit has written, and
//!    the caller repeats step 2.
//! 4. `committed` notes the sequence of the commit. The drop removes the cached checks of these tables.
//!
//! Invariant: of two commits that replace the same definition, the second passes only if its type agrees with the
//! first.

use std::sync::Arc;

use futures_util::future::ready;
use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::{CATALOG, MIGRATING, TableId};
use pentad_keyspace::{At, Batch, Bytes, Expect, Keyspace, Outcome, Result, Step, View};

use super::catalog::{Moment, read_definition, wrong_type};
use super::checks::{UncheckedWrite, keys_of};
use super::key_types::agree;
use crate::store::Shared;

/// The definitions that one commit adds to the catalog. Drop this value only after the commit, because the drop
/// makes the handle read these definitions again.
pub(super) struct NewDefinitions {
    shared: Arc<Shared>,
    keyspace: Arc<dyn Keyspace>,
    definitions: Vec<Definition>,
    /// The sequence of the commit, or 0 before the commit. `Keyspace::sequence_seen` cannot replace this
    /// field: a follower learns the sequence before its replica has the commit.
    sequence: u64,
}

struct Definition {
    key: Vec<u8>,
    /// The name of the table, and the key type to record.
    table: TableId,
    /// The state of the definition that `check` has seen: absent, or another key type. It becomes `None` once
    /// another commit has recorded a type that agrees, and this commit then skips the definition.
    expected: Option<Expect>,
}

impl Drop for NewDefinitions {
    fn drop(&mut self) {
        for definition in &self.definitions {
            let changed_by = self.sequence.max(self.keyspace.sequence_seen());
            self.shared.catalog.forget(&definition.key, changed_by);
        }
    }
}

impl NewDefinitions {
    /// Checks the key types of `writes` against the definitions in `view`, and collects the definitions that the
    /// commit must write. Fails if a table has a key type that does not agree.
    ///
    /// `taken` says when `view` was the present. `is_written` says whether the commit overwrites or deletes a key of a namespace.
    pub(super) async fn check(
        shared: &Arc<Shared>,
        keyspace: &Arc<dyn Keyspace>,
        (view, taken): (&dyn View, Moment),
        writes: Vec<UncheckedWrite<'_>>,
        is_written: &(dyn Fn(&str, &Bytes) -> bool + Sync),
    ) -> Result<Self> {
        let mut definitions = Vec::<Definition>::new();
        for UncheckedWrite { access, may_replace } in writes {
            // A definition restricts the key type only while its table has rows. This future finds the first
            // stored key that the check must respect. With `may_replace`, keys that the commit writes do not
            // count. The check awaits the future only if the definition alone does not decide.
            let first_kept_key = async {
                let Some(view) = view.namespace(access.namespace).await? else { return Ok(None) };
                let keys = view.scan(keys_of(access.table)).map_ok(|row| row.key);
                let mut kept_keys = keys.try_filter(|key| {
                    let is_replaced = may_replace && is_written(access.namespace, key);
                    ready(!is_replaced)
                });
                kept_keys.try_next().await
            };
            // The result is `Some` if the commit must write the definition.
            let expected = shared.catalog.check(access, view, Some(taken), first_kept_key.boxed()).await?;
            let key = access.catalog_key();
            // The writes are sorted, so those to one table follow each other.
            let is_collected = definitions.last().is_some_and(|last| last.key == key);
            if expected.is_some() && !is_collected {
                definitions.push(Definition { key, table: access.table.clone(), expected });
            }
        }
        if !definitions.is_empty() {
            // The namespace of the catalog must exist before the commit writes to it.
            keyspace.open_namespace(CATALOG).await?;
        }
        Ok(Self { shared: Arc::clone(shared), keyspace: Arc::clone(keyspace), definitions, sequence: 0 })
    }

    /// The number of puts in [`Self::steps`].
    pub(super) fn count(&self) -> usize {
        self.definitions.iter().filter(|definition| definition.expected.is_some()).count()
    }

    /// The steps that write the definitions. With `has_conditions`, the commit fails if another commit has
    /// changed one of the definitions.
    pub(super) fn steps(&self, has_conditions: bool) -> Vec<Step> {
        let mut batch = Batch::new();
        for Definition { key, table, expected } in &self.definitions {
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

    /// Reads the definitions again, and leaves out those that other commits have changed since `check`. Returns
    /// whether it has left out any. Fails if another commit has recorded a type that does not agree.
    pub(super) async fn yield_to_others(&mut self) -> Result<bool> {
        let count_before = self.count();
        if count_before == 0 {
            return Ok(false);
        }
        let view = self.keyspace.view(At::NOW).await?;
        for Definition { key, table, expected } in &mut self.definitions {
            if expected.is_none() {
                continue;
            }
            let recorded_type = read_definition(&*view, key).await?.map(|(key_type, _sequence)| key_type);
            let present_state = match recorded_type.clone() {
                Some(key_type) => Expect::Value(key_type.into()),
                None => Expect::Absent,
            };
            let is_unchanged = *expected == Some(present_state);
            if is_unchanged {
                continue;
            }
            if let Some(recorded_type) = recorded_type
                && (recorded_type == MIGRATING || !agree(&recorded_type, table.key_type))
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
