//! The commit queue: it holds waiting callers, chooses their leader, and wakes them.
//!
//! 1. A caller adds its job and gets a [`Ticket`], in which its result will arrive. A thread calls
//!    [`Queue::run`] and blocks. A future calls [`Queue::offer`], and then [`Queue::poll`]. If the queue is
//!    full, the caller first waits for space.
//! 2. If nobody leads, a waiting thread becomes the leader. It takes the first jobs as a group, and executes
//!    them through the trait [`Leader`], without the lock of the queue. A background task, the *commit task*,
//!    leads for futures. Without that task, a future leads in its poll.
//! 3. The leader fills the tickets, steps down, notifies the next leader, and wakes the callers of its group.
//!
//! [`Queue::try_run`] skips all this for a quick job in an idle queue. [`Queue::exclusive`] gives the
//! leadership to maintenance, between two groups. A leader that must wait for maintenance, as on a full disk,
//! lends it the leadership in the middle of a group, with `Queue::pause`.
//!
//! The trait `Leader` is the code that executes jobs, and every caller passes it in. *The leader* in the
//! comments is the thread that runs this code at the moment. Each kind of waiter sleeps in its own place:
//!
//! | waits for | a thread sleeps on | a future leaves its waker in |
//! | --- | --- | --- |
//! | space in the queue | `changed` | `space_waiters` |
//! | its result, or its time to lead | `turn` of its ticket | `slot` of its ticket |
//! | the leadership in `exclusive`, or the end of `close` | `changed` | |
//!
//! Invariants, which `queue/tests.rs` checks with Loom:
//! - There is at most one leader at a time.
//! - Every admitted ticket gets exactly one result, even if the leader panics.
//! - If the queue is not empty, and nobody leads or pauses, a waiter has been notified to lead, so no wakeup
//!   is lost.
//! - Nothing ever waits for one particular future, because a future may be dropped, or never be polled again,
//!   at any moment.
//!
//! The mutex of the queue is held only for moments, never during a write or a sync, so threads of an
//! asynchronous runtime may lock it. The leader wakes callers outside that lock; wakeups under it would halve
//! the durable puts of eight threads. Wakers are called, and wakers and jobs are dropped, without a lock and
//! not by a leader. Foreign code in them may poll again at once, or drop the last handle of the store and so
//! close it.

mod commit_task;
mod condvar;
mod group;

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll, Waker};

use self::commit_task::CommitTask;
use self::condvar::CountedCondvar;
pub(crate) use self::group::Ticket;
use self::group::{Caller, CallerKind, Spares};
use crate::env::sync::{Arc, Mutex, MutexGuard, spin, yield_now};
use crate::state::lifecycle::panic_message;
use crate::state::wakeups::wake_all;

/// A leader stops waiting for further callers after this many yields without a new job. Each yield delays the
/// whole group.
const IDLE_YIELDS_MAX: usize = 2;

/// A caller that needs no sync checks the queue this often before it sleeps, with a pause of a few
/// microseconds. A short commit takes less time than a wakeup.
const SPIN_ROUNDS_MAX: usize = if cfg!(loom) { 2 } else { 12 };
const SPINS_PER_ROUND: usize = if cfg!(loom) { 0 } else { 96 };

/// Executes groups of jobs `J` and returns a result `R` for each job.
pub(crate) trait Leader<J, R> {
    /// Executes a group. Adds one result per job to the empty `results`, in their order.
    fn lead(&self, jobs: &[J], results: &mut Vec<R>);

    /// Executes one job, if that is quick and waits for no disk. Otherwise changes nothing, and leaves `result` empty.
    /// A returned result would be copied several times.
    fn try_lead(&self, _job: &J, _result: &mut Option<R>) {}

    /// Whether [`Leader::try_lead`] is likely to execute this job.
    fn is_quick(&self, _job: &J) -> bool {
        false
    }

    /// Drops an executed job. The thread no longer leads.
    fn discard(&self, _job: J) {}

    /// Called when the callers have their results and the next group may begin.
    fn group_finished(&self) {}

    /// Whether this job needs a sync. If so, it pays to wait a moment for more jobs that share the sync.
    fn waits_for_disk(&self, _job: &J) -> bool {
        false
    }

    /// The result for every job of a group whose [`Leader::lead`] panicked with `message`. Called before
    /// anybody else leads.
    fn panicked(&self, message: &str) -> R;
}

/// A queue of jobs `J` with results `R`.
#[derive(Debug)]
pub(crate) struct Queue<J, R> {
    state: Mutex<State<J, R>>,
    /// Wakes callers that wait for space, and maintenance that waits for the leadership.
    changed: CountedCondvar,
    /// The queue is full when its jobs have this many bytes.
    bytes_max: u64,
}

