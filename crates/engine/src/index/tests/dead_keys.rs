//! Scans of the newest commit do not pay for old versions. The tests delete, replace or expire many keys that
//! older views still hold. They then measure the cost of scans, and the memory that remains.
//!
//! The cost is counted in *steps*, the records that a scan visits. `steps::take` returns the steps since its
//! last call. Two things keep that number low. A merge moves dead versions to history runs. And a scan
//! remembers a stretch of dead keys as an empty span, over which the next scan jumps.
//!
//! Commits are numbered from 1. `store.rows(commit, time, direction)` scans the view at that commit and time.

use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use super::store::{DELETE, PLAIN, Store, key, keyed, until};
use crate::env::sim::steps;
use crate::format::keyspace::key_hash;
use crate::format::space::Space;
use crate::index::{Direction, VersionKind};

/// The number of rows in the first page of a range.
const PAGE: usize = 16;

/// The first page of keys at the newest commit, and the steps that its scan took.
fn first_page(store: &Store, time: u64, direction: Direction) -> (Vec<Vec<u8>>, u64) {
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

/// Makes these keys dead at the time 100. `kind` is either `DELETE`, for a commit that writes the keys and a
/// second commit that deletes them, or a value that expires by then.
fn write_dead(store: &mut Store, keys: &[Vec<u8>], kind: VersionKind) {
    if kind == DELETE {
        store.write_all(keys, PLAIN);
    }
    store.write_all(keys, kind);
}

/// A consumer reads the first page of a queue and deletes the first job, over and over.
#[test]
fn a_queue_is_as_fast_at_its_end_as_at_its_beginning() {
    const JOBS: usize = 8000;
    // Background work runs once in this many jobs. In the last case, it runs only after the first job.
    let cases = [(Direction::Forward, 100), (Direction::Backward, 100), (Direction::Forward, JOBS)];
    for (direction, maintenance_interval) in cases {
        let mut store = Store::default();
        let mut jobs: Vec<_> = (0..JOBS).map(key).collect();
        store.write_all(&jobs, PLAIN);
        if direction == Direction::Backward {
            jobs.reverse();
        }
        let mut steps_by_tenth = [0; 10];
        for (number, job) in jobs.iter().enumerate().take(JOBS - PAGE) {
            let (keys, steps) = first_page(&store, 0, direction);
            assert_eq!(keys, jobs[number..number + PAGE]);
            steps_by_tenth[number * 10 / JOBS] += steps;
            store.write(&[keyed(job, DELETE)]);
            if number % maintenance_interval == 0 {
                maintain(&store, 0);
            }
        }

        // The last tenth of the jobs costs at most a quarter more than the first tenth.
        assert!(
            steps_by_tenth[9] * 8 <= steps_by_tenth[0] * 10,
            "{direction:?}: steps for each tenth: {steps_by_tenth:?}"
        );
        // The first tenth takes less than two steps for each row.
        assert!(steps_by_tenth[0] < (JOBS / 10 * PAGE * 2) as u64, "{direction:?}: {steps_by_tenth:?}");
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
        store.write_all(alive, PLAIN);
        let (_, steps_in_new_store) = first_page(&store, 0, Direction::Forward);

        write_dead(&mut store, dead, kind);
        maintain(&store, 100);

        let (rows, steps) = first_page(&store, 100, Direction::Forward);
        assert_eq!(rows, alive);
        assert!(steps <= 2 * steps_in_new_store, "{steps} steps, {steps_in_new_store} in a new store");
        assert_eq!(store.rows(2, 99, Direction::Forward), keys, "an older view has all of them");
    }
}

#[test]
fn a_range_walks_over_a_stretch_of_dead_keys_once() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..10_000).map(key).collect();
    store.write_all(&keys, PLAIN);
    store.write_all(&keys[2000..4000], DELETE);
    let scan_all = || {
        steps::take();
        let rows = store.rows(2, 0, Direction::Forward);
        (rows.len(), steps::take())
    };
    let (first_rows, first_steps) = scan_all();
    let (second_rows, second_steps) = scan_all();
    assert_eq!((first_rows, second_rows), (8000, 8000));
    // The first scan visits every key. The second scan visits little more than the live keys.
    assert!(first_steps >= 10_000 && second_steps < 8100, "{first_steps} steps, then {second_steps}");
}

