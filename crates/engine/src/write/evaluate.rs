//! Evaluates batches: checks their conditions and converts their operations to the entries of a frame.
//!
//! The group leader creates one `Evaluation` for a group of commits, and calls `plan` for each batch. Only the
//! quick commit of an [unconditional](is_unconditional) batch needs none. A batch passes through these steps:
//!
//! 1. Its conditions are checked.
//! 2. Each operation becomes items. A batch of blind [`puts`], which read nothing, takes a fast path.
//! 3. The plan is checked against the limits and the size bound, and gets its [`system`] entries.
//!
//! A batch sees the published state and the earlier changes of its group, which the overlay holds.
//! [`current_state`] reads both, at the store time of the group unless the commit brings its own.
//! [`keyspaces`], [`ranges`], [`hashes`], [`streams`] and [`counters`] have the operations on those.
//!
//! A batch can end without a change in three ways. It is *not applied* if a condition does not hold. It
//! *fails* with an error. Or it is *deferred*: it fails and sets `shortfall`, so that the leader makes room
//! under the size bound and evaluates it again. A batch with a receipt can write that receipt even if it
//! fails or is not applied.
//!
//! Invariant: later batches see none of the operations of a batch that fails or is not applied.

mod counters;
pub(crate) mod current_state;
mod hashes;
mod keyspaces;
mod plan;
mod puts;
mod ranges;
mod rows;
mod streams;
mod system;

use std::cell::Cell;
use std::ops::Bound;
use std::sync::Arc;

use super::batch::{
    Batch, Content, Contents, CountingRules, Expiry, IfUnmet, Operation, Span, StoreKeyspace, StoredValue,
};
use super::committer::size_bound::{Candidate, Shortfall};
use super::item::{Item, ItemKey, ItemValue};
use super::overlay::Overlay;
use super::stream::StreamFile;
use crate::env::reserve_large;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::keyspace::{Keyspace, key_hash};
use crate::index::{IndexKey, View};
use crate::likely::likely_ok;
use crate::log::writer::LogContext;
use crate::numbers::{Sequence, Timestamp};
use crate::state::store_state::StoreState;

pub(crate) use self::plan::Plan;
use self::plan::check_entries;
pub(crate) use self::puts::{blind_bytes, is_unconditional};
use self::ranges::DeletedRanges;
pub(crate) use self::ranges::RangeDelete;
pub(crate) use self::rows::Rows;

/// The evaluation of one group.
#[derive(Debug)]
pub(crate) struct Evaluation<'g> {
    state: &'g StoreState,
    /// The published state, at the time of the current commit.
    view: View,
    /// The time of the last commit of the group. Later commits take place no earlier.
    time: Timestamp,
    /// `None` unless an operation of the group may read the changes of an earlier one.
    overlay: Option<Box<Overlay<'g>>>,
    /// Empty vectors for the items of the next plans.
    pub(super) spare_items: Vec<Vec<Item<'static>>>,
    /// Whether a commit limits the number of keys, so that added keys are counted.
    counts_keys: bool,
    /// How many keys the group has added to each keyspace so far, minus the deleted ones.
    added: Vec<(Keyspace, i64)>,
    /// The last assigned sequence.
    last_sequence: Sequence,
    /// The files of the streams to which the commits of the group refer.
    streams: Vec<Arc<StreamFile>>,
    /// Lets the evaluation create the file of a stream.
    pub(super) context: Option<&'g LogContext>,
    /// The keyspace of the current operation.
    keyspace: Keyspace,
    /// Whether the store or the group may have a hash-only entry.
    has_hash_only: bool,
    /// Whether a hash-only entry may exist, and the current batch [merges hashes](Batch::merge_hashes).
    merges_hashes: bool,
    /// The most entries that the current commit may write.
    entries_max: usize,
    /// The rules of the current batch.
    counting_rules: CountingRules,
    /// Namespaces that the group has dropped.
    dropped: Vec<Keyspace>,
    /// Whether the group has a single commit. Only such a commit can delete a range with one entry.
    is_alone: bool,
    /// The ranges that the current commit has deleted.
    ranges: Option<Box<DeletedRanges>>,
    /// The bytes of stored values that the group has asked for.
    read_bytes: Cell<u64>,
    read_bytes_max: u64,
    /// Whether the caller will retry a batch that does not fit into the size bound yet.
    pub(super) may_defer: bool,
    /// The list of recent range deletes, if a commit of the group has written it.
    undo_spans: Option<Vec<crate::state::undo::Span>>,
    /// Set if the last batch does not fit into the size bound yet, and is deferred. That batch got no
    /// receipt, and its callbacks did not run.
    pub(super) shortfall: Option<Box<Shortfall>>,
}