#[derive(Debug)]
struct State<J, R> {
    waiting: VecDeque<(J, Caller<R>)>,
    /// Bytes of the jobs that are waiting or being executed.
    bytes: u64,
    /// Whether a thread leads a group, runs a quick job, or works in [`Queue::exclusive`].
    is_led: bool,
    /// Whether the leader of a group is in [`Queue::pause`]. No other group may begin then.
    is_paused: bool,
    /// The recent number of blocking callers: those in the last group, and those that came while it was
    /// executed. `wait_for_callers` waits for this many jobs.
    expected_callers: usize,
    /// The number of waiting callers of [`Queue::exclusive`]. They go first.
    exclusive_waiters: usize,
    closed: bool,
    /// The background task that leads for futures, if the queue has one.
    commit_task: Option<CommitTask>,
    /// Wakers of futures that wait for space, by their ids. All are woken together, so a dropped future
    /// cannot keep the wakeup from another one.
    space_waiters: BTreeMap<u64, Waker>,
    next_waiter_id: u64,
    /// Tickets and groups for reuse.
    spares: Spares<J, R>,
}

/// The queue accepts no more jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Closed;

/// Identifies a future that waits for space in the queue. [`Queue::cancel_wait`] releases it.
#[derive(Debug)]
pub(crate) struct WaiterId(u64);

/// The result of offering a job from a future.
#[derive(Debug)]
pub(crate) enum Offered<J, R> {
    /// The job is in the queue.
    Queued(Arc<Ticket<R>>),
    /// The queue is full. The waker is called when it has space. Returns the job.
    Full(J, WaiterId),
}

/// Spins for a few microseconds.
fn spin_briefly() {
    for () in std::iter::repeat_n((), SPINS_PER_ROUND) {
        spin();
    }
}

