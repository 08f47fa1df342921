//! Idle stores share a few threads, and do not wake them.
//!
//! The test counts the threads of the whole process, so it is the only test in its binary.
#![expect(clippy::disallowed_methods, reason = "the test reads `/proc`")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use pentad_engine::{Options, Retention, WatchFilter};
use pentad_testkit::{until, until_within};

/// After its last commit, the tasks of a store run about this often before they sleep: the marker task 20
/// times, the compactor and the merger a dozen times each, and the other tasks once or twice.
const LAST_RUNS: u64 = 50;
/// A run wakes the timer thread and a worker, and both may then wait for locks. A busy machine needs far fewer
/// switches than an idle one, because its threads find several runs due when they wake.
const SWITCHES_PER_RUN_MAX: u64 = 8;

/// The context switches of each background thread.
fn switches() -> BTreeMap<PathBuf, u64> {
    let of_thread = |thread: PathBuf| {
        let status = std::fs::read_to_string(thread.join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let count = field("voluntary_ctxt_switches:")?.parse().ok()?;
        field("Name:")?.starts_with("pentad-").then_some((thread, count))
    };
    std::fs::read_dir("/proc/self/task").unwrap().filter_map(|entry| of_thread(entry.ok()?.path())).collect()
}

/// Each store once had four threads, and woke them 25 times per second.
///
/// Once the stores are idle, the test allows no wakeup at all. The limit only bounds the work until then.
#[test]
fn three_hundred_idle_stores_have_two_threads_that_sleep() {
    pentad_testkit::needs_linux!("/proc");
    let hour = Duration::from_hours(1);
    let options = Options::new().segment_bytes(64 << 10).retention(Retention::Age(hour)).scrub(1 << 30);
    let stores: Vec<_> = (0..300).map(|_| options.clone().open_in_memory().unwrap()).collect();
    let (expiring, watched) = stores.split_at(150);
    let mut readers = Vec::new();
    for (expiring, watched) in expiring.iter().zip(watched) {
        expiring.put_expiring("key", "value", hour).unwrap();
        watched.put("key", "old").unwrap();
        readers.push((watched.watch(WatchFilter::All, None).unwrap(), watched.snapshot().unwrap()));
        watched.put("key", "new").unwrap();
    }
    // A worker ends after a while without work, and `/proc` then forgets it. Its switches must still count.
    let mut all_threads = BTreeMap::new();
    let mut wakeups = || {
        all_threads.extend(switches());
        all_threads.values().sum::<u64>()
    };
    let wakeups_max = wakeups() + LAST_RUNS * SWITCHES_PER_RUN_MAX * stores.len() as u64;
    until("the threads sleep", || {
        let before = switches();
        std::thread::sleep(Duration::from_millis(1500));
        assert!(wakeups() <= wakeups_max, "idle stores wake their threads: {:?}", switches());
        before.len() == 2 && switches() == before
    });

    drop((readers, stores));
    until_within(Duration::from_secs(45), "the threads end", || switches().is_empty());
}
