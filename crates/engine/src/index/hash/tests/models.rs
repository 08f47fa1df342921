//! Loom models of the hash table: one thread writes, and another looks up a key. Loom runs each model in all
//! interleavings.
//!
//! Under loom, a page has two lines of two slots. Every model uses the five keys of [`KEYS`], which are
//! numbered from 0. The address of a key is its number plus one. With the first four keys, the only page is
//! full:
//!
//! ```text
//! line 0:  key 0, key 1
//! line 1:  key 2, key 3    (their home is line 0, which was full)
//! ```
//!
//! The first split moves keys 1 and 3 to the new page. So in each line one key stays and one moves.
//!
//! Writer and reader are both spawned threads, because loom explores only one interleaving of a spawned
//! writer with the loads of the main thread.

use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use super::hashes::hashes_for;
use crate::format::address::Address;
use crate::index::hash::{Probe, Set, SlotTable};

const SECRET: u64 = 1;

/// The position of a key in the table. The model searches for a hash that fits.
struct KeySpec {
    home_line: usize,
    /// The three leading bits of the hash, in reverse order: the lowest bit decides the first split.
    prefix: u64,
}

const KEYS: [KeySpec; 5] = [
    KeySpec { home_line: 0, prefix: 0b000 },
    KeySpec { home_line: 0, prefix: 0b001 },
    KeySpec { home_line: 0, prefix: 0b010 },
    KeySpec { home_line: 0, prefix: 0b011 },
    KeySpec { home_line: 1, prefix: 0b100 },
];

/// A table and the hashes of its keys.
struct World {
    table: SlotTable,
    hashes: Vec<u64>,
}

fn address_of(key: usize) -> Address {
    Address::new(u64::try_from(key).unwrap() + 1)
}

fn key_at(address: Address) -> usize {
    usize::try_from(address.get()).unwrap() - 1
}

impl World {
    /// A table that holds the keys `0..initial_keys`.
    fn new(initial_keys: usize) -> Self {
        let mut hashes: Vec<u64> = Vec::new();
        for spec in &KEYS {
            let hash =
                hashes_for(SECRET, Some(spec.home_line), spec.prefix, 3).find(|hash| !hashes.contains(hash));
            hashes.extend(hash);
        }
        let world = Self { table: SlotTable::new(SECRET), hashes };
        for key in 0..initial_keys {
            world.set(key);
        }
        world
    }

    fn hash_of(&self, address: Address) -> u64 {
        self.hashes[key_at(address)]
    }

    fn set(&self, key: usize) {
        let set =
            self.table.set(self.hashes[key], address_of(key), |_| false, |address| self.hash_of(address));
        assert_eq!(set, Set::Inserted);
    }

    fn remove(&self, key: usize) {
        assert!(self.table.remove(self.hashes[key], address_of(key)));
    }

    fn split(&self) {
        self.table.split(self.table.state(), |address| self.hash_of(address)).unwrap();
    }

    fn find(&self, key: usize) -> Option<Address> {
        self.table.find(self.hashes[key], |address| address == address_of(key))
    }
}

/// Checks that a lookup finds each of `sought_keys` while another thread runs `write`. The table begins with
/// the keys `0..initial_keys`.
fn found_during(initial_keys: usize, sought_keys: &[usize], write: fn(&World)) {
    looked_up_during(initial_keys, sought_keys, write, |world, key| world.find(key) == Some(address_of(key)));
}

/// Runs one model for each of `sought_keys`, in which `is_found` must hold while another thread runs `write`.
fn looked_up_during(
    initial_keys: usize,
    sought_keys: &[usize],
    write: fn(&World),
    is_found: fn(&World, usize) -> bool,
) {
    for key in sought_keys.iter().copied() {
        loom::model(move || {
            let world = Arc::new(World::new(initial_keys));
            let writer_world = Arc::clone(&world);
            let reader_world = Arc::clone(&world);
            let writer = thread::spawn(move || write(&writer_world));
            let reader = thread::spawn(move || {
                assert!(is_found(&reader_world, key), "key {key} is missed");
            });
            writer.join().unwrap();
            reader.join().unwrap();
            assert_eq!(world.find(key), Some(address_of(key)), "key {key} is lost");
        });
    }
}

