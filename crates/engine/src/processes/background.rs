//! The two background tasks of a follower.
//!
//! Each read catches up with the log by itself. These tasks do the work that no read does:
//!
//! - The *poll task* applies new commits, which wakes the watches. In a shared store, it also takes over when
//!   the leader has ended.
//! - The *maintenance task* merges the runs of the index. After a compaction, it opens the next generation,
//!   so that the space of the compacted segments is freed.
//!
//! While the writer is busy, the poll task polls the head file. The pauses grow while nothing changes. At
//! last the task subscribes to changes of the directory and sleeps. So the writer makes no system call for
//! its readers.
//!
//! A futex would cost the writer a system call for each commit, because a reader without the right to write cannot
//! announce that it waits.
//!
//! Invariant: the poll task subscribes before its last check, and does not sleep while the writer is writing
//! a group of commits.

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
/// Each poll without a change doubles the pause. When the pause reaches this length, the task sleeps. With
/// watches, it tries to sleep after the first such poll.
const PAUSE_MAX: Duration = Duration::from_millis(256);
/// Opens of new generations take at most one part in this many of the time.
const RELOAD_PAUSE_FACTOR: u64 = 4;
/// The pause after a failure to open a new generation.
const RETRY_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(crate) struct Tasks {
    poll: Task,
    maintain: Task,
}

impl Tasks {
    /// Starts the tasks, unless the store should have no threads. `member` is the writing half of a shared
    /// store. A read-only store passes an empty `Weak`.
    pub(crate) fn start(follower: &Arc<Follower>, member: Weak<Member>) {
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

    /// Wakes the poll task.
    pub(crate) fn wake(&self) {
        self.poll.wake();
    }

    pub(super) fn stop(&self) {
        self.poll.stop();
        self.maintain.stop();
    }
}

/// The state of the poll task.
struct Poller {
    member: Weak<Member>,
    /// Cleared after a failed takeover.
    may_take_over: bool,
    /// The version of the head file at the last poll. Each published group of commits changes it.
    version: u64,
    /// The number of expiries at the last poll.
    expiries: u64,
    /// The present pause between two polls.
    pause: Duration,
    /// Wakes the task at the next change in the directory.
    subscription: Option<Subscription>,
}

impl Poller {
    /// Polls the store once. Returns the time until the next poll; `None` to sleep until a notification.
    fn run(&mut self, follower: &Follower) -> Option<Duration> {
        // A leader that another member has replaced must become a reader first.
        if let Some(member) = self.member.upgrade() {
            let resigned = member.resign_if_deposed();
            let generation = follower.generation();
            if !generation.store.state.background_errors.succeeded("following a new leader", resigned) {
                return Some(Duration::from_nanos(RETRY_NS));
            }
        }
        let tasks = follower.tasks.get()?;
        let generation = follower.generation();
        // Each run ends the last subscription.
        let was_subscribed = self.subscription.take().is_some();
        // A leader has nothing to follow. Its hook wakes this task when it is deposed.
        if generation.is_writer() {
            return None;
        }

        // 1. If nothing was committed since the last poll, back off and prepare to sleep.
        let state = &generation.store.state;
        let pause_min = if state.wakeups.has_watches() { WATCHED_PAUSE } else { BUSY_PAUSE };
        // The task may sleep only if it subscribes in this run, and then finds that nothing is happening.
        // Every other case sets `must_poll`, and the task runs again after `pause`.
        let mut must_poll = true;
        if generation.word(Word::Version) == self.version {
            self.pause = (2 * self.pause).max(pause_min);
            // After a wakeup, the task polls before it subscribes again. Otherwise a compaction would wake it
            // for each of its writes.
            if !was_subscribed && (self.pause >= PAUSE_MAX || state.wakeups.has_watches()) {
                self.subscribe(follower, &tasks.poll);
            }
            let may_change_silently = self.check(follower, &generation);
            must_poll = !matches!(may_change_silently, Ok(false)) || self.subscription.is_none();
            state.background_errors.record("following the log", may_change_silently);
        }

        // 2. Catch up with the log. `current` does that, and may open a new generation.
        let version = generation.word(Word::Version);
        let current = Arc::clone(&follower.current());
        let has_changed = self.version != version;
        self.version = version;
        // The version is read again, because the checks above may have read a stale map of the head file,
        // which `current` has replaced.
        if has_changed || was_subscribed || generation.word(Word::Version) != version {
            self.pause = pause_min;
            must_poll = true;
        }
        if has_changed || current.is_outdated() {
            tasks.maintain.wake();
        }

        // 3. Decide when to run next.
        self.pause = self.pause.min(PAUSE_MAX);
        let current_state = &current.store.state;
        // A store with suspended reads needs polls, because the release of a lock causes no notification.
        let must_poll = must_poll || current_state.lifecycle.check_open().is_err();
        if must_poll {
            self.subscription = None;
        }
        let until_deadline = self.report_expiries(current_state);
        if !must_poll {
            return until_deadline;
        }
        Some(until_deadline.map_or(self.pause, |until_deadline| until_deadline.min(self.pause)))
    }

