//! A Loom model of store time: a thread that learns of a time sees no earlier one.

use std::sync::Arc as PlainArc;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::thread;

use super::StoreTime;
use crate::env::Clock;
use crate::numbers::Timestamp;

/// A wall clock that is set forwards and backwards, while the monotonic clock stands still.
#[derive(Debug)]
struct Wall(AtomicU64);

impl Clock for Wall {
    fn wall_ns(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }
}

#[test]
fn loom_f17_store_time_never_runs_backwards_from_thread_to_thread() {
    loom::model(|| {
        let wall = PlainArc::new(Wall(AtomicU64::new(10)));
        let time = Arc::new(StoreTime::new(PlainArc::<Wall>::clone(&wall), Timestamp(0)));
        let observed = Arc::new(AtomicU64::new(0));
        let threads = [20, 30].map(|set| {
            let wall = PlainArc::clone(&wall);
            let time = Arc::clone(&time);
            let observed = Arc::clone(&observed);
            thread::spawn(move || {
                wall.0.store(set, Ordering::Relaxed);
                let before = observed.load(Ordering::Acquire);
                let Timestamp(now) = time.now();
                assert!(now >= before, "{now} comes after {before}");
                observed.fetch_max(now, Ordering::AcqRel);
            })
        });
        for thread in threads {
            thread.join().unwrap();
        }
        wall.0.store(5, Ordering::Relaxed);
        assert!(
            time.now().0 >= observed.load(Ordering::Acquire),
            "the wall clock went back, and the store with it"
        );
    });
}
