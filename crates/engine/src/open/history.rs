//! Reads a retained commit that lies before the history: opens the store a second time, read-only and from its log.
//!
//! The snapshot belongs to that second state, which is cached. The first state counts those older versions as
//! garbage, so a compaction ends such reads. It waits only for an undo.
//!
//! Invariants: one thread at a time replays, and the others share its result. No compaction of this process runs
//! meanwhile. Commits go on, and the second state never sees them.

use std::sync::{Arc, TryLockError};
use std::time::Duration;

use super::follow::PinnedStore;
use super::load::{Intent, Role, identity_of, load};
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

/// The lock of a replayed state, which relies on the lock of the store that it belongs to.
#[derive(Debug)]
struct BorrowedLock;

impl Lock for BorrowedLock {}

impl OpenStore {
    /// A state whose history includes the commit. `has_lock` says whether only this process can change the files.
    pub(crate) fn replayed_state(&self, sequence: Sequence, has_lock: bool) -> Result<Arc<StoreState>> {
        let state = &self.state;
        let mut compacting = None;
        loop {
            state.lifecycle.check_open()?;
            // A compaction can run for long, and its first step ends this wait.
            if !state.is_replayable(sequence) {
                return Err(state.not_readable(sequence));
            }
            if let Some(cached) = state.replayed.cached(sequence) {
                return Ok(cached);
            }
            if compacting.is_some() {
                break;
            }
            match state.compaction_lock.try_lock() {
                Ok(guard) => compacting = Some(guard),
                Err(TryLockError::Poisoned(poisoned)) => compacting = Some(poisoned.into_inner()),
                Err(TryLockError::WouldBlock) => state.environment.clock.sleep(LOCK_PAUSE),
            }
        }
        // Two replayed indexes need not be in memory together.
        state.replayed.release();
        let replayed = if has_lock { self.replay_locked() } else { self.replay_pinned() }?;
        state.cache_replayed(&replayed);
        Ok(replayed)
    }

    fn replay_locked(&self) -> Result<Arc<StoreState>> {
        let state = &self.state;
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

    fn replay_pinned(&self) -> Result<Arc<StoreState>> {
        let pinned = PinnedStore::open(&self.state.dir, &self.replay_options())?;
        pinned.store.retire();
        Ok(Arc::clone(&pinned.store.state))
    }

    /// The options of a replayed state. It keeps everything, because the store that it belongs to applies the
    /// retention.
    fn replay_options(&self) -> Options {
        let state = &self.state;
        let mut options = state.options.clone().shared(false).retention(Retention::All);
        options = options.whole_history(true).history_bytes(u64::MAX);
        options.environment.background = false;
        if !state.lifecycle.is_read_only() {
            options.index_memory_bytes = Some(state.scratch.memory_limit());
        }
        options
    }
}
