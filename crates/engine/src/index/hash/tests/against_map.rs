//! Tests the hash table against a `HashMap`. Each test applies the same random sets, relocations and removals
//! to both, and compares them. Keys are numbers, and each test chooses its hash function.

use std::collections::HashMap;

use pentad_testkit::{Random, spread};

use super::checks::check;
use crate::format::address::Address;
use crate::index::hash::page::{LINES, Lines};
use crate::index::hash::table::COLLISIONS_MAX;
use crate::index::hash::{Probe, Set, SlotTable};

/// A table, its expected contents, and a log that maps each address to the number of its key.
struct TableAndModel {
    table: SlotTable,
    hash: fn(u64) -> u64,
    /// The address of each key.
    map: HashMap<u64, Address>,
    /// The key at each address, including replaced entries. Address 0 is invalid, and holds a placeholder.
    log: Vec<u64>,
    /// The number of sets that the table refused, because too many keys had the hash.
    overflows: u64,
}

impl TableAndModel {
    fn new(secret: u64, hash: fn(u64) -> u64) -> Self {
        Self { table: SlotTable::new(secret), hash, map: HashMap::new(), log: vec![u64::MAX], overflows: 0 }
    }

    /// Appends an entry to the log, and returns its address.
    fn write(&mut self, key: u64) -> Address {
        self.log.push(key);
        Address::new(u64::try_from(self.log.len() - 1).unwrap())
    }

    fn key_at(log: &[u64], address: Address) -> u64 {
        log[usize::try_from(address.get()).unwrap()]
    }

    fn set(&mut self, key: u64) {
        let address = self.write(key);
        let hash = self.hash;
        let log = &self.log;
        let set = self.table.set(
            hash(key),
            address,
            |candidate| Self::key_at(log, candidate) == key,
            |candidate| hash(Self::key_at(log, candidate)),
        );
        match set {
            Set::Replaced(old) => assert_eq!(self.map.insert(key, address), Some(old), "key {key}"),
            Set::Inserted => assert_eq!(self.map.insert(key, address), None, "key {key}"),
            Set::Overflow => {
                let collisions = self.map.keys().filter(|other| hash(**other) == hash(key)).count();
                assert_eq!(collisions, COLLISIONS_MAX, "key {key} has too few collisions to overflow");
                assert!(!self.map.contains_key(&key));
                self.overflows += 1;
            }
        }
    }

    /// Gives a key a new address, as compaction does. For an absent key, the table must find nothing to
    /// replace.
    fn relocate(&mut self, key: u64) {
        let to = self.write(key);
        let from = self.map.get(&key).copied();
        let was_there = self.table.replace((self.hash)(key), from.unwrap_or(to), to);
        assert_eq!(was_there, from.is_some());
        if was_there {
            self.map.insert(key, to);
        }
    }

    fn remove(&mut self, key: u64) {
        match self.map.remove(&key) {
            Some(address) => {
                assert!(self.table.remove((self.hash)(key), address));
                assert!(!self.table.remove((self.hash)(key), address), "it is removed once");
            }
            None => assert_eq!(self.find(key), None),
        }
    }

    fn find(&self, key: u64) -> Option<Address> {
        self.table.find((self.hash)(key), |candidate| Self::key_at(&self.log, candidate) == key)
    }

    /// Looks up the keys `0..keys` in every way, and checks the invariants of all pages.
    fn check(&self, keys: u64) {
        for key in 0..keys {
            assert_eq!(self.find(key), self.map.get(&key).copied(), "key {key}");
            self.check_fast_path(key);
            self.check_candidates(key);
        }
        let hashes = self.map.iter().map(|(key, address)| (address.get(), (self.hash)(*key))).collect();
        check(&self.table, &hashes);
    }

