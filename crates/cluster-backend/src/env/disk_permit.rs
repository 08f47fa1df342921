//! Lets a Tokio worker of the node wait for the disk itself, while the node has nothing else to do.
//!
//! Normally one thread syncs the Raft log, and another applies entries. But a handover to another thread and
//! back takes about as long as a sync of a fast disk. So the worker syncs and applies a *lone write* itself:
//! a write of up to 64 KiB that finds the log idle. Only a leader applies it on the worker. On a node of one,
//! this gives `SET` by one client 1.17 times the rate (`cargo xtask bench --rows redis`).
//!
//! The tasks of Raft run in a `TaskSet`, whose header explains its turns and their jobs. A lone write takes
//! these steps:
//!
//! 1. The log or the state machine asks for the node's only *permit*, with `try_take`. Without it, the work
//!    goes to the usual thread.
//! 2. The job runs in a turn: the sync of the log through `DiskPermit::spawn`, and the application to the
//!    store through `run_when_idle`. The end of the job frees the permit.
//! 3. Tokio may leave sockets and timers unattended while that worker blocks. So a *watchdog* thread wakes
//!    another worker if the job takes 10 to 20 ms. A slow disk delays a heartbeat only that long.
//!
//! The watchdog sleeps until a permit is taken. It then looks at the permit once per *tick* of 10 ms, and
//! goes back to sleep after a whole tick without one.
//!
//! After a read the node refuses the next 64 permits, because a reader would wait for the sync. Eventual
//! reads through the keyspace do not count.
//!
//! Invariants: at most one worker of a node waits for the disk, and never the only worker of a runtime. Other
//! workers can poll the tasks of the set meanwhile. The watchdog wakes another worker after two ticks at
//! most.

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
    /// Grows by one when a permit is taken, and again when it is dropped. So it is odd while a permit exists,
    /// and the watchdog can tell one long permit from a series of short ones.
    permit_events: Arc<AtomicU64>,
    /// How many more requests for a permit are refused because of a recent read.
    refusals_left: AtomicU32,
    /// Whether the watchdog is ticking, or has been sent a wakeup.
    is_watchdog_awake: Arc<AtomicBool>,
    /// Wakes the watchdog, and ends it when dropped.
    watchdog: mpsc::Sender<()>,
}

/// The right to run one job that may wait for the disk.
pub(crate) struct DiskPermit(Arc<Inner>);

impl DiskPermits {
    /// Starts the watchdog for the workers that run `tasks`.
    pub(crate) fn start(tasks: TaskSet) -> io::Result<Self> {
        let (watchdog, wakeups) = mpsc::channel();
        let inner = Inner {
            tasks,
            permit_events: Arc::default(),
            refusals_left: 0.into(),
            is_watchdog_awake: Arc::default(),
            watchdog,
        };
        let tasks = inner.tasks.clone();
        let permit_events = Arc::clone(&inner.permit_events);
        let is_watchdog_awake = Arc::clone(&inner.is_watchdog_awake);
        let run_watchdog = move || {
            for () in wakeups {
                tick_until_idle(&tasks, &permit_events, &is_watchdog_awake);
            }
        };
        std::thread::Builder::new().name("pentad-watchdog".into()).spawn(run_watchdog)?;
        Ok(Self(Arc::new(inner)))
    }

    /// Notes that a client reads.
    pub(crate) fn note_read(&self) {
        // All readers share this cache line, so they write it only if the value changes.
        if self.0.refusals_left.load(Ordering::Relaxed) != REFUSALS_AFTER_READ {
            self.0.refusals_left.store(REFUSALS_AFTER_READ, Ordering::Relaxed);
        }
    }

