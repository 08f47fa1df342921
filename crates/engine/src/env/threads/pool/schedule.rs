//! The tasks of the thread pool, their run queues and their timers. The pool calls this file under its lock.
//! This file starts no thread and reads no clock.
//!
//! Each lane has its own run queue. A task moves through these states:
//!
//! ```text
//! Asleep  -> Ready     by a wakeup
//! Delayed -> Ready     by a wakeup, or when its timer fires
//! Ready   -> Running   a worker takes the work (begin_run)
//! Running -> Ready     the call has returned (end_run), and a wakeup came meanwhile
//! Running -> Delayed   otherwise, if the work has asked for another run
//! Running -> Asleep    otherwise
//! ```
//!
//! A task ends in two steps, because its work must not be dropped under the lock. First `end_run`, `stop` or
//! `detach` returns the work, and leaves the task `Running`. The caller drops the work, and then calls
//! `remove`. So `Running` means that a thread has the work, either to call it or to drop it.
//!
//! A task ends when it is stopped, or when it would sleep although no *handle* is left. A handle is a `Task`
//! or a waker, through which the owner wakes the task. If the work panics, the pool skips `end_run`, and
//! drops the work and calls `remove` at once.
//!
//! Invariant: a task is in a run queue exactly while it is `Ready`, and has a timer exactly while it is
//! `Delayed`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::thread::ThreadId;
use std::time::Duration;

use super::Lane;

pub(super) const LANES: [Lane; 3] = [Lane::Urgent, Lane::Bulk, Lane::Index];

/// The closure of a task. It returns the delay until its next run, or `None` to sleep until a wakeup.
pub(super) type Work = Box<dyn FnMut() -> Option<Duration> + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Asleep,
    /// Until this time of the pool's clock.
    Delayed(Duration),
    Ready,
    /// This thread calls or drops the work.
    Running(ThreadId),
}

struct Entry {
    lane: Lane,
    status: Status,
    /// `None` while the task is running.
    work: Option<Work>,
    /// Whether a wakeup came during the running call.
    is_woken: bool,
    /// Whether the task must not run again.
    is_stopped: bool,
    /// Whether a handle exists that can still wake the task.
    has_handle: bool,
}

/// All tasks of a pool.
#[derive(Default)]
pub(super) struct Schedule {
    tasks: BTreeMap<TaskId, Entry>,
    /// The run queue of each lane, indexed by `lane as usize`.
    ready: [VecDeque<TaskId>; LANES.len()],
    /// The delayed tasks with their due times, earliest first.
    timers: BTreeSet<(Duration, TaskId)>,
    last_id: u64,
}

impl Schedule {
    /// Adds a sleeping task.
    pub(super) fn add(&mut self, lane: Lane, work: Work) -> TaskId {
        self.last_id += 1;
        let id = TaskId(self.last_id);
        let entry = Entry {
            lane,
            status: Status::Asleep,
            work: Some(work),
            is_woken: false,
            is_stopped: false,
            has_handle: true,
        };
        self.tasks.insert(id, entry);
        id
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn has_ready(&self, lane: Lane) -> bool {
        !self.ready[lane as usize].is_empty()
    }

    /// The time at which the earliest timer is due.
    pub(super) fn next_timer(&self) -> Option<Duration> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// The thread that calls or drops the work of a task; `None` if no thread does, or the task was removed.
    pub(super) fn thread_of(&self, id: TaskId) -> Option<ThreadId> {
        match self.tasks.get(&id)?.status {
            Status::Running(thread) => Some(thread),
            _ => None,
        }
    }

    /// Wakes a task. Returns its lane if the task is now in the run queue, even if it was there before, so
    /// that the caller can try again to find a worker. Returns `None` if the task was removed or is running.
    /// A running task needs no other worker, because `end_run` puts it back into the queue.
    pub(super) fn wake(&mut self, id: TaskId) -> Option<Lane> {
        let entry = self.tasks.get_mut(&id)?;
        let lane = entry.lane;
        match entry.status {
            Status::Running(_) => {
                entry.is_woken = true;
                return None;
            }
            Status::Ready => {}
            Status::Asleep | Status::Delayed(_) => self.set_status(id, Status::Ready),
        }
        Some(lane)
    }

    /// Makes all tasks ready whose timers are due. That also removes their timers.
    pub(super) fn fire_timers(&mut self, now: Duration) {
        while let Some(&(due, id)) = self.timers.first()
            && due <= now
        {
            self.set_status(id, Status::Ready);
        }
    }

    /// Lends the work of the lane's next task to the calling thread.
    pub(super) fn begin_run(&mut self, lane: Lane) -> Option<(TaskId, Work)> {
        let id = *self.ready[lane as usize].front()?;
        Some((id, self.take_work(id)?))
    }

    /// Takes the work back after a call, and schedules its next run for the time `next_run` of the pool's
    /// clock. Without a time, the task sleeps. A wakeup during the call overrides both. Returns the work
    /// instead if the task has ended; the caller must then drop the work and call `remove`.
    pub(super) fn end_run(&mut self, id: TaskId, work: Work, next_run: Option<Duration>) -> Option<Work> {
        let Some(entry) = self.tasks.get_mut(&id) else { return Some(work) };
        let is_woken = std::mem::take(&mut entry.is_woken);
        let status = match next_run {
            _ if is_woken => Status::Ready,
            Some(due) => Status::Delayed(due),
            None => Status::Asleep,
        };
        let would_sleep_for_ever = status == Status::Asleep && !entry.has_handle;
        if entry.is_stopped || would_sleep_for_ever {
            return Some(work);
        }
        entry.work = Some(work);
        self.set_status(id, status);
        None
    }

    /// Prevents further runs. Returns the work, unless the task is running. `end_run` then returns the work
    /// to the thread that runs it.
    pub(super) fn stop(&mut self, id: TaskId) -> Option<Work> {
        self.tasks.get_mut(&id)?.is_stopped = true;
        self.take_work(id)
    }

    /// Records that a task has lost its last handle. Returns the work if the task can never run again.
    pub(super) fn detach(&mut self, id: TaskId) -> Option<Work> {
        let entry = self.tasks.get_mut(&id)?;
        entry.has_handle = false;
        if entry.status == Status::Asleep { self.take_work(id) } else { None }
    }

    /// Forgets a task whose work the caller has dropped.
    pub(super) fn remove(&mut self, id: TaskId) {
        self.tasks.remove(&id);
    }

    /// Hands the work to the calling thread, which will call or drop it. Returns `None` if a thread has it
    /// already.
    fn take_work(&mut self, id: TaskId) -> Option<Work> {
        let work = self.tasks.get_mut(&id)?.work.take()?;
        self.set_status(id, Status::Running(std::thread::current().id()));
        Some(work)
    }

    /// Changes the status of a task, and updates the run queue and the timers to match.
    fn set_status(&mut self, id: TaskId, status: Status) {
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        let ready = &mut self.ready[entry.lane as usize];
        let old_status = std::mem::replace(&mut entry.status, status);
        match old_status {
            Status::Delayed(due) => {
                self.timers.remove(&(due, id));
            }
            // A task usually leaves the queue at the front, which needs no search.
            Status::Ready if ready.front() == Some(&id) => {
                ready.pop_front();
            }
            Status::Ready => ready.retain(|queued| *queued != id),
            Status::Asleep | Status::Running(_) => {}
        }
        match status {
            Status::Delayed(due) => {
                self.timers.insert((due, id));
            }
            Status::Ready => ready.push_back(id),
            Status::Asleep | Status::Running(_) => {}
        }
    }
}
