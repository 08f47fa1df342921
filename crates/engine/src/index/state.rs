//! The [`Index`] type: its parts, its locks, and the background merges of its ordered indexes.
//!
//! The index has one hash index for all keys, and one ordered index for each space. Merges remove the dead
//! records from the current runs. A dead record that an older view still needs moves to a history run.
//!
//! A background task, the *merger*, calls [`Index::maintain_until_close`] in rounds. Each round offers one
//! merge to each ordered index, and tells that index how many records are dead. The number comes from the
//! count of live keys, so it is known only for a *group* of two spaces.
//!
//! A merge cannot always remove all dead records. The rest are *stuck*, and do not count towards the next
//! merge. If 1,000 records are dead and a merge removes 700, then 300 are stuck. When 350 are dead later, the
//! round reports only 50. After a second without a write, the stuck records count again.
//!
//! Invariants: a mutation holds `writer`, and updates the ordered index before the hash index. The oldest
//! snapshot never moves back.
//!
//! Lock order: `writer` comes first. The lock of the live keys is taken alone or inside `writer`.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::entries::Entries;
use super::expiry::{Deltas, LiveKeys};
use super::gc::{GarbageQueue, RangeTombstoneSet, RangeTombstones};
use super::hash::{CollisionBuckets, SlotTable};
use super::ordered::{DeadShare, OrderedIndex, SpaceKeys, VisibilityFilter};
use super::version::{Version, View, Watermark};
use crate::env::Trigger;
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::numbers::Sequence;

/// Garbage and expiries are processed in slices of this many items, to bound the time under the lock.
pub(super) const SLICE: usize = 1024;

/// After this time without a write, merges try again to remove the dead versions that they had to keep.
const STUCK_RETRY: Duration = Duration::from_secs(1);

/// The groups of spaces whose live keys are counted together: the default keyspace, and all namespaces. Each
/// has a space for keys, and a space for hash-only entries.
const GROUPS: [[Space; 2]; 2] = [[Space::Keys, Space::Hashes], [Space::Named, Space::NamedHashes]];

/// Only a bug in the index can poison its locks. The index may then miss keys, so it must not answer.
pub(super) const POISONED: &str = "no thread panicked while changing the index";

/// Maps keys to the addresses of all versions that a view can still see.
///
/// Mutations (`apply`, `collect`, `relocate`, `reap`) may run concurrently with reads. Only one thread at a
/// time may call `apply`; any number may call the others.
#[derive(Debug)]
pub(crate) struct Index<E> {
    /// Reads entries from the log.
    pub(crate) entries: E,
    /// The hash index: the newest version of each key, by hash.
    pub(super) slots: SlotTable,
    /// The keys of each hash that too many keys share for `slots`.
    pub(super) buckets: CollisionBuckets,
    // The ordered index of each space.
    pub(super) keys: OrderedIndex,
    pub(super) hashes: OrderedIndex,
    pub(super) system: OrderedIndex,
    pub(super) named: OrderedIndex,
    pub(super) named_hashes: OrderedIndex,
    /// Whether a hash-only entry was ever added.
    // Relaxed: it is set before the commit is published.
    has_seen_hash_only: AtomicBool,
    /// Whether an entry with a user's key was ever added.
    has_seen_key: AtomicBool,
    /// The range tombstones that still hide a version.
    pub(super) ranges: RangeTombstones,
    /// A thread holds this lock while it changes the parts, so that they all change in the same order. The
    /// lock also protects the garbage queue, in which replaced versions and tombstones wait until no view can
    /// see them.
    writer: Mutex<GarbageQueue>,
    /// The counts, sizes and deadlines of the live keys, and the log of recent expiries.
    live_keys: Mutex<LiveKeys>,
    /// The end of the expiry log, readable without a lock.
    pub(super) logged_expiries: AtomicU64,
    /// The highest oldest snapshot that a caller has passed.
    oldest_snapshot: Watermark,
    /// The highest view of the newest commit that a caller has passed. Merges move the versions that this
    /// view does not need to history runs.
    current: Watermark,
    /// For each group, the number of dead records that the last merge had to leave in the current runs. They
    /// do not count towards the next merge, which would probably fail to remove them again.
    // Relaxed, like `retried_at` and `is_closing`: they only decide when a merge begins or ends.
    stuck: [AtomicUsize; GROUPS.len()],
    /// The commit at which an idle store last reset `stuck`.
    retried_at: AtomicU64,
    /// Fires when a scan requests a merge at once.
    pub(crate) merge_requested: Trigger,
    /// Fires after a change, and after a scan of several runs.
    pub(crate) merge_may_be_due: Trigger,
    /// Fires when [`Index::flush_buffers`] has work.
    pub(crate) flush_is_due: Trigger,
    /// Ends the merges of [`Index::maintain_until_close`].
    is_closing: AtomicBool,
}

