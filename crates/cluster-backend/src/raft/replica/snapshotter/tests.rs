//! Tests of snapshots that are taken while entries are applied.
//!
//! Each test starts an `Applier`, the state machine with its thread, and feeds it entries as openraft would.

use std::fs;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::stream;
use openraft::EntryPayload;
use openraft::storage::RaftStateMachine as _;
use pentad_engine::Retention;
use pentad_protocol::wire::{self, command, operation};
use pentad_testkit::{PATIENCE, copy_tree};

use super::*;
use crate::env::DiskPath;
use crate::raft::replica::applier::Applier;
use crate::raft::replica::snapshot::SnapshotData;
use crate::raft::types::{Entry, LeaderId, LogId, NodeId};

fn group(path: &Path) -> Arc<GroupDirectory> {
    GroupDirectory::open(DiskPath::new(path), Retention::Commits(0)).unwrap()
}

/// The entry at `index`: a put of 2,000 bytes under `key`, or a blank entry without a key.
fn entry(index: u64, key: Option<String>) -> Entry {
    let log_id = LogId { leader_id: LeaderId { term: 1, node_id: NodeId(1) }, index };
    let Some(key) = key else { return Entry { log_id, payload: EntryPayload::Blank } };
    let put = wire::Put { key: key.into(), value: vec![7; 2_000].into(), expiry: None };
    let operations = vec![wire::Operation { kind: Some(operation::Kind::Put(put)) }];
    let write = wire::Write { operations, ..wire::Write::default() };
    let kind = Some(command::Kind::Write(write));
    let command = wire::Command { time_ns: 1_000 + index, request: None, kind, known_level: None };
    Entry { log_id, payload: EntryPayload::Normal(command.into()) }
}

/// Applies the entries at `indexes`. Every third entry is blank, and the others overwrite 50 keys in turn.
async fn apply(applier: &mut Applier, indexes: std::ops::Range<u64>) {
    let entries = indexes.map(|index| {
        let key = (index % 3 > 0).then(|| format!("k{}", index % 50));
        let no_responder = None;
        Ok((entry(index, key), no_responder))
    });
    applier.apply(stream::iter(entries)).await.unwrap();
}

/// Regression: the thread that applies entries also took the snapshots, and stopped applying as long as a
/// snapshot waited for a compaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_f22_entries_are_applied_while_a_snapshot_waits_for_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::start(group(&dir.path().join("group"))).unwrap();
    apply(&mut applier, 0..300).await;
    let store = applier.replica().store();
    let snapshotter = Arc::clone(applier.snapshotter());

    // Start a compaction, and hold it at its first report of progress.
    let (report_start, compaction_started) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let compaction = std::thread::spawn(move || {
        let mut is_first = true;
        let mut hold = |_| {
            if std::mem::take(&mut is_first) {
                report_start.send(()).unwrap();
                released.recv().unwrap();
            }
        };
        store.compact_with(&mut hold).unwrap();
    });
    compaction_started.recv_timeout(PATIENCE).expect("the compaction begins");

    // Ask for a snapshot, and give it time to reach its wait. Further entries must still be applied.
    let saving = tokio::spawn(async move { snapshotter.take().await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    tokio::time::timeout(PATIENCE, apply(&mut applier, 300..400))
        .await
        .expect("entries are applied meanwhile");
    assert!(!saving.is_finished(), "a snapshot waits for the compaction");

    // Once the compaction goes on, the snapshot is taken, and covers those entries too.
    release.send(()).unwrap();
    let taken = tokio::time::timeout(PATIENCE, saving).await.expect("it is taken then").unwrap().unwrap();
    assert_eq!(taken.meta.last_log_id.map(|id| id.index), Some(399));
    compaction.join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f22_a_snapshot_that_is_taken_amid_writes_is_of_the_entry_that_it_says() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::start(group(&dir.path().join("group"))).unwrap();
    apply(&mut applier, 0..10).await;
    let replica = Arc::clone(applier.replica());
    let snapshotter = Arc::clone(applier.snapshotter());

    // A task applies entries until it is told to stop.
    let (stop, stopped) = mpsc::channel::<()>();
    let applying = tokio::spawn(async move {
        let mut next = 10;
        while stopped.try_recv().is_err() {
            apply(&mut applier, next..next + 20).await;
            next += 20;
        }
        applier
    });

    // Meanwhile take ten snapshots, and copy each to another node.
    let receiver = group(&dir.path().join("receiver"));
    let mut last_snapshot_id = None;
    for round in 0..10 {
        let taken = snapshotter.take().await.unwrap();
        assert!(taken.meta.last_log_id > last_snapshot_id, "each is newer");
        last_snapshot_id = taken.meta.last_log_id;
        let arrived = receiver.incoming().join(format!("{round}"));
        fs::create_dir_all(&arrived).unwrap();
        copy_tree(&taken.path(), &arrived.join("files"));
        // Open the snapshot and check it against its metadata.
        SnapshotData::prepare(&receiver, &arrived, "arrived", taken.meta.clone()).unwrap();
    }
    stop.send(()).unwrap();
    drop(applying.await.unwrap());

    // Only the newest snapshot is left, and its contents do not count as unsaved.
    assert_eq!(snapshotter.newest().and_then(|newest| newest.meta.last_log_id), last_snapshot_id);
    let snapshots_on_disk = fs::read_dir(dir.path().join("group").join("snapshots")).unwrap().count();
    assert_eq!(snapshots_on_disk, 1);
    let behind = replica.progress().applied.unwrap().index - last_snapshot_id.unwrap().index;
    // An entry has less than 3,000 bytes. The bound leaves a slack of two entries.
    assert!(
        replica.unsaved_bytes() <= (behind + 2) * 3_000,
        "{} for {behind} entries",
        replica.unsaved_bytes()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f33_a_snapshot_counts_the_files_that_its_store_has_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::start(group(&dir.path().join("group"))).unwrap();
    apply(&mut applier, 0..300).await;
    let store = applier.replica().store();
    let snapshotter = Arc::clone(applier.snapshotter());

    // A new snapshot has only files that the store has too.
    snapshotter.take().await.unwrap();
    assert_eq!(snapshotter.obsolete_bytes().unwrap(), 0);

    // The compaction replaces the log, with its 200 values of 2,000 bytes. The snapshot still holds that log.
    store.compact().unwrap();
    pentad_testkit::until("the store drops its log", || snapshotter.obsolete_bytes().unwrap() > 400_000);

    // No entry was applied since, so only `Replace` takes a new snapshot, which releases the old files.
    snapshotter.take_with(super::IfCurrent::Replace).await.unwrap();
    assert_eq!(snapshotter.obsolete_bytes().unwrap(), 0);
}
