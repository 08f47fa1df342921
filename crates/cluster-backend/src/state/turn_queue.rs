//! `Queue`: the turns and the writes of a leader, in the order of their arrival.
//!
//! Invariant: a turn comes after all earlier turns and writes that share a key with it, and a write comes after all
//! such turns. Nothing waits for a later entry, so there is no deadlock.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::key_set::KeySet;

/// The most entries. Further turns are not granted, and further writes wait without an entry.
const ENTRIES_MAX: usize = 2_048;

/// An entry has left the queue when its signal has no receiver.
type Signal = watch::Sender<()>;

#[derive(Debug, Default)]
pub(crate) struct Queue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: Vec<Entry>,
    /// The signal that all writes without an entry share. Their keys are unknown, so the next turn waits for all.
    unlisted: Signal,
    granted: HashMap<u64, Place>,
}

#[derive(Debug)]
struct Entry {
    keys: KeySet,
    is_turn: bool,
    signal: Signal,
}

/// The place of a turn or of a write. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct Place {
    earlier: Vec<Signal>,
    /// Only turns have it.
    signal: Option<Signal>,
    _present: watch::Receiver<()>,
}

impl Queue {
    /// Queues a turn; `None` if the queue is full.
    pub(crate) fn enter_turn(&self, keys: KeySet) -> Option<Place> {
        let mut state = self.state();
        if state.entries.len() >= ENTRIES_MAX {
            return None;
        }
        if !state.unlisted.is_closed() {
            let signal = std::mem::take(&mut state.unlisted);
            state.entries.push(Entry { keys: KeySet::ALL, is_turn: false, signal });
        }
        let (earlier, (signal, present)) = (state.earlier(&keys, true), watch::channel(()));
        state.entries.push(Entry { keys, is_turn: true, signal: signal.clone() });
        Some(Place { earlier, signal: Some(signal), _present: present })
    }

    /// Queues a write. Its keys are computed only while a turn is open.
    pub(crate) fn enter_write(&self, keys: impl FnOnce() -> KeySet) -> Place {
        let mut state = self.state();
        let mut earlier = Vec::new();
        if state.entries.iter().any(|entry| entry.is_turn) {
            drop(state);
            let keys = keys();
            state = self.state();
            earlier = state.earlier(&keys, false);
            if state.entries.len() < ENTRIES_MAX && !earlier.is_empty() {
                let (signal, present) = watch::channel(());
                state.entries.push(Entry { keys, is_turn: false, signal });
                return Place { earlier, signal: None, _present: present };
            }
        }
        Place { earlier, signal: None, _present: state.unlisted.subscribe() }
    }

    /// Keeps the place of a turn under `id`. The future ends when the turn has left the queue.
    pub(crate) fn grant(&self, id: u64, mut place: Place) -> impl Future<Output = ()> + use<> {
        let signal = place.signal.take().unwrap_or_default();
        place.earlier.clear();
        self.state().granted.insert(id, place);
        async move { signal.closed().await }
    }

    /// The place of a granted turn; `None` if it has ended.
    pub(crate) fn take(&self, id: u64) -> Option<Place> {
        self.state().granted.remove(&id)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.entries.retain(|entry| !entry.signal.is_closed());
        state
    }
}

impl State {
    fn earlier(&self, keys: &KeySet, is_turn: bool) -> Vec<Signal> {
        let rivals =
            self.entries.iter().filter(|entry| (is_turn || entry.is_turn) && entry.keys.overlaps(keys));
        rivals.map(|entry| entry.signal.clone()).collect()
    }
}

impl Place {
    pub(crate) fn has_earlier(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Waits until the earlier entries with the same keys have left.
    pub(crate) async fn reached(&self) {
        for signal in &self.earlier {
            signal.closed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::state::key_set::tests::keys;

    fn is_reached(place: &Place) -> bool {
        place.reached().now_or_never().is_some()
    }

    #[test]
    fn turns_and_writes_of_a_key_pass_in_the_order_of_their_arrival() {
        let queue = Queue::default();
        let mut places = vec![queue.enter_write(|| unreachable!("no turn is open"))];
        for _ in 0..2 {
            places.push(queue.enter_turn(keys("", ["a"])).unwrap());
            places.push(queue.enter_write(|| keys("", ["a", "b"])));
        }
        assert!(is_reached(&queue.enter_write(|| keys("", ["b"]))), "writes do not wait for writes");
        while !places.is_empty() {
            assert!(is_reached(&places[0]) && !places[1..].iter().any(is_reached));
            places.remove(0);
        }
        assert!(queue.state().entries.is_empty());
    }

    #[test]
    fn f24_a_full_queue_grants_no_turn_and_still_holds_writes_back() {
        let queue = Queue::default();
        let turns = Vec::from_iter((0..ENTRIES_MAX).map(|key| queue.enter_turn(keys("", [key])).unwrap()));
        assert!(queue.enter_turn(keys("", ["other"])).is_none());
        let write = queue.enter_write(|| keys("", [7]));
        assert!(!is_reached(&write) && queue.state().entries.len() == ENTRIES_MAX);
        drop(turns);
        assert!(is_reached(&write));
    }
}
