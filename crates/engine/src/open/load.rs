//! The steps of an open: identify the directory, take the lock, read the log, and make it writable.
//!
//! [`find_and_hold`] finds or creates the directory. It also *holds* it: all later paths lead to this
//! directory, even if it is moved. The caller then takes a lock, and every kind of open goes through
//! [`load`]:
//!
//! 1. Find the checkpoint, and replay the log after it.
//! 2. Settle the end of the log. Valid frames that may not be durable are *undecided*. A reader just replays
//!    them, and a writer also makes them durable.
//! 3. Decide where the batch log and the history begin. The *batch log* is the retained commits. The
//!    *history* is the commits whose older versions the index keeps.
//! 4. Build the indexes.
//! 5. Assemble the state that answers reads.
//! 6. Add the write path and the maintenance.
//!
//! Invariant: nothing is created or changed, including the lock file, before the identity was checked. No
//! frame is changed before the log was read and found valid.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::checkpoint;
use super::checkpoint::{FoundCheckpoint, Replayed};
use super::namespaces::load_namespaces;
use super::open_store::OpenStore;
use super::ranges::RangeLoader;
use crate::check::locked_store::LockedStore;
use crate::env::lock::{Mutex, OnceLock};
use crate::env::{Environment, Lock, LockMode, PoisoningDisk, Process, Scratch, TakeoverGuard};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::{Identity, LogKind};
use crate::format::{align_up, names};
use crate::index::View;
use crate::log::catalog_file::CatalogFile;
use crate::log::checkpoint::reader::CheckpointFile;
use crate::log::closed_store::trim_sealed;
use crate::log::commit_search::CommitSearch;
use crate::log::create::{Plan, find_or_create, sync_name};
use crate::log::directory::{self, ownership};
use crate::log::feature_flags::FeatureFlags;
use crate::log::publisher::{Publisher, WriterLock};
use crate::log::recovery::counter_limits::check_numbers;
use crate::log::recovery::followed::Observed;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::resume::resume;
use crate::log::recovery::{LogState, Recovered, Replay, replay_undecided, state_with_undecided};
use crate::log::reserve::Reserve;
use crate::log::sealing::sealer::{Sealer, Sealing};
use crate::log::sealing::unlisted;
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogContext, LogWriter, PAGE_BYTES};
use crate::maintenance::checkpoint::Checkpoints;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::{LogOffset, SegmentId, Sequence};
use crate::options::{Options, Retention, Warning};
use crate::state::background_errors::BackgroundErrors;
use crate::state::batch_log::BatchLog;
use crate::state::counters::Counters;
use crate::state::lifecycle::Lifecycle;
use crate::state::namespaces::Namespaces;
use crate::state::pins::Pins;
use crate::state::published::Published;
use crate::state::replayed_history::ReplayedHistory;
use crate::state::store_state::{LogFiles, StoreState};
use crate::state::time::StoreTime;
use crate::state::wakeups::Wakeups;
use crate::write::committer::Committer;
use crate::write::queue::Queue;
use crate::write::settings::RECORDING;

/// How a store is opened.
#[derive(Debug)]
pub(super) enum Role {
    /// For writing. The *publisher* shows the commits to other processes; `None` if none can read beside it.
    Writer(Option<Arc<Publisher>>),
    /// For reading. `Observed` fixes the catalog and the end of the log, and is not needed if a lock excludes
    /// writers.
    Reader(Option<Box<Observed>>),
}

/// The purpose of an open. A writer needs stricter checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Read,
    Write,
}

/// Finds or creates the store at `path`. Returns its directory, and options whose disk stays with it.
pub(crate) fn find_and_hold(path: &Path, options: &Options, may_create: bool) -> Result<(PathBuf, Options)> {
    find_identity(path, options, may_create).map_err(with_advice)?;
    options.hold(path, names::IDENTITY)
}

/// Reads the identity file again, because a writer may have enabled a feature since the store was found.
pub(super) fn identity_of(dir: &Path, options: &Options, intent: Intent) -> Result<Identity> {
    let may_create = false;
    let identity = find_identity(dir, options, may_create).map_err(with_advice)?;
    if intent == Intent::Write && identity.features.read_only_compatible != 0 {
        let text = format!(
            "{} uses features that this program can read and not write (bits {:#x}); open it for reading only",
            dir.display(),
            identity.features.read_only_compatible
        );
        return Err(Error::new(ErrorKind::NotAStore, text));
    }
    Ok(*identity)
}

