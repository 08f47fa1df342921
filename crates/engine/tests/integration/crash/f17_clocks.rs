//! F17: clocks that jump by hours or restart in the past, and times to live of zero or without end. Expired
//! entries stay gone, and nothing overflows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_engine::env::sim::SimClock;
use pentad_engine::env::{Clock, Environment};
use pentad_engine::{Batch, Expiry, Store, Timestamp};

use crate::harness::world::{Cut, STORE, World};

const SECOND_NS: u64 = 1_000_000_000;
const HOUR_NS: u64 = 3600 * SECOND_NS;

fn put(store: &Store, key: &str, expiry: Expiry) {
    let mut batch = Batch::new();
    batch.put_expiring(key, "v", expiry);
    store.commit(batch).unwrap();
}

fn is_there(store: &Store, key: &str) -> bool {
    let there = store.get(key).unwrap().is_some();
    assert_eq!(store.contains_key(key).unwrap(), there, "{key}");
    assert_eq!(store.prefix(key).count(), usize::from(there), "{key}");
    there
}

fn reopened(world: &World, store: Store) -> Store {
    store.close().unwrap();
    world.clock.set_monotonic(0);
    world.options_on(&world.disk).open(STORE).unwrap()
}

fn new_store() -> (World, Store) {
    let world = World::new(1);
    let store = world.options_on(&world.disk).open(STORE).unwrap();
    (world, store)
}

fn wall_ns(clock: &SimClock) -> u64 {
    pentad_engine::env::Clock::wall_ns(clock)
}

#[test]
fn f17_wall_clock_set_back_by_hours_revives_nothing_and_stops_no_time_to_live() {
    let (world, store) = new_store();
    put(&store, "first", Expiry::After(Duration::from_secs(10)));
    world.clock.advance(11 * SECOND_NS);
    assert!(!is_there(&store, "first"));
    let before = store.now();
    world.clock.set_wall(wall_ns(&world.clock) - 5 * HOUR_NS);
    assert!(store.now() >= before);
    assert!(!is_there(&store, "first"));
    // The monotonic clock continues, and so do the times to live.
    put(&store, "second", Expiry::After(Duration::from_secs(10)));
    world.clock.advance(9 * SECOND_NS);
    assert!(is_there(&store, "second"));
    world.clock.advance(SECOND_NS);
    assert!(!is_there(&store, "second"));
}

#[test]
fn f17_wall_clock_that_jumps_forward_and_back_expires_for_good() {
    let (world, store) = new_store();
    put(&store, "hour", Expiry::After(Duration::from_secs(3600)));
    put(&store, "day", Expiry::After(Duration::from_secs(86_400)));
    let wall = wall_ns(&world.clock);
    world.clock.set_wall(wall + 2 * HOUR_NS);
    assert!(!is_there(&store, "hour") && is_there(&store, "day"));
    world.clock.set_wall(wall);
    assert!(!is_there(&store, "hour") && is_there(&store, "day"));
    let store = reopened(&world, store);
    assert!(!is_there(&store, "hour") && is_there(&store, "day"));
}

#[test]
fn f17_restart_with_the_clock_in_the_past_goes_on_where_time_was() {
    let (world, store) = new_store();
    put(&store, "gone", Expiry::After(Duration::from_secs(10)));
    put(&store, "hour", Expiry::After(Duration::from_secs(3600)));
    world.clock.advance(10 * SECOND_NS);
    assert!(!is_there(&store, "gone"));
    let before = store.now();
    world.clock.set_wall(1);
    let store = reopened(&world, store);
    assert!(store.now() >= before, "{:?} after {before:?}", store.now());
    assert!(!is_there(&store, "gone") && is_there(&store, "hour"));
    world.clock.advance(HOUR_NS);
    assert!(!is_there(&store, "hour"), "an hour is an hour, whatever the wall clock shows");
}

/// Expiries are recorded every second. Without threads, `maintain` does it.
#[test]
fn f17_expiry_that_was_seen_and_recorded_outlives_a_kill_and_a_clock_set_back() {
    for cut in [Cut::Power, Cut::Kill] {
        let (mut world, store) = new_store();
        put(&store, "gone", Expiry::After(Duration::from_secs(10)));
        world.clock.advance(10 * SECOND_NS);
        assert!(!is_there(&store, "gone"));
        store.maintain().unwrap();
        world.disk = match cut {
            Cut::Power => world.disk.crash(7),
            Cut::Kill => world.disk.kill(),
        };
        drop(store);
        world.clock.set_wall(1);
        world.clock.set_monotonic(0);
        let store = world.options_on(&world.disk).open(STORE).unwrap();
        assert!(!is_there(&store, "gone"), "{cut:?}");
    }
}

#[test]
fn f17_times_to_live_of_nothing_and_of_ever_are_what_they_say() {
    let (world, store) = new_store();
    put(&store, "nothing", Expiry::After(Duration::ZERO));
    put(&store, "past", Expiry::At(Timestamp(0)));
    put(&store, "ever", Expiry::After(Duration::MAX));
    put(&store, "end", Expiry::At(Timestamp(u64::MAX)));
    let there = |store: &Store| ["nothing", "past", "ever", "end"].map(|key| is_there(store, key));
    assert_eq!(there(&store), [false, false, true, true]);
    let store = reopened(&world, store);
    assert_eq!(there(&store), [false, false, true, true]);
    assert_eq!(store.len(), 2);
}

