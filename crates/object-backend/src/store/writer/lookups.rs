//! Looks up the entries of a batch concurrently, before the writer applies its steps in order.
//!
//! A lookup of a row can cost a request to the object store. So the writer works on up to [`STEPS_MAX`] steps
//! at a time:
//!
//! 1. [`Writer::rows_of`] lists the rows that these steps will read.
//! 2. [`Writer::prefetch`] reads those rows concurrently, and keeps them in the writer.
//! 3. Each step calls [`Writer::entry`] or [`Writer::row`], which find the kept rows.
//!
//! Prefetching changes no result, because `row` fetches any other row itself.
//!
//! A step that replaces a long value needs its reference count, so that row is prefetched too.
//!
//! Invariant: a write to a row removes that row from the prefetched rows.

use std::collections::HashMap;

use bytes::Bytes;
use pentad_keyspace::Step;

use super::{Writer, searched_hash};
use crate::error::Result;
use crate::store::layout::{self, Entry, EntryKey, Space, Stored};
use crate::store::reading;

/// The most steps that one prefetch covers. This bounds the memory for their rows.
pub(in crate::store) const STEPS_MAX: usize = 1_024;
/// If the writer holds more prefetched rows than this, the next prefetch discards them first.
const KEPT_ROWS_MAX: usize = 2 * STEPS_MAX;

/// The entry of the key or hash that `step` names. `None` if the step names no single entry.
fn named_entry(step: &Step, space: Space) -> Option<EntryKey> {
    match step {
        Step::When { key, .. }
        | Step::Put { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::Increment { key, .. }
        | Step::SaturatingIncrement { key, .. }
        | Step::SetExpiry { key, .. }
        | Step::Rename { from: key, .. } => Some(EntryKey::Key(space, key.clone())),
        Step::PutHashed { hash, .. } => Some(EntryKey::Hash(space, *hash)),
        Step::InNamespace(_)
        | Step::WhenRange { .. }
        | Step::DeleteHashed { .. }
        | Step::DeleteRange { .. }
        | Step::DropNamespace(_) => None,
    }
}

/// A further entry that `step` reads: the target of a rename, or the entry under the hash of the step's key.
fn further_entry(step: &Step, space: Space, merges_hashes: bool) -> Option<EntryKey> {
    match step {
        Step::Rename { to, .. } => Some(EntryKey::Key(space, to.clone())),
        Step::DeleteWithHashed { key } => Some(EntryKey::Hash(space, pentad_keyspace::key_hash(key))),
        Step::Put { key, .. } if merges_hashes => Some(EntryKey::Hash(space, pentad_keyspace::key_hash(key))),
        _ => None,
    }
}

impl Writer<'_> {
    /// The keys of the rows that the first [`STEPS_MAX`] of `steps` read. Each step comes with its namespace.
    /// An entry is left out if the Bloom filter shows that it does not exist.
    pub(in crate::store) fn rows_of<'s>(
        &self,
        steps: impl Iterator<Item = (&'s Step, &'s Space)>,
    ) -> Vec<Vec<u8>> {
        let entry_keys = steps.take(STEPS_MAX).flat_map(|(step, space)| {
            let first = named_entry(step, *space);
            let second = further_entry(step, *space, self.merges_hashes);
            first.into_iter().chain(second)
        });
        entry_keys
            .filter(|entry_key| self.filter.may_exist(entry_key))
            .map(|entry_key| entry_key.row())
            .collect()
    }

    /// The entry of `entry_key`, expired or not.
    pub(super) async fn entry(&self, entry_key: &EntryKey) -> Result<Option<Entry>> {
        if !self.filter.may_exist(entry_key) {
            return Ok(None);
        }
        self.row(&entry_key.row()).await?.map(Entry::from_bytes).transpose()
    }

    /// The value of the row `key`, from the prefetched rows if they have it.
    pub(super) async fn row(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.prefetched.get(key) {
            Some(row) => Ok(row.clone()),
            None => reading::get(self.rows, key).await,
        }
    }

    /// Prefetches the entries in the rows `keys`, and then the reference counts of their long values.
    pub(in crate::store) async fn prefetch(&mut self, keys: Vec<Vec<u8>>) -> Result<()> {
        if self.prefetched.len() > KEPT_ROWS_MAX {
            self.prefetched.clear();
        }
        let fetched = self.prefetch_rows(keys).await?;
        let encoded_entries = Vec::from_iter(fetched.into_iter().flatten());
        self.prefetch_references(&encoded_entries).await
    }

    /// Prefetches the reference counts of the long values among `encoded_entries`.
    pub(super) async fn prefetch_references(&mut self, encoded_entries: &[Bytes]) -> Result<()> {
        let mut row_keys = Vec::new();
        for encoded in encoded_entries {
            if let Stored::Long(long) = Entry::from_bytes(encoded.clone())?.value {
                row_keys.push(layout::numbered(layout::REFERENCES, long.id));
            }
        }
        self.prefetch_rows(row_keys).await.map(drop)
    }

    /// Prefetches the entries that the first [`STEPS_MAX`] of `steps` find through the index by hash. Each
    /// step scans that index again later, and then finds the index rows in SlateDB's block cache.
    pub(super) async fn prefetch_hashed(&mut self, steps: &[Step], spaces: &[Space]) -> Result<()> {
        let mut scans = Vec::new();
        for (step, space) in steps.iter().zip(spaces).take(STEPS_MAX) {
            if let Some(hash) = searched_hash(step, self.merges_hashes)
                && self.filter.may_exist(&EntryKey::Hash(*space, hash))
            {
                scans.push(reading::entry_keys_of_hash(self.rows, *space, hash));
            }
        }
        if scans.is_empty() {
            return Ok(());
        }
        let entry_keys_by_step = reading::concurrently(scans).await?;
        let row_keys = entry_keys_by_step.into_iter().flatten().map(|entry_key| entry_key.row()).collect();
        self.prefetch_rows(row_keys).await.map(drop)
    }

    /// Reads the long values that the first [`STEPS_MAX`] of `steps` replace, for a batch that returns
    /// previous values.
    pub(super) async fn prefetch_previous(&mut self, steps: &[Step], spaces: &[Space]) -> Result<()> {
        let transaction = self.rows;
        // One read for each long value, by its id.
        let mut reads = HashMap::new();
        for (step, space) in steps.iter().zip(spaces).take(STEPS_MAX) {
            if let Step::Put { key, .. } | Step::Delete { key } = step
                && let Some(entry) = self.live_entry(&EntryKey::Key(*space, key.clone())).await?
                && let Stored::Long(long) = entry.value
            {
                let read = async move {
                    let value = reading::value(transaction, &entry.value).await?;
                    Ok((long.id, value))
                };
                reads.insert(long.id, read);
            }
        }
        let values = reading::concurrently(reads.into_values().collect()).await?;
        self.prefetched_values = values.into_iter().collect();
        Ok(())
    }

    /// Reads those of the rows `keys` that are not prefetched yet, and keeps them for [`Writer::row`].
    /// Returns their values, with `None` for a row that does not exist.
    async fn prefetch_rows(&mut self, mut keys: Vec<Vec<u8>>) -> Result<Vec<Option<Bytes>>> {
        keys.retain(|key| !self.prefetched.contains_key(key));
        keys.sort_unstable();
        keys.dedup();
        let values = reading::get_sorted(self.rows, &keys).await?;
        self.prefetched.extend(keys.into_iter().zip(values.iter().cloned()));
        Ok(values)
    }
}
