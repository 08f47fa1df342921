//! Tests of the Raft log: openraft's own suite, and behaviour that the suite does not cover: power cuts,
//! failed syncs and reopening.
//!
//! Most tests use a simulated disk. Its `kill` returns the disk after the death of the process, with all
//! written data. Its `crash` returns the disk after a power cut, which may lose any unsynced data.

use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::{EntryPayload, RaftLogReader as _};
use pentad_engine::ErrorKind;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Fault, Op, Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::replica::RecordLogOptions;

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

/// Blank entries of `term` at these indexes.
fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| Entry { log_id: id(term, index), payload: EntryPayload::Blank }).collect()
}

/// The thread that writes the log.
#[derive(PartialEq)]
enum Writer {
    Caller,
    OwnThread,
}

/// The options of a log on `disk`, with small segments.
fn options(disk: &SimDisk, writer: Writer) -> RecordLogOptions {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(1 << 60)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background: writer == Writer::OwnThread,
    };
    RecordLogOptions::new().segment_bytes(4096).environment(environment)
}

fn open(disk: &SimDisk) -> LogStore {
    LogStore::open_with(Path::new(LOG), &options(disk, Writer::Caller)).unwrap()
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

    // The leader of term 2 replaces entry 4 and adds two more. Then the entries 0 to 2 are purged.
    append(&mut store, entries(1, 0..5)).await.unwrap();
    store.save_vote(&vote(2)).await.unwrap();
    store.truncate_after(Some(id(1, 3))).await.unwrap();
    append(&mut store, entries(2, 4..7)).await.unwrap();
    store.save_committed(Some(id(2, 5))).await.unwrap();
    store.purge(id(1, 2)).await.unwrap();

    // The log is the same after a kill and after a clean close.
    for is_closed in [false, true] {
        let mut store = if is_closed {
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

    // Every kind of write fails from now on.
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

    // The entry from before the failure survives a power cut.
    let mut store = open(&disk.crash(7));
    assert_eq!(ids(&mut store).await[0], id(1, 0));
}

/// Regression: openraft gives up after any failure of the log. A node with a full disk ended, and so did all
/// three nodes of a cluster with equal disks.
#[tokio::test]
async fn f09_f20_a_full_disk_is_waited_for_and_ends_nothing() {
    let disk = SimDisk::new(1);
    let waiting = options(&disk, Writer::OwnThread).wait_for_room(true);
    let mut store = LogStore::open_with(Path::new(LOG), &waiting).unwrap();
    append(&mut store, entries(1, 0..5)).await.unwrap();
    let mut next = 5;

    // An append of 500 entries waits on a full disk. The first time, the disk gets space again, and the
    // append succeeds. The second time, the log is closed, and the append fails.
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
    let error =
        LogStore::open_with(Path::new(LOG), &options(&disk, Writer::Caller).create(false)).unwrap_err();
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

    // Flip one bit at a time, in each byte after the first 128 of the segment.
    let mut refused = 0;
    for at in 128..bytes.len() {
        let corrupted = SimDisk::from_image(2, &image);
        corrupted.edit(segment, |bytes| bytes[at] ^= 4);
        let error = LogStore::open_with(Path::new(LOG), &options(&corrupted, Writer::Caller)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
        let text = error.to_string();
        assert!(text.contains(".log") && text.contains("offset") && text.contains("join again"), "{text}");
        refused += 1;
    }
    // The loop has really covered the entries.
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
            // Check what has survived. The disk may also have a vote or entries that were never confirmed.
            let mut store = open(&disk);
            let stored_term = store.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
            assert!(
                stored_term == voted || stored_term == voted + 1,
                "seed {seed}: voted {stored_term} after {voted}"
            );
            let stored_ids = ids(&mut store).await;
            assert!(
                stored_ids.starts_with(&acknowledged),
                "seed {seed}: {stored_ids:?} for {acknowledged:?}"
            );
            assert!(
                stored_ids.iter().all(|id| id.leader_id.term <= stored_term),
                "seed {seed}: an entry before its vote"
            );

            // The power fails within the next 60 operations of the disk, while a new leader begins its term.
            disk.fail_after(disk.operations() + rng.below(60));
            voted = voted.max(stored_term);
            if store.save_vote(&vote(voted + 1)).await.is_ok() {
                voted += 1;
                append_as_leader(&mut store, voted, &mut acknowledged, &mut rng).await;
            }
            disk = disk.crash(seed ^ 77);
            drop(store);
        }
    }
}

/// Acts as the new leader of `term`: drops the entries after the `acknowledged` ones, and appends a random
/// number of entries. Stops at the first failure. Adds each confirmed entry to `acknowledged`.
async fn append_as_leader(store: &mut LogStore, term: u64, acknowledged: &mut Vec<LogId>, rng: &mut Rng) {
    let Some(&last_acknowledged) = acknowledged.last() else {
        if append(store, entries(term, 0..1)).await.is_ok() {
            acknowledged.push(id(term, 0));
        }
        return;
    };
    if store.truncate_after(Some(last_acknowledged)).await.is_err() {
        return;
    }
    for _ in 0..rng.below(6) {
        let first = store.log.last_index().unwrap() + 1;
        let count = 1 + rng.below(30);
        if append(store, entries(term, first..first + count)).await.is_err() {
            return;
        }
        acknowledged.extend((first..first + count).map(|index| id(term, index)));
    }
}

#[tokio::test]
async fn f35_reads_are_bounded_by_bytes_and_a_backlog_is_loaded_piece_by_piece() {
    use futures_util::TryStreamExt as _;
    use pentad_protocol::wire;

    let dir = tempfile::tempdir().unwrap();
    let mut store = LogStore::open(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    // Each entry has 300 KiB, so three of them fit into one read of a mebibyte.
    let large = |index: u64| {
        let put = wire::Put { key: "key".into(), value: vec![7; 300 << 10].into(), expiry: None };
        let operations = vec![wire::Operation { kind: Some(wire::operation::Kind::Put(put)) }];
        let write = wire::Write { operations, ..Default::default() };
        let kind = Some(wire::command::Kind::Write(write));
        let command = wire::Command { kind, ..Default::default() };
        Entry { log_id: id(1, index), payload: EntryPayload::Normal(command.into()) }
    };
    append(&mut store, (0..10).map(large).collect()).await.unwrap();

    // Replication gets one piece. The read for the start of a group gets the whole range.
    let piece = store.limited_get_log_entries(2, 10).await.unwrap();
    assert_eq!(piece.len(), 3, "as many as have a mebibyte together");
    assert_eq!(store.try_get_log_entries(2..).await.unwrap().len(), 8);

    // The state machine gets eight placeholders, and each `load` replaces up to three of them.
    let stream = store.entries_stream(1..9).await;
    let all: Vec<Entry> = stream.try_collect().await.unwrap();
    assert!(all.iter().all(crate::raft::types::is_placeholder));
    let mut backlog: Vec<_> = all.iter().map(|entry| (entry.clone(), ())).collect();
    for loaded_count in [3, 6, 8, 8] {
        assert_eq!(store.load(&mut backlog).await.unwrap(), loaded_count);
    }
    assert!(backlog.into_iter().map(|(entry, ())| entry).eq((1..9).map(large)));

    // The placeholder of a purged entry cannot be loaded.
    store.purge(id(1, 1)).await.unwrap();
    let purged = store.load(&mut [(all[0].clone(), ()), (all[1].clone(), ())]).await;
    assert_eq!(purged.unwrap_err().kind(), io::ErrorKind::NotFound);

    // A long entry is also readable after the log is opened again.
    store.close().unwrap();
    drop(store);
    let mut store = LogStore::open_existing(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    assert_eq!(store.limited_get_log_entries(9, 100).await.unwrap(), [large(9)]);
}

#[tokio::test]
async fn entries_that_do_not_follow_each_other_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = LogStore::open(&crate::env::DiskPath::new(dir.path()), 64 << 20).unwrap();
    let mut with_hole = entries(1, 0..3);
    with_hole.remove(1);
    assert!(append(&mut store, with_hole).await.is_err());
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

    // The log has the entries 5 to 8. Replication gets nothing for a range that begins earlier.
    assert_eq!(store.limited_get_log_entries(3, 9).await.unwrap(), []);
    assert_eq!(store.limited_get_log_entries(5, 9).await.unwrap().len(), 4);

    // The state machine gets an error for such a range.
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

    // The log has the entries 6 to 9. A range that begins earlier gives one error, and nothing else.
    for range in [0..3, 2..6, 5..6, 4..9] {
        let outcome = read(&mut store, range.clone()).await;
        assert_eq!(outcome.len(), 1, "{range:?}");
        assert_eq!(outcome[0].as_ref().unwrap_err().kind(), io::ErrorKind::NotFound, "{range:?}");
    }

    // A range that reaches beyond the log just ends.
    let all = read(&mut store, 6..100).await.into_iter().map(Result::unwrap).collect::<Vec<_>>();
    assert_eq!(all, (6..10).map(|index| id(1, index)).collect::<Vec<_>>());
    assert!(read(&mut store, 10..100).await.is_empty());

    // Both rules also hold when the whole log is purged.
    append(&mut store, Vec::new()).await.unwrap();
    store.purge(id(1, 9)).await.unwrap();
    assert!(read(&mut store, 9..10).await[0].is_err());
    assert!(read(&mut store, 10..11).await.is_empty());
}
