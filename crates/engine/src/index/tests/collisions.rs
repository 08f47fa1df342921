//! Keys with equal hashes: a few, and a crafted flood. The hash table holds 16 keys of one hash. With more,
//! they all move into a collision bucket.

use super::store::{DELETE, NOTHING, PLAIN, Store, flooded_hash, flooded_keys, keyed, until};
use crate::format::space::Space;
use crate::index::Direction;
use crate::numbers::Timestamp;

#[test]
fn f15_two_keys_with_one_hash_and_the_entry_stored_under_it_stay_apart() {
    let mut store = Store::default();
    let keys = flooded_keys(3);
    let hash = flooded_hash();
    // The eight bytes of the hash are an ordinary key as well, with a hash of its own.
    let encoded = hash.to_be_bytes();
    store.write(&[keyed(&keys[0], PLAIN)]);
    store.write(&[keyed(&keys[1], PLAIN)]);
    store.write(&[(Space::Hashes, &encoded, PLAIN)]);
    store.write(&[keyed(&encoded, PLAIN)]);

    // A lookup finds each entry under its own key. The third colliding key was never written.
    let now = store.view(4, 0);
    assert_eq!([0, 1, 2].map(|number| store.get(&keys[number], 4, 0)), [Some(1), Some(2), None]);
    assert_eq!(store.index.get_hash_only(hash, now).map(|found| found.bytes), Some(3));
    assert_eq!(store.get(&encoded, 4, 0), Some(4));

    // Queries by hash see the two keys and the entry without a key, but not version 4.
    let newest = |sequence| {
        let found = store.index.newest_with_hash(hash, store.view(sequence, 0));
        found.map(|(space, _, found)| (space, found.bytes))
    };
    assert_eq!(newest(4), Some((Space::Hashes, 3)));
    assert_eq!(newest(2), Some((Space::Keys, 2)));
    assert_eq!(newest(1), Some((Space::Keys, 1)));
    assert_eq!(newest(0), None);
    assert_eq!(store.index.all_with_hash(hash, now).len(), 3);
    assert_eq!(store.rows(4, 0, Direction::Forward).len(), 3, "entries without a key are in no range");

    // The delete of one key leaves the other entries of its hash alone.
    store.write(&[keyed(&keys[0], DELETE)]);
    assert_eq!(store.collect(5, 0), [1, 5]);
    assert_eq!(store.get(&keys[1], 5, 0), Some(2));
    assert_eq!(store.index.len(Timestamp(0)), 3);
}

#[test]
fn f15_a_flood_of_one_hash_is_found_key_by_key_and_leaves_again() {
    const KEYS: u32 = 20_000;
    let mut store = Store::default();
    let keys = flooded_keys(KEYS);
    let hash = flooded_hash();
    let count = u64::from(KEYS);

    // Commit 1 fills the hash table with 16 keys, and commit 2 makes them overflow into a bucket.
    store.write_all(&keys[..16], PLAIN);
    store.write_all(&keys[16..], PLAIN);
    for (key, name) in keys.iter().zip(1..) {
        assert_eq!(store.get(key, 2, 0), Some(name));
    }
    let never_written = &flooded_keys(KEYS + 1)[keys.len()];
    assert_eq!(store.get(never_written, 2, 0), None);
    let newest = |store: &Store, sequence, time| {
        let found = store.index.newest_with_hash(hash, store.view(sequence, time));
        found.map(|(_, _, found)| found.bytes)
    };
    assert_eq!(newest(&store, 2, 0), Some(count));
    assert_eq!(newest(&store, 1, 0), Some(16), "a view from before the flood");
    assert_eq!(store.index.all_with_hash(hash, store.view(2, 0)).len(), keys.len());

    // Commit 3 deletes all keys but five, and commit 4 rewrites two of those with a deadline.
    store.write_all(&keys[5..], DELETE);
    store.write_all(&keys[3..5], until(100));
    assert_eq!(store.collect(2, 0), NOTHING);
    assert_eq!(newest(&store, 2, 0), Some(count));
    let last_version = count + (count - 5) + 2;
    assert_eq!(newest(&store, 4, 99), Some(last_version));
    assert_eq!(newest(&store, 4, 100), Some(3), "all above is deleted or expired");

    // Each deleted key drops its value and its tombstone, and each expired key its two values.
    assert_eq!(store.collect(4, 100).len(), 2 * (keys.len() - 5) + 4);
    assert_eq!(store.index.all_with_hash(hash, store.view(4, 100)).len(), 3);
    assert_eq!(store.index.len(Timestamp(100)), 3);
}

#[test]
fn f11_f15_a_collision_bucket_follows_a_compaction() {
    let mut store = Store::default();
    let keys = flooded_keys(40);
    let versions = store.write_all(&keys, PLAIN);

    // Move every entry. A second move from the same address finds nothing.
    let output = store.log.compacted_segment();
    for version in &versions {
        let to = store.log.copy(version.address, output);
        assert!(store.index.relocate_one(version.address, to.address));
        assert!(!store.index.relocate_one(version.address, to.address));
    }
    // The 40 entries fill five segments. The last is still active, so it stays.
    for slot in store.log.compaction_inputs(4, 1) {
        if slot != output {
            store.log.remove(slot);
        }
    }

    for (key, name) in keys.iter().zip(1..) {
        assert_eq!(store.get(key, 1, 0), Some(name));
    }
    let found = store.index.newest_with_hash(flooded_hash(), store.view(1, 0));
    assert_eq!(found.map(|(_, key, _)| key.to_vec()), keys.last().cloned());
}
