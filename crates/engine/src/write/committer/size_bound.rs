//! Keeps a store within its size bound: refuses the commits that do not fit, or evicts before them.
//!
//! The *size* of a store is the sum of the sizes of its live entries (`state/size.rs`). The group leader
//! evaluates each batch to a plan, and calls `admit_plan` with it:
//!
//! 1. A *budget* holds the bytes that commits may add without a measurement. That is at most one step: a
//!    sixty-fourth of the bound, or 1 MiB if that is less. A commit within the budget is admitted at once.
//! 2. Otherwise the leader measures the store, and compares the growth by the commit with the free bytes.
//! 3. A commit that does not fit gets a `Refusal`. If it may fit later, the refusal has a `Shortfall`. The
//!    leader then writes the earlier commits of the group, or calls `evict`, and evaluates the batch again.
//!
//! A measurement sees only published commits. The budget therefore also counts the pending bytes, which the
//! earlier commits of the group add. That count is an upper estimate, so only the *first* commit of a group
//! gets an exact verdict.
//!
//! The entries of the protected namespaces are never evicted, and may take only a share of the bound. A few
//! of them are *exempt*: they are never refused, because a full store needs them to get room again. With the
//! option `count_overhead`, each entry also counts its *overhead*, the bytes that it takes in files beyond
//! its size.
//!
//! Replicas measure different sizes, so in a cluster only the leader of the cluster checks, before it
//! proposes the write.
//!
//! Invariants:
//! - A commit that adds no data is never refused.
//! - A commit that does not fit ends the group before it. Only the first commit of a group is refused, or
//!   evicts.
//! - A commit evicts only if it fits beside the entries that must stay.
//! - Counted overhead causes evictions, and never a refusal.
//! - An eviction spares the keys that this commit writes, and those of its conditions.
//! - An eviction is an ordinary commit of deletes, and a group of its own. It does not wait for the turns of
//!   transactions, because the holder of a turn may be the one that needs the room.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::Committer;
use crate::error::{Error, ErrorKind};
use crate::index::{IndexKey, SpanSet, View};
use crate::options::{Durability, SizeBound};
use crate::state::size::Budget;
use crate::state::size::oldest::OldEntry;
use crate::state::size::protected::is_exempt_entry;
use crate::state::store_state::StoreState;
use crate::write::batch::{Batch, StoreKeyspace};
use crate::write::evaluate::Plan;
use crate::write::item::Item;
use crate::write::job::{Job, JobResult};

/// The needs of a commit that does not fit yet.
#[derive(Debug, Default)]
pub(in crate::write) struct Shortfall {
    /// The bytes to evict. Zero if only the earlier commits of the group must be written.
    bytes: u64,
    /// The keys that an eviction must spare, by their hashes in the index. Each has the bytes that its entry
    /// will take after the commit. `shortfall_of` adds their sum to the size of the protected entries, so a
    /// protected key has only its growth here.
    spared: BTreeMap<u64, u64>,
}

/// Why the size bound does not admit a commit.
pub(in crate::write) struct Refusal {
    pub(in crate::write) error: Error,
    /// `None` if the commit cannot fit later either.
    pub(in crate::write) shortfall: Option<Box<Shortfall>>,
}

/// An evaluated commit that must fit into a size bound.
#[derive(Clone, Copy)]
pub(in crate::write) struct Candidate<'c> {
    pub(in crate::write) bound: SizeBound,
    pub(in crate::write) batch: &'c Batch,
    pub(in crate::write) plan: &'c Plan<'c>,
    /// The published state, without the earlier commits of the group.
    pub(in crate::write) view: View,
    /// Whether no commit with a sequence comes before it in its group.
    pub(in crate::write) is_first: bool,
}

/// The effect of a plan on the published entries, without the exempt ones.
struct Growth {
    /// The sum over the keys whose entries grow.
    added: u64,
    /// The sum over the keys whose entries shrink or go.
    freed: u64,
}

