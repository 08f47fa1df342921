//! Tests of the hash table with several readers and one writer.
//!
//! Keys are numbers. An address encodes a key and a version, so the tests need no log. The writer records
//! each version before and after it sets it, so a reader knows which versions it may find.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use pentad_testkit::{Random, spread};

use crate::format::address::Address;
use crate::index::hash::{Probe, Set, SlotTable};

const KEYS: u64 = 60_000;
const READERS: u64 = 3;
/// The low bits of an address hold the version. The bits above hold the key plus one, so that no address
/// is 0.
const VERSION_BITS: u32 = 20;

fn address(key: u64, version: u64) -> Address {
    Address::new(((key + 1) << VERSION_BITS) | version)
}

fn key_at(address: Address) -> u64 {
    (address.get() >> VERSION_BITS) - 1
}

fn version_at(address: Address) -> u64 {
    address.get() & ((1 << VERSION_BITS) - 1)
}

fn hash_at(address: Address) -> u64 {
    spread(key_at(address))
}

/// Looks up a key on the general path.
fn find_general(table: &SlotTable, key: u64) -> Option<Address> {
    table.find(spread(key), |candidate| key_at(candidate) == key)
}

/// Looks up a key on the fast path, and on the general path if the fast path does not decide.
fn find_fast(table: &SlotTable, key: u64) -> Option<Address> {
    match table.first(spread(key)) {
        Probe::At(address) if key_at(address) == key => Some(address),
        Probe::Absent => None,
        Probe::At(_) | Probe::Unsure => find_general(table, key),
    }
}

/// The versions of one key that a reader may find. Version 0 means absent.
#[derive(Default)]
struct KeyVersions {
    /// The last version whose write has begun.
    begun: AtomicU64,
    /// The last version whose write has ended.
    ended: AtomicU64,
}

impl KeyVersions {
    /// Calls `write` with the old version and the new version.
    fn write(&self, write: impl FnOnce(u64, u64)) {
        let old = self.ended.load(Ordering::Relaxed);
        self.begun.store(old + 1, Ordering::SeqCst);
        write(old, old + 1);
        self.ended.store(old + 1, Ordering::SeqCst);
    }

    /// Checks that `find` returns a version that the key had during the call. Returns whether it found the
    /// key.
    fn check_lookup(&self, key: u64, find: impl FnOnce() -> Option<Address>) -> bool {
        let oldest = self.ended.load(Ordering::SeqCst);
        let found = find();
        let newest = self.begun.load(Ordering::SeqCst);
        let version = found.map_or(0, version_at);
        assert!((oldest..=newest).contains(&version), "key {key}: {version} is not in {oldest}..={newest}");
        found.is_some()
    }
}

/// A table that grows to [`KEYS`] keys, and the state that its threads share.
struct GrowingTable {
    table: SlotTable,
    versions: Vec<KeyVersions>,
    is_done: AtomicBool,
    /// The lookups that found their key.
    hits: AtomicU64,
    /// The lookups of a key that was not inserted yet.
    misses: AtomicU64,
}

impl GrowingTable {
    fn new(secret: u64) -> Self {
        Self {
            table: SlotTable::new(secret),
            versions: (0..KEYS).map(|_| KeyVersions::default()).collect(),
            is_done: AtomicBool::new(false),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    fn versions_of(&self, key: u64) -> &KeyVersions {
        &self.versions[usize::try_from(key).unwrap()]
    }

    /// Looks up random keys on both paths, until the writer is done.
    fn read_until_done(&self, seed: u64) {
        let table = &self.table;
        let mut random = Random::new(seed);
        while !self.is_done.load(Ordering::Relaxed) {
            // Half of the lookups choose among the keys that the writer has reached, and half among all keys.
            let reached_keys = table.len().min(KEYS - 1) + 1;
            let key_limit = if random.below(2) == 0 { reached_keys } else { KEYS };
            let key = random.below(key_limit);
            let is_found = if random.below(2) == 0 {
                self.versions_of(key).check_lookup(key, || find_general(table, key))
            } else {
                self.versions_of(key).check_lookup(key, || find_fast(table, key))
            };
            let counter = if is_found { &self.hits } else { &self.misses };
            counter.fetch_add(1, Ordering::Relaxed);

            let absent = KEYS + key;
            assert_eq!(find_general(table, absent), None, "a key that nobody set");
            assert_eq!(find_fast(table, absent), None, "a key that nobody set, on the fast path");
        }
    }

    /// Inserts all keys in order. After each insertion, gives a random present key a new version.
    fn write_all_keys(&self, seed: u64) {
        let mut random = Random::new(seed);
        for key in 0..KEYS {
            if key == KEYS / 2 {
                self.wait_for_readers();
            }
            self.versions_of(key).write(|_, new| {
                let set = self.table.set(spread(key), address(key, new), |_| false, hash_at);
                assert_eq!(set, Set::Inserted);
            });
            let updated = random.below(key + 1);
            self.versions_of(updated).write(|old, new| {
                assert!(self.table.replace(spread(updated), address(updated, old), address(updated, new)));
            });
        }
        self.is_done.store(true, Ordering::Relaxed);
    }

    /// Waits until the readers have met both present and absent keys. Otherwise the test might prove nothing.
    fn wait_for_readers(&self) {
        while self.hits.load(Ordering::Relaxed) == 0 || self.misses.load(Ordering::Relaxed) == 0 {
            thread::yield_now();
        }
    }
}

#[test]
fn no_reader_misses_a_key_or_finds_another_while_the_table_grows() {
    for secret in 0..4 {
        let growing = &GrowingTable::new(secret);
        thread::scope(|scope| {
            for reader in 0..READERS {
                scope.spawn(move || growing.read_until_done(reader));
            }
            growing.write_all_keys(secret);
        });
        assert_eq!(growing.table.len(), KEYS);
    }
}

/// The multiples of four stay in the table. The writer removes and inserts the three keys between them at
/// random, which moves staying entries within their lines and changes how far lookups search.
#[test]
fn keys_that_stay_are_found_while_others_come_and_go_around_them() {
    const STAYING_KEYS: u64 = 2000;
    let table = &SlotTable::new(11);
    let is_done = &AtomicBool::new(false);
    let lookups = &AtomicU64::new(0);
    let set = |key| table.set(spread(key), address(key, 1), |candidate| key_at(candidate) == key, hash_at);
    // Insert both kinds of key in turn, so that some staying keys lie behind lines that the other keys fill.
    for key in 0..STAYING_KEYS * 4 {
        set(key);
    }

    thread::scope(|scope| {
        for reader in 0..READERS {
            scope.spawn(move || {
                let mut random = Random::new(reader);
                while !is_done.load(Ordering::Relaxed) {
                    let key = random.below(STAYING_KEYS) * 4;
                    assert_eq!(find_general(table, key), Some(address(key, 1)), "key {key}");
                    assert_eq!(find_fast(table, key), Some(address(key, 1)), "key {key} on the fast path");
                    lookups.fetch_add(1, Ordering::Relaxed);
                }
            });
        }

        // The writer continues until the readers have had their turn too.
        let mut random = Random::new(1);
        let mut rounds = 0;
        while rounds < 300_000 || lookups.load(Ordering::Relaxed) < 1000 {
            let key = random.below(STAYING_KEYS) * 4 + 1 + random.below(3);
            let was_present = table.remove(spread(key), address(key, 1));
            if !was_present {
                assert_eq!(set(key), Set::Inserted);
            }
            rounds += 1;
        }
        is_done.store(true, Ordering::Relaxed);
    });
}
