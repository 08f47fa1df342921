//! `ReplicaState`: the state machine as the rest of the node sees it: its store, its progress and its members.
//!
//! The thread that applies entries updates it, with the `pub(super)` methods at the end of this file. Readers
//! fetch the present store with `store`, and wait for an entry or a commit with `applied` or `sequence`. The
//! store is not fixed, because a snapshot from another node replaces it with a new store.
//!
//! Progress counts both the entries of the Raft log and the commits of the store, because one entry may take
//! no sequence, one, or several.
//!
//! Invariant: the returned store has at least the progress reported before. When a snapshot replaces the
//! store, the store changes first and then the progress. Long-running readers should fetch the store again
//! from time to time.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use pentad_engine::Store;
use tokio::sync::watch;

use crate::error::{Error, ErrorKind, Result};
use crate::raft::types::{LogId, NodeId, StoredMembership};

/// The progress of the state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last applied entry.
    pub(crate) applied: Option<LogId>,
    /// The last commit of the store.
    pub(crate) sequence: u64,
    /// How often a snapshot has replaced the store since the node started.
    pub(crate) installs: u64,
    /// Whether the state machine applies no more entries. A failure sets this, and so does an orderly stop.
    pub(crate) failed: bool,
    /// Whether the store is closed and its thread has ended.
    pub(crate) closed: bool,
}

impl Progress {
    /// Whether the entry at `index` was applied.
    pub(crate) fn has(&self, index: u64) -> bool {
        self.applied.is_some_and(|applied| applied.index >= index)
    }
}

/// The members according to the applied entries.
#[derive(Debug)]
struct AppliedMembers {
    membership: StoredMembership,
    /// The highest id that a member ever had.
    highest_id: u64,
}

/// The state that all readers share.
#[derive(Debug)]
pub(crate) struct ReplicaState {
    store: ArcSwap<Store>,
    progress: watch::Sender<Progress>,
    membership: Mutex<AppliedMembers>,
    /// Bytes of the commands applied since the last snapshot.
    unsaved_bytes: AtomicU64,
    /// Whether the group is stopping, so that nothing waits for disk space any more. It also tells an orderly
    /// stop from a failure, which `Progress::failed` does not.
    is_ending: AtomicBool,
}

impl ReplicaState {
    pub(super) fn new(
        store: Store,
        progress: Progress,
        membership: StoredMembership,
        highest_id: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: ArcSwap::from_pointee(store),
            progress: watch::Sender::new(progress),
            membership: Mutex::new(AppliedMembers { membership, highest_id }),
            unsaved_bytes: AtomicU64::new(0),
            is_ending: AtomicBool::new(false),
        })
    }

    pub(crate) fn store(&self) -> Arc<Store> {
        self.store.load_full()
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Subscribes to the progress.
    pub(crate) fn watch(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Announces that the group is stopping, so that the applying thread no longer waits for disk space.
    pub(crate) fn begin_ending(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    /// The last applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.members().membership.clone()
    }

    /// The highest id that a member ever had, according to the applied entries.
    pub(crate) fn highest_id(&self) -> u64 {
        self.members().highest_id
    }

    /// Whether an applied entry has removed the member `id`.
    pub(crate) fn has_removed(&self, id: u32) -> bool {
        let members = self.members();
        // Ids only grow and are never reused. A higher id may belong to a member that a later entry adds.
        let was_assigned = u64::from(id) <= members.highest_id;
        was_assigned && members.membership.membership().get_node(&NodeId(id)).is_none()
    }

    /// Bytes of the commands applied since the last snapshot.
    pub(crate) fn unsaved_bytes(&self) -> u64 {
        self.unsaved_bytes.load(Ordering::Relaxed)
    }

    /// Waits until the entry at `index` is applied.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Stopped`] if this node will never apply it.
    pub(crate) async fn applied(&self, index: u64) -> Result<()> {
        self.wait(|progress| progress.has(index)).await
    }

    /// Waits until the commit `sequence` is applied.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Stopped`] if this node will never apply it.
    pub(crate) async fn sequence(&self, sequence: u64) -> Result<()> {
        self.wait(|progress| progress.sequence >= sequence).await
    }

    /// Waits until the store is closed. Stop the group first.
    pub(crate) async fn closed(&self) {
        // This fails only without a sender, and `self` holds it.
        drop(self.watch().wait_for(|progress| progress.closed).await);
    }

    /// Waits until the progress satisfies `is_reached`. Fails if the state machine stops before that.
    async fn wait(&self, is_reached: impl Fn(&Progress) -> bool) -> Result<()> {
        let mut receiver = self.watch();
        let progress = receiver.wait_for(|progress| progress.failed || is_reached(progress)).await;
        match progress {
            Ok(progress) if is_reached(&progress) => Ok(()),
            _ if self.is_ending() => Err(Error::new(ErrorKind::Stopped, "the node is shutting down")),
            _ => Err(Error::new(
                ErrorKind::Stopped,
                "the node has stopped applying committed entries; see its log",
            )),
        }
    }

    fn members(&self) -> MutexGuard<'_, AppliedMembers> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_membership(&self, membership: StoredMembership, highest_id: u64) {
        *self.members() = AppliedMembers { membership, highest_id };
    }

    /// Publishes that the entry `applied` was applied, and that the store has reached the commit `sequence`.
    /// The entry adds `bytes` to the unsaved bytes.
    pub(super) fn advance(&self, applied: Option<LogId>, sequence: u64, bytes: u64) {
        self.unsaved_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.progress.send_modify(|progress| {
            progress.applied = applied;
            progress.sequence = sequence;
        });
    }

    /// Records that a new snapshot covers this many of the unsaved bytes. `u64::MAX` stands for all of them.
    pub(super) fn saved(&self, bytes: u64) {
        let subtract = |unsaved: u64| Some(unsaved.saturating_sub(bytes));
        // The closure never returns `None`, so this cannot fail.
        self.unsaved_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract).unwrap_or_default();
    }

    /// Publishes that no more entries will be applied, which ends all waits for entries and commits.
    pub(super) fn fail(&self) {
        self.progress.send_modify(|progress| progress.failed = true);
    }

    /// Publishes that the store is closed.
    pub(super) fn close(&self) {
        self.progress.send_modify(|progress| {
            progress.failed = true;
            progress.closed = true;
        });
    }

    /// Replaces the store by that of an installed snapshot, whose last entry is `applied`.
    pub(super) fn swap(&self, store: Store, applied: Option<LogId>) {
        let sequence = store.sequence().0;
        self.store.store(Arc::new(store));
        self.progress.send_modify(|progress| {
            *progress = Progress { applied, sequence, installs: progress.installs + 1, ..*progress };
        });
    }
}
