//! Keeps the restore of an earlier state from reviving the tokens that were revoked after that state.
//!
//! A token is a record in the namespace `TOKENS`, and a revocation deletes it. Compaction drops that delete, so
//! only the absence of the record shows it. The restore therefore compares two states in its staging directory:
//!
//! 1. `at_risk` reads the records of the restored state.
//! 2. `follow_later_backups` looks each of them up in the latest state of the backups.
//! 3. `apply` deletes the missing records from the restored state. It also replaces the changed ones, because a
//!    new grant for a certificate revokes its former rights.
//!
//! Invariants: a restore adds no token. Damage in a later backup does not stop it, because such damage is a
//! common reason to restore an earlier state. The sound parts of that backup still count.

use super::destination::Destination;
use crate::api::store::Store;
use crate::env::default_index_memory;
use crate::error::{ErrorKind, Result};
use crate::format::backup::Manifest;
use crate::numbers::Sequence;
use crate::options::{Options, Retention, Warning};
use crate::state::size::protected::TOKENS;
use crate::write::batch::Batch;

/// The tokens of a restored state.
pub(super) struct Tokens<'a> {
    destination: &'a Destination,
    /// The backups that end after that state, the latest first.
    later: Vec<Manifest>,
    /// The id and the record of each token.
    records: Vec<(Vec<u8>, Vec<u8>)>,
    /// The ids whose records differ later, each with its new record; `None` for a revoked token.
    changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl<'a> Tokens<'a> {
    /// The tokens of the staged store, which has the commit `sequence` of `restored`. `None` if it has no token, or
    /// if no backup has a later state.
    pub(super) fn at_risk(
        destination: &'a Destination,
        restored: &Manifest,
        sequence: Sequence,
    ) -> Result<Option<Self>> {
        let (later, damaged) = destination.backups.later_than(restored, sequence)?;
        if later.is_empty() && damaged.is_empty() {
            return Ok(None);
        }
        let Some(namespace) = namespace_of_tokens(&read_staged(destination)?)? else { return Ok(None) };
        let rows = namespace.iter().map(|row| row.map(|(id, record)| (id.to_vec(), record.to_vec())));
        let records: Vec<_> = rows.collect::<Result<_>>()?;
        if records.is_empty() {
            return Ok(None);
        }
        let tokens = Self { destination, later, records, changes: Vec::new() };
        damaged.into_iter().for_each(|number| tokens.warn_of_damage(number));
        Ok((!tokens.later.is_empty()).then_some(tokens))
    }

    /// Finds the changes of the tokens in the latest backup that still shows them. `stage` copies a backup into the
    /// staging directory, which this call empties first.
    pub(super) fn follow_later_backups(
        &mut self,
        stage: &mut dyn FnMut(&Manifest) -> Result<()>,
    ) -> Result<()> {
        for manifest in std::mem::take(&mut self.later) {
            self.destination.empty_staging()?;
            let store = match stage(&manifest).and_then(|()| read_staged(self.destination)) {
                Ok(store) => store,
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    self.warn_of_damage(manifest.number);
                    continue;
                }
                Err(error) => {
                    return Err(
                        error.with_context(&format!("cannot read the tokens of backup {}", manifest.number))
                    );
                }
            };
            let namespace = namespace_of_tokens(&store)?;
            if store.is_damaged() || store.stats().namespaces_fault.is_some() {
                self.warn_of_damage(manifest.number);
                if namespace.is_none() {
                    continue;
                }
            }
            return self.compare_with(namespace.as_ref());
        }
        Ok(())
    }

    /// Notes the records that differ in the `later` namespace of tokens, which is `None` if it was dropped.
    fn compare_with(&mut self, later: Option<&Store>) -> Result<()> {
        for (id, record) in &self.records {
            let later_record = match later.map_or(Ok(None), |later| later.get(id)) {
                // The record exists, so the token was not revoked.
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                found => found?.map(|found| found.to_vec()),
            };
            if later_record.as_ref() != Some(record) {
                self.changes.push((id.clone(), later_record));
            }
        }
        Ok(())
    }

    fn warn_of_damage(&self, number: u64) {
        let text = format!(
            "the later backup {number} is damaged, and may have lost tokens or their revocations; check `pentad token \
             list` before clients can reach the restored store"
        );
        self.destination.backups.options.warn(Warning::Damage, &text);
    }

    /// Commits the changes, if there are any. The staging directory must have the restored state again.
    pub(super) fn apply(self) -> Result<()> {
        if self.changes.is_empty() {
            return Ok(());
        }
        // This open must neither drop commits nor evict entries.
        let options =
            staging_options(self.destination).default_retention(Retention::All).without_size_checks();
        let store = options.open(&self.destination.staging).map_err(|error| {
            error.with_context(
                "cannot revoke the tokens that a later backup lacks; restore that backup, or remove it to get \
                 these tokens back",
            )
        })?;
        let mut batch = Batch::new();
        for (id, record) in &self.changes {
            match record {
                Some(record) => batch.put(id, record),
                None => batch.delete(id),
            };
        }
        store.namespace(TOKENS)?.commit(batch)?;
        store.close()
    }
}

/// The options for a short open of the staged store. They change none of its settings.
fn staging_options(destination: &Destination) -> Options {
    let mut environment = destination.backups.options.environment.clone();
    environment.background = false;
    Options::new().environment(environment).create(false).auto_compact(false)
}

/// Opens the staged store for reading, despite any damage.
fn read_staged(destination: &Destination) -> Result<Store> {
    // Without a limit, a reader keeps its whole index in memory.
    let options = staging_options(destination).index_memory_bytes(default_index_memory());
    match options.open_read_only(&destination.staging) {
        Err(error) if error.kind() == ErrorKind::Damaged => options.open_damaged(&destination.staging),
        opened => opened,
    }
}

/// `None` if `store` has no such namespace, or has lost its name.
fn namespace_of_tokens(store: &Store) -> Result<Option<Store>> {
    match store.find_namespace(TOKENS) {
        Err(error) if error.kind() == ErrorKind::Damaged => Ok(None),
        found => found,
    }
}