    /// The permit, for a task of the set. `None` after a recent read, on a runtime with only one worker, and
    /// while another permit exists.
    pub(crate) fn try_take(&self) -> Option<DiskPermit> {
        let Inner { tasks, permit_events, refusals_left, is_watchdog_awake, watchdog } = &*self.0;
        // The update succeeds if a refusal was left, and uses that refusal up.
        let use_refusal = |left: u32| left.checked_sub(1);
        let follows_read =
            refusals_left.try_update(Ordering::Relaxed, Ordering::Relaxed, use_refusal).is_ok();
        if follows_read || tasks.runtime().metrics().num_workers() < 2 {
            return None;
        }

        let take_if_free = |events: u64| if is_permit_taken(events) { None } else { Some(events + 1) };
        permit_events.try_update(Ordering::SeqCst, Ordering::SeqCst, take_if_free).ok()?;
        let permit = DiskPermit(Arc::clone(&self.0));

        let was_awake = is_watchdog_awake.swap(true, Ordering::SeqCst);
        if !was_awake {
            // Without a watchdog no worker may block, so a failure drops the permit.
            watchdog.send(()).ok()?;
        }
        Some(permit)
    }
}

/// Whether a permit exists at this value of `Inner::permit_events`.
fn is_permit_taken(permit_events: u64) -> bool {
    !permit_events.is_multiple_of(2)
}

/// The work of the watchdog after a wakeup. It ticks until a whole tick has passed without a permit.
fn tick_until_idle(tasks: &TaskSet, permit_events: &AtomicU64, is_watchdog_awake: &AtomicBool) {
    loop {
        let events_before = permit_events.load(Ordering::SeqCst);
        std::thread::sleep(TICK);
        if permit_events.load(Ordering::SeqCst) != events_before {
            // Permits come and go, so no job has lasted the whole tick.
            continue;
        }
        if is_permit_taken(events_before) {
            // One job has lasted the whole tick. A turn without a job wakes another worker, which attends to
            // sockets and timers afterwards.
            tasks.start_turn(None);
            continue;
        }

        // No permit has existed for a tick, so the watchdog goes to sleep.
        is_watchdog_awake.store(false, Ordering::SeqCst);
        if permit_events.load(Ordering::SeqCst) == events_before {
            return;
        }
        // A permit was taken just now. If its taker saw the flag cleared, it sends a wakeup, which starts
        // this function again. Otherwise no wakeup comes, and the ticks have to go on.
        let has_wakeup = is_watchdog_awake.swap(true, Ordering::SeqCst);
        if has_wakeup {
            return;
        }
    }
}

impl DiskPermit {
    /// Runs `job` in a new turn, which is normally the next task of this worker. Other workers can take over
    /// all tasks that this worker has woken.
    pub(crate) fn spawn(self, job: impl FnOnce() + Send + 'static) {
        self.0.tasks.clone().start_turn(Some(self.release_after(job)));
    }

    /// Runs `job` in the present turn, once all tasks of the set wait. That saves a task of Tokio.
    ///
    /// Tokio lets no other worker steal the task that a worker has woken last. So one task outside the set
    /// may have to wait for the job. `spawn` avoids that, because its new turn becomes that last task. Only a
    /// leader may call this method, because its heartbeats run entirely within the set, and so cannot be that
    /// task.
    pub(crate) fn run_when_idle(self, job: impl FnOnce() + Send + 'static) {
        self.0.tasks.clone().when_idle(self.release_after(job));
    }

    /// Wraps `job`, so that the permit lasts until the job has ended.
    fn release_after(self, job: impl FnOnce() + Send + 'static) -> Box<dyn FnOnce() + Send> {
        Box::new(move || {
            job();
            drop(self);
        })
    }
}

impl Drop for DiskPermit {
    fn drop(&mut self) {
        self.0.permit_events.fetch_add(1, Ordering::SeqCst);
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

    /// The job blocks until a later timer of the set has fired, as a stalled disk outlasts heartbeats. So the
    /// job succeeds only if another worker runs that timer.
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
        assert!(permits.try_take().is_none(), "there is only one permit");
        drop(permit);

        permits.note_read();
        assert!((0..REFUSALS_AFTER_READ).all(|_| permits.try_take().is_none()));
        assert!(permits.try_take().is_some());

        let (_small_runtime, _, permits_of_only_worker) = start(1);
        assert!(permits_of_only_worker.try_take().is_none());
    }
}
