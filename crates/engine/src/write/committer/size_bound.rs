//! Keeps a store within its size bound: refuses the commits that do not fit, or evicts before them.
//!
//! The size that a bound limits is the sum of the sizes of the live entries (`state/size.rs`).
//!
//! The group leader measures that size again after a sixty-fourth of the bound, and checks each commit when it
//! evaluates the commit. Replicas measure different sizes, so in a cluster only the leader checks, before it proposes
//! the write.
//!
//! Invariants:
//! - A commit that adds no data is never refused.
//! - A commit that does not fit ends the group before it. Only the first commit of a group is refused, or evicts.
//! - A commit evicts only if it fits beside the entries that must stay.
//! - Counted overhead causes evictions, and never a refusal.
//! - An eviction spares the keys that this commit writes, and those of its conditions.
//! - An eviction is an ordinary commit of deletes, and a group of its own. It does not wait for turns, because the
//!   holder of a turn may be the one that needs the room.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::Committer;
use crate::error::{Error, ErrorKind};
use crate::index::{IndexKey, SpanSet, View};
use crate::options::{Durability, SizeBound};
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
    /// The hashes of the keys that an eviction must spare, with the bytes that each needs beside the protected entries.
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
    pub(in crate::write) view: View,
    /// Whether no commit of its group comes before it.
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

