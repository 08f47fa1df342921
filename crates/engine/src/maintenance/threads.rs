//! The background threads of a store. They lead the commits of futures, record how far the log is durable,
//! merge the runs of the index, compact and write checkpoints, preload segments and the slot table, and
//! scrub if the option is set.
//!
//! Invariants: a thread that panics first poisons its store, so that nobody waits for its work. If a
//! necessary thread cannot be started, none keeps running.

use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::compaction::Limit;
use super::warm_up::Mapped;
use crate::env::lock::{Condvar, Mutex};
use crate::env::memory_limit;
use crate::error::{Error, Result};
use crate::log::frame_writer::Buffers;
use crate::numbers::LogOffset;
use crate::state::store_state::Core;
use crate::write::settings::RECORDING;

/// How often to check whether a mark is due. So a mark follows each synced group within this time.
const TICK: Duration = Duration::from_millis(100);
/// After this many ticks, once a second, expiries are recorded.
const EXPIRY_TICKS: u32 = 10;
/// How long a thread parks at most that others unpark when there is work.
const PARK: Duration = Duration::from_secs(5);

/// The running threads, which are joined when the store is closed.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    handles: Mutex<Vec<JoinHandle<()>>>,
    stop: Arc<Stop>,
}

#[derive(Debug, Default)]
struct Stop {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    /// The same, but [`std::thread::Thread::unpark`] also ends the wait.
    fn park_for(&self, time: Duration) -> bool {
        if !self.is_set() {
            std::thread::park_timeout(time);
        }
        self.is_set()
    }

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
}

impl Threads {
    /// Starts the threads of a store, if it should have any.
    pub(crate) fn start(core: &Arc<Core>) -> Result<Self> {
        let threads = Self::default();
        if !core.environment.background {
            return Ok(threads);
        }
        if !core.read_only
            && let Err(error) = threads.start_for_writes(core)
        {
            // The started threads own the store and the lock on its directory, so they must end first.
            core.queue.stop();
            threads.join();
            return Err(error);
        }
        // Without these threads the readers do the work themselves, so the open does not fail for them.
        if !core.preloadable().is_empty() {
            core.upkeep.note("preloading", threads.spawn(core, "pentad-preload", preload_until));
        }
        if core.index.has_slots_to_preload(memory_limit()) {
            core.upkeep
                .note("preloading the slot table", threads.spawn(core, "pentad-slots", preload_slots_until));
        }
        Ok(threads)
    }

    fn start_for_writes(&self, core: &Arc<Core>) -> Result<()> {
        core.queue.expect_thread();
        self.spawn(core, "pentad-commit", |core, _| core.queue.serve(core))?;
        self.spawn(core, "pentad-mark", mark_until)?;
        self.spawn(core, "pentad-index", index_until)?;
        self.spawn(core, "pentad-compact", compact_until)?;
        if core.options.scrub_bytes_per_second > 0 {
            self.spawn(core, "pentad-scrub", scrub_until)?;
        }
        Ok(())
    }

    /// Starts the thread that wakes watches, unless it runs already or the store should have no threads.
    pub(crate) fn serve_watches(&self, core: &Arc<Core>) -> Result<()> {
        if core.read_only || !core.environment.background || !core.wakeups.claim() {
            return Ok(());
        }
        self.spawn(core, "pentad-watch", |core, _| core.wakeups.serve())
            .inspect_err(|_| core.wakeups.disclaim())
    }