impl OpenStore {
    /// Opens the store in a held directory for writing.
    pub(crate) fn open_writer(dir: &Path, options: &Options, lock: WriterLock) -> Result<Self> {
        let identity = identity_of(dir, options, Intent::Write)?;
        let role = Role::Writer(lock.publisher.clone());
        // A killed process may have left the directory's name unsynced, or sealed segments untruncated.
        sync_name(&*options.environment.disk, dir)?;
        trim_sealed(&*options.environment.disk, dir)?;
        let (maintenance, _) =
            load(dir.to_owned(), identity, options, role, RecoveryPolicy::Refuse, Box::new(lock))?;
        Self::start(maintenance)
    }

    /// Opens the store in a held directory for reading, under a lock that excludes writers.
    pub(crate) fn open_locked_reader(dir: &Path, options: &Options) -> Result<Self> {
        let lock = directory::take_lock(&*options.environment.disk, dir, LockMode::Shared)?;
        let identity = identity_of(dir, options, Intent::Read)?;
        let (maintenance, _) =
            load(dir.to_owned(), identity, options, Role::Reader(None), RecoveryPolicy::Refuse, lock)?;
        Self::start(maintenance)
    }

    /// Opens a locked store for reading, from its checkpoint.
    pub(crate) fn open_for_verify(store: LockedStore) -> Result<Self> {
        let LockedStore { dir, mut options, identity, lock, .. } = store;
        options.environment.background = false;
        let (maintenance, _) =
            load(dir, identity, &options, Role::Reader(None), RecoveryPolicy::Refuse, lock)?;
        Self::start(maintenance)
    }

    /// Opens the store at `path` for reading, and skips its damaged parts.
    pub(crate) fn open_damaged(path: &Path, options: &Options) -> Result<Self> {
        let LockedStore { dir, options, identity, policy, lock } = LockedStore::new(path, options)?;
        let (maintenance, _) = load(dir, identity, &options, Role::Reader(None), policy, lock)?;
        Self::start(maintenance)
    }
}

/// Adds advice to an error that reports damage.
pub(super) fn with_advice(error: Error) -> Error {
    if error.kind() != ErrorKind::Damaged {
        return error;
    }
    let step = "nothing was changed; `pentad verify` lists what is bad, `pentad repair` copies the rest into a new store";
    Error::new(ErrorKind::Damaged, format!("{error}; {step}"))
}

fn find_identity(path: &Path, options: &Options, may_create: bool) -> Result<Box<Identity>> {
    let plan = Plan { kind: LogKind::Commits, alignment: options.alignment };
    find_or_create(&options.environment, path, plan, may_create)
}