/// Whether the overhead of each entry counts towards the bound.
#[derive(Clone, Copy)]
enum Overhead {
    Counted,
    Ignored,
}

/// The size of an entry including its overhead. A size of 0 stands for no entry, which has no overhead.
fn with_overhead(size: u64, overhead: u64) -> u64 {
    if size == 0 { 0 } else { size + overhead }
}

/// The size of all entries that a plan writes, regardless of the entries that they replace.
fn written_bytes(plan: &Plan<'_>, overhead: u64) -> u64 {
    plan.items.iter().map(|item| with_overhead(item.size(), overhead)).sum()
}

impl StoreState {
    /// Fails unless the commit fits into the bound. The refusal has a shortfall if the commit may fit later.
    /// `may_evict` is false at the last attempt, after an eviction has not helped.
    #[cold]
    pub(in crate::write) fn admit_plan(
        &self,
        candidate: Candidate<'_>,
        may_evict: bool,
    ) -> Result<(), Refusal> {
        // A replica neither refuses nor evicts.
        if !self.size.is_checked {
            return Ok(());
        }
        let evicts = candidate.bound.evicts();
        if evicts {
            self.check_protected(candidate)?;
        }
        if may_evict && evicts && self.options.count_overhead {
            match self.check_size(candidate, Overhead::Counted) {
                // No eviction can make the commit fit with the overhead. Overhead never causes a refusal, so
                // the check without it decides.
                Err(Refusal { shortfall: None, .. }) => {}
                verdict => return verdict,
            }
        }
        self.check_size(candidate, Overhead::Ignored)
    }

    fn is_protected_item(&self, item: &Item<'_>) -> bool {
        let IndexKey { space, key, .. } = item.name();
        self.is_protected(space.keyspace(key))
    }

    /// Fails unless the protected entries stay within their share of the bound.
    fn check_protected(&self, candidate: Candidate<'_>) -> Result<(), Refusal> {
        let Candidate { bound, plan, view, is_first, .. } = candidate;
        let mut budget = self.size.budget();
        let is_protected = |item: &Item<'_>| self.is_protected_item(item);
        let written: u64 =
            plan.items.iter().filter(|item| self.is_protected_item(item)).map(Item::size).sum();
        if is_first {
            budget.pending_protected_bytes = 0;
        }
        budget.pending_protected_bytes += written;
        let free_bytes = || bound.protected_bytes_max().saturating_sub(self.protected_bytes());
        if written == 0 || budget.pending_protected_bytes <= free_bytes() {
            return Ok(());
        }

        let error = || Error::new(ErrorKind::DiskFull, bound.protected_refusal());
        if !is_first {
            // The exact growth is known only after the earlier commits of the group are written.
            return Err(Refusal { error: error(), shortfall: Some(Box::default()) });
        }
        // The commit may still fit, because it replaces or deletes protected entries.
        let overhead = 0;
        let Growth { added, freed } = self.growth_of(plan, view, overhead, is_protected);
        if added <= freed + free_bytes() { Ok(()) } else { Err(Refusal { error: error(), shortfall: None }) }
    }

    /// Takes the bytes of the commit from the budget. If the budget is used up, measures the store again, and
    /// fails unless the commit fits. `overhead` matters only for such a measurement; the budget keeps the
    /// overhead of the last one.
    fn check_size(&self, candidate: Candidate<'_>, overhead: Overhead) -> Result<(), Refusal> {
        let mut budget = self.size.budget();
        if candidate.is_first {
            budget.pending_bytes = 0;
        }
        let written = written_bytes(candidate.plan, budget.entry_overhead);
        if written <= budget.free_bytes {
            budget.free_bytes -= written;
            budget.pending_bytes += written;
            return Ok(());
        }
        self.check_measured_size(candidate, overhead, &mut budget)
    }

