//! Limits the speed of long maintenance work, reports its progress, and stops it on request.
//!
//! A task such as a compaction calls `RateLimiter::step` after each small piece of work. After every 16 KiB
//! of work, the limiter does three things:
//!
//! 1. It reports the progress, if the caller has given a callback. The callback may cancel the work.
//! 2. It fails if the store is being closed.
//! 3. It pauses if the current *slice*, the work since the last pause, has lasted at least 2 ms. The pause is
//!    as long as the slice, so the task uses about half a processor at most.
//!
//! Work for which a caller waits never pauses. A compaction also skips the pauses if garbage accumulates too
//! fast.
//!
//! Invariant: during a pause, the thread holds no lock except the compaction lock.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};
use crate::progress::{OnProgress, Wait};
use crate::state::store_state::StoreState;

/// The least length of a slice in nanoseconds.
const SLICE_NS: u64 = 2_000_000;
/// The longest pause. A longer slice has mostly waited for the disk, and has used little processor time.
const PAUSE_NS_MAX: u64 = 250_000_000;
/// The clock is read after this many bytes of work, about ten times per slice.
const CLOCK_READ_BYTES: u64 = 16 << 10;

pub(crate) struct RateLimiter<'a> {
    state: &'a StoreState,
    /// Sleeps for a pause, and returns `false` if the task must stop. `None` if the limiter never pauses.
    wait: Option<&'a Wait<'a>>,
    /// Receives the progress, and can cancel the work.
    progress: Option<RefCell<&'a mut OnProgress<'a>>>,
    skips_pauses: Cell<bool>,
    /// The monotonic time at which the current slice began.
    slice_start_ns: Cell<u64>,
    /// Bytes of work since the clock was last read.
    unchecked_bytes: Cell<u64>,
}

impl fmt::Debug for RateLimiter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter").field("waits", &self.wait.is_some()).finish_non_exhaustive()
    }
}

impl<'a> RateLimiter<'a> {
    /// A limiter that pauses with `wait`, or never if that is `None`.
    pub(crate) fn new(state: &'a StoreState, wait: Option<&'a Wait<'a>>) -> Self {
        let slice_start_ns = Cell::new(state.environment.clock.monotonic_ns());
        Self {
            state,
            wait,
            progress: None,
            skips_pauses: Cell::new(false),
            slice_start_ns,
            unchecked_bytes: Cell::new(0),
        }
    }

    /// A limiter that reports progress and never pauses, for a caller that waits for the result.
    pub(crate) fn with_progress(state: &'a StoreState, progress: &'a mut OnProgress<'a>) -> Self {
        Self { progress: Some(RefCell::new(progress)), ..Self::new(state, None) }
    }

    /// Whether the limiter was made without pauses, as it is for work for which a caller waits.
    pub(super) fn never_pauses(&self) -> bool {
        self.wait.is_none()
    }

    pub(super) fn set_skips_pauses(&self, skips_pauses: bool) {
        self.skips_pauses.set(skips_pauses);
    }

    /// Counts `bytes` of work, and pauses if the slice is over. Call this often, with no lock but the
    /// compaction lock.
    ///
    /// # Errors
    ///
    /// When the store is being closed, or the progress callback stops the work.
    pub(super) fn step(&self, bytes: u64) -> Result<()> {
        let is_check_due = self.count_work(bytes);
        if is_check_due { self.check_cancelled() } else { Ok(()) }
    }

    /// Reports the progress and pauses if that is due. Fails if the work must stop.
    pub(super) fn check_cancelled(&self) -> Result<()> {
        if let Some(on_progress) = &self.progress {
            let answer = (on_progress.borrow_mut())(self.state.counters.compaction_progress());
            if answer.is_break() {
                return Err(Error::new(
                    ErrorKind::Cancelled,
                    "the compaction was cancelled; nothing has changed",
                ));
            }
        }
        if self.state.lifecycle.closing.load(Ordering::Acquire) {
            return Err(self.state.lifecycle.closed_error());
        }
        let continues = self.pause_if_due();
        if continues { Ok(()) } else { Err(self.state.lifecycle.closed_error()) }
    }

    /// Counts `bytes` of work that can no longer be stopped, and pauses if the slice is over. While the store
    /// is being closed, the work goes on without pauses.
    pub(super) fn step_uncancellable(&self, bytes: u64) {
        let is_check_due = self.count_work(bytes);
        if is_check_due && !self.state.lifecycle.closing.load(Ordering::Acquire) {
            self.pause_if_due();
        }
    }

    /// Counts `bytes` of work, and returns whether it is time to read the clock.
    fn count_work(&self, bytes: u64) -> bool {
        let unchecked = self.unchecked_bytes.get() + bytes;
        let is_check_due = unchecked >= CLOCK_READ_BYTES;
        self.unchecked_bytes.set(if is_check_due { 0 } else { unchecked });
        is_check_due
    }

    /// If the slice is over, waits as long as it has lasted, and begins the next slice. Returns `false` if
    /// the task must stop.
    fn pause_if_due(&self) -> bool {
        let Some(wait) = self.wait else { return true };
        let clock = &self.state.environment.clock;
        let worked_ns = clock.monotonic_ns().saturating_sub(self.slice_start_ns.get());
        if worked_ns < SLICE_NS {
            return true;
        }
        let pause = Duration::from_nanos(worked_ns.min(PAUSE_NS_MAX));
        let continues = if self.skips_pauses.get() { true } else { wait(pause) };
        self.slice_start_ns.set(clock.monotonic_ns());
        continues
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;
    use std::time::Duration;

    use super::{CLOCK_READ_BYTES, RateLimiter};
    use crate::Options;
    use crate::env::Environment;
    use crate::env::sim::SimClock;

    #[test]
    fn a_pause_is_as_long_as_its_slice_unless_that_was_very_long() {
        let clock = Arc::new(SimClock::new(0));
        let environment = Environment { clock: clock.clone(), background: false, ..Environment::real() };
        let store = Options::new().environment(environment).open_in_memory().unwrap();
        let pauses = RefCell::new(Vec::new());
        let wait = |time: Duration| {
            pauses.borrow_mut().push(time.as_millis());
            true
        };
        let limiter = RateLimiter::new(&store.locked().state, Some(&wait));

        // After 1 ms the slice is not over. After 2 ms more, it has lasted 3 ms. The next slice lasts 12 s,
        // and gets only the longest pause, 250 ms.
        for millis in [1, 2, 12_000] {
            clock.advance(millis * 1_000_000);
            limiter.step(CLOCK_READ_BYTES).unwrap();
        }
        assert_eq!(*pauses.borrow(), [3, 250]);
    }
}
