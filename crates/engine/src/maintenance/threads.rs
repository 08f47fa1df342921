//! The background threads of a store, and the loop of each.
//!
//! | thread | work |
//! | --- | --- |
//! | `pentad-commit` | leads the commits of futures |
//! | `pentad-mark` | records the durable watermark, expiries and settings |
//! | `pentad-index` | merges the runs of the index |
//! | `pentad-compact` | sweeps, compacts, sorts, writes checkpoints, and maps written pages |
//! | `pentad-scrub` | scrubs, if the option is set |
//! | `pentad-watch` | wakes watches; starts on demand |
//! | `pentad-preload`, `pentad-slots` | preload segments and the hash index after an open |
//!
//! A read-only store has at most the two threads that preload.
//!
//! Invariants: a thread that panics poisons its store, so that no caller waits for its work. If a necessary
//! thread cannot be started, none keeps running.

use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use super::warm_up::MapProgress;
use crate::env::lock::{Condvar, Mutex};
use crate::env::{Task, memory_limit};
use crate::error::{Error, Result};
use crate::write::queue::Queue;
use crate::write::settings::RECORDING;

/// How often to check whether a sync marker is due. A marker follows each synced group within this time.
const TICK: Duration = Duration::from_millis(100);
/// Expiries are recorded once in this many ticks, which is one second.
const EXPIRY_TICKS: u32 = 10;
/// The longest sleep of a thread that others unpark when there is work.
const PARK: Duration = Duration::from_secs(5);

/// The running threads, which are joined when the store is closed.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    handles: Mutex<Vec<JoinHandle<()>>>,
    tasks: Mutex<Vec<Task>>,
    stop: Arc<StopSignal>,
}

