//! Looks up the entries of a batch concurrently, before the writer applies its steps in order.
//!
//! Invariant: a write to a row forgets the prefetched entry of this row.

use std::collections::HashMap;

use bytes::Bytes;
use pentad_keyspace::Step;

use super::{Writer, searched_hash};
use crate::error::Result;
use crate::store::layout::{self, Entry, Owner, Space, Stored};
use crate::store::reading;

/// The most steps of one prefetch. This bounds its memory.
pub(in crate::store) const STEPS_MAX: usize = 1_024;

/// The entry that `step` reads first.
fn owner_of(step: &Step, space: Space) -> Option<Owner> {
    match step {
        Step::When { key, .. }
        | Step::Put { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::Increment { key, .. }
        | Step::SetExpiry { key, .. }
        | Step::Rename { from: key, .. } => Some(Owner::Key(space, key.clone())),
        Step::PutHashed { hash, .. } => Some(Owner::Hash(space, *hash)),
        Step::InNamespace(_)
        | Step::WhenRange { .. }
        | Step::DeleteHashed { .. }
        | Step::DeleteRange { .. }
        | Step::DropNamespace(_) => None,
    }
}

/// The entry that `step` reads second.
fn second_owner_of(step: &Step, space: Space, merges_hashes: bool) -> Option<Owner> {
    match step {
        Step::Rename { to, .. } => Some(Owner::Key(space, to.clone())),
        Step::DeleteWithHashed { key } => Some(Owner::Hash(space, layout::key_hash(key))),
        Step::Put { key, .. } if merges_hashes => Some(Owner::Hash(space, layout::key_hash(key))),
        _ => None,
    }
}

impl Writer<'_> {
    /// The rows that the first of these steps read.
    pub(in crate::store) fn rows_of<'s>(
        &self,
        steps: impl Iterator<Item = (&'s Step, &'s Space)>,
    ) -> Vec<Vec<u8>> {
        let owners = steps.take(STEPS_MAX).flat_map(|(step, space)| {
            owner_of(step, *space).into_iter().chain(second_owner_of(step, *space, self.merges_hashes))
        });
        owners.filter(|owner| self.filter.may_exist(owner)).map(|owner| owner.row()).collect()
    }

    /// The entry of `owner`, expired or not.
    pub(super) async fn entry(&self, owner: &Owner) -> Result<Option<Entry>> {
        if !self.filter.may_exist(owner) {
            return Ok(None);
        }
        self.row(&owner.row()).await?.map(Entry::from_bytes).transpose()
    }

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

    /// Reads the reference counts of the long values in these entries.
    pub(super) async fn prefetch_references(&mut self, rows: &[Bytes]) -> Result<()> {
        let mut counts = Vec::new();
        for row in rows {
            if let Stored::Long(long) = Entry::from_bytes(row.clone())?.value {
                counts.push(layout::numbered(layout::REFERENCES, long.id));
            }
        }
        self.prefetch_rows(counts).await.map(drop)
    }

    /// Reads the entries that the first of these steps find by hash. The block cache keeps their index rows.
    pub(super) async fn prefetch_hashed(&mut self, steps: &[Step], spaces: &[Space]) -> Result<()> {
        let mut scans = Vec::new();
        for (step, space) in steps.iter().zip(spaces).take(STEPS_MAX) {
            if let Some(hash) = searched_hash(step, self.merges_hashes)
                && self.filter.may_exist(&Owner::Hash(*space, hash))
            {
                scans.push(reading::owners_of_hash(self.rows, *space, hash));
            }
        }
        if scans.is_empty() {
            return Ok(());
        }
        let rows = reading::concurrently(scans).await?.iter().flatten().map(Owner::row).collect();
        self.prefetch_rows(rows).await.map(drop)
    }

    /// Reads the long values that the first of these steps replace.
    pub(super) async fn prefetch_previous(&mut self, steps: &[Step], spaces: &[Space]) -> Result<()> {
        let (rows, mut reads) = (self.rows, HashMap::new());
        for (step, space) in steps.iter().zip(spaces).take(STEPS_MAX) {
            if let Step::Put { key, .. } | Step::Delete { key } = step
                && let Some(entry) = self.live(&Owner::Key(*space, key.clone())).await?
                && let Stored::Long(long) = entry.value
            {
                reads
                    .insert(long.id, async move { Ok((long.id, reading::value(rows, &entry.value).await?)) });
            }
        }
        self.previous = reading::concurrently(reads.into_values().collect()).await?.into_iter().collect();
        Ok(())
    }

    /// Reads the rows `keys` for [`Writer::row`], and returns the new ones.
    async fn prefetch_rows(&mut self, mut keys: Vec<Vec<u8>>) -> Result<Vec<Option<Bytes>>> {
        keys.retain(|key| !self.prefetched.contains_key(key));
        keys.sort_unstable();
        keys.dedup();
        let rows = reading::get_sorted(self.rows, &keys).await?;
        self.prefetched.extend(keys.into_iter().zip(rows.iter().cloned()));
        Ok(rows)
    }
}
