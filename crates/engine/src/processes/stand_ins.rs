//! [`StandIns`]: keeps the newer generations of a follower ready for the watches of older ones.
//!
//! A store logs expiries and extends its retention only while it has a watch. But a watch finishes its own
//! generation before it moves to the newest. Until then a *stand-in*, a registration without a watch, makes
//! each newer generation act as a watched store.
//!
//! Invariant: a generation has a stand-in for as long as an older one has a watch, and no longer.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::member::lock;
use crate::env::lock::Mutex;
use crate::state::store_state::StoreState;

/// The registration of a stand-in. Its drop removes it.
#[derive(Debug)]
pub(super) struct StandIn {
    state: Weak<StoreState>,
    number: u64,
}

impl StandIn {
    /// Registers a stand-in. The caller turns the expiry log on.
    pub(super) fn new(state: &Arc<StoreState>) -> Self {
        Self { state: Arc::downgrade(state), number: state.wakeups.add_watch(|| ()) }
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        if let Some(state) = self.state.upgrade() {
            state.wakeups.remove_watch(self.number, || state.index.stop_expiry_log());
        }
    }
}

/// The stand-ins of a follower and the generations that they wait for, from the oldest to the newest.
#[derive(Debug, Default)]
pub(super) struct StandIns(Mutex<VecDeque<Item>>);

#[derive(Debug)]
enum Item {
    /// A replaced generation. While it has a watch, all later items stay.
    Replaced(Weak<StoreState>),
    StandIn(StandIn),
}

impl Item {
    fn is_alive(&self) -> bool {
        let (Self::Replaced(state) | Self::StandIn(StandIn { state, .. })) = self;
        state.strong_count() > 0
    }

    fn has_watches(&self) -> bool {
        match self {
            Self::Replaced(state) => state.upgrade().is_some_and(|state| state.wakeups.has_watches()),
            Self::StandIn(_) => false,
        }
    }
}

impl StandIns {
    /// Keeps `stand_in` until neither `replaced` nor an older generation has a watch.
    pub(super) fn keep(&self, replaced: &Arc<StoreState>, stand_in: StandIn) {
        let mut items = lock(&self.0);
        // A stalled watch must not let the queue grow with each generation.
        items.retain(Item::is_alive);
        items.push_back(Item::Replaced(Arc::downgrade(replaced)));
        items.push_back(Item::StandIn(stand_in));
        drop(items);
        // The last watch may have ended before the items were in the queue.
        self.remove_unneeded();
    }

    /// Removes the stand-ins that no watch of an older generation needs.
    pub(super) fn remove_unneeded(&self) {
        let mut items = lock(&self.0);
        // The stand-in of a generation comes before that generation, so only real watches count here. A watch
        // that moves registers in the newer generation first, so this order cannot miss it.
        while items.front().is_some_and(|item| !item.has_watches()) {
            items.pop_front();
        }
    }
}
