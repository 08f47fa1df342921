//! The rules of the queue. They apply only between entries that share a key.
//!
//! - A write waits while a turn is active. Waiting writes pass between two turns.
//! - A turn becomes active after the turns and the waiting writes that came before it.
//! - An active turn begins when the writes in flight are visible.
//!
//! Invariants: an active turn waits for no other turn, so there is no deadlock. A turn is *intact* only if no
//! write to its keys has been in flight since it began.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use crate::key_set::KeySet;

/// The most turns, and the most bytes of their keys.
pub(super) const TURNS_MAX: usize = 4_096;
const BYTES_MAX: usize = 256 << 20;
/// How long a turn waits for a write in flight.
pub(super) const WRITE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a turn that has begun waits for a poll by its owner.
const POLL_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct State {
    /// Each map is in the order of arrival.
    turns: BTreeMap<u64, Entry>,
    held: BTreeMap<u64, Entry>,
    in_flight: BTreeMap<u64, Entry>,
    last_number: u64,
    random: RandomState,
    wakers: Vec<Waker>,
    has_changed: bool,
    is_closed: bool,
    pub(super) has_timer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    /// An active turn that waits for writes in flight.
    Draining,
    /// A turn that has begun, before its owner knows it.
    Granted,
    Running,
    /// A turn together with its commit.
    Committing {
        is_fenced: bool,
    },
    /// A write that waits only for fenced commits.
    Overtaking,
    InFlight,
    /// A write in flight for which turns no longer wait.
    Stalled,
}

#[derive(Debug)]
pub(super) struct Entry {
    keys: KeySet,
    phase: Phase,
    since: Instant,
    /// The entry for which this one waits. Its keys need no new comparison while that stays in its phase.
    blocker: Option<(u64, Phase)>,
    waker: Option<Waker>,
    /// Only turns use the remaining fields.
    id: u64,
    bytes: usize,
    length: Duration,
    is_intact: bool,
}

impl Entry {
    fn new(keys: KeySet, phase: Phase) -> Self {
        let (blocker, waker, id, bytes, length, is_intact) = Default::default();
        Self { keys, phase, since: Instant::now(), blocker, waker, id, bytes, length, is_intact }
    }

    fn enter(&mut self, phase: Phase) {
        (self.phase, self.since) = (phase, Instant::now());
    }
}

/// The last entry that `counts`, and that shares one of `keys`.
fn rival(
    entries: &BTreeMap<u64, Entry>,
    keys: &KeySet,
    counts: impl Fn(u64, Phase) -> bool,
) -> Option<(u64, Phase)> {
    let found =
        entries.iter().rfind(|(number, entry)| counts(**number, entry.phase) && entry.keys.overlaps(keys));
    found.map(|(number, entry)| (*number, entry.phase))
}

/// Whether a turn in `phase` holds back a write.
fn holds_back(phase: Phase, is_overtaking: bool) -> bool {
    if is_overtaking { phase == Phase::Committing { is_fenced: true } } else { phase != Phase::Waiting }
}

impl State {
    pub(super) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn is_intact(&self, number: u64) -> bool {
        self.turns.get(&number).is_some_and(|turn| turn.is_intact)
    }

    pub(super) fn has_turn(&self, number: u64) -> bool {
        self.turns.contains_key(&number)
    }

    pub(super) fn note_change(&mut self) {
        self.has_changed = true;
    }

    fn next_number(&mut self) -> u64 {
        self.note_change();
        self.last_number += 1;
        self.last_number
    }

    /// Returns the number and the id of the turn.
    pub(super) fn add_turn(&mut self, keys: KeySet, length: Duration) -> Option<(u64, u64)> {
        let (bytes, total) = (keys.bytes(), self.turns.values().map(|turn| turn.bytes).sum::<usize>());
        if self.is_closed || self.turns.len() >= TURNS_MAX || total + bytes > BYTES_MAX {
            return None;
        }
        let number = self.next_number();
        let id = self.random.hash_one(number);
        self.turns.insert(number, Entry { id, bytes, length, ..Entry::new(keys, Phase::Waiting) });
        Some((number, id))
    }

    /// Returns the number of the write, and whether its fence is lifted.
    pub(super) fn add_write(&mut self, mut keys: KeySet, turn: Option<u64>, has_fence: bool) -> (u64, bool) {
        let number = self.next_number();
        let own = turn
            .and_then(|id| self.turns.iter().find(|(_, turn)| turn.id == id && turn.phase == Phase::Running));
        if let Some((&own, turn)) = own {
            // A commit with unknown keys would lose its turn to every other one.
            let counts = |other, phase| other != own && holds_back(phase, keys.is_unknown);
            let is_held = rival(&self.turns, &keys, counts).is_some();
            if (is_held || has_fence || turn.keys.overlaps(&keys))
                && let Some(turn) = self.turns.remove(&own)
                && !is_held
            {
                let is_fenced = has_fence && turn.is_intact;
                self.break_turns(&keys);
                keys.extend(turn.keys);
                self.turns.insert(number, Entry::new(keys, Phase::Committing { is_fenced }));
                return (number, is_fenced);
            }
        }
        self.held.insert(number, Entry::new(keys, Phase::Waiting));
        (number, false)
    }