/// At the greatest 64-bit number of nanoseconds, in the year 2554, time stands still and nothing overflows.
#[test]
fn f17_clock_at_the_end_of_time_overflows_nothing() {
    let (world, store) = new_store();
    put(&store, "before", Expiry::After(Duration::from_secs(10)));
    world.clock.set_wall(u64::MAX - SECOND_NS);
    assert!(!is_there(&store, "before"));
    put(&store, "after", Expiry::After(Duration::from_secs(10)));
    assert!(is_there(&store, "after"));
    world.clock.advance(100 * SECOND_NS);
    store.put("plain", "v").unwrap();
    assert!(!is_there(&store, "after") && is_there(&store, "plain"));
    assert_eq!(store.now(), Timestamp(u64::MAX));
    let store = reopened(&world, store);
    assert!(is_there(&store, "plain"));
    store.maintain().unwrap();
    store.close().unwrap();
}

const YEAR_NS: u64 = 365 * 24 * HOUR_NS;

/// Closes the store, and opens it after `ns` have passed.
fn reopened_after(world: &World, store: Store, ns: u64) -> Store {
    store.close().unwrap();
    world.clock.advance(ns);
    reopened(world, store)
}

/// After one write under a clock that was ten years ahead, store time stood still whenever the store was
/// closed. A time to live of a second lasted for years, and a deadline of tomorrow had passed.
#[test]
fn f17_times_to_live_end_on_time_after_a_clock_was_far_ahead() {
    for is_corrected_while_open in [false, true] {
        let (world, store) = new_store();
        let right = wall_ns(&world.clock);
        world.clock.set_wall(right + 10 * YEAR_NS);
        put(&store, "ahead", Expiry::Never);
        if !is_corrected_while_open {
            store.close().unwrap();
        }
        world.clock.set_wall(right);
        let store = if is_corrected_while_open { store } else { reopened(&world, store) };
        assert_eq!(store.clock_offset(), Duration::from_nanos(10 * YEAR_NS));
        let tomorrow = Timestamp(right + 24 * HOUR_NS);
        put(&store, "second", Expiry::After(Duration::from_secs(1)));
        put(&store, "day", Expiry::At(store.to_store_time(tomorrow)));

        let store = reopened_after(&world, store, 2 * SECOND_NS);
        assert!(!is_there(&store, "second") && is_there(&store, "day"));
        assert_eq!(store.to_wall_time(store.entry_info("day").unwrap().unwrap().deadline.unwrap()), tomorrow);
        store.close().unwrap();
        let options = world.options_on(&world.disk);
        pentad_engine::repair(STORE.as_ref(), "/repaired".as_ref(), &options, &mut |_| ()).unwrap();
        for (passed_ns, is_live) in [(23 * HOUR_NS, true), (HOUR_NS, false)] {
            world.clock.advance(passed_ns);
            for path in [STORE, "/repaired"] {
                assert_eq!(is_there(&options.open_read_only(path).unwrap(), "day"), is_live, "{path}");
            }
        }
    }
}

/// A machine without a battery starts in 1970. The correction of its clock is no time that has passed.
#[test]
fn f17_the_correction_of_a_clock_that_was_far_behind_ends_no_time_to_live() {
    for error_ns in [0, HOUR_NS] {
        let (world, store) = new_store();
        let right = wall_ns(&world.clock);
        put(&store, "day", Expiry::After(Duration::from_secs(24 * 3600)));
        store.close().unwrap();
        world.clock.set_wall(0);
        let store = reopened(&world, store);
        put(&store, "hour", Expiry::After(Duration::from_secs(3600)));
        store.close().unwrap();
        world.clock.set_wall(right - error_ns);
        let store = reopened(&world, store);
        assert!(is_there(&store, "day") && is_there(&store, "hour"));
        assert_eq!(store.clock_offset(), Duration::from_nanos(error_ns));
    }
}

/// The reading thread pauses for so many nanoseconds before each reading.
#[derive(Debug)]
struct PausingClock(SimClock, Arc<AtomicU64>);

impl Clock for PausingClock {
    fn wall_ns(&self) -> u64 {
        self.0.advance(self.1.load(Ordering::SeqCst));
        self.0.wall_ns()
    }

    fn monotonic_ns(&self) -> u64 {
        self.0.advance(self.1.load(Ordering::SeqCst));
        self.0.monotonic_ns()
    }
}

#[test]
fn f17_a_pause_between_two_readings_does_not_put_store_time_ahead() {
    let world = World::new(1);
    let pause_ns = Arc::new(AtomicU64::new(0));
    let clock = Arc::new(PausingClock(world.clock.clone(), Arc::clone(&pause_ns)));
    let environment = Environment { clock, ..world.environment_on(&world.disk) };
    let store = world.options_on(&world.disk).environment(environment).open(STORE).unwrap();
    for pause in [SECOND_NS, 0] {
        pause_ns.store(pause, Ordering::SeqCst);
        assert_eq!(store.now().0, wall_ns(&world.clock));
    }
}