/// In a full page, removes the first key of each line, so that keys 1 and 3 leave the last slots. Then fills
/// line 0 again.
fn remove_first_keys_and_refill(world: &World) {
    world.remove(0);
    world.remove(2);
    world.set(0);
}

#[test]
fn loom_a_key_is_found_while_its_page_is_split() {
    found_during(4, &[0, 1, 2, 3], World::split);
}

#[test]
fn loom_a_key_is_found_while_its_page_is_split_again_and_others_come() {
    found_during(3, &[0, 2], |world| {
        world.split();
        world.set(3);
        world.split();
        world.split();
    });
}

#[test]
fn loom_the_fast_path_never_reports_a_present_key_as_absent() {
    let is_found = |world: &World, key: usize| world.table.first(world.hashes[key]) != Probe::Absent;
    looked_up_during(4, &[0, 1, 2, 3], World::split, is_found);
    looked_up_during(4, &[0, 1, 2, 3], World::split, |world, key| {
        world.table.first_in_memory(world.hashes[key]) != Probe::Absent
    });
    looked_up_during(4, &[1, 3], remove_first_keys_and_refill, is_found);
}

#[test]
fn loom_the_only_candidate_is_never_that_of_another_key() {
    let is_right = |world: &World, key: usize| {
        [Probe::At(address_of(key)), Probe::Unsure].contains(&world.table.only_in_memory(world.hashes[key]))
    };
    looked_up_during(4, &[0, 1, 2, 3], World::split, is_right);
    looked_up_during(4, &[1, 3], remove_first_keys_and_refill, is_right);
}

#[test]
fn loom_a_key_is_found_while_its_neighbours_go_and_come() {
    // Key 1 moves from the last slot of line 0 into the slot that key 0 frees. Key 2 then takes the last
    // slot.
    found_during(2, &[1], |world| {
        world.remove(0);
        world.set(2);
    });
    // Key 2 lies in line 1. A lookup must still continue past line 0 when that line loses its keys.
    found_during(3, &[2], |world| {
        world.remove(1);
        world.remove(0);
        world.set(3);
    });
    // Keys 1 and 3 both move within their lines, and a lookup must continue past line 0 all the time.
    found_during(4, &[1, 3], remove_first_keys_and_refill);
}

#[test]
fn loom_a_key_that_moves_in_the_log_is_found_at_one_of_its_places() {
    loom::model(|| {
        let writer_world = Arc::new(World::new(3));
        let reader_world = Arc::clone(&writer_world);
        // The writer relocates key 2 twice.
        let addresses = [address_of(2), Address::new(100), Address::new(101)];
        let writer = thread::spawn(move || {
            let hash = writer_world.hashes[2];
            assert!(writer_world.table.replace(hash, addresses[0], addresses[1]));
            assert!(writer_world.table.replace(hash, addresses[1], addresses[2]));
        });
        let reader = thread::spawn(move || {
            let found =
                reader_world.table.find(reader_world.hashes[2], |address| addresses.contains(&address));
            assert!(found.is_some(), "it is missed between two places");
        });
        writer.join().unwrap();
        reader.join().unwrap();
    });
}

#[test]
fn loom_a_key_is_found_after_an_insertion_that_split_pages() {
    loom::model(|| {
        // The page is full, so the insertion of key 4 splits it.
        let world = Arc::new(World::new(4));
        let is_set = Arc::new(AtomicBool::new(false));
        let writer_world = Arc::clone(&world);
        let writer_is_set = Arc::clone(&is_set);
        let reader_world = Arc::clone(&world);
        let writer = thread::spawn(move || {
            writer_world.set(4);
            writer_is_set.store(true, Ordering::Release);
        });
        let reader = thread::spawn(move || {
            let was_set = is_set.load(Ordering::Acquire);
            let found = reader_world.find(4);
            assert!(found.is_some() || !was_set, "it was set and is not found");
        });
        writer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(world.find(4), Some(address_of(4)));
        assert_eq!(world.table.state().pages(), 2, "nothing was split: the test proves nothing");
    });
}
