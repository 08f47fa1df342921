//! The [`Index`] type: its parts, its locks, and the background merges of its ordered indexes.
//!
//! Invariants: a mutation holds `writer`, and updates the ordered index before the slot table. The oldest
//! snapshot never moves back. The parent module gives the order of the locks.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::Thread;
use std::time::Duration;

use super::entries::Entries;
use super::expiry::{Accounts, Ledgers};
use super::gc::{Garbage, Hidden, RangeTombstones};
use super::hash::{Crowds, SlotTable};
use super::ordered::{Drops, Ordered, SpaceKeys, Toll};
use super::version::{Version, View, Watermark};
use crate::env::Slab;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::format::space::Space;
use crate::numbers::Sequence;

/// Garbage and expiries are processed in slices of this many items, to bound the time under the lock.
pub(super) const SLICE: usize = 1024;

/// The spaces whose live keys are counted together: the default keyspace, and all namespaces.
const GROUPS: [[Space; 2]; 2] = [[Space::Keys, Space::Hashes], [Space::Named, Space::NamedHashes]];

/// Only a bug in the index can poison its locks. The index may then miss keys, so it must not answer.
pub(super) const WHOLE: &str = "the index is whole: no thread panicked while changing it";

/// Maps keys to the addresses of all versions that a view can still see.
///
/// Mutations (`apply`, `collect`, `relocate`, `reap`) may run concurrently with reads. Only one thread at a
/// time may call `apply`; any number may call the others.
#[derive(Debug)]
pub(crate) struct Index<E> {
    pub(crate) entries: E,
    /// The newest version of each key, by hash.
    pub(super) slots: SlotTable,
    pub(super) crowds: Crowds,
    /// The ordered index of each space.
    pub(super) keys: Ordered,
    pub(super) hashes: Ordered,
    pub(super) system: Ordered,
    pub(super) named: Ordered,
    pub(super) named_hashes: Ordered,
    /// The range tombstones that still hide a version.
    pub(super) ranges: RangeTombstones,
    /// A thread holds this lock while it changes the parts, so that they all change in the same order.
    writer: Mutex<Garbage>,
    /// The live keys of the default keyspace, and of all namespaces. A thread holds only one of the two
    /// locks.
    pub(super) accounts: Mutex<Accounts>,
    pub(super) named_accounts: Mutex<Accounts>,
    /// The end of the expiry log, readable without a lock.
    pub(super) told: AtomicU64,
    /// The highest oldest snapshot that a caller has passed.
    horizon: Watermark,
    /// The highest current view that a caller has passed.
    present: Watermark,
    /// For each group, the dead versions that the last merge could not remove from the current runs. They do
    /// not trigger another merge.
    stuck: [AtomicUsize; GROUPS.len()],
    /// The commit at which an idle store last reset `stuck`.
    retried_at: AtomicU64,
    /// The thread that merges runs.
    merger: OnceLock<Thread>,
    /// Ends the merges of that thread.
    is_closing: AtomicBool,
}

impl<E: Entries> Index<E> {
    /// An empty index; a store gets its index from [`Index::rebuild`]. `secret` is a random number private to
    /// the store. An attacker who knows it can make lookups slow.
    pub(crate) fn new(secret: u64, entries: E) -> Self {
        let [own, named] = [(); 2].map(|()| Accounts::new(0, Slab::default(), entries.scratch()));
        Self::with_accounts(secret, entries, own, named)
    }

    /// An index that is empty except for its live keys.
    pub(super) fn with_accounts(
        secret: u64,
        entries: E,
        accounts: Accounts,
        named_accounts: Accounts,
    ) -> Self {
        Self {
            writer: Mutex::new(Garbage::new(entries.scratch())),
            entries,
            slots: SlotTable::new(secret),
            crowds: Crowds::default(),
            keys: Ordered::default(),
            hashes: Ordered::default(),
            system: Ordered::default(),
            named: Ordered::default(),
            named_hashes: Ordered::default(),
            ranges: RangeTombstones::default(),
            accounts: Mutex::new(accounts),
            named_accounts: Mutex::new(named_accounts),
            told: AtomicU64::new(0),
            horizon: Watermark::default(),
            present: Watermark::default(),
            stuck: Default::default(),
            retried_at: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            merger: OnceLock::new(),
        }
    }

