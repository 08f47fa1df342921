//! The fast path of the evaluation: plans a batch of *blind* puts, which depend on no stored entry.
//!
//! The plan refers to the batch, and the encoder reads the puts from there. A put that is compressed, chunked or
//! weighed against a size bound needs an item, so it takes the general evaluation. Blind puts without a condition
//! need no evaluation at all.
//!
//! Invariant: the plan writes the same entries as the general evaluation of each operation would, and counts the
//! same bytes.

use super::plan::check_entries;
use super::{Evaluation, Plan};
use crate::compression::Compression;
use crate::error::Result;
use crate::format::CHUNKED_ABOVE;
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::likely::likely_ok;
use crate::log::frame_entry::FrameEntry;
use crate::state::store_state::StoreState;
use crate::write::batch::{Batch, Operation};

/// An unconditional batch stays so far below the limits of a commit that it needs no further check.
const UNCONDITIONAL_PUTS_MAX: usize = 1 << 16;
const UNCONDITIONAL_BYTES_MAX: u64 = BATCH_BYTES_MAX / 2;

/// Whether a batch has only blind puts in one keyspace, and nothing that could refuse them or add to them. As a quick
/// commit, such a batch needs neither an [`Evaluation`] nor a [`Plan`].
#[cfg_attr(optimized, inline(always))]
pub(crate) fn is_unconditional(state: &StoreState, batch: &Batch) -> bool {
    let contents = &batch.contents;
    // Every condition reads the state.
    !contents.summary.reads_state
        && contents.system.is_empty()
        && contents.summary.keyspace_switches == 0
        && (1..=UNCONDITIONAL_PUTS_MAX).contains(&contents.operations.len())
        && contents.summary.plain_bytes <= UNCONDITIONAL_BYTES_MAX
        && batch.at.is_none()
        && batch.keys_max.is_none()
        && batch.receipt.is_none()
        && contents.has_only_plain_puts()
        && has_blind_puts(state, batch, batch.merges_hashes && state.index.has_seen_hash_only())
        && (batch.keyspace.is_own() || state.namespaces.exists(batch.keyspace))
}

/// Whether the batch has only plain puts that need no lookup and no item. They must be all by key or all by hash.
/// `merges_hashes` says whether the batch merges hashes, and a hash-only entry may exist.
#[cfg_attr(optimized, inline(always))]
fn has_blind_puts(state: &StoreState, batch: &Batch, merges_hashes: bool) -> bool {
    let contents = &batch.contents;
    let is_own = batch.keyspace.is_own() && contents.summary.keyspace_switches == 0;
    // In a batch that merges hashes, a put by key replaces the hash-only entry under its hash, and a put by hash
    // replaces the value of the key with that hash. Both need a lookup.
    let is_independent = if contents.has_only_plain_puts() {
        // A batch from another process, or from the log of a cluster, has no prepared full keys.
        !merges_hashes && (is_own || contents.summary.named_puts.is_some())
    } else {
        let may_replace_key = merges_hashes && state.index.has_seen_key();
        contents.has_only_plain_hash_puts() && !may_replace_key && is_own
    };
    let needs_items = state.compression != Compression::None
        || state.size.bound.is_some()
        || contents.summary.longest_value > CHUNKED_ABOVE;
    // The previous values need lookups too.
    is_independent && !batch.previous && !needs_items
}

impl<'g> Evaluation<'g> {
    /// Whether the batch has only blind puts.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_blind(&self, batch: &Batch) -> bool {
        // An overlay must record each put for later operations.
        self.overlay.is_none() && has_blind_puts(self.state, batch, self.merges_hashes)
    }

    /// Plans a batch that [`Self::is_blind`] has accepted.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn plan_blind_puts(&mut self, batch: &'g Batch, plan: &mut Plan<'g>) -> Result<()> {
        if batch.contents.summary.keyspace_switches > 0 {
            for operation in &batch.contents.operations {
                if let Operation::Enter(place) = operation {
                    likely_ok!(self.enter(batch, Some(*place), &[]));
                }
            }
        }
        plan.blind = Some(batch);
        plan.blind_puts = batch.len();
        (plan.bytes, plan.bytes_max) = blind_bytes(self.state, batch);
        // The batch passed its limits before it was queued. But that check did not count the namespace
        // numbers in the full keys, so the length can still be too great.
        if plan.bytes > BATCH_BYTES_MAX { check_entries(plan, batch, self.entries_max) } else { Ok(()) }
    }
}

