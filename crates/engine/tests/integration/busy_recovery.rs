//! The cost of a crash in a store that is overwritten all the time, in bytes: the log that the open replays,
//! and the space and the checkpoints that keep this log short.
//!
//! Every compaction once removed the checkpoint, so such a store read its whole log after a kill.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Effect, Fault, Op, Repeat, Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::{Batch, Durability, Options, Retention, Store};

use crate::harness::check::{check_sound, rows};
use crate::harness::scenarios::busy::without_checkpoints;
use crate::harness::world::STORE;

const SEGMENT_BYTES: u64 = 32 << 10;
const BATCH_ROWS: u64 = 100;

/// A store with a checkpoint, whose rows are overwritten at random.
struct Busy {
    disk: SimDisk,
    store: Store,
    rng: Rng,
}

fn options(disk: &SimDisk) -> Options {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background: false,
    };
    Options::new()
        .segment_bytes(SEGMENT_BYTES)
        .retention(Retention::Bytes(SEGMENT_BYTES))
        .history_bytes(0)
        .durability(Durability::Os)
        .environment(environment)
}

impl Busy {
    fn new(rows: u64, checkpoint_bytes: u64) -> Self {
        let disk = SimDisk::new(rows);
        let store = options(&disk).checkpoint_bytes(checkpoint_bytes).open(STORE).unwrap();
        let mut busy = Self { disk, store, rng: Rng::new(rows) };
        (0..rows / BATCH_ROWS).for_each(|batch| busy.put(|_, row| batch * BATCH_ROWS + row));
        busy.store.checkpoint().unwrap();
        busy
    }

    /// A store with pending compactions.
    fn pending() -> Self {
        let mut busy = Self::new(1000, 1 << 20);
        busy.run(20);
        assert!(busy.store.stats().obsolete_bytes > 0);
        busy
    }

    fn put(&mut self, pick: impl Fn(&mut Rng, u64) -> u64) {
        let mut batch = Batch::new();
        for row in 0..BATCH_ROWS {
            let mut value = [0; 100];
            self.rng.fill(&mut value);
            batch.put(format!("{:016}", pick(&mut self.rng, row)), &value[..]);
        }
        self.store.commit(batch).unwrap();
    }

    fn overwrite(&mut self) {
        let rows = self.store.len();
        self.put(|rng, _| rng.below(rows));
    }

    fn run(&mut self, batches: u64) {
        for _ in 0..batches {
            self.overwrite();
            self.store.maintain_while_busy().unwrap();
        }
    }

    /// Opens a store on another disk, and compares its rows.
    fn open_copy(&self, disk: &SimDisk) -> Store {
        let copy = options(disk).open(STORE).unwrap();
        self.check_rows(&copy);
        copy
    }

    fn check_rows(&self, copy: &Store) {
        let all = |store: &Store| rows(store.range::<&[u8]>(..), "all rows");
        assert!(all(copy) == all(&self.store), "the rows differ");
    }

    fn files(&self, extension: &str) -> BTreeSet<PathBuf> {
        self.disk
            .image()
            .into_keys()
            .filter(|path| path.extension().is_some_and(|own| own == extension))
            .collect()
    }

    /// Checks that the directory has no other segments than those in use.
    fn check_nothing_is_obsolete(&self) {
        let stats = self.store.stats();
        let files = self.files("log").len() + self.files("compacted").len();
        assert_eq!((stats.obsolete_bytes, files as u64), (0, stats.segments));
    }
}

#[test]
fn f11_an_open_replays_what_was_written_since_the_checkpoint_at_any_size() {
    let replayed = [1500, 15_000].map(|rows| {
        let mut busy = Busy::new(rows, 1 << 20);
        busy.run(rows / BATCH_ROWS);
        busy.store.checkpoint().unwrap();
        let before = busy.store.stats();
        busy.run(25);
        let after = busy.store.stats();
        assert!(after.compactions >= before.compactions + 2, "{after:?}");

        let recovered = busy.open_copy(&busy.disk.kill()).stats();
        assert!(recovered.replayed_bytes <= after.written_bytes - before.written_bytes, "{recovered:?}");
        let rebuilt = busy.open_copy(&without_checkpoints(&busy.disk)).stats();
        assert!(rebuilt.replayed_bytes > after.live_bytes + recovered.replayed_bytes, "{rebuilt:?}");
        assert_eq!((recovered.keys, recovered.live_bytes), (rebuilt.keys, rebuilt.live_bytes));
        recovered.replayed_bytes
    });
    assert!(replayed[0] > 25 * BATCH_ROWS * 116, "{replayed:?}");
    assert!(replayed[0].abs_diff(replayed[1]) < replayed[0] / 100, "{replayed:?}");
}

