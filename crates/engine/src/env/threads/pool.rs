//! [`Task`]: background work on the threads that all stores of a process share.
//!
//! | thread | work | number |
//! | --- | --- | --- |
//! | `pentad-timer` | fires timers and starts workers | one |
//! | `pentad-urgent` | commits of futures, sync markers, watches, scrubs | one for each running task |
//! | `pentad-index` | flushes of write buffers, merges, the preload of the hash index | at most one per processor, or four |
//! | `pentad-bulk` | compactions, sorts, checkpoints, warming up | the same |
//!
//! The workers of one name form a *lane*. Lanes are independent, so no compaction delays a sync marker of
//! another store. If the bulk lane is full, a compaction under writes returns its thread after each part. A
//! scrub keeps its thread for a whole pass.
//!
//! A worker ends after 1.5 seconds without work. The timer thread and one urgent worker stay until the last
//! store is closed. An open for writing fails if it cannot start these two. If the system refuses a further
//! thread, tasks wait for the existing workers, and the timer thread retries.
//!
//! Invariants:
//! - A task runs on one thread at a time. After a wakeup, a new call of its work begins.
//! - A task never waits behind a task of another lane.
//! - A forked child gets a new pool. It never locks the pool of its parent, whose tasks do nothing there.
//!
//! [`schedule`] decides which task runs next, and [`workers`] has the threads.

mod schedule;
mod workers;

use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;
use std::{fmt, io};

use self::schedule::TaskId;
use self::workers::Pool;

/// A group of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// For work that must not wait for other work. The lane grows whenever all its threads are busy.
    Urgent,
    /// For long work. The lane has at most one thread per processor, or four if that is more.
    Bulk,
    /// Bounded like `Bulk`. For work on the indexes, because commits and reads slow down while it waits.
    Index,
}

impl Lane {
    /// Whether a task waits because the lane is full. Work without an end should then return its thread.
    pub(crate) fn has_backlog(self) -> bool {
        Pool::of_this_process().has_backlog(self)
    }
}

/// A handle of background work. Without handles, the task ends as soon as it has no further run.
#[derive(Clone)]
pub(crate) struct Task(Arc<Handle>);

struct Handle {
    pool: Arc<Pool>,
    id: TaskId,
}

impl Task {
    /// A task that sleeps until it is woken. `work` returns the delay until its next run, or `None` to sleep
    /// until the next wakeup. A panic in `work` stops the task.
    pub(crate) fn new(lane: Lane, work: impl FnMut() -> Option<Duration> + Send + 'static) -> Self {
        let pool = Pool::of_this_process();
        let id = pool.add(lane, Box::new(work));
        Self(Arc::new(Handle { pool, id }))
    }

    /// Starts the timer thread and one urgent thread, which both stay while any task exists. After a success,
    /// urgent tasks run even if the system refuses further threads.
    pub(crate) fn reserve_threads(&self) -> io::Result<()> {
        self.0.pool.reserve_threads()
    }

    /// Runs the task as soon as possible. A running task runs once more.
    pub(crate) fn wake(&self) {
        self.0.wake_by_ref();
    }

    /// A waker that calls [`Task::wake`].
    pub(crate) fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.0))
    }

    /// Ends the task and drops its work. Waits for a running call, unless that call is the caller.
    pub(crate) fn stop(&self) {
        self.0.pool.stop(self.0.id);
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Task").field(&self.0.id).finish()
    }
}

impl Wake for Handle {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.pool.wake(self.id);
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.pool.detach(self.id);
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
