//! Adds the system entries of a commit to its plan.
//!
//! System entries come last in a commit, because their values can depend on the outcome of its operations.
//! Their order is:
//!
//! 1. The entries of dropped namespaces, the range tombstones, and the system entries that the batch itself
//!    names ([`Evaluation::plan_system`]).
//! 2. The entry that keeps range deletes undoable ([`Evaluation::plan_undo`]).
//! 3. The receipt ([`Evaluation::with_receipt`]).
//!
//! A replica adds its own entries through [`Evaluation::add_replica_entries`].
//!
//! A receipt has one of two kinds. `Receipt::Request` belongs to a request id that the caller has chosen.
//! `Receipt::Slot` belongs to a job that another process of a shared store has sent, in a request of one or
//! more jobs.
//!
//! Invariant: system entries are part of their commit. If the batch is refused or fails, none of its own
//! system entries is written. A receipt and the entries of a replica are then written alone.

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

/// The bytes that the estimate of a receipt's length allows for everything but the previous values.
const RECEIPT_FIXED_BYTES: u64 = 128;
/// The bytes that the estimate allows for the flag and the length before each previous value.
const RECEIPT_BYTES_PER_VALUE: u64 = 8;

impl<'g> Evaluation<'g> {
    /// Adds the entries of dropped namespaces and range tombstones, and the system entries that the batch
    /// names. Most batches have none, so only the test for that is inlined.
    #[inline]
    pub(super) fn plan_system(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let has_no_entries =
            batch.contents.system.is_empty() && plan.dropped.is_empty() && plan.ranges.is_empty();
        // The receipt is added later. Its length is checked here, while the batch can still be refused.
        if has_no_entries && batch.receipt.is_none() { Ok(()) } else { self.add_system_entries(batch, plan) }
    }

    fn add_system_entries(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        self.lend_spare_items(plan);
        self.add_namespace_drops(plan);
        self.add_range_tombstones(plan);
        if batch.receipt.is_some() {
            check_receipt_length(plan)?;
        }
        self.add_system_operations(batch, plan)
    }

    /// For each dropped namespace, deletes the entry that registers its name, and records the drop.
    fn add_namespace_drops(&self, plan: &mut Plan<'g>) {
        for (keyspace, registration_key) in plan.dropped.clone() {
            let (key, value) = dropped_entry(keyspace, plan.sequence.unwrap_or_default());
            self.add_system_entry(plan, registration_key, ItemValue::Tombstone);
            self.add_system_entry(plan, key, owned(value));
        }
    }

    /// Adds the puts and deletes of system entries that the batch names.
    fn add_system_operations(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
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
                    self.check_computed_length(value.len() as u64)?;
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

    /// Adds this commit to the list of recent range deletes, which keeps their entries for [an undo](undo).
    /// Does nothing if the store cannot afford to keep them.
    #[cold]
    pub(super) fn plan_undo(&mut self, plan: &mut Plan<'g>) {
        let Some(commit) = plan.sequence else { return };
        if !self.state.can_afford_undo() {
            return;
        }
        // A span stands for consecutive range deletes. An earlier commit of the group may have changed the
        // spans already, so only the first such commit reads them from the store.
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

    /// The outcome of a plan that is not written yet. So its `tail` is the end of the log before the group.
    pub(crate) fn outcome_of(&self, plan: &Plan<'g>) -> Outcome {
        let Plan { applied, sequence, deleted, counter, renewed, .. } = *plan;
        let tail = self.state.published.tail();
        let previous = plan.previous.clone();
        Outcome { applied, sequence, tail, deleted, counter, renewed, previous }
    }

    /// Adds the entries of a replica to the plan of a batch, whether the batch was applied or not. Each of
    /// `entries` is the key and the value of a system entry; the value `None` deletes the entry.
    pub(crate) fn add_replica_entries(
        &mut self,
        batch: &Batch,
        plan: &mut Plan<'g>,
        entries: impl ExactSizeIterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
    ) {
        self.time = self.time.max(batch.at.unwrap_or_default());
        plan.time = self.time;
        self.lend_spare_items(plan);
        plan.items.reserve_exact(entries.len());
        for (key, value) in entries {
            self.add_system_entry(plan, key, value.map_or(ItemValue::Tombstone, owned));
        }
    }

    /// The recorded result, if the batch has a request id that was committed before. The repeat writes
    /// nothing, but waits for the sync of its group.
    #[inline]
    pub(super) fn first_result(&self, batch: &Batch) -> Option<JobResult> {
        // Only the receipt of a request id is looked up here. The server of a shared store looks up the
        // others.
        batch.request()?;
        batch.receipt.as_ref()?.find(self.state)
    }

    /// Adds a receipt that records `planned`, the result of the evaluation.
    ///
    /// A failed batch needs its receipt written too. So its error moves to `plan.answer`, from where the
    /// caller of the commit gets it, and this method returns `Ok`.
    pub(super) fn with_receipt(
        &self,
        receipt: &Receipt,
        plan: &mut Plan<'g>,
        planned: Result<()>,
    ) -> Result<()> {
        // If the last job of a request from another process writes nothing, a repeat can simply run it again.
        // An earlier job needs its receipt, because a repeat would run it after its successors.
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
            // Maintenance evicts old receipts when the new ones add up to too many bytes.
            self.state.receipts.add((key.len() + value.len()) as u64, self.time);
        }
        self.add_system_entry(plan, key, owned(value));
        Ok(())
    }

    /// Adds two entries for each range in `plan.ranges`: the list of its deleted keys, and its range
    /// tombstone. The key of the tombstone holds the bounds, so its value is empty.
    fn add_range_tombstones(&self, plan: &mut Plan<'g>) {
        let sequence = plan.sequence.unwrap_or_default();
        let mut ranges = std::mem::take(&mut plan.ranges);
        for (range, number) in ranges.iter_mut().zip(0..) {
            range.key.id = (sequence, number);
            self.add_system_entry(plan, DELETED_KEYS.to_vec(), owned(std::mem::take(&mut range.keys)));
            self.add_system_entry(plan, range.key.encode(), owned(Vec::new()));
        }
        if !ranges.is_empty() {
            // Only readers of this commit need the lists, and they find them in its frame. All lists have the
            // same key, so one tombstone deletes them as entries.
            self.add_system_entry(plan, DELETED_KEYS.to_vec(), ItemValue::Tombstone);
        }
        plan.ranges = ranges;
    }

    /// Refuses a value that a function of the batch has computed, if it is too long.
    fn check_computed_length(&self, length: u64) -> Result<()> {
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
fn check_receipt_length(plan: &Plan<'_>) -> Result<()> {
    let mut bytes = RECEIPT_FIXED_BYTES;
    for previous in &plan.previous {
        bytes += RECEIPT_BYTES_PER_VALUE + previous.as_ref().map_or(0, |value| value.len() as u64);
    }
    if bytes <= VALUE_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "the previous values take {bytes} bytes, and the limit in a shared store is {VALUE_BYTES_MAX}; nothing was written"
    );
    Err(Error::new(ErrorKind::LimitExceeded, text))
}
