//! The tasks of a follower. They wake its watches, free the space of compacted segments, and replace a leader.
//!
//! While the writer is busy, a task polls the head. Then it subscribes to the directory and sleeps, so the
//! writer makes no system call for its readers.
//!
//! Invariant: the task subscribes before its last check, and does not sleep while a group is being written.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::follower::{Follower, Generation};
use super::member::Member;
use crate::env::{Clock, Lane, Subscription, Task};
use crate::error::Result;
use crate::log::directory::ownership;
use crate::log::head::{Flag, Word};
use crate::state::store_state::StoreState;

/// The pause between two polls of a busy store, with and without watches.
const WATCHED_PAUSE: Duration = Duration::from_millis(1);
const BUSY_PAUSE: Duration = Duration::from_millis(16);
/// Each poll without a change doubles the pause. When the pause reaches this length, the task sleeps.
const PAUSE_MAX: Duration = Duration::from_millis(256);
/// Opens of new generations take at most one part in this many of the time.
const RELOAD_PAUSE_FACTOR: u64 = 4;
const RETRY_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(super) struct Tasks {
    poll: Task,
    maintain: Task,
}

impl Tasks {
    /// Starts the tasks, unless the store should have no threads.
    pub(super) fn start(follower: &Arc<Follower>, member: Weak<Member>) {
        if !follower.options.environment.background {
            return;
        }
        let polled = Arc::downgrade(follower);
        let maintained = Arc::downgrade(follower);
        let mut poller = Poller {
            member,
            may_take_over: true,
            version: 0,
            expiries: 0,
            pause: Duration::ZERO,
            subscription: None,
        };
        let mut reload_at_ns = 0;
        let poll = Task::new(Lane::Urgent, move || poller.run(&*polled.upgrade()?));
        let maintain = Task::new(Lane::Bulk, move || maintain(&*maintained.upgrade()?, &mut reload_at_ns));
        follower.tasks.get_or_init(|| Self { poll, maintain }).wake();
    }

    pub(super) fn wake(&self) {
        self.poll.wake();
    }

    pub(super) fn stop(&self) {
        self.poll.stop();
        self.maintain.stop();
    }
}

struct Poller {
    member: Weak<Member>,
    may_take_over: bool,
    /// The version of the head at the last poll.
    version: u64,
    /// The number of expiries at the last poll.
    expiries: u64,
    pause: Duration,
    subscription: Option<Subscription>,
}

impl Poller {
    /// Polls the store once. Returns the time until the next poll; `None` to sleep until a notification.
    fn run(&mut self, follower: &Follower) -> Option<Duration> {
        if let Some(member) = self.member.upgrade() {
            let resigned = member.resign_if_deposed();
            let generation = follower.generation();
            if !generation.store.state.background_errors.succeeded("following a new leader", resigned) {
                return Some(Duration::from_nanos(RETRY_NS));
            }
        }
        let tasks = follower.tasks.get()?;
        let generation = follower.generation();
        let state = &generation.store.state;
        let was_subscribed = self.subscription.take().is_some();
        if generation.is_writer() {
            return None;
        }
        let pause_min = if state.wakeups.has_watches() { WATCHED_PAUSE } else { BUSY_PAUSE };
        let mut must_poll = true;
        if generation.word(Word::Version) == self.version {
            // Nothing was committed since the last poll, so back off.
            self.pause = (2 * self.pause).max(pause_min);
            // Other changes, such as a compaction, must not wake the task for each of their writes.
            if !was_subscribed && (self.pause >= PAUSE_MAX || state.wakeups.has_watches()) {
                // Without a subscription the task goes on polling.
                self.subscription = Subscription::new(&follower.flags.directory, tasks.poll.clone()).ok();
                // Pairs with the fence in `announce_group`.
                std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
            }
            let checked = self.check(follower, &generation);
            must_poll = !matches!(checked, Ok(false)) || self.subscription.is_none();
            state.background_errors.record("following the log", checked);
        }
        let version = generation.word(Word::Version);
        let current = Arc::clone(&follower.current());
        let has_changed = self.version != version;
        self.version = version;
        // The checks above may have read a stale map, which the follower has replaced now.
        if has_changed || was_subscribed || generation.word(Word::Version) != version {
            self.pause = pause_min;
            must_poll = true;
        }
        if has_changed || current.is_outdated() {
            tasks.maintain.wake();
        }
        self.pause = self.pause.min(PAUSE_MAX);
        let state = &current.store.state;
        // A suspended store needs polls, because the release of a lock causes no notification.
        let must_poll = must_poll || state.lifecycle.check_open().is_err();
        if must_poll {
            self.subscription = None;
        }
        let until_deadline = self.report_expiries(state);
        if !must_poll {
            return until_deadline;
        }
        Some(until_deadline.map_or(self.pause, |until_deadline| until_deadline.min(self.pause)))
    }

    /// Wakes the watches if keys have expired since the last poll. Returns the time until the next deadline; `None` if
    /// no key has one, or the store has no watches.
    fn report_expiries(&mut self, state: &StoreState) -> Option<Duration> {
        if !state.wakeups.has_watches() {
            return None;
        }
        let now = state.time.now();
        let deadline = state.index.next_deadline(now);
        let expiries = state.expiries_before() + state.index.expiry_log_end();
        if self.expiries != expiries {
            self.expiries = expiries;
            state.wakeups.notify();
        }
        deadline.map(|at| Duration::from_nanos(at.0.saturating_sub(now.0)))
    }

    /// Examines a store without new commits. Returns whether it may change without a notification.
    fn check(&mut self, follower: &Follower, generation: &Generation) -> Result<bool> {
        if follower.is_writer_starting()?
            || (generation.word(Word::Writing) != 0 && follower.flags.is_raised(Flag::Publishing)?)
        {
            return Ok(true);
        }
        follower.check_catalog(generation)?;
        if self.may_take_over
            && let Some(member) = self.member.upgrade()
            && !follower.flags.has_leader(generation.word(Word::Epoch))?
            // In a shared folder, a takeover would stop the writer on the other side.
            && ownership::is_local(&*follower.options.environment.disk, &follower.dir)?
        {
            // A failed takeover changes files, and would wake this task again and again. So only writes repeat it.
            if let Err(error) = member.take_over() {
                self.may_take_over = false;
                return Err(error);
            }
        }
        Ok(false)
    }
}

/// Opens the next generation if one is due, and merges the runs of the index.
fn maintain(follower: &Follower, reload_at_ns: &mut u64) -> Option<Duration> {
    let generation = follower.generation();
    if generation.is_writer() {
        return None;
    }
    let begun_ns = follower.clock.monotonic_ns();
    let is_outdated = generation.is_outdated();
    if is_outdated && begun_ns >= *reload_at_ns {
        let retry_ns = if follower.reload_outdated() { 0 } else { RETRY_NS };
        let took_ns = follower.clock.monotonic_ns() - begun_ns;
        *reload_at_ns = begun_ns + RELOAD_PAUSE_FACTOR * took_ns + retry_ns;
        return Some(Duration::ZERO);
    }
    let state = &generation.store.state;
    // Otherwise the first commit after a takeover would wait for this. Every later call reports a failure.
    if follower.options.shared {
        state.verify_checkpoint().ok()?;
    }
    if state.index.maintain(state.view(), Duration::ZERO) {
        return Some(Duration::ZERO);
    }
    is_outdated.then(|| Duration::from_nanos(*reload_at_ns - begun_ns))
}
