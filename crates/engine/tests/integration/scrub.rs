//! The scrub on its own thread and a real disk: it blocks no other operation and reports no damage in an
//! intact store.
#![expect(clippy::disallowed_methods, reason = "the thread runs in real time")]

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use pentad_engine::env::sim::{HookedDisk, Op};
use pentad_engine::env::{Environment, RealDisk};
use pentad_engine::{Batch, Durability, Options, Retention, Store};
use pentad_testkit::until;

fn done_bytes(store: &Store) -> u64 {
    store.stats().scrub.unwrap().done_bytes
}

#[test]
fn closing_does_not_wait_for_the_next_read_of_a_slow_scrub() {
    let root = tempfile::tempdir().unwrap();
    let store = Options::new().scrub(1).open(root.path().join("store")).unwrap();
    for number in 0..10u32 {
        store.put(number.to_be_bytes(), vec![7; 10_000]).unwrap();
    }
    until("the first read", || done_bytes(&store) > 0);
    let begun = Instant::now();
    store.close().unwrap();
    assert!(
        begun.elapsed() < pentad_testkit::PATIENCE,
        "the next read is due in hours: {:?}",
        begun.elapsed()
    );
}

#[test]
fn a_scrub_finds_nothing_while_writers_prune_and_compaction_run() {
    let root = tempfile::tempdir().unwrap();
    let options = Options::new().segment_bytes(64 << 10).retention(Retention::Commits(100)).scrub(1 << 30);
    let store = options.open(root.path().join("store")).unwrap();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..2u64 {
            let (store, stop) = (&store, &stop);
            scope.spawn(move || {
                for number in 0u64.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let mut batch = Batch::new();
                    batch.put(format!("{writer}/{}", number % 300), vec![7; 100 + (number % 900) as usize]);
                    batch.delete(format!("{writer}/{}", (number + 7) % 300)).durability(Durability::Os);
                    store.commit(batch).unwrap();
                    if number % 500 == 0 {
                        store.prune(store.sequence()).unwrap();
                        store.compact().unwrap();
                    }
                }
            });
        }
        // The writers run from the scrub's first read to the end of its pass.
        until("a pass", || store.stats().scrub.unwrap().passes > 0);
        stop.store(true, Ordering::Relaxed);
    });
    let stats = store.stats();
    let scrub = stats.scrub.unwrap();
    assert_eq!((scrub.found, scrub.findings), (0, Vec::new()));
    assert!(scrub.last_pass.is_some() && stats.upkeep_failures.is_empty(), "{:?}", stats.upkeep_failures);
    store.close().unwrap();
}

#[test]
fn commits_prunes_and_compaction_go_on_while_a_read_of_the_scrub_hangs() {
    let root = tempfile::tempdir().unwrap();
    let gate = Gate::default();
    let hook = gate.clone();
    let disk = HookedDisk::new(RealDisk, move |op, path| hook.pass(op, path));
    let environment = Environment { disk: Arc::new(disk), ..Environment::real() };
    let options = Options::new().scrub(1 << 30).retention(Retention::Commits(1)).environment(environment);
    let store = options.open(root.path().join("store")).unwrap();
    for number in 0..10u32 {
        store.put(number.to_be_bytes(), vec![7; 1000]).unwrap();
    }
    gate.shut();
    let _opened_at_last = OpenedAtLast(gate.clone());
    until("the scrub's read", || gate.waiting() > 0);
    for number in 0..10u32 {
        store.put(number.to_be_bytes(), vec![8; 1000]).unwrap();
    }
    store.prune(store.sequence().next()).unwrap();
    assert!(store.compact().unwrap().segments_before > 0);
    assert!(gate.waiting() > 0, "all of that while the scrub reads");
    gate.open();
    until("the pass", || store.stats().scrub.unwrap().passes > 0);
    assert_eq!(store.stats().scrub.unwrap().findings, []);
    store.close().unwrap();
}

/// Blocks the scrub thread's reads of log segments while it is shut. Clones share the gate.
#[derive(Clone, Debug, Default)]
struct Gate {
    shared: Arc<(Mutex<(bool, usize)>, Condvar)>,
}

impl Gate {
    fn shut(&self) {
        self.shared.0.lock().unwrap().0 = true;
    }

    fn open(&self) {
        self.shared.0.lock().unwrap().0 = false;
        self.shared.1.notify_all();
    }

    /// The number of reads that wait at the gate.
    fn waiting(&self) -> usize {
        self.shared.0.lock().unwrap().1
    }

    fn pass(&self, op: Op, path: &Path) {
        let reads_log = op == Op::Read && path.extension().is_some_and(|extension| extension == "log");
        if !reads_log || std::thread::current().name() != Some("pentad-urgent") {
            return;
        }
        let mut state = self.shared.0.lock().unwrap();
        state.1 += 1;
        let mut state = self.shared.1.wait_while(state, |state| state.0).unwrap();
        state.1 -= 1;
    }
}

/// Opens the gate when the test ends, so that a failed test does not wait for the scrub for ever.
struct OpenedAtLast(Gate);

impl Drop for OpenedAtLast {
    fn drop(&mut self) {
        self.0.open();
    }
}
