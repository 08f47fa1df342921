//! Lets the writes of an evicting store wait for a compaction when the disk is full.
//!
//! An *evicting* store deletes its oldest entries to stay within its size bound. That makes room within the
//! bound at once, but only a compaction gives the disk blocks back. So a write that finds the disk full does
//! not fail yet:
//!
//! 1. It adds a numbered request to `SpaceRequests`, which wakes the background task that frees space.
//! 2. The task compacts, and then marks the requests from before that compaction as served.
//! 3. The write polls meanwhile. It tries again when a compaction has freed bytes. If its request was served
//!    without that, it gives up, unless the last gain is younger than `RELEASE_NS`: other processes may still
//!    hold the replaced files.
//!
//! A commit waits with `SpaceWait`, and a stream with `StreamWait`.
//!
//! Invariant: a write waits at most [`WAIT_NS_MAX`], and only while compactions free space.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use crate::env::Trigger;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{ErrorKind, Result};
use crate::state::store_state::StoreState;

/// The longest wait of one write. It is shorter than the time after which the other processes of a shared
/// store assume that their leader is paused.
const WAIT_NS_MAX: u64 = 4_000_000_000;
/// Other processes may keep the replaced files for this long after a compaction.
const RELEASE_NS: u64 = 1_000_000_000;
/// The time between two polls of a waiting write.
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
    /// The number of the last request after which a compaction has begun and finished.
    served: u64,
    /// The bytes that all compactions have freed, as any write last saw them. So only the first write that
    /// looks notices a gain. The others try again because of `released_at_ns`.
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

    /// Runs `compact`, and then marks the requests that were made before it as served.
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
    /// The sum of all its waits so far, which `WAIT_NS_MAX` limits.
    waited_ns: u64,
}

impl SpaceWait {
    /// Asks for a compaction, and waits until it has freed space. Returns whether the write should try again.
    ///
    /// The store must [wait for space](StoreState::waits_for_space), and the caller must not hold the log
    /// writer.
    pub(crate) fn wait(&mut self, state: &StoreState) -> bool {
        let clock = &state.environment.clock;
        let request = state.space_requests.add();
        while self.waited_ns < WAIT_NS_MAX && !state.lifecycle.closing.load(Ordering::Acquire) {
            let start_ns = clock.monotonic_ns();
            clock.sleep(PAUSE);
            // At least 1, so that the loop ends even if the clock stands still.
            self.waited_ns += clock.monotonic_ns().saturating_sub(start_ns).max(1);

            let [_read_bytes, _written_bytes, reclaimed_bytes] = state.counters.compacted();
            let mut progress = state.space_requests.progress();
            if progress.reclaimed_bytes != reclaimed_bytes {
                // A compaction has freed space since a write last looked.
                progress.reclaimed_bytes = reclaimed_bytes;
                progress.released_at_ns = clock.monotonic_ns() + RELEASE_NS;
                return true;
            }
            if progress.served >= request {
                // The compaction freed nothing. Another attempt helps only while other processes may still
                // release the files of an earlier compaction.
                return clock.monotonic_ns() < progress.released_at_ns;
            }
        }
        false
    }
}

/// The wait of one stream. The limit on the wait covers all writes of the stream. The default never waits.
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

    /// Lets the store compact until `bytes` fit beside its reserve, or until that frees nothing more.
    /// Otherwise a stream could take the blocks that the reserve releases for the compaction.
    pub(crate) fn until_fits(&mut self, bytes: u64) {
        let Some(state) = self.store.upgrade() else { return };
        while !state.log.reserve.has_space_for(bytes) {
            let should_retry = self.wait.wait(&state);
            if !should_retry {
                break;
            }
        }
    }

    /// Runs `step`. If it finds the disk full, waits for a compaction and runs it again, for as long as that
    /// frees space.
    pub(crate) fn repeat<T>(&mut self, mut step: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            let result = step();
            let is_full = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::DiskFull);
            if !is_full {
                return result;
            }
            let Some(state) = self.store.upgrade() else { return result };
            let should_retry = self.wait.wait(&state);
            if !should_retry {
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
