//! A store that is opened for each write, as by a cron job.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, steps};
use pentad_engine::{Batch, Durability, Options, Retention, Store};

const SEGMENT_BYTES: u64 = 16 << 10;

/// The clock stands still, so every run is short.
fn options() -> Options {
    Options::new()
        .environment(Environment { clock: Arc::new(SimClock::new(1)), ..Environment::real() })
        .segment_bytes(SEGMENT_BYTES)
        .checkpoint_bytes(SEGMENT_BYTES)
        .retention(Retention::Commits(2))
        .durability(Durability::Os)
}

/// Each close once came before the first compaction, so the store kept every value that it ever had.
#[test]
fn f26_short_runs_free_their_garbage() {
    for (is_shared, runs, value_bytes) in [(false, 80_u8, 700), (cfg!(unix), 16, 5_000)] {
        let (dir, options) = (tempfile::tempdir().unwrap(), options().shared(is_shared));
        for run in 1..=runs {
            options.open(dir.path()).unwrap().put("report", vec![run; value_bytes]).unwrap();
        }
        let store = options.open_read_only(dir.path()).unwrap();
        assert_eq!(store.get("report").unwrap().unwrap()[..], vec![runs; value_bytes]);
        let stats = store.stats();
        assert!(stats.log_bytes + stats.compacted_bytes < 3 * SEGMENT_BYTES, "{stats:?}");
    }
}

/// A close writes a checkpoint after 256 bytes of log, unless the last one is long. No thread runs.
fn large_index_options() -> Options {
    let environment = Environment { background: false, ..Environment::real() };
    Options::new().environment(environment).checkpoint_bytes(64 << 10).durability(Durability::Os)
}

fn put_rows(store: &Store, rows: Range<u32>) {
    let mut batch = Batch::new();
    for row in rows {
        batch.put(row.to_be_bytes(), "value");
    }
    store.commit(batch).unwrap();
}

/// The oldest checkpoint file, which later ones continue.
fn base_file(dir: &Path) -> PathBuf {
    let paths = Environment::real().disk.list(dir).unwrap().into_iter().map(|name| dir.join(name));
    paths.filter(|path| path.extension().is_some_and(|it| it == "checkpoint")).min().unwrap()
}

/// Each close after 256 KiB of log rewrote both indexes, whatever their size.
#[test]
fn f48_short_runs_share_one_rewrite_of_large_indexes() {
    let dir = tempfile::tempdir().unwrap();
    let options = large_index_options();
    put_rows(&options.open(dir.path()).unwrap(), 0..50_000);
    let mut file = base_file(dir.path());
    let file_bytes = std::fs::metadata(&file).unwrap().len();

    let mut rewrites = 0;
    for run in 0..200 {
        let store = options.open(dir.path()).unwrap();
        assert!(store.stats().replayed_bytes < 1024, "run {run}");
        put_rows(&store, 10 * run..10 * run + 10);
        store.close().unwrap();
        let base = base_file(dir.path());
        rewrites += u32::from(base != file);
        file = base;
    }
    assert!((1..=2).contains(&rewrites), "{rewrites} rewrites of {file_bytes} bytes");
}

/// The history of the undo kept the deleted keys in the index, so each new process walked over all of them.
#[test]
fn f44_a_new_process_seeks_past_a_deleted_range_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let options = large_index_options().range_tombstone_keys(1000);
    put_rows(&options.open(dir.path()).unwrap(), 0..20_000);
    let store = options.open(dir.path()).unwrap();
    let first_kept = 18_000_u32.to_be_bytes();
    assert_eq!(store.delete_range(..first_kept).unwrap(), 18_000);
    let delete = store.sequence();
    store.close().unwrap();

    steps::take();
    let store = options.open_read_only(dir.path()).unwrap();
    assert_eq!(store.iter().next().unwrap().unwrap().0[..], first_kept);
    let visited = steps::take();
    assert!(visited < 100, "{visited} versions");
    drop(store);

    let store = options.open(dir.path()).unwrap();
    store.maintain().unwrap();
    assert!(store.keeps_undo_of(delete));
    let before = store.at(pentad_engine::Sequence(delete.0 - 1)).unwrap();
    assert_eq!(before.iter().map(Result::unwrap).count(), 20_000);
}
