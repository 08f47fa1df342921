//! The options of a record log, and its open. It uses the recovery of a store, with records in place of
//! commits.
//!
//! An open takes these steps:
//!
//! 1. It finds or creates the directory, and locks it.
//! 2. It replays all frames into memory, and checks that no acknowledged record is missing or damaged.
//! 3. It makes the log writable. That includes writing the undecided frames again, because they may exist
//!    only in the page cache.
//! 4. It builds the shared state, and starts the log's thread.
//!
//! `ReplayState::check` therefore runs up to three times. `recover_and_check` checks the log without the
//! undecided frames, and then a copy with them, so that a refusal comes before step 3. `load` checks the real
//! state once step 3 has replayed those frames into it.
//!
//! Invariant: the open changes nothing until it has read the whole log and found it valid. A log that has
//! lost acknowledged records is refused, because its owner would break promises to other nodes.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::handle::RecordLog;
use super::queue::Queue;
use super::replay::ReplayState;
use super::share::Sharing;
use super::state::RecordLogState;
use super::writer::RecordWriter;
use crate::env::lock::Mutex;
use crate::env::{Environment, LockMode, PoisoningDisk, TakeoverGuard};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::{Identity, LogKind};
use crate::format::limits::Alignment;
use crate::format::{align_up, names};
use crate::log::catalog_file::CatalogFile;
use crate::log::create::{IfMissing, Plan, find_or_create, sync_name};
use crate::log::directory::{hold, ownership, take_lock};
use crate::log::feature_flags::FeatureFlags;
use crate::log::recovery::counter_limits::check_numbers;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::resume::resume;
use crate::log::recovery::{Checkpointed, Recovered, recover, replay_undecided};
use crate::log::reserve::Reserve;
use crate::log::sealing::sealer::{Sealer, Sealing};
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogContext, PAGE_BYTES};

/// The permitted lengths of a segment: 4 KiB to 1 GiB.
const SEGMENT_BYTES_RANGE: RangeInclusive<u64> = (4 << 10)..=(1 << 30);

/// Settings of a [`RecordLog`]. The defaults work.
#[derive(Clone, Debug)]
pub struct RecordLogOptions {
    pub(super) segment_bytes: u64,
    pub(super) recent_bytes: u64,
    pub(super) create: bool,
    pub(super) waits_for_space: bool,
    pub(super) erases_purged: bool,
    pub(super) environment: Environment,
}

impl Default for RecordLogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            recent_bytes: 32 << 20,
            create: true,
            waits_for_space: false,
            erases_purged: false,
            environment: Environment::real(),
        }
    }
}

impl RecordLogOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Length of a segment in bytes, from 4 KiB to 1 GiB. Space is freed in whole segments. Default 64 MiB.
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// How many bytes of the newest records stay in memory after they were written. Unwritten records are in
    /// memory too. Default 32 MiB.
    pub fn recent_bytes(mut self, bytes: u64) -> Self {
        self.recent_bytes = bytes;
        self
    }

    /// Whether to create a missing log. Default yes. If you know that the log existed, say no, so that its
    /// loss is noticed.
    pub fn create(mut self, create: bool) -> Self {
        self.create = create;
        self
    }

    /// Whether records wait on a full disk until the disk has space or the log is closed. They are readable
    /// meanwhile; their callbacks come late, and later calls wait behind them. Default no: a full disk ends
    /// the log like any other failure. A log without its own thread never waits.
    pub fn wait_for_room(mut self, waits: bool) -> Self {
        self.waits_for_space = waits;
        self
    }

    /// For nodes: a purge of all records also removes the last segment. That suits only rare purges.
    #[doc(hidden)]
    pub fn erase_purged(mut self) -> Self {
        self.erases_purged = true;
        self
    }

    /// The disk, clock and randomness to use, and whether the log has its own thread. Without one, everything
    /// happens on the caller's thread before the call returns.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Opens the record log at `path`. Creates it if there is none.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::StoreNotFound`]: there is no log and the options do not permit creating one, or the
    ///   parent directory does not exist.
    /// - [`ErrorKind::NotAStore`]: the path has something else.
    /// - [`ErrorKind::Locked`]: the log is open elsewhere.
    /// - [`ErrorKind::Damaged`]: acknowledged records are missing or altered. The message names the file and
    ///   the offset.
    ///
    /// None of these changes anything on disk.
    pub fn open(&self, path: impl AsRef<Path>) -> Result<RecordLog> {
        if !SEGMENT_BYTES_RANGE.contains(&self.segment_bytes) {
            let text = format!("segment_bytes is {}; it must be between 4 KiB and 1 GiB", self.segment_bytes);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        RecordLog::open_with(path.as_ref(), self)
    }
}

impl RecordLog {
    pub(super) fn open_with(path: &Path, options: &RecordLogOptions) -> Result<Self> {
        let plan = Plan { kind: LogKind::Records, alignment: Alignment::Compact };
        let if_missing = if options.create { IfMissing::Create } else { IfMissing::Fail };
        find_or_create(&options.environment, path, plan, if_missing).map_err(with_advice)?;
        // From here on, `dir` leads to this very directory in `environment`, whatever happens to `path`.
        let (dir, environment) = hold(&options.environment, path, names::IDENTITY)?;
        let options = &options.clone().environment(environment);
        let disk = &options.environment.disk;
        let lock = take_lock(&**disk, &dir, LockMode::Exclusive)?;
        // The identity is read again under the lock.
        let identity =
            find_or_create(&options.environment, &dir, plan, IfMissing::Fail).map_err(with_advice)?;
        if identity.features.read_only_compatible != 0 {
            let text = format!(
                "{} uses features that this program cannot write (bits {:#x})",
                dir.display(),
                identity.features.read_only_compatible
            );
            return Err(Error::newer_format(text));
        }
        // The creator of the log may have crashed before it synced the parent directory.
        sync_name(&**disk, &dir)?;
        let state = load(dir, *identity, options).map_err(with_advice)?;
        *state.lock.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(lock);
        Self::new(Arc::new(state))
    }
}

