//! The additional rules for the running turn of an exclusive transaction.
//!
//! A holder locks whole namespaces for as long as it stays active. Such a turn has no deadline. Instead, the
//! queue's timer calls `check_holders` on every tick, which learns from the holder's `Lease` whether the holder has
//! made a call. An entry is *impatient* if its caller holds resources that others need, and so must not wait here
//! for long.
//!
//! 1. No write overtakes an exclusive turn. The queue takes the turn away only once the holder has been idle
//!    for the length of the turn. If no other entry wants the keys, it allows an idle time of an hour.
//! 2. After 250 ms the turn is *long*, and turns impatient entries away. Their callers wait outside the
//!    queue, and try again.
//! 3. A turn that has turned an entry away leaves a *pause* when it ends: for 200 ms, no other exclusive turn
//!    begins on its keys. So the callers that try again do not starve.
//! 4. After 2 s the turn is *slow*, and its waiters stop holding up turns on other keys. For example, a
//!    waiter for the namespaces A and B, behind a slow lock on A, lets later turns on B pass. Behind a
//!    younger lock it keeps its position in both, because short locks on A and B could otherwise starve it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::Rules;
use crate::turns::lease::{Lease, Observer};
use crate::turns::queue::index::Keys;
use crate::turns::queue::table::{Entry, Kind, State};

/// The age at which a turn becomes long.
pub(in crate::turns::queue) const LONG_TIME_MIN: Duration = Duration::from_millis(250);
/// How long a pause lasts.
pub(in crate::turns::queue) const PAUSE_TIME: Duration = Duration::from_millis(200);
/// The age at which a turn becomes slow.
pub(in crate::turns::queue) const SLOW_TIME_MIN: Duration = Duration::from_secs(2);
/// The holder may be dead, so even a turn that nobody wants ends after this idle time.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3_600);
/// A longer pause between two ticks is a stall of this process, during which no renewal could arrive.
pub(in crate::turns::queue) const TICK_TIME_MAX: Duration = Duration::from_millis(250);
/// A lock that others wait for causes a warning at this age, and another one each time its age has doubled.
const WARNING_SECONDS: u64 = 10;

/// The state of a running exclusive turn.
#[derive(Debug)]
pub(super) struct Exclusive {
    /// Watches the holder's lease for calls.
    observer: Observer,
    began: Instant,
    /// When `idle_time` was last updated.
    ticked_at: Instant,
    /// How long the holder has been idle, without the stalls of this process.
    idle_time: Duration,
    is_long: bool,
    is_slow: bool,
    /// Whether the turn has ever turned an entry away, so that it must leave a pause.
    has_turned_away: bool,
    /// Whether the turn has turned an entry away since the last tick. Such an entry is no waiter in the
    /// table, but wants the keys all the same.
    is_wanted: bool,
}

/// The decision of a tick about the holder of an exclusive turn.
enum Verdict {
    /// The holder keeps its lock.
    Keep,
    /// The holder keeps its lock, but others wait for it and a warning is due.
    KeepAndWarn,
    /// The holder's lease is already marked as lost.
    Lost,
    /// The holder has been idle for too long, and loses its lock.
    Idle,
}

impl Exclusive {
    pub(super) fn new(lease: &Arc<Lease>, now: Instant) -> Self {
        let observer = Observer::new(lease, now);
        Self {
            observer,
            began: now,
            ticked_at: now,
            idle_time: Duration::ZERO,
            is_long: false,
            is_slow: false,
            has_turned_away: false,
            is_wanted: false,
        }
    }

    /// Updates and returns the idle time of the holder. One tick adds at most [`TICK_TIME_MAX`]. For example,
    /// after a stall of 10 s the observer reports 10 s more, but the idle time grows by only 250 ms.
    fn measure_idle_time(&mut self, now: Instant) -> Duration {
        let tick_time = TICK_TIME_MAX.min(now - self.ticked_at);
        self.idle_time = self.observer.idle_time(now).min(self.idle_time + tick_time);
        self.ticked_at = now;
        self.idle_time
    }

    /// Decides whether the holder keeps its lock. The holder may be idle for the `length` of its turn.
    /// `is_wanted` says whether another entry needs the keys.
    fn judge_holder(&mut self, length: Duration, is_wanted: bool, now: Instant) -> Verdict {
        let idle_time = self.measure_idle_time(now);
        let lease = self.observer.lease();
        if lease.is_lost() {
            return Verdict::Lost;
        }
        let is_idle = idle_time >= length;
        let may_be_dead = idle_time >= IDLE_TIME_MAX;
        if is_idle && (is_wanted || may_be_dead) {
            return Verdict::Idle;
        }
        if is_wanted {
            let due = warnings_due(now - self.began);
            // A server and its store may both watch this lease. Only the queue that raises the count warns.
            let given = lease.warnings.fetch_max(due, Relaxed);
            if given < due {
                return Verdict::KeepAndWarn;
            }
        }
        Verdict::Keep
    }

