//! Puts by hash, and batches that [merge hashes](pentad_keyspace::Batch::merges_hashes).
//!
//! The key `a` and the hash of `a` can name two different entries. A batch that merges hashes treats them as
//! one entry, and the writer calls the methods here for these steps:
//!
//! | step | effect of the merging |
//! | --- | --- |
//! | a put by the hash of `a` | It writes the key `a`, if that is the only live key with this hash. |
//! | a put, a delete or a rename of `a` | It also removes the entry under the hash. |
//! | a rename of `a`, or a condition on it | It reads the newer of the two entries. |

use bytes::Bytes;
use pentad_keyspace::{Content, Step, key_hash};

use super::values::{ENTRY_AND_LOG, ENTRY_ONLY};
use super::{Commit, Writer};
use crate::error::Result;
use crate::store::layout::{Entry, EntryKey, Indexes, NEVER, Space};
use crate::store::reading;

/// The hash that `step` looks up in the index by hash, if any. A store builds that index on demand, and has
/// to complete it before such a step.
pub(in crate::store) fn searched_hash(step: &Step, merges_hashes: bool) -> Option<u64> {
    match step {
        Step::DeleteHashed { hash } => Some(*hash),
        Step::PutHashed { hash, .. } if merges_hashes => Some(*hash),
        _ => None,
    }
}

impl Writer<'_> {
    /// Stores `value` under `hash`. But if the batch merges hashes and exactly one live key has that hash, it
    /// stores the value under that key.
    pub(super) async fn put_hashed(&mut self, commit: &mut Commit, hash: u64, value: &Content) -> Result<()> {
        // `Indexes::Absent` promises that every entry has a key, so this put raises it to `Partial`. From
        // then on, writes maintain the index rows.
        self.state.indexes = self.state.indexes.max(Indexes::Partial);
        let mut entry_key = EntryKey::Hash(commit.space, hash);
        // The references to a long value. The batch log omits an entry without a key, and so adds no
        // reference.
        let mut references = ENTRY_ONLY;
        if self.merges_hashes
            && let Some(only_key) = self.only_key_with(commit.space, hash).await?
        {
            self.remove_live(&entry_key).await?;
            entry_key = only_key;
            references = ENTRY_AND_LOG;
        }
        let old = self.entry(&entry_key).await?;
        let (value, checksum) = self.store_value(value, references).await?;
        self.insert(commit, &entry_key, old, value, checksum, NEVER).await
    }

    /// If the batch merges hashes, removes the entry under the hash of `key`.
    pub(super) async fn remove_merged(&mut self, space: Space, key: &[u8]) -> Result<()> {
        if self.merges_hashes {
            self.remove_live(&EntryKey::Hash(space, key_hash(key))).await?;
        }
        Ok(())
    }

    /// The live entry of `key`. If the batch merges hashes, the live entry under the hash of `key` counts
    /// too, and the newer of the two is returned.
    pub(super) async fn live_merged(&self, space: Space, key: &Bytes) -> Result<Option<Entry>> {
        let keyed = self.live_entry(&EntryKey::Key(space, key.clone())).await?;
        if !self.merges_hashes {
            return Ok(keyed);
        }
        let hashed = self.live_entry(&EntryKey::Hash(space, key_hash(key))).await?;
        Ok(keyed.into_iter().chain(hashed).max_by_key(|entry| entry.position))
    }

    /// The live key with this hash, if there is exactly one.
    async fn only_key_with(&self, space: Space, hash: u64) -> Result<Option<EntryKey>> {
        // The Bloom filter records each key by its hash, so this lookup covers all keys with that hash.
        if !self.filter.may_exist(&EntryKey::Hash(space, hash)) {
            return Ok(None);
        }
        let mut keys = Vec::new();
        for entry_key in reading::entry_keys_of_hash(self.rows, space, hash).await? {
            if matches!(entry_key, EntryKey::Key(..)) && self.live_entry(&entry_key).await?.is_some() {
                keys.push(entry_key);
            }
        }
        Ok(if keys.len() == 1 { keys.pop() } else { None })
    }
}
