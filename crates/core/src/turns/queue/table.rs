//! `Table`: the entries of the queue, with their states, blockers and deadlines.
//!
//! An entry *has its keys* once the queue has granted them. The [`rules`](super::rules) decide when an entry
//! changes its state. The table records these decisions, and tells the rules which entries to look at next:
//!
//! 1. An entry that begins to wait or to drain is *unblocked*. That does not mean that it may go on, only
//!    that the rules must look at it. They take it with `pop_unblocked`.
//! 2. If the entry cannot go on, the rules name one other entry as its *blocker*.
//! 3. When the blocker changes, for example because it leaves the table, the entry is unblocked again.
//!
//! Three indexes find entries by their keys: `waiting`, and `turns` and `writes` for the entries that have
//! their keys. A skipped entry is in none of them.
//!
//! Invariant: an entry has at most one blocker, and is not looked at for changes of unrelated entries. So no
//! step visits all waiters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use super::index::{Index, Keys};

/// An entry normally passes the first four states in order. Writes leave out `Draining`, and a write that
/// need not wait begins as `Running`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The entry waits for its keys.
    Waiting,
    /// A turn has its keys, and waits for the writes in flight.
    Draining,
    /// The entry has its keys, and starts with the next poll.
    Offered,
    /// The transaction runs, or the write is in flight.
    Running,
    /// No poll came in time. The entry delays nobody, and the next poll returns it to its position.
    Skipped,
}

/// The order of the variants matters: unblocked writes advance before unblocked turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Write,
    Turn,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) keys: Arc<Keys>,
    /// How long the entry may delay others while it is offered.
    pub(super) offer_time: Duration,
    /// How long the entry may delay others while it runs.
    pub(super) run_time: Duration,
    /// Wakes the caller that waits for this entry.
    pub(super) waker: Option<Waker>,
    state: State,
    /// The number of the entry that this entry waits for.
    blocker: Option<u64>,
    /// When the time limit of the current state ends. `None` without a limit, and after `pop_overdue` has
    /// returned the entry.
    deadline: Option<Instant>,
}

impl Entry {
    pub(super) fn new(kind: Kind, keys: Arc<Keys>, offer_time: Duration, run_time: Duration) -> Self {
        let state = State::Waiting;
        Self { kind, keys, offer_time, run_time, waker: None, state, blocker: None, deadline: None }
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    fn has_keys(&self) -> bool {
        matches!(self.state, State::Draining | State::Offered | State::Running)
    }
}

/// The entries by their numbers. The number of an entry gives its order of arrival.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<u64, Entry>,
    /// The number that was given out last. The module `thin` changes it too, to reserve numbers.
    pub(super) last_number: u64,
    /// The turns and writes that wait for their keys.
    pub(super) waiting: Index,
    /// The turns that have their keys.
    pub(super) turns: Index,
    /// The writes that have their keys.
    pub(super) writes: Index,
    /// Pairs of a blocker's number and the number of an entry that waits for it.
    blocked: BTreeSet<(u64, u64)>,
    /// The entries that may be able to advance. Writes sort first, so they pass between two turns.
    unblocked: BTreeSet<(Kind, u64)>,
    /// Pairs of a deadline and the number of its entry, earliest first.
    deadlines: BTreeSet<(Instant, u64)>,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn get(&self, number: u64) -> Option<&Entry> {
        self.entries.get(&number)
    }

    /// The entry with this number, which must exist.
    pub(super) fn entry(&mut self, number: u64) -> &mut Entry {
        self.entries.get_mut(&number).expect("a removal leaves no reference to its entry")
    }

    /// Adds an entry in `state`, and returns its number.
    pub(super) fn insert(&mut self, entry: Entry, state: State) -> u64 {
        self.last_number += 1;
        // A skipped entry is in no index, so the change of state adds it to the right one.
        self.entries.insert(self.last_number, Entry { state: State::Skipped, ..entry });
        self.set_state(self.last_number, state);
        self.last_number
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Entry> {
        self.get(number)?;
        // The change of state takes the entry out of its index, and unblocks its waiters.
        self.set_state(number, State::Skipped);
        self.entries.remove(&number)
    }

    /// Moves an entry into a state, without a blocker and without a deadline.
    pub(super) fn set_state(&mut self, number: u64, state: State) {
        self.set_blocker(number, None);
        self.set_deadline(number, None);
        let entry = self.entry(number);
        let kind = entry.kind;
        let had_keys = entry.has_keys();
        let previous_state = std::mem::replace(&mut entry.state, state);

        // An entry that keeps its keys stays in its index, and goes on blocking its waiters.
        let keeps_keys = had_keys && entry.has_keys();
        if !keeps_keys {
            let keys = Arc::clone(&entry.keys);
            if let Some(index) = self.index_of(kind, previous_state) {
                index.remove(number);
            }
            if let Some(index) = self.index_of(kind, state) {
                index.insert(number, keys);
            }
            self.unblock_waiters_of(number);
        }

        // In these two states the entry waits for others, so the rules must find its blocker or advance it.
        if matches!(state, State::Waiting | State::Draining) {
            self.unblocked.insert((kind, number));
        } else {
            self.unblocked.remove(&(kind, number));
        }
    }

    /// The index for the entries of this kind and state. Skipped entries are in no index.
    fn index_of(&mut self, kind: Kind, state: State) -> Option<&mut Index> {
        match (kind, state) {
            (_, State::Skipped) => None,
            (_, State::Waiting) => Some(&mut self.waiting),
            (Kind::Turn, _) => Some(&mut self.turns),
            (Kind::Write, _) => Some(&mut self.writes),
        }
    }

    pub(super) fn set_blocker(&mut self, number: u64, blocker: Option<u64>) {
        if let Some(previous) = std::mem::replace(&mut self.entry(number).blocker, blocker) {
            self.blocked.remove(&(previous, number));
        }
        if let Some(blocker) = blocker {
            self.blocked.insert((blocker, number));
        }
    }

    /// The oldest entry that waits for `blocker`.
    fn first_waiter_of(&self, blocker: u64) -> Option<u64> {
        let mut pairs = self.blocked.range((blocker, 0)..(blocker + 1, 0));
        pairs.next().map(|(_, waiter)| *waiter)
    }

    pub(super) fn has_waiters(&self, blocker: u64) -> bool {
        self.first_waiter_of(blocker).is_some()
    }

    /// Makes the rules look again at every entry that waits for `blocker`.
    pub(super) fn unblock_waiters_of(&mut self, blocker: u64) {
        while let Some(waiter) = self.first_waiter_of(blocker) {
            self.set_blocker(waiter, None);
            self.unblocked.insert((self.entries[&waiter].kind, waiter));
        }
    }

    /// Takes the next entry that the rules must look at.
    pub(super) fn pop_unblocked(&mut self) -> Option<u64> {
        self.unblocked.pop_first().map(|(_, number)| number)
    }

    pub(super) fn set_deadline(&mut self, number: u64, deadline: Option<Instant>) {
        if let Some(previous) = std::mem::replace(&mut self.entry(number).deadline, deadline) {
            self.deadlines.remove(&(previous, number));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, number));
        }
    }

    /// Returns an entry that has reached its deadline, and clears that deadline. The entry stays in the
    /// table.
    pub(super) fn pop_overdue(&mut self, now: Instant) -> Option<u64> {
        let &(deadline, number) = self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.set_deadline(number, None);
        Some(number)
    }
}