    fn spawn(&self, core: &Arc<Core>, name: &'static str, work: fn(&Core, &Stop)) -> Result<()> {
        let (served, stop) = (Arc::clone(core), Arc::clone(&self.stop));
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            served.poison_on_panic(&format!("working as {name}"), || work(&served, &stop));
        });
        let handle = spawned.map_err(|e| Error::io("start a thread for", &core.dir, &e))?;
        self.handles.lock().unwrap_or_else(PoisonError::into_inner).push(handle);
        Ok(())
    }

    /// Ends the threads of a closed store and waits for them. If one of these threads drops the last handle,
    /// it does not wait for itself.
    pub(crate) fn join(&self) {
        *self.stop.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.stop.changed.notify_all();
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

fn mark_until(core: &Core, stop: &Stop) {
    let (mut tick, mut checked) = (0u32, core.published.tail());
    while !stop.wait(1) {
        tick = tick.wrapping_add(1);
        let is_second = tick.is_multiple_of(EXPIRY_TICKS);
        core.upkeep.note("recording marks", core.mark_if_due(is_second));
        if is_second {
            core.upkeep.note(RECORDING, core.record_settings());
        }
        // Commits without a sync do not notice that the directory was removed.
        if is_second && std::mem::replace(&mut checked, core.published.tail()) != checked {
            core.upkeep.note("looking for the log", core.check_not_removed());
        }
    }
}

/// Merges the runs of the index: often while there are writes, down to one run when there are none, and at
/// once when a range asks for it.
fn index_until(core: &Core, stop: &Stop) {
    const BUSY: Duration = Duration::from_millis(5);
    /// Beyond memory a merge reads the keys of replaced versions from the disk, and displaces hot pages. So a
    /// pause of the writers must be this many times longer to start one.
    const DISK_FACTOR: u32 = 32;
    let mut seen = core.published.tail();
    let mut idle = Duration::ZERO;
    let mut pause = TICK;
    core.index.expect_merger();
    while !stop.park_for(pause) {
        let now = core.published.tail();
        idle = if now == seen { idle + pause } else { Duration::ZERO };
        seen = now;
        let counted =
            if idle.is_zero() || core.segments.now().fits_in_memory() { idle } else { idle / DISK_FACTOR };
        let merged = core.maintain_index(counted);
        pause = if merged || idle.is_zero() { BUSY } else { TICK };
    }
}

/// Compacts and writes checkpoints when it pays. On a separate thread, because marks must not wait for that.
fn compact_until(core: &Core, stop: &Stop) {
    /// How often to check, in ticks.
    const TICKS: u32 = 2;
    /// After this many checks without a write, the store counts as idle.
    const IDLE_LOOKS: u32 = 2;
    /// After this many checks with few writes, cold segments are sorted and written pages are mapped.
    const CALM_LOOKS: u32 = 10;
    let (mut seen, mut quiet, mut calm) = (core.published.tail(), 0, 0_u32);
    let mut mapped = Mapped::default();
    while !stop.wait(TICKS) {
        let now = core.published.tail();
        quiet = if now == seen { quiet + 1 } else { 0 };
        calm = if core.is_calm_since(seen) { calm.saturating_add(1) } else { 0 };
        seen = now;
        let limit = if quiet >= IDLE_LOOKS { Limit::Idle } else { Limit::Busy };
        // Closing the store waits for this lock, so nobody else has opened the directory yet.
        if let Ok(_still_open) = core.compacting.try_lock()
            && core.check_writable().is_ok()
            && let Some(shared) = &core.shared
        {
            // Other processes may be filling the disk, and a reserve cannot be taken once it is full.
            shared.reserve.hold();
        }
        // The dropped entries count as garbage from then on.
        core.sweep_namespaces();
        core.sweep_ranges_if_free();
        if core.options.auto_compact && core.compaction_is_due(limit) {
            // A failure leaves the store unchanged or poisons it. The work is retried.
            core.upkeep.note("compacting", core.compact_garbage(limit, Some(&|time| !stop.wait_for(time))));
        }
        // Garbage and checkpoints wait for a sort, so it stops resting once a segment has been written.
        let is_late = || core.published.tail().0.saturating_sub(now.0) > core.options.segment_bytes;
        let is_calm = calm >= CALM_LOOKS;
        if is_calm && let Some(sorted) = core.sort_if_due(Some(&|time| is_late() || !stop.wait_for(time))) {
            core.upkeep.note("sorting", sorted);
            calm = 0;
        }
        if core.checkpoint_is_due(limit) {
            core.upkeep.note("writing a checkpoint", core.checkpoint());
        }
        if is_calm {
            core.map_runs();
            core.map_written(&mut mapped, &|time| !stop.wait_for(time));
        }
    }
}

/// Preloads segments. Readers unpark the thread; the timeout only finds segments that compaction has removed.
fn preload_until(core: &Core, stop: &Stop) {
    core.preload(&|| !stop.park_for(PARK), &|time| !stop.wait_for(time));
}

/// Preloads the slot table. On a separate thread, because gets need both it and the segments.
fn preload_slots_until(core: &Core, stop: &Stop) {
    core.index.preload_slots(&|| !stop.park_for(PARK), &|| !stop.is_set());
}

/// Scrubs at the configured speed. On a separate thread, because it waits between reads.
fn scrub_until(core: &Core, stop: &Stop) {
    while !stop.wait(EXPIRY_TICKS) {
        core.scrub(Some(&|time| !stop.wait_for(time)));
    }
}

impl Core {
    /// Merges runs of the index, if that pays after this much time without writes. Returns `true` if there
    /// may be more to do.
    pub(crate) fn maintain_index(&self, idle: Duration) -> bool {
        // So that the merge does not treat expired entries as live.
        self.note_expiries();
        self.index.maintain(self.view(), idle)
    }

    /// Poisons the store if its active segment was removed.
    fn check_not_removed(&self) -> Result<()> {
        if self.check_writable().is_err() {
            return Ok(());
        }
        self.at_log_end(|writer| writer.check_not_removed())
    }

    /// Whether little was written since the log ended at `tail`.
    pub(crate) fn is_calm_since(&self, tail: LogOffset) -> bool {
        self.published.tail().0.saturating_sub(tail.0) <= self.options.segment_bytes / 64
    }

    /// Does all background work that is due, once.
    pub(crate) fn maintain(&self) -> Result<()> {
        self.check_writable()?;
        self.check_not_removed()?;
        self.upkeep.note(RECORDING, self.record_settings());
        self.mark_if_due(true)?;
        while self.maintain_index(Duration::MAX) {}
        self.sweep_namespaces();
        self.sweep_ranges_if_free();
        if self.options.auto_compact && self.compaction_is_due(Limit::Idle) {
            self.poison_on_panic("compacting", || self.compact_garbage(Limit::Idle, None))?;
        }
        self.poison_on_panic("sorting", || self.sort_if_due(None)).transpose()?;
        if self.checkpoint_is_due(Limit::Idle) {
            self.poison_on_panic("writing a checkpoint", || self.checkpoint())?;
        }
        self.map_runs();
        self.scrub(None);
        Ok(())
    }

    /// Appends a mark if no later frame has recorded the last sync, or if expiries must be recorded. In the
    /// latter case the mark is synced. Also frees the buffers that large groups have left.
    fn mark_if_due(&self, record_expiries: bool) -> Result<()> {
        use std::sync::atomic::Ordering;
        if self.check_writable().is_err() {
            return Ok(());
        }
        if record_expiries {
            self.note_expiries();
        }
        // Cleared before the time for the mark is read. Later expiries belong to the next mark.
        let expiries = record_expiries && self.expiry_seen.swap(false, Ordering::AcqRel);
        let unmarked = {
            let mut guard = self.writer.try_lock().ok();
            // If somebody is writing, that frame carries the mark.
            guard.as_mut().and_then(|guard| guard.as_mut()).is_some_and(|writer| {
                writer.buffers.trim(Buffers::IDLE_BYTES_MAX);
                writer.state.mark > writer.written_mark
            })
        };
        if !expiries && !unmarked {
            return Ok(());
        }
        let marked = self.at_log_end(|writer| {
            self.append_mark(writer)?;
            if expiries {
                writer.sync()?;
            }
            writer.active.segment.set_end(writer.active.tail);
            Ok(())
        });
        if expiries && marked.is_err() {
            self.expiry_seen.store(true, Ordering::Release);
        }
        marked
    }
}
