//! The rules of the queue. They apply only between entries that share a key.
//!
//! 1. A write waits while a turn has the key.
//! 2. A turn waits for the same, and for the entries that have waited longer.
//! 3. A turn that has its keys waits for the writes in flight.
//!
//! Turns and writes go through the same states, and only a turn drains:
//!
//! | state | meaning | time limit | after the limit |
//! | --- | --- | --- | --- |
//! | waiting | The entry waits for its keys. | | |
//! | draining | A turn has its keys, and waits for the writes in flight. | 5 s; its own length if that is 7 s or more | offered |
//! | offered | The entry has its keys, and starts with the next poll. | 20 ms, doubled after each miss up to 5 s | skipped |
//! | running | The transaction runs, or the write is in flight. | the length of the turn; 5 s for a write | A turn ends. Turns below 7 s no longer wait for a write. |
//! | skipped | The entry delays nobody. The next poll returns it to its position. | 60 s for a turn | The turn ends. |
//!
//! Invariants: a turn that has its keys waits for no other turn, so there is no deadlock. A turn is *intact* only if
//! no write to its keys has been in flight since it began to run.

pub(super) mod exclusive;
pub(super) mod thin;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use self::exclusive::Exclusive;
use super::index::{Index, Keys};
use super::table::{Entry, Kind, State, Table};
use crate::lease::Lease;
use crate::retries::Claim;

/// The most turns, and the most bytes of their keys.
pub(super) const TURNS_MAX: usize = if cfg!(test) { 4_096 } else { 65_536 };
const BYTES_MAX: usize = 256 << 20;
/// How long turns wait for a write in flight.
pub(super) const WRITE_TIME_MAX: Duration = Duration::from_secs(5);
/// A conflict costs such a turn much, and an exclusive transaction must have none. So the turn waits even for overdue
/// writes, for up to its own length.
const LONG_TURN_MIN: Duration = Claim::SERVED_LENGTH_MAX;
/// How long the first offer waits for a poll. Each miss doubles the time, so a slow caller gets its keys too.
pub(super) const OFFER_TIME_MIN: Duration = Duration::from_millis(20);
const OFFER_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a skipped turn keeps its position.
const SKIPPED_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Turn {
    id: u64,
    is_intact: bool,
    /// Whether its commit is in flight without its fence. Neither a write nor the time may then break the turn.
    is_unbreakable: bool,
    lease: Option<Arc<Lease>>,
}

/// A write that has entered the queue.
pub(super) struct AddedWrite {
    pub(super) number: u64,
    /// Whether the write has a fence and ends an intact turn, so that the store may remove the fence.
    pub(super) lifts_fence: bool,
}

#[derive(Debug)]
pub(super) struct Rules {
    now: fn() -> Instant,
    table: Table,
    turns: BTreeMap<u64, Turn>,
    turn_bytes: usize,
    /// The numbers of the turns by their ids, until a commit takes the turn over.
    open_turns: BTreeMap<u64, u64>,
    /// Each commit in flight, and the turn that ends with it.
    commits: BTreeMap<u64, u64>,
    /// The writes that wait only for unbreakable and exclusive turns.
    overtakers: BTreeSet<u64>,
    /// The running turns that have a lease.
    exclusive: BTreeMap<u64, Exclusive>,
    /// The gaps that exclusive turns have left. No other exclusive turn begins on their keys.
    gaps: Index,
    /// The entries that a long exclusive turn may turn away.
    impatient: BTreeSet<u64>,
    /// The impatient entries that have left the queue, until their tickets are dropped.
    pub(super) turned_away: BTreeSet<u64>,
    wakers: Vec<Waker>,
}

impl Rules {
    pub(super) fn new(now: fn() -> Instant) -> Self {
        Self {
            now,
            table: Table::default(),
            turns: BTreeMap::new(),
            turn_bytes: 0,
            open_turns: BTreeMap::new(),
            commits: BTreeMap::new(),
            overtakers: BTreeSet::new(),
            exclusive: BTreeMap::new(),
            gaps: Index::default(),
            impatient: BTreeSet::new(),
            turned_away: BTreeSet::new(),
            wakers: Vec::new(),
        }
    }

    pub(super) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn is_open(&self, id: u64) -> bool {
        self.open_turns.contains_key(&id)
    }

    pub(super) fn is_intact(&self, id: u64) -> bool {
        self.open_turns.get(&id).is_some_and(|number| self.turns[number].is_intact)
    }

    /// Returns the number of the turn; `None` if the queue is full.
    pub(super) fn add_turn(&mut self, id: u64, keys: Arc<Keys>, claim: &Claim) -> Option<u64> {
        let turn_bytes = self.turn_bytes + keys.set.bytes();
        if self.turns.len() >= TURNS_MAX || turn_bytes > BYTES_MAX || self.is_open(id) {
            return None;
        }
        self.turn_bytes = turn_bytes;
        let number =
            self.table.insert(Entry::new(Kind::Turn, keys, OFFER_TIME_MIN, claim.length()), State::Waiting);
        self.turns.insert(
            number,
            Turn { id, is_intact: false, is_unbreakable: false, lease: claim.lease().cloned() },
        );
        self.open_turns.insert(id, number);
        if claim.is_impatient() {
            self.impatient.insert(number);
        }
        Some(number)
    }

