//! The tasks of a pool, their run queues and their timers. This file starts no thread and reads no clock.
//!
//! Invariant: a task is in a run queue exactly while it is `Ready`, and has a timer exactly while it is
//! `Delayed`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::thread::ThreadId;
use std::time::Duration;

use super::Lane;

pub(super) const LANES: [Lane; 3] = [Lane::Urgent, Lane::Bulk, Lane::Index];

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
    is_stopped: bool,
    has_handle: bool,
}

/// All tasks of a pool.
#[derive(Default)]
pub(super) struct Schedule {
    tasks: BTreeMap<TaskId, Entry>,
    ready: [VecDeque<TaskId>; LANES.len()],
    timers: BTreeSet<(Duration, TaskId)>,
    last_id: u64,
}

impl Schedule {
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

    pub(super) fn next_timer(&self) -> Option<Duration> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// The thread that runs a task.
    pub(super) fn thread_of(&self, id: TaskId) -> Option<ThreadId> {
        match self.tasks.get(&id)?.status {
            Status::Running(thread) => Some(thread),
            _ => None,
        }
    }

    /// Wakes a task. Returns its lane if the task needs a thread.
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

    pub(super) fn fire_timers(&mut self, now: Duration) {
        while let Some(&(_, id)) = self.timers.first().filter(|(time, _)| *time <= now) {
            self.set_status(id, Status::Ready);
        }
    }

    /// Lends the work of the lane's next task to the calling thread.
    pub(super) fn begin_run(&mut self, lane: Lane) -> Option<(TaskId, Work)> {
        let id = *self.ready[lane as usize].front()?;
        Some((id, self.take_work(id)?))
    }

    /// Takes the work back and schedules its `next` run. Returns the work if the task has ended.
    pub(super) fn end_run(&mut self, id: TaskId, work: Work, next: Option<Duration>) -> Option<Work> {
        let Some(entry) = self.tasks.get_mut(&id) else { return Some(work) };
        let is_woken = std::mem::take(&mut entry.is_woken);
        let status = if is_woken { Status::Ready } else { next.map_or(Status::Asleep, Status::Delayed) };
        if entry.is_stopped || (status == Status::Asleep && !entry.has_handle) {
            return Some(work);
        }
        entry.work = Some(work);
        self.set_status(id, status);
        None
    }

    /// Prevents further runs. Returns the work, unless the task is running.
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

    fn take_work(&mut self, id: TaskId) -> Option<Work> {
        let work = self.tasks.get_mut(&id)?.work.take()?;
        self.set_status(id, Status::Running(std::thread::current().id()));
        Some(work)
    }

    fn set_status(&mut self, id: TaskId, status: Status) {
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        let ready = &mut self.ready[entry.lane as usize];
        match std::mem::replace(&mut entry.status, status) {
            Status::Delayed(time) => drop(self.timers.remove(&(time, id))),
            Status::Ready if ready.front() == Some(&id) => drop(ready.pop_front()),
            Status::Ready => ready.retain(|other| *other != id),
            Status::Asleep | Status::Running(_) => {}
        }
        match status {
            Status::Delayed(time) => drop(self.timers.insert((time, id))),
            Status::Ready => ready.push_back(id),
            Status::Asleep | Status::Running(_) => {}
        }
    }
}