/// Reads the store, and builds its state, its write path and its maintenance. Also returns the state of its
/// log. `policy` says whether damage refuses the open, or is skipped.
pub(super) fn load(
    dir: PathBuf,
    identity: Identity,
    options: &Options,
    role: Role,
    mut policy: RecoveryPolicy,
    lock: Box<dyn Lock>,
) -> Result<(Maintenance, LogState)> {
    let (intent, publisher, observed) = match role {
        Role::Writer(publisher) => (Intent::Write, publisher, None),
        Role::Reader(observed) => (Intent::Read, None, observed.map(|observed| *observed)),
    };
    let read_only = intent == Intent::Read;
    let background_errors = BackgroundErrors::default();
    let process = Process::current().map_err(|e| Error::io("open", &dir, &e))?;
    let mut environment = options.environment.clone();
    // The guard stops this writer if a writer on another mount takes the store, where locks do not work.
    let guard = TakeoverGuard::new(&dir);
    if !read_only {
        take_ownership(&environment, &dir, &guard, options)?;
    }
    environment.disk = Arc::new(PoisoningDisk::new(environment.disk, Arc::clone(&guard)));

    // 1. Find the checkpoint, and replay the log after it. The hash index mixes its hashes with `secret`.
    let secret = u64::from_le_bytes(identity.secret[..8].try_into().expect("eight of sixteen bytes"));
    let mut found = match policy {
        RecoveryPolicy::Refuse => {
            let found =
                checkpoint::find(&environment, &dir, identity.store_id, observed, short_bytes(options))?;
            if options.whole_history { found.without_index() } else { found }
        }
        RecoveryPolicy::Skip(_) => FoundCheckpoint::default(),
    };
    let never_writes = read_only && !options.shared;
    let scratch = scratch_of(options, &dir, never_writes);
    let read_error = found.read_error.take();
    let replayed =
        checkpoint::recover_from(found, &environment.disk, &dir, &identity, &mut policy, secret, &scratch)
            .map_err(with_advice)?;
    let Replayed { recovered, segments, mut builder, checkpoint, checkpoint_index, live_ranges } = replayed;
    let mut ranges =
        RangeLoader::of_checkpoint(&dir, &identity, checkpoint_index.as_ref(), &live_ranges, policy.skips())
            .map_err(with_advice)?;
    if !policy.skips() {
        check_end(&dir, &identity, &recovered, intent).map_err(with_advice)?;
    }

    // 2. Settle the end of the log. A writer also makes the log writable.
    let catalog =
        Arc::new(CatalogFile::new(Arc::clone(&environment.disk), dir.clone(), recovered.catalog.clone()));
    let segment_bytes = align_up(options.segment_bytes, PAGE_BYTES);
    let reserve = Reserve::open(&environment.disk, &dir, identity.log_kind(), segment_bytes, &segments);
    let reserve = Arc::new(reserve.kept_small(options.count_overhead));
    let torn_bytes = recovered.active.as_ref().map_or(0, |active| active.torn_bytes);
    let mut log_state = recovered.state;
    // The catalog records from which commit on the files have all older versions; 0 if unknown.
    let recorded_history = recovered.catalog.history;
    // `tail` is the offset at which the log ends.
    let (context, writer, tail) = if read_only {
        let tail = match &recovered.active {
            Some(active) => {
                replay_undecided(active, &identity, &mut log_state, &mut policy, &mut builder)?;
                active.segment.log_offset(active.end)
            }
            None => end_of_frames(&segments),
        };
        (None, None, tail)
    } else {
        let context = LogContext {
            environment: environment.clone(),
            dir: dir.clone(),
            identity,
            catalog: Arc::clone(&catalog),
            segments: Arc::clone(&segments),
            next_segment: Arc::new(AtomicU64::new(0)),
            reserve: Arc::clone(&reserve),
            sealer: Arc::new(Sealer::new(sealing_of(options), segment_bytes)),
        };
        let writer = resume_and_publish(
            &context,
            recovered,
            &mut builder,
            publisher,
            &guard,
            options,
            &background_errors,
        )?;
        log_state = writer.state;
        let tail = writer.tail();
        // The open may have survived a failed sync. It is better to report that now than at the first commit.
        if let Some(error) = guard.poisoned.get() {
            return Err(error.clone());
        }
        (Some(context), Some(writer), tail)
    };
    if policy.skips() {
        include_moved_entries(&mut log_state, &segments);
    }
    segments.now().assign_linked();

    // 3. Decide which commits the batch log and the history have.
    let time = StoreTime::new(Arc::clone(&environment.clock), log_state.time);
    let first_retained = log_state.retention_watermark.max(Sequence(1));
    let next_commit = log_state.last_sequence.next();
    let batches = batches_of(&segments, first_retained, next_commit);
    if let Some(Retention::Commits(count)) = options.retention {
        batches.keep_newest(count);
    }
    // `recorded_history` says what the files have, and `history_begin` what the index will have. The index of
    // a checkpoint lacks the older versions, so its history is empty, and begins at the next commit.
    let has_old_versions = checkpoint_index.is_none() && recorded_history.0 > 0 && !policy.skips();
    let keeps_history = has_old_versions && options.history_bytes != Some(0);
    let history_begin =
        if keeps_history { recorded_history.max(batches.oldest_or_next()) } else { next_commit };
    // The history includes the versions that its first commit replaced, so views reach one commit further. If
    // the files have all from commit 5 on and the batch log begins at 8, the history begins at 8, and the
    // oldest view is that of commit 7.
    let oldest_view = Sequence(history_begin.0 - 1);
    // This view has the time that the log records. Step 6 handles the entries that have expired since.
    let now = View { sequence: log_state.last_sequence, tail, time: log_state.time };

    // 4. Build the indexes. That reads single entries. The system's read-ahead is worth its cost only if the
    // pages stay in memory, so a large store turns it off before this step, and a small store after it.
    let fits_in_memory = segments.now().fits_in_memory();
    if !fits_in_memory {
        for segment in segments.now().all() {
            segment.advise_random();
        }
    }
    if let Some(index) = &checkpoint_index {
        ranges.restore(index, &segments)?;
    }
    let counters = Counters::default();
    counters.replayed_bytes.store(builder.replayed_bytes, Ordering::Relaxed);
    let index = builder.finish(checkpoint_index, (oldest_view, now), &segments, identity.alignment.bytes());
    index.resume_after(log_state.last_sequence);
    let range_tombstones = ranges.finish(&dir, &index, &segments, log_state.last_sequence)?;
    counters.torn_bytes.store(torn_bytes, Ordering::Relaxed);
    counters.opened(tail);
    if fits_in_memory {
        for segment in segments.now().all() {
            segment.advise_random();
            segment.allow_preload();
        }
    }

    // 5. Assemble the state, and load the namespaces and the settings from its system entries.
    let checkpoint_file = checkpoint.as_ref().map(|source| &*source.file);
    let checkpoints = Checkpoints::new(checkpoint_file, read_error, &segments);
    let feature_flags = FeatureFlags::load(&identity, &catalog);
    let mut state = StoreState {
        lifecycle: Lifecycle::new(dir.clone(), read_only, guard, lock, process),
        log: LogFiles { identity, feature_flags, catalog, segments, reserve, skipped: policy.into_skipped() },
        environment,
        dir,
        options: options.clone(),
        index,
        scratch,
        namespaces: Namespaces::default(),
        published: Published::new(log_state.last_sequence, tail),
        pins: Pins::new(history_begin),
        short_streams: Default::default(),
        receipts: Default::default(),
        space_requests: Default::default(),
        batches,
        log_holds: Default::default(),
        watch_window: Default::default(),
        time,
        replayed: ReplayedHistory::new(recorded_history, history_begin),
        commit_time: Default::default(),
        // `load_settings` decides these six.
        compression: Default::default(),
        size: Default::default(),
        retention: Mutex::new(Retention::All),
        is_retention_automatic: false.into(),
        history_bytes: None,
        clock_offset: Mutex::default(),
        expiry_seen: AtomicBool::new(false),
        changed: Default::default(),
        wakeups: Wakeups::default(),
        idle_watches: Default::default(),
        key_summaries: Default::default(),
        counters,
        background_errors,
        checkpoint_verified: OnceLock::new(),
        followed: OnceLock::new(),
        compaction_lock: Mutex::default(),
    };
    // The closure says that no view of an older commit is pinned.
    state.index.publish_counts(log_state.last_sequence, |_| false);
    load_namespaces(&state)?;
    let settings = Mutex::new(state.load_settings());

    // 6. Add the write path and the maintenance.
    let committer = Committer {
        buffers: Default::default(),
        state: Arc::new(state),
        queue: Queue::new(options.queue_bytes_max),
        turns: pentad_core::turns::Queue::default(),
        writer: Mutex::new(writer),
        context,
        range_tombstones,
        settings,
    };
    // From here on, damage in the arrays of the index makes the store fail.
    committer.state.scratch.attach(Arc::<StoreState>::downgrade(&committer.state))?;
    // A long checkpoint is verified later, part by part, so that the open stays quick.
    if checkpoint_file.is_none_or(|file| file.length() <= short_bytes(options)) {
        committer.state.verify_checkpoint()?;
    }
    let maintenance = Maintenance::new(Arc::new(committer), checkpoints);
    if read_only {
        // A reader applies only the retention. It frees nothing, and a short-lived reader should not wait
        // until all expired entries have been counted.
        maintenance.state.apply_retention(tail);
    } else {
        begin_writes(&maintenance, checkpoint_file)?;
    }
    Ok((maintenance, log_state))
}

