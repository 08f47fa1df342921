//! [`Task`]: background work on the threads that all stores of a process share.
//!
//! A task is a closure, its *work*, which the pool calls again and again. A new task sleeps until
//! [`Task::wake`] is called. A worker thread then calls the work, which returns either the delay until its
//! next call, or `None` to sleep again. The threads are:
//!
//! | thread | work | number |
//! | --- | --- | --- |
//! | `pentad-timer` | fires timers and starts workers | one |
//! | `pentad-urgent` | commits of futures, sync markers, watches, scrubs | one for each running task |
//! | `pentad-index` | flushes of write buffers, merges, the preload of the hash index | limited |
//! | `pentad-bulk` | compactions, sorts, checkpoints, warming up | limited |
//!
//! The workers of one name form a *lane*. A limited lane has at most one worker per processor, or four if
//! that is more. Lanes are independent, so no compaction delays a sync marker of another store. The pool
//! cannot interrupt a call, so long work must cooperate: if the bulk lane is full, a compaction that runs
//! beside writes returns its thread after each part. A scrub keeps its thread for a whole pass.
//!
//! A worker ends after 1.5 seconds without work. The timer thread and one urgent worker stay until the last
//! store is closed. An open for writing fails if it cannot start these two. If the system refuses a further
//! thread, tasks wait for the existing workers, and the timer thread retries.
//!
//! No crate offers such a pool: `rayon` has fixed threads and no timers, and the engine must work without
//! `tokio`.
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
    /// For work on the indexes, which needs a lane of its own because commits and reads slow down while it
    /// waits. The lane has the same limit as `Bulk`.
    Index,
}

impl Lane {
    /// Whether a task waits because the lane is full. Work that could go on indefinitely should then return,
    /// so that the waiting task gets its thread.
    pub(crate) fn has_backlog(self) -> bool {
        Pool::of_this_process().has_backlog(self)
    }
}

/// A handle of background work. Clones and wakers refer to the same task. Once all of them are dropped,
/// nothing can wake the task, so it ends as soon as it would sleep.
#[derive(Clone)]
pub(crate) struct Task(Arc<Handle>);

/// The part that all clones and wakers of a [`Task`] share. Its drop tells the pool that the last one is
/// gone.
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
        let Self(handle) = self;
        handle.pool.reserve_threads()
    }

    /// Runs the task as soon as possible. A running task runs once more.
    pub(crate) fn wake(&self) {
        self.0.wake_by_ref();
    }

    /// A waker that calls [`Task::wake`].
    pub(crate) fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.0))
    }

    /// Ends the task and drops its work. If the work is running on another thread, waits until that call has
    /// returned. Work that stops its own task does not wait, and is dropped when it returns.
    pub(crate) fn stop(&self) {
        let Self(handle) = self;
        handle.pool.stop(handle.id);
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