#[test]
fn a_key_that_is_written_into_a_stretch_of_dead_ones_is_found() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..100).map(key).collect();
    store.write_all(&keys, PLAIN);
    store.write_all(&keys[10..90], DELETE);
    // These scans record the deleted keys as an empty span.
    for direction in [Direction::Forward, Direction::Backward] {
        assert_eq!(store.rows(2, 0, direction).len(), 20);
    }

    // Write into the middle of the empty span, at both of its ends, and next to a key that was written
    // before.
    let mut expected = [&keys[..10], &keys[90..]].concat();
    for (number, sequence) in [(50, 3), (10, 4), (89, 5), (51, 6)] {
        store.write(&[keyed(&keys[number], PLAIN)]);
        expected.push(keys[number].clone());
        expected.sort();
        // The second round uses any empty spans that the first round has recorded.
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

/// Each commit writes one session, which lives for a "minute" of `LIVE` commits. Snapshots reach a minute
/// back. The test measures a full scan and the memory at the end of each of 60 minutes.
#[test]
fn sessions_that_come_and_expire_take_as_much_after_an_hour_as_after_a_minute() {
    const LIVE: u64 = 1000;
    let mut store = Store::default();
    let mut scan_steps = Vec::new();
    let mut bytes = Vec::new();
    for now in 0..60 * LIVE {
        // The multiplication scatters the keys over the whole range.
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
            scan_steps.push(steps::take());
            bytes.push(store.index.memory_bytes());
        }
    }

    // Compare the last ten minutes with five early minutes, after the store has filled up.
    let early_max = |by_minute: &[u64]| *by_minute[5..10].iter().max().unwrap();
    let late_max = |by_minute: &[u64]| *by_minute[50..].iter().max().unwrap();
    assert!(late_max(&scan_steps) <= early_max(&scan_steps) * 11 / 10, "{scan_steps:?}");
    assert!(late_max(&scan_steps) <= LIVE * 3 / 2, "{scan_steps:?}");
    assert!(late_max(&bytes) <= early_max(&bytes) * 5 / 4, "{bytes:?}");
}

#[test]
fn an_idle_store_frees_the_memory_of_invisible_versions() {
    for kind in [DELETE, until(100)] {
        let mut store = Store::default();
        let keys: Vec<_> = (0..50_000).map(key).collect();
        store.write_all(&keys, if kind == DELETE { PLAIN } else { kind });
        let full = store.index.memory_bytes();
        if kind == DELETE {
            store.write_all(&keys, DELETE);
        }

        // The merge moves every version to a history run. `freeze` takes the state for a checkpoint.
        maintain(&store, 100);
        assert!(
            store.index.freeze().runs.iter().all(|runs| runs.list.is_empty()),
            "a checkpoint has no history runs"
        );
        store.index.thaw();

        // Once no view needs the history, its memory is freed.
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
    store.write_all(&keys, PLAIN);
    store.write_all(&keys[1..], DELETE);

    // This merge takes the view before the deletes, so all 1,000 values and 999 tombstones stay.
    while store.index.maintain(store.view(1, 0), Duration::ZERO) {}
    maintain(&store, 0);
    assert_eq!(store.index.current_records(), 1999, "a busy store does not try again");
    // After a second without a write, the store tries again.
    while store.index.maintain(store.newest(0), Duration::from_secs(1)) {}
    assert_eq!(store.index.current_records(), 1);
}

/// A store with paths as keys, written in random order. Many are overwritten or deleted, or expire at the
/// time 50 or 200. Returns the store and the number of its commits.
fn store_of_paths() -> (Store, u64) {
    const COMMITS: u64 = 20;
    let mut store = Store::default();
    for commit in 0..COMMITS {
        // A hash serves as a random number. Its remainders choose the path, and its high bits the kind.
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

/// The records of the ordered index have everything that a merge, or a scan without values, needs.
#[test]
fn merges_and_scans_of_keys_read_no_entry() {
    let (store, commits) = store_of_paths();
    store.collect(commits / 2, 0);
    let views = [commits / 2, commits - 3, commits];
    let rows = || views.map(|at| store.rows(at, 100, Direction::Forward));
    let expected = rows();

    // Merge down to one current run, and count the live keys.
    let before = store.log.reads();
    while store.index.maintain(store.newest(100), Duration::MAX) {}
    let mut count = 0;
    let all = (Bound::Unbounded, Bound::Unbounded);
    store.index.scan_keys(Space::Keys, all, store.newest(100), Direction::Backward, |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });

    assert_eq!(store.log.reads(), before);
    let [.., newest_rows] = &expected;
    assert_eq!(count, newest_rows.len());
    assert_eq!(store.index.current_records(), count as u64);
    assert!(rows() == expected);
}

#[test]
fn closing_ends_the_merges_of_the_merger_and_no_others() {
    let (store, commits) = store_of_paths();
    let records = store.index.current_records();
    let rows = store.rows(commits, 0, Direction::Forward);

    // Once the background merger is stopped, its round changes nothing.
    store.index.stop_merger();
    assert!(!store.index.maintain_until_close(store.newest(0), Duration::MAX));
    assert_eq!(store.index.current_records(), records);

    // The merge before a checkpoint still runs.
    store.index.move_history(store.newest(0));
    assert_eq!(store.index.current_records(), rows.len() as u64);
    assert_eq!(store.rows(commits, 0, Direction::Forward), rows);
}
