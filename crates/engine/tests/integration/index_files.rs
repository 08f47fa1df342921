//! An index that is larger than its limit of memory.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::sim::{Fault, Op, Repeat, SimDisk};
use pentad_engine::env::{Access, Disk, Environment, RealDisk, StoppedClock};
use pentad_engine::{Batch, Durability, Expiry, Options, Retention, Store, Timestamp};

const ROWS: u64 = 20_000;

fn options(environment: Environment) -> Options {
    Options::new()
        .environment(Environment { background: false, ..environment })
        .durability(Durability::Os)
        .segment_bytes(256 << 10)
        .retention(Retention::Commits(0))
        .auto_compact(false)
        .index_memory_bytes(64 << 10)
}

fn load(store: &Store) {
    for first in (0..ROWS).step_by(500) {
        let mut batch = Batch::new();
        for number in (first..first + 500).map(|number| number * 7919 % ROWS) {
            batch.put(number.to_be_bytes(), number.to_le_bytes().to_vec());
        }
        store.commit(batch).unwrap();
    }
}

fn check(store: &Store) {
    let rows = store.iter().map(Result::unwrap).map(|(key, value)| [&key[..], &value[..]].concat());
    assert!(rows.eq((0..ROWS).map(|number| [number.to_be_bytes(), number.to_le_bytes()].concat())));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux for unnamed files")]
fn the_index_moves_into_unnamed_files_after_a_load_a_compaction_and_a_rebuild() {
    let dir = tempfile::tempdir().unwrap();
    let environment = Environment::real();
    let has_files = environment.disk.scratch(dir.path(), 4096).is_ok();
    let options = options(environment);
    let is_bounded = |store: &Store| {
        check(store);
        let stats = store.stats();
        // A file system without such files has to be reported.
        let expected = if has_files { 11 * ROWS..16 * ROWS } else { 0..1 };
        assert!(expected.contains(&stats.index_file_bytes), "{stats:?}");
        assert_eq!(stats.upkeep_failures.is_empty(), has_files, "{:?}", stats.upkeep_failures);
    };
    let store = options.open(dir.path()).unwrap();
    load(&store);
    store.maintain().unwrap();
    is_bounded(&store);
    store.close().unwrap();

    let store = options.open(dir.path()).unwrap();
    assert_eq!(store.stats().index_file_bytes, 0, "the checkpoint is the file");
    store.compact().unwrap();
    is_bounded(&store);
    store.close().unwrap();

    is_bounded(&options.whole_history(true).open(dir.path()).unwrap());
}

#[test]
fn deadlines_and_older_versions_move_into_files_and_still_count() {
    const KEYS: u64 = 200_000;
    let dir = tempfile::tempdir().unwrap();
    let environment = Environment { clock: Arc::new(StoppedClock::new()), ..Environment::real() };
    let has_files = environment.disk.scratch(dir.path(), 4096).is_ok();
    let options = options(environment).segment_bytes(4 << 20);
    let write = |store: &Store, seconds: &dyn Fn(u64) -> Option<u64>| {
        for first in (0..KEYS).step_by(5000) {
            let mut batch = Batch::new();
            for number in first..first + 5000 {
                let (key, lives) = (number.to_be_bytes(), seconds(number).map(Duration::from_secs));
                match lives {
                    Some(lives) => batch.put_expiring(key, "expiring", Expiry::After(lives)),
                    None => batch.put(key, "plain"),
                };
            }
            store.commit(batch).unwrap();
        }
        store.maintain().unwrap();
        store.stats().index_bytes
    };
    // Key `n` lives for `n % 100 + 1` seconds, and one more key moves the time.
    let check_at = |store: &Store, seconds: u64| {
        let mut batch = Batch::new();
        batch.put("clock", "").at(Timestamp(seconds * 1_000_000_000));
        store.commit(batch).unwrap();
        let live = KEYS / 100 * (100 - seconds) + 1;
        assert_eq!((store.len(), store.iter().map(Result::unwrap).count() as u64), (live, live));
    };
    let store = options.open(dir.path()).unwrap();
    let plain = write(&store, &|_| None);
    let snapshot = store.snapshot().unwrap();
    write(&store, &|number| Some(number % 7 + 1));
    let expiring = write(&store, &|number| Some(number % 100 + 1));
    // In memory, a deadline and two older versions would take 64 bytes.
    assert!(!has_files || expiring < plain + 16 * KEYS, "from {plain} bytes to {expiring}");
    check_at(&store, 30);
    store.compact().unwrap();
    assert_eq!(snapshot.iter().filter(|row| &row.as_ref().unwrap().1[..] == b"plain").count() as u64, KEYS);
    drop(snapshot);
    store.checkpoint().unwrap();
    store.close().unwrap();

    let store = options.open(dir.path()).unwrap();
    check_at(&store, 60);
    check_at(&store, 100);
}

#[test]
fn an_idle_store_reads_its_runs_in_the_checkpoint_and_still_follows_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(Environment::real()).index_memory_bytes(64 << 20).checkpoint_bytes(1);
    let store = options.open(dir.path()).unwrap();
    load(&store);
    let (before, mut begun) = (store.stats().index_bytes, store.iter());
    begun.next().unwrap().unwrap();
    store.maintain().unwrap();
    let after = store.stats().index_bytes;
    assert!(after + 11 * ROWS < before, "from {before} bytes to {after}");
    check(&store);

    store.compact().unwrap();
    assert_eq!(begun.map(Result::unwrap).count() as u64, ROWS - 1);
    check(&store);
    store.maintain().unwrap();
    #[cfg(target_os = "linux")]
    {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let ours = maps.lines().filter(|line| line.contains(dir.path().to_str().unwrap()));
        let checkpoints = Vec::from_iter(ours.filter(|line| line.contains(".checkpoint")));
        std::assert_matches!(checkpoints[..], [only] if !only.ends_with("(deleted)"), "{checkpoints:?}");
    }
    store.close().unwrap();
    check(&options.open(dir.path()).unwrap());
}

