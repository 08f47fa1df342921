//! Adds the system entries of a commit. They come last, because their values can depend on the outcome of the
//! rest.
//!
//! Invariant: system entries are part of their commit. If it is refused or fails, none of them is written.

use super::{Evaluation, Plan, check_entries};
use crate::error::{Error, ErrorKind, Result};
use crate::format::range::DELETED_KEYS;
use crate::format::space::Space;
use crate::log::frame_writer::PayloadBytes;
use crate::state::namespaces::dropped_entry;
use crate::write::batch::{Batch, Outcome, SystemValue};
use crate::write::item::{Item, ItemKey, ItemValue};

impl<'g> Evaluation<'g> {
    /// Adds the system entries of a batch to its plan.
    pub(super) fn plan_system(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        for (keyspace, name_entry) in plan.dropped.clone() {
            let (key, value) = dropped_entry(keyspace, plan.sequence.unwrap_or_default());
            let value = ItemValue::Owned(PayloadBytes::Owned(value.into()));
            for (key, value) in [(name_entry, ItemValue::Tombstone), (key, value)] {
                let hash = Space::System.hash(&key);
                let item = Item { key: ItemKey::OwnSystem(key), hash, value, deadline: None };
                plan.take(item, self.state.log.identity.alignment.bytes());
            }
        }
        self.plan_ranges(plan);
        let operations = &batch.contents.system;
        if operations.is_empty() {
            return Ok(());
        }
        let outcome = Outcome {
            applied: plan.applied,
            sequence: plan.sequence,
            tail: self.state.published.tail(),
            deleted: plan.deleted,
            counter: plan.counter,
            renewed: plan.renewed,
            previous: std::mem::take(&mut plan.previous),
        };
        for operation in operations {
            let value = match &operation.value {
                SystemValue::Delete => ItemValue::Tombstone,
                SystemValue::Given(content) => self.value(&batch.contents, content)?,
                SystemValue::Computed(made) => {
                    let value = made.of(&outcome);
                    self.check_length(value.len() as u64)?;
                    ItemValue::Owned(PayloadBytes::Owned(value.into()))
                }
            };
            let key = batch.contents.bytes(operation.key);
            let hash = Space::System.hash(key);
            let item = Item { key: ItemKey::System(key), hash, value, deadline: None };
            plan.take(item, self.state.log.identity.alignment.bytes());
            check_entries(plan, batch)?;
        }
        plan.previous = outcome.previous;
        Ok(())
    }

    /// Adds the range tombstones and the lists of the deleted keys.
    fn plan_ranges(&self, plan: &mut Plan<'g>) {
        let (sequence, mut ranges) = (plan.sequence.unwrap_or_default(), std::mem::take(&mut plan.ranges));
        let mut take = |key: Vec<u8>, value| {
            let hash = Space::System.hash(&key);
            let item = Item { key: ItemKey::OwnSystem(key), hash, value, deadline: None };
            plan.take(item, self.state.log.identity.alignment.bytes());
        };
        let made = |bytes: Vec<u8>| ItemValue::Owned(PayloadBytes::Owned(bytes.into()));
        for (range, number) in ranges.iter_mut().zip(0..) {
            range.key.id = (sequence, number);
            take(DELETED_KEYS.to_vec(), made(std::mem::take(&mut range.keys)));
            take(range.key.encode(), made(Vec::new()));
        }
        if !ranges.is_empty() {
            // Only readers of this commit need the lists. As entries, they are deleted at once.
            take(DELETED_KEYS.to_vec(), ItemValue::Tombstone);
        }
        plan.ranges = ranges;
    }

    fn check_length(&self, length: u64) -> Result<()> {
        let limit = self.state.options.value_bytes_max;
        if length <= limit {
            return Ok(());
        }
        let text = format!(
            "the length in bytes of a system entry made of the outcome is {length}, and the limit is {limit}; nothing was written"
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }
}