#[cfg_attr(optimized, inline(always))]
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl<J, R> Queue<J, R> {
    /// An empty queue that admits jobs until `bytes_max` bytes wait.
    pub(crate) fn new(bytes_max: u64) -> Self {
        let state = State {
            waiting: VecDeque::new(),
            bytes: 0,
            is_led: false,
            is_paused: false,
            expected_callers: 0,
            exclusive_waiters: 0,
            closed: false,
            commit_task: None,
            space_waiters: BTreeMap::new(),
            next_waiter_id: 0,
            spares: Spares::new(),
        };
        Self { state: Mutex::new(state), changed: CountedCondvar::new(), bytes_max }
    }

    /// Whether a job waits or runs.
    pub(crate) fn has_jobs(&self) -> bool {
        lock(&self.state).has_jobs()
    }

    /// Runs a quick job on the calling thread if the queue is idle. Otherwise gives the job back as the
    /// error. Never waits, so a future may call it.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn try_run(&self, job: J, leader: &dyn Leader<J, R>) -> Result<R, J> {
        if !leader.is_quick(&job) {
            std::hint::cold_path();
            return Err(job);
        }
        let mut state = lock(&self.state);
        let is_idle = state.may_lead() && state.waiting.is_empty();
        if state.closed || !is_idle {
            std::hint::cold_path();
            return Err(job);
        }
        state.is_led = true;
        drop(state);
        let mut result = None;
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| leader.try_lead(&job, &mut result))) {
            result = Some(leader.panicked(panic_message(&*panic)));
        }
        let mut state = lock(&self.state);
        if state.waiting.is_empty() {
            // No job needs a leader, so there are no wakers to call.
            state.is_led = false;
            self.changed.notify_all();
            drop(state);
        } else {
            std::hint::cold_path();
            self.step_down(state, &mut Vec::new());
        }
        if result.is_none() {
            std::hint::cold_path();
            return Err(job);
        }
        leader.group_finished();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| leader.discard(job))) {
            drop(panic);
        }
        Ok(result.expect("the job was executed"))
    }

    /// Runs `job`: leads its group, or waits for the leader. `bytes` is the weight of the job towards the
    /// limits of the queue and of a group.
    pub(crate) fn run(&self, job: J, bytes: u64, leader: &dyn Leader<J, R>) -> Result<R, Closed> {
        let mut state = self.wait_for_space(leader);
        let ticket = state.admit(job, bytes, CallerKind::Thread, leader).ok_or(Closed)?;
        let (_state, result) = self.wait_for_result(state, &ticket, leader);
        Ok(result)
    }

    /// Runs the jobs of one caller in order. They are queued together, so they share a group as far as its
    /// size permits.
    pub(crate) fn run_all(
        &self,
        jobs: Vec<J>,
        bytes_of: impl Fn(&J) -> u64,
        leader: &dyn Leader<J, R>,
    ) -> Result<Vec<R>, Closed> {
        let mut state = self.wait_for_space(leader);
        let mut tickets = Vec::with_capacity(jobs.len());
        for job in jobs {
            let bytes = bytes_of(&job);
            tickets.push(state.admit(job, bytes, CallerKind::Thread, leader).ok_or(Closed)?);
        }
        let mut results = Vec::with_capacity(tickets.len());
        // The caller sleeps on one ticket at a time, in the order of the queue. So it misses no notification
        // to lead: only the first waiting job gets one, and the jobs before it have their results.
        for ticket in &tickets {
            let result;
            (state, result) = self.wait_for_result(state, ticket, leader);
            results.push(result);
        }
        Ok(results)
    }

    /// Locks the queue, and returns when it has space or is closed.
    fn wait_for_space(&self, leader: &dyn Leader<J, R>) -> MutexGuard<'_, State<J, R>> {
        let mut state = lock(&self.state);
        while !state.closed && !state.has_space(self.bytes_max) {
            // The waiting jobs may belong to futures that nobody polls. So this caller executes them if it
            // can.
            state = self.lead_or_wait(&self.changed, state, leader);
        }
        state
    }

    /// Leads or waits until the ticket of a blocking caller has its result.
    fn wait_for_result<'a>(
        &'a self,
        mut state: MutexGuard<'a, State<J, R>>,
        ticket: &Arc<Ticket<R>>,
        leader: &dyn Leader<J, R>,
    ) -> (MutexGuard<'a, State<J, R>>, R) {
        // Spinning pays only if the next group may be over soon, so the first waiting job must need no sync.
        let may_spin = state.callers().next().is_some_and(|first| !first.waits_for_disk);
        let mut spin_rounds = if may_spin { SPIN_ROUNDS_MAX } else { 0 };
        let mut was_busy = false;
        loop {
            if let Some(result) = lock(&ticket.slot).result.take() {
                state.spares.keep_ticket(ticket);
                return (state, result);
            }
            // The caller spins while another thread leads, and for one more round afterwards. If that thread
            // comes back with its next job, both jobs share a group, and the state of the writer stays in the
            // cache of one processor. The caller does not spin if several jobs wait.
            let is_busy = !state.may_lead();
            let should_spin = spin_rounds > 0 && (is_busy || was_busy) && state.waiting.len() <= 1;
            was_busy = is_busy;
            if should_spin {
                spin_rounds -= 1;
                drop(state);
                spin_briefly();
                state = lock(&self.state);
            } else {
                spin_rounds = 0;
                state = self.lead_or_wait(&ticket.turn, state, leader);
            }
        }
    }

    /// Queues the job of a future without waiting. `waiter` is the id under which the future waited for
    /// space, if it did.
    pub(crate) fn offer(
        &self,
        job: J,
        bytes: u64,
        waiter: Option<WaiterId>,
        context: &mut Context<'_>,
        leader: &dyn Leader<J, R>,
    ) -> Result<Offered<J, R>, Closed> {
        let waker = context.waker().clone();
        let mut state = lock(&self.state);
        while !state.closed && !state.has_space(self.bytes_max) {
            if !state.future_may_lead() {
                let WaiterId(id) = waiter.unwrap_or_else(|| state.new_waiter_id());
                let replaced = state.space_waiters.insert(id, waker);
                drop(state);
                drop(replaced);
                return Ok(Offered::Full(job, WaiterId(id)));
            }
            // Nobody else is there to make space, so the future executes the waiting jobs itself.
            state = self.lead_group(state, leader);
        }
        let stale_waker = waiter.and_then(|WaiterId(id)| state.space_waiters.remove(&id));
        let admitted = state.admit(job, bytes, CallerKind::Future, leader).ok_or(Closed);
        let task_waker =
            if admitted.is_ok() && state.may_lead() { state.commit_task_to_wake() } else { None };
        drop(state);
        wake_all(task_waker);
        drop(stale_waker);
        admitted.map(Offered::Queued)
    }

    /// Removes the waker of a future that no longer waits for space.
    pub(crate) fn cancel_wait(&self, WaiterId(waiter): WaiterId) {
        let waker = lock(&self.state).space_waiters.remove(&waiter);
        drop(waker);
    }

    /// Polls for the result of a future's ticket. If there is no commit task, the poll leads. After the
    /// result, the ticket may belong to another caller.
    pub(crate) fn poll(
        &self,
        ticket: &Arc<Ticket<R>>,
        context: &mut Context<'_>,
        leader: &dyn Leader<J, R>,
    ) -> Poll<R> {
        loop {
            let waker = context.waker().clone();
            let mut slot = lock(&ticket.slot);
            if let Some(result) = slot.result.take() {
                drop(slot);
                lock(&self.state).spares.keep_ticket(ticket);
                return Poll::Ready(result);
            }
            let replaced = slot.waker.replace(waker);
            drop(slot);
            drop(replaced);
            let state = lock(&self.state);
            if !state.future_may_lead() || state.waiting.is_empty() {
                return Poll::Pending;
            }
            drop(self.lead_group(state, leader));
        }
    }

    /// Waits until nobody leads, and runs `work` as the leader. The work goes before the waiting jobs.
    pub(crate) fn exclusive<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut state = lock(&self.state);
        state.exclusive_waiters += 1;
        while state.is_led {
            state = self.changed.wait(state);
        }
        state.exclusive_waiters -= 1;
        state.is_led = true;
        drop(state);
        let _step_down = StepDownGuard { queue: self };
        work()
    }

    /// Suspends the current group while `wait` runs, so that the callers of [`Queue::exclusive`] can work.
    /// Only the leader of a group may call this. No other group begins meanwhile, and the caller leads again
    /// afterwards.
    pub(crate) fn pause<T>(&self, wait: impl FnOnce() -> T) -> T {
        let mut state = lock(&self.state);
        state.is_led = false;
        state.is_paused = true;
        self.changed.notify_all();
        drop(state);
        let _resume = ResumeGuard { queue: self };
        wait()
    }

    /// Refuses new jobs from now on. Returns when the waiting ones are done.
    pub(crate) fn close(&self, leader: &dyn Leader<J, R>) {
        let mut state = lock(&self.state);
        state.closed = true;
        self.changed.notify_all();
        let wakers = state.take_space_waiters();
        drop(state);
        wake_all(wakers);
        let mut state = lock(&self.state);
        while state.has_jobs() {
            state = self.lead_or_wait(&self.changed, state, leader);
        }
    }

    /// Leads a group if possible, or else waits on `condvar`.
    fn lead_or_wait<'a>(
        &'a self,
        condvar: &CountedCondvar,
        state: MutexGuard<'a, State<J, R>>,
        leader: &dyn Leader<J, R>,
    ) -> MutexGuard<'a, State<J, R>> {
        if state.may_lead() { self.lead_group(state, leader) } else { condvar.wait(state) }
    }

    /// Takes a group, leads it and distributes the results. Never unwinds. The caller has checked `may_lead`.
    /// The lock is released in between, so the caller must check the returned state again.
    fn lead_group<'a>(
        &'a self,
        mut state: MutexGuard<'a, State<J, R>>,
        leader: &dyn Leader<J, R>,
    ) -> MutexGuard<'a, State<J, R>> {
        state.is_led = true;
        let mut state = self.wait_for_callers(state);
        let mut group = state.spares.group();
        group.fill(&mut state.waiting);
        drop(state);

        group.execute(leader);

        let mut state = lock(&self.state);
        state.bytes -= group.callers.iter().map(|caller| caller.bytes).sum::<u64>();
        state.expected_callers =
            group.callers.iter().chain(state.callers()).filter(|caller| caller.is_blocking()).count();
        group.wakers.extend(state.take_space_waiters());
        // The next leader is notified first, because the disk is idle until it begins.
        self.step_down(state, &mut group.wakers);
        // A caller checks for its result under the lock, and holds the lock until it sleeps. So this
        // notification cannot be lost. It is sent without the lock, which the woken callers need at once.
        for caller in &group.callers {
            if caller.is_blocking() {
                caller.ticket.turn.notify_one();
            }
        }
        leader.group_finished();
        group.clear(leader);
        let mut state = lock(&self.state);
        state.spares.keep_group(group);
        state
    }

    /// Lets a new leader wait a moment for the callers of the last group, so that their next jobs share its
    /// sync. The wait is shorter than the second sync that they would need otherwise.
    ///
    /// The wait ends when all expected callers have come, when no job has come for a while, or when
    /// maintenance waits. A group without a sync does not wait.
    fn wait_for_callers<'a>(&'a self, mut state: MutexGuard<'a, State<J, R>>) -> MutexGuard<'a, State<J, R>> {
        let expected_callers = state.expected_callers;
        let mut idle_yields = 0;
        while state.waiting.len() < expected_callers
            && idle_yields < IDLE_YIELDS_MAX
            && state.exclusive_waiters == 0
            && state.callers().any(|caller| caller.waits_for_disk)
        {
            let jobs_before = state.waiting.len();
            drop(state);
            yield_now();
            state = lock(&self.state);
            idle_yields = if state.waiting.len() > jobs_before { 0 } else { idle_yields + 1 };
        }
        state
    }

    /// Gives up the leadership, notifies the next leader, and calls the wakers.
    #[cfg_attr(optimized, inline(always))]
    fn step_down(&self, mut state: MutexGuard<'_, State<J, R>>, wakers: &mut Vec<Waker>) {
        state.is_led = false;
        self.notify_next_leader(&mut state, wakers);
        drop(state);
        if !wakers.is_empty() {
            wake_all(wakers.drain(..));
        }
    }

    /// Notifies the next leader, unless the queue has a leader. Threads are notified at once. Wakers are only
    /// added to `wakers`, because the caller must call them without the lock.
    #[cfg_attr(optimized, inline(always))]
    fn notify_next_leader(&self, state: &mut State<J, R>, wakers: &mut Vec<Waker>) {
        if state.is_led {
            return;
        }
        // Maintenance, and callers that close the queue or wait for space, wait on this condition variable
        // for any change of leadership.
        self.changed.notify_all();
        if state.is_paused {
            return;
        }
        let Some(next) = state.callers().next() else { return };
        if next.is_blocking() {
            next.ticket.turn.notify_one();
        } else if state.commit_task.is_some() {
            // The commit task is woken first, because the disk is idle until it begins.
            wakers.splice(..0, state.commit_task_to_wake());
        } else {
            // The first future may have been dropped or may never be polled again, so all are woken, and the
            // first to come leads.
            for Caller { ticket, .. } in state.callers() {
                ticket.turn.notify_one();
                wakers.extend(lock(&ticket.slot).waker.take());
            }
        }
    }
}

