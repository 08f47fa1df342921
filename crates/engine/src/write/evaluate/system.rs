//! Adds the system entries of a commit. They come last, because their values can depend on the outcome of the
//! rest.
//!
//! Invariant: system entries are part of their commit. If it is refused or fails, none of them is written.

use super::{Evaluation, Plan, check_entries};
use crate::error::{Error, ErrorKind, Result};
use crate::format::limits::VALUE_BYTES_MAX;
use crate::format::range::DELETED_KEYS;
use crate::format::space::Space;
use crate::log::frame_entry::PayloadBytes;
use crate::state::namespaces::dropped_entry;
use crate::state::undo;
use crate::write::batch::{Batch, Outcome, SystemValue};
use crate::write::item::{Item, ItemKey, ItemValue};
use crate::write::job::JobResult;
use crate::write::receipt::Receipt;

impl<'g> Evaluation<'g> {
    /// Adds the system entries of a batch to its plan.
    #[inline]
    pub(super) fn plan_system(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let has_none = batch.contents.system.is_empty() && plan.dropped.is_empty() && plan.ranges.is_empty();
        if has_none && batch.receipt.is_none() { Ok(()) } else { self.add_system_entries(batch, plan) }
    }

    fn add_system_entries(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        for (keyspace, name_entry) in plan.dropped.clone() {
            let (key, value) = dropped_entry(keyspace, plan.sequence.unwrap_or_default());
            self.add_system_entry(plan, name_entry, ItemValue::Tombstone);
            self.add_system_entry(plan, key, owned(value));
        }
        self.plan_ranges(plan);
        if batch.receipt.is_some() {
            check_receipt(plan)?;
        }
        let operations = &batch.contents.system;
        if operations.is_empty() {
            return Ok(());
        }
        let outcome = self.outcome_of(plan);
        for operation in operations {
            let value = match &operation.value {
                SystemValue::Delete => ItemValue::Tombstone,
                SystemValue::Given(content) => self.value(plan, &batch.contents, content)?,
                SystemValue::Computed(computed) => {
                    let value = computed.of(&outcome);
                    self.check_length(value.len() as u64)?;
                    owned(value)
                }
            };
            let key = batch.contents.bytes(operation.key);
            let hash = Space::System.hash(key);
            let item = Item { key: ItemKey::System(key), hash, value, deadline: None };
            plan.take(item, self.state.log.identity.alignment.bytes());
            check_entries(plan, batch, self.entries_max)?;
        }
        Ok(())
    }

    /// Adds a system entry that owns its key.
    #[inline]
    fn add_system_entry(&self, plan: &mut Plan<'g>, key: Vec<u8>, value: ItemValue<'g>) {
        let hash = Space::System.hash(&key);
        let item = Item { key: ItemKey::OwnSystem(key), hash, value, deadline: None };
        plan.take(item, self.state.log.identity.alignment.bytes());
    }

    /// Records a range delete for [its undo](undo).
    #[cold]
    pub(super) fn plan_undo(&mut self, plan: &mut Plan<'g>) {
        let Some(commit) = plan.sequence else { return };
        if !self.state.can_afford_undo() {
            return;
        }
        let spans = self.undo_spans.get_or_insert_with(|| self.state.undo_spans());
        self.state.add_to_spans(spans, commit, plan.undo_bytes);
        let value = owned(undo::encode(spans));
        let item = Item {
            key: ItemKey::System(undo::KEY),
            hash: Space::System.hash(undo::KEY),
            value,
            deadline: None,
        };
        plan.take(item, self.state.log.identity.alignment.bytes());
    }

    /// The outcome of a plan, with the end of the log before it.
    pub(crate) fn outcome_of(&self, plan: &Plan<'g>) -> Outcome {
        let Plan { applied, sequence, deleted, counter, renewed, .. } = *plan;
        let tail = self.state.published.tail();
        let previous = plan.previous.clone();
        Outcome { applied, sequence, tail, deleted, counter, renewed, previous }
    }

    /// Adds system entries to the plan of a batch, whether it was applied or not.
    pub(crate) fn add_records(
        &mut self,
        batch: &Batch,
        plan: &mut Plan<'g>,
        entries: impl ExactSizeIterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
    ) {
        self.time = self.time.max(batch.at.unwrap_or_default());
        plan.time = self.time;
        plan.items.reserve_exact(entries.len());
        for (key, value) in entries {
            self.add_system_entry(plan, key, value.map_or(ItemValue::Tombstone, owned));
        }
    }

    /// The recorded result of a request that was committed before. The repeat writes nothing, but waits for the sync of
    /// its group.
    #[inline]
    pub(super) fn first_result(&self, batch: &Batch) -> Option<JobResult> {
        batch.request()?;
        batch.receipt.as_ref()?.find(self.state)
    }

    /// Adds the receipt to the result of an evaluation.
    pub(super) fn with_receipt(
        &self,
        receipt: &Receipt,
        plan: &mut Plan<'g>,
        planned: Result<()>,
    ) -> Result<()> {
        if matches!(receipt, Receipt::Slot { is_last: true, .. }) && !plan.is_written() {
            return planned;
        }
        if let Err(error) = planned {
            plan.answer = Some(Box::new(Err(error)));
        }
        plan.time = self.time;
        let result = match plan.answer.as_deref() {
            Some(answer) => answer.clone(),
            None => Ok(self.outcome_of(plan)),
        };
        let key = receipt.key();
        let value = receipt.value(self.time, &result);
        if let Receipt::Request(_) = receipt {
            self.state.receipts.add((key.len() + value.len()) as u64, self.time);
        }
        self.add_system_entry(plan, key, owned(value));
        Ok(())
    }

    /// Adds the range tombstones and the lists of the deleted keys.
    fn plan_ranges(&self, plan: &mut Plan<'g>) {
        let sequence = plan.sequence.unwrap_or_default();
        let mut ranges = std::mem::take(&mut plan.ranges);
        for (range, number) in ranges.iter_mut().zip(0..) {
            range.key.id = (sequence, number);
            self.add_system_entry(plan, DELETED_KEYS.to_vec(), owned(std::mem::take(&mut range.keys)));
            self.add_system_entry(plan, range.key.encode(), owned(Vec::new()));
        }
        if !ranges.is_empty() {
            // Only readers of this commit need the lists. As entries, they are deleted at once.
            self.add_system_entry(plan, DELETED_KEYS.to_vec(), ItemValue::Tombstone);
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

fn owned<'g>(value: Vec<u8>) -> ItemValue<'g> {
    ItemValue::Owned(PayloadBytes::Owned(value.into()))
}

/// Refuses a commit whose previous values would not fit into its receipt.
fn check_receipt(plan: &Plan<'_>) -> Result<()> {
    let bytes = plan.previous.iter().map(|value| 8 + value.as_ref().map_or(0, |value| value.len() as u64));
    let bytes = 128 + bytes.sum::<u64>();
    if bytes <= VALUE_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "the previous values take {bytes} bytes, and the limit in a shared store is {VALUE_BYTES_MAX}; nothing was written"
    );
    Err(Error::new(ErrorKind::LimitExceeded, text))
}
