//! Reads a commit that the log still retains, but whose versions the index no longer has.
//!
//! The index keeps old versions only for its history. For an older commit, `Store::at` calls
//! [`OpenStore::replayed_state`]. That opens the store a second time, read-only, and builds a second index
//! from the whole log. The snapshot belongs to this *replayed state*, which is cached.
//!
//! The first state counts those older versions as garbage, so a compaction ends such reads. Compaction waits
//! only for the versions that the undo of a range delete needs.
//!
//! Invariants: one thread at a time replays, and the others share its result. No compaction of this process
//! runs meanwhile. Commits go on, and the replayed state never sees them.

use std::sync::{Arc, TryLockError};
use std::time::Duration;

use super::directory::{Intent, identity_of};
use super::follow::PinnedStore;
use super::load::{Role, load};
use super::open_store::OpenStore;
use crate::env::Lock;
use crate::error::Result;
use crate::log::recovery::followed::Observed;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::numbers::Sequence;
use crate::options::{Options, Retention};
use crate::state::store_state::StoreState;

/// The pause between two attempts to take the compaction lock.
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// The possible writers of the files during a replay.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writers {
    /// This process has the lock of the directory.
    ThisProcess,
    AnyProcess,
}

/// The lock of a replayed state. It locks nothing, because the first state holds the lock of the store.
#[derive(Debug)]
struct BorrowedLock;

impl Lock for BorrowedLock {}

impl OpenStore {
    /// A state whose history includes the commit `sequence`.
    pub(crate) fn replayed_state(&self, sequence: Sequence, writers: Writers) -> Result<Arc<StoreState>> {
        let state = &self.state;
        // The loop polls for the compaction lock. It repeats its checks once more after it has the lock,
        // because the last holder may have compacted or replayed.
        let mut compaction_guard = None;
        loop {
            state.lifecycle.check_open()?;
            // A compaction can run for long. Its first step already makes the commit unreadable, so this
            // thread need not wait for its end.
            if !state.is_replayable(sequence) && !state.replays_for_feed(sequence) {
                return Err(state.not_readable(sequence));
            }
            if let Some(cached) = state.replayed.cached(sequence) {
                return Ok(cached);
            }
            if compaction_guard.is_some() {
                break;
            }
            match state.compaction_lock.try_lock() {
                Ok(guard) => compaction_guard = Some(guard),
                Err(TryLockError::Poisoned(poisoned)) => compaction_guard = Some(poisoned.into_inner()),
                Err(TryLockError::WouldBlock) => state.environment.clock.sleep(LOCK_PAUSE),
            }
        }
        // Releases the cached state first, so that two replayed indexes need not be in memory together.
        state.replayed.release();
        let replayed = match writers {
            Writers::ThisProcess => self.replay_locked()?,
            Writers::AnyProcess => self.replay_pinned()?,
        };
        state.cache_replayed(&replayed);
        Ok(replayed)
    }

    /// Loads the replayed state of a store that no other process changes.
    fn replay_locked(&self) -> Result<Arc<StoreState>> {
        let state = &self.state;
        // A writer goes on appending, so the second open must be given a catalog and a last frame.
        let observed = if state.lifecycle.is_read_only() {
            None
        } else {
            let observed = self.committer.with_log_writer(|writer| {
                writer.seal_full_segments()?;
                let catalog = state.log.catalog.current().clone();
                Ok(Observed { catalog, frame: Some(writer.state.last_frame), map_bytes: 0 })
            })?;
            Some(Box::new(observed))
        };
        let options = self.replay_options();
        let identity = identity_of(&state.dir, &options, Intent::Read)?;
        let role = Role::Reader(observed);
        let lock = Box::new(BorrowedLock);
        let (maintenance, _) =
            load(state.dir.clone(), identity, &options, role, RecoveryPolicy::Refuse, lock)?;
        Ok(Arc::clone(&maintenance.state))
    }

    /// Loads the replayed state beside the writer of another process.
    fn replay_pinned(&self) -> Result<Arc<StoreState>> {
        let pinned = PinnedStore::open(&self.state.dir, &self.replay_options())?;
        // The state must stay open when `pinned` is dropped.
        pinned.store.retire();
        Ok(Arc::clone(&pinned.store.state))
    }

    /// The options of a replayed state. It keeps every version, because the first state applies the
    /// retention.
    fn replay_options(&self) -> Options {
        let state = &self.state;
        let mut options = state.options.clone().shared(false).retention(Retention::All);
        options = options.whole_history(true).history_bytes(u64::MAX);
        options.environment.background = false;
        // A read-only open has no memory limit by default, so it gets the limit of the writer.
        if !state.lifecycle.is_read_only() {
            options.index_memory_bytes = Some(state.scratch.memory_limit());
        }
        options
    }
}