    /// Adds a write, which waits or is in flight at once. `turn` is the id of the writer's own turn.
    pub(super) fn add_write(&mut self, keys: Arc<Keys>, turn: Option<u64>, has_fence: bool) -> AddedWrite {
        let own = turn.and_then(|id| self.open_turns.get(&id).copied());
        let own = own.filter(|own| self.table.entry(*own).state() == State::Running);
        let keys = match own {
            // An exclusive transaction writes only in the namespaces that it has locked.
            Some(own) if has_fence && keys.set.is_unknown && self.exclusive.contains_key(&own) => {
                Arc::clone(&self.table.entry(own).keys)
            }
            _ => keys,
        };
        // A commit with unknown keys would lose its turn to every other turn.
        let overtakes = own.is_some() && keys.set.is_unknown;
        if self.blocker_of_write(&keys, own, overtakes).is_some() {
            if let Some(own) = own {
                self.remove(own);
            }
            let entry = Entry::new(Kind::Write, keys, OFFER_TIME_MIN, WRITE_TIME_MAX);
            let number = self.table.insert(entry, State::Waiting);
            return AddedWrite { number, lifts_fence: false };
        }
        let number = self.add_running_write(Arc::clone(&keys), WRITE_TIME_MAX);
        let ended = own.filter(|own| has_fence || self.table.entry(*own).keys.set.overlaps(&keys.set));
        let Some(ended) = ended else { return AddedWrite { number, lifts_fence: false } };
        let lifts_fence = has_fence && self.turns[&ended].is_intact;
        self.hand_to_commit(ended, number, lifts_fence);
        self.break_turns(&keys);
        AddedWrite { number, lifts_fence }
    }

    /// Adds a write in flight, for which turns wait up to `run_time`.
    pub(super) fn add_running_write(&mut self, keys: Arc<Keys>, run_time: Duration) -> u64 {
        let number =
            self.table.insert(Entry::new(Kind::Write, keys, OFFER_TIME_MIN, run_time), State::Running);
        self.table.set_deadline(number, self.after(run_time));
        number
    }

    /// Lets a turn last as long as its commit, so that no waiting write gets ahead of that commit.
    fn hand_to_commit(&mut self, number: u64, commit: u64, lifts_fence: bool) {
        let turn = self.turns.get_mut(&number).expect("the turn runs");
        turn.is_unbreakable = lifts_fence;
        self.open_turns.remove(&turn.id);
        self.commits.insert(commit, number);
        self.table.set_deadline(number, if lifts_fence { None } else { self.after(WRITE_TIME_MAX) });
    }

    /// The newest turn, other than `own`, that has one of `keys`. A write that `overtakes` waits only for unbreakable
    /// and exclusive turns.
    fn blocker_of_write(&self, keys: &Keys, own: Option<u64>, overtakes: bool) -> Option<u64> {
        let stops_overtakers = |turn| self.turns[&turn].is_unbreakable || self.exclusive.contains_key(&turn);
        self.table.turns.find(keys, |turn| Some(turn) != own && (!overtakes || stops_overtakers(turn)))
    }

    /// Marks every turn that has one of the `written` keys as no longer intact.
    fn break_turns(&mut self, written: &Keys) {
        let mut end = u64::MAX;
        while let Some(number) = self.table.turns.find_before(end, written, |_| true) {
            if let Some(turn) = self.turns.get_mut(&number) {
                turn.is_intact = false;
            }
            end = number;
        }
    }

    pub(super) fn overtake(&mut self, write: u64) {
        if self.table.get(write).is_some() {
            self.overtakers.insert(write);
            self.reconsider(write);
        }
    }

    /// Drops the blocker of a waiting entry.
    fn reconsider(&mut self, number: u64) {
        if self.table.entry(number).state() == State::Waiting {
            self.enter(number, State::Waiting);
        }
    }

    /// Starts an entry that has an offer. If the entry has to wait, swaps its waker with `waker`.
    pub(super) fn poll(&mut self, number: u64, waker: &mut Option<Waker>) -> Poll<()> {
        loop {
            match self.table.get(number).map(Entry::state) {
                None | Some(State::Running) => return Poll::Ready(()),
                Some(State::Waiting | State::Draining) => {
                    std::mem::swap(&mut self.table.entry(number).waker, waker);
                    return Poll::Pending;
                }
                Some(State::Offered) => self.start(number),
                Some(State::Skipped) => {
                    self.enter(number, State::Waiting);
                    self.advance_all();
                }
            }
        }
    }

