//! `Table`: the entries of the queue, with their indexes, blockers and deadlines. [`rules`](super::rules) moves them.
//!
//! Invariant: an entry waits for one other entry, its *blocker*. The rules look at it again only when that blocker
//! changes. So no step visits all waiters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use super::index::{Index, Keys};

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
    pub(super) waker: Option<Waker>,
    state: State,
    blocker: Option<u64>,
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

/// The number of an entry gives its order of arrival.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<u64, Entry>,
    pub(super) last_number: u64,
    pub(super) waiting: Index,
    /// The turns that have their keys.
    pub(super) turns: Index,
    /// The writes that have their keys.
    pub(super) writes: Index,
    /// Pairs of a blocker and an entry that waits for it.
    blocked: BTreeSet<(u64, u64)>,
    /// The entries that may be able to advance. Writes sort first, so they pass between two turns.
    unblocked: BTreeSet<(Kind, u64)>,
    deadlines: BTreeSet<(Instant, u64)>,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn get(&self, number: u64) -> Option<&Entry> {
        self.entries.get(&number)
    }

    pub(super) fn entry(&mut self, number: u64) -> &mut Entry {
        self.entries.get_mut(&number).expect("a removal leaves no reference to its entry")
    }

    pub(super) fn insert(&mut self, entry: Entry, state: State) -> u64 {
        self.last_number += 1;
        // A skipped entry is in no index, so the change of state adds it to the right one.
        self.entries.insert(self.last_number, Entry { state: State::Skipped, ..entry });
        self.set_state(self.last_number, state);
        self.last_number
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Entry> {
        self.get(number)?;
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
        let previous = std::mem::replace(&mut entry.state, state);
        if !(had_keys && entry.has_keys()) {
            let keys = Arc::clone(&entry.keys);
            if let Some(index) = self.index_of(kind, previous) {
                index.remove(number);
            }
            if let Some(index) = self.index_of(kind, state) {
                index.insert(number, keys);
            }
            self.unblock_waiters_of(number);
        }
        match state {
            State::Waiting | State::Draining => self.unblocked.insert((kind, number)),
            _ => self.unblocked.remove(&(kind, number)),
        };
    }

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

    pub(super) fn has_waiters(&self, blocker: u64) -> bool {
        self.blocked.range((blocker, 0)..(blocker + 1, 0)).next().is_some()
    }

    pub(super) fn unblock_waiters_of(&mut self, blocker: u64) {
        while let Some(&(_, waiter)) = self.blocked.range((blocker, 0)..(blocker + 1, 0)).next() {
            self.set_blocker(waiter, None);
            self.unblocked.insert((self.entries[&waiter].kind, waiter));
        }
    }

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

    /// Takes the deadline from an entry that has reached it.
    pub(super) fn pop_overdue(&mut self, now: Instant) -> Option<u64> {
        let &(_, number) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        self.set_deadline(number, None);
        Some(number)
    }
}
