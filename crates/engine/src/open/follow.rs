//! Opens a store for reading beside its writer, and changes the role of an open store.
//!
//! The follower of `processes/` reads a store that another process writes. It calls:
//!
//! - [`PinnedStore::open`], to load the store without its lock.
//! - [`PinnedStore::replayer`], to apply the writer's later commits.
//! - [`OpenStore::promote`], when this process takes over as the writer.
//! - [`OpenStore::demote`], when another process has deposed this writer and taken over.
//!
//! Invariant: a promoted store has the state that an open for writing would have built.

use std::path::Path;
use std::sync::Arc;

use super::directory::{Intent, identity_of};
use super::load::{Role, check_end, load};
use super::observe::{Observation, ReaderLock, map_bytes, observe};
use super::open_store::OpenStore;
use super::ranges::live_tombstones;
use super::replayer::Replayer;
use super::writer::{begin_writes, resume_and_publish};
use crate::env::Permission;
use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};
use crate::log::catalog_file;
use crate::log::head::{Flag, Flags, HeadFile};
use crate::log::publisher::WriterLock;
use crate::log::recovery::followed::Ignore;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::{LogState, Recovered};
use crate::log::sealing::sealer::{Sealer, Sealing};
use crate::log::writer::LogContext;
use crate::maintenance::checkpoint::Checkpoints;
use crate::maintenance::tasks::Maintenance;
use crate::options::Options;
use crate::write::committer::Committer;
use crate::write::queue::Queue;
use crate::write::range_tombstones::read_range_tombstones;

/// A store as it was at one moment, with all its files pinned.
#[derive(Debug)]
pub(crate) struct PinnedStore {
    pub(crate) store: OpenStore,
    /// `None` if the store has no head file yet.
    pub(crate) head: Option<HeadFile>,
    /// The version that the head file had before the store was read. A commit since then has changed it.
    pub(crate) version: u64,
    /// Whether the maps of the head file and of the active segment may miss the next writer, as on overlayfs.
    pub(crate) may_become_stale: bool,
    /// The flags of this reader, including its pins.
    flags: Arc<Flags>,
    /// The state of the log at the last frame that was read.
    pub(crate) log: LogState,
}

/// Opens a new set of flags on the directory. Fails if processes cannot share a store on this disk.
pub(crate) fn required_flags(dir: &Path, options: &Options) -> Result<Flags> {
    let permission = if options.shared { Permission::Write } else { Permission::Read };
    Flags::open(&*options.environment.disk, dir, permission)?.ok_or_else(|| {
        let text =
            format!("{} cannot be shared; that needs Linux or macOS, and a local file system", dir.display());
        Error::new(ErrorKind::InvalidInput, text)
    })
}

