//! The steps of an open: read the log, build the indexes, and assemble the store.
//!
//! The caller finds the [`directory`](super::directory) and takes a lock. Every kind of open then goes
//! through [`load`]:
//!
//! | step | file |
//! | --- | --- |
//! | 1. Find the checkpoint, and replay the log after it. | [`log`] |
//! | 2. Settle the end of the log. | [`log`] |
//! | 3. Decide where the batch log and the history begin. | [`indexes`] |
//! | 4. Build the indexes. | [`indexes`] |
//! | 5. Assemble the state that answers reads. | [`state`] |
//! | 6. Add the write path and the maintenance. | this file |
//!
//! Invariant: no frame is changed before the log was read and found valid.

mod indexes;
mod log;
mod state;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::indexes::{BuiltIndexes, RetainedCommits};
pub(super) use self::log::check_end;
use self::log::{ReplayedLog, SettledLog};
use super::checkpoint::Replayed;
use super::directory::{Intent, identity_of};
use super::open_store::OpenStore;
use super::writer::{begin_writes, take_ownership};
use crate::check::locked_store::LockedStore;
use crate::env::lock::Mutex;
use crate::env::{Environment, Lock, LockMode, PoisoningDisk, Process, Scratch, TakeoverGuard};
use crate::error::{Error, Result};
use crate::format::identity::Identity;
use crate::log::checkpoint::reader::Checkpoint;
use crate::log::closed_store::trim_sealed;
use crate::log::create::sync_name;
use crate::log::directory;
use crate::log::publisher::{Publisher, WriterLock};
use crate::log::recovery::LogState;
use crate::log::recovery::followed::Observed;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::maintenance::checkpoint::Checkpoints;
use crate::maintenance::tasks::Maintenance;
use crate::options::Options;
use crate::state::background_errors::BackgroundErrors;
use crate::state::counters::Counters;
use crate::state::store_state::StoreState;
use crate::write::committer::Committer;
use crate::write::queue::Queue;

/// How a store is opened.
#[derive(Debug)]
pub(super) enum Role {
    /// For writing. The *publisher* shows the commits to other processes; `None` if none can read beside it.
    Writer(Option<Arc<Publisher>>),
    /// For reading. `Observed` fixes the catalog and the end of the log, and is not needed if a lock excludes
    /// writers.
    Reader(Option<Box<Observed>>),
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

/// Reads the store, and builds its state, its write path and its maintenance. Also returns the state of its
/// log. `policy` says whether damage refuses the open, or is skipped.
pub(super) fn load(
    dir: PathBuf,
    identity: Identity,
    options: &Options,
    role: Role,
    policy: RecoveryPolicy,
    lock: Box<dyn Lock>,
) -> Result<(Maintenance, LogState)> {
    let (intent, publisher, observed) = match role {
        Role::Writer(publisher) => (Intent::Write, publisher, None),
        Role::Reader(observed) => (Intent::Read, None, observed.map(|observed| *observed)),
    };
    let mut loader = Loader::new(dir, identity, options, intent, policy)?;

    // Steps 1 and 2: the log.
    let ReplayedLog { replayed, ranges, checkpoint_error } = loader.replay_log(observed)?;
    let Replayed { recovered, segments, mut builder, checkpoint, checkpoint_index, .. } = replayed;
    let log = loader.settle_log(recovered, segments, &mut builder, publisher)?;

    // Steps 3 and 4: the indexes.
    let retained = RetainedCommits::new(&loader, &log, checkpoint_index.as_ref());
    let BuiltIndexes { index, range_tombstones } =
        loader.build_indexes(&log, &retained, builder, checkpoint_index, ranges)?;

    // Step 5: the state.
    let checkpoint_file = checkpoint.as_ref().map(|source| &*source.file);
    let mut checkpoints = Checkpoints::new(checkpoint_file, checkpoint_error, &log.segments);
    if let Some(source) = &checkpoint {
        checkpoints.continue_from(&source.file);
    }
    let mut state = loader.into_state(&log, retained, index, lock)?;
    let settings = Mutex::new(state.load_settings());

    // Step 6: the write path and the maintenance.
    let SettledLog { state: log_state, context, writer, .. } = log;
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
    let maintenance = make_ready(committer, checkpoints, checkpoint_file, intent)?;
    Ok((maintenance, log_state))
}

/// The inputs of an open, and the parts that all its steps use.
struct Loader<'a> {
    dir: PathBuf,
    identity: Identity,
    options: &'a Options,
    intent: Intent,
    policy: RecoveryPolicy,
    process: Process,
    /// The environment of the options, with a disk that obeys `guard`.
    environment: Environment,
    /// Stops this writer if a writer on another mount takes the store, where locks do not work.
    guard: Arc<TakeoverGuard>,
    scratch: Scratch,
    counters: Counters,
    background_errors: BackgroundErrors,
}

impl<'a> Loader<'a> {
    /// A writer also takes the ownership of the directory here.
    fn new(
        dir: PathBuf,
        identity: Identity,
        options: &'a Options,
        intent: Intent,
        policy: RecoveryPolicy,
    ) -> Result<Self> {
        let process = Process::current().map_err(|e| Error::io("open", &dir, &e))?;
        let mut environment = options.environment.clone();
        let guard = TakeoverGuard::new(&dir);
        if intent == Intent::Write {
            take_ownership(&environment, &dir, &guard, options)?;
        }
        environment.disk = Arc::new(PoisoningDisk::new(environment.disk, Arc::clone(&guard)));
        Ok(Self {
            scratch: scratch_of(options, &dir, intent),
            dir,
            identity,
            options,
            intent,
            policy,
            process,
            environment,
            guard,
            counters: Counters::default(),
            background_errors: BackgroundErrors::default(),
        })
    }
}

/// Adds the maintenance, and does the work that must precede the first call. `checkpoint` is the file on
/// which the indexes were built.
fn make_ready(
    committer: Committer,
    checkpoints: Checkpoints,
    checkpoint: Option<&Checkpoint>,
    intent: Intent,
) -> Result<Maintenance> {
    let state = &committer.state;
    // From here on, damage in the arrays of the index makes the store fail.
    state.scratch.attach(Arc::<StoreState>::downgrade(state))?;
    // A long checkpoint is verified later, part by part, so that the open stays quick.
    if checkpoint.is_none_or(|file| file.length() <= short_bytes(&state.options)) {
        state.verify_checkpoint()?;
    }
    let maintenance = Maintenance::new(Arc::new(committer), checkpoints);
    match intent {
        // A reader applies only the retention. It frees nothing, and a short-lived reader should not wait
        // until all expired entries have been counted.
        Intent::Read => maintenance.state.apply_retention(maintenance.state.published.tail()),
        Intent::Write => begin_writes(&maintenance, checkpoint)?,
    }
    Ok(maintenance)
}

/// The length up to which data counts as short. A short array stays in memory, and a short checkpoint is
/// verified at the open.
fn short_bytes(options: &Options) -> u64 {
    (options.segment_bytes / 64).min(1 << 20)
}

/// The storage for the long arrays of the index, which spill into files beyond a memory limit. A store that
/// never writes creates no files, unless the options set that limit.
fn scratch_of(options: &Options, dir: &Path, intent: Intent) -> Scratch {
    let never_writes = intent == Intent::Read && !options.shared;
    let stays_in_memory = never_writes && options.index_memory_bytes.is_none();
    let spilled_bytes_min = if stays_in_memory { u64::MAX } else { short_bytes(options) };
    let disk = Arc::clone(&options.environment.disk);
    Scratch::new(disk, dir.to_owned(), options.index_memory_bytes, spilled_bytes_min)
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
