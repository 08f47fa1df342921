//! Concurrent threads: a writer, two mergers, readers, and a compactor that moves entries and removes the old
//! ones.

use std::ops::Bound;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::cursor::Recheck;
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, KeepAll, MergeFilter, SeenBy};

const KEYS: usize = 1500;

/// Drops every version except the newest of each key.
struct NewestOnly;

impl MergeFilter for NewestOnly {
    fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
        SeenBy::Nobody
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }
}

struct World {
    runs: RunList,
    log: Log,
    keys: Vec<Vec<u8>>,
    /// The newest address of each key. Held while a version is pushed or moved.
    newest: Mutex<Vec<Address>>,
    is_over: AtomicBool,
}

impl World {
    fn new(shape: Shape) -> Self {
        let mut random = Random::new(99);
        let mut keys: Vec<_> = (0..KEYS).map(|_| shape.key(&mut random, 1 << 30)).collect();
        keys.sort();
        keys.dedup();
        let runs = RunList::default();
        let log = Log::default();
        let records: Vec<_> = keys.iter().map(|key| (&key[..], log.append(key), VALUE)).collect();
        runs.push(records.iter().copied(), &log, &KeepAll);
        let newest = records.iter().map(|(_, address, _)| *address).collect();
        Self { runs, log, keys, newest: Mutex::new(newest), is_over: AtomicBool::new(false) }
    }

    /// Overwrites keys, in commits of different sizes; older versions stay where they are until a merge.
    fn push(&self, rounds: usize) {
        let mut random = Random::new(1);
        for _ in 0..rounds {
            let size = if random.index(10) == 0 { 1 + random.index(400) } else { 1 + random.index(4) };
            let mut numbers: Vec<_> = (0..size).map(|_| random.index(self.keys.len())).collect();
            numbers.sort_unstable();
            numbers.dedup();
            let mut newest = self.newest.lock().unwrap();
            let mut records = Vec::new();
            for number in numbers {
                newest[number] = self.log.append(&self.keys[number]);
                records.push((&self.keys[number][..], newest[number], VALUE));
            }
            self.runs.append(records.into_iter(), &self.log, &NewestOnly);
            drop(newest);
            thread::yield_now();
        }
        self.is_over.store(true, Ordering::Release);
    }

    fn maintain(&self, effort: Effort) {
        while !self.is_over.load(Ordering::Acquire) {
            self.runs.flush_if_due(&self.log, &NewestOnly);
            self.runs.maintain(&self.log, &NewestOnly, effort);
            thread::yield_now();
        }
    }

    /// Moves newest versions, and removes their old entries at once.
    fn compact(&self) {
        let mut random = Random::new(2);
        while !self.is_over.load(Ordering::Acquire) {
            let number = random.index(self.keys.len());
            for number in number..self.keys.len().min(number + 300) {
                let mut newest = self.newest.lock().unwrap();
                let from = newest[number];
                let to = self.log.append(&self.keys[number]);
                let is_there = self.runs.relocate([(&self.keys[number][..], from, to)], &self.log) == 1;
                assert!(is_there, "the newest version of {number} was not found");
                newest[number] = to;
                drop(newest);
                self.log.remove(from);
            }
        }
    }

    /// Scans repeatedly, and checks that every key is present and in order.
    fn read(&self, direction: Direction) -> (usize, usize) {
        let mut scans = 0;
        let mut overtaken = 0;
        while !self.is_over.load(Ordering::Acquire) {
            let (seen, stale) = self.scan(direction);
            assert!(seen.iter().eq(&self.keys), "{} of {} keys", seen.len(), self.keys.len());
            scans += 1;
            overtaken += stale;
        }
        (scans, overtaken)
    }

    /// The keys of one scan, ascending, and how often the cursor was stale.
    fn scan(&self, direction: Direction) -> (Vec<Vec<u8>>, usize) {
        let (mut seen, mut stale): (Vec<Vec<u8>>, usize) = (Vec::new(), 0);
        'open: loop {
            let last = seen.last().cloned();
            let last = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let (lower, upper) = match direction {
                Direction::Forward => (last, Bound::Unbounded),
                Direction::Backward => (Bound::Unbounded, last),
            };
            let mut cursor = self.runs.cursor(None, &self.log, (lower, upper), direction);
            loop {
                let Ok(row) = cursor.next(&self.runs, &self.log) else {
                    stale += 1;
                    continue 'open;
                };
                let Some(mut row) = row else { break 'open };
                let key = loop {
                    if let Some(key) = self.log.key_at(row.address) {
                        break key;
                    }
                    match cursor.recheck(&self.runs, &mut row) {
                        Recheck::Moved => {}
                        Recheck::Dead => panic!("nothing dies here"),
                        Recheck::Stale => {
                            stale += 1;
                            continue 'open;
                        }
                    }
                };
                if row.is_same_key {
                    assert_eq!(seen.last(), Some(&key));
                } else {
                    seen.push(key);
                }
            }
        }
        if direction == Direction::Backward {
            seen.reverse();
        }
        (seen, stale)
    }
}

#[test]
fn scans_are_whole_while_runs_are_pushed_merged_and_their_entries_moved() {
    for shape in [Shape::Random, Shape::Path, Shape::Far, Shape::Any] {
        let world = World::new(shape);
        thread::scope(|scope| {
            let reader = |direction| {
                scope.spawn({
                    let world = &world;
                    move || world.read(direction)
                })
            };
            let readers = [reader(Direction::Forward), reader(Direction::Backward)];
            scope.spawn(|| world.maintain(Effort::Full));
            scope.spawn(|| world.maintain(Effort::Due));
            scope.spawn(|| world.compact());
            world.push(80);
            let scans = readers.map(|reader| reader.join().unwrap());
            eprintln!("{shape:?}: scans and stale cursors {scans:?}");
        });
        while world.runs.maintain(&world.log, &NewestOnly, Effort::Full) {}
        world.runs.maintain(&world.log, &NewestOnly, Effort::Rewrite);
        let newest = world.newest.into_inner().unwrap();
        for (key, address) in world.keys.iter().zip(newest) {
            assert_eq!(world.runs.versions(key, &world.log), [address]);
        }
    }
}
