//! Scans of the newest commit do not pay for old versions. The tests delete, replace or expire many keys that
//! older views still hold. They then count the records that scans visit, and the memory that remains.
//!
//! They count steps, not time.

use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use super::store::{DELETE, PLAIN, Store, key, keyed, until};
use crate::env::sim::steps;
use crate::format::keyspace::key_hash;
use crate::format::space::Space;
use crate::index::{Direction, VersionKind};

/// Rows of a page, as the first one of a range has them.
const PAGE: usize = 16;

fn write_all(store: &mut Store, keys: &[Vec<u8>], kind: VersionKind) {
    store.write(&keys.iter().map(|key| keyed(key, kind)).collect::<Vec<_>>());
}

/// The first keys at the newest commit, and how many versions were looked at for them.
fn first(store: &Store, time: u64, direction: Direction) -> (Vec<Vec<u8>>, u64) {
    let view = store.newest(time);
    steps::take();
    let rows = store.index.page(Bound::Unbounded, Bound::Unbounded, view, PAGE, direction);
    (rows.into_iter().map(|(key, _)| key.to_vec()).collect(), steps::take())
}

/// One round of the background work of a busy store.
fn maintain(store: &Store, time: u64) {
    store.index.reap(store.newest(time).time);
    while store.index.maintain(store.newest(time), Duration::ZERO) {}
}

#[test]
fn a_queue_is_as_fast_at_its_end_as_at_its_beginning() {
    const JOBS: usize = 8000;
    let cases = [(Direction::Forward, 100), (Direction::Backward, 100), (Direction::Forward, JOBS)];
    for (direction, maintained) in cases {
        let mut store = Store::default();
        let mut jobs: Vec<_> = (0..JOBS).map(key).collect();
        write_all(&mut store, &jobs, PLAIN);
        if direction == Direction::Backward {
            jobs.reverse();
        }
        let mut taken = [0; 10];
        for (number, job) in jobs.iter().enumerate().take(JOBS - PAGE) {
            let (keys, steps) = first(&store, 0, direction);
            assert_eq!(keys, jobs[number..number + PAGE]);
            taken[number * 10 / JOBS] += steps;
            store.write(&[keyed(job, DELETE)]);
            if number % maintained == 0 {
                maintain(&store, 0);
            }
        }
        assert!(taken[9] * 8 <= taken[0] * 10, "{direction:?}: steps for each tenth: {taken:?}");
        assert!(taken[0] < (JOBS / 10 * PAGE * 2) as u64, "{direction:?}: {taken:?}");
        assert_eq!(store.rows(1, 0, direction), jobs, "an older view has all of them");
    }
}

#[test]
fn the_first_key_behind_many_dead_ones_is_as_near_as_in_a_new_store() {
    const DEAD: usize = 50_000;
    for kind in [DELETE, until(100)] {
        let mut store = Store::default();
        let keys: Vec<_> = (0..DEAD + PAGE).map(key).collect();
        let (dead, alive) = keys.split_at(DEAD);
        write_all(&mut store, alive, PLAIN);
        let (_, new) = first(&store, 0, Direction::Forward);
        write_all(&mut store, dead, if kind == DELETE { PLAIN } else { kind });
        if kind == DELETE {
            write_all(&mut store, dead, DELETE);
        }
        maintain(&store, 100);
        let (rows, steps) = first(&store, 100, Direction::Forward);
        assert_eq!(rows, alive);
        assert!(steps <= 2 * new, "{steps} steps, {new} in a new store");
        assert_eq!(store.rows(2, 99, Direction::Forward), keys, "an older view has all of them");
    }
}

#[test]
fn a_range_walks_over_a_stretch_of_dead_keys_once() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..10_000).map(key).collect();
    write_all(&mut store, &keys, PLAIN);
    write_all(&mut store, &keys[2000..4000], DELETE);
    let all = || {
        steps::take();
        let rows = store.rows(2, 0, Direction::Forward);
        (rows.len(), steps::take())
    };
    let ((rows, once), (again, twice)) = (all(), all());
    assert_eq!((rows, again), (8000, 8000));
    assert!(once >= 10_000 && twice < 8100, "{once} steps, then {twice}");
}

#[test]
fn a_key_that_is_written_into_a_stretch_of_dead_ones_is_found() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..100).map(key).collect();
    write_all(&mut store, &keys, PLAIN);
    write_all(&mut store, &keys[10..90], DELETE);
    for direction in [Direction::Forward, Direction::Backward] {
        assert_eq!(store.rows(2, 0, direction).len(), 20);
    }
    let mut expected = [&keys[..10], &keys[90..]].concat();
    for (number, sequence) in [(50, 3), (10, 4), (89, 5), (51, 6)] {
        store.write(&[keyed(&keys[number], PLAIN)]);
        expected.push(keys[number].clone());
        expected.sort();
        for _ in 0..2 {
            assert_eq!(store.rows(sequence, 0, Direction::Forward), expected);
            let mut back = store.rows(sequence, 0, Direction::Backward);
            back.reverse();
            assert_eq!(back, expected);
        }
    }
    assert_eq!(store.rows(2, 0, Direction::Forward).len(), 20, "the view before them has none of these");
    assert_eq!(store.rows(1, 0, Direction::Forward).len(), 100);
}

