//! Plans a batch of blind puts. They depend on no stored entry, so there is nothing to evaluate.
//!
//! Invariant: the plan equals the one that the evaluation of each operation would give.

use super::plan::check_entries;
use super::{Evaluation, Plan};
use crate::error::Result;
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::likely::likely_ok;
use crate::write::batch::{Batch, Content, Operation};
use crate::write::item::{Item, ItemKey, ItemValue};

impl<'g> Evaluation<'g> {
    /// Whether the batch only puts values from its own memory, and nobody needs to know what they replace.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_blind(&self, batch: &Batch) -> bool {
        // In a batch that merges hashes, a key replaces the entry of its hash, and a hash the entry of its key.
        let is_independent = if batch.contents.has_only_plain_puts() {
            !self.merges_hashes
        } else {
            let may_replace_key = self.merges_hashes && self.state.index.has_seen_key();
            batch.contents.has_only_plain_hash_puts() && !may_replace_key
        };
        is_independent && self.overlay.is_none() && !batch.previous
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn plan_blind_puts(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let contents = &batch.contents;
        let alignment = self.state.log.identity.alignment.bytes();
        let mut full_keys = contents.full_keys();
        for operation in &contents.operations {
            let (key, value, expiry) = match operation {
                Operation::Put { key, value: Content::Copied(value), expiry } => {
                    (key, contents.bytes(*value), expiry)
                }
                Operation::Put { key, value: Content::Bytes(value), expiry } => (key, &value[..], expiry),
                Operation::PutHash { hash, value } => {
                    let value = match value {
                        Content::Copied(value) => contents.bytes(*value),
                        Content::Bytes(value) => value,
                        Content::Stored(_) => unreachable!("the summary counts the plain puts"),
                    };
                    let item = || Item {
                        key: ItemKey::hash(self.keyspace, *hash),
                        hash: self.keyspace.mixed(*hash),
                        value: ItemValue::Borrowed(value),
                        deadline: None,
                    };
                    plan.take_with(item, alignment);
                    continue;
                }
                Operation::Enter(place) => {
                    likely_ok!(self.enter(batch, Some(*place), &[]));
                    continue;
                }
                _ => unreachable!("the summary counts the plain puts"),
            };
            let key = contents.bytes(*key);
            let hash = self.keyspace.hash(key);
            let deadline = self.deadline(*expiry);
            let item_with = |key| Item { key, hash, value: ItemValue::Borrowed(value), deadline };
            if self.keyspace.is_own() {
                plan.take_with(|| item_with(ItemKey::Key(key)), alignment);
                continue;
            }
            match full_keys.split_off(..Keyspace::BYTES + key.len()) {
                Some(full) => plan.take_with(|| item_with(ItemKey::Named(full)), alignment),
                // The batch comes from another process, or from the log of a cluster.
                None => self.add(plan, self.item(key, ItemValue::Borrowed(value), deadline)),
            }
        }
        // The check before the queue has not counted the numbers of the namespaces.
        if plan.bytes > BATCH_BYTES_MAX { check_entries(plan, batch, self.entries_max) } else { Ok(()) }
    }
}
