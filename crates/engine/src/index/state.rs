//! The store's interface to the index: its state, and its upkeep. Commits are in `apply.rs`, expiries in
//! `expiry.rs`, and reads in `lookup.rs`.
//!
//! Invariants: a mutation holds `writer` and updates the ordered index before the slot table; the horizon never moves
//! back. See the module for the order of the locks.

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

/// Waste that is worked off under one hold of the lock.
pub(super) const SLICE: usize = 1024;

/// The spaces whose live keys are counted together: those of the store's own keyspace, and of all namespaces.
const GROUPS: [[Space; 2]; 2] = [[Space::Keys, Space::Hashes], [Space::Named, Space::NamedHashes]];

/// Only a defect of the index itself can leave a lock of it poisoned. It is then not known which keys are found, and
/// answering would be guessing.
pub(super) const WHOLE: &str = "the index is whole: no thread panicked while changing it";

/// Where every version that a view can still see stands in the log.
///
/// Mutations (`apply`, `collect`, `relocate`, `reap`) may be called while others read; `apply` has one caller at a
/// time, the others any number.
#[derive(Debug)]
pub(crate) struct Index<E> {
    pub(crate) entries: E,
    /// The newest version of each key, by hash.
    pub(super) slots: SlotTable,
    pub(super) crowds: Crowds,
    /// Every version that is held, by key, for each of the spaces.
    pub(super) keys: Ordered,
    pub(super) hashes: Ordered,
    pub(super) system: Ordered,
    pub(super) named: Ordered,
    pub(super) named_hashes: Ordered,
    /// Deletes of whole ranges that hide something of the above.
    pub(super) ranges: RangeTombstones,
    /// A thread holds this lock while it changes the parts, so that they all change in the same order.
    writer: Mutex<Garbage>,
    /// Of the store's own keyspace, and of all namespaces together. One is taken at a time.
    pub(super) accounts: Mutex<Accounts>,
    pub(super) named_accounts: Mutex<Accounts>,
    /// How many expiries the accounts have told of.
    pub(super) told: AtomicU64,
    /// The highest horizon given.
    horizon: Watermark,
    /// The highest view of now given.
    present: Watermark,
    /// For each group, the dead versions that the last merge could not set apart. They do not make another
    /// merge due.
    stuck: [AtomicUsize; GROUPS.len()],
    /// The commit at which an idle store last tried these again.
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

    /// An index that is empty but for its accounts.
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

    /// Gives up all parts that may lie in a file, for a closed store. Lookups then miss keys; only the counts of
    /// live keys stay.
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

    /// Merges runs of the ordered index and of the deadlines, once; `true` if there may be more to do. Costs time in proportion to the runs, and
    /// holds nobody up. `idle` is for how long nothing was written; the longer, the more is worth merging. `present` is a view of
    /// now: versions that it has no use for, nor any later one, are set apart.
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

    /// Merges what the present has where much of it is dead, so that a checkpoint does not hold it.
    pub(crate) fn set_past_apart(&self, present: View) {
        self.reap(present.time);
        if self.tolls().iter().any(Toll::is_high) {
            self.maintain(present, Duration::ZERO);
        }
    }

    /// How many versions the runs have that views of now read.
    pub(crate) fn present_records(&self) -> u64 {
        length_u64(Space::ALL.iter().map(|space| self.ordered(*space).present_records()).sum::<usize>())
    }

    /// Says that the calling thread is the one that calls [`Index::maintain`]: it is unparked when a range asks for a merge.
    pub(crate) fn expect_merger(&self) {
        self.merger.get_or_init(std::thread::current);
    }

    /// Makes that thread give up its merges, so that closing the store need not wait for them.
    pub(crate) fn stop_merger(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Wakes that thread if a range has met so many unmerged versions that it is worth it.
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
        // No commit is half applied meanwhile.
        let _writer = self.writer();
        let (own, named) = (self.accounts().live(), self.named_accounts().live());
        let mut live = [own, named].map(|live| usize::try_from(live).unwrap_or(usize::MAX)).into_iter();
        GROUPS.map(|spaces| {
            let records: usize = spaces.iter().map(|space| self.ordered(*space).present_records()).sum();
            Toll { dead: records - records.min(live.next().unwrap_or(records)), records }
        })
    }

    /// Takes everything out of the ordered index that no view can see. A compaction that removes what hides an older version,
    /// and not that version, calls it before it does so. Costs time in proportion to the index.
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

    /// The highest horizon that was given, sequence, tail and time each on its own. An answer at a view that is not at or
    /// above it, in each of them, may miss what has been dropped.
    pub(crate) fn horizon(&self) -> View {
        self.horizon.get()
    }

    /// The horizon to work with. One that was true once stays true, because views only get newer, so the caller may
    /// have lost a race with another one. It is raised before anything is dropped: see [`Self::horizon`].
    pub(super) fn raise_horizon(&self, horizon: View) -> View {
        self.horizon.raise(horizon);
        self.horizon()
    }

    /// The keys of a space, as they stand in the log.
    pub(super) fn keys_of(&self, space: Space) -> SpaceKeys<'_, E> {
        SpaceKeys { entries: &self.entries, space }
    }

    /// The rules by which a merge of small runs drops versions.
    pub(super) fn drops(&self) -> Drops<'_, E> {
        let horizon = self.horizon();
        let present = self.present.get().max(horizon);
        Drops { entries: &self.entries, horizon, present, hidden: Hidden::default(), stop: None }
    }

    /// The rules by which a merge in one space drops versions, including deleted ranges. Only swept ranges
    /// count, because the sweep of the slot table finds its keys in the runs.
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

    /// The hash by which the entry at `address` is found: any number when its segment has gone, none when it is damaged.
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
        // Settle the named accounts first, because no reader looks at them in between. Expiries are reported
        // after the commits that are settled here.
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
