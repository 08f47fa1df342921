//! Starts and stops the background tasks of a store. The open calls [`Threads::start`], and the close calls
//! [`Threads::join`].
//!
//! The tasks run on the thread pool of the process. A lane is a group of its threads. The urgent lane grows
//! as needed, while the index lane and the bulk lane have a bounded number of threads.
//!
//! A task is a closure that does some work, and returns the delay until its next run, or `None` to sleep.
//! Other code wakes it with a [`Trigger`]. Most tasks follow the same steps, so that they miss no event:
//!
//! 1. `take` the trigger, which clears it.
//! 2. Do the work.
//! 3. `arm` the trigger, and sleep. Arming fails if the trigger has fired meanwhile, and the task then runs
//!    again.
//!
//! | task | lane | work |
//! | --- | --- | --- |
//! | commit | urgent | leads the commits of futures |
//! | [`marker`] | urgent | records the durable watermark, expiries and settings; wakes the merger and the compactor |
//! | sealer | urgent | seals full segments, and lets the reserve grow |
//! | next file | urgent | allocates the next log segment |
//! | space | urgent | compacts while a write waits for space, if the store evicts |
//! | flush | index | sorts the write buffers of the index into runs |
//! | [`merger`] | index | merges the runs of the index |
//! | [`compactor`] | bulk | sweeps, compacts, sorts, writes checkpoints, and asks for huge pages |
//! | receipts | bulk | removes old receipts, once the store has any |
//! | scrub | urgent | scrubs, if the option is set |
//! | watch | urgent | wakes watches; starts on demand |
//! | warm-up | bulk | maps the log as it grows, and preloads segments |
//! | preload | index | preloads the hash index after an open |
//!
//! A read-only store has at most the last two tasks.
//!
//! In a shared store, other processes may depose the writer and take over. So a task that changes files needs
//! a permit, which a deposed writer does not get; see [`with_permit`]. The sealer task and the task for the
//! next file take none, because the writer of a shared store does their work itself.
//!
//! The tasks of a store run periodically until about two seconds after its last change. Then they sleep.
//!
//! | event | wakes |
//! | --- | --- |
//! | a commit, sync, prune, checkpoint or expiry; the end of the history | the marker task, which wakes the merger and the compactor |
//! | the first watch begins, or the last one ends | the marker task |
//! | a read notices that the wall clock has jumped ahead | the marker task |
//! | the active segment grows or is full | the sealer task |
//! | the active segment is half full | the task for the next file |
//! | a write buffer of the ordered index is long | the flush task, which wakes the merger |
//! | a range reads several runs | the merger |
//! | the oldest snapshot is dropped | the compactor |
//! | readers miss pages of a segment, or the log grows by 2 MiB | the warm-up task |
//! | readers need the hash index after an open | its preload |
//!
//! An idle store has these timers:
//!
//! | time | purpose |
//! | --- | --- |
//! | the next deadline of a key | records and reports the expiry |
//! | the oldest commit reaches `Retention::Age` | drops the commit |
//! | growing pauses, while a longer idle time may justify a merge | merges a large index into one run |
//! | an hour after a scrub pass began | begins the next pass |
//! | every minute, once the store has had a client's request | removes old receipts |
//! | within a second after a failed seal, marker, compaction or checkpoint | retries |
//! | every minute | checks the wall clock and the disk reserve |
//! | every five seconds, on a nearly full disk | grows the reserve in time |
//! | every second, with both a watch and a deadline | reports expiries after a jump of the wall clock |
//!
//! The last three timers fall on the same instants in all stores, so the stores share those wakeups.
//!
//! Invariants: a task that panics poisons its store, so that no caller waits for its work. If a necessary
//! thread cannot be started, no task keeps running.