    /// Measures the store, and fails unless the commit fits. If it fits, renews the budget.
    fn check_measured_size(
        &self,
        candidate: Candidate<'_>,
        overhead: Overhead,
        budget: &mut Budget,
    ) -> Result<(), Refusal> {
        let Candidate { bound, plan, view, is_first, .. } = candidate;
        let size_without_overhead = self.size_bytes();
        budget.entry_overhead = match overhead {
            Overhead::Counted => self.entry_overhead(),
            Overhead::Ignored => 0,
        };
        let size = size_without_overhead + budget.entry_overhead * self.sized_entries();
        let free = bound.bytes().saturating_sub(size);

        // The cheap estimate counts every written entry as new. If that is too much, the commit may still
        // fit, because it replaces or deletes entries.
        let written = written_bytes(plan, budget.entry_overhead);
        let mut growth = Growth { added: written, freed: 0 };
        if budget.pending_bytes + written > free {
            growth = self.growth_of(plan, view, budget.entry_overhead, |_| true);
            growth.freed += plan.ranges.iter().map(|range| range.losses.borrow().size).sum::<u64>();
        }
        // Only the first commit of a group can count on the bytes that it frees. For a later one, an earlier
        // commit of the group may have deleted the same entries.
        let needed = if is_first {
            growth.added.saturating_sub(growth.freed)
        } else {
            budget.pending_bytes + growth.added
        };

        if needed > free {
            let shortfall = if is_first {
                // An evicted entry takes its overhead along, so the excess is scaled down to a size without
                // overhead. If a fifth of `size` is overhead, an excess of 100 bytes needs an eviction of 80.
                let excess = size + needed - bound.bytes();
                let scaled =
                    (u128::from(excess) * u128::from(size_without_overhead)).div_ceil(size.max(1).into());
                self.shortfall_of(candidate, u64::try_from(scaled).unwrap_or(u64::MAX))
            } else {
                // The commit is checked again as the first one of the next group.
                Some(Shortfall::default())
            };
            if shortfall.is_none() {
                self.size.note_refusal(needed);
            }
            let error = Error::new(ErrorKind::DiskFull, bound.refusal(size, needed));
            return Err(Refusal { error, shortfall: shortfall.map(Box::new) });
        }

        budget.pending_bytes += growth.added;
        // The growth leaves out the exempt entries. They take room too, and `written` includes them.
        let taken = budget.pending_bytes.max(written);
        budget.free_bytes = free.saturating_sub(taken).min(bound.step_bytes());
        Ok(())
    }

