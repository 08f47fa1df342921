//! Lets a worker of the node wait for the disk itself, while the node has nothing else to do.
//!
//! A handover to another thread and back takes about as long as a sync of a fast disk. So the worker syncs and
//! applies a lone write itself. Under load the threads of the log and of the state machine do that.
//! On a node of one, this gives `SET` by one client 1.17 times the rate (`cargo xtask bench --rows redis`).
//!
//! A lone write has up to 64 KiB and finds the log idle. Only a leader applies it on the worker. After a read
//! the node refuses 64 permits, because a reader would wait for the sync. Eventual reads through the keyspace
//! do not count. The watchdog acts after 10 to 20 ms, so a slow disk delays a heartbeat only that long.
//!
//! Invariants: at most one worker of a node waits for the disk, and never the only one. It holds no task of the
//! consensus meanwhile. Tokio may leave sockets and timers unattended while a worker is busy, so a watchdog
//! wakes another worker after two ticks at most.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::task_set::TaskSet;

/// The period of the watchdog.
const TICK: Duration = Duration::from_millis(10);
/// The permits that a node refuses after a read. A reader would have to wait for the sync.
const REFUSALS_AFTER_READ: u32 = 64;

/// The source of permits. Clones share it.
#[derive(Clone)]
pub(crate) struct DiskPermits(Arc<Inner>);

struct Inner {
    tasks: TaskSet,
    /// Counts the permits and their ends, so it is odd while a permit exists.
    steps: Arc<AtomicU64>,
    refusals: AtomicU32,
    /// Whether the watchdog is awake.
    is_watched: Arc<AtomicBool>,
    /// Wakes the watchdog, and ends it when dropped.
    watchdog: mpsc::Sender<()>,
}

/// The right to run one job that may wait for the disk.
pub(crate) struct DiskPermit(Arc<Inner>);

impl DiskPermits {
    /// Starts the watchdog for the workers that run `tasks`.
    pub(crate) fn start(tasks: TaskSet) -> io::Result<Self> {
        let (watchdog, wakeups) = mpsc::channel();
        let inner =
            Inner { tasks, steps: Arc::default(), refusals: 0.into(), is_watched: Arc::default(), watchdog };
        let tasks = inner.tasks.clone();
        let steps = Arc::clone(&inner.steps);
        let is_watched = Arc::clone(&inner.is_watched);
        let run = move || {
            for () in wakeups {
                watch(&tasks, &steps, &is_watched);
            }
        };
        std::thread::Builder::new().name("pentad-watchdog".into()).spawn(run)?;
        Ok(Self(Arc::new(inner)))
    }

    /// Notes that a client reads.
    pub(crate) fn note_read(&self) {
        // Readers share this cache line, and seldom have to write it.
        if self.0.refusals.load(Ordering::Relaxed) != REFUSALS_AFTER_READ {
            self.0.refusals.store(REFUSALS_AFTER_READ, Ordering::Relaxed);
        }
    }

    /// A permit for a task of the set, unless the node has other work.
    pub(crate) fn try_take(&self) -> Option<DiskPermit> {
        let Inner { tasks, steps, refusals, is_watched, watchdog } = &*self.0;
        // If a recent read has left refusals, this call uses one up.
        let refusal = refusals.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if refusal.is_ok() || tasks.runtime().metrics().num_workers() < 2 {
            return None;
        }
        let begin = |step: u64| step.is_multiple_of(2).then_some(step + 1);
        steps.fetch_update(Ordering::SeqCst, Ordering::SeqCst, begin).ok()?;
        let permit = DiskPermit(Arc::clone(&self.0));
        let was_watched = is_watched.swap(true, Ordering::SeqCst);
        if !was_watched {
            watchdog.send(()).ok()?;
        }
        Some(permit)
    }
}

/// Ticks until a tick has passed without a permit.
fn watch(tasks: &TaskSet, steps: &AtomicU64, is_watched: &AtomicBool) {
    loop {
        let before = steps.load(Ordering::SeqCst);
        std::thread::sleep(TICK);
        if steps.load(Ordering::SeqCst) != before {
            continue;
        }
        if !before.is_multiple_of(2) {
            // The worker that takes this turn attends to sockets and timers afterwards.
            tasks.start_turn(None);
            continue;
        }
        is_watched.store(false, Ordering::SeqCst);
        // A permit from just before the store has sent no wakeup.
        if steps.load(Ordering::SeqCst) == before {
            return;
        }
        let has_wakeup = is_watched.swap(true, Ordering::SeqCst);
        if has_wakeup {
            return;
        }
    }
}

impl DiskPermit {
    /// Runs `job` in a new task, normally the next one of this worker. Other workers can take over all tasks that
    /// this one has woken.
    pub(crate) fn spawn(self, job: impl FnOnce() + Send + 'static) {
        self.0.tasks.clone().start_turn(Some(self.holding(job)));
    }

    /// Runs `job` in the present turn, which saves a task. Tokio keeps the task that a worker has woken last for
    /// that worker, so one task outside the set may wait for the job. Only a leader may call this, because its
    /// heartbeats never leave the set.
    pub(crate) fn run_when_idle(self, job: impl FnOnce() + Send + 'static) {
        self.0.tasks.clone().when_idle(self.holding(job));
    }

    fn holding(self, job: impl FnOnce() + Send + 'static) -> Box<dyn FnOnce() + Send> {
        Box::new(move || {
            job();
            drop(self);
        })
    }
}

impl Drop for DiskPermit {
    fn drop(&mut self) {
        self.0.steps.fetch_add(1, Ordering::SeqCst);
    }
}

impl fmt::Debug for DiskPermits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskPermits").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn start(workers: usize) -> (Runtime, TaskSet, DiskPermits) {
        let runtime = Builder::new_multi_thread().worker_threads(workers).enable_all().build().unwrap();
        let tasks = runtime.block_on(async { TaskSet::start() });
        (runtime, tasks.clone(), DiskPermits::start(tasks).unwrap())
    }

    /// The job waits for a later timer of the set, as a stalled disk would outlast heartbeats.
    #[test]
    fn timers_of_the_set_go_on_while_a_worker_waits_for_the_disk() {
        let (_runtime, tasks, permits) = start(2);
        for is_spawned in [true, false] {
            let (beat, beats) = mpsc::channel();
            let (done, result) = mpsc::channel();
            let job = move || done.send(beats.recv_timeout(Duration::from_secs(20))).unwrap();
            let permits = permits.clone();
            tasks.spawn(Box::pin(async move {
                // After this pause all other workers sleep.
                tokio::time::sleep(10 * TICK).await;
                let permit = permits.try_take().unwrap();
                if is_spawned {
                    permit.spawn(job)
                } else {
                    permit.run_when_idle(job)
                }
                tokio::time::sleep(10 * TICK).await;
                beat.send(()).unwrap();
            }));
            assert_eq!(result.recv().unwrap(), Ok(()));
        }
    }

    #[test]
    fn there_is_one_permit_and_none_beside_readers_or_for_the_only_worker() {
        let (_runtime, _, permits) = start(2);
        let permit = permits.try_take().unwrap();
        assert!(permits.try_take().is_none());
        drop(permit);
        permits.note_read();
        assert!((0..REFUSALS_AFTER_READ).all(|_| permits.try_take().is_none()));
        assert!(permits.try_take().is_some());
        assert!(start(1).2.try_take().is_none());
    }
}
