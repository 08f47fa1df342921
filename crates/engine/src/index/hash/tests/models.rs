//! Loom models of the table: one thread writes, and another looks up a key that is always present.
//!
//! A page has two lines of two slots here. Keys are numbers, and the address of a key is its number plus one.
//! Hashes are chosen by their page and line. Writer and reader are both spawned threads, because loom
//! explores only one interleaving of a spawned writer with the loads of the main thread.

use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use super::hashes::hashes_for;
use crate::format::address::Address;
use crate::index::hash::{Probe, Set, SlotTable};

const SECRET: u64 = 1;

/// A table and the hashes of its keys.
struct World {
    table: SlotTable,
    hashes: Vec<u64>,
}

fn place(key: usize) -> Address {
    Address::new(u64::try_from(key).unwrap() + 1)
}

fn key_at(address: Address) -> usize {
    usize::try_from(address.get()).unwrap() - 1
}

impl World {
    /// Each key is given as its home line and its leading hash bits, read from the lowest. Only the first
    /// keys are set.
    fn new(keys: &[(usize, u64)], set: usize) -> Self {
        let mut hashes: Vec<u64> = Vec::new();
        for (home, low) in keys {
            let hash = hashes_for(SECRET, Some(*home), *low, 3).find(|hash| !hashes.contains(hash));
            hashes.extend(hash);
        }
        let world = Self { table: SlotTable::new(SECRET), hashes };
        for key in 0..set {
            world.set(key);
        }
        world
    }

    fn hash_of(&self, address: Address) -> u64 {
        self.hashes[key_at(address)]
    }

    fn set(&self, key: usize) {
        let set = self.table.set(self.hashes[key], place(key), |_| false, |address| self.hash_of(address));
        assert_eq!(set, Set::Inserted);
    }

    fn remove(&self, key: usize) {
        assert!(self.table.remove(self.hashes[key], place(key)));
    }

    fn split(&self) {
        self.table.split(self.table.state(), |address| self.hash_of(address)).unwrap();
    }

    fn find(&self, key: usize) -> Option<Address> {
        self.table.find(self.hashes[key], |address| address == place(key))
    }
}

/// Looks up the keys in turn while another thread writes.
fn found_during(keys: &'static [(usize, u64)], set: usize, look_up: &[usize], write: fn(&World)) {
    looked_up_during(keys, set, look_up, write, |world, key| world.find(key) == Some(place(key)));
}

/// Looks up the keys in turn with `is_found` while another thread writes.
fn looked_up_during(
    keys: &'static [(usize, u64)],
    set: usize,
    look_up: &[usize],
    write: fn(&World),
    is_found: fn(&World, usize) -> bool,
) {
    for key in look_up.iter().copied() {
        loom::model(move || {
            let world = Arc::new(World::new(keys, set));
            let written = Arc::clone(&world);
            let read = Arc::clone(&world);
            let writer = thread::spawn(move || write(&written));
            let reader = thread::spawn(move || {
                assert!(is_found(&read, key), "key {key} is missed");
            });
            writer.join().unwrap();
            reader.join().unwrap();
            assert_eq!(world.find(key), Some(place(key)), "key {key} is lost");
        });
    }
}

/// A full page. One key stays and one moves, both in the home line and in the overflow line.
const FULL: [(usize, u64); 5] = [(0, 0), (0, 1), (0, 2), (0, 3), (1, 4)];

#[test]
fn loom_a_key_is_found_while_its_page_is_split() {
    found_during(&FULL, 4, &[0, 1, 2, 3], World::split);
}

#[test]
fn loom_a_key_is_found_while_its_page_is_split_again_and_others_come() {
    found_during(&FULL, 3, &[0, 2], |world| {
        world.split();
        world.set(3);
        world.split();
        world.split();
    });
}

#[test]
fn loom_the_fast_path_never_reports_a_present_key_as_absent() {
    let is_found = |world: &World, key: usize| world.table.first(world.hashes[key]) != Probe::Absent;
    looked_up_during(&FULL, 4, &[0, 1, 2, 3], World::split, is_found);
    looked_up_during(
        &FULL,
        4,
        &[1, 3],
        |world| {
            world.remove(0);
            world.remove(2);
            world.set(0);
        },
        is_found,
    );
}

#[test]
fn loom_a_key_is_found_while_its_neighbours_go_and_come() {
    // In the last slot of the line that another leaves.
    found_during(&FULL, 2, &[1], |world| {
        world.remove(0);
        world.set(2);
    });
    // Behind a line that others leave.
    found_during(&FULL, 3, &[2], |world| {
        world.remove(1);
        world.remove(0);
        world.set(3);
    });
    // In the last slot of a line that stays closed, by turns.
    found_during(&FULL, 4, &[1, 3], |world| {
        world.remove(0);
        world.remove(2);
        world.set(0);
    });
}

#[test]
fn loom_a_key_that_moves_in_the_log_is_found_at_one_of_its_places() {
    loom::model(|| {
        let world = Arc::new(World::new(&FULL, 3));
        let written = Arc::clone(&world);
        let read = world;
        let places = [place(2), Address::new(100), Address::new(101)];
        let writer = thread::spawn(move || {
            let hash = written.hashes[2];
            assert!(written.table.replace(hash, places[0], places[1]));
            assert!(written.table.replace(hash, places[1], places[2]));
        });
        let reader = thread::spawn(move || {
            let found = read.table.find(read.hashes[2], |address| places.contains(&address));
            assert!(found.is_some(), "it is missed between two places");
        });
        writer.join().unwrap();
        reader.join().unwrap();
    });
}

#[test]
fn loom_a_key_is_found_after_an_insertion_that_split_pages() {
    loom::model(|| {
        let world = Arc::new(World::new(&FULL, 4));
        let is_set = Arc::new(AtomicBool::new(false));
        let written = Arc::clone(&world);
        let tell = Arc::clone(&is_set);
        let read = Arc::clone(&world);
        let writer = thread::spawn(move || {
            written.set(4);
            tell.store(true, Ordering::Release);
        });
        let reader = thread::spawn(move || {
            let was_set = is_set.load(Ordering::Acquire);
            let found = read.find(4);
            assert!(found.is_some() || !was_set, "it was set and is not found");
        });
        writer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(world.find(4), Some(place(4)));
        assert_eq!(world.table.state().pages(), 2, "nothing was split: the test proves nothing");
    });
}