    /// The growth by the items of a plan that `is_counted` accepts, with `overhead` bytes more for each
    /// entry. The freed bytes do not include those of deleted ranges.
    fn growth_of(
        &self,
        plan: &Plan<'_>,
        view: View,
        overhead: u64,
        is_counted: impl Fn(&Item<'_>) -> bool,
    ) -> Growth {
        let items_by_key = plan.items.iter().map(|item| ((item.name().space, item.name().key), item));
        let ranges = SpanSet::from_iter(plan.ranges.iter().map(|range| &range.key.span));
        let mut growth = Growth { added: 0, freed: 0 };
        // The map keeps only the last item of each key.
        for item in BTreeMap::from_iter(items_by_key).into_values() {
            let IndexKey { space, key, .. } = item.name();
            let keyspace = space.keyspace(key);
            let is_exempt = |name: &str| is_exempt_entry(name, keyspace.strip(key), item.size());
            if !is_counted(item) || self.namespaces.has_name(keyspace, is_exempt) {
                continue;
            }
            // If the plan deletes a range around the key, the old entry is freed with that range.
            let is_in_range = ranges.holds(space, key);
            let replaced_size = if is_in_range { 0 } else { self.published_size(item.name(), view) };
            let before = with_overhead(replaced_size, overhead);
            let after = with_overhead(item.size(), overhead);
            growth.added += after.saturating_sub(before);
            growth.freed += before.saturating_sub(after);
        }
        growth
    }

    /// The eviction for a commit that exceeds the bound by `excess`; `None` if no eviction can make it fit.
    fn shortfall_of(&self, candidate: Candidate<'_>, excess: u64) -> Option<Shortfall> {
        let bound = candidate.bound;
        if !bound.evicts() {
            return None;
        }
        let spared = self.spared_keys(candidate);
        // A commit that can never fit must not empty the store.
        let staying_bytes = self.protected_bytes() + spared.values().sum::<u64>();
        // Keys with an etcd lease stay too, so the other evictable entries must cover the excess.
        let can_fit =
            staying_bytes <= bound.bytes() && self.leases_leave(excess, |hash| spared.contains_key(&hash));
        // The eviction frees one step more than needed, so that the next commits need none.
        can_fit.then(|| Shortfall { bytes: excess + bound.step_bytes(), spared })
    }

    /// The keys of the conditions and of the written entries, in the form of `Shortfall::spared`.
    fn spared_keys(&self, candidate: Candidate<'_>) -> BTreeMap<u64, u64> {
        let Candidate { batch, plan, view, .. } = candidate;
        let mut spared = BTreeMap::new();
        for condition in &batch.contents.conditions {
            let keyspace = condition.place.map_or(batch.keyspace, |place| place.keyspace);
            if self.is_protected(keyspace) {
                continue;
            }
            let key = batch.contents.bytes(condition.key);
            let hash = keyspace.hash(key);
            let name = IndexKey { space: keyspace.keys(), key: &keyspace.full(key), hash };
            spared.insert(hash, self.published_size(name, view));
        }
        for item in &plan.items {
            let counted_as_protected =
                if self.is_protected_item(item) { self.published_size(item.name(), view) } else { 0 };
            spared.insert(item.name().hash, item.size().saturating_sub(counted_as_protected));
        }
        spared
    }

    /// The size of the published entry of a key; 0 if the key is absent.
    fn published_size(&self, name: IndexKey<'_>, view: View) -> u64 {
        let IndexKey { space, key, hash } = name;
        self.index.find(space, key, hash, view).map_or(0, |version| version.size)
    }
}

impl Committer {
    /// Evicts the oldest entries for a shortfall, in one or more jobs. `commit` must run a job at once, and
    /// return its result. Returns whether any entry was deleted, which need not be enough.
    #[cold]
    pub(in crate::write) fn evict(
        &self,
        shortfall: &Shortfall,
        commit: impl Fn(&Job) -> Option<JobResult>,
    ) -> bool {
        let state = &*self.state;
        let mut missing_bytes = shortfall.bytes;
        let mut evicted_entries = 0;
        while missing_bytes > 0 {
            let entries = state.oldest_entries(missing_bytes, |hash| shortfall.spared.contains_key(&hash));
            if entries.is_empty() {
                break;
            }
            missing_bytes = missing_bytes.saturating_sub(entries.iter().map(|entry| entry.bytes).sum());
            match commit(&self.eviction_of(&entries)) {
                Some(Ok(outcome)) => evicted_entries += outcome.deleted,
                // The error is dropped. The commit that needs the room then meets the same failure, or is
                // refused at the bound.
                _ => break,
            }
        }
        state.size.evicted_entries.fetch_add(evicted_entries, Ordering::Relaxed);
        evicted_entries > 0
    }

    /// The job that deletes `entries`. It needs no sync of its own, because the commit that needs the room
    /// follows it in the log.
    fn eviction_of(&self, entries: &[OldEntry]) -> Job {
        let mut batch = Batch::new();
        batch.durability(Durability::Os);
        let incarnation = self.state.log.identity.incarnation;
        for same_keyspace in entries.chunk_by(|one, next| one.keyspace == next.keyspace) {
            batch.contents.enter(StoreKeyspace { incarnation, keyspace: same_keyspace[0].keyspace });
            for entry in same_keyspace {
                match &entry.key {
                    Some(key) => batch.delete(key),
                    None => batch.delete_hashed(entry.key_hash),
                };
            }
        }
        Job::Commit(Box::new(batch))
    }
}
