//! Puts by hash, and batches that [merge hashes](pentad_keyspace::Batch::merges_hashes).

use bytes::Bytes;
use pentad_keyspace::{Content, Step};

use super::{Commit, Writer};
use crate::error::Result;
use crate::store::layout::{Entry, Indexes, NEVER, Owner, Space, key_hash};
use crate::store::reading;

/// The hash whose keys `step` has to find. Such a step needs complete indexes.
pub(in crate::store) fn searched_hash(step: &Step, merges_hashes: bool) -> Option<u64> {
    match step {
        Step::DeleteHashed { hash } => Some(*hash),
        Step::PutHashed { hash, .. } if merges_hashes => Some(*hash),
        _ => None,
    }
}

impl Writer<'_> {
    pub(super) async fn put_hashed(&mut self, commit: &mut Commit, hash: u64, value: &Content) -> Result<()> {
        self.state.indexes = self.state.indexes.max(Indexes::Partial);
        let mut owner = Owner::Hash(commit.space, hash);
        let mut references = 1;
        if self.merges_hashes
            && let Some(keyed) = self.only_key_with(commit.space, hash).await?
        {
            self.remove_live(&owner).await?;
            owner = keyed;
            // The batch log refers to the value too.
            references += 1;
        }
        let old = self.entry(&owner).await?;
        let (value, checksum) = self.keep(value, references).await?;
        self.insert(commit, &owner, old, value, checksum, NEVER).await
    }

    /// If the batch merges hashes, removes the entry under the hash of `key`.
    pub(super) async fn remove_merged(&mut self, space: Space, key: &[u8]) -> Result<()> {
        if self.merges_hashes {
            self.remove_live(&Owner::Hash(space, key_hash(key))).await?;
        }
        Ok(())
    }

    /// The live entry of `key`. If the batch merges hashes, a newer entry under its hash takes its place.
    pub(super) async fn live_merged(&self, space: Space, key: &Bytes) -> Result<Option<Entry>> {
        let keyed = self.live(&Owner::Key(space, key.clone())).await?;
        if !self.merges_hashes {
            return Ok(keyed);
        }
        let hashed = self.live(&Owner::Hash(space, key_hash(key))).await?;
        Ok(keyed.into_iter().chain(hashed).max_by_key(|entry| entry.position))
    }

    /// The live key with this hash, if there is exactly one.
    async fn only_key_with(&self, space: Space, hash: u64) -> Result<Option<Owner>> {
        // The filter knows keys by their hashes.
        if !self.filter.may_exist(&Owner::Hash(space, hash)) {
            return Ok(None);
        }
        let mut keys = Vec::new();
        for owner in reading::owners_of_hash(self.rows, space, hash).await? {
            if matches!(owner, Owner::Key(..)) && self.live(&owner).await?.is_some() {
                keys.push(owner);
            }
        }
        Ok(if keys.len() == 1 { keys.pop() } else { None })
    }
}