/// The bytes of the keys and values of a batch of blind puts, and the most bytes that its entries take in a frame.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn blind_bytes(state: &StoreState, batch: &Batch) -> (u64, u64) {
    let summary = &batch.contents.summary;
    let bytes = summary.plain_bytes + (Keyspace::BYTES * summary.named_puts.unwrap_or(0)) as u64;
    let overhead_max = FrameEntry::plain(&[], &[]).bytes_max(state.log.identity.alignment.bytes());
    (bytes, bytes + batch.len() as u64 * overhead_max)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Batch, Evaluation, Plan, is_unconditional};
    use crate::write::evaluate::Rows;
    use crate::{Expect, Store};

    #[test]
    fn only_a_batch_that_nothing_can_refuse_skips_the_evaluation() {
        let store = Store::in_memory().unwrap();
        let shop = store.namespace("shop").unwrap();
        let state = &store.locked().state;
        let time = store.now();
        let mut puts = Batch::new();
        puts.put("a", "1").put("owned", vec![7; 40_000]).put_expiring("a", "2", Duration::from_secs(9));
        assert!(is_unconditional(state, &puts));
        let taken = Rows::of_unconditional(&puts, time, store.sequence().next());
        let mut evaluated = Plan::default();
        let mut evaluation = Evaluation::new(state, time, store.sequence(), [&puts].into_iter());
        evaluation.plan(&puts, &mut evaluated).unwrap();
        assert_eq!(format!("{taken:?}"), format!("{:?}", evaluated.rows()));
        assert!(evaluated.applied);

        let additions: [&dyn Fn(&mut Batch) -> &mut Batch; 6] = [
            &|batch| batch.when("a", Expect::Absent),
            &|batch| batch.delete("a"),
            &|batch| batch.with_previous(),
            &|batch| batch.put_system("system", "entry"),
            &|batch| batch.put_hashed(5, "1"),
            &|batch| batch.in_namespace(&shop).put("b", "3"),
        ];
        for (number, add) in additions.into_iter().enumerate() {
            assert!(!is_unconditional(state, add(&mut puts.clone())), "addition {number}");
        }
        assert!(!is_unconditional(state, &Batch::new()));
    }

    #[test]
    fn blind_puts_have_the_entries_and_the_bytes_of_the_general_evaluation() {
        let store = Store::in_memory().unwrap();
        let shop = store.namespace("shop").unwrap();
        let mut own = Batch::new();
        own.put("a", "1").put("", "").put("owned", vec![7; 40_000]).put_expiring(
            "a",
            "2",
            Duration::from_secs(9),
        );
        let mut hashed = Batch::new();
        hashed.put_hashed(5, "1").put_hashed(u64::MAX, vec![7; 100]);
        let mut mixed = own.clone();
        mixed.in_namespace(&shop).put("b", "3").put("cc", "4");

        let (state, time) = (&store.locked().state, store.now());
        for mut blind in [own, hashed, mixed] {
            blind.put_system("system", "entry");
            blind.contents.prepare_full_keys(blind.keyspace);
            let mut general = blind.clone();
            general.with_previous();
            let [blind, general] = [&blind, &general].map(|batch| {
                let mut plan = Plan::default();
                Evaluation::new(state, time, store.sequence(), [batch].into_iter())
                    .plan(batch, &mut plan)
                    .unwrap();
                assert_eq!(plan.blind.is_none(), batch.previous);
                let mut entries = Vec::new();
                plan.rows().each_blind_put(|name, value, deadline| {
                    entries.push(format!("{name:?} {value:?} {deadline:?}"))
                });
                for item in &plan.items {
                    entries.push(format!(
                        "{:?} {:?} {:?}",
                        item.name(),
                        item.entry().inline_value(),
                        item.deadline
                    ));
                }
                (entries, plan.entries(), plan.bytes, plan.bytes_max, plan.sequence)
            });
            assert_eq!(blind, general);
        }
    }
}
