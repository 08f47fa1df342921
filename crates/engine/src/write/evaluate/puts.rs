//! The fast path of the evaluation: plans a batch of *blind* puts, which depend on no stored entry.
//!
//! If [`Evaluation::is_blind`] accepts a batch, [`Evaluation::plan_blind_puts`] turns each put directly into
//! an item of the plan, without a lookup.
//!
//! Invariant: the plan equals the plan that the general evaluation of each operation would give.

use super::plan::check_entries;
use super::{Evaluation, Plan};
use crate::error::Result;
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::likely::likely_ok;
use crate::write::batch::{Batch, Content, Operation};
use crate::write::item::{Item, ItemKey, ItemValue};

impl<'g> Evaluation<'g> {
    /// Whether the batch has only plain puts, which need no lookup. The puts must be all by key or all by
    /// hash.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_blind(&self, batch: &Batch) -> bool {
        // In a batch that merges hashes, a put by key replaces the hash-only entry under its hash, and a put
        // by hash replaces the value of the key with that hash. Both need a lookup.
        let is_independent = if batch.contents.has_only_plain_puts() {
            !self.merges_hashes
        } else {
            let may_replace_key = self.merges_hashes && self.state.index.has_seen_key();
            batch.contents.has_only_plain_hash_puts() && !may_replace_key
        };
        // An overlay must record each put for later operations, and the previous values need lookups too.
        is_independent && self.overlay.is_none() && !batch.previous
    }

    /// Adds an item for each put of a batch that [`Self::is_blind`] has accepted.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn plan_blind_puts(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let contents = &batch.contents;
        let alignment = self.state.log.identity.alignment.bytes();
        // In a namespace, the batch has prepared its full keys end to end, in the order of its puts.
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
            let deadline = self.deadline(*expiry, None);
            let item_with = |key| Item { key, hash, value: ItemValue::Borrowed(value), deadline };
            if self.keyspace.is_own() {
                plan.take_with(|| item_with(ItemKey::Key(key)), alignment);
                continue;
            }
            match full_keys.split_off(..Keyspace::BYTES + key.len()) {
                Some(full_key) => plan.take_with(|| item_with(ItemKey::Named(full_key)), alignment),
                // A batch from another process, or from the log of a cluster, has no prepared full keys.
                None => self.add(plan, self.item(key, ItemValue::Borrowed(value), deadline)),
            }
        }
        // The batch passed its limits before it was queued. But that check did not count the namespace
        // numbers in the full keys, so the length can still be too great.
        if plan.bytes > BATCH_BYTES_MAX { check_entries(plan, batch, self.entries_max) } else { Ok(()) }
    }
}