impl<'g> Evaluation<'g> {
    /// An evaluation of `batches` against the published state at `time`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn new(
        state: &'g StoreState,
        time: Timestamp,
        last_sequence: Sequence,
        batches: impl Iterator<Item = &'g Batch> + Clone,
    ) -> Self {
        let counts_keys = batches.clone().any(|batch| batch.keys_max.is_some());
        let is_alone = batches.clone().count() == 1;
        // The overlay is needed only if an operation may read the change of an earlier one.
        let may_repeat_key = !is_alone
            || batches.clone().any(|batch| batch.contents.operations.len() > 1 && !batch.has_distinct_keys);
        let has_hash_only = state.index.has_seen_hash_only()
            || batches.clone().any(|batch| batch.contents.summary.hash_puts > 0);
        // Whether a batch may read a change of this group. The first batch can read only its own changes, and
        // it does not if it has only conditions and blind puts.
        let reads_changes = |(position, batch): (usize, &Batch)| {
            if has_hash_only && batch.merges_hashes {
                // Puts by hash create no key, so they do not depend on each other.
                return position > 0 || batch.contents.summary.hash_puts < batch.contents.operations.len();
            }
            batch.contents.summary.reads_state && (position > 0 || !has_only_blind_puts(batch))
        };
        let needs_overlay = counts_keys || (may_repeat_key && batches.enumerate().any(reads_changes));
        let (sequence, tail) = state.published.both();
        Self {
            state,
            view: View { sequence, tail, time },
            time,
            overlay: needs_overlay.then(Box::default),
            spare_items: Vec::new(),
            counts_keys,
            added: Vec::new(),
            last_sequence,
            streams: Vec::new(),
            context: None,
            keyspace: Keyspace::OWN,
            has_hash_only,
            merges_hashes: false,
            entries_max: 0,
            counting_rules: CountingRules::default(),
            dropped: Vec::new(),
            is_alone,
            ranges: None,
            read_bytes: Cell::new(0),
            read_bytes_max: u64::MAX,
            may_defer: false,
            undo_spans: None,
            shortfall: None,
        }
    }

    /// Fails a batch before it reads more than this many bytes of stored values.
    pub(crate) fn limit_reads(&mut self, bytes: u64) {
        self.read_bytes_max = bytes;
    }

    /// Whether a batch has failed at the limit of [`Self::limit_reads`].
    pub(crate) fn exceeds_read_limit(&self) -> bool {
        self.read_bytes.get() > self.read_bytes_max
    }

    /// The staged streams to which the commits of the group refer.
    pub(crate) fn streams(&self) -> &[Arc<StreamFile>] {
        &self.streams
    }

    pub(crate) fn take_streams(&mut self) -> Vec<Arc<StreamFile>> {
        std::mem::take(&mut self.streams)
    }

    /// Fills the empty `plan` from one batch; a plan is too large to be returned cheaply. `Ok` does not mean
    /// that the batch is applied: see `plan.applied`, and `plan.answer`, which has the result of a repeated
    /// request or the error of a batch with a receipt.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn plan(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        // A repeated request gets the result of its first commit, and is not applied again.
        if let Some(first) = self.first_result(batch) {
            plan.answer = Some(Box::new(first));
            return Ok(());
        }
        // These three let a batch that writes nothing be rolled back below.
        let added_before = if self.counts_keys { self.added.clone() } else { Vec::new() };
        let dropped_before = self.dropped.len();
        let streams_before = self.streams.len();
        self.view.time = self.time.max(batch.at.unwrap_or_default());
        self.entries_max = batch.operations_max(&self.state.options);
        self.merges_hashes = batch.merges_hashes && self.has_hash_only;
        self.counting_rules = batch.counting_rules;
        let planned = self.try_plan(batch, plan);
        if planned.is_err() || !plan.applied {
            std::hint::cold_path();
            *plan = Plan::default();
        }
        if planned.is_ok() && plan.is_written() {
            if let Some(overlay) = &mut self.overlay {
                overlay.keep();
            }
            self.last_sequence = plan.sequence.unwrap_or(self.last_sequence);
            self.time = plan.time;
        } else {
            if let Some(overlay) = &mut self.overlay {
                overlay.roll_back();
            }
            self.added = added_before;
            self.streams.truncate(streams_before);
            self.dropped.truncate(dropped_before);
            self.ranges = None;
        }
        match &batch.receipt {
            Some(receipt) if self.shortfall.is_none() => self.with_receipt(receipt, plan, planned),
            _ => planned,
        }
    }

    /// Evaluates a batch. The caller rolls back the overlay if nothing is written.
    #[cfg_attr(optimized, inline(always))]
    fn try_plan(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let contents = &batch.contents;
        if !self.conditions_hold(batch)? {
            return Ok(());
        }
        // The operations begin in the keyspace of the handle, and no namespace is dropped yet.
        likely_ok!(self.enter(batch, None, &[]));
        let added_before = self.added_to(batch.keyspace);
        plan.applied = true;
        plan.time = self.view.time;
        plan.has_distinct_keys = batch.has_distinct_keys;
        if self.is_blind(batch) {
            likely_ok!(self.plan_blind_puts(batch, plan));
        } else {
            self.plan_operations(batch, plan)?;
        }
        if !plan.applied {
            // A delete of a transaction has met an expired key.
            return Ok(());
        }
        if let Some(limit) = batch.keys_max
            && self.added_to(batch.keyspace) > added_before
        {
            self.check_key_limit(batch.keyspace, limit)?;
        }
        let changes_keys = plan.entries() > 0 || !plan.dropped.is_empty() || !plan.ranges.is_empty();
        if changes_keys || batch.always {
            plan.sequence = Some(self.last_sequence.next());
        }
        plan.has_shared = contents.summary.has_shared;
        plan.tighten_bytes_max();
        plan.compress(self.state.compression);
        if let Some(bound) = self.state.size.bound {
            let is_first = self.last_sequence == self.view.sequence;
            let candidate = Candidate { bound, batch, plan, view: self.view, is_first };
            if let Err(refusal) = self.state.admit_plan(candidate, self.may_defer) {
                self.shortfall = if self.may_defer { refusal.shortfall } else { None };
                return Err(refusal.error);
            }
        }
        likely_ok!(self.plan_system(batch, plan));
        if plan.undo_bytes > 0 {
            self.plan_undo(plan);
        }
        Ok(())
    }

    /// Whether the conditions of a batch and the reads of its transaction hold. A condition of
    /// [`Batch::ensure`] that does not hold is an error.
    #[cfg_attr(optimized, inline(always))]
    fn conditions_hold(&mut self, batch: &'g Batch) -> Result<bool> {
        let contents = &batch.contents;
        for condition in &contents.conditions {
            self.enter(batch, condition.place, &[])?;
            let key = contents.bytes(condition.key);
            if !self.condition_holds(key, &condition.expect)? {
                if condition.if_unmet == IfUnmet::Fail {
                    return Err(current_state::condition_error(key, &condition.expect));
                }
                return Ok(false);
            }
        }
        for condition in &contents.range_conditions {
            self.enter(batch, condition.place, &[])?;
            if !self.range_holds(condition)? {
                return Ok(false);
            }
        }
        for reads in &batch.reads {
            self.enter(batch, Some(StoreKeyspace::of(&reads.snapshot)), &[])?;
            if !self.is_unchanged(reads) || (reads.is_expiry_a_conflict && self.has_expired(reads)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails if the group would leave more than `limit` live keys in `keyspace`.
    #[cfg_attr(optimized, inline(always))]
    fn check_key_limit(&self, keyspace: Keyspace, limit: u64) -> Result<()> {
        let published = self.state.len_at(keyspace, self.view.time);
        let keys = published.saturating_add_signed(self.added_to(keyspace));
        if keys <= limit {
            return Ok(());
        }
        let text =
            format!("the keyspace would have {keys} keys, and the limit is {limit}; nothing was written");
        Err(Error::new(ErrorKind::LimitExceeded, text))
    }

    /// Gives a plan the vector of an earlier one, before it gets its first item.
    fn lend_spare_items(&mut self, plan: &mut Plan<'g>) {
        if plan.items.capacity() == 0 {
            plan.items = self.spare_items.pop().unwrap_or_default();
        }
    }

    #[inline(never)]
    fn plan_operations(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        let contents = &batch.contents;
        self.lend_spare_items(plan);
        reserve_large(&mut plan.items, contents.entries());
        self.ranges = None;
        if let Some(overlay) = &mut self.overlay {
            overlay.reserve(self.keyspace, contents.summary.deletes);
        }
        let merged_puts = if self.merges_hashes { contents.summary.hash_puts } else { 0 };
        let lookups = contents.summary.deletes + merged_puts;
        for (at, operation) in contents.operations.iter().enumerate() {
            if lookups > 1 && at.is_multiple_of(current_state::PREFETCH_OPERATIONS) {
                self.prefetch_looked_up(contents, &contents.operations[at..]);
            }
            if let Operation::Enter(place) = operation {
                self.enter(batch, Some(*place), &plan.dropped)?;
                continue;
            }
            // The batch may have entered the namespace before it dropped it, or the namespace may be the
            // keyspace of the handle. A drop names its namespace, so it is valid in any keyspace.
            if !matches!(operation, Operation::DropNamespace { .. }) {
                self.check_not_dropped(&plan.dropped)?;
            }
            if batch.previous
                && let Operation::Put { key, .. } | Operation::Delete { key } = operation
            {
                plan.previous.push(self.previous(contents.bytes(*key))?);
            }
            let deleted_before = plan.deleted;
            self.plan_operation(contents, operation, plan)?;
            if let Some(view) = batch.deletes_live_since {
                // A transaction conflicts if a key that it deletes has expired since its view. A single key
                // can have expired only if its delete found nothing.
                let deleted_bounds = match *operation {
                    Operation::Delete { key } if plan.deleted == deleted_before => {
                        Some([Bound::Included(key); 2])
                    }
                    Operation::DeleteRange { lower, upper } => Some([lower, upper]),
                    _ => None,
                };
                if let Some(spans) = deleted_bounds {
                    let bounds = spans.map(|bound| bound.map(|span| contents.bytes(span)));
                    if self.has_expired_since(bounds, view) {
                        plan.applied = false;
                    }
                }
            }
            check_entries(plan, batch, self.entries_max)?;
        }
        Ok(())
    }

    fn plan_operation(
        &mut self,
        contents: &'g Contents,
        operation: &'g Operation,
        plan: &mut Plan<'g>,
    ) -> Result<()> {
        let bytes = |span: Span| contents.bytes(span);
        match operation {
            Operation::Put { key, value, expiry } => {
                let key = bytes(*key);
                let value = self.value(plan, contents, value)?;
                let kept = if matches!(expiry, Expiry::Keep) { self.deadline_of(key)? } else { None };
                let deadline = self.deadline(*expiry, kept);
                self.add(plan, self.item(key, value, deadline));
                self.remove_merged(plan, key);
            }
            Operation::PutHash { hash, value } => {
                let value = self.value(plan, contents, value)?;
                self.put_hashed(plan, hash.get(), value);
            }
            Operation::Delete { key } if !self.merges_hashes => {
                let key = bytes(*key);
                self.delete(plan, ItemKey::given(self.keyspace, key), self.keyspace.hash(key));
            }
            // These also delete the hash-only entry. It is named by the plain `key_hash`, while the index
            // finds both entries by `hash`, which also depends on the keyspace.
            Operation::Delete { key } | Operation::DeleteAny { key } => {
                let key = bytes(*key);
                let hash = self.keyspace.hash(key);
                self.delete(plan, ItemKey::given(self.keyspace, key), hash);
                self.delete(plan, ItemKey::hash(self.keyspace, key_hash(key)), hash);
            }
            Operation::DeleteHash { hash } => self.delete_all(plan, *hash),
            Operation::Rename { from, to } => self.rename(plan, bytes(*from), bytes(*to))?,
            Operation::Increment { key, delta, expiry } => {
                self.increment(plan, bytes(*key), *delta, *expiry)?
            }
            Operation::SaturatingIncrement { key, delta } => {
                self.saturating_increment(plan, bytes(*key), *delta)?
            }
            Operation::DeleteRange { lower, upper } => {
                self.delete_range(plan, (lower.map(bytes), upper.map(bytes)))?;
            }
            Operation::SetExpiry { key, expiry } => self.set_expiry(plan, bytes(*key), *expiry)?,
            Operation::Enter(place) => self.keyspace = place.keyspace,
            Operation::DropNamespace { name } => self.drop_namespace(plan, bytes(*name))?,
        }
        Ok(())
    }

    /// An item with a key of the current keyspace.
    #[inline]
    fn item(&self, key: &'g [u8], value: ItemValue<'g>, deadline: Option<Timestamp>) -> Item<'g> {
        Item { key: ItemKey::given(self.keyspace, key), hash: self.keyspace.hash(key), value, deadline }
    }

    fn rename(&mut self, plan: &mut Plan<'g>, from: &'g [u8], to: &'g [u8]) -> Result<()> {
        if from == to {
            let text = format!("cannot rename {} to itself", escape_key(from));
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let Some(found) = self.find_merged(from) else {
            let text = format!("cannot rename {}: there is no such key", escape_key(from));
            return Err(Error::new(ErrorKind::KeyNotFound, text));
        };
        let value = self.value_to_move(from, &found.at)?;
        let value = self.moved_value(plan, value)?;
        let deadline = found.deadline;
        self.add(plan, self.item(to, value, deadline));
        // With merged hashes, the source may be a hash-only entry, and then the key needs no tombstone.
        if !self.merges_hashes || self.find_key(from).is_some() {
            self.add(plan, self.item(from, ItemValue::Tombstone, None));
        }
        self.remove_merged(plan, from);
        self.remove_merged(plan, to);
        Ok(())
    }

    fn set_expiry(&mut self, plan: &mut Plan<'g>, key: &'g [u8], expiry: Expiry) -> Result<()> {
        let Some(found) = self.find_key(key) else { return Ok(()) };
        let value = self.value_to_move(key, &found.at)?;
        let value = self.moved_value(plan, value)?;
        let deadline = self.deadline(expiry, found.deadline);
        self.add(plan, self.item(key, value, deadline));
        plan.renewed += 1;
        Ok(())
    }

    /// Adds a tombstone if the key is live. `hash` is its hash in the index.
    fn delete(&mut self, plan: &mut Plan<'g>, key: ItemKey<'g>, hash: u64) {
        let item = Item { key, hash, value: ItemValue::Tombstone, deadline: None };
        if self.find(item.entry().subject, hash).is_some() {
            self.add(plan, item);
            plan.deleted += 1;
        }
    }

    /// Adds an item to the plan, and to the overlay if there is one.
    #[inline]
    fn add(&mut self, plan: &mut Plan<'g>, item: Item<'g>) {
        if self.overlay.is_some() {
            self.note(&item);
        }
        plan.take(item, self.state.log.identity.alignment.bytes());
    }

    /// Records the item for later operations of the commit and later commits of the group.
    fn note(&mut self, item: &Item<'g>) {
        if self.counts_keys {
            let existed = i64::from(self.find(item.entry().subject, item.hash).is_some());
            let exists = i64::from(!matches!(item.value, ItemValue::Tombstone));
            let IndexKey { space, key, .. } = item.name();
            self.count_added(space.keyspace(key), exists - existed);
        }
        let sequence = self.last_sequence.next();
        if let Some(overlay) = &mut self.overlay {
            overlay.record(item, sequence);
        }
    }

    /// Converts the value of a put to the value of its item.
    fn value(
        &mut self,
        plan: &mut Plan<'g>,
        contents: &'g Contents,
        value: &'g Content,
    ) -> Result<ItemValue<'g>> {
        let stored = match value {
            Content::Copied(span) => return Ok(ItemValue::Borrowed(contents.bytes(*span))),
            Content::Bytes(bytes) => return Ok(ItemValue::Borrowed(bytes)),
            Content::Stored(stored) => stored,
        };
        match &**stored {
            StoredValue::Value(value) => Ok(ItemValue::Borrowed(value)),
            StoredValue::Shared(value) => Ok(ItemValue::Shared(value)),
            StoredValue::Stream(stream) => self.stream_value(plan, stream),
        }
    }

    /// The deadline of an entry that replaces one with the deadline `replaced`.
    #[inline]
    fn deadline(&self, expiry: Expiry, replaced: Option<Timestamp>) -> Option<Timestamp> {
        deadline_at(self.view.time, expiry, replaced)
    }
}

/// The deadline of an entry that is written at `time`, and replaces one with the deadline `replaced`.
#[cfg_attr(optimized, inline(always))]
fn deadline_at(time: Timestamp, expiry: Expiry, replaced: Option<Timestamp>) -> Option<Timestamp> {
    // The test is cheaper than the jump table of the match.
    if matches!(expiry, Expiry::Never) {
        return None;
    }
    std::hint::cold_path();
    match expiry {
        Expiry::Never => None,
        Expiry::Keep => replaced,
        Expiry::At(deadline) => Some(deadline),
        Expiry::After(duration) => {
            let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
            Some(Timestamp(time.0.saturating_add(ns)))
        }
    }
}

/// Whether all operations of the batch are puts that read nothing. It may have conditions.
fn has_only_blind_puts(batch: &Batch) -> bool {
    let is_blind = |operation: &Operation| matches!(operation, Operation::Put { .. } | Operation::Enter(_));
    !batch.previous
        && !batch.contents.summary.keeps_deadlines
        && batch.contents.operations.iter().all(is_blind)
}

#[cfg(test)]
mod tests;
