//! Looks up the entries of a batch concurrently, before the writer applies its steps in order.
//!
//! Invariant: a write to a row forgets the prefetched entry of this row.

use futures_util::future::try_join_all;
use pentad_keyspace::Step;

use super::Writer;
use crate::error::Result;
use crate::store::layout::{Entry, Owner, Space};
use crate::store::reading;

/// The most steps of one prefetch. This bounds its memory.
pub(super) const STEPS_MAX: usize = 1_024;
/// The most concurrent lookups.
const LANES: usize = 32;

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

/// The rows that the first of these steps read.
pub(in crate::store) fn rows_of<'s>(steps: impl Iterator<Item = (&'s Step, &'s Space)>) -> Vec<Vec<u8>> {
    steps.take(STEPS_MAX).filter_map(|(step, space)| Some(owner_of(step, *space)?.row())).collect()
}

impl Writer<'_> {
    /// The entry of `owner`, expired or not.
    pub(super) async fn entry(&self, owner: &Owner) -> Result<Option<Entry>> {
        match self.prefetched.get(&owner.row()) {
            Some(row) => row.clone().map(Entry::from_bytes).transpose(),
            None => reading::entry(self.rows, owner).await,
        }
    }

    /// Reads the rows `keys` for [`Writer::entry`].
    pub(in crate::store) async fn prefetch(&mut self, mut keys: Vec<Vec<u8>>) -> Result<()> {
        if self.prefetched.len() > STEPS_MAX {
            self.prefetched.clear();
        }
        keys.retain(|key| !self.prefetched.contains_key(key));
        // Neighbours share a lane, so they fetch their block once.
        keys.sort_unstable();
        keys.dedup();
        let Some((first, rest)) = keys.split_first() else { return Ok(()) };
        // The first lookup caches filters and indexes for all lanes.
        let first = reading::get(self.rows, first).await?;
        let lanes: Vec<_> =
            rest.chunks(keys.len().div_ceil(LANES)).map(|lane| self.read_lane(lane)).collect();
        let rest = try_join_all(lanes).await?;
        self.prefetched.extend(keys.into_iter().zip([first].into_iter().chain(rest.into_iter().flatten())));
        Ok(())
    }

    async fn read_lane(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<bytes::Bytes>>> {
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            rows.push(reading::get(self.rows, key).await?);
        }
        Ok(rows)
    }
}