    /// Releases all parts that may be backed by a file, when the store is closed. Lookups then miss keys;
    /// only the counts of live keys stay.
    pub(crate) fn release(&self) {
        let scratch = self.entries.scratch();
        self.slots.release();
        Space::ALL.into_iter().for_each(|space| self.ordered(space).clear());
        *self.writer() = Garbage::new(scratch);
        for accounts in [Self::accounts, Self::named_accounts] {
            let mut accounts = accounts(self);
            *accounts = Accounts::new(accounts.live(), Slab::default(), scratch);
        }
    }

    /// Runs one round of merges in the ordered indexes and the deadlines. Returns whether more work may
    /// remain.
    ///
    /// The cost is proportional to the merged runs, and no reader or writer waits for it. `idle` is the time
    /// since the last write; a longer time justifies larger merges. `present` is a view of the newest commit.
    /// Versions that only older views can see move to history runs.
    pub(crate) fn maintain(&self, present: View, idle: Duration) -> bool {
        self.present.raise(present);
        // Versions also stay if their commit was not yet published when the merge took its view.
        let sequence = present.sequence.0;
        if idle >= Duration::from_secs(1) && self.retried_at.swap(sequence, Ordering::Relaxed) != sequence {
            self.stuck.iter().for_each(|stuck| stuck.store(0, Ordering::Relaxed));
        }
        let is_merger = self.merger.get().is_some_and(|merger| merger.id() == std::thread::current().id());
        let maintain = |space, toll| {
            let drops = Drops { stop: is_merger.then_some(&self.is_closing), ..self.drops_of(space) };
            self.ordered(space).maintain(&self.keys_of(space), &drops, idle, toll)
        };
        let mut is_more = maintain(Space::System, Toll::default()).is_more;
        if !(is_merger && self.is_closing.load(Ordering::Relaxed)) {
            is_more |= self.merge_deadlines();
        }
        for ((spaces, toll), stuck) in GROUPS.into_iter().zip(self.tolls()).zip(&self.stuck) {
            let due = toll.dead.saturating_sub(stuck.load(Ordering::Relaxed));
            let done = spaces.map(|space| maintain(space, Toll { dead: due, ..toll }));
            is_more |= done.iter().any(|done| done.is_more);
            if done.iter().any(|done| done.left_out.is_some()) {
                let left_out = done.iter().filter_map(|done| done.left_out).sum();
                stuck.store(toll.dead.saturating_sub(left_out), Ordering::Relaxed);
            }
        }
        is_more
    }

    /// Merges the current runs if many of their records are dead, so that a checkpoint does not store those.
    pub(crate) fn set_past_apart(&self, present: View) {
        self.reap(present.time);
        if self.tolls().iter().any(Toll::is_high) {
            self.maintain(present, Duration::ZERO);
        }
    }

    /// The number of records in the current runs.
    pub(crate) fn present_records(&self) -> u64 {
        length_u64(Space::ALL.iter().map(|space| self.ordered(*space).present_records()).sum::<usize>())
    }

    /// Registers the calling thread as the caller of [`Index::maintain`]. A scan that requests a merge
    /// unparks it.
    pub(crate) fn expect_merger(&self) {
        self.merger.get_or_init(std::thread::current);
    }