    /// The fast path may return the entry of another key, but no replaced entry. It must miss no key.
    fn check_fast_path(&self, key: u64) {
        match self.table.first((self.hash)(key)) {
            Probe::At(address) => {
                let is_newest = self.map.get(&Self::key_at(&self.log, address)) == Some(&address);
                assert!(is_newest, "{address:?} for key {key} is in the table no more");
            }
            Probe::Absent => assert!(!self.map.contains_key(&key), "key {key} on the fast path"),
            Probe::Unsure => panic!("nothing is being split"),
        }
        let mut candidates = Vec::new();
        self.table.candidates((self.hash)(key), |address| candidates.push(address));
        let only = match candidates[..] {
            [] => Probe::Absent,
            [address] => Probe::At(address),
            _ => Probe::Unsure,
        };
        // The filter may rule out the candidates of other home lines.
        match self.table.only_in_memory((self.hash)(key)) {
            Probe::Absent => assert!(!self.map.contains_key(&key), "key {key} by its hash"),
            found => assert_eq!(found, only, "key {key}"),
        }
    }

    /// The address of a present key must be among the candidates for its hash exactly once.
    fn check_candidates(&self, key: u64) {
        let mut found = 0;
        self.table.candidates((self.hash)(key), |address| {
            found += u32::from(self.map.get(&key) == Some(&address));
        });
        assert_eq!(found, u32::from(self.map.contains_key(&key)), "key {key} among its candidates");
    }

    /// Runs random steps on the keys `0..keys`. Of ten steps, `sets_in_ten` set a key. The others relocate or
    /// remove a key.
    fn run_steps(&mut self, random: &mut Random, steps: u64, keys: u64, sets_in_ten: u64) {
        for _ in 0..steps {
            let key = random.below(keys);
            match random.below(10) {
                roll if roll < sets_in_ten => self.set(key),
                roll if roll % 2 == 0 => self.relocate(key),
                _ => self.remove(key),
            }
        }
    }
}

/// Runs four phases of `steps` steps, with different shares of sets, and checks the table after each phase.
fn run_phases(secret: u64, hash: fn(u64) -> u64, keys: u64, steps: u64) -> TableAndModel {
    let mut model = TableAndModel::new(secret, hash);
    let mut random = Random::new(secret);
    for sets_in_ten in [9, 5, 2, 7] {
        model.run_steps(&mut random, steps, keys, sets_in_ten);
        model.check(keys);
    }
    model
}

#[test]
fn random_sets_moves_and_removals_agree_with_a_map() {
    // Small tables, of 300 to 9,600 keys.
    for secret in 0..20 {
        let keys = 300 << (secret % 6);
        let model = run_phases(secret, spread, keys, 3000);
        assert_eq!(model.overflows, 0, "different hashes never overflow");
    }
    // One table of hundreds of pages.
    run_phases(100, spread, 200_000, 300_000);
}

#[test]
fn f15_keys_that_share_few_hashes_agree_with_a_map_and_the_rest_is_refused() {
    // About 67 keys share each hash, which is far more than the table holds.
    let model = run_phases(7, |key| key % 300, 20_000, 30_000);
    assert!(model.overflows > 0, "no hash overflowed: the test proves nothing");
    // Each hash has a single bit set, so the hashes are far from random.
    run_phases(8, |key| 1 << (key % 64), 500, 5000);
    // Two keys share each hash.
    run_phases(9, |key| key / 2, 20_000, 30_000);
}

/// Once all keys are removed, every slot is empty. No slot stays marked as deleted.
#[test]
fn nothing_is_left_of_keys_that_were_removed() {
    const KEYS: u64 = 10_000;
    const STEPS: u64 = 20_000;
    const SETS_IN_TEN: u64 = 6;
    let mut model = TableAndModel::new(5, spread);
    let mut random = Random::new(5);
    for _ in 0..20 {
        model.run_steps(&mut random, STEPS, KEYS, SETS_IN_TEN);
        for key in 0..KEYS {
            model.remove(key);
        }
        for (_, page) in model.table.pages() {
            let mut slots = (0..LINES).flat_map(|line| page.line(line));
            assert!(slots.all(|slot| slot.is_empty()), "a slot is not empty");
        }
    }
}