impl PinnedStore {
    /// Opens the store in `dir` for reading. `dir` and `options` come from `find_and_hold`. Starts again if
    /// the load fails while a new writer starts.
    pub(crate) fn open(dir: &Path, options: &Options) -> Result<Self> {
        loop {
            let flags = Arc::new(required_flags(dir, options)?);
            let Observation { log, head, version, may_become_stale } = observe(&flags, options)?;
            // If no writer has published a last frame, the load scans for the end of the log.
            let epoch_without_writer = match &log {
                Some(observed) if observed.frame.is_none() => Some(observed.catalog.epoch),
                _ => None,
            };
            let identity = identity_of(dir, options, Intent::Read)?;
            let lock = Box::new(ReaderLock(Arc::clone(&flags)));
            let role = Role::Reader(log.map(Box::new));
            match load(dir.to_owned(), identity, options, role, RecoveryPolicy::Refuse, lock) {
                Ok((maintenance, log)) => {
                    // A reader with stale maps keeps this flag. It makes the next writer begin a new segment,
                    // for which the reader gets a new map.
                    if !may_become_stale {
                        flags.lower(Flag::Scanning)?;
                    }
                    return Ok(Self {
                        store: OpenStore::start(maintenance)?,
                        head,
                        version,
                        may_become_stale,
                        flags,
                        log,
                    });
                }
                Err(error) => {
                    // A writer may have started during the scan. Its checkpoint then names frames that the
                    // scan lacks, and a second attempt can succeed.
                    let current_catalog = catalog_file::load(&*options.environment.disk, dir)?.catalog;
                    let has_new_writer = match (epoch_without_writer, current_catalog) {
                        (Some(epoch), Some(catalog)) => epoch != catalog.epoch,
                        _ => false,
                    };
                    if !has_new_writer {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Begins to follow the log. From then on, only the streams are pinned, because maps keep the other
    /// files.
    pub(crate) fn replayer(&self) -> Result<Replayer> {
        let state = Arc::clone(&self.store.state);
        let map_bytes = map_bytes(self.head.as_ref(), &state.options);
        Replayer::new(state, Arc::clone(&self.flags), self.log, map_bytes)
    }
}

impl OpenStore {
    /// Turns a deposed writer into a reader of its successor's commits, so that its watches miss nothing.
    /// Returns `None` if the store is closed or poisoned, or cannot follow the log.
    pub(crate) fn demote(&self, head: &HeadFile) -> Option<Replayer> {
        let state = &self.state;
        let writer = self.committer.writer().take()?;
        if state.lifecycle.poisoned.get().is_some() {
            return None;
        }
        writer.active.segment.set_end(writer.active.tail);
        let flags = Arc::clone(&state.log.catalog.publisher.get()?.flags);
        // The error can be dropped: the follower opens the store again next, and that open reports any
        // lasting error.
        Replayer::new(Arc::clone(state), flags, writer.state, map_bytes(Some(head), &state.options)).ok()
    }

    /// Returns a writer with the same state and indexes, and *retires* this reader: its background tasks end,
    /// and its drop closes nothing.
    ///
    /// `recovered` comes from [`Replayer::finish`], so the indexes have the whole log.
    pub(crate) fn promote(&self, recovered: Recovered, lock: WriterLock) -> Result<Self> {
        let state = &self.state;
        // A writer that has lost a part of its index would refuse the commits of all processes.
        state.verify_checkpoint()?;
        let identity = identity_of(&state.dir, &state.options, Intent::Write)?;
        check_end(&state.dir, &identity, &recovered, Intent::Write)?;

        // The previous writer may have changed these since this store was opened.
        let checkpoint = super::checkpoint::newest_fitting(state, &recovered.catalog)?;
        state.log.feature_flags.reload(&identity, &state.log.catalog);
        state.log.reserve.reload();

        // Makes the log writable. `Ignore` replays nothing, because the indexes are up to date.
        let context = LogContext {
            environment: state.environment.clone(),
            dir: state.dir.clone(),
            identity,
            catalog: Arc::clone(&state.log.catalog),
            segments: Arc::clone(&state.log.segments),
            next_segment: Arc::default(),
            reserve: Arc::clone(&state.log.reserve),
            sealer: Arc::new(Sealer::new(Sealing::AtOnce, state.options.segment_bytes)),
        };
        let writer = resume_and_publish(
            &context,
            recovered,
            &mut Ignore,
            lock.publisher.clone(),
            &state.lifecycle.takeover_guard,
            &state.options,
            &state.background_errors,
        )?;

        // Builds the write path and the maintenance around the existing state.
        let (ranges, _is_any_lost) = read_range_tombstones(&state.index);
        let committer = Committer {
            buffers: Default::default(),
            state: Arc::clone(state),
            queue: Queue::new(state.options.queue_bytes_max),
            turns: pentad_core::turns::Queue::default(),
            writer: Mutex::new(Some(writer)),
            context: Some(context),
            range_tombstones: live_tombstones(ranges, &state.index, state.published.sequence()),
            settings: Mutex::new(self.committer.settings()),
        };
        let checkpoints = Checkpoints::new(checkpoint.as_deref(), None, &state.log.segments);
        let maintenance = Maintenance::new(Arc::new(committer), checkpoints);

        // Hands the state over from the reader to the writer.
        self.retire();
        state.lifecycle.begin_writing(Box::new(lock));
        let promoted =
            begin_writes(&maintenance, checkpoint.as_deref()).and_then(|()| Self::start(maintenance));
        if promoted.is_err() {
            state.lifecycle.unlock();
        }
        promoted
    }
}
