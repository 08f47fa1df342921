//! `Rules`: decides which turns and writes of the queue may run, and which must wait.
//!
//! The queue changes the rules under its mutex, and ends each change with `settle`, which advances the entries that
//! can go on. Three rules apply between entries that share a key:
//!
//! 1. A write waits while a turn has the key.
//! 2. A turn waits while another turn has the key, and for the entries that have waited longer.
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
//! A turn is *open* until it ends or its commit takes it over. The fence of that commit never holds, unless the
//! queue *lifts* it because the turn is still intact. A write that *overtakes* is exempt from rule 1, and *breaks*
//! the turns that it passes: they are no longer intact. The module `exclusive` has further rules for the turns of
//! exclusive transactions, which lock whole namespaces.
//!
//! A running write is *overdue* once its time limit has passed. It stays in the table without a deadline.
//!
//! Invariants: a turn that has its keys waits for no other turn, so there is no deadlock. A turn is intact only if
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
use crate::turns::lease::Lease;
use crate::turns::retries::Claim;

/// The most turns in the queue.
pub(super) const TURNS_MAX: usize = if cfg!(test) { 4_096 } else { 65_536 };
/// The most bytes that the keys of all turns take together.
const TURN_BYTES_MAX: usize = 256 << 20;
/// How long turns wait for a write in flight.
pub(super) const WRITE_TIME_MAX: Duration = Duration::from_secs(5);
/// A turn of at least this length waits even for overdue writes, for up to its own length. A conflict costs
/// such a turn much, and an exclusive transaction must have no conflict.
const LONG_TURN_MIN: Duration = Claim::SERVED_LENGTH_MAX;
/// How long the first offer waits for a poll. Each miss doubles the time, so a slow caller gets its keys too.
pub(super) const OFFER_TIME_MIN: Duration = Duration::from_millis(20);
const OFFER_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a skipped turn keeps its position.
const SKIPPED_TIME_MAX: Duration = Duration::from_secs(60);

/// The state that a turn has in addition to its entry in the table.
#[derive(Debug)]
struct Turn {
    id: u64,
    /// Whether the turn runs, and no write to its keys has been in flight since it began to run.
    is_intact: bool,
    /// Whether the turn's commit is in flight with a lifted fence. The turn alone then protects that commit,
    /// so no write may overtake the turn, and it has no deadline.
    is_unbreakable: bool,
    /// The link to an exclusive transaction. Other turns have none.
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
    /// All entries, with their states, blockers and deadlines.
    table: Table,
    /// The turns in any state, by their numbers.
    turns: BTreeMap<u64, Turn>,
    /// The bytes that the keys of all turns take.
    turn_bytes: usize,
    /// The number of each open turn, by its id.
    open_turns: BTreeMap<u64, u64>,
    /// Maps the number of each commit in flight to the number of the turn that ends with it.
    commits: BTreeMap<u64, u64>,
    /// The writes that overtake. They wait only for unbreakable and exclusive turns.
    overtakers: BTreeSet<u64>,
    /// The running turns of exclusive transactions, by their numbers.
    exclusive: BTreeMap<u64, Exclusive>,
    /// The pauses that follow some exclusive turns. No exclusive turn begins on the keys of a pause.
    pauses: Index,
    /// The entries that leave the queue, and do not wait, if an exclusive turn has had their keys for long.
    impatient: BTreeSet<u64>,
    /// The impatient entries that have left the queue in this way. They stay here until their callers drop
    /// their tickets.
    pub(super) turned_away: BTreeSet<u64>,
    /// The wakers that `settle` returns next.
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
            pauses: Index::default(),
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

