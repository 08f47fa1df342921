//! The state that all handles of an open store share.
//!
//! Lock order: `compacting` or `settings`, the commit leadership (`queue`), `writer`, the catalog. `pins`, the state of the
//! scrub and the locks of the index come last and are held only for moments. Readers take only these.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use super::background_errors::Upkeep;
use super::batch_log::BatchLog;
use super::clock_offset::ClockOffset;
use super::counters::Counters;
use super::log_entries::LogEntries;
use super::namespaces::Namespaces;
use super::pins::Pins;
use super::published::Published;
use super::time::StoreTime;
use super::wakeups::Wakeups;
use crate::check::scrub::Scrub;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Environment, Lock, Process, Scratch};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::Identity;
use crate::format::keyspace::Keyspace;
use crate::index::{Extent, Index, View};
use crate::log::announce::Announced;
use crate::log::catalog_file::CatalogFile;
use crate::log::recovery::policy::Skipped;
use crate::log::reserve::Reserve;
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogWriter, Shared};
use crate::maintenance::checkpoint::Checkpoints;
use crate::maintenance::compaction::Left;
use crate::numbers::Timestamp;
use crate::options::{Options, Retention};
use crate::write::batch::Outcome;
use crate::write::job::{Job, JobResult};
use crate::write::queue::Queue;
use crate::write::queue::panics::panic_message;
use crate::write::range_tombstones::StandingRanges;
use crate::write::settings::Settings;

/// The shared state of an open store.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) environment: Environment,
    pub(crate) dir: PathBuf,
    /// The identity at the time of the open.
    pub(crate) identity: Identity,
    /// The features that the identity on disk announces.
    pub(crate) announced: Announced,
    pub(crate) namespaces: Namespaces,
    /// The range tombstones in the log.
    pub(crate) standing_ranges: StandingRanges,
    pub(crate) options: Options,
    pub(crate) read_only: bool,
    /// The parts that were skipped when a damaged store was opened.
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) catalog: Arc<CatalogFile>,
    pub(crate) segments: Arc<SegmentTable>,
    /// The disk reserve. In a store that is open for reading only, its state at the open.
    pub(crate) reserve: Arc<Reserve>,
    /// The parts for creating segments; `None` if the store is open for reading only.
    pub(crate) shared: Option<Shared>,
    pub(crate) index: Index<LogEntries>,
    /// The home of the long arrays of the index and of compactions.
    pub(crate) scratch: Scratch,
    pub(crate) batches: BatchLog,
    /// The current retention, which begins with that of the options or of the settings.
    pub(crate) retention: Mutex<Retention>,
    /// The limit on the history, of the options or of the settings.
    pub(crate) history_bytes: Option<u64>,
    /// The settings in the log. Held while a change of them is committed.
    pub(crate) settings: Mutex<Settings>,
    pub(crate) time: StoreTime,
    pub(crate) clock_offset: Mutex<ClockOffset>,
    pub(crate) published: Published,
    pub(crate) pins: Pins,
    /// The watches that wait for the next commit.
    pub(crate) wakeups: Wakeups,
    pub(crate) queue: Queue<Job, JobResult>,
    /// The end of the log, used by the commit leader. `None` after closing, and in a store that is open for
    /// reading only.
    pub(crate) writer: Mutex<Option<LogWriter>>,
    /// Why the store accepts no more writes. Shared with the disk, which sets it when the sync of a directory
    /// fails.
    pub(crate) poisoned: Arc<OnceLock<Error>>,
    /// Set first when the store is closed, to stop long work.
    pub(crate) closing: AtomicBool,
    pub(crate) closed: AtomicBool,
    /// Whether the store is closed and still has its files mapped.
    pub(crate) release_is_due: AtomicBool,
    /// The lock on the directory, released at close.
    pub(crate) lock: Mutex<Option<Box<dyn Lock>>>,
    /// The process that holds the lock.
    pub(crate) process: Process,
    /// Whether an entry has expired since the time was last recorded.
    pub(crate) expiry_seen: AtomicBool,
    pub(crate) counters: Counters,
    pub(crate) upkeep: Upkeep,
    pub(crate) scrub: Scrub,
    /// Held by the running compaction or checkpoint.
    pub(crate) compacting: Mutex<Left>,
    pub(crate) checkpoints: Checkpoints,
}

impl Core {
    /// Runs a job and waits for its result.
    pub(crate) fn run(&self, job: Job) -> Result<Outcome> {
        self.check_writable()?;
        let bytes = job.bytes();
        self.queue.run(job, bytes, self).unwrap_or_else(|_| Err(self.closed_error()))
    }

