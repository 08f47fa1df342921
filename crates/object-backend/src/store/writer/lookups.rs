//! Looks up the entries of a batch concurrently, before the writer applies its steps in order.
//!
//! Invariant: a write to a row forgets the prefetched entry of this row.

use pentad_keyspace::Step;

use super::Writer;
use crate::error::Result;
use crate::store::layout::{Entry, Owner, Space};
use crate::store::reading;

/// The most steps of one prefetch. This bounds its memory.
pub(super) const STEPS_MAX: usize = 1_024;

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

impl Writer<'_> {
    /// The rows that the first of these steps read.
    pub(in crate::store) fn rows_of<'s>(
        &self,
        steps: impl Iterator<Item = (&'s Step, &'s Space)>,
    ) -> Vec<Vec<u8>> {
        let owners = steps.take(STEPS_MAX).filter_map(|(step, space)| owner_of(step, *space));
        owners.filter(|owner| self.filter.may_exist(owner)).map(|owner| owner.row()).collect()
    }

    /// The entry of `owner`, expired or not.
    pub(super) async fn entry(&self, owner: &Owner) -> Result<Option<Entry>> {
        if !self.filter.may_exist(owner) {
            return Ok(None);
        }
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
        keys.sort_unstable();
        keys.dedup();
        let rows = reading::get_sorted(self.rows, &keys).await?;
        self.prefetched.extend(keys.into_iter().zip(rows));
        Ok(())
    }
}