    /// Adds a waiting turn, and returns its number. `None` if the queue is full, or an open turn has this
    /// `id`.
    pub(super) fn add_turn(&mut self, id: u64, keys: Arc<Keys>, claim: &Claim) -> Option<u64> {
        let turn_bytes = self.turn_bytes + keys.set.bytes();
        let is_full = self.turns.len() >= TURNS_MAX || turn_bytes > TURN_BYTES_MAX;
        if is_full || self.is_open(id) {
            return None;
        }
        self.turn_bytes = turn_bytes;

        let entry = Entry::new(Kind::Turn, keys, OFFER_TIME_MIN, claim.length());
        let number = self.table.insert(entry, State::Waiting);
        let turn = Turn { id, is_intact: false, is_unbreakable: false, lease: claim.lease().cloned() };
        self.turns.insert(number, turn);
        self.open_turns.insert(id, number);
        if claim.is_impatient() {
            self.impatient.insert(number);
        }
        Some(number)
    }

    /// Adds a write, which waits or is in flight at once. `turn_id` names the writer's own turn, for which
    /// the write does not wait. That turn counts only if it is open and running.
    ///
    /// | the write | its own turn | fence lifted |
    /// | --- | --- | --- |
    /// | must wait for another turn | ends now | no |
    /// | has no fence, and changes no key of its turn | stays open | no |
    /// | otherwise is the commit of its turn | ends with the write | if the turn is intact |
    pub(super) fn add_write(&mut self, keys: Arc<Keys>, turn_id: Option<u64>, has_fence: bool) -> AddedWrite {
        let own_turn = turn_id.and_then(|id| self.running_turn(id));
        let is_fenced_and_unknown = has_fence && keys.set.is_unknown;
        let keys = match own_turn {
            // An exclusive transaction writes only in the namespaces that it has locked, so those can stand
            // for the unknown keys of its commit.
            Some(turn) if is_fenced_and_unknown && self.exclusive.contains_key(&turn) => {
                Arc::clone(&self.table.entry(turn).keys)
            }
            _ => keys,
        };

        // Unknown keys overlap every turn. Without overtaking, such a commit would lose its own turn whenever
        // any other turn has its keys.
        let overtakes = own_turn.is_some() && keys.set.is_unknown;
        if self.blocker_of_write(&keys, own_turn, overtakes).is_some() {
            // The writer gives up its turn before it waits. Otherwise two turns could wait for each other.
            if let Some(turn) = own_turn {
                self.remove(turn);
            }
            let entry = Entry::new(Kind::Write, keys, OFFER_TIME_MIN, WRITE_TIME_MAX);
            let number = self.table.insert(entry, State::Waiting);
            return AddedWrite { number, lifts_fence: false };
        }

        let number = self.add_running_write(Arc::clone(&keys), WRITE_TIME_MAX);
        let Some(own_turn) = own_turn else { return AddedWrite { number, lifts_fence: false } };
        // The write counts as the commit of its turn if it has a fence, or changes a key of the turn.
        let is_commit = has_fence || self.table.entry(own_turn).keys.set.overlaps(&keys.set);
        if !is_commit {
            return AddedWrite { number, lifts_fence: false };
        }
        // Decide on the fence first, because `break_turns` may break the writer's own turn too. It breaks
        // other turns only if this write overtakes them.
        let lifts_fence = has_fence && self.turns[&own_turn].is_intact;
        self.hand_to_commit(own_turn, number, lifts_fence);
        self.break_turns(&keys);
        AddedWrite { number, lifts_fence }
    }

    /// The number of the turn with this id, if that turn is open and running.
    fn running_turn(&mut self, id: u64) -> Option<u64> {
        let number = *self.open_turns.get(&id)?;
        let is_running = self.table.entry(number).state() == State::Running;
        is_running.then_some(number)
    }

    /// Adds a write in flight, for which turns wait up to `run_time`. Returns its number.
    pub(super) fn add_running_write(&mut self, keys: Arc<Keys>, run_time: Duration) -> u64 {
        let entry = Entry::new(Kind::Write, keys, OFFER_TIME_MIN, run_time);
        let number = self.table.insert(entry, State::Running);
        self.table.set_deadline(number, self.deadline_after(run_time));
        number
    }