/// Makes this process the owner of the directory, for writing.
fn take_ownership(
    environment: &Environment,
    dir: &Path,
    guard: &Arc<TakeoverGuard>,
    options: &Options,
) -> Result<()> {
    ownership::take(environment, dir, guard)?;
    if guard.is_armed() {
        options.warn(Warning::SharedFolder, &ownership::warning(dir));
    }
    // This replaces the segments that the catalog does not list yet by copies. It must follow the takeover,
    // because an earlier writer on another mount would go on writing to the replaced files.
    unlisted::renew_names(&*environment.disk, dir)
}

/// The end of a log that has no active segment.
fn end_of_frames(segments: &SegmentTable) -> LogOffset {
    let framed = segments.all().into_iter().filter(|segment| segment.kind.has_frames());
    framed.map(|segment| segment.log_offset(segment.end())).max().unwrap_or_default()
}

/// For a damaged store: raises the last sequence to the newest commit of any segment, and retains no commit.
/// Entries that compaction has moved can be newer than all that is left of the log, and every view must
/// include them.
fn include_moved_entries(log_state: &mut LogState, segments: &SegmentTable) {
    let newest = segments.all().iter().map(|segment| segment.last_sequence()).max().unwrap_or(0);
    log_state.last_sequence = log_state.last_sequence.max(Sequence(newest));
    log_state.retention_watermark = log_state.last_sequence.next();
}

