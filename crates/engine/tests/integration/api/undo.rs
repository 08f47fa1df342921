//! The rule that keeps a range delete undoable, and its cost in space.

use std::ops::Range;
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::{Compression, ErrorKind, Options, Retention, Sequence, Store};

use crate::harness::records::{key, load, noise, record};
use crate::harness::world::{STORE, World};

const HOUR_NS: u64 = 3600 * 1_000_000_000;
/// They take four times the default retention of these tests.
const ROWS: u64 = 6000;

struct Machine {
    disk: SimDisk,
    clock: SimClock,
}

impl Machine {
    fn new() -> Self {
        let disk = SimDisk::new(1);
        disk.set_capacity(Some(1 << 32));
        Self { disk, clock: SimClock::new(1_700_000_000_000_000_000) }
    }

    /// The defaults in small. Compression gives an idle store a reason to rewrite its files.
    fn open(&self) -> Store {
        let environment = World::new(self.disk.operations()).environment_on(&self.disk);
        Options::new()
            .environment(Environment { clock: Arc::new(self.clock.clone()), ..environment })
            .segment_bytes(256 << 10)
            .checkpoint_bytes(256 << 10)
            .default_retention(Retention::Bytes(300_000))
            .compression(Compression::Lz4)
            .open(STORE)
            .unwrap()
    }

    fn run(&self, work: impl FnOnce(&Store)) {
        let store = self.open();
        work(&store);
        store.maintain().unwrap();
        store.close().unwrap();
    }
}

/// Returns the commit before the delete.
fn delete(store: &Store, rows: Range<u64>) -> Sequence {
    let before = store.sequence();
    store.delete_range(key(rows.start)..key(rows.end)).unwrap();
    before
}

#[track_caller]
fn assert_kept(store: &Store, at: Sequence, rows: Range<u64>) {
    let view = store.at(at).unwrap();
    assert!(store.oldest_view() <= at);
    rows.for_each(|number| assert_eq!(view.get(key(number)).unwrap().unwrap(), record(number)));
}

/// The sort and the compression of an idle store did not wait, and a full prune left no undo at all.
#[test]
fn f41_deleted_entries_stay_for_a_day_of_restarts_and_then_free_their_space() {
    for is_pruned in [false, true] {
        let machine = Machine::new();
        let store = machine.open();
        load(&store, 0..ROWS, record);
        if is_pruned {
            store.prune(store.sequence().next()).unwrap();
        }
        let before = delete(&store, 0..ROWS - 1000);
        store.close().unwrap();
        for hour in 0..23 {
            machine.run(|store| load(store, ROWS + hour..ROWS + hour + 20, record));
            machine.clock.advance(HOUR_NS);
        }
        machine.run(|store| assert_kept(store, before, 0..ROWS));

        machine.clock.advance(2 * HOUR_NS);
        let store = machine.open();
        store.maintain().unwrap();
        assert_eq!(store.at(before).unwrap_err().kind(), ErrorKind::NotRetained);
        assert!(store.stats().dead_bytes < 600_000, "{:?}", store.stats());
    }
}

/// The writes of one undo pushed the other delete out of the batch log.
#[test]
fn f41_one_undo_leaves_the_next_one_but_other_writes_end_both() {
    let machine = Machine::new();
    machine.run(|store| load(store, 0..ROWS, record));
    let small = delete(&machine.open(), 0..10);
    let large = delete(&machine.open(), 10..ROWS / 2);
    machine.run(|store| load(store, 10..ROWS / 2, record));
    delete(&machine.open(), ROWS / 2..ROWS);
    machine.run(|store| load(store, ROWS / 2..ROWS, record));
    machine.run(|store| {
        assert_kept(store, small, 0..10);
        assert_kept(store, large, 10..ROWS);
        load(store, 10..ROWS, record);
        assert_eq!(store.at(large).unwrap_err().kind(), ErrorKind::NotRetained);
    });
}

#[test]
fn f41_a_requested_compaction_and_a_tight_disk_put_space_first() {
    for is_requested in [false, true] {
        let machine = Machine::new();
        load(&machine.open(), 0..ROWS, record);
        let before = delete(&machine.open(), 0..ROWS);
        let store = machine.open();
        if is_requested {
            store.compact().unwrap();
        } else {
            machine.disk.set_capacity(Some(machine.disk.used_bytes() + (3 << 20)));
            store.maintain().unwrap();
        }
        assert!(store.stats().compaction_reclaimed_bytes > 700_000, "{:?}", store.stats());
        assert_eq!(store.at(before).unwrap_err().kind(), ErrorKind::NotRetained);
    }
}

/// A job trims a log in every run, so there is always a delete to protect.
#[test]
fn f41_runs_that_all_delete_a_range_keep_their_undo_and_their_size() {
    let machine = Machine::new();
    load(&machine.open(), 0..1000, record);
    for first in (0..60).map(|run| run * 400) {
        let mut before = Sequence(0);
        machine.run(|store| {
            load(store, first + 1000..first + 1400, record);
            before = delete(store, first..first + 400);
        });
        machine.run(|store| {
            store.maintain().unwrap();
            assert_kept(store, before, first..first + 400);
            let stats = store.stats();
            assert!(stats.live_bytes + stats.dead_bytes < 2_700_000, "{first}: {stats:?}");
        });
    }
}

/// etcd's clients expect that a compaction ends the reads of all earlier revisions.
#[test]
fn f41_the_retention_keeps_the_commit_before_a_delete_and_a_prune_does_not() {
    let store = Machine::new().open();
    load(&store, 0..10, record);
    store.put("long", Vec::from_iter((0..1500).flat_map(noise))).unwrap();
    let before = delete(&store, 0..10);
    load(&store, 10..1000, record);
    assert_kept(&store, before, 0..10);
    assert_eq!(store.oldest_batch(), Some(before));
    store.prune(before.next()).unwrap();
    assert_eq!(store.at(before).unwrap_err().kind(), ErrorKind::NotRetained);
    assert_eq!(store.oldest_view(), before.next());
}