mod compactor;
mod delay;
mod marker;
mod merger;
mod watch_server;

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use self::compactor::Compactor;
use self::marker::Marker;
use self::merger::Merger;
use self::watch_server::{WatchServer, WatchWaker};
use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use super::warm_up::WarmUp;
use crate::env::lock::{Condvar, Mutex, MutexGuard, OnceLock};
use crate::env::{Lane, Task, Trigger, memory_limit};
use crate::error::{Error, ErrorKind, Result};
use crate::write::queue::Queue;

/// How often a store with receipts looks for old ones. A receipt records the result of a request, so that a
/// repeated request is not applied twice.
const RECEIPT_SWEEP_PERIOD: Duration = Duration::from_mins(1);

/// The background tasks of a store, which end when the store is closed.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    tasks: Mutex<Vec<Task>>,
    /// A second handle of the compactor task, which is also in `tasks`.
    compactor: OnceLock<Task>,
    stop: Arc<StopSignal>,
}

/// Tells long work to stop, and wakes it from its pauses.
#[derive(Debug, Default)]
struct StopSignal {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl StopSignal {
    fn set(&self) {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.changed.notify_all();
    }

    fn is_set(&self) -> bool {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pauses for `time`, or until the signal is set. Returns whether the work may go on. A spurious wakeup
    /// only shortens the pause.
    fn pause(&self, time: Duration) -> bool {
        let mut stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        if !*stopped {
            let waited = self.changed.wait_timeout(stopped, time);
            (stopped, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        !*stopped
    }
}

impl Threads {
    /// Starts the tasks of a store, unless its environment forbids background work. The new tasks take over
    /// the triggers from any earlier tasks of the same state.
    pub(crate) fn start(maintenance: &Arc<Maintenance>) -> Result<Self> {
        let state = &maintenance.state;
        let threads = Self::default();
        // The hash index starts out in the map of the checkpoint. By default, a read-only store shares those
        // pages with other processes. A writer will need a private copy anyway. `copy_slots_within` lets
        // lookups copy the parts that they use, if the index is small or within the limit. Its result says
        // whether a task should copy the other parts.
        let allowed_bytes = if state.lifecycle.is_read_only() {
            state.options.index_memory_bytes.unwrap_or(0)
        } else {
            u64::MAX
        };
        let copy_bytes_max = allowed_bytes.min(memory_limit() / 5 * 4);
        let preloads_hash_index = state.index.copy_slots_within(copy_bytes_max);
        if !state.environment.background {
            return Ok(threads);
        }
        if !state.lifecycle.is_read_only() {
            threads.start_for_writes(maintenance)?;
        }
        threads.start_preloads(maintenance, preloads_hash_index);
        Ok(threads)
    }

    fn start_for_writes(&self, maintenance: &Arc<Maintenance>) -> Result<()> {
        let state = &maintenance.state;
        let commit = Queue::start_task(&maintenance.committer, |committer| &committer.queue)
            .map_err(|e| Error::io("start a thread for", &state.dir, &e))?;
        self.tasks().push(commit);

        self.start_sealer(maintenance);
        self.start_next_file(maintenance);
        if state.waits_for_space() || (state.log.reserve.is_in_memory() && state.options.auto_compact) {
            self.start_freeing_space(maintenance);
        }
        self.start_merger(maintenance);
        self.start_flush(maintenance);
        self.start_compactor(maintenance);
        self.start_marker(maintenance);
        self.start_receipt_sweep(maintenance);
        if state.options.scrub_bytes_per_second > 0 {
            self.start_scrub(maintenance);
        }
        Ok(())
    }

    fn start_merger(&self, maintenance: &Arc<Maintenance>) {
        let state = &maintenance.state;
        let mut merger = Merger::new(state);
        let task = self.add(maintenance, Lane::Index, "merging the index", move |maintenance, _| {
            // The merge changes no file, so it runs without the permit. This line only puts the task of a
            // deposed writer to sleep, because that writer must not report expiries of outdated keys.
            with_permit(maintenance, || Some(Duration::ZERO))?;
            merger.run(maintenance)
        });
        state.index.merge_requested.connect(&task);
        state.index.merge_may_be_due.connect(&task);
    }

    fn start_flush(&self, maintenance: &Arc<Maintenance>) {
        let task = self.add(maintenance, Lane::Index, "sorting new keys", |maintenance, _| {
            let index = &maintenance.state.index;
            index.flush_is_due.take();
            index.flush_buffers();
            sleep_until(&index.flush_is_due)
        });
        maintenance.state.index.flush_is_due.connect(&task);
    }

    fn start_compactor(&self, maintenance: &Arc<Maintenance>) {
        let state = &maintenance.state;
        let mut compactor = Compactor::new(state);
        let task = self.add(maintenance, Lane::Bulk, "compacting", move |maintenance, stop| {
            with_permit(maintenance, || compactor.run(maintenance, stop))
        });
        maintenance.compaction_may_be_due.connect(&task);
        state.pins.oldest_released.connect(&task);
        self.compactor.get_or_init(|| task);
    }

    fn start_marker(&self, maintenance: &Arc<Maintenance>) {
        let state = &maintenance.state;
        let mut marker = Marker::new(state);
        let task = self.add(maintenance, Lane::Urgent, "writing a sync marker", move |maintenance, _| {
            with_permit(maintenance, || marker.run(maintenance))
        });
        for trigger in Marker::triggers(state) {
            trigger.connect(&task);
        }
        // The previous writer of the store may have left work.
        state.changed.fire();
    }

    fn start_receipt_sweep(&self, maintenance: &Arc<Maintenance>) {
        let task = self.add(maintenance, Lane::Bulk, "removing old receipts", |maintenance, _| {
            with_permit(maintenance, || {
                maintenance.sweep_receipts();
                let is_due = &maintenance.state.receipts.sweep_is_due;
                is_due.take();
                // Receipts grow old without an event, so the task also has a timer.
                Some(if is_due.arm() { RECEIPT_SWEEP_PERIOD } else { Duration::ZERO })
            })
        });
        maintenance.state.receipts.sweep_is_due.connect(&task);
        if maintenance.has_receipts() {
            task.wake();
        }
    }

    /// Starts the task that syncs and seals full segments, and lets the disk reserve grow.
    fn start_sealer(&self, maintenance: &Arc<Maintenance>) {
        const SEALING: &str = "sealing a segment";
        let Some(context) = &maintenance.committer.context else { return };
        let sealer = Arc::clone(&context.sealer);
        let task = self.add(maintenance, Lane::Urgent, SEALING, move |maintenance, _| {
            sealer.is_due.take();
            let sealed = maintenance.committer.beside_commits(|context| {
                context.seal_full_segments()?;
                context.reserve.replenish();
                Ok(())
            });
            if maintenance.state.lifecycle.check_writable().is_err() {
                return None;
            }
            let is_sealed = maintenance.state.background_errors.succeeded(SEALING, sealed);
            if !is_sealed {
                return Some(delay::SECOND);
            }
            if maintenance.state.log.reserve.is_in_memory() {
                maintenance.state.space_requests.is_due.fire();
            }
            sleep_until(&sealer.is_due)
        });
        context.sealer.is_due.connect(&task);
        // The open may have filled a segment with the store's own entries.
        if context.has_full_segments() {
            task.wake();
        }
    }

    /// Starts the task that allocates the file of the next log segment. The sealer task cannot do this,
    /// because a seal may take longer than the writer needs to fill the rest of its segment.
    fn start_next_file(&self, maintenance: &Arc<Maintenance>) {
        let Some(context) = &maintenance.committer.context else { return };
        let sealer = Arc::clone(&context.sealer);
        let task = self.add(maintenance, Lane::Urgent, "preparing a segment", move |maintenance, _| {
            let is_requested = &sealer.next_file.is_requested;
            is_requested.take();
            // This fails only in a store that takes no more commits.
            maintenance.committer.prepare_next_file().ok()?;
            sleep_until(is_requested)
        });
        context.sealer.next_file.is_requested.connect(&task);
    }

    /// Starts the task that compacts while a write waits for space. The compactor task cannot do this,
    /// because its lane may be busy with other stores.
    ///
    /// In memory, each seal wakes this task too, because a writer can fill hundreds of segments between two
    /// runs of the compactor.
    fn start_freeing_space(&self, maintenance: &Arc<Maintenance>) {
        const FREEING: &str = "freeing space";
        let task = self.add(maintenance, Lane::Urgent, FREEING, |maintenance, _| {
            with_permit(maintenance, || {
                let requests = &maintenance.state.space_requests;
                requests.is_due.take();
                let compact = |limit| match maintenance.compact_garbage(limit, None) {
                    // A write reports a disk that stays full.
                    Err(error) if error.kind() == ErrorKind::DiskFull => {}
                    compacted => maintenance.state.background_errors.record(FREEING, compacted),
                };
                if requests.is_pending() {
                    requests.serve(|| compact(GarbageLimit::Scarce));
                } else if maintenance.compaction_is_due(GarbageLimit::Busy) {
                    compact(GarbageLimit::Busy);
                }
                maintenance.state.log.catalog.remove_unpinned();
                sleep_until(&requests.is_due)
            })
        });
        maintenance.state.space_requests.is_due.connect(&task);
    }

    /// Starts the scrub task. A pass sleeps between its reads and can take hours, so it must not occupy a
    /// bounded lane.
    fn start_scrub(&self, maintenance: &Arc<Maintenance>) {
        let mut first_delay = Some(delay::SECOND);
        let task = self.add(maintenance, Lane::Urgent, "scrubbing", move |maintenance, stop| {
            // The first run only sets the timer, so the first pass begins a second after the start.
            if let Some(delay) = first_delay.take() {
                return Some(delay);
            }
            maintenance.scrub.run(Some(&|time| stop.pause(time)));
            Some(maintenance.scrub.until_next_pass().max(delay::SECOND))
        });
        task.wake();
    }

    /// Starts the warm-up and preload tasks, which readers wake. If the system refuses a thread, the readers do
    /// the work themselves.
    fn start_preloads(&self, maintenance: &Arc<Maintenance>, preloads_hash_index: bool) {
        let state = &maintenance.state;
        let mut warm_up = WarmUp::default();
        let task = self.add(maintenance, Lane::Bulk, "warming up", move |maintenance, stop| {
            let is_due = &maintenance.state.log.segments.warm_up_is_due;
            let has_fired = is_due.take();
            let has_more = maintenance.warm_up(&mut warm_up, &|| !stop.is_set(), &|time| stop.pause(time));
            // An event that races with `take` may go unnoticed, so one more run follows each event.
            if has_more || has_fired { Some(Duration::ZERO) } else { sleep_until(is_due) }
        });
        state.log.segments.warm_up_is_due.connect(&task);
        if state.log.segments.now().all().any(|segment| segment.is_in_demand()) {
            task.wake();
        }
        // The hash index has a task of its own. A get needs both the index and the segments, so the two are
        // loaded side by side.
        if preloads_hash_index {
            let task =
                self.add(maintenance, Lane::Index, "preloading the hash index", |maintenance, stop| {
                    maintenance.state.index.preload_slots(&|| !stop.is_set());
                    None
                });
            state.index.slots_in_demand().connect(&task);
            task.wake();
        }
    }

    /// Starts the task that wakes watches, unless it exists or the store should have no tasks.
    pub(crate) fn serve_watches(&self, maintenance: &Arc<Maintenance>) -> Result<()> {
        let state = &maintenance.state;
        if state.lifecycle.is_read_only() || !state.environment.background {
            return Ok(());
        }
        // The lock keeps `join` from missing the new task.
        let mut tasks = self.tasks();
        if self.stop.is_set() || state.wakeups.has_task() {
            return Ok(());
        }
        // The waker ignores wakeups while the server pauses, so both share this flag.
        let is_pausing = Arc::default();
        let mut server = WatchServer::new(Arc::clone(maintenance), Arc::clone(&is_pausing));
        let task = Task::new(Lane::Urgent, move || server.serve());
        task.reserve_threads().map_err(|e| Error::io("start a thread for", &state.dir, &e))?;
        state.wakeups.attach(Arc::new(WatchWaker { task: task.waker(), is_pausing }).into());
        tasks.push(task);
        Ok(())
    }

    /// Adds a sleeping task. `work` returns the delay until its next run, or `None` to sleep until a wakeup.
    /// `doing` names the work in the error that a panic causes.
    fn add(
        &self,
        maintenance: &Arc<Maintenance>,
        lane: Lane,
        doing: &'static str,
        mut work: impl FnMut(&Maintenance, &StopSignal) -> Option<Duration> + Send + 'static,
    ) -> Task {
        let maintenance = Arc::clone(maintenance);
        let stop = Arc::clone(&self.stop);
        let task = Task::new(lane, move || {
            maintenance.state.lifecycle.poison_on_panic(doing, || work(&maintenance, &stop))
        });
        self.tasks().push(task.clone());
        task
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the long work of all tasks, and waits for the compactor task. Nothing resets the stop signal, so
    /// only a store that is about to close may call this.
    pub(super) fn stop_compactor(&self) {
        self.stop.set();
        if let Some(compactor) = self.compactor.get() {
            compactor.stop();
        }
    }

    /// Ends the tasks and waits for the running ones. The state stays usable. If a task drops the last handle
    /// of its store, it does not wait for itself.
    pub(crate) fn join(&self) {
        self.stop.set();
        let tasks = std::mem::take(&mut *self.tasks());
        for task in &tasks {
            task.stop();
        }
    }
}

/// Arms `trigger`, and returns the delay of its task: `None` to sleep, or zero if the trigger has fired
/// meanwhile.
fn sleep_until(trigger: &Trigger) -> Option<Duration> {
    if trigger.arm() { None } else { Some(Duration::ZERO) }
}

/// Runs `work` under a permit to change files, and returns the delay of its task. The task of a deposed
/// writer sleeps instead. If the request for the permit fails, the task tries again after a second.
fn with_permit(maintenance: &Maintenance, work: impl FnOnce() -> Option<Duration>) -> Option<Duration> {
    let permit = maintenance.state.permit();
    maintenance.state.background_errors.record("locking the store", permit.as_ref().map_err(Error::clone));
    match permit {
        Ok(Some(_permit)) => work(),
        Ok(None) => None,
        Err(_) => Some(delay::SECOND),
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::{Maintenance, Threads};
    use crate::Options;

    #[test]
    fn tasks_start_again_on_the_same_state_after_a_join() {
        let store = Options::new().open_in_memory().unwrap();
        let state = store.state();
        // The store has started its own tasks. Each round starts new ones, which must take over the triggers.
        for _ in 0..2 {
            let committer = Arc::clone(&store.locked().maintenance.committer);
            let maintenance = Arc::new(Maintenance::new(committer, Default::default()));
            let threads = Threads::start(&maintenance).unwrap();
            threads.serve_watches(&maintenance).unwrap();
            assert!(state.wakeups.has_task());

            // The commits wake the new merger, which drops all but the newest version of the key.
            for _ in 0..10 {
                store.put("key", "value").unwrap();
            }
            pentad_testkit::until_within(Duration::from_secs(45), "a merge", || {
                state.index.current_records() == 1
            });

            // After the join, no task holds a reference to `maintenance`.
            threads.join();
            assert!(!state.wakeups.has_task() && Arc::strong_count(&maintenance) == 1);
        }
    }
}