impl StoreState {
    /// Fails unless the commit fits into the bound. The refusal has a shortfall if the commit may fit later.
    #[cold]
    pub(in crate::write) fn admit_plan(
        &self,
        candidate: Candidate<'_>,
        may_evict: bool,
    ) -> Result<(), Refusal> {
        if !self.size.is_checked {
            return Ok(());
        }
        let evicts = candidate.bound.evicts();
        if evicts {
            self.check_protected(candidate)?;
        }
        if may_evict && evicts && self.options.count_overhead {
            match self.check_size(candidate, Overhead::Counted) {
                // Overhead causes evictions, and never a refusal.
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
        let pending = &mut self.size.budget().pending_protected_bytes;
        let written: u64 =
            plan.items.iter().filter(|item| self.is_protected_item(item)).map(Item::size).sum();
        *pending = if is_first { written } else { *pending + written };
        let room = || bound.protected_bytes_max().saturating_sub(self.protected_bytes());
        if written == 0 || *pending <= room() {
            return Ok(());
        }
        let error = || Error::new(ErrorKind::DiskFull, bound.protected_refusal());
        if !is_first {
            return Err(Refusal { error: error(), shortfall: Some(Box::default()) });
        }
        let Growth { added, freed } = self.growth_of(plan, view, 0, |item| self.is_protected_item(item));
        if added <= freed + room() { Ok(()) } else { Err(Refusal { error: error(), shortfall: None }) }
    }

    /// Takes the bytes of the commit from the budget. If the budget is used up, measures the store again, and fails
    /// unless the commit fits.
    fn check_size(&self, candidate: Candidate<'_>, overhead: Overhead) -> Result<(), Refusal> {
        let Candidate { bound, plan, view, is_first, .. } = candidate;
        let mut budget = self.size.budget();
        if is_first {
            budget.pending_bytes = 0;
        }
        let written_with =
            |overhead| plan.items.iter().map(|item| with_overhead(item.size(), overhead)).sum::<u64>();
        let mut added = written_with(budget.entry_overhead);
        if added <= budget.free_bytes {
            budget.free_bytes -= added;
            budget.pending_bytes += added;
            return Ok(());
        }

        let entry_bytes = self.size_bytes();
        budget.entry_overhead = match overhead {
            Overhead::Counted => self.entry_overhead(),
            Overhead::Ignored => 0,
        };
        let size = entry_bytes + budget.entry_overhead * self.sized_entries();
        let written = written_with(budget.entry_overhead);
        added = written;
        let free = bound.bytes().saturating_sub(size);
        let mut freed = 0;
        if budget.pending_bytes + added > free {
            // The commit may still fit, because it replaces or deletes entries.
            let growth = self.growth_of(plan, view, budget.entry_overhead, |_| true);
            added = growth.added;
            freed = growth.freed + plan.ranges.iter().map(|range| range.losses.borrow().size).sum::<u64>();
        }
        // An earlier commit of the group may have deleted the same entries, and a later one may put them again.
        let needed = if is_first { added.saturating_sub(freed) } else { budget.pending_bytes + added };
        if needed > free {
            let shortfall = if is_first {
                // An evicted entry takes its share of the overhead along.
                let excess = u128::from(size + needed - bound.bytes()) * u128::from(entry_bytes);
                let excess = u64::try_from(excess.div_ceil(size.max(1).into())).unwrap_or(u64::MAX);
                self.shortfall_of(candidate, excess)
            } else {
                Some(Shortfall::default())
            };
            if shortfall.is_none() {
                self.size.note_refusal(needed);
            }
            let error = Error::new(ErrorKind::DiskFull, bound.refusal(size, needed));
            return Err(Refusal { error, shortfall: shortfall.map(Box::new) });
        }
        budget.pending_bytes += added;
        // Exempt entries take room too.
        budget.free_bytes = free.saturating_sub(budget.pending_bytes.max(written)).min(bound.step_bytes());
        Ok(())
    }

    /// The growth by the items that `counts` accepts. It omits the bytes of deleted ranges.
    fn growth_of(
        &self,
        plan: &Plan<'_>,
        view: View,
        overhead: u64,
        counts: impl Fn(&Item<'_>) -> bool,
    ) -> Growth {
        let items_by_key = plan.items.iter().map(|item| ((item.name().space, item.name().key), item));
        let ranges = SpanSet::from_iter(plan.ranges.iter().map(|range| &range.key.span));
        let mut growth = Growth { added: 0, freed: 0 };
        // The map keeps only the last item of each key.
        for item in BTreeMap::from_iter(items_by_key).into_values() {
            let IndexKey { space, key, .. } = item.name();
            let keyspace = space.keyspace(key);
            let is_exempt = |name: &str| is_exempt_entry(name, keyspace.strip(key), item.size());
            if !counts(item) || self.namespaces.has_name(keyspace, is_exempt) {
                continue;
            }
            let is_in_range = ranges.holds(space, key);
            let before = if is_in_range { 0 } else { self.published_size(item.name(), view) };
            let before = with_overhead(before, overhead);
            let after = with_overhead(item.size(), overhead);
            growth.added += after.saturating_sub(before);
            growth.freed += before.saturating_sub(after);
        }
        growth
    }

    /// The eviction for a commit that exceeds the bound by `excess`; `None` if no eviction can make it fit.
    fn shortfall_of(&self, candidate: Candidate<'_>, excess: u64) -> Option<Shortfall> {
        let Candidate { bound, batch, plan, view, .. } = candidate;
        if !bound.evicts() {
            return None;
        }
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
            let counted =
                if self.is_protected_item(item) { self.published_size(item.name(), view) } else { 0 };
            spared.insert(item.name().hash, item.size().saturating_sub(counted));
        }
        // A commit that can never fit must not empty the store.
        let can_fit = self.protected_bytes() + spared.values().sum::<u64>() <= bound.bytes()
            && self.leases_leave(excess, |hash| spared.contains_key(&hash));
        can_fit.then(|| Shortfall { bytes: excess + bound.step_bytes(), spared })
    }

    /// The size of the published entry of a key.
    fn published_size(&self, IndexKey { space, key, hash }: IndexKey<'_>, view: View) -> u64 {
        self.index.find(space, key, hash, view).map_or(0, |version| version.size)
    }
}

impl Committer {
    /// Evicts the oldest entries for a shortfall. `commit` commits one job. Returns whether it has deleted any.
    #[cold]
    pub(in crate::write) fn evict(
        &self,
        shortfall: &Shortfall,
        commit: impl Fn(&Job) -> Option<JobResult>,
    ) -> bool {
        let state = &*self.state;
        let mut wanted = shortfall.bytes;
        let mut evicted = 0;
        while wanted > 0 {
            let entries = state.oldest_entries(wanted, |hash| shortfall.spared.contains_key(&hash));
            if entries.is_empty() {
                break;
            }
            wanted = wanted.saturating_sub(entries.iter().map(|entry| entry.bytes).sum());
            match commit(&self.eviction_of(&entries)) {
                Some(Ok(outcome)) => evicted += outcome.deleted,
                // The job meets the same failure, or the bound.
                _ => break,
            }
        }
        state.size.evicted_entries.fetch_add(evicted, Ordering::Relaxed);
        evicted > 0
    }

    /// The deletes need no sync of their own, because the commit that needs the room follows them in the log.
    fn eviction_of(&self, entries: &[OldEntry]) -> Job {
        let mut batch = Batch::new();
        batch.durability(Durability::Os);
        let incarnation = self.state.log.identity.incarnation;
        for neighbours in entries.chunk_by(|one, next| one.keyspace == next.keyspace) {
            batch.contents.enter(StoreKeyspace { incarnation, keyspace: neighbours[0].keyspace });
            for entry in neighbours {
                match &entry.key {
                    Some(key) => batch.delete(key),
                    None => batch.delete_hashed(entry.key_hash),
                };
            }
        }
        Job::Commit(Box::new(batch))
    }
}