/// Makes the log writable, and publishes its end to the readers in other processes. `replay` gets the
/// undecided frames. Fails if a writer on another mount takes the store meanwhile.
pub(super) fn resume_and_publish(
    context: &LogContext,
    recovered: Recovered,
    replay: &mut dyn Replay,
    publisher: Option<Arc<Publisher>>,
    guard: &TakeoverGuard,
    options: &Options,
    errors: &BackgroundErrors,
) -> Result<LogWriter> {
    let publisher = publisher.map(|publisher| context.catalog.publisher.get_or_init(|| publisher));
    let disk = &*context.environment.disk;
    ownership::confirm(disk, &context.dir, guard, None)?;
    let mut writer = resume(context.clone(), recovered, replay)?;
    if let Some(publisher) = publisher {
        match publisher.start(&mut writer, align_up(options.segment_bytes, PAGE_BYTES), options) {
            Err(error) if options.shared => return Err(error),
            // A full disk or a file system without shared maps must not prevent an unshared open.
            started => errors.record("admitting readers", started),
        }
    }
    ownership::confirm(disk, &context.dir, guard, writer.head.as_ref())?;
    Ok(writer)
}

/// Checks that the end of the log is consistent. For a writer, also checks that no counter is exhausted.
pub(super) fn check_end(
    dir: &Path,
    identity: &Identity,
    recovered: &Recovered,
    intent: Intent,
) -> Result<()> {
    let state = match &recovered.active {
        Some(active) => state_with_undecided(active, identity, recovered.state)?,
        None => recovered.state,
    };
    // The retention watermark is the oldest retained commit, or the next commit if none is retained.
    if state.retention_watermark > state.last_sequence.next() {
        let text = format!(
            "the retention watermark of {} is {}, after the last commit, {}",
            dir.display(),
            state.retention_watermark,
            state.last_sequence
        );
        return Err(Error::new(ErrorKind::Damaged, text));
    }
    match intent {
        Intent::Read => Ok(()),
        Intent::Write => check_numbers(dir, recovered, &state),
    }
}

/// Prepares a loaded store for commits. Removes all checkpoints but `kept`, and `kept` too if the open has
/// found damage in it. Then drops the entries that expired or left the retention while the store was closed,
/// and records the settings.
pub(super) fn begin_writes(maintenance: &Maintenance, kept: Option<&CheckpointFile>) -> Result<()> {
    let intact = kept.filter(|file| file.damage.get().is_none());
    maintenance.remove_checkpoints(intact.map(|file| &file.path))?;
    let committer = &maintenance.committer;
    let state = &committer.state;
    state.note_expiries();
    state.limit_short_segments();
    state.apply_retention(state.published.tail());
    state.index.collect(state.oldest_snapshot(), &mut |version| state.count_dead(version));
    // A full disk must not prevent an open, so the maintenance tries again.
    match committer.record_settings() {
        Err(error) if error.kind() != ErrorKind::DiskFull => return Err(error),
        recorded => state.background_errors.record(RECORDING, recorded),
    }
    Ok(())
}