impl<E: Entries> Index<E> {
    /// An empty index; a store gets its index from [`Index::rebuild`]. `secret` is a random number private to
    /// the store. An attacker who knows it can make lookups slow.
    pub(crate) fn new(secret: u64, entries: E) -> Self {
        Self::with_slots(SlotTable::new(secret), entries)
    }

    /// An index that has nothing but these slots.
    pub(super) fn with_slots(slots: SlotTable, entries: E) -> Self {
        Self {
            writer: Mutex::new(GarbageQueue::new(entries.scratch())),
            live_keys: Mutex::new(LiveKeys::new(entries.scratch())),
            entries,
            slots,
            buckets: CollisionBuckets::default(),
            keys: OrderedIndex::default(),
            hashes: OrderedIndex::default(),
            system: OrderedIndex::default(),
            named: OrderedIndex::default(),
            named_hashes: OrderedIndex::default(),
            has_seen_hash_only: AtomicBool::new(false),
            has_seen_key: AtomicBool::new(false),
            ranges: RangeTombstones::default(),
            logged_expiries: AtomicU64::new(0),
            oldest_snapshot: Watermark::default(),
            current: Watermark::default(),
            stuck: Default::default(),
            retried_at: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            merge_requested: Trigger::default(),
            merge_may_be_due: Trigger::default(),
            flush_is_due: Trigger::default(),
        }
    }

    /// Releases all parts that may be backed by a file, when the store is closed. Lookups then miss keys;
    /// only the counts of live keys stay.
    pub(crate) fn release(&self) {
        let scratch = self.entries.scratch();
        self.slots.release();
        for space in Space::ALL {
            self.ordered(space).clear();
        }
        *self.writer() = GarbageQueue::new(scratch);
        self.live_keys().release(scratch);
    }

    /// Runs one round of merges in the ordered indexes and the deadlines. Returns whether more work may
    /// remain.
    ///
    /// The cost is proportional to the merged runs, and no reader or writer waits for it. `idle` is the time
    /// since the last write; a longer time justifies larger merges. `current` is a view of the newest commit.
    /// Versions that only older views can see move to history runs.
    pub(crate) fn maintain(&self, current: View, idle: Duration) -> bool {
        self.merge_round(current, idle, None)
    }

    /// Runs one round of [`Index::maintain`] for the merger task. [`Index::stop_merger`] aborts its merges.
    pub(crate) fn maintain_until_close(&self, current: View, idle: Duration) -> bool {
        self.merge_round(current, idle, Some(&self.is_closing))
    }

    /// Sorts the long write buffers into runs, so that no commit has to.
    pub(crate) fn flush_buffers(&self) {
        for space in Space::ALL {
            let has_flushed =
                self.ordered(space).flush_if_due(&self.keys_of(space), &self.merge_filter(space));
            if has_flushed {
                self.merge_may_be_due.fire();
            }
        }
    }

    /// The idle time that justifies every merge.
    pub(crate) fn idle_time_max(&self) -> Duration {
        OrderedIndex::idle_time_for(self.current_records()).max(STUCK_RETRY)
    }

