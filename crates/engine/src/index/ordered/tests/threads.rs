//! Scans of a list of sorted runs, while other threads change that list: a writer, two mergers, and a
//! compactor that moves entries and removes the old entries.
//!
//! The writer only overwrites existing keys. So every scan must return all keys, each once and in order. A
//! scan must cope with a stale cursor.

use std::ops::Bound;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use pentad_testkit::Random;

use super::log::{Log, Shape, VALUE};
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::cursor::{Cursor, Recheck, Row, Stale};
use crate::index::ordered::list::{Effort, RunList};
use crate::index::ordered::merge::{Direction, KeepAll, MergeFilter, SeenBy};

const KEYS: usize = 1500;
/// The compactor moves this many neighbouring keys in a row.
const MOVED_KEYS: usize = 300;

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
    /// All keys, ascending. The *number* of a key is its position here.
    keys: Vec<Vec<u8>>,
    /// The newest address of each key. A thread holds this lock while it adds or moves a version.
    newest: Mutex<Vec<Address>>,
    is_writer_done: AtomicBool,
}

impl World {
    /// A list with one version of each of up to `KEYS` random keys of this shape.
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
        Self { runs, log, keys, newest: Mutex::new(newest), is_writer_done: AtomicBool::new(false) }
    }

    /// Overwrites keys in `rounds` commits, of which about one in ten is large. Older versions stay until a
    /// merge.
    fn write(&self, rounds: usize) {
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
            self.runs.append(records.into_iter(), &self.log, || NewestOnly);
            drop(newest);
            thread::yield_now();
        }
        self.is_writer_done.store(true, Ordering::Release);
    }

    /// Flushes the write buffer and merges runs, until the writer is done.
    fn maintain(&self, effort: Effort) {
        while !self.is_writer_done.load(Ordering::Acquire) {
            self.runs.flush_if_due(&self.log, &NewestOnly);
            self.runs.maintain(&self.log, &NewestOnly, effort);
            thread::yield_now();
        }
    }

    /// Moves newest versions, and removes their old entries at once.
    fn compact(&self) {
        let mut random = Random::new(2);
        while !self.is_writer_done.load(Ordering::Acquire) {
            let first = random.index(self.keys.len());
            for number in first..self.keys.len().min(first + MOVED_KEYS) {
                let mut newest = self.newest.lock().unwrap();
                let from = newest[number];
                let to = self.log.append(&self.keys[number]);
                let found_records = self.runs.relocate([(&self.keys[number][..], from, to)], &self.log);
                assert!(found_records == 1, "the newest version of {number} was not found");
                newest[number] = to;
                drop(newest);
                self.log.remove(from);
            }
        }
    }

    /// Scans repeatedly, and checks that every key is present and in order. Returns the number of scans, and
    /// the number of stale cursors.
    fn read(&self, direction: Direction) -> (usize, usize) {
        let mut scans = 0;
        let mut stale_cursors = 0;
        while !self.is_writer_done.load(Ordering::Acquire) {
            let mut seen = Vec::new();
            while self.continue_scan(direction, &mut seen).is_err() {
                stale_cursors += 1;
            }
            if direction == Direction::Backward {
                seen.reverse();
            }
            assert!(seen.iter().eq(&self.keys), "{} of {} keys", seen.len(), self.keys.len());
            scans += 1;
        }
        (scans, stale_cursors)
    }

    /// Opens a cursor after the last key in `seen`, and appends its keys until it ends or is stale.
    fn continue_scan(&self, direction: Direction, seen: &mut Vec<Vec<u8>>) -> Result<(), Stale> {
        let last = seen.last().cloned();
        let from = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let bounds = match direction {
            Direction::Forward => (from, Bound::Unbounded),
            Direction::Backward => (Bound::Unbounded, from),
        };
        let mut cursor = self.runs.cursor(None, &self.log, bounds, direction);
        while let Some(row) = cursor.next(&self.runs, &self.log)? {
            let key = self.key_of(row, &cursor)?;
            if row.is_same_key {
                assert_eq!(seen.last(), Some(&key));
            } else {
                seen.push(key);
            }
        }
        Ok(())
    }

    /// Reads the key of a row from the log. Follows the entry if the compactor has moved it.
    fn key_of(&self, mut row: Row, cursor: &Cursor) -> Result<Vec<u8>, Stale> {
        loop {
            if let Some(key) = self.log.key_at(row.address) {
                return Ok(key);
            }
            match cursor.recheck(&self.runs, &mut row) {
                Recheck::Moved => {}
                Recheck::Dead => panic!("nothing dies here"),
                Recheck::Stale => return Err(Stale),
            }
        }
    }
}

#[test]
fn scans_are_whole_while_runs_are_pushed_merged_and_their_entries_moved() {
    // Short keys, paths, keys that differ only beyond the part that a run stores, and a mix of all shapes.
    for shape in [Shape::Random, Shape::Path, Shape::Far, Shape::Any] {
        let world = World::new(shape);
        thread::scope(|scope| {
            let readers = [
                scope.spawn(|| world.read(Direction::Forward)),
                scope.spawn(|| world.read(Direction::Backward)),
            ];
            // One merger merges down to a single run, and the other merges only the runs that are due by
            // size.
            scope.spawn(|| world.maintain(Effort::Full));
            scope.spawn(|| world.maintain(Effort::Due));
            scope.spawn(|| world.compact());
            world.write(80);
            let scans = readers.map(|reader| reader.join().unwrap());
            eprintln!("{shape:?}: scans and stale cursors {scans:?}");
        });

        // After all merges, each key has only its newest version, at its last address.
        while world.runs.maintain(&world.log, &NewestOnly, Effort::Full) {}
        world.runs.maintain(&world.log, &NewestOnly, Effort::Rewrite);
        let newest = world.newest.into_inner().unwrap();
        for (key, address) in world.keys.iter().zip(newest) {
            assert_eq!(world.runs.versions(key, &world.log), [address]);
        }
    }
}
