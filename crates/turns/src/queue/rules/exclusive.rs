//! The rules for the running turn of an exclusive transaction.
//!
//! 1. No write overtakes it. It ends early only if its holder has been idle for its length, and somebody wants its keys.
//! 2. Once it is *long*, it turns impatient entries away. They wait elsewhere, and come again.
//! 3. It then leaves a *gap*, in which no other exclusive turn begins on its keys. So those entries do not starve.
//! 4. Once it is *slow*, its waiters hold up no turn on other keys. Until then they do, or short locks would starve them.
//!
//! A waiter for several namespaces keeps its position in all of them. Behind a lock that is older than 2 s,
//! it lets the turns of the other namespaces pass.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::Rules;
use crate::lease::{Lease, Observer};
use crate::queue::index::Keys;
use crate::queue::table::{Entry, Kind, State};

pub(in crate::queue) const LONG_TIME_MIN: Duration = Duration::from_millis(250);
pub(in crate::queue) const GAP_TIME: Duration = Duration::from_millis(200);
pub(in crate::queue) const SLOW_TIME_MIN: Duration = Duration::from_secs(2);
/// The holder may be dead, so even a turn that nobody wants ends after this idle time.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3_600);
/// A longer pause between two ticks is a stall of this process, during which no renewal could arrive.
pub(in crate::queue) const TICK_TIME_MAX: Duration = Duration::from_millis(250);
/// The first warning comes at this age, and another one each time the age has doubled.
const WARNING_SECONDS: u64 = 10;

#[derive(Debug)]
pub(super) struct Exclusive {
    observer: Observer,
    began: Instant,
    ticked_at: Instant,
    /// How long the holder has been idle, without the stalls of this process.
    idle_time: Duration,
    is_long: bool,
    is_slow: bool,
    has_turned_away: bool,
    /// Whether the turn has turned an entry away since the last tick.
    is_wanted: bool,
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

    /// Updates and returns the idle time of the holder. One tick adds at most [`TICK_TIME_MAX`].
    fn measure_idle_time(&mut self, now: Instant) -> Duration {
        let tick_time = TICK_TIME_MAX.min(now - self.ticked_at);
        self.idle_time = self.observer.idle_time(now).min(self.idle_time + tick_time);
        self.ticked_at = now;
        self.idle_time
    }
}

/// The number of warnings that a lock of this age deserves: one from 10 s on, two from 20 s, three from 40 s.
fn warnings_due(age: Duration) -> u64 {
    (age.as_secs() / WARNING_SECONDS).checked_ilog2().map_or(0, |log| u64::from(log) + 1)
}

impl Rules {
    pub(in crate::queue) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.exclusive.values().map(|turn| turn.observer.lease())
    }

    pub(in crate::queue) fn make_impatient(&mut self, number: u64) {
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
        let is_long = |turn| self.exclusive.get(&turn).is_some_and(|turn| turn.is_long);
        let found = self.table.turns.find(keys, is_long);
        let Some(turn) = found.and_then(|turn| self.exclusive.get_mut(&turn)) else { return false };
        turn.has_turned_away = true;
        turn.is_wanted = true;
        self.remove(number);
        self.turned_away.insert(number);
        true
    }

    /// Whether an entry needs the keys of a slow turn that has none of `keys`. Such an entry holds up no turn on `keys`.
    pub(super) fn waits_elsewhere(&self, number: u64, keys: &Keys) -> bool {
        let Some(waiter) = self.table.get(number) else { return false };
        self.exclusive
            .iter()
            .filter(|(_, turn)| turn.is_slow)
            .filter_map(|(turn, _)| self.table.get(*turn))
            .any(|turn| turn.keys.set.overlaps(&waiter.keys.set) && !turn.keys.set.overlaps(&keys.set))
    }

    /// Forgets an exclusive turn that has ended. If the turn has turned an entry away, it leaves a gap on its keys.
    pub(super) fn leave_gap(&mut self, number: u64, keys: &Arc<Keys>) {
        let has_turned_away = self.exclusive.remove(&number).is_some_and(|turn| turn.has_turned_away);
        if has_turned_away {
            let entry = Entry::new(Kind::Turn, Arc::clone(keys), Duration::ZERO, Duration::ZERO);
            let gap = self.table.insert(entry, State::Skipped);
            self.table.set_deadline(gap, self.after(GAP_TIME));
            self.gaps.insert(gap, Arc::clone(keys));
        }
    }

    /// Marks the exclusive turns that have become long or slow, and ends those that are lost or idle for too long.
    /// Returns the warnings for the log.
    pub(in crate::queue) fn check_holders(&mut self) -> Vec<String> {
        let now = (self.now)();
        let mut ended = Vec::new();
        let mut warnings = Vec::new();
        let mut has_new_slow_turn = false;
        for (&number, turn) in &mut self.exclusive {
            let is_wanted = std::mem::take(&mut turn.is_wanted) || self.table.has_waiters(number);
            let age = now - turn.began;
            if !turn.is_long && age >= LONG_TIME_MIN {
                turn.is_long = true;
                self.table.unblock_waiters_of(number);
            }
            if !turn.is_slow && age >= SLOW_TIME_MIN {
                turn.is_slow = true;
                has_new_slow_turn = true;
            }
            if !self.open_turns.contains_key(&self.turns[&number].id) {
                continue;
            }
            let idle_time = turn.measure_idle_time(now);
            let lease = turn.observer.lease();
            let entry = &*self.table.entry(number);
            let describe = |event: &str| {
                let names = Vec::from_iter(entry.keys.set.namespaces().map(|(name, _)| name));
                format!(
                    "{event}: {} has held the namespaces {names:?} for {} s, and made its last call {} s ago",
                    lease.holder(),
                    age.as_secs(),
                    idle_time.as_secs()
                )
            };
            if lease.is_lost() {
                ended.push(number);
            } else if idle_time >= entry.run_time && (is_wanted || idle_time >= IDLE_TIME_MAX) {
                warnings.push(describe("an idle transaction loses its lock"));
                ended.push(number);
            } else if is_wanted {
                let due = warnings_due(age);
                let given = lease.warnings.fetch_max(due, Relaxed);
                if given < due {
                    warnings.push(describe("writes wait for a lock"));
                }
            }
        }
        for number in ended {
            self.remove(number);
        }
        if has_new_slow_turn {
            for number in Vec::from_iter(self.turns.keys().copied()) {
                self.reconsider(number);
            }
        }
        warnings
    }
}