    /// Lets a commit take its turn over. The turn then lasts as long as the commit, so that no waiting write
    /// gets ahead of the commit.
    fn hand_to_commit(&mut self, turn_number: u64, commit_number: u64, lifts_fence: bool) {
        let turn = self.turns.get_mut(&turn_number).expect("the turn runs");
        turn.is_unbreakable = lifts_fence;
        self.open_turns.remove(&turn.id);
        self.commits.insert(commit_number, turn_number);
        // Only the turn protects a commit whose fence is lifted, so that turn must not run out.
        let deadline = if lifts_fence { None } else { self.deadline_after(WRITE_TIME_MAX) };
        self.table.set_deadline(turn_number, deadline);
    }

    /// Rule 1: the newest turn, other than `own_turn`, that has one of `keys`. A write that `overtakes` waits
    /// only for unbreakable and exclusive turns.
    fn blocker_of_write(&self, keys: &Keys, own_turn: Option<u64>, overtakes: bool) -> Option<u64> {
        let stops_overtakers = |turn| self.turns[&turn].is_unbreakable || self.exclusive.contains_key(&turn);
        let stops_this_write = |turn| !overtakes || stops_overtakers(turn);
        self.table.turns.find(keys, |turn| Some(turn) != own_turn && stops_this_write(turn))
    }

    /// Marks every turn that has one of the `written` keys as no longer intact.
    fn break_turns(&mut self, written: &Keys) {
        // Visit these turns from the newest to the oldest.
        let mut end = u64::MAX;
        while let Some(number) = self.table.turns.find_before(end, written, |_| true) {
            if let Some(turn) = self.turns.get_mut(&number) {
                turn.is_intact = false;
            }
            end = number;
        }
    }

    /// Lets the write with this number overtake, if it is still in the queue.
    pub(super) fn overtake(&mut self, write: u64) {
        if self.table.get(write).is_some() {
            self.overtakers.insert(write);
            self.reconsider(write);
        }
    }

    /// Drops the blocker of an entry that waits for its keys, so that the rules look at the entry again.
    fn reconsider(&mut self, number: u64) {
        if self.table.entry(number).state() == State::Waiting {
            self.enter(number, State::Waiting);
        }
    }