#[test]
fn f11_constant_overwrites_keep_the_replay_the_space_and_the_checkpoints_bounded() {
    const INTERVAL: u64 = 256 << 10;
    let mut busy = Busy::new(3000, INTERVAL);
    let (before, mut checkpoints) = (busy.store.stats(), BTreeSet::new());
    for _ in 0..40 {
        busy.run(3);
        let stats = busy.store.stats();
        assert!(stats.checkpoint_bytes <= INTERVAL && stats.obsolete_bytes < 2 * INTERVAL, "{stats:?}");
        let files: usize = busy.disk.image().values().map(Vec::len).sum();
        assert!(stats.disk_bytes.abs_diff(files as u64) <= SEGMENT_BYTES, "{files}: {stats:?}");
        let reader = options(&busy.disk.kill()).open_read_only(STORE).unwrap();
        assert!(reader.stats().replayed_bytes < INTERVAL, "{:?}", reader.stats());
        checkpoints.extend(busy.files("checkpoint"));
    }
    let after = busy.store.stats();
    let due = (after.written_bytes - before.written_bytes + after.compaction_read_bytes / 2) / INTERVAL;
    assert!(after.compactions > 20 && checkpoints.len() as u64 <= 1 + due, "{checkpoints:?}: {after:?}");
}

/// Under constant writes, one round of compactions may never end. Checkpoints once waited for its end.
#[test]
fn f11_a_long_round_of_compactions_writes_checkpoints_on_its_way() {
    let mut busy = Busy::new(3000, 0);
    (0..60).for_each(|_| busy.overwrite());
    let named = |busy: &Busy| {
        let trace = busy.disk.trace();
        trace.iter().filter(|call| call.op == Op::Create && call.path.ends_with("checkpoint.new")).count()
    };
    let before = named(&busy);
    busy.store.maintain_while_busy().unwrap();
    assert!(named(&busy) >= before + 2, "{:?}", busy.store.stats());
}

#[test]
fn f11_a_pause_a_requested_compaction_a_checkpoint_and_a_close_commit_pending_compactions() {
    let compact = |store: &Store| store.compact().map(drop);
    for commit in [Store::maintain, compact, Store::checkpoint, Store::close] {
        let busy = Busy::pending();
        commit(&busy.store).unwrap();
        busy.check_nothing_is_obsolete();
        let stats = options(&busy.disk.kill()).open_read_only(STORE).unwrap().stats();
        assert!(stats.checkpoint_bytes > 0 && stats.replayed_bytes < 1000, "{stats:?}");
    }
}

#[test]
fn f09_obsolete_segments_give_way_on_a_full_disk() {
    let mut busy = Busy::pending();
    let (used, obsolete) = (busy.disk.used_bytes(), busy.store.stats().obsolete_bytes);
    busy.disk.set_capacity(Some(used));
    busy.store.maintain_while_busy().unwrap();
    assert!(busy.disk.used_bytes() < used - obsolete / 2);
    for _ in 0..20 {
        busy.check_nothing_is_obsolete();
        busy.run(1);
    }
    busy.open_copy(&busy.disk.kill());
}

#[test]
fn f09_a_failed_checkpoint_does_not_keep_obsolete_segments() {
    let mut busy = Busy::pending();
    let effect = Effect::Error(io::ErrorKind::StorageFull);
    busy.disk.inject(Fault { on: Op::Create, nth: 1, effect, repeat: Repeat::Once });
    busy.store.checkpoint().unwrap_err();
    assert!(busy.store.stats().obsolete_bytes > 0, "a requested checkpoint that fails changes nothing");
    assert!(busy.open_copy(&busy.disk.kill()).stats().checkpoint_bytes > 0);

    // The next checkpoint is due, and no compaction.
    while busy.store.stats().checkpoint_age_bytes < 1 << 20 {
        let first = busy.store.len();
        busy.put(|_, row| first + row);
    }
    // Otherwise the seal of a full segment would meet the fault.
    busy.store.sync().unwrap();
    busy.disk.inject(Fault { on: Op::Create, nth: 1, effect, repeat: Repeat::Once });
    busy.store.maintain_while_busy().unwrap_err();
    assert!(busy.store.stats().checkpoint_failure.is_some());
    busy.check_nothing_is_obsolete();
    busy.open_copy(&busy.disk.kill());
}

#[test]
fn f25_backups_verification_and_repair_work_with_pending_compactions() {
    let busy = Busy::pending();
    check_sound(&busy.store, "pending");
    busy.store.backup("/backups", &mut |_| ()).unwrap();
    assert!(busy.store.stats().obsolete_bytes > 0);
    let disk = busy.disk.kill();
    options(&disk).open_backups("/backups").unwrap().restore(None, "/restored", &mut |_| ()).unwrap();
    busy.check_rows(&options(&disk).open("/restored").unwrap());

    // Without a catalog, the repair finds the inputs and the outputs of the compactions.
    let mut image = disk.image();
    image.retain(|path, _| path.file_stem().is_none_or(|stem| stem != "catalog"));
    for disk in [disk, SimDisk::from_image(0, &image)] {
        pentad_engine::repair(Path::new(STORE), Path::new("/repaired"), &options(&disk), &mut |_| ())
            .unwrap();
        busy.check_rows(&options(&disk).open("/repaired").unwrap());
    }
}