    fn start(&mut self, number: u64) {
        self.enter(number, State::Running);
        if let Some(turn) = self.turns.get_mut(&number) {
            let keys = Arc::clone(&self.table.entry(number).keys);
            turn.is_intact = self.table.writes.find(&keys, |_| true).is_none();
            if turn.is_intact
                && let Some(lease) = &turn.lease
            {
                self.exclusive.insert(number, Exclusive::new(lease, (self.now)()));
                self.table.set_deadline(number, None);
            }
        }
    }

    /// Ends a turn, unless a commit has taken it over.
    pub(super) fn release(&mut self, id: u64) {
        if let Some(&number) = self.open_turns.get(&id) {
            self.remove(number);
        }
    }

    pub(super) fn release_all(&mut self) {
        while let Some((_, number)) = self.open_turns.pop_first() {
            self.remove(number);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some(entry) = self.table.remove(number) else { return };
        self.wakers.extend(entry.waker);
        self.overtakers.remove(&number);
        self.impatient.remove(&number);
        self.gaps.remove(number);
        self.leave_gap(number, &entry.keys);
        if let Some(turn) = self.turns.remove(&number) {
            let was_open = self.open_turns.remove(&turn.id).is_some();
            if let Some(lease) = turn.lease
                && was_open
            {
                lease.lose();
            }
            self.turn_bytes -= entry.keys.set.bytes();
        }
        if let Some(turn) = self.commits.remove(&number) {
            self.remove(turn);
        }
    }

    /// Applies the time limits.
    pub(super) fn expire(&mut self) {
        let now = (self.now)();
        while let Some(number) = self.table.pop_overdue(now) {
            let entry = self.table.entry(number);
            match (entry.kind, entry.state()) {
                (_, State::Draining) => self.enter(number, State::Offered),
                (_, State::Offered) => {
                    entry.offer_time = OFFER_TIME_MAX.min(entry.offer_time * 2);
                    self.enter(number, State::Skipped);
                }
                (Kind::Turn, _) => self.remove(number),
                // The write may still take effect, so it stays.
                (Kind::Write, _) => self.table.unblock_waiters_of(number),
            }
        }
    }

    /// Completes a change. Returns the wakers to call.
    pub(super) fn settle(&mut self) -> Vec<Waker> {
        self.advance_all();
        std::mem::take(&mut self.wakers)
    }

    fn advance_all(&mut self) {
        while let Some(number) = self.table.pop_unblocked() {
            self.advance(number);
        }
    }

    /// Applies the three rules to an entry.
    fn advance(&mut self, number: u64) {
        let entry = self.table.entry(number);
        let keys = Arc::clone(&entry.keys);
        let overtakes = self.overtakers.contains(&number);
        let is_long = entry.run_time >= LONG_TURN_MIN;
        let position = (entry.kind, entry.state());
        if self.turn_away(number, &keys) {
            return;
        }
        let (blocker, next) = match position {
            (Kind::Write, _) => (self.blocker_of_write(&keys, None, overtakes), State::Offered),
            (Kind::Turn, State::Waiting) => (self.blocker_of_waiting_turn(number, &keys), State::Draining),
            (Kind::Turn, _) => {
                let has_time_left = |write| self.table.get(write).is_some_and(Entry::has_deadline);
                (self.table.writes.find(&keys, |write| is_long || has_time_left(write)), State::Offered)
            }
        };
        if blocker.is_some() {
            return self.table.set_blocker(number, blocker);
        }
        if overtakes {
            self.break_turns(&keys);
        }
        self.enter(number, next);
    }

    /// The entry that keeps a waiting turn from its keys: an earlier waiter, a turn that has one of the keys, or, for
    /// an exclusive turn, a gap.
    fn blocker_of_waiting_turn(&self, number: u64, keys: &Keys) -> Option<u64> {
        let earlier =
            self.table.waiting.find_before(number, keys, |other| !self.waits_elsewhere(other, keys));
        let holder = || self.table.turns.find(keys, |_| true);
        let gap = || self.gaps.find(keys, |_| self.turns[&number].lease.is_some());
        earlier.or_else(holder).or_else(gap)
    }

    /// Moves an entry into a state, with the time limit of that state.
    fn enter(&mut self, number: u64, state: State) {
        self.table.set_state(number, state);
        let entry = self.table.entry(number);
        let limit = match state {
            State::Waiting => return,
            State::Draining if entry.run_time >= LONG_TURN_MIN => entry.run_time,
            State::Draining => WRITE_TIME_MAX,
            State::Offered => {
                self.wakers.extend(entry.waker.take());
                entry.offer_time
            }
            State::Running => entry.run_time,
            State::Skipped => SKIPPED_TIME_MAX,
        };
        self.table.set_deadline(number, self.after(limit));
    }

    /// The deadline of a limit that begins now. [`Duration::MAX`] has none.
    fn after(&self, limit: Duration) -> Option<Instant> {
        (self.now)().checked_add(limit)
    }
}
