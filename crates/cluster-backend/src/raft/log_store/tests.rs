//! Tests of the Raft log: openraft's own suite, and behaviour that the suite does not cover: power cuts,
//! failed syncs and reopening.

use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::{EntryPayload, RaftLogReader as _};
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Fault, Op, Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::{ErrorKind, RecordLogOptions};

use super::LogStore;
use crate::raft::types::{Entry, LeaderId, LogId, NodeId, Types, Vote};

mod suite;

const LOG: &str = "/log";

fn id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: NodeId(1) }, index }
}

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, node_id: NodeId(1) }, committed: true }
}

fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| Entry { log_id: id(term, index), payload: EntryPayload::Blank }).collect()
}

fn options(disk: &SimDisk, background: bool) -> RecordLogOptions {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(1 << 60)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background,
    };
    RecordLogOptions::new().segment_bytes(4096).environment(environment)
}

fn open(disk: &SimDisk) -> LogStore {
    LogStore::open_with(Path::new(LOG), &options(disk, false)).unwrap()
}

/// Appends, and returns the result that the callback gets.
async fn append(store: &mut LogStore, entries: Vec<Entry>) -> io::Result<()> {
    let (sender, outcome) = Types::oneshot();
    store.append(entries, IOFlushed::signal(sender)).await?;
    outcome.await.unwrap()
}

async fn ids(store: &mut LogStore) -> Vec<LogId> {
    store.try_get_log_entries(..).await.unwrap().into_iter().map(|entry| entry.log_id).collect()
}

#[tokio::test]
async fn f20_everything_is_there_after_reopening() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk);
    assert!(!store.is_used());
    append(&mut store, entries(1, 0..5)).await.unwrap();
    store.save_vote(&vote(2)).await.unwrap();
    store.truncate_after(Some(id(1, 3))).await.unwrap();
    append(&mut store, entries(2, 4..7)).await.unwrap();
    store.save_committed(Some(id(2, 5))).await.unwrap();
    store.purge(id(1, 2)).await.unwrap();
    for closed in [false, true] {
        let mut store = if closed {
            store.close().unwrap();
            open(&disk)
        } else {
            open(&disk.kill())
        };
        assert!(store.is_used());
        assert_eq!(ids(&mut store).await, [id(1, 3), id(2, 4), id(2, 5), id(2, 6)]);
        assert_eq!(store.read_vote().await.unwrap(), Some(vote(2)));
        assert_eq!(store.read_committed().await.unwrap(), Some(id(2, 5)));
        let state = store.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 2)), Some(id(2, 6))));
    }
}

/// Regression: the id of a purge was written before its records were removed. A crash between the two left a
/// log that began before its purge point.
#[tokio::test]
async fn f20_a_purge_that_was_cut_off_is_finished_by_the_next_open() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk);
    append(&mut store, entries(1, 0..9)).await.unwrap();
    // Fail the second write: the first is the id, the second the purge.
    disk.inject(Fault::error(Op::Write, 2, io::ErrorKind::Other));
    store.purge(id(1, 5)).await.unwrap();
    assert!(append(&mut store, entries(1, 9..10)).await.is_err());
    let mut store = open(&disk.kill());
    let state = store.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 5)), Some(id(1, 8))));
    assert_eq!(ids(&mut store).await, [id(1, 6), id(1, 7), id(1, 8)]);
}

#[tokio::test]
async fn f07_f20_after_a_failed_sync_nothing_is_acknowledged_any_more() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk);
    append(&mut store, entries(1, 0..1)).await.unwrap();
    disk.inject(Fault::error(Op::Sync, 1, io::ErrorKind::Other));
    let error = append(&mut store, entries(1, 1..2)).await.unwrap_err();
    assert!(error.to_string().contains("injected"), "{error}");
    for error in [
        append(&mut store, entries(1, 2..3)).await.unwrap_err(),
        store.save_vote(&vote(9)).await.unwrap_err(),
        store.save_committed(Some(id(1, 0))).await.unwrap_err(),
        store.truncate_after(Some(id(1, 0))).await.unwrap_err(),
        store.purge(id(1, 0)).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("takes no more records"), "{error}");
    }
    assert_eq!(store.read_vote().await.unwrap(), None, "a vote that was refused is none");
    let mut store = open(&disk.crash(7));
    assert_eq!(ids(&mut store).await[0], id(1, 0));
}

