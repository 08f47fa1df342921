//! Keeps a store within its size bound: refuses the commits that do not fit, or evicts before them.
//!
//! Invariants:
//! - A commit that adds no data is never refused.
//! - An eviction is an ordinary commit of deletes, and a group of its own. It does not wait for turns, because the
//!   holder of a turn may be the one that needs the room.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::Committer;
use crate::error::{Error, ErrorKind, Result};
use crate::format::entry::Place;
use crate::index::{IndexKey, View};
use crate::log::frame_writer::FrameValue;
use crate::options::{Durability, SizeBound};
use crate::state::size::oldest::OldEntry;
use crate::state::store_state::StoreState;
use crate::write::batch::{Batch, Content, Held, Operation, StoreKeyspace};
use crate::write::evaluate::Plan;
use crate::write::item::Item;
use crate::write::job::{Job, JobResult};

/// An estimate of the header and the padding of an entry. The next measurement corrects it.
const ENTRY_BYTES: u64 = 32;
/// A batch does not count the number of a namespace in its keys, nor the digits of a counter.
const UNCOUNTED_BYTES: u64 = 4;
const COUNTER_BYTES_MAX: u64 = 20;

impl StoreState {
    /// Fails unless the plan fits into the bound. `is_first` says that no commit of its group comes before it.
    #[cold]
    pub(in crate::write) fn check_size(
        &self,
        bound: SizeBound,
        plan: &Plan<'_>,
        view: View,
        is_first: bool,
    ) -> Result<()> {
        let mut budget = self.size.budget();
        if is_first {
            budget.pending_bytes = 0;
        }
        let mut added: u64 = plan.items.iter().map(bytes_of).sum();
        if added > budget.free_bytes {
            // An eviction has made room for the whole group, or as much as it could.
            let size = self.size_bytes() + if bound.evicts() { 0 } else { budget.pending_bytes };
            let free = bound.bytes().saturating_sub(size);
            if added > free {
                added = self.growth_of(plan, view);
            }
            if added > free {
                return Err(Error::new(ErrorKind::DiskFull, bound.refusal(size, added)));
            }
            budget.free_bytes = free.min(added + bound.step_bytes());
        }
        budget.free_bytes -= added;
        budget.pending_bytes += added;
        Ok(())
    }

    /// The bytes that a plan adds outside the protected namespaces, minus the bytes that it replaces and deletes.
    fn growth_of(&self, plan: &Plan<'_>, view: View) -> u64 {
        let last_items = plan.items.iter().map(|item| ((item.name().space, item.name().key), item));
        let mut added = 0;
        let mut freed: u64 = plan.ranges.iter().map(|range| range.losses.borrow().bytes).sum();
        for item in BTreeMap::from_iter(last_items).into_values() {
            let IndexKey { space, key, hash } = item.name();
            if self.is_protected(space.keyspace(key)) {
                continue;
            }
            added += bytes_of(item);
            if plan.ranges.iter().any(|range| range.key.span.holds(space, key)) {
                continue;
            }
            let stored = || self.place_at(self.index.find(space, key, hash, view)?.address);
            // A compaction may move the entry during the first attempt.
            freed += match stored().or_else(stored) {
                None | Some(Place::None) => 0,
                Some(Place::Linked(place)) => entry_bytes(key, place.length.into()),
                Some(
                    Place::Inline { length, .. }
                    | Place::Compressed { length, .. }
                    | Place::External { length, .. },
                ) => entry_bytes(key, length),
            };
        }
        added.saturating_sub(freed)
    }
}

impl Committer {
    /// Evicts until the jobs fit, if the bound says so. `commit` commits one job. Returns `false` if a group that
    /// `must_be_quick` needs an eviction.
    #[cold]
    pub(in crate::write) fn make_room(
        &self,
        bound: SizeBound,
        jobs: &[&Job],
        must_be_quick: bool,
        commit: impl Fn(&Job) -> Option<JobResult>,
    ) -> bool {
        let state = &*self.state;
        if !bound.evicts() {
            return true;
        }
        // A batch that can never fit must not empty the store.
        let added = jobs.iter().filter_map(|job| job.batch()).map(bytes_max_of);
        let added: u64 = added.filter(|bytes| *bytes <= bound.bytes()).sum();
        if added <= state.size.budget().free_bytes || state.verify_checkpoint().is_err() {
            return true;
        }
        let excess = (state.size_bytes() + added).saturating_sub(bound.bytes());
        if excess == 0 || must_be_quick {
            return excess == 0;
        }
        let mut wanted = excess + bound.step_bytes();
        while wanted > 0 {
            let entries = state.oldest_entries(wanted);
            if entries.is_empty() {
                break;
            }
            wanted = wanted.saturating_sub(entries.iter().map(|entry| entry.bytes).sum());
            match commit(&self.eviction_of(&entries)) {
                Some(Ok(outcome)) => state.size.evicted_entries.fetch_add(outcome.deleted, Ordering::Relaxed),
                // The jobs meet the same failure, or the bound.
                _ => break,
            };
        }
        true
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

fn entry_bytes(key: &[u8], value_length: u64) -> u64 {
    ENTRY_BYTES + key.len() as u64 + value_length
}

/// The bytes that an item adds to the size.
fn bytes_of(item: &Item<'_>) -> u64 {
    let length = match item.entry().value {
        FrameValue::Tombstone => return 0,
        FrameValue::Inline(bytes) | FrameValue::Compressed(bytes) => bytes.len() as u64,
        FrameValue::External { length, .. } => length,
        FrameValue::Linked(place) => place.length.into(),
    };
    entry_bytes(item.name().key, length)
}

/// The most bytes that a batch can add to the size.
fn bytes_max_of(batch: &Batch) -> u64 {
    let summary = &batch.contents.summary;
    let puts = batch.len().saturating_sub(summary.deletes) as u64;
    if puts == 0 {
        return 0;
    }
    let counter_bytes = if summary.reads_state { COUNTER_BYTES_MAX } else { 0 };
    let mut bytes = summary.bytes + puts * (ENTRY_BYTES + UNCOUNTED_BYTES + counter_bytes);
    for operation in batch.contents.operations.iter().filter(|_| summary.has_stream) {
        if let Operation::Put { value: Content::Held(held), .. }
        | Operation::PutHash { value: Content::Held(held), .. } = operation
            && let Held::Stream(stream) = &**held
        {
            bytes += stream.length();
        }
    }
    bytes
}
