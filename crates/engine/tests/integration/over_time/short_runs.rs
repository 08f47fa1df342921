//! A store that is opened for each write, as by a cron job.

use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimClock;
use pentad_engine::{Durability, Options, Retention};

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
