//! The future of `Store::submit`: which commits finish in the first poll, and what a poll never does.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use pentad_engine::env::sim::{HookedDisk, Op};
use pentad_engine::env::{Environment, RealDisk};
use pentad_engine::{Batch, Compression, Durability, Expect, Options, Outcome, Store};
use tempfile::TempDir;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A store at the level `Os` that records the disk operations of the test's thread.
struct Observed {
    store: Store,
    operations: Arc<Mutex<Vec<Op>>>,
    _dir: TempDir,
}

impl Observed {
    fn open(options: Options) -> Self {
        let (dir, operations) = (TempDir::new().unwrap(), Arc::<Mutex<Vec<Op>>>::default());
        let (polling, seen) = (thread::current().id(), Arc::clone(&operations));
        let disk = HookedDisk::new(RealDisk, move |op, _| {
            if thread::current().id() == polling {
                seen.lock().unwrap().push(op);
            }
        });
        let environment = Environment { disk: Arc::new(disk), ..Environment::real() };
        let store = options.durability(Durability::Os).environment(environment).open(dir.path()).unwrap();
        Self { store, operations, _dir: dir }
    }

    /// Returns the outcome, the number of polls, and the disk operations within them.
    fn submit(&self, fill: impl FnOnce(&mut Batch) -> &mut Batch) -> (Outcome, usize, Vec<Op>) {
        let mut batch = Batch::new();
        fill(&mut batch);
        self.operations.lock().unwrap().clear();
        let (mut commit, waker) =
            (pin!(self.store.submit(batch)), Waker::from(Arc::new(Unpark(thread::current()))));
        for polls in 1.. {
            match commit.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(outcome) => {
                    return (outcome.unwrap(), polls, self.operations.lock().unwrap().clone());
                }
                Poll::Pending => thread::park(),
            }
        }
        unreachable!("the loop has no end");
    }
}

#[test]
fn short_commits_finish_in_the_first_poll_and_a_loop_of_them_yields() {
    let observed = Observed::open(Options::new());
    let (mut at_once, mut yielded) = (0, 0);
    for number in 1..=2_000_i64 {
        let (outcome, polls, operations) = observed.submit(|batch| batch.increment("counter", 1));
        assert_eq!(outcome.counter, Some(number));
        match (polls, &operations[..]) {
            (1, [Op::Write]) => at_once += 1,
            (2, [Op::Write]) => yielded += 1,
            // Maintenance had the log, or the segment had to grow.
            (_, []) => {}
            other => panic!("commit {number}: {other:?}"),
        }
    }
    // A commit that goes to the commit thread waits for the maintenance, so each round of that diverts only one.
    assert!(at_once > 1_000, "{at_once} commits finished in their first poll");
    assert!(yielded >= 5, "the task yielded {yielded} times");
}

#[test]
fn a_poll_only_writes_even_if_the_commit_needs_a_segment_or_a_feature_flag() {
    let observed = Observed::open(Options::new().segment_bytes(64 << 10).compression(Compression::Lz4));
    let only_writes = |name: &str, (outcome, _, operations): (Outcome, usize, Vec<Op>)| {
        assert!(outcome.applied, "{name}");
        assert!(operations.iter().all(|op| *op == Op::Write), "{name}: {operations:?}");
    };
    only_writes("the first put", observed.submit(|batch| batch.put("key", "value")));
    only_writes("a system entry", observed.submit(|batch| batch.put_system("name", "value")));
    only_writes("a compressed value", observed.submit(|batch| batch.put("compressed", &[7; 4096])));
    for number in 0..3_000_u32 {
        // A declined commit is evaluated again, and must still take place once.
        let key = number.to_be_bytes();
        only_writes("a put", observed.submit(|batch| batch.when(key, Expect::Absent).put(key, "value")));
    }
    assert!(observed.store.stats().segments > 2);
    assert_eq!(observed.store.len(), 3_002);
}

#[test]
fn the_commit_thread_does_syncs_long_writes_and_scans() {
    let observed = Observed::open(Options::new());
    observed.store.put("long", vec![7; 1 << 20]).unwrap();
    let elsewhere = |name: &str, (outcome, _, operations): (Outcome, usize, Vec<Op>)| {
        assert!(outcome.sequence.is_some(), "{name}");
        assert_eq!(operations, [], "{name}");
    };
    elsewhere("a sync", observed.submit(|batch| batch.put("key", "value").durability(Durability::Disk)));
    elsewhere("a long value", observed.submit(|batch| batch.put("other", vec![7; 1 << 20])));
    elsewhere("the rename of a long value", observed.submit(|batch| batch.rename("long", "moved")));
    elsewhere("a range", observed.submit(|batch| batch.delete_prefix("k")));
}

#[test]
fn the_function_of_a_system_entry_runs_once_even_if_the_commit_needs_a_segment() {
    let observed = Observed::open(Options::new().segment_bytes(64 << 10));
    let calls = Arc::new(AtomicUsize::new(0));
    for commits in 1..=200 {
        let counted = Arc::clone(&calls);
        let make = move |_: &Outcome| counted.fetch_add(1, Ordering::Relaxed).to_string().into_bytes();
        observed.submit(|batch| batch.put("key", &[7; 1_000]).put_system_with("name", make));
        assert_eq!(calls.load(Ordering::Relaxed), commits);
    }
    assert!(observed.store.stats().segments > 2);
}
