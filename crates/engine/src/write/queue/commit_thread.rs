//! The commit thread: it leads the groups of futures, and spins briefly after a sync before it sleeps.
//!
//! A task that awaits one durable commit after another would pay for two wakeups in each: its own, and that of
//! the commit thread. On a fast disk they take as long as the sync. A short spin saves the second one.
//!
//! Invariant: a store whose commits come far apart spins after only one group in [`SKIPS_MAX`] + 1.

use super::{Leader, Queue, lock, pause};
use crate::state::wakeups::wake_all;

/// After a sync for a future, the commit thread checks the queue this often before it sleeps. That is longer
/// than the wakeup of the future's task.
const LINGER_ROUNDS_MAX: usize = if cfg!(loom) { 1 } else { 64 };
const SKIPS_MAX: u32 = 64;

impl<J, R> Queue<J, R> {
    /// Serves futures until [`Queue::stop`]. This is the main loop of the commit thread.
    pub(crate) fn serve(&self, leader: &dyn Leader<J, R>) {
        let _guard = ServeGuard { queue: self };
        let mut state = lock(&self.state);
        state.has_commit_thread = true;
        let mut linger = Linger::default();
        loop {
            if !state.waiting.is_empty() && state.may_lead() {
                let syncs_for_future =
                    state.waiting.iter().any(|ticket| ticket.waits_for_disk && !ticket.blocking);
                state = self.lead_group(state, leader);
                if syncs_for_future && state.waiting.is_empty() {
                    drop(state);
                    linger.after_group(|| self.spin_for_job());
                    state = lock(&self.state);
                }
            } else if state.stopping {
                return;
            } else {
                state = self.thread.wait(state);
            }
        }
    }

    /// Spins until a job waits, for a limited time. Returns whether one came.
    fn spin_for_job(&self) -> bool {
        (0..LINGER_ROUNDS_MAX).any(|_| {
            pause();
            !lock(&self.state).waiting.is_empty()
        })
    }

    /// Registers a commit thread, so that no future leads before the thread has started.
    pub(crate) fn expect_thread(&self) {
        lock(&self.state).has_commit_thread = true;
    }

    /// Ends [`Queue::serve`] once the queue is empty.
    pub(crate) fn stop(&self) {
        lock(&self.state).stopping = true;
        self.thread.notify_all();
    }
}

/// Ends the service of the commit thread. From then on, waiting futures lead themselves.
struct ServeGuard<'a, J, R> {
    queue: &'a Queue<J, R>,
}

impl<J, R> Drop for ServeGuard<'_, J, R> {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.has_commit_thread = false;
        let mut wakers = state.take_space_waiters();
        self.queue.notify_next_leader(&state, &mut wakers);
        drop(state);
        wake_all(wakers);
    }
}

/// Exponential backoff after spins in which no job came.
#[derive(Debug, Default)]
struct Linger {
    /// The number of groups to skip after the last failed spin, and how many of them remain.
    skips: u32,
    skips_left: u32,
}

impl Linger {
    /// Calls `spin`, unless recent spins have failed. `spin` returns whether a job came.
    fn after_group(&mut self, spin: impl FnOnce() -> bool) {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return;
        }
        self.skips = if spin() { 0 } else { (2 * self.skips).clamp(1, SKIPS_MAX) };
        self.skips_left = self.skips;
    }
}

#[cfg(test)]
mod tests {
    use super::Linger;

    #[test]
    fn spins_become_rare_while_they_fail_and_constant_once_they_succeed() {
        let mut linger = Linger::default();
        let mut spins_in = |groups: usize, does_job_come: bool| {
            let mut spins = 0;
            for _ in 0..groups {
                linger.after_group(|| {
                    spins += 1;
                    does_job_come
                });
            }
            spins
        };
        assert!(spins_in(1_000, false) < 25);
        assert!(spins_in(1_000, true) >= 1_000 - 64);
    }
}