/// Regression: openraft gives up after any failure of the log. A node with a full disk ended, and so did all
/// three nodes of a cluster with equal disks.
#[tokio::test]
async fn f09_f20_a_full_disk_is_waited_for_and_ends_nothing() {
    let disk = SimDisk::new(1);
    let waiting = options(&disk, true).wait_for_room(true);
    let mut store = LogStore::open_with(Path::new(LOG), &waiting).unwrap();
    append(&mut store, entries(1, 0..5)).await.unwrap();
    let mut next = 5;
    for is_closed in [false, true] {
        disk.set_capacity(Some(0));
        let (sender, mut outcome) = Types::oneshot();
        store.append(entries(1, next..next + 500), IOFlushed::signal(sender)).await.unwrap();
        assert_eq!(ids(&mut store).await.len() as u64, next + 500, "they can be read");
        // Long enough for several attempts of the log.
        for _ in 0..100 {
            assert!(futures_util::poll!(&mut outcome).is_pending());
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        if is_closed {
            store.close().unwrap_err();
            outcome.await.unwrap().unwrap_err();
        } else {
            disk.set_capacity(None);
            outcome.await.unwrap().unwrap();
            next += 500;
        }
    }
    drop(store);
    disk.set_capacity(None);
    assert!(ids(&mut open(&disk)).await.len() as u64 >= next, "what was acknowledged is there");
}

#[tokio::test]
async fn f20_a_log_that_has_gone_is_missed() {
    let disk = SimDisk::new(1);
    let error = LogStore::open_with(Path::new(LOG), &options(&disk, false).create(false)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StoreNotFound);
}

#[tokio::test]
async fn f20_corruption_of_acknowledged_entries_is_refused_with_its_position() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk);
    append(&mut store, entries(1, 0..9)).await.unwrap();
    store.close().unwrap();
    let image = disk.image();
    let (segment, bytes) =
        image.iter().find(|(path, _)| path.extension().is_some_and(|e| e == "log")).unwrap();
    let mut refused = 0;
    for at in 128..bytes.len() {
        let corrupted = SimDisk::from_image(2, &image);
        corrupted.edit(segment, |bytes| bytes[at] ^= 4);
        let error = LogStore::open_with(Path::new(LOG), &options(&corrupted, false)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
        let text = error.to_string();
        assert!(text.contains(".log") && text.contains("offset") && text.contains("join again"), "{text}");
        refused += 1;
    }
    assert!(refused > 400, "{refused}");
}

/// Simulates leaders in several terms, with power cuts at any moment. Everything that the callbacks confirmed
/// must survive, in one order.
#[tokio::test]
async fn f01_f20_a_power_cut_loses_nothing_that_was_acknowledged_and_reorders_nothing() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut disk = SimDisk::new(seed);
        // The confirmed state: the term of the vote and the ids of the entries.
        let mut voted: u64 = 0;
        let mut acknowledged: Vec<LogId> = Vec::new();
        for _ in 0..5 {
            let mut store = open(&disk);
            let found = store.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
            assert!(found == voted || found == voted + 1, "seed {seed}: voted {found} after {voted}");
            let there = ids(&mut store).await;
            assert!(there.starts_with(&acknowledged), "seed {seed}: {there:?} for {acknowledged:?}");
            assert!(
                there.iter().all(|id| id.leader_id.term <= found),
                "seed {seed}: an entry before its vote"
            );
            disk.fail_after(disk.operations() + rng.below(60));
            let cut = disk.clone();
            let off = move || cut.crash(seed ^ 77);
            // A new leader may replace the end of the log.
            let kept = acknowledged.len().min(there.len());
            if store.save_vote(&vote(voted.max(found) + 1)).await.is_ok() {
                voted = voted.max(found) + 1;
                if kept > 0 && store.truncate_after(Some(acknowledged[kept - 1])).await.is_ok() {
                    for _ in 0..rng.below(6) {
                        let first = store.log.last_index().unwrap() + 1;
                        let count = 1 + rng.below(30);
                        if append(&mut store, entries(voted, first..first + count)).await.is_err() {
                            break;
                        }
                        acknowledged.extend((first..first + count).map(|index| id(voted, index)));
                    }
                } else if kept == 0 && append(&mut store, entries(voted, 0..1)).await.is_ok() {
                    acknowledged = vec![id(voted, 0)];
                }
            } else {
                voted = voted.max(found);
            }
            disk = off();
            drop(store);
        }
    }
}