    /// Runs one round of merges, which end early when `stop` is set. Returns whether more work may remain.
    fn merge_round(&self, current: View, idle: Duration, stop: Option<&AtomicBool>) -> bool {
        self.current.raise(current);
        if idle >= STUCK_RETRY {
            self.retry_stuck_versions(current.sequence);
        }
        let merge_space = |space, dead_share| {
            let merge_filter = VisibilityFilter { stop, ..self.merge_filter_of(space) };
            let outcome = self.ordered(space).maintain(&self.keys_of(space), &merge_filter, idle, dead_share);
            // `removed` is set if the purpose of the merge was to remove dead records.
            if outcome.removed.is_some() {
                self.forget_empty_spans_after_merge(space, &merge_filter.oldest_snapshot);
            }
            outcome
        };

        // System entries are not counted as live keys, so their dead share is unknown.
        let mut is_more = merge_space(Space::System, DeadShare::default()).is_more;

        let is_stopped = stop.is_some_and(|stop| stop.load(Ordering::Relaxed));
        if !is_stopped {
            is_more |= self.merge_deadlines();
        }

        for (group, dead_share) in self.dead_shares().into_iter().enumerate() {
            let stuck = &self.stuck[group];
            let removable = dead_share.dead.saturating_sub(stuck.load(Ordering::Relaxed));
            let removable_share = DeadShare { dead: removable, ..dead_share };
            let outcomes = GROUPS[group].map(|space| merge_space(space, removable_share));
            is_more |= outcomes.iter().any(|outcome| outcome.is_more);
            if outcomes.iter().any(|outcome| outcome.removed.is_some()) {
                let removed = outcomes.iter().filter_map(|outcome| outcome.removed).sum();
                stuck.store(dead_share.dead.saturating_sub(removed), Ordering::Relaxed);
            }
        }
        is_more
    }

    /// Forgets the empty spans of a space. A merge has just removed their keys from the current runs. The
    /// empty spans stay while the space has a range tombstone, because the keys under it remain in the runs
    /// until its sweep removes them (`sweep_deleted.rs`).
    fn forget_empty_spans_after_merge(&self, space: Space, oldest_snapshot: &View) {
        let range_deletes = self.range_tombstones();
        if range_deletes.iter().all(|tombstone| tombstone.span.space != space) {
            self.ordered(space).forget_empty_spans(oldest_snapshot);
        }
    }

