//! Power cuts around the seal of a full segment, at moments that the random scenarios seldom meet.

use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::{Durability, Options, Retention, Store};

pub(crate) const STORE: &str = "/store";
/// Three rows fill a segment.
pub(crate) const VALUE_BYTES: usize = 1_000;

pub(crate) fn small() -> Options {
    let options = Options::new().segment_bytes(4096).default_retention(Retention::All);
    options.auto_compact(false).durability(Durability::Os)
}

pub(crate) fn on(disk: &SimDisk) -> Options {
    small().environment(Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background: false,
    })
}

pub(crate) fn put(store: &Store, row: u8) -> pentad_engine::Result<()> {
    store.put([row], vec![row; VALUE_BYTES]).map(drop)
}

pub(crate) fn fill(disk: &SimDisk, rows: u8) -> Store {
    let store = on(disk).open(STORE).unwrap();
    for row in 0..rows {
        put(&store, row).unwrap();
    }
    store
}

/// The number of rows, after a check that they are the first ones.
pub(crate) fn prefix_in(store: &Store) -> u8 {
    let mut count = 0;
    for row in store.iter() {
        let (key, value) = row.unwrap();
        assert!(key[..] == [count] && value[..] == [count; VALUE_BYTES], "row {count} is {key:?}");
        count += 1;
    }
    assert_eq!(store.sequence().0, u64::from(count));
    count
}

/// The rows that outlive the loss of everything that was not synced.
fn durable_rows(disk: &SimDisk) -> u8 {
    prefix_in(&on(&disk.crash_exact(512, &mut |_| false)).open(STORE).unwrap())
}

/// The seed decides how many segments are full.
pub(crate) fn cuts(seed: u64) {
    let rows = 3 * (1 + u8::try_from(seed % 3).unwrap());
    cut_after_a_recovery(seed, rows + 2);
    cut_after_a_checkpoint(seed, rows - 1);
    cuts_in_a_seal_on_a_small_disk(seed, rows);
}

fn cut_after_a_recovery(seed: u64, rows: u8) {
    let disk = SimDisk::new(seed);
    let _store = fill(&disk, rows);
    let killed = disk.kill();
    let _reopened = on(&killed).open(STORE).unwrap();
    assert_eq!(durable_rows(&killed), rows);
}

fn cut_after_a_checkpoint(seed: u64, rows: u8) {
    let disk = SimDisk::new(seed);
    let store = fill(&disk, rows);
    store.checkpoint().unwrap();
    assert_eq!(durable_rows(&disk), rows);
}

/// With little free space, the put that finds the segment full seals it itself.
fn cuts_in_a_seal_on_a_small_disk(seed: u64, rows: u8) {
    for operations in 0.. {
        let disk = SimDisk::new(seed);
        disk.set_capacity(Some(256 << 20));
        let store = fill(&disk, rows);
        disk.fail_after(operations);
        let is_finished = put(&store, rows).is_ok();
        let durable = durable_rows(&disk);
        if is_finished {
            assert_eq!(durable, rows);
            return;
        }
    }
}