    /// Ready if the entry runs or has left the queue. An entry that has an offer starts here. If the entry
    /// has to wait, it takes `waker`, and leaves its previous waker in its place.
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
                    // The entry has kept its number, and so its position. It may get an offer at once.
                    self.enter(number, State::Waiting);
                    self.advance_all();
                }
            }
        }
    }

    /// Lets an offered entry run. The turn of an exclusive transaction gets the rules of `exclusive` only if
    /// it starts intact. Otherwise it runs like any other turn, and ends after its length.
    fn start(&mut self, number: u64) {
        self.enter(number, State::Running);
        let Some(turn) = self.turns.get_mut(&number) else { return };
        // Draining has a time limit, so a write to the turn's keys may still be in flight.
        let keys = Arc::clone(&self.table.entry(number).keys);
        turn.is_intact = self.table.writes.find(&keys, |_| true).is_none();
        if turn.is_intact
            && let Some(lease) = &turn.lease
        {
            // An exclusive turn has no deadline. The timer watches the idle time of its transaction instead.
            self.exclusive.insert(number, Exclusive::new(lease, (self.now)()));
            self.table.set_deadline(number, None);
        }
    }

    /// Ends a turn, unless a commit has taken it over.
    pub(super) fn release(&mut self, id: u64) {
        if let Some(&number) = self.open_turns.get(&id) {
            self.remove(number);
        }
    }

    /// Ends all open turns. Their leases are not marked as lost, because each turn leaves `open_turns` first.
    pub(super) fn release_all(&mut self) {
        while let Some((_, number)) = self.open_turns.pop_first() {
            self.remove(number);
        }
    }

    /// Takes an entry out of the queue, if it is still there. A commit takes its turn with it.
    pub(super) fn remove(&mut self, number: u64) {
        let Some(entry) = self.table.remove(number) else { return };
        self.wakers.extend(entry.waker);
        self.overtakers.remove(&number);
        self.impatient.remove(&number);
        self.pauses.remove(number);
        self.leave_pause(number, &entry.keys);

        if let Some(turn) = self.turns.remove(&number) {
            let was_open = self.open_turns.remove(&turn.id).is_some();
            // An exclusive transaction whose turn ends before its commit has lost its lock.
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
                    // No poll came in time. The next offer lasts longer.
                    entry.offer_time = OFFER_TIME_MAX.min(entry.offer_time * 2);
                    self.enter(number, State::Skipped);
                }
                // The turn was running or skipped. A pause ends here too, because it is stored as a skipped
                // turn.
                (Kind::Turn, _) => self.remove(number),
                // The write may still take effect, so it stays. It has lost its deadline, which marks it as
                // overdue, and shorter turns stop waiting for it.
                (Kind::Write, _) => self.table.unblock_waiters_of(number),
            }
        }
    }

    /// Completes a change by advancing all entries that can go on. Returns the wakers that the queue must
    /// call once it has released its mutex.
    pub(super) fn settle(&mut self) -> Vec<Waker> {
        self.advance_all();
        std::mem::take(&mut self.wakers)
    }

    fn advance_all(&mut self) {
        while let Some(number) = self.table.pop_unblocked() {
            self.advance(number);
        }
    }

    /// Applies the three rules to a waiting or draining entry. The entry gets a blocker, enters its next
    /// state, or is turned away.
    fn advance(&mut self, number: u64) {
        let entry = self.table.entry(number);
        let keys = Arc::clone(&entry.keys);
        let kind = entry.kind;
        let state = entry.state();
        let length = entry.run_time;
        let overtakes = self.overtakers.contains(&number);
        let is_turned_away = self.turn_away(number, &keys);
        if is_turned_away {
            return;
        }

        let (blocker, next_state) = match (kind, state) {
            // A write that has had to wait has no turn of its own any more.
            (Kind::Write, _) => (self.blocker_of_write(&keys, None, overtakes), State::Offered),
            (Kind::Turn, State::Waiting) => (self.blocker_of_waiting_turn(number, &keys), State::Draining),
            // The turn is draining.
            (Kind::Turn, _) => (self.blocker_of_draining_turn(&keys, length), State::Offered),
        };
        if blocker.is_some() {
            self.table.set_blocker(number, blocker);
            return;
        }
        if overtakes {
            self.break_turns(&keys);
        }
        self.enter(number, next_state);
    }

    /// Rule 2: the entry that keeps a waiting turn from its keys. That is an earlier waiter, a turn that has
    /// one of the keys, or, for an exclusive turn, a pause.
    fn blocker_of_waiting_turn(&self, number: u64, keys: &Keys) -> Option<u64> {
        // A waiter that is stuck behind a slow lock on other keys lets this turn pass.
        let keeps_position = |waiter| !self.waits_elsewhere(waiter, keys);
        if let Some(waiter) = self.table.waiting.find_before(number, keys, keeps_position) {
            return Some(waiter);
        }
        if let Some(holder) = self.table.turns.find(keys, |_| true) {
            return Some(holder);
        }
        let is_exclusive = || self.turns[&number].lease.is_some();
        self.pauses.find(keys, |_| is_exclusive())
    }

    /// Rule 3: the newest write in flight that a draining turn of this `length` must wait for.
    fn blocker_of_draining_turn(&self, keys: &Keys, length: Duration) -> Option<u64> {
        let waits_for_overdue_writes = length >= LONG_TURN_MIN;
        let has_time_left = |write| self.table.get(write).is_some_and(Entry::has_deadline);
        self.table.writes.find(keys, |write| waits_for_overdue_writes || has_time_left(write))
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
        self.table.set_deadline(number, self.deadline_after(limit));
    }

    /// The deadline of a limit that begins now. [`Duration::MAX`] has none.
    fn deadline_after(&self, limit: Duration) -> Option<Instant> {
        (self.now)().checked_add(limit)
    }
}