impl<J, R> State<J, R> {
    /// Whether the queue has any space left. It then admits a job of any length. So short jobs cannot
    /// overtake a long one for ever, and a job that exceeds the limit is admitted eventually.
    fn has_space(&self, bytes_max: u64) -> bool {
        self.bytes == 0 || self.bytes < bytes_max
    }

    /// Whether a new group may begin now.
    fn may_lead(&self) -> bool {
        !self.is_led && self.exclusive_waiters == 0 && !self.is_paused
    }

    /// Whether a future may lead in its poll. It leaves that to the commit task, if there is one.
    fn future_may_lead(&self) -> bool {
        self.commit_task.is_none() && self.may_lead()
    }

    fn has_jobs(&self) -> bool {
        self.is_led || self.is_paused || !self.waiting.is_empty()
    }

    /// Queues a job, and returns the ticket for its result; `None` if the queue is closed.
    fn admit(
        &mut self,
        job: J,
        bytes: u64,
        kind: CallerKind,
        leader: &dyn Leader<J, R>,
    ) -> Option<Arc<Ticket<R>>> {
        if self.closed {
            return None;
        }
        let ticket = self.spares.ticket();
        let waits_for_disk = leader.waits_for_disk(&job);
        self.bytes += bytes;
        let caller = Caller { ticket: Arc::clone(&ticket), bytes, kind, waits_for_disk };
        self.waiting.push_back((job, caller));
        Some(ticket)
    }

    fn callers(&self) -> impl Iterator<Item = &Caller<R>> {
        self.waiting.iter().map(|(_, caller)| caller)
    }

    fn new_waiter_id(&mut self) -> WaiterId {
        self.next_waiter_id += 1;
        WaiterId(self.next_waiter_id)
    }

    fn take_space_waiters(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.space_waiters).into_values().collect()
    }
}

/// Gives up the leadership after work that is not a group, even if that work panics.
struct StepDownGuard<'a, J, R> {
    queue: &'a Queue<J, R>,
}

impl<J, R> Drop for StepDownGuard<'_, J, R> {
    fn drop(&mut self) {
        self.queue.step_down(lock(&self.queue.state), &mut Vec::new());
    }
}

/// Takes the leadership back after a pause, even after a panic.
struct ResumeGuard<'a, J, R> {
    queue: &'a Queue<J, R>,
}

impl<J, R> Drop for ResumeGuard<'_, J, R> {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        while state.is_led {
            state = self.queue.changed.wait(state);
        }
        state.is_led = true;
        state.is_paused = false;
    }
}

#[cfg(test)]
mod tests;