/// Recovers the log in `dir`, makes it writable, and builds its state. The caller holds the lock.
fn load(dir: PathBuf, identity: Identity, options: &RecordLogOptions) -> Result<RecordLogState> {
    // The guard checks for each writable file that this process still owns the directory. It stops this
    // writer if a writer on another mount takes the directory. Its `poisoned` holds the failure that ends all
    // writes.
    let mut environment = options.environment.clone();
    let guard = TakeoverGuard::new(&dir);
    ownership::take(&environment, &dir, &guard)?;
    let poisoned = Arc::clone(&guard.poisoned);
    environment.disk = Arc::new(PoisoningDisk::new(environment.disk, guard));

    let segments = Arc::new(SegmentTable::default());
    let mut replayed = ReplayState::new(Arc::clone(&segments));
    let recovered = recover_and_check(&environment, &dir, &identity, &mut replayed)?;
    let first_retained = recovered.catalog.retention_watermark.0;
    segments.change(recovered.segments.iter().cloned(), &[]);

    let segment_bytes = align_up(options.segment_bytes, PAGE_BYTES);
    let context = writer_context(&environment, &dir, identity, &recovered, &segments, segment_bytes);
    // `resume` replays the undecided frames into `replayed`, so the result is checked once more below.
    let writer = resume(context, recovered, &mut replayed)?;
    if let Some(error) = poisoned.get() {
        return Err(error.clone());
    }
    replayed.check(&dir, first_retained)?;

    let (index, written) = replayed.finish();
    let sharing = Sharing::new(FeatureFlags::load(&identity, &writer.context.catalog), segment_bytes);
    let clock = Arc::clone(&environment.clock);
    let closing = Arc::new(AtomicBool::new(false));
    let waits_for_space = options.waits_for_space && environment.background;
    let stop_waiting = waits_for_space.then(|| Arc::clone(&closing));
    Ok(RecordLogState {
        environment,
        dir,
        alignment: identity.alignment.bytes(),
        recent_bytes: options.recent_bytes,
        segments,
        queue: Queue::new(index),
        record_writer: Mutex::new(Some(RecordWriter {
            writer,
            clock,
            written,
            stop_waiting,
            erases_purged: options.erases_purged,
        })),
        sharing,
        poisoned,
        closing,
        lock: Mutex::new(None),
    })
}

/// Assembles what the writer of the log needs.
fn writer_context(
    environment: &Environment,
    dir: &Path,
    identity: Identity,
    recovered: &Recovered,
    segments: &Arc<SegmentTable>,
    segment_bytes: u64,
) -> LogContext {
    let catalog = CatalogFile::new(Arc::clone(&environment.disk), dir.to_owned(), recovered.catalog.clone());
    let reserve = Reserve::open(&environment.disk, dir, identity.log_kind(), segment_bytes, segments);
    LogContext {
        environment: environment.clone(),
        dir: dir.to_owned(),
        identity,
        catalog: Arc::new(catalog),
        segments: Arc::clone(segments),
        // `resume` sets the real id.
        next_segment: Arc::new(AtomicU64::new(0)),
        reserve: Arc::new(reserve),
        sealer: Arc::new(Sealer::new(Sealing::AtOnce, segment_bytes)),
    }
}

/// Reads the log into `replayed`, and refuses it if it is invalid. This changes nothing on disk.
fn recover_and_check(
    environment: &Environment,
    dir: &Path,
    identity: &Identity,
    replayed: &mut ReplayState,
) -> Result<Recovered> {
    let no_checkpoint = Checkpointed::default();
    let recovered =
        recover(&environment.disk, dir, identity, &mut RecoveryPolicy::Refuse, &no_checkpoint, replayed)?;
    let first_retained = recovered.catalog.retention_watermark.0;
    replayed.check(dir, first_retained)?;
    // `end_state` has the counters of the log after its last frame, including the undecided frames.
    let mut end_state = recovered.state;
    if let Some(active) = recovered.active.as_ref().filter(|active| !active.undecided.is_empty()) {
        // The undecided frames are replayed on a copy first, because a refusal must come before they are
        // written again.
        let mut trial = replayed.clone();
        replay_undecided(active, identity, &mut end_state, &mut RecoveryPolicy::Refuse, &mut trial)?;
        // The trial has moved the end of the segment. The undecided frames count only after they are written
        // again.
        active.segment.set_end(active.durable_end);
        trial.check(dir, first_retained)?;
    }
    check_numbers(dir, &recovered, &end_state)?;
    Ok(recovered)
}

/// Adds advice to an error that reports damage.
fn with_advice(error: Error) -> Error {
    if error.kind() != ErrorKind::Damaged {
        return error;
    }
    let step = "nothing was changed; this log has lost acknowledged records, so it must not be used again: \
                remove its member from the cluster, and let it join again with an empty directory";
    Error::new(ErrorKind::Damaged, format!("{error}; {step}"))
}
