//! The commit task: it leads the groups of futures, and spins briefly after a sync before it sleeps.
//!
//! A task that awaits one durable commit after another would pay for two wakeups in each: its own, and that of
//! the commit task. On a fast disk they take as long as the sync. A short spin saves the second one.
//!
//! Invariant: a store whose commits come far apart spins after only one group in [`SKIPS_MAX`] + 1.

use std::io;
use std::sync::Arc;
use std::task::Waker;

use super::{Leader, Queue, State, lock, pause};
use crate::env::{Lane, Task};
use crate::state::wakeups::wake_all;

/// After a sync for a future, the commit task checks the queue this often before it sleeps. That is longer
/// than the wakeup of the future's task.
const LINGER_ROUNDS_MAX: usize = if cfg!(loom) { 1 } else { 64 };
const SKIPS_MAX: u32 = 64;

/// The queue's link to its commit task.
#[derive(Debug)]
pub(super) struct CommitTask {
    waker: Waker,
    /// Whether the task will check the queue again without a further wakeup.
    is_awake: bool,
}

impl<J, R> State<J, R> {
    /// The waker of the commit task, if the task sleeps. The caller must call it.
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
    /// Starts the commit task of the queue that `leader` owns. The task holds `leader` until [`Task::stop`].
    /// After that call, and after an error, futures lead themselves.
    pub(crate) fn start_task<L>(leader: &Arc<L>, queue_of: fn(&L) -> &Self) -> io::Result<Task>
    where
        L: Leader<J, R> + Send + Sync + 'static,
    {
        let mut server = Server { leader: Arc::clone(leader), queue_of, linger: Linger::default() };
        let task = Task::new(Lane::Urgent, move || {
            server.serve();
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
            pause();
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

/// The state of a commit task. Its drop detaches the task, so no future waits for a task that has ended.
struct Server<L, J, R> {
    leader: Arc<L>,
    queue_of: fn(&L) -> &Queue<J, R>,
    linger: Linger,
}

impl<L: Leader<J, R>, J, R> Server<L, J, R> {
    fn serve(&mut self) {
        (self.queue_of)(&self.leader).serve(&*self.leader, &mut self.linger);
    }
}

impl<L, J, R> Drop for Server<L, J, R> {
    fn drop(&mut self) {
        (self.queue_of)(&self.leader).stop();
    }
}

/// Exponential backoff after spins in which no job came.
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