    /// Lets the next change in the directory wake `poll_task`. If that fails, the task goes on polling.
    fn subscribe(&mut self, follower: &Follower, poll_task: &Task) {
        self.subscription = Subscription::new(&follower.flags.directory, poll_task.clone()).ok();
        // Pairs with the writer's fence in `announce_group`: this task either sees `Word::Writing` in its
        // next check, or gets the event of the write.
        std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
    }

    /// Wakes the watches if keys have expired since the last poll. Returns the time until the next deadline;
    /// `None` if no key has a deadline, or the store has no watches.
    fn report_expiries(&mut self, state: &StoreState) -> Option<Duration> {
        if !state.wakeups.has_watches() {
            return None;
        }
        let now = state.time.now();
        // This call also logs the keys that have expired by now.
        let deadline = state.index.next_deadline(now);
        let expiries = state.expiries_before() + state.index.expiry_log_end();
        if self.expiries != expiries {
            self.expiries = expiries;
            state.wakeups.notify();
        }
        deadline.map(|at| Duration::from_nanos(at.0.saturating_sub(now.0)))
    }

    /// Examines a store without new commits, and takes over if a shared store has no leader. Returns `true`
    /// while a writer is starting or is writing a group. That writer may next change only the mapped head,
    /// which causes no notification, so the task must go on polling.
    fn check(&mut self, follower: &Follower, generation: &Generation) -> Result<bool> {
        if follower.is_writer_starting()? {
            return Ok(true);
        }
        // A killed writer may leave the word set, but its flag ends with its process.
        let is_writing_group =
            generation.word(Word::Writing) != 0 && follower.flags.is_raised(Flag::Publishing)?;
        if is_writing_group {
            return Ok(true);
        }
        follower.check_catalog(generation)?;
        self.take_over_if_leaderless(follower, generation)?;
        Ok(false)
    }

    fn take_over_if_leaderless(&mut self, follower: &Follower, generation: &Generation) -> Result<()> {
        if !self.may_take_over {
            return Ok(());
        }
        let Some(member) = self.member.upgrade() else { return Ok(()) };
        if follower.flags.has_leader(generation.word(Word::Epoch))? {
            return Ok(());
        }
        // In a folder that a host shares with a container, a takeover would stop the writer on the other
        // side.
        if !ownership::is_local(&*follower.options.environment.disk, &follower.dir)? {
            return Ok(());
        }
        let taken_over = member.take_over();
        if taken_over.is_err() {
            // A failed takeover changes files, and would wake this task again and again. So from now on only
            // a write of this process attempts a takeover.
            self.may_take_over = false;
        }
        taken_over
    }
}

/// One run of the maintenance task: opens the next generation if one is due, or else merges runs of the
/// index. `reload_at_ns` is the earliest time for the next such open. Returns the time until the next run;
/// `None` to sleep until the poll task wakes this one.
fn maintain(follower: &Follower, reload_at_ns: &mut u64) -> Option<Duration> {
    let generation = follower.generation();
    if generation.is_writer() {
        return None;
    }
    let begun_ns = follower.clock.monotonic_ns();
    let is_outdated = generation.is_outdated();
    if is_outdated && begun_ns >= *reload_at_ns {
        let is_reloaded = follower.reload_outdated();
        let retry_ns = if is_reloaded { 0 } else { RETRY_NS };
        let took_ns = follower.clock.monotonic_ns() - begun_ns;
        *reload_at_ns = begun_ns + RELOAD_PAUSE_FACTOR * took_ns + retry_ns;
        return Some(Duration::ZERO);
    }
    let state = &generation.store.state;
    // The checkpoint is verified ahead of time, or the first commits after a takeover would wait for that. The
    // error can be dropped, because every later call of the store reports it.
    if follower.options.shared {
        state.verify_checkpoint().ok()?;
    }
    let idle_time = Duration::ZERO;
    let has_more_merges = state.index.maintain(state.view(), idle_time);
    if has_more_merges {
        return Some(Duration::ZERO);
    }
    is_outdated.then(|| Duration::from_nanos(*reload_at_ns - begun_ns))
}
