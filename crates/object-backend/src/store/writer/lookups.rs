//! Looks up the entries of a batch concurrently, before the writer applies its steps in order.
//!
//! A lookup can cost a request to the object store. So the writer prefetches the rows for up to [`STEPS_MAX`] steps at
//! once, and the steps then find them in [`Writer::row`]. Prefetching changes no result: a step reads any other row
//! itself.
//!
//! Invariant: a write to a row removes that row from the prefetched rows.

use std::collections::HashMap;

use bytes::Bytes;
use pentad_keyspace::Step;

use super::{Writer, searched_hash};
use crate::error::Result;
use crate::store::layout::{self, Entry, EntryKey, Space, Stored};
use crate::store::reading;

/// The most steps of one prefetch. This bounds its memory.
pub(in crate::store) const STEPS_MAX: usize = 1_024;

/// The entry that `step` reads first.
fn first_entry_read(step: &Step, space: Space) -> Option<EntryKey> {
    match step {
        Step::When { key, .. }
        | Step::Put { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::Increment { key, .. }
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

/// The entry that `step` reads second.
fn second_entry_read(step: &Step, space: Space, merges_hashes: bool) -> Option<EntryKey> {
    match step {
        Step::Rename { to, .. } => Some(EntryKey::Key(space, to.clone())),
        Step::DeleteWithHashed { key } => Some(EntryKey::Hash(space, layout::key_hash(key))),
        Step::Put { key, .. } if merges_hashes => Some(EntryKey::Hash(space, layout::key_hash(key))),
        _ => None,
    }
}

impl Writer<'_> {
    /// The keys of the rows that the first [`STEPS_MAX`] of `steps` read, except for rows that the filter rules out.
    pub(in crate::store) fn rows_of<'s>(
        &self,
        steps: impl Iterator<Item = (&'s Step, &'s Space)>,
    ) -> Vec<Vec<u8>> {
        let entry_keys = steps.take(STEPS_MAX).flat_map(|(step, space)| {
            let first = first_entry_read(step, *space);
            let second = second_entry_read(step, *space, self.merges_hashes);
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

    /// Reads the entries in the rows `keys`, and the reference counts of their long values.
    pub(in crate::store) async fn prefetch(&mut self, keys: Vec<Vec<u8>>) -> Result<()> {
        if self.prefetched.len() > 2 * STEPS_MAX {
            self.prefetched.clear();
        }
        let rows = Vec::from_iter(self.prefetch_rows(keys).await?.into_iter().flatten());
        self.prefetch_references(&rows).await
    }

    /// Prefetches the reference counts of the long values in `rows`, which are encoded entries.
    pub(super) async fn prefetch_references(&mut self, rows: &[Bytes]) -> Result<()> {
        let mut counts = Vec::new();
        for row in rows {
            if let Stored::Long(long) = Entry::from_bytes(row.clone())?.value {
                counts.push(layout::numbered(layout::REFERENCES, long.id));
            }
        }
        self.prefetch_rows(counts).await.map(drop)
    }

    /// Prefetches the entries that the first [`STEPS_MAX`] of `steps` find by hash. The block cache keeps their index
    /// rows.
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
        let found = reading::concurrently(scans).await?;
        let rows = found.into_iter().flatten().map(|entry_key| entry_key.row()).collect();
        self.prefetch_rows(rows).await.map(drop)
    }

    /// Reads the long values that the first [`STEPS_MAX`] of `steps` replace, for a batch that returns previous values.
    pub(super) async fn prefetch_previous(&mut self, steps: &[Step], spaces: &[Space]) -> Result<()> {
        let rows = self.rows;
        // One read for each long value, by its id.
        let mut reads = HashMap::new();
        for (step, space) in steps.iter().zip(spaces).take(STEPS_MAX) {
            if let Step::Put { key, .. } | Step::Delete { key } = step
                && let Some(entry) = self.live(&EntryKey::Key(*space, key.clone())).await?
                && let Stored::Long(long) = entry.value
            {
                let read = async move {
                    let value = reading::value(rows, &entry.value).await?;
                    Ok((long.id, value))
                };
                reads.insert(long.id, read);
            }
        }
        let values = reading::concurrently(reads.into_values().collect()).await?;
        self.previous = values.into_iter().collect();
        Ok(())
    }

    /// Reads the rows `keys` for [`Writer::row`]. Returns the values of the rows that were not prefetched before.
    async fn prefetch_rows(&mut self, mut keys: Vec<Vec<u8>>) -> Result<Vec<Option<Bytes>>> {
        keys.retain(|key| !self.prefetched.contains_key(key));
        keys.sort_unstable();
        keys.dedup();
        let rows = reading::get_sorted(self.rows, &keys).await?;
        self.prefetched.extend(keys.into_iter().zip(rows.iter().cloned()));
        Ok(rows)
    }
}
