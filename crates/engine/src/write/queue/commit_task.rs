//! The commit task: a background task that leads the groups of futures, so that a poll never waits for a
//! sync.
//!
//! 1. [`Queue::start_task`] creates the task and attaches it to its queue.
//! 2. When the job of a future needs a leader, the queue wakes the task, which calls [`Queue::serve`].
//! 3. After a sync for a future, the task *lingers*: it spins briefly for the next job before it sleeps.
//!
//! A caller that awaits one durable commit after another would pay for two wakeups in each: its own, and that
//! of the commit task. On a fast disk they take as long as the sync. Lingering saves the second wakeup.
//!
//! Invariant: a store whose commits come far apart spins after only one group in [`SKIPS_MAX`] + 1.

use std::io;
use std::sync::Arc;
use std::task::Waker;

use super::{Leader, Queue, State, lock, spin_briefly};
use crate::env::{Lane, Task};
use crate::state::wakeups::wake_all;

/// A lingering task checks the queue this often before it sleeps. That takes longer than the wakeup of the
/// caller.
const LINGER_ROUNDS_MAX: usize = if cfg!(loom) { 1 } else { 64 };
/// The most groups in a row after which the task does not linger, because its earlier spins were in vain.
const SKIPS_MAX: u32 = 64;

/// The queue's link to its commit task.
#[derive(Debug)]
pub(super) struct CommitTask {
    waker: Waker,
    /// Whether the task will check the queue again without a further wakeup.
    is_awake: bool,
}

impl<J, R> State<J, R> {
    /// The waker of the commit task, if the task sleeps. The task counts as awake from here on, so the caller
    /// must call the waker.
    pub(super) fn commit_task_to_wake(&mut self) -> Option<Waker> {
        let task = self.commit_task.as_mut()?;
        if task.is_awake {
            return None;
        }
        task.is_awake = true;
        Some(task.waker.clone())
    }
}

impl<J: 'static, R: 'static> Queue<J, R> {
    /// Starts the commit task of the queue that `queue_of` finds in `leader`. The task holds `leader` until
    /// [`Task::stop`]. After that call, and if the start fails, futures lead in their polls.
    pub(crate) fn start_task<L>(leader: &Arc<L>, queue_of: fn(&L) -> &Self) -> io::Result<Task>
    where
        L: Leader<J, R> + Send + Sync + 'static,
    {
        let mut server = Server { leader: Arc::clone(leader), queue_of, linger: Linger::default() };
        let task = Task::new(Lane::Urgent, move || {
            server.serve();
            // The task sets no timer. It runs again only when the queue wakes it.
            None
        });
        task.reserve_threads()?;
        queue_of(leader).attach(task.waker());
        Ok(task)
    }
}

impl<J, R> Queue<J, R> {
    /// Registers a commit task, which must call [`Queue::serve`] after each call of `waker`.
    pub(super) fn attach(&self, waker: Waker) {
        self.set_commit_task(Some(CommitTask { waker, is_awake: false }));
    }

    /// Leads groups until the queue is empty or has another leader.
    pub(super) fn serve(&self, leader: &dyn Leader<J, R>, linger: &mut Linger) {
        let mut state = lock(&self.state);
        while !state.waiting.is_empty() && state.may_lead() {
            let syncs_for_future =
                state.callers().any(|caller| caller.waits_for_disk && !caller.is_blocking());
            state = self.lead_group(state, leader);
            if syncs_for_future && state.waiting.is_empty() {
                drop(state);
                linger.after_group(|| self.spin_for_job());
                state = lock(&self.state);
            }
        }
        if let Some(task) = &mut state.commit_task {
            task.is_awake = false;
        }
    }

    /// Spins until a job waits, for a limited time. Returns whether one came.
    fn spin_for_job(&self) -> bool {
        for _ in 0..LINGER_ROUNDS_MAX {
            spin_briefly();
            if !lock(&self.state).waiting.is_empty() {
                return true;
            }
        }
        false
    }

    /// Detaches the commit task without waiting for it. From then on, waiting futures lead themselves.
    pub(crate) fn stop(&self) {
        self.set_commit_task(None);
    }

    /// Attaches or detaches the task. Futures may have to lead after the change, so it wakes those that wait
    /// for space, and notifies the next leader.
    fn set_commit_task(&self, task: Option<CommitTask>) {
        let mut state = lock(&self.state);
        let replaced = std::mem::replace(&mut state.commit_task, task);
        let mut wakers = state.take_space_waiters();
        self.notify_next_leader(&mut state, &mut wakers);
        drop(state);
        drop(replaced);
        wake_all(wakers);
    }
}

/// The state of a commit task. Dropping it detaches the task from the queue, so no future waits for a task
/// that has ended.
struct Server<L, J, R> {
    leader: Arc<L>,
    queue_of: fn(&L) -> &Queue<J, R>,
    linger: Linger,
}

impl<L: Leader<J, R>, J, R> Server<L, J, R> {
    fn serve(&mut self) {
        let queue = (self.queue_of)(&self.leader);
        queue.serve(&*self.leader, &mut self.linger);
    }
}

impl<L, J, R> Drop for Server<L, J, R> {
    fn drop(&mut self) {
        (self.queue_of)(&self.leader).stop();
    }
}

/// Decides after which groups the task spins. After each spin in which no job came, it skips twice as many
/// groups: 1, 2, 4 and so on, up to [`SKIPS_MAX`]. A successful spin ends the skipping.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// The number of groups to skip after the last failed spin.
    skips: u32,
    /// How many groups are still to be skipped.
    skips_left: u32,
}

impl Linger {
    /// Calls `spin`, unless recent spins have failed. `spin` returns whether a job came.
    fn after_group(&mut self, spin: impl FnOnce() -> bool) {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return;
        }
        let has_job_come = spin();
        self.skips = if has_job_come { 0 } else { (2 * self.skips).clamp(1, SKIPS_MAX) };
        self.skips_left = self.skips;
    }
}

#[cfg(test)]
mod tests {
    use super::Linger;

    #[test]
    fn spins_become_rare_while_they_fail_and_constant_once_they_succeed() {
        let mut linger = Linger::default();
        let mut spins_in = |groups: usize, does_job_come: fn() -> bool| {
            let mut spins = 0;
            for _ in 0..groups {
                linger.after_group(|| {
                    spins += 1;
                    does_job_come()
                });
            }
            spins
        };
        let no_job_comes = || false;
        let a_job_comes = || true;
        // The pauses between spins double up to 64 groups. That makes six spins, and then one in 65 groups.
        assert!(spins_in(1_000, no_job_comes) < 25);
        // The last pause has at most 64 groups left. After it, the task spins after every group.
        assert!(spins_in(1_000, a_job_comes) >= 1_000 - 64);
    }
}