    /// Runs jobs in order and waits for all results.
    pub(crate) fn run_all(&self, jobs: Vec<Job>) -> Result<Vec<Result<Outcome>>> {
        self.check_writable()?;
        self.queue.run_all(jobs, Job::bytes, self).map_err(|_| self.closed_error())
    }

    pub(crate) fn writer(&self) -> MutexGuard<'_, Option<LogWriter>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the store accepts no writes.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.read_only {
            let text = format!("{} is open for reading only", self.dir.display());
            return Err(Error::new(ErrorKind::ReadOnly, text));
        }
        self.check_open()?;
        self.check_process()?;
        match self.poisoned.get() {
            None => Ok(()),
            Some(cause) => Err(Error::new(
                ErrorKind::Poisoned,
                format!(
                    "{} takes no more writes after a failure; close it and open it again. The failure: {cause}",
                    self.dir.display()
                ),
            )),
        }
    }

    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closed.load(Ordering::Acquire) { Err(self.closed_error()) } else { Ok(()) }
    }

    /// Fails in a forked child, which has neither the lock nor the threads of the store.
    pub(crate) fn check_process(&self) -> Result<()> {
        if self.process.is_current() {
            return Ok(());
        }
        let text = format!("{} was opened before this process was forked; open it here", self.dir.display());
        Err(Error::new(ErrorKind::Closed, text))
    }

    pub(crate) fn closed_error(&self) -> Error {
        Error::new(ErrorKind::Closed, format!("{} was closed", self.dir.display()))
    }

    /// Stops all writes, because the state of the disk is unknown.
    pub(crate) fn poison(&self, error: &Error) {
        // The first failure is reported, because later ones follow from it.
        self.poisoned.get_or_init(|| error.clone());
    }

    /// Runs `work`. If it panics, poisons the store before the panic continues.
    pub(crate) fn poison_on_panic<T>(&self, doing: &str, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.poison_by_panic(doing, panic_message(&*panic));
            resume_unwind(panic)
        })
    }

    /// Poisons the store after a panic with `message`, because the thread may have left its work half-done.
    pub(crate) fn poison_by_panic(&self, doing: &str, message: &str) -> Error {
        let text = format!("a thread panicked while {doing} in {}: {message}", self.dir.display());
        let error = Error::new(ErrorKind::Poisoned, text);
        self.poison(&error);
        error
    }

    /// The view of a read that begins now.
    pub(crate) fn view(&self) -> View {
        let (sequence, tail) = self.published.both();
        View { sequence, tail, time: self.time.now() }
    }

    /// The oldest view in use.
    pub(crate) fn horizon(&self) -> View {
        self.pins.horizon(|| self.view())
    }

    /// The same with an earlier reading of the clock.
    pub(crate) fn horizon_at(&self, time: Timestamp) -> View {
        self.pins.horizon(|| {
            let (sequence, tail) = self.published.both();
            View { sequence, tail, time }
        })
    }

    /// Removes expired entries from the count of live ones. If there were any, the time must be recorded, so
    /// that nobody sees them return.
    pub(crate) fn note_expiries(&self) {
        self.note_expiries_at(self.time.now());
    }

    /// The same with an earlier reading of the clock.
    pub(crate) fn note_expiries_at(&self, now: Timestamp) {
        if self.index.reap(now) > 0 {
            self.expiry_seen.store(true, Ordering::Release);
            self.wakeups.ring();
        }
    }

    /// The number of live entries at `now`. Handles expired ones like [`Core::note_expiries`].
    pub(crate) fn len_at(&self, now: Timestamp) -> u64 {
        self.note_expiries_at(now);
        self.index.len(now)
    }

    /// The number of live entries in a keyspace at a view in use. For a namespace this takes time in
    /// proportion to them.
    pub(crate) fn len_in(&self, keyspace: Keyspace, view: View) -> u64 {
        if keyspace.is_own() { self.len_at(view.time) } else { self.count_live(keyspace, view) }
    }

    /// Notes that no reader can reach an entry any more.
    pub(crate) fn count_dead(&self, version: &Extent) {
        if let Some(segment) = self.segments.now().in_slot(version.address.slot()) {
            segment.count_live(-version.bytes.cast_signed());
        }
    }

    /// Bytes of entries that a reader can still reach.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.segments.now().all().map(|segment| segment.live_bytes()).sum()
    }
}
