//! Runs openraft's conformance suite against `LogStore`, once on the real disk and once on the simulated
//! disk.
//!
//! The suite asks a `StoreBuilder` for a fresh log and a fresh state machine for each of its cases. Only the
//! log is under test here, so the state machine is a stub that holds no data.

use std::io;
use std::path::Path;

use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageError};
use pentad_engine::env::sim::SimDisk;
use tempfile::TempDir;

use super::{LOG, options};
use crate::raft::log_store::LogStore;
use crate::raft::types::{LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Types};

/// A stub of a state machine. It ignores commands, and keeps only the positions that the suite checks.
#[derive(Clone, Debug, Default)]
struct Machine {
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The snapshot that was last requested or installed.
    snapshot: Option<SnapshotMeta>,
}

/// A snapshot of the stub: metadata without any data.
type MachineSnapshot = Snapshot<LeaderId, Membership, ()>;

impl Machine {
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// Builds a snapshot from the metadata that the machine had when the builder was requested.
struct StubSnapshotBuilder {
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<Types> for StubSnapshotBuilder {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<MachineSnapshot> {
        Ok(Snapshot { meta: self.meta.clone(), snapshot: () })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = StubSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, _responder) = item?;
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StubSnapshotBuilder {
        // The builder cannot reach the machine later, so the snapshot counts as current from here on.
        self.snapshot = Some(self.meta());
        StubSnapshotBuilder { meta: self.meta() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, (): ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.snapshot = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<MachineSnapshot>> {
        Ok(self.snapshot.clone().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

/// Gives each case a log in a temporary directory. The suite holds the directory while the case runs.
struct OnDisk;

impl StoreBuilder<Types, LogStore, Machine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<Types>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let segment_bytes = 64 << 20;
        let store = LogStore::open(&crate::env::DiskPath::new(dir.path()), segment_bytes)
            .expect("an empty directory becomes a log");
        Ok((dir, store, Machine::default()))
    }
}

/// Gives each case a log on a simulated disk, without background threads.
struct Simulated;

impl StoreBuilder<Types, LogStore, Machine> for Simulated {
    async fn build(&self) -> Result<((), LogStore, Machine), StorageError<Types>> {
        let store = LogStore::open_with(Path::new(LOG), &options(&SimDisk::new(1), super::Writer::Caller));
        Ok(((), store.expect("a new log on a sound disk"), Machine::default()))
    }
}

#[tokio::test]
async fn the_suite_of_openraft_passes_on_the_disk() {
    Suite::test_all(OnDisk).await.unwrap();
}

#[tokio::test]
async fn the_suite_of_openraft_passes_without_threads() {
    Suite::test_all(Simulated).await.unwrap();
}
