//! Keeps the restore of an earlier backup from reviving the tokens that were revoked after it.
//!
//! A token is a record in the namespace `TOKENS`, and a revocation deletes it. So the restore compares the records
//! of its backup with those of the newest backup. It also takes over a changed record, because a new grant for a
//! certificate revokes its former rights.
//!
//! Invariants: a restore adds no token. Damage in a later backup does not stop it, because such damage is a common
//! reason to restore an earlier one.

use std::collections::BTreeMap;

use bytes::Bytes;
use pentad_keyspace::{Batch, KeyRange, wait};
use slatedb::{DbReader, IterationOrder};

use super::{Backup, Backups};
use crate::background::Threads;
use crate::error::{ErrorKind, Result};
use crate::store::layout::{Entry, EntryKey};
use crate::store::reading::{self, unread};
use crate::store::replica::Opener;
use crate::warning::warning;

/// The namespace of the tokens, which the server owns.
const TOKENS: &str = "pentad-tokens";

/// The record of each token, by its id.
type Records = BTreeMap<Bytes, Bytes>;

impl Backups {
    /// The writes that take from the tokens of `restored` all rights that they have lost since. `None` if they have
    /// lost none.
    pub(super) fn revocations_after(&self, restored: &Backup, threads: &Threads) -> Result<Option<Batch>> {
        let mut later = self.numbers();
        later.retain(|number| *number > restored.number);
        if later.is_empty() {
            return Ok(None);
        }
        let mut records = self.tokens_of(restored.number, threads)?;
        if records.is_empty() {
            return Ok(None);
        }
        let Some(latest) = self.latest_tokens(&later, threads)? else { return Ok(None) };
        records.retain(|id, record| latest.get(id) != Some(record));
        if records.is_empty() {
            return Ok(None);
        }
        let mut batch = Batch::new();
        batch.in_namespace(TOKENS);
        for id in records.into_keys() {
            match latest.get(&id) {
                Some(record) => batch.put(id, record.clone()),
                None => batch.delete(id),
            };
        }
        Ok(Some(batch))
    }

    /// Commits the `revocations` to the restored store at `url`.
    pub(super) fn apply_revocations(&self, revocations: Option<Batch>, url: &str) -> Result<()> {
        let Some(batch) = revocations else { return Ok(()) };
        let store = self.options.open(url)?;
        wait(store.keyspace().commit(batch))?;
        store.close()
    }

    /// The tokens of the last of the backups `numbers` that still shows them.
    fn latest_tokens(&self, numbers: &[u64], threads: &Threads) -> Result<Option<Records>> {
        for number in numbers.iter().rev() {
            match self.tokens_of(*number, threads) {
                Err(error) if error.kind() == ErrorKind::Damaged => warning!(
                    "the later backup {number} is damaged, and may have lost the revocations of tokens; check \
                     `pentad token list` before clients can reach the restored store"
                ),
                records => return records.map(Some),
            }
        }
        Ok(None)
    }

    fn tokens_of(&self, number: u64, threads: &Threads) -> Result<Records> {
        let folder = self.checked_folder(&self.summary(number)?)?;
        threads.background.wait(async {
            let replica = Opener::fixed(&folder).open().await?;
            let records = read_tokens(&replica.rows).await?;
            replica.close().await?;
            Ok(records)
        })
    }
}

async fn read_tokens(rows: &DbReader) -> Result<Records> {
    let mut records = Records::new();
    let space = reading::namespace(rows, TOKENS).await?;
    let Some(bounds) = space.and_then(|space| reading::rows_of_keys(space, &KeyRange::ALL)) else {
        return Ok(records);
    };
    let mut scan = reading::scan(rows, bounds, IterationOrder::Ascending).await?;
    while let Some(row) = scan.next().await.map_err(|error| unread(&error))? {
        if let EntryKey::Key(_, id) = EntryKey::from_bytes(&row.key)? {
            let entry = Entry::from_bytes(row.value)?;
            records.insert(id, reading::value(rows, &entry.value).await?);
        }
    }
    Ok(records)
}