    fn break_turns(&mut self, written: &KeySet) {
        for turn in self.turns.values_mut() {
            turn.is_intact = turn.is_intact && !turn.keys.overlaps(written);
        }
    }

    pub(super) fn overtake(&mut self, number: u64) {
        if let Some(write) = self.held.get_mut(&number) {
            (write.phase, write.blocker, self.has_changed) = (Phase::Overtaking, None, true);
        }
    }

    /// If the entry has to wait, swaps its waker with `waker`.
    pub(super) fn poll(&mut self, number: u64, waker: &mut Option<Waker>) -> Poll<()> {
        match self.turns.get_mut(&number).or(self.held.get_mut(&number)) {
            Some(entry) if matches!(entry.phase, Phase::Waiting | Phase::Draining | Phase::Overtaking) => {
                std::mem::swap(&mut entry.waker, waker);
                return Poll::Pending;
            }
            Some(turn) if turn.phase == Phase::Granted => turn.enter(Phase::Running),
            _ => {}
        }
        Poll::Ready(())
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = [&mut self.turns, &mut self.held, &mut self.in_flight]
            .into_iter()
            .find_map(|map| map.remove(&number));
        self.has_changed |= entry.is_some();
        entry
    }

    pub(super) fn close(&mut self) {
        (self.is_closed, self.has_changed) = (true, true);
        let ended = self.turns.extract_if(.., |_, turn| !matches!(turn.phase, Phase::Committing { .. }));
        self.wakers.extend(ended.filter_map(|(_, turn)| turn.waker));
    }

    /// Applies the time limits.
    pub(super) fn expire(&mut self, now: Instant) {
        self.note_change();
        let is_late = |entry: &Entry| now - entry.since >= WRITE_TIME_MAX;
        self.turns.retain(|_, turn| match turn.phase {
            Phase::Granted => now - turn.since < POLL_TIME_MAX,
            Phase::Running => now - turn.since < turn.length,
            _ => true,
        });
        for turn in self.turns.values_mut().filter(|turn| turn.phase == Phase::Draining && is_late(turn)) {
            turn.enter(Phase::Granted);
            self.wakers.extend(turn.waker.take());
        }
        let unfenced = Phase::Committing { is_fenced: false };
        self.in_flight.extend(self.turns.extract_if(.., |_, turn| turn.phase == unfenced && is_late(turn)));
        self.in_flight
            .values_mut()
            .filter(|write| is_late(write))
            .for_each(|write| write.phase = Phase::Stalled);
    }

    /// Moves every entry on as far as it can go. Returns the wakers to call.
    pub(super) fn advance(&mut self, has_unlisted: bool) -> Vec<Waker> {
        if std::mem::take(&mut self.has_changed) {
            self.unblocked(&self.held).into_iter().for_each(|number| self.advance_write(number));
            self.unblocked(&self.turns)
                .into_iter()
                .for_each(|number| self.advance_turn(number, has_unlisted));
        }
        std::mem::take(&mut self.wakers)
    }

    fn unblocked(&self, entries: &BTreeMap<u64, Entry>) -> Vec<u64> {
        let blocks = |(number, phase): (u64, Phase)| {
            let blocker =
                [&self.turns, &self.held, &self.in_flight].into_iter().find_map(|map| map.get(&number));
            blocker.is_some_and(|blocker| blocker.phase == phase)
        };
        entries
            .iter()
            .filter(|(_, entry)| !entry.blocker.is_some_and(blocks))
            .map(|(number, _)| *number)
            .collect()
    }

    fn advance_write(&mut self, number: u64) {
        let mut write = self.held.remove(&number).expect("the write is held");
        let is_overtaking = write.phase == Phase::Overtaking;
        write.blocker = rival(&self.turns, &write.keys, |_, phase| holds_back(phase, is_overtaking));
        if write.blocker.is_some() {
            self.held.insert(number, write);
            return;
        }
        if is_overtaking {
            self.break_turns(&write.keys);
        }
        write.enter(Phase::InFlight);
        self.wakers.extend(write.waker.take());
        self.in_flight.insert(number, write);
    }

    fn advance_turn(&mut self, number: u64, has_unlisted: bool) {
        let mut turn = self.turns.remove(&number).expect("the turn is queued");
        if turn.phase == Phase::Waiting {
            turn.blocker =
                rival(&self.turns, &turn.keys, |other, phase| other < number || phase != Phase::Waiting)
                    .or_else(|| rival(&self.held, &turn.keys, |other, _| other < number));
            if turn.blocker.is_none() {
                turn.enter(Phase::Draining);
            }
        }
        if turn.phase == Phase::Draining && !has_unlisted {
            turn.blocker =
                rival(&self.in_flight, &turn.keys, |_, phase| phase == Phase::InFlight).or_else(|| {
                    rival(&self.turns, &turn.keys, |_, phase| matches!(phase, Phase::Committing { .. }))
                });
            if turn.blocker.is_none() {
                turn.is_intact = rival(&self.in_flight, &turn.keys, |_, _| true).is_none();
                turn.enter(Phase::Granted);
                self.wakers.extend(turn.waker.take());
            }
        }
        self.turns.insert(number, turn);
    }
}
