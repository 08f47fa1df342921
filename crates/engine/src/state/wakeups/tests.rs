//! Loom models of wakeups: no waiting watch misses a commit.

use std::task::Waker;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::thread;

use super::Wakeups;

/// A published sequence, and the watches that wait for it.
#[derive(Default)]
struct World {
    published: AtomicU64,
    wakeups: Wakeups,
}

impl World {
    fn publish(&self, sequence: u64) {
        self.published.store(sequence, Ordering::Release);
        self.wakeups.notify();
    }

    fn wait_for(&self, sequence: u64) {
        let is_ready = || self.published.load(Ordering::Acquire) >= sequence;
        while !is_ready() {
            self.wakeups.wait(is_ready, None);
        }
    }
}

#[test]
fn loom_a_commit_wakes_every_waiting_watch() {
    loom::model(|| {
        let world = Arc::new(World::default());
        let writer = {
            let world = Arc::clone(&world);
            thread::spawn(move || (1..=2).for_each(|sequence| world.publish(sequence)))
        };
        // A lost wakeup would be a deadlock, which Loom reports.
        world.wait_for(1);
        world.wait_for(2);
        writer.join().unwrap();
    });
}

/// The task is stopped before it has run, so it drops its wakeup.
#[test]
fn loom_a_watch_task_that_stops_leaves_no_watch_behind() {
    loom::model(|| {
        let world = Arc::new(World::default());
        world.wakeups.attach(Waker::noop().clone());
        let stopper = {
            let world = Arc::clone(&world);
            thread::spawn(move || world.wakeups.stop())
        };
        let writer = {
            let world = Arc::clone(&world);
            thread::spawn(move || world.publish(1))
        };
        world.wait_for(1);
        writer.join().unwrap();
        stopper.join().unwrap();
    });
}