#[test]
fn f03_a_run_stays_in_memory_if_its_copy_in_the_checkpoint_is_damaged() {
    // The keys and the addresses of the only run fill most of the second half of the file.
    for bytes_before_the_end in [2 * ROWS, 9 * ROWS] {
        let dir = tempfile::tempdir().unwrap();
        let options = options(Environment::real()).index_memory_bytes(64 << 20).checkpoint_bytes(u64::MAX);
        let store = options.open(dir.path()).unwrap();
        load(&store);
        store.maintain().unwrap();
        store.checkpoint().unwrap();
        let mut paths = RealDisk.list(dir.path()).unwrap().into_iter().map(|name| dir.path().join(name));
        let path = paths.find(|path| path.extension().is_some_and(|kind| kind == "checkpoint")).unwrap();
        let file = RealDisk.open(&path, Access::Write).unwrap();
        file.write_all_at(&[0xff; 8], file.length().unwrap() - bytes_before_the_end).unwrap();
        let before = store.stats().index_bytes;
        store.maintain().unwrap();
        assert_eq!(store.stats().index_bytes, before);
        check(&store);
    }
}

#[test]
fn f09_an_index_that_gets_no_file_stays_in_memory_and_says_so() {
    let disk = SimDisk::new(1);
    let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::real() };
    let store = options(environment).open("/store").unwrap();
    load(&store);
    disk.inject(Fault {
        repeat: Repeat::Always,
        ..Fault::error(Op::Map, 1, std::io::ErrorKind::StorageFull)
    });
    store.maintain().unwrap();
    check(&store);
    let before = store.stats();
    assert_eq!(before.index_file_bytes, 0);
    assert!(before.upkeep_failures.concat().contains("moving the index into files"), "{before:?}");

    disk.take_faults();
    store.put(0_u64.to_be_bytes(), vec![0; 8]).unwrap();
    store.maintain().unwrap();
    check(&store);
    let after = store.stats();
    assert!(after.upkeep_failures.is_empty(), "{after:?}");
    assert!(after.index_bytes + 11 * ROWS < before.index_bytes, "{before:?}, {after:?}");
}