#[derive(Debug, Default)]
struct StopSignal {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl StopSignal {
    fn is_set(&self) -> bool {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for this many ticks. Returns `true` when it is time to stop. Spurious wakeups only shorten the
    /// wait.
    fn wait(&self, ticks: u32) -> bool {
        self.wait_for(TICK * ticks)
    }

    /// Waits for this long. Returns `true` when it is time to stop.
    fn wait_for(&self, time: Duration) -> bool {
        let mut stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        if !*stopped {
            let waited = self.changed.wait_timeout(stopped, time);
            (stopped, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        *stopped
    }

    /// Like [`Self::wait_for`], but [`std::thread::Thread::unpark`] also ends the wait.
    fn park_for(&self, time: Duration) -> bool {
        if !self.is_set() {
            std::thread::park_timeout(time);
        }
        self.is_set()
    }
}

impl Threads {
    /// Starts the threads of a store, if it should have any.
    pub(crate) fn start(maintenance: &Arc<Maintenance>) -> Result<Self> {
        let state = &maintenance.state;
        let threads = Self::default();
        if !state.environment.background {
            return Ok(threads);
        }
        if !state.lifecycle.is_read_only()
            && let Err(error) = threads.start_for_writes(maintenance)
        {
            // The started threads own the store and the lock on its directory, so they must end first.
            maintenance.committer.queue.stop();
            threads.join();
            return Err(error);
        }
        // Without these threads the readers do the work themselves, so the open does not fail for them.
        if !maintenance.preloadable().is_empty() {
            state
                .background_errors
                .record("preloading", threads.spawn(maintenance, "pentad-preload", preload_loop));
        }
        if state.index.has_slots_to_preload(memory_limit()) {
            state.background_errors.record(
                "preloading the hash index",
                threads.spawn(maintenance, "pentad-slots", preload_slots_loop),
            );
        }
        Ok(threads)
    }

    fn start_for_writes(&self, maintenance: &Arc<Maintenance>) -> Result<()> {
        let task = Queue::start_task(&maintenance.committer, |committer| &committer.queue)
            .map_err(|e| Error::io("start a thread for", &maintenance.state.dir, &e))?;
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(task);
        self.spawn(maintenance, "pentad-mark", sync_marker_loop)?;
        self.spawn(maintenance, "pentad-index", index_loop)?;
        self.spawn(maintenance, "pentad-compact", compaction_loop)?;
        if maintenance.state.options.scrub_bytes_per_second > 0 {
            self.spawn(maintenance, "pentad-scrub", scrub_loop)?;
        }
        Ok(())
    }

    /// Starts the thread that wakes watches, unless it runs already or the store should have no threads.
    pub(crate) fn serve_watches(&self, maintenance: &Arc<Maintenance>) -> Result<()> {
        let state = &maintenance.state;
        if state.lifecycle.is_read_only() || !state.environment.background || !state.wakeups.attach_thread() {
            return Ok(());
        }
        self.spawn(maintenance, "pentad-watch", |maintenance, _| maintenance.state.wakeups.serve())
            .inspect_err(|_| state.wakeups.detach_thread())
    }

    fn spawn(
        &self,
        maintenance: &Arc<Maintenance>,
        name: &'static str,
        work: fn(&Maintenance, &StopSignal),
    ) -> Result<()> {
        let (served, stop) = (Arc::clone(maintenance), Arc::clone(&self.stop));
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            served.state.lifecycle.poison_on_panic(&format!("working as {name}"), || work(&served, &stop));
        });
        let handle = spawned.map_err(|e| Error::io("start a thread for", &maintenance.state.dir, &e))?;
        self.handles.lock().unwrap_or_else(PoisonError::into_inner).push(handle);
        Ok(())
    }

    /// Ends the threads of a closed store and waits for them. If one of these threads drops the last handle,
    /// it does not wait for itself.
    pub(crate) fn join(&self) {
        *self.stop.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.stop.changed.notify_all();
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.iter().for_each(Task::stop);
        let handles = std::mem::take(&mut *self.handles.lock().unwrap_or_else(PoisonError::into_inner));
        for handle in handles {
            handle.thread().unpark();
            if handle.thread().id() != std::thread::current().id() {
                // The panic of the thread has been reported, and the store is poisoned.
                drop(handle.join());
            }
        }
    }
}

fn sync_marker_loop(maintenance: &Maintenance, stop: &StopSignal) {
    let state = &maintenance.state;
    let (mut tick, mut checked) = (0u32, state.published.tail());
    while !stop.wait(1) {
        tick = tick.wrapping_add(1);
        let is_second = tick.is_multiple_of(EXPIRY_TICKS);
        state
            .background_errors
            .record("writing a sync marker", maintenance.write_sync_marker_if_due(is_second));
        if is_second {
            state.background_errors.record(RECORDING, maintenance.committer.record_settings());
        }
        // Commits without a sync do not notice that the directory was removed.
        if is_second && std::mem::replace(&mut checked, state.published.tail()) != checked {
            state.background_errors.record("checking that the log exists", maintenance.check_not_removed());
        }
    }
}

/// Merges the runs of the index: often while there are writes, down to one run when there are none, and at
/// once when a range asks for it.
fn index_loop(maintenance: &Maintenance, stop: &StopSignal) {
    const BUSY: Duration = Duration::from_millis(5);
    /// If the store exceeds memory, a merge reads the keys of replaced versions from the disk and evicts hot
    /// pages. So the writers must be idle this many times longer before a merge starts.
    const DISK_FACTOR: u32 = 32;
    let state = &maintenance.state;
    let mut seen = state.published.tail();
    let mut idle = Duration::ZERO;
    let mut pause = TICK;
    state.index.expect_merger();
    while !stop.park_for(pause) {
        let now = state.published.tail();
        idle = if now == seen { idle + pause } else { Duration::ZERO };
        seen = now;
        let counted = if idle.is_zero() || state.log.segments.now().fits_in_memory() {
            idle
        } else {
            idle / DISK_FACTOR
        };
        let merged = maintenance.maintain_index(counted);
        pause = if merged || idle.is_zero() { BUSY } else { TICK };
    }
}

/// Compacts and writes checkpoints when they are due. On a separate thread, because sync markers must not
/// wait for this work.
fn compaction_loop(maintenance: &Maintenance, stop: &StopSignal) {
    /// How often to check, in ticks.
    const TICKS: u32 = 2;
    /// After this many checks without a write, the store counts as idle.
    const IDLE_CHECKS: u32 = 2;
    /// After this many checks with few writes, about two seconds, cold segments are sorted and written pages
    /// are mapped.
    const QUIET_CHECKS: u32 = 10;
    let state = &maintenance.state;
    let (mut seen, mut idle_checks, mut quiet_checks) = (state.published.tail(), 0, 0_u32);
    let mut mapped = MapProgress::default();
    while !stop.wait(TICKS) {
        let now = state.published.tail();
        idle_checks = if now == seen { idle_checks + 1 } else { 0 };
        quiet_checks = if maintenance.is_quiet_since(seen) { quiet_checks.saturating_add(1) } else { 0 };
        seen = now;
        let limit = if idle_checks >= IDLE_CHECKS { GarbageLimit::Idle } else { GarbageLimit::Busy };
        // Closing the store waits for this lock, so no other process has opened the directory yet.
        if let Ok(_still_open) = state.compaction_lock.try_lock()
            && state.lifecycle.check_writable().is_ok()
            && let Some(context) = &maintenance.committer.context
        {
            // Other processes may be filling the disk, and a reserve cannot be taken once it is full.
            context.reserve.replenish();
        }
        // The dropped entries count as garbage from then on.
        maintenance.sweep_namespaces();
        maintenance.try_sweep_ranges();
        if state.options.auto_compact && maintenance.compaction_is_due(limit) {
            // A failure leaves the store unchanged or poisons it. The work is retried.
            state
                .background_errors
                .record("compacting", maintenance.compact_garbage(limit, Some(&|time| !stop.wait_for(time))));
        }
        // Compactions and checkpoints wait for a sort, so it stops pausing once the log has grown by a
        // segment.
        let is_late = || state.published.tail().0.saturating_sub(now.0) > state.options.segment_bytes;
        let is_quiet = quiet_checks >= QUIET_CHECKS;
        if is_quiet
            && let Some(sorted) = maintenance.sort_if_due(Some(&|time| is_late() || !stop.wait_for(time)))
        {
            state.background_errors.record("sorting", sorted);
            quiet_checks = 0;
        }
        if let Some(written) = maintenance.checkpoint_if_due(limit) {
            state.background_errors.record("writing a checkpoint", written);
        }
        if is_quiet {
            maintenance.map_runs();
            maintenance.map_written(&mut mapped, &|time| !stop.wait_for(time));
        }
    }
}

/// Preloads segments. Readers unpark the thread; the timeout only finds segments that compaction has removed.
fn preload_loop(maintenance: &Maintenance, stop: &StopSignal) {
    maintenance.preload(&|| !stop.park_for(PARK), &|time| !stop.wait_for(time));
}

/// Preloads the hash index. On a separate thread, because gets need both it and the segments.
fn preload_slots_loop(maintenance: &Maintenance, stop: &StopSignal) {
    maintenance.state.index.preload_slots(&|| !stop.park_for(PARK), &|| !stop.is_set());
}

/// Scrubs at the configured speed. On a separate thread, because it waits between reads.
fn scrub_loop(maintenance: &Maintenance, stop: &StopSignal) {
    while !stop.wait(EXPIRY_TICKS) {
        maintenance.scrub.run(Some(&|time| !stop.wait_for(time)));
    }
}