    /// Lets the stuck records count towards a merge again, at most once for each commit. Another merge may
    /// succeed, for example if their commit was not yet published when the last merge took its view.
    fn retry_stuck_versions(&self, sequence: Sequence) {
        let last_retry = self.retried_at.swap(sequence.0, Ordering::Relaxed);
        if last_retry != sequence.0 {
            for stuck in &self.stuck {
                stuck.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Merges the current runs if many of their records are dead. A checkpoint stores only the current runs,
    /// so it then omits those records.
    pub(crate) fn move_history(&self, current: View) {
        // Expired keys must leave the count of live keys first, so that their records count as dead.
        self.reap(current.time);
        if self.dead_shares().iter().any(DeadShare::is_high) {
            self.maintain(current, Duration::ZERO);
        }
    }

    pub(crate) fn current_records(&self) -> u64 {
        length_u64(Space::ALL.iter().map(|space| self.ordered(*space).current_records()).sum::<usize>())
    }

    /// Aborts the merges of the merger task, so that closing the store need not wait for them.
    pub(crate) fn stop_merger(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Wakes the merger task if a scan has requested a merge, or has read several runs.
    #[inline]
    pub(super) fn wake_merger_if_requested(&self, space: Space) {
        let ordered = self.ordered(space);
        if ordered.is_merge_requested() {
            self.merge_requested.fire();
        } else if ordered.has_new_scan_overhead() {
            self.merge_may_be_due.fire();
        }
    }

    /// The dead records that current views must skip, for each group.
    fn dead_shares(&self) -> [DeadShare; GROUPS.len()] {
        // The lock ensures that no commit is half applied.
        let _writer = self.writer();
        let default_keys = self.live_keys().counts.live(Keyspace::OWN);
        let namespace_keys = self.total_len() - default_keys;
        let dead_share = |spaces: [Space; 2], live_keys: u64| {
            let records: usize = spaces.iter().map(|space| self.ordered(*space).current_records()).sum();
            // Each live key has one live record.
            let live_records = usize::try_from(live_keys).unwrap_or(usize::MAX);
            DeadShare { dead: records.saturating_sub(live_records), records }
        };
        let [default_spaces, namespace_spaces] = GROUPS;
        [dead_share(default_spaces, default_keys), dead_share(namespace_spaces, namespace_keys)]
    }

    /// Removes all versions that no view can see from the ordered indexes. Compaction must call this before
    /// it removes an entry that hides an older version, unless it also removes that version. The cost is
    /// proportional to the size of the index.
    pub(crate) fn drop_invisible(&self) {
        for space in Space::ALL {
            self.ordered(space).rewrite(&self.keys_of(space), &self.merge_filter_of(space));
        }
    }

    /// An estimate of the bytes that one key takes in a checkpoint, with its deadline.
    pub(crate) fn checkpoint_bytes_per_key(&self) -> u64 {
        /// A slot of the hash index, and the address in a run.
        const POINTER_BYTES: u64 = 18;
        /// A deadline in the checkpoint, and in its entry.
        const DEADLINE_BYTES: u64 = 32;
        let mut records = 0;
        let mut key_bytes = 0;
        for space in GROUPS.into_iter().flatten() {
            let (count, bytes) = self.ordered(space).coded_keys();
            records += count;
            key_bytes += bytes;
        }
        let counts = &self.live_keys().counts;
        let deadline_bytes = DEADLINE_BYTES * counts.total_expiring() / counts.total().max(1);
        POINTER_BYTES + length_u64(key_bytes / records.max(1)) + deadline_bytes
    }

    /// An estimate of the memory that the index takes, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let garbage = self.writer().memory_bytes();
        let live_keys = self.live_keys().memory_bytes();
        let ordered = Space::ALL.iter().map(|space| self.ordered(*space).memory_bytes()).sum::<u64>();
        self.slots.memory_bytes() + self.buckets.memory_bytes() + ordered + garbage + live_keys
    }

    /// The highest oldest snapshot that a caller has passed, separately for sequence, tail and time. A read
    /// at a view that is below it in any of the three may miss dropped versions.
    pub(crate) fn oldest_snapshot(&self) -> View {
        self.oldest_snapshot.get()
    }

    /// Raises the oldest snapshot and returns it. Another caller may have passed a higher one; that stays
    /// valid, because views only get newer. Call this before dropping anything: see
    /// [`Self::oldest_snapshot`].
    pub(crate) fn raise_oldest_snapshot(&self, oldest_snapshot: View) -> View {
        self.oldest_snapshot.raise(oldest_snapshot);
        self.oldest_snapshot()
    }

    /// Reads the keys of one space from the log. The ordered index needs that for long keys, of which a run
    /// stores only the beginning.
    pub(super) fn keys_of(&self, space: Space) -> SpaceKeys<'_, E> {
        SpaceKeys { entries: &self.entries, space }
    }

    /// The filter for the small merges that commits and flushes run. A filter tells a merge which versions it
    /// may drop. This filter ignores range tombstones.
    pub(super) fn merge_filter(&self, space: Space) -> VisibilityFilter<'_, E> {
        let oldest_snapshot = self.oldest_snapshot();
        let current = self.current.get().max(oldest_snapshot);
        VisibilityFilter {
            entries: &self.entries,
            space,
            oldest_snapshot,
            current,
            range_deletes: RangeTombstoneSet::default(),
            stop: None,
        }
    }

    /// The filter for the other merges in a space. It also drops the versions that a range tombstone hides
    /// from every view. The tombstone must be swept: its keys must have left the hash index already, because
    /// the sweep finds those keys in the runs.
    pub(super) fn merge_filter_of(&self, space: Space) -> VisibilityFilter<'_, E> {
        let merge_filter = self.merge_filter(space);
        let oldest = merge_filter.oldest_snapshot.sequence;
        let range_deletes = self.range_tombstones().swept().only(|tombstone| {
            let (commit, _) = tombstone.id;
            tombstone.span.space == space && commit <= oldest
        });
        VisibilityFilter { range_deletes, ..merge_filter }
    }

