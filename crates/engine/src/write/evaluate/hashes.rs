//! Evaluates the operations by hash, and batches that [merge hashes](crate::Batch::merge_hashes).
//!
//! Invariant: the result does not depend on how commits are grouped, so all replicas get the same one.

use bytes::Bytes;

use super::current_state::LiveEntry;
use super::{Evaluation, Plan};
use crate::format::keyspace::key_hash;
use crate::write::item::{Item, ItemKey, ItemValue};
use crate::write::overlay::PendingKey;

impl<'g> Evaluation<'g> {
    /// Puts a value under a hash. If the batch merges hashes and exactly one live key has this hash, that key gets the
    /// value.
    pub(super) fn put_hashed(&mut self, plan: &mut Plan<'g>, hash: u64, value: ItemValue<'g>) {
        let mut key = ItemKey::hash(self.keyspace, hash);
        if self.merges_hashes
            && (self.overlay.is_some() || self.state.index.may_have_key_with(self.keyspace.mixed(hash)))
            && let [only] = &self.live_keys_with(hash)[..]
        {
            key = ItemKey::Found(self.keyspace.keys(), only.clone());
            self.remove_hash_only(plan, hash);
        }
        self.add(plan, Item { key, hash: self.keyspace.mixed(hash), value, deadline: None });
    }

    /// Deletes every key with this hash, and the hash-only entry.
    pub(super) fn delete_all(&mut self, plan: &mut Plan<'g>, hash: u64) {
        let mixed = self.keyspace.mixed(hash);
        for key in self.live_keys_with(hash) {
            self.delete(plan, ItemKey::Found(self.keyspace.keys(), key), mixed);
        }
        self.delete(plan, ItemKey::hash(self.keyspace, hash), mixed);
    }

    /// If the batch merges hashes, removes the hash-only entry that a write of `key` replaces.
    #[inline]
    pub(super) fn remove_merged(&mut self, plan: &mut Plan<'g>, key: &[u8]) {
        if self.merges_hashes {
            self.remove_hash_only(plan, key_hash(key));
        }
    }

    /// The live entry of `key`. If the batch merges hashes, a newer hash-only entry takes its place.
    pub(super) fn find_merged(&self, key: &[u8]) -> Option<LiveEntry<'g>> {
        let keyed = self.find_key(key);
        if !self.merges_hashes {
            return keyed;
        }
        let Some(hashed) = self.find_hash_only(key_hash(key)) else { return keyed };
        let Some(keyed) = keyed else { return Some(hashed) };
        let is_hash_newer = if keyed.position_in_group.is_some() || hashed.position_in_group.is_some() {
            hashed.position_in_group > keyed.position_in_group
        } else {
            let newer = self.state.index.find_key_or_hash(self.keyspace, key, self.view);
            newer.is_some_and(|(space, _)| space == self.keyspace.hashes())
        };
        Some(if is_hash_newer { hashed } else { keyed })
    }

    fn find_hash_only(&self, hash: u64) -> Option<LiveEntry<'g>> {
        self.find(self.keyspace.hashes().subject(&self.keyspace.hash_key(hash)), self.keyspace.mixed(hash))
    }

    fn remove_hash_only(&mut self, plan: &mut Plan<'g>, hash: u64) {
        if self.find_hash_only(hash).is_some() {
            let key = ItemKey::hash(self.keyspace, hash);
            let hash = self.keyspace.mixed(hash);
            self.add(plan, Item { key, hash, value: ItemValue::Tombstone, deadline: None });
        }
    }

    /// The live keys with this hash, ascending and as the index names them.
    fn live_keys_with(&mut self, hash: u64) -> Vec<Bytes> {
        let keyspace = self.keyspace;
        let mixed = keyspace.mixed(hash);
        let mut keys = Vec::new();
        for (space, key) in self.state.index.all_with_hash_in(keyspace, hash, self.view) {
            if space == keyspace.keys() {
                keys.push(Bytes::copy_from_slice(&key));
            }
        }
        if let Some(overlay) = &mut self.overlay {
            for pending in overlay.with_hash(keyspace, mixed) {
                if let PendingKey::Key(_, key) = pending {
                    keys.push(Bytes::copy_from_slice(key));
                }
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| self.find(keyspace.keys().subject(key), mixed).is_some());
        keys
    }
}