    /// Aborts the merges of that thread, so that closing the store need not wait for them.
    pub(crate) fn stop_merger(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Wakes that thread if a scan has requested a merge.
    #[inline]
    pub(super) fn merge_if_asked(&self, space: Space) {
        if self.ordered(space).is_asked()
            && let Some(merger) = self.merger.get()
        {
            merger.unpark();
        }
    }

    /// The dead records that current views must skip, for each group.
    fn tolls(&self) -> [Toll; GROUPS.len()] {
        // The lock ensures that no commit is half applied.
        let _writer = self.writer();
        let (own, named) = (self.accounts().live(), self.named_accounts().live());
        let mut live = [own, named].map(|live| usize::try_from(live).unwrap_or(usize::MAX)).into_iter();
        GROUPS.map(|spaces| {
            let records: usize = spaces.iter().map(|space| self.ordered(*space).present_records()).sum();
            Toll { dead: records - records.min(live.next().unwrap_or(records)), records }
        })
    }

    /// Removes all versions that no view can see from the ordered indexes. Compaction must call this before
    /// it removes an entry that hides an older version, unless it also removes that version. The cost is
    /// proportional to the size of the index.
    pub(crate) fn leave_out_hidden(&self) {
        for space in Space::ALL {
            self.ordered(space).rewrite(&self.keys_of(space), &self.drops_of(space));
        }
    }

    /// An estimate of the memory that the index takes, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let garbage = self.writer().memory_bytes();
        let accounts = self.accounts().memory_bytes() + self.named_accounts().memory_bytes();
        let ordered = Space::ALL.iter().map(|space| self.ordered(*space).memory_bytes()).sum::<u64>();
        self.slots.memory_bytes() + self.crowds.memory_bytes() + ordered + garbage + accounts
    }

    /// The highest oldest snapshot that a caller has passed, separately for sequence, tail and time. A read
    /// at a view that is below it in any of the three may miss dropped versions.
    pub(crate) fn horizon(&self) -> View {
        self.horizon.get()
    }

    /// Raises the oldest snapshot and returns it. Another caller may have passed a higher one; that stays
    /// valid, because views only get newer. Call this before dropping anything: see [`Self::horizon`].
    pub(super) fn raise_horizon(&self, horizon: View) -> View {
        self.horizon.raise(horizon);
        self.horizon()
    }

    /// A source of the keys of one space.
    pub(super) fn keys_of(&self, space: Space) -> SpaceKeys<'_, E> {
        SpaceKeys { entries: &self.entries, space }
    }

    /// The filter for merges of small runs. It ignores range tombstones.
    pub(super) fn drops(&self) -> Drops<'_, E> {
        let horizon = self.horizon();
        let present = self.present.get().max(horizon);
        Drops { entries: &self.entries, horizon, present, hidden: Hidden::default(), stop: None }
    }

    /// The filter for merges in one space, including its range tombstones. Only swept ranges count, because
    /// the sweep of the slot table finds its keys in the runs.
    pub(super) fn drops_of(&self, space: Space) -> Drops<'_, E> {
        let drops = self.drops();
        let hidden = self.hidden().swept().seen_by(space, drops.horizon);
        Drops { hidden, ..drops }
    }

    pub(super) fn ordered(&self, space: Space) -> &Ordered {
        match space {
            Space::Keys => &self.keys,
            Space::Hashes => &self.hashes,
            Space::System => &self.system,
            Space::Named => &self.named,
            Space::NamedHashes => &self.named_hashes,
        }
    }

    pub(super) fn ordered_mut(&mut self, space: Space) -> &mut Ordered {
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

    pub(super) fn version_at(&self, address: Address) -> Option<Version> {
        self.entries.show(address, |entry| Version::of(address, entry))
    }

    /// Records the last commit before an open, so that a watch reports later expiries after it.
    pub(crate) fn resume_after(&self, commit: Sequence) {
        self.settle(commit, Ledgers::default());
    }

    pub(super) fn settle(&self, commit: Sequence, ledgers: Ledgers) {
        // Update the namespaces first, because no reader looks at them in between. Expiries are logged after
        // the commits that are counted here.
        self.named_accounts().settle(commit, ledgers.named);
        self.accounts().settle(commit, ledgers.own);
    }

    pub(super) fn named_accounts(&self) -> MutexGuard<'_, Accounts> {
        self.named_accounts.lock().expect(WHOLE)
    }

    pub(super) fn writer(&self) -> MutexGuard<'_, Garbage> {
        self.writer.lock().expect(WHOLE)
    }

    pub(super) fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.accounts.lock().expect(WHOLE)
    }
}