#[test]
fn sessions_that_come_and_expire_take_as_much_after_an_hour_as_after_a_minute() {
    const LIVE: u64 = 1000;
    let mut store = Store::default();
    let mut steps = Vec::new();
    let mut bytes = Vec::new();
    for now in 0..60 * LIVE {
        let session = now.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let oldest_snapshot = store.view(now.saturating_sub(LIVE), now.saturating_sub(LIVE));
        store.commit(oldest_snapshot, &[keyed(&session, until(now + LIVE))]);
        if now % 50 == 0 {
            store.index.collect(oldest_snapshot, &mut |_| ());
            maintain(&store, now);
        }
        if now % LIVE == LIVE - 1 {
            steps::take();
            let rows = store.index.page(
                Bound::Unbounded,
                Bound::Unbounded,
                store.newest(now),
                usize::MAX,
                Direction::Forward,
            );
            assert_eq!(rows.len() as u64, LIVE);
            steps.push(steps::take());
            bytes.push(store.index.memory_bytes());
        }
    }
    let early = &steps[5..10];
    let late = &steps[50..];
    assert!(late.iter().max() <= early.iter().max().map(|most| most * 11 / 10).as_ref(), "{steps:?}");
    assert!(late.iter().all(|steps| *steps <= LIVE * 3 / 2), "{steps:?}");
    let early = &bytes[5..10];
    let late = &bytes[50..];
    assert!(late.iter().max() <= early.iter().max().map(|most| most * 5 / 4).as_ref(), "{bytes:?}");
}

#[test]
fn an_idle_store_frees_the_memory_of_invisible_versions() {
    for kind in [DELETE, until(100)] {
        let mut store = Store::default();
        let keys: Vec<_> = (0..50_000).map(key).collect();
        write_all(&mut store, &keys, if kind == DELETE { PLAIN } else { kind });
        let full = store.index.memory_bytes();
        if kind == DELETE {
            write_all(&mut store, &keys, DELETE);
        }
        maintain(&store, 100);
        assert_eq!(store.index.freeze().keys.len(), 0, "a checkpoint has no history runs");
        store.index.thaw();
        store.index.collect(store.newest(100), &mut |_| ());
        maintain(&store, 100);
        // The hash index never shrinks.
        let left = store.index.memory_bytes() - store.index.slots.memory_bytes();
        assert!(left < full / 50, "{left} of {full} bytes are still held");
    }
}

/// A merge took its view just before the last commit. It could not move the keys that this commit had deleted
/// to a history run, and the idle store never tried again.
#[test]
fn an_idle_store_merges_the_deletes_that_came_too_late_for_a_merge() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..1000).map(key).collect();
    write_all(&mut store, &keys, PLAIN);
    write_all(&mut store, &keys[1..], DELETE);
    while store.index.maintain(store.view(1, 0), Duration::ZERO) {}
    maintain(&store, 0);
    assert_eq!(store.index.current_records(), 1999, "a busy store does not try again");
    while store.index.maintain(store.newest(0), Duration::from_secs(1)) {}
    assert_eq!(store.index.current_records(), 1);
}

/// Paths in random order, of which many are overwritten, deleted or expiring. Returns the store and its
/// commits.
fn store_of_paths() -> (Store, u64) {
    const COMMITS: u64 = 20;
    let mut store = Store::default();
    for commit in 0..COMMITS {
        let numbers = (0..3000).map(|at| key_hash(&(commit * 3000 + at).to_le_bytes()));
        let path = |number| {
            format!("/tenant-{}/projects/{:02}/reports/{:03}", number % 7, number % 11, number % 499)
        };
        let kinds = [PLAIN, PLAIN, PLAIN, DELETE, until(50), until(200)];
        let writes = Vec::from_iter(numbers.map(|number| (path(number), kinds[(number >> 40) as usize % 6])));
        store.write(&Vec::from_iter(writes.iter().map(|(key, kind)| keyed(key.as_bytes(), *kind))));
    }
    (store, COMMITS)
}

#[test]
fn merges_and_scans_of_keys_read_no_entry() {
    let (store, commits) = store_of_paths();
    store.collect(commits / 2, 0);
    let views = [commits / 2, commits - 3, commits];
    let rows = || views.map(|at| store.rows(at, 100, Direction::Forward));
    let expected = rows();
    let before = store.log.reads();
    while store.index.maintain(store.newest(100), Duration::MAX) {}
    let mut count = 0;
    let all = (Bound::Unbounded, Bound::Unbounded);
    store.index.scan_keys(Space::Keys, all, store.newest(100), Direction::Backward, |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    assert_eq!(store.log.reads(), before);
    assert_eq!(count, expected[2].len());
    assert_eq!(store.index.current_records(), count as u64);
    assert!(rows() == expected);
}

#[test]
fn closing_ends_the_merges_of_the_merger_and_no_others() {
    let (store, commits) = store_of_paths();
    let records = store.index.current_records();
    let rows = store.rows(commits, 0, Direction::Forward);
    store.index.stop_merger();
    assert!(!store.index.maintain_until_close(store.newest(0), Duration::MAX));
    assert_eq!(store.index.current_records(), records);
    store.index.move_history(store.newest(0));
    assert_eq!(store.index.current_records(), rows.len() as u64);
    assert_eq!(store.rows(commits, 0, Direction::Forward), rows);
}