    /// False if no view has a hash-only entry, so that a key need not be looked up under its hash too.
    #[inline]
    pub(crate) fn has_seen_hash_only(&self) -> bool {
        self.has_seen_hash_only.load(Ordering::Relaxed)
    }

    /// False if no view has an entry with a key, so that a put by hash can replace none.
    #[inline]
    pub(crate) fn has_seen_key(&self) -> bool {
        self.has_seen_key.load(Ordering::Relaxed)
    }

    /// Notes that `space` gets records.
    #[inline]
    pub(super) fn note_records_in(&self, space: Space) {
        let has_seen = match space {
            Space::Keys | Space::Named => &self.has_seen_key,
            Space::Hashes | Space::NamedHashes => &self.has_seen_hash_only,
            Space::System => return,
        };
        // Writing the flag in each commit would take its cache line away from the readers.
        if !has_seen.load(Ordering::Relaxed) {
            has_seen.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn ordered(&self, space: Space) -> &OrderedIndex {
        match space {
            Space::Keys => &self.keys,
            Space::Hashes => &self.hashes,
            Space::System => &self.system,
            Space::Named => &self.named,
            Space::NamedHashes => &self.named_hashes,
        }
    }

    pub(super) fn ordered_mut(&mut self, space: Space) -> &mut OrderedIndex {
        match space {
            Space::Keys => &mut self.keys,
            Space::Hashes => &mut self.hashes,
            Space::System => &mut self.system,
            Space::Named => &mut self.named,
            Space::NamedHashes => &mut self.named_hashes,
        }
    }

    /// The hash of the entry at `address`. It is arbitrary if the segment was removed, and `None` if the
    /// entry is damaged.
    pub(super) fn hash_at(&self, address: Address) -> Option<u64> {
        let shown = self.entries.show(address, |entry| (!entry.is_damaged).then(|| entry.hash()));
        shown.unwrap_or(Some(0))
    }

    /// The version at `address`. Returns `None` if its segment was removed.
    pub(super) fn version_at(&self, address: Address) -> Option<Version> {
        self.entries.show(address, |entry| Version::of(address, entry))
    }

    /// Records the last commit before an open, so that a watch reports later expiries after it. The empty
    /// deltas change no count, and only pass the sequence to the live keys.
    pub(crate) fn resume_after(&self, commit: Sequence) {
        self.apply_deltas(commit, Deltas::default());
    }

    /// Applies the changes of a commit to the counts, sizes and deadlines of the live keys.
    pub(super) fn apply_deltas(&self, commit: Sequence, mut deltas: Deltas) {
        self.live_keys().apply_deltas(commit, &mut deltas);
    }

    pub(super) fn writer(&self) -> MutexGuard<'_, GarbageQueue> {
        self.writer.lock().expect(POISONED)
    }

    /// Up to `limit` replaced versions from those of `commit` on, each with the commit that has replaced it. Returns none
    /// if this call would have to wait for a writer.
    pub(crate) fn replaced_since(&self, commit: Sequence, limit: usize) -> Vec<(Sequence, Address)> {
        let Ok(garbage) = self.writer.try_lock() else { return Vec::new() };
        garbage.replaced_since(commit).take(limit).collect()
    }

    pub(super) fn live_keys(&self) -> MutexGuard<'_, LiveKeys> {
        self.live_keys.lock().expect(POISONED)
    }
}
