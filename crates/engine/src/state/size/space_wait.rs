//! Lets the writes of an evicting store wait for a compaction when the disk is full.
//!
//! An eviction makes room within the size bound at once, but only a compaction gives the blocks back. So a write that
//! finds no space asks for a compaction, and tries again.
//!
//! Invariant: a write waits at most [`WAIT_NS_MAX`], and only while compactions free space.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use crate::env::Trigger;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{ErrorKind, Result};
use crate::state::store_state::StoreState;

/// Less than the time after which the other processes of a shared store take their leader for paused.
const WAIT_NS_MAX: u64 = 4_000_000_000;
/// Other processes may keep the replaced files for this long after a compaction.
const RELEASE_NS: u64 = 1_000_000_000;
const PAUSE: Duration = Duration::from_millis(2);

/// The requests of the waiting writes, which the task that frees space serves.
#[derive(Debug, Default)]
pub(crate) struct SpaceRequests {
    /// Wakes the task that frees space.
    pub(crate) is_due: Trigger,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The number of the last request.
    requested: u64,
    /// The number of the last request that a whole compaction has followed.
    served: u64,
    /// The bytes that all compactions have freed, as a write last saw them.
    reclaimed_bytes: u64,
    /// The monotonic time until which the freed bytes may still be on their way back to the disk.
    released_at_ns: u64,
}

impl SpaceRequests {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a request is waiting for its compaction.
    pub(crate) fn is_pending(&self) -> bool {
        let progress = self.progress();
        progress.served < progress.requested
    }

    /// Runs `compact` for all requests so far.
    pub(crate) fn serve(&self, compact: impl FnOnce()) {
        let requested = self.progress().requested;
        compact();
        self.progress().served = requested;
    }

    /// Adds a request, and returns its number.
    fn add(&self) -> u64 {
        let mut progress = self.progress();
        progress.requested += 1;
        let number = progress.requested;
        drop(progress);
        self.is_due.fire();
        number
    }
}

/// The wait of one write, over all its attempts.
#[derive(Debug, Default)]
pub(crate) struct SpaceWait {
    waited_ns: u64,
}

impl SpaceWait {
    /// Asks for a compaction, and waits until it has freed space. Returns whether the write should try again.
    ///
    /// The store must [wait for space](StoreState::waits_for_space), and the caller must not hold the log writer.
    pub(crate) fn wait(&mut self, state: &StoreState) -> bool {
        let clock = &state.environment.clock;
        let request = state.space_requests.add();
        while self.waited_ns < WAIT_NS_MAX && !state.lifecycle.closing.load(Ordering::Acquire) {
            let start_ns = clock.monotonic_ns();
            clock.sleep(PAUSE);
            self.waited_ns += clock.monotonic_ns().saturating_sub(start_ns).max(1);
            let [_, _, reclaimed_bytes] = state.counters.compacted();
            let mut progress = state.space_requests.progress();
            if progress.reclaimed_bytes != reclaimed_bytes {
                progress.reclaimed_bytes = reclaimed_bytes;
                progress.released_at_ns = clock.monotonic_ns() + RELEASE_NS;
                return true;
            }
            if progress.served >= request {
                return clock.monotonic_ns() < progress.released_at_ns;
            }
        }
        false
    }
}

/// The wait of one stream, over all its writes. The default never waits.
#[derive(Debug, Default)]
pub(crate) struct StreamWait {
    /// Empty unless the store waits for space. A stream must not keep its store open.
    store: Weak<StoreState>,
    wait: SpaceWait,
}

impl StreamWait {
    pub(crate) fn new(state: &Arc<StoreState>) -> Self {
        let store = if state.waits_for_space() { Arc::downgrade(state) } else { Weak::new() };
        Self { store, wait: SpaceWait::default() }
    }

    /// Lets the store compact until `bytes` fit beside its reserve, or until that frees nothing more. Otherwise a stream
    /// could take the blocks that the reserve releases for the compaction.
    pub(crate) fn until_fits(&mut self, bytes: u64) {
        let Some(state) = self.store.upgrade() else { return };
        while !state.log.reserve.has_space_for(bytes) {
            if !self.wait.wait(&state) {
                break;
            }
        }
    }

    /// Runs `step`, and runs it again whenever a compaction has freed space after it found the disk full.
    pub(crate) fn repeat<T>(&mut self, mut step: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            let result = step();
            let is_full = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::DiskFull);
            if !is_full {
                return result;
            }
            let Some(state) = self.store.upgrade() else { return result };
            if !self.wait.wait(&state) {
                return result;
            }
        }
    }
}

impl StoreState {
    /// Whether a write that finds the disk full waits for a compaction.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.size.bound.is_some_and(|bound| bound.evicts())
            && self.options.auto_compact
            && self.environment.background
    }
}