    /// The text of a warning about this turn, which has locked `keys`.
    fn warning(&self, event: &str, keys: &Keys, now: Instant) -> String {
        let names = Vec::from_iter(keys.set.namespaces().map(|(name, _)| name));
        format!(
            "{event}: {} has held the namespaces {names:?} for {} s, and made its last call {} s ago",
            self.observer.lease().holder(),
            (now - self.began).as_secs(),
            self.idle_time.as_secs()
        )
    }
}

/// The number of warnings that a lock of this age deserves: one from 10 s on, two from 20 s, three from 40 s.
fn warnings_due(age: Duration) -> u64 {
    match (age.as_secs() / WARNING_SECONDS).checked_ilog2() {
        Some(doublings) => u64::from(doublings) + 1,
        None => 0,
    }
}

impl Rules {
    /// The leases of all running exclusive turns.
    pub(in crate::turns::queue) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.exclusive.values().map(|turn| turn.observer.lease())
    }

    /// Marks an entry as impatient, unless it runs already or has left the queue.
    pub(in crate::turns::queue) fn make_impatient(&mut self, number: u64) {
        if self.table.get(number).is_some_and(|entry| entry.state() != State::Running) {
            self.impatient.insert(number);
            self.reconsider(number);
        }
    }

    /// Turns an impatient entry away if a long turn has one of its keys. Returns whether the entry has left the queue.
    pub(super) fn turn_away(&mut self, number: u64, keys: &Keys) -> bool {
        if self.exclusive.is_empty() || !self.impatient.contains(&number) {
            return false;
        }
        let is_long = |holder| self.exclusive.get(&holder).is_some_and(|turn| turn.is_long);
        let Some(holder) = self.table.turns.find(keys, is_long) else { return false };
        let Some(turn) = self.exclusive.get_mut(&holder) else { return false };
        turn.has_turned_away = true;
        turn.is_wanted = true;
        self.remove(number);
        self.turned_away.insert(number);
        true
    }

    /// Whether the entry `waiter` needs a key of a slow turn that has none of `keys`. By rule 4, such a
    /// waiter holds up no turn on `keys`.
    pub(super) fn waits_elsewhere(&self, waiter: u64, keys: &Keys) -> bool {
        let Some(waiter) = self.table.get(waiter) else { return false };
        let slow_turns = self.exclusive.iter().filter(|(_, turn)| turn.is_slow);
        let mut slow_entries = slow_turns.filter_map(|(number, _)| self.table.get(*number));
        slow_entries
            .any(|slow| slow.keys.set.overlaps(&waiter.keys.set) && !slow.keys.set.overlaps(&keys.set))
    }

    /// Forgets the ended entry `number` if it was an exclusive turn. If that turn has turned an entry away,
    /// it leaves a pause on its `keys`.
    pub(super) fn leave_pause(&mut self, number: u64, keys: &Arc<Keys>) {
        let Some(turn) = self.exclusive.remove(&number) else { return };
        if turn.has_turned_away {
            // The pause is a placeholder in the table: a skipped turn, which is removed at its deadline. It is
            // never offered and never runs. Only the search in `pauses` finds it, so it delays only exclusive
            // turns.
            let entry = Entry::new(Kind::Turn, Arc::clone(keys), Duration::ZERO, Duration::ZERO);
            let pause = self.table.insert(entry, State::Skipped);
            self.table.set_deadline(pause, self.deadline_after(PAUSE_TIME));
            self.pauses.insert(pause, Arc::clone(keys));
        }
    }

    /// Marks the exclusive turns that have become long or slow, and ends those that are lost or idle for too long.
    /// Returns the warnings for the log.
    pub(in crate::turns::queue) fn check_holders(&mut self) -> Vec<String> {
        let now = (self.now)();
        let mut ended = Vec::new();
        let mut warnings = Vec::new();
        let mut has_new_slow_turn = false;
        for (&number, turn) in &mut self.exclusive {
            let has_just_turned_away = std::mem::take(&mut turn.is_wanted);
            let is_wanted = has_just_turned_away || self.table.has_waiters(number);

            let age = now - turn.began;
            if !turn.is_long && age >= LONG_TIME_MIN {
                turn.is_long = true;
                // The rules look at the waiters again, and turn the impatient ones away.
                self.table.unblock_waiters_of(number);
            }
            if !turn.is_slow && age >= SLOW_TIME_MIN {
                turn.is_slow = true;
                has_new_slow_turn = true;
            }

            // A turn that its commit has taken over ends with that commit.
            let is_committing = !self.open_turns.contains_key(&self.turns[&number].id);
            if is_committing {
                continue;
            }
            let entry = self.table.entry(number);
            match turn.judge_holder(entry.run_time, is_wanted, now) {
                Verdict::Keep => {}
                Verdict::KeepAndWarn => {
                    warnings.push(turn.warning("writes wait for a lock", &entry.keys, now))
                }
                Verdict::Lost => ended.push(number),
                Verdict::Idle => {
                    warnings.push(turn.warning("an idle transaction loses its lock", &entry.keys, now));
                    ended.push(number);
                }
            }
        }

        for number in ended {
            self.remove(number);
        }
        if has_new_slow_turn {
            // By rule 4, waiting turns may pass the waiters of the new slow turn.
            for number in Vec::from_iter(self.turns.keys().copied()) {
                self.reconsider(number);
            }
        }
        warnings
    }
}
