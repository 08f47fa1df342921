//! Reads by hash, and reads that fall back to a hash-only entry, for every kind of entry.

use std::time::Duration;

use pentad_engine::{Batch, Durability, Options, Store, Value, key_hash};

/// Enough keys that some share a fingerprint in the hash index.
const KEYS: usize = 10_000;
/// Two keys with one hash.
const COLLIDING: [&str; 2] = ["keymwra", "x7UA4vJF"];

/// Writes one of ten histories for a key. Returns the value by key or hash, and the value by hash.
fn write(batch: &mut Batch, key: &str, history: usize) -> [Option<&'static str>; 2] {
    let hash = key_hash(key.as_bytes());
    let (_, by_key, by_hash) = match history {
        0 => (batch, None, None),
        1 => (batch.put(key, "keyed"), Some("keyed"), Some("keyed")),
        2 => (batch.put_hashed(hash, "hashed"), Some("hashed"), Some("hashed")),
        3 => (batch.put(key, "keyed").put_hashed(hash, "hashed"), Some("hashed"), Some("hashed")),
        4 => (batch.put_hashed(hash, "hashed").put(key, "keyed"), Some("keyed"), Some("keyed")),
        5 => (batch.put(key, "keyed").delete(key), None, None),
        6 => (batch.put_hashed(hash, "hashed").put(key, "keyed").delete(key), Some("hashed"), Some("hashed")),
        7 => (batch.put_expiring(key, "keyed", Duration::from_secs(3_600)), Some("keyed"), Some("keyed")),
        8 => (batch.put_expiring(key, "keyed", Duration::ZERO), None, None),
        _ => (batch.put_system(key, "system"), None, None),
    };
    [by_key, by_hash]
}

fn text(value: &Option<Value>) -> Option<&str> {
    value.as_deref().map(|bytes| str::from_utf8(bytes).unwrap())
}

fn check(store: &Store, keys: &[String], expected: &[[Option<&str>; 2]]) {
    let hashes: Vec<u64> = keys.iter().map(|key| key_hash(key.as_bytes())).collect();
    let many = [store.get_many_with_hashed(keys).unwrap(), store.get_many_hashed(&hashes).unwrap()];
    for (at, (key, expected)) in keys.iter().zip(expected).enumerate() {
        let one = [store.get_with_hashed(key).unwrap(), store.get_hashed(hashes[at]).unwrap()];
        let exists = [store.contains_with_hashed(key).unwrap(), store.contains_hash(hashes[at]).unwrap()];
        assert_eq!(one.each_ref().map(text), *expected, "{key}");
        assert_eq!(many.each_ref().map(|values| text(&values[at])), *expected, "{key} in a batch");
        assert_eq!(exists, expected.map(|value| value.is_some()), "{key}");
    }
}

#[test]
fn every_read_by_hash_finds_the_newest_live_entry_of_its_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let store = Options::new().durability(Durability::Os).open(dir.path()).unwrap();
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key {number}")).collect();
    let keyspaces = [store.clone(), store.namespace("other").unwrap()];
    let mut expected = Vec::new();
    for (shift, keyspace) in keyspaces.iter().enumerate() {
        let mut batch = Batch::new();
        expected.push(Vec::from_iter((0..KEYS).map(|at| write(&mut batch, &keys[at], (at + shift) % 10))));
        keyspace.commit(batch).unwrap();
    }
    for _ in 0..2 {
        keyspaces.iter().zip(&expected).for_each(|(keyspace, expected)| check(keyspace, &keys, expected));
        store.compact().unwrap();
    }
}

#[test]
fn f15_a_read_by_hash_takes_the_newer_of_two_colliding_keys() {
    let store = Store::in_memory().unwrap();
    let keys = COLLIDING.map(String::from);
    store.put(&keys[0], "first").unwrap();
    store.put(&keys[1], "second").unwrap();
    check(&store, &keys, &[[Some("first"), Some("second")], [Some("second"), Some("second")]]);
    store.put(&keys[0], "third").unwrap();
    check(&store, &keys, &[[Some("third"), Some("third")], [Some("second"), Some("third")]]);
    store.delete(&keys[0]).unwrap();
    check(&store, &keys, &[[None, Some("second")], [Some("second"), Some("second")]]);
}

/// Replicas group their commits differently, and must get the same entries.
#[test]
fn merged_hashes_give_the_same_entries_in_one_commit_and_in_several() {
    let keys = [COLLIDING[0], COLLIDING[1], "other"];
    let add = |batch: &mut Batch, random: &mut pentad_testkit::Random| {
        let key = random.pick(&keys);
        let hash = key_hash(key.as_bytes());
        let value = random.bits().to_string();
        match random.below(6) {
            0 | 1 => batch.put(key, value),
            2 | 3 => batch.put_hashed(hash, value),
            4 => batch.delete(key),
            _ => batch.put_hashed(key_hash(b"other"), value).rename("other", "moved"),
        };
    };
    let [whole, split] = [(); 2].map(|()| Store::in_memory().unwrap());
    for seed in 0..300 {
        let contents = [(&whole, 3), (&split, 1)].map(|(store, steps)| {
            let mut random = pentad_testkit::Random::new(seed);
            let mut unmerged = Batch::new();
            unmerged.put_hashed(key_hash(random.pick(&keys).as_bytes()), "unmerged");
            store.commit(unmerged).unwrap();
            for _ in 0..3 / steps {
                let mut batch = Batch::new();
                (0..steps).for_each(|_| add(batch.merge_hashes(), &mut random));
                store.commit(batch).unwrap();
            }
            assert_eq!(
                store.len(),
                store.snapshot().unwrap().newest_first().unwrap().count() as u64,
                "seed {seed}"
            );
            let values = [store.get_many(&keys).unwrap(), store.get_many_with_hashed(&keys).unwrap()];
            (store.len(), values, store.get("moved").unwrap())
        });
        assert_eq!(contents[0], contents[1], "seed {seed}");
    }
    assert_eq!(whole.verify(&mut |_| {}).unwrap().damage, []);
}

/// A store without keys skips the search for the key of a hash, so every open must find out that it has one.
#[test]
fn a_put_by_hash_replaces_the_only_key_of_a_store_after_any_open() {
    for whole_history in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new().whole_history(whole_history);
        let put_hashed = |store: &Store, key: &str| {
            let mut batch = Batch::new();
            batch.merge_hashes().put_hashed(key_hash(key.as_bytes()), "by hash");
            store.commit(batch).unwrap();
        };
        let store = options.open(dir.path()).unwrap();
        put_hashed(&store, "other");
        store.put("key", "by key").unwrap();
        store.checkpoint().unwrap();
        store.close().unwrap();
        let store = options.open(dir.path()).unwrap();
        put_hashed(&store, "key");
        assert_eq!(text(&store.get("key").unwrap()), Some("by hash"));
        assert_eq!(text(&store.get_with_hashed("other").unwrap()), Some("by hash"));
    }
}