#[tokio::test]
async fn f35_reads_are_bounded_by_bytes_and_a_backlog_is_loaded_piece_by_piece() {
    use futures_util::TryStreamExt as _;
    use pentad_protocol::wire::complete as wire;

    let dir = tempfile::tempdir().unwrap();
    let mut store = LogStore::open(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    let large = |index: u64| {
        let put = wire::Put { key: "key".into(), value: vec![7; 300 << 10].into(), expiry: None };
        let operations = vec![wire::Operation { kind: Some(wire::operation::Kind::Put(put)) }];
        let write = wire::Write { operations, ..Default::default() };
        let kind = Some(wire::command::Kind::Write(write));
        let command = wire::Command { kind, ..Default::default() };
        Entry { log_id: id(1, index), payload: EntryPayload::Normal(command.into()) }
    };
    append(&mut store, (0..10).map(large).collect()).await.unwrap();
    let some = store.limited_get_log_entries(2, 10).await.unwrap();
    assert_eq!(some.len(), 3, "as many as have a mebibyte together");
    assert_eq!(store.try_get_log_entries(2..).await.unwrap().len(), 8);
    let stream = store.entries_stream(1..9).await;
    let all: Vec<Entry> = stream.try_collect().await.unwrap();
    assert!(all.iter().all(crate::raft::types::is_placeholder));
    let mut backlog: Vec<_> = all.iter().map(|entry| (entry.clone(), ())).collect();
    for whole in [3, 6, 8, 8] {
        assert_eq!(store.load(&mut backlog).await.unwrap(), whole);
    }
    assert!(backlog.into_iter().map(|(entry, ())| entry).eq((1..9).map(large)));
    store.purge(id(1, 1)).await.unwrap();
    let purged = store.load(&mut [(all[0].clone(), ()), (all[1].clone(), ())]).await;
    assert_eq!(purged.unwrap_err().kind(), io::ErrorKind::NotFound);
    store.close().unwrap();
    drop(store);
    let mut store = LogStore::open_existing(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    assert_eq!(store.limited_get_log_entries(9, 100).await.unwrap(), [large(9)]);
}

#[tokio::test]
async fn entries_that_do_not_follow_each_other_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = LogStore::open(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    let mut hole = entries(1, 0..3);
    hole.remove(1);
    assert!(append(&mut store, hole).await.is_err());
    assert_eq!(store.get_log_state().await.unwrap().last_log_id, None);
}

/// Regression: replication received entries that began after a purge point, and would have sent them as if
/// none were missing before them.
#[tokio::test]
async fn what_begins_behind_a_purge_point_is_given_neither_to_replication_nor_to_the_state_machine() {
    use futures_util::StreamExt as _;

    let mut store = open(&SimDisk::new(1));
    append(&mut store, entries(1, 0..9)).await.unwrap();
    store.purge(id(1, 4)).await.unwrap();
    assert_eq!(store.limited_get_log_entries(3, 9).await.unwrap(), []);
    assert_eq!(store.limited_get_log_entries(5, 9).await.unwrap().len(), 4);
    let streamed: Vec<_> = store.entries_stream(3..9).await.collect().await;
    assert!(streamed.len() == 1 && streamed[0].is_err(), "{streamed:?}");
    assert_eq!(store.entries_stream(5..9).await.count().await, 4);
    assert_eq!(store.try_get_log_entries(3..9).await.unwrap().len(), 4, "this one may begin later");
}

/// Regression: a completely purged range looked like an empty one, and the state machine would have continued
/// after the gap.
#[tokio::test]
async fn f20_what_is_purged_is_missed_and_what_was_never_there_is_the_end() {
    use futures_util::StreamExt as _;

    let mut store = open(&SimDisk::new(1));
    append(&mut store, entries(1, 0..10)).await.unwrap();
    store.purge(id(1, 5)).await.unwrap();
    let read = async |store: &mut LogStore, range: std::ops::Range<u64>| -> Vec<io::Result<LogId>> {
        store.entries_stream(range).await.map(|entry| Ok(entry?.log_id)).collect().await
    };
    for range in [0..3, 2..6, 5..6, 4..9] {
        let outcome = read(&mut store, range.clone()).await;
        assert_eq!(outcome.len(), 1, "{range:?}");
        assert_eq!(outcome[0].as_ref().unwrap_err().kind(), io::ErrorKind::NotFound, "{range:?}");
    }
    let all = read(&mut store, 6..100).await.into_iter().map(Result::unwrap).collect::<Vec<_>>();
    assert_eq!(all, (6..10).map(|index| id(1, index)).collect::<Vec<_>>());
    assert!(read(&mut store, 10..100).await.is_empty());
    append(&mut store, Vec::new()).await.unwrap();
    store.purge(id(1, 9)).await.unwrap();
    assert!(read(&mut store, 9..10).await[0].is_err());
    assert!(read(&mut store, 10..11).await.is_empty());
}
