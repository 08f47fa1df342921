//! Opens a store for reading beside its writer, and makes such a store the writer.
//!
//! Invariant: a promoted store has the state that an open for writing would have built.

use std::path::Path;
use std::sync::Arc;

use super::load::{Intent, Role, begin_writes, check_end, identity_of, load, resume_and_publish};
use super::observe::{Observation, ReaderLock, map_bytes, observe};
use super::open_store::OpenStore;
use super::ranges::live_tombstones;
use super::replayer::Replayer;
use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};
use crate::log::catalog_file;
use crate::log::head::{Flag, Flags, Head};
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
    pub(crate) head: Option<Head>,
    /// The version of the head from before the moment of this state.
    pub(crate) version: u64,
    /// See [`Observation::may_become_stale`].
    pub(crate) may_become_stale: bool,
    flags: Arc<Flags>,
    pub(crate) log: LogState,
}

/// The flags of a store that must be shared.
pub(crate) fn required_flags(dir: &Path, options: &Options) -> Result<Flags> {
    Flags::open(&*options.environment.disk, dir, options.shared)?.ok_or_else(|| {
        let text =
            format!("{} cannot be shared; that needs Linux or macOS, and a local file system", dir.display());
        Error::new(ErrorKind::InvalidInput, text)
    })
}

impl PinnedStore {
    /// Opens the store in a held directory.
    pub(crate) fn open(dir: &Path, options: &Options) -> Result<Self> {
        loop {
            let flags = Arc::new(required_flags(dir, options)?);
            let Observation { log, head, version, may_become_stale } = observe(&flags, options)?;
            let scanned_epoch = log.as_ref().filter(|log| log.frame.is_none()).map(|log| log.catalog.epoch);
            let identity = identity_of(dir, options, Intent::Read)?;
            let lock = Box::new(ReaderLock(Arc::clone(&flags)));
            let role = Role::Reader(log.map(Box::new));
            match load(dir.to_owned(), identity, options, role, RecoveryPolicy::Refuse, lock) {
                Ok((maintenance, log)) => {
                    // With this flag, the next writer begins a new segment, which gets a new map.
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
                    // A writer may have started meanwhile. Its checkpoint names frames that the scan lacks.
                    let now = catalog_file::load(&*options.environment.disk, dir)?.catalog;
                    if scanned_epoch.zip(now).is_none_or(|(epoch, now)| epoch == now.epoch) {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Begins to follow the log. From then on, only the streams are pinned.
    pub(crate) fn replayer(&self) -> Result<Replayer> {
        let state = Arc::clone(&self.store.state);
        let map_bytes = map_bytes(self.head.as_ref(), &state.options);
        Replayer::new(state, Arc::clone(&self.flags), self.log, map_bytes)
    }
}

impl OpenStore {
    /// Lets a deposed leader follow its successor, so that its watches miss nothing. `None` if it cannot.
    pub(crate) fn demote(&self, head: &Head) -> Option<Replayer> {
        let state = &self.state;
        let writer = self.committer.writer().take()?;
        if state.lifecycle.poisoned.get().is_some() {
            return None;
        }
        writer.active.segment.set_end(writer.active.tail);
        let flags = Arc::clone(&state.log.catalog.publisher.get()?.flags);
        // The open of the next generation reports any lasting error.
        Replayer::new(Arc::clone(state), flags, writer.state, map_bytes(Some(head), &state.options)).ok()
    }

    /// Retires this reader, and returns a writer with the same indexes.
    /// `recovered` comes from [`Replayer::finish`].
    pub(crate) fn promote(&self, recovered: Recovered, lock: WriterLock) -> Result<Self> {
        let state = &self.state;
        // A member that has lost a part of its index would refuse the commits of all others.
        state.verify_checkpoint()?;
        let identity = identity_of(&state.dir, &state.options, Intent::Write)?;
        check_end(&state.dir, &identity, &recovered, Intent::Write)?;
        let checkpoint = super::checkpoint::newest_fitting(state, &recovered.catalog)?;
        state.log.feature_flags.reload(&identity, &state.log.catalog);
        state.log.reserve.reload();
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
            &state.lifecycle.fence,
            &state.options,
            &state.background_errors,
        )?;
        let (ranges, _) = read_range_tombstones(&state.index);
        let committer = Committer {
            buffers: Default::default(),
            state: Arc::clone(state),
            queue: Queue::new(state.options.queue_bytes_max),
            turns: pentad_turns::Queue::default(),
            writer: Mutex::new(Some(writer)),
            context: Some(context),
            range_tombstones: live_tombstones(ranges, &state.index, state.published.sequence()),
            settings: Mutex::new(self.committer.settings()),
        };
        let checkpoints = Checkpoints::new(checkpoint.as_deref(), None, &state.log.segments);
        let maintenance = Maintenance::new(Arc::new(committer), checkpoints);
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