/// When the writer seals its full segments. The leader of a shared store does so at once, because it may lose
/// its lock whenever it is idle.
fn sealing_of(options: &Options) -> Sealing {
    if options.shared {
        Sealing::AtOnce
    } else if options.environment.background {
        Sealing::InBackground
    } else {
        Sealing::OnDemand
    }
}

/// The length up to which data counts as short. A short array stays in memory, and a short checkpoint is
/// verified at the open.
fn short_bytes(options: &Options) -> u64 {
    (options.segment_bytes / 64).min(1 << 20)
}

/// The storage for the long arrays of the index, which spill into files beyond a memory limit. A store that
/// `never_writes` creates no files, unless the options set that limit.
fn scratch_of(options: &Options, dir: &Path, never_writes: bool) -> Scratch {
    let stays_in_memory = never_writes && options.index_memory_bytes.is_none();
    let spilled_bytes_min = if stays_in_memory { u64::MAX } else { short_bytes(options) };
    let disk = Arc::clone(&options.environment.disk);
    Scratch::new(disk, dir.to_owned(), options.index_memory_bytes, spilled_bytes_min)
}

/// The commits from `retention_watermark` up to `next` that the log contains.
fn batches_of(segments: &SegmentTable, retention_watermark: Sequence, next: Sequence) -> BatchLog {
    if retention_watermark >= next {
        return BatchLog::new(retention_watermark, next);
    }
    let first = match CommitSearch::new(segments.held()).next_from(SegmentId(0), 0) {
        Ok(Some(commit)) => commit.header.sequence,
        Ok(None) => next,
        // If the first header is unreadable, the retention watermark applies, and reading the commit reports the
        // damage.
        Err(_) => retention_watermark,
    };
    BatchLog::new(retention_watermark.max(first), next)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use crate::env::Environment;
    use crate::env::sim::{SimClock, SimDisk, SimRandom};
    use crate::error::ErrorKind;
    use crate::log::catalog_file;
    use crate::options::Options;

    fn options(disk: &SimDisk) -> Options {
        let environment = Environment {
            disk: Arc::new(disk.clone()),
            clock: Arc::new(SimClock::new(1)),
            random: Arc::new(SimRandom::new(1)),
            background: false,
        };
        Options::new().segment_bytes(4096).environment(environment)
    }

    #[test]
    fn f14_a_store_that_was_opened_as_often_as_can_be_counted_is_refused_as_that() {
        let disk = SimDisk::new(1);
        let options = options(&disk);
        options.open("/store").unwrap().close().unwrap();

        // Each open for writing raises the epoch. The test skips ahead to the last one.
        let mut catalog = catalog_file::load(&disk, Path::new("/store")).unwrap().catalog.unwrap();
        catalog.generation += 1;
        catalog.epoch = u32::MAX;
        catalog_file::replace(&disk, Path::new("/store"), &catalog).unwrap();

        let error = options.open("/store").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::LimitExceeded, "{error}");
        assert!(error.to_string().contains("/store was opened for writing 2^32 times"), "{error}");
        options.open_read_only("/store").unwrap();
    }

    #[test]
    fn the_reserve_counts_as_disk_in_a_store_open_for_writing_and_for_reading() {
        let disk = SimDisk::new(1);
        let options = options(&disk);
        let store = options.open("/store").unwrap();
        store.put("key", "value").unwrap();
        store.compact().unwrap();
        let reserve_bytes = disk.image()[Path::new("/store/reserve")].len() as u64;
        // Checks that the statistics agree with the files and with `disk_bytes`, and returns that size.
        let checked_disk_bytes = |store: &crate::Store| {
            let stats = store.stats();
            assert_eq!((stats.reserve_bytes, stats.disk_bytes), (reserve_bytes, store.disk_bytes()));
            stats.disk_bytes
        };
        assert!(reserve_bytes > 0 && checked_disk_bytes(&store) > reserve_bytes);
        store.close().unwrap();

        let file_bytes: u64 = disk.image().values().map(|bytes| bytes.len() as u64).sum();
        assert_eq!(
            checked_disk_bytes(&options.open_read_only("/store").unwrap()),
            file_bytes,
            "all that a closed store takes"
        );
    }
}
