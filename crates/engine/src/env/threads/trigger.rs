//! [`Trigger`]: a flag that hot paths set, and that wakes a task only if the task sleeps.
//!
//! A task calls [`Trigger::take`], examines the state, and calls [`Trigger::arm`] before it sleeps.
//!
//! In a busy store, a trigger costs a commit one relaxed load.
//!
//! Invariant: after `take`, an event makes `arm` fail or wakes the task. An event that races with `take` may
//! find the flag still set. The task sees its change if a lock protects that change. For other changes,
//! the task runs once more after each `take` that returns `true`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use arc_swap::ArcSwapOption;

use super::pool::Task;

/// No event has come, and the task needs no wakeup.
const CLEAR: u8 = 0;
/// The next event wakes the task.
const ARMED: u8 = 1;
const FIRED: u8 = 2;

/// Reports events to one task.
#[derive(Debug, Default)]
pub(crate) struct Trigger {
    state: AtomicU8,
    /// Lock-free, because a reader in a forked child may fire the trigger.
    task: ArcSwapOption<Task>,
}

impl Trigger {
    /// Makes the next event wake `task`, and forgets earlier events and tasks.
    pub(crate) fn connect(&self, task: &Task) {
        self.task.store(Some(Arc::new(task.clone())));
        self.state.swap(ARMED, Ordering::AcqRel);
    }

    /// Reports an event. Further events cost one relaxed load, until the task takes them.
    #[inline]
    pub(crate) fn fire(&self) {
        if self.state.load(Ordering::Relaxed) != FIRED {
            self.fire_first();
        }
    }

    #[cold]
    fn fire_first(&self) {
        let was_armed = self.state.swap(FIRED, Ordering::AcqRel) == ARMED;
        if was_armed && let Some(task) = &*self.task.load() {
            task.wake();
        }
    }

    /// Whether an event has come since the last call. Later events wake nobody until [`Trigger::arm`].
    pub(crate) fn take(&self) -> bool {
        self.state.swap(CLEAR, Ordering::AcqRel) == FIRED
    }

    /// Makes the next event wake the task. Returns `false` if an event has come since [`Trigger::take`].
    #[must_use]
    pub(crate) fn arm(&self) -> bool {
        self.state.fetch_max(ARMED, Ordering::AcqRel) != FIRED
    }
}
